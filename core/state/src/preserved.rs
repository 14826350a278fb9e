//! Versions that keep the ID, time and ETag that they had in another store.
//!
//! Such a version gets a sequence like any other, and becomes the newest of its key. A `preserved ID`
//! row leads from its old ID to that sequence.
//!
//! Always true:
//! * a version with a preserved ID has exactly one such row, which is deleted with it;
//! * no two versions of a key have the same ID, even if the other store was a minikv;
//! * a preserved time is never earlier than that of a version written here which it hides.
//!
//! Elsewhere: the record (`types::preserved`), who may write one (the gateway).

use minikv_base::ids::{BucketId, VShard, VersionId};
use minikv_base::types::Refusal;
use minikv_base::types::preserved::Preserved;
use minikv_proto::{entry as wire, row};
use minikv_storage::engine::{EngineError, View};

use super::apply_context::{ApplyContext, Stop, WriteTarget, unsupported};
use super::entry::Body;
use super::version::VersionRef;
use super::write_set::damaged;
use super::{command, keys, read};

/// How far a shard's sequence stays ahead of an ID from another minikv. That store's later IDs,
/// which a second import brings, then also stay below it.
const SEQ_LEAD: u64 = 1 << 50;
/// Leaves three quarters of the sequences unused.
const MAX_FOREIGN_SEQ: u64 = 1 << 62;

/// Whether this entry writes a preserved version.
pub(super) fn is_written_by(body: &Body) -> bool {
    match body {
        Body::Put(wire::Put { target, .. })
        | Body::Delete(wire::Delete { target, .. })
        | Body::CompleteUpload(wire::CompleteUpload { target, .. }) => {
            target.as_ref().and_then(command::preserved_by).is_some()
        }
        _ => false,
    }
}

/// The sequence of the imported version that has this alias.
pub fn seq_of_alias(
    view: &dyn View,
    bucket: BucketId,
    key: &[u8],
    alias: VersionId,
) -> Result<Option<u64>, EngineError> {
    read::row(
        view,
        &keys::preserved_id(VShard::of(bucket, key), bucket, key, alias),
    )
}

/// The earliest time that was ever preserved in this group's part of a bucket.
pub fn history_start(view: &dyn View, bucket: BucketId) -> Result<Option<u64>, EngineError> {
    read::row(view, &keys::history_start(bucket))
}

impl ApplyContext<'_> {
    /// If the write is an import, gives `version` its old identity. Call it before `install`.
    pub fn preserve(
        &mut self,
        place: &WriteTarget,
        current: &row::Current,
        version: &mut row::Version,
    ) -> Result<(), Stop> {
        let Some(preserved) = &place.preserved else {
            return Ok(());
        };
        let mut preserved = preserved.clone()?;
        version.null = preserved.id.is_none();
        if place.versioning == row::Versioning::Off && (version.delete_marker || !version.null) {
            return Err(unsupported(
                "importing a version ID or a delete marker into a bucket without versioning",
            ));
        }
        if let Some(alias) = preserved.alias() {
            self.index_alias(place, current, version, alias)?;
        } else if place.lock.is_some() && self.find(place, current, VersionRef::Null)?.is_some() {
            // The time of a put is not trusted enough to end a retention.
            return Err(Refusal::Locked.into());
        }
        let hidden = current
            .version
            .as_ref()
            .filter(|old| !(old.null && version.null));
        let local = hidden.filter(|old| !Preserved::is_in(&old.meta));
        // A hidden version ages from the time of its successor.
        version.modified_ms = preserved
            .modified_ms
            .max(local.map_or(0, |old| old.modified_ms));
        if let Some(etag) = preserved.etag.take().filter(|_| !version.delete_marker) {
            version.etag = etag;
        }
        preserved.imported_ms = self.now_ms;
        version.meta = preserved.followed_by(&version.meta);

        let key = keys::history_start(place.bucket);
        if self
            .ledger
            .row::<u64>(&key)?
            .is_none_or(|start| version.modified_ms < start)
        {
            self.ledger.put_row(key, &version.modified_ms.max(1))?;
        }
        Ok(())
    }

    fn index_alias(
        &mut self,
        place: &WriteTarget,
        current: &row::Current,
        version: &mut row::Version,
        alias: VersionId,
    ) -> Result<(), Stop> {
        let key = keys::preserved_id(place.vshard, place.bucket, &place.key, alias);
        if self.ledger.get(&key)?.is_some() {
            return Err(Refusal::PreconditionFailed.into());
        }
        // Another minikv issued this ID, and this shard could issue it too.
        if let Some(seq) = alias.open(place.vshard) {
            if seq > MAX_FOREIGN_SEQ || self.find(place, current, VersionRef::Seq(seq))?.is_some() {
                return Err(unsupported(
                    "importing a version ID that conflicts with an ID of this store",
                ));
            }
            if version.seq < seq + SEQ_LEAD {
                self.skip_sequences(place.vshard, seq + 2 * SEQ_LEAD - version.seq)?;
                version.seq = self.next_seq(place.vshard)?;
            }
        }
        Ok(self.ledger.put_row(key, &version.seq)?)
    }

    fn skip_sequences(&mut self, vshard: VShard, count: u64) -> Result<(), Stop> {
        let key = keys::vshard(vshard);
        let row: Option<row::Vshard> = self.ledger.row(&key)?;
        let mut row = row.ok_or_else(|| damaged(&key, "no such vshard here"))?;
        row.seq_base += count;
        self.vshard = None;
        Ok(self.ledger.put_row(key, &row)?)
    }

    /// Like `find`, for a version that a client named. An ID from another minikv arrives as the
    /// sequence that it had there.
    pub fn find_named(
        &mut self,
        place: &WriteTarget,
        current: &row::Current,
        which: VersionRef,
    ) -> Result<Option<row::Version>, Stop> {
        let found = self.find(place, current, which)?;
        let (None, VersionRef::Seq(seq)) = (&found, which) else {
            return Ok(found);
        };
        let alias = VersionId::seal(place.vshard, seq);
        let key = keys::preserved_id(place.vshard, place.bucket, &place.key, alias);
        match self.ledger.row(&key)? {
            Some(seq) => self.find(place, current, VersionRef::Seq(seq)),
            None => Ok(None),
        }
    }

    /// Deletes the `preserved ID` row of a removed version.
    pub fn drop_alias(&mut self, place: &WriteTarget, gone: &row::Version) -> Result<(), Stop> {
        let Some(alias) = Preserved::read(&gone.meta).and_then(|preserved| preserved.alias())
        else {
            return Ok(());
        };
        let key = keys::preserved_id(place.vshard, place.bucket, &place.key, alias);
        // A user of the Rust API may have copied the metadata to another version.
        if self.ledger.row(&key)? == Some(gone.seq) {
            self.ledger.delete(key)?;
        }
        Ok(())
    }
}
