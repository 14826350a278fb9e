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
use minikv_proto::row;
use minikv_storage::engine::{EngineError, View};

use super::apply_context::{ApplyContext, Stop, WriteTarget, unsupported};
use super::version::VersionRef;
use super::write_set::damaged;
use super::{keys, read};

/// How far a shard's sequence stays ahead of an ID from another minikv. That store's later IDs,
/// which a second import brings, then also stay below it.
const SEQ_LEAD: u64 = 1 << 50;
/// Leaves three quarters of the sequences unused.
const MAX_FOREIGN_SEQ: u64 = 1 << 62;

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
        write_target: &WriteTarget,
        current: &row::Current,
        version: &mut row::Version,
    ) -> Result<(), Stop> {
        let Some(preserved) = &write_target.preserved else {
            return Ok(());
        };
        let mut preserved = preserved.clone()?;
        version.null = preserved.id.is_none();
        if write_target.versioning == row::Versioning::Off
            && (version.delete_marker || !version.null)
        {
            return Err(unsupported(
                "importing a version ID or a delete marker into a bucket without versioning",
            ));
        }
        if let Some(alias) = preserved.alias() {
            self.index_alias(write_target, current, version, alias)?;
        } else if write_target.lock.is_some()
            && self
                .find(write_target, current, VersionRef::Null)?
                .is_some()
        {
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

        let key = keys::history_start(write_target.bucket);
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
        write_target: &WriteTarget,
        current: &row::Current,
        version: &mut row::Version,
        alias: VersionId,
    ) -> Result<(), Stop> {
        let key = keys::preserved_id(
            write_target.vshard,
            write_target.bucket,
            &write_target.key,
            alias,
        );
        if self.ledger.get(&key)?.is_some() {
            return Err(Refusal::PreconditionFailed.into());
        }
        // Another minikv issued this ID, and this shard could issue it too.
        if let Some(seq) = alias.open(write_target.vshard) {
            if seq > MAX_FOREIGN_SEQ
                || self
                    .find(write_target, current, VersionRef::Seq(seq))?
                    .is_some()
            {
                return Err(unsupported(
                    "importing a version ID that conflicts with an ID of this store",
                ));
            }
            if version.seq < seq + SEQ_LEAD {
                self.skip_sequences(write_target.vshard, seq + 2 * SEQ_LEAD - version.seq)?;
                version.seq = self.next_seq(write_target.vshard)?;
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
    pub(crate) fn find_named(
        &mut self,
        write_target: &WriteTarget,
        current: &row::Current,
        which: VersionRef,
    ) -> Result<Option<row::Version>, Stop> {
        let found = self.find(write_target, current, which)?;
        let (None, VersionRef::Seq(seq)) = (&found, which) else {
            return Ok(found);
        };
        let alias = VersionId::seal(write_target.vshard, seq);
        let key = keys::preserved_id(
            write_target.vshard,
            write_target.bucket,
            &write_target.key,
            alias,
        );
        match self.ledger.row(&key)? {
            Some(seq) => self.find(write_target, current, VersionRef::Seq(seq)),
            None => Ok(None),
        }
    }

    /// Deletes the `preserved ID` row of a removed version.
    pub(crate) fn drop_alias(
        &mut self,
        write_target: &WriteTarget,
        gone: &row::Version,
    ) -> Result<(), Stop> {
        let Some(alias) = Preserved::read(&gone.meta).and_then(|preserved| preserved.alias())
        else {
            return Ok(());
        };
        let key = keys::preserved_id(
            write_target.vshard,
            write_target.bucket,
            &write_target.key,
            alias,
        );
        // A user of the Rust API may have copied the metadata to another version.
        if self.ledger.row(&key)? == Some(gone.seq) {
            self.ledger.delete(key)?;
        }
        Ok(())
    }
}
