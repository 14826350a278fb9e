//! A participant's part of a transaction across several groups: intents are written, then applied
//! or removed.
//!
//! An intent is stored in its key's row, one per key. It holds everything that the commit needs:
//! the finished version with its sequence number, its data (this entry's payload, or a stage that
//! the transaction holds) and its quota reservation. So a commit cannot fail. Transactions that only
//! check a key share its intent.
//!
//! Always true:
//! * A key with an intent does not change until its transaction is decided.
//! * A prepared part is finished exactly once. Finishing one that does not exist changes nothing.
//! * A `prepare` carries a session, so a duplicate that arrives after the transaction has finished
//!   changes nothing. Otherwise the duplicate would write its intent again while the coordinator's
//!   record still says committed. The next request to find that intent would then write an old
//!   version over a newer one.

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId, StageId, TxnId, VShard};
use minikv_base::types::content::Malformed;
use minikv_base::types::{FeedToken, Refusal};
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, WriteTarget, unsupported, written};
use super::apply_result::{Done, TryAgain};
use super::claim::stage_room;
use super::content::of_row;
use super::intent::{TxnRef, txn_name};
use super::keys;
use super::put::checked;
use super::transact::{check_part, inline_pieces, mark_shared};
use super::usage::Delta;
use super::version::VersionRef;
use super::write_set::{damaged, decode};

/// Bounds the row of a key that many transactions check.
const MAX_SHARERS: usize = 255;

impl ApplyContext<'_> {
    pub fn prepare(&mut self, prepare: &wire::Prepare) -> Result<Done, Stop> {
        if self.command.is_none() {
            return Err(unsupported("a prepare without a session"));
        }
        let txn = TxnRef::of_row(prepare.txn.as_ref().ok_or(Malformed("no transaction"))?)?;
        if self.ledger.get(&keys::prepared(txn.id))?.is_some() {
            return Ok(Done::Nothing);
        }
        let part = prepare.part.as_ref().ok_or(Malformed("no part"))?;
        self.prepare_part(&txn, part)
    }

    /// Writes the intents of one part. Returns the versions that its writes will create.
    pub(crate) fn prepare_part(
        &mut self,
        txn: &TxnRef,
        part: &wire::TxnPart,
    ) -> Result<Done, Stop> {
        if !part.reserve.is_empty() {
            self.reserve(txn, &part.reserve)?;
            return Ok(Done::Nothing);
        }
        check_part(part)?;
        self.check_all(part)?;
        let pieces = inline_pieces(part);
        self.share_payload(pieces)?;
        let mut keys_held: BTreeSet<(u64, Bytes)> = BTreeSet::new();
        let mut answers = Vec::with_capacity(part.writes.len());
        for write in &part.writes {
            let write_target = self.write_target(write.target.as_ref())?;
            let current = self.current(&write_target)?;
            let intended = match write.kind.as_ref().ok_or(Malformed("no write"))? {
                wire::write::Kind::Put(put) => row::intent::Write::Put(self.intended_put(
                    &write_target,
                    &current,
                    put,
                    txn,
                    pieces,
                )?),
                wire::write::Kind::Delete(_) if write_target.versioning == row::Versioning::Off => {
                    row::intent::Write::Remove(true)
                }
                wire::write::Kind::Delete(_) => {
                    row::intent::Write::Put(self.delete_marker(&write_target, &current)?)
                }
            };
            answers.push(match &intended {
                row::intent::Write::Put(version) => Some(written(&write_target, version)),
                row::intent::Write::Remove(_) => None,
            });
            let ttl_ms = match &write.kind {
                Some(wire::write::Kind::Put(put)) => {
                    put.version.as_ref().map_or(0, |new| new.ttl_ms)
                }
                _ => 0,
            };
            self.lay_intent(&write_target, current, txn, Some(intended), ttl_ms)?;
            keys_held.insert((write_target.bucket.0, write_target.key));
        }
        for check in &part.checks {
            let target = check.target.as_ref().ok_or(Malformed("no target"))?;
            if keys_held.insert((target.bucket, target.key.clone())) {
                let write_target = self.write_target(Some(target))?;
                let current = self.current_for_check(&write_target, part)?;
                let intent = current.intent.as_ref();
                if intent.is_some_and(|intent| intent.sharers.len() >= MAX_SHARERS) {
                    self.current(&write_target)?;
                }
                self.lay_intent(&write_target, current, txn, None, 0)?;
            }
        }
        if part.close_bucket != 0 {
            self.prepare_close(BucketId(part.close_bucket), part.close_with_uploads, txn)?;
        }
        let prepared = row::Prepared {
            txn: Some(txn.to_row()),
            keys: keys_held
                .into_iter()
                .map(|(bucket, key)| row::KeyName { bucket, key })
                .collect(),
            close_bucket: part.close_bucket,
            prepared_ms: self.now_ms,
            renewals: self.plan_renewals(part, &mut answers)?,
            reserved_buckets: Vec::new(),
        };
        self.ledger.put_row(keys::prepared(txn.id), &prepared)?;
        if !part.writes.is_empty() && part.age_ms != 0 {
            return Ok(Done::Prepared(answers, self.note_prepared()?));
        }
        Ok(Done::Transacted(answers))
    }

    fn lay_intent(
        &mut self,
        write_target: &WriteTarget,
        mut current: row::Current,
        txn: &TxnRef,
        write: Option<row::intent::Write>,
        ttl_ms: u64,
    ) -> Result<(), Stop> {
        match &mut current.intent {
            Some(shared) => shared.sharers.push(txn.to_row()),
            None => {
                current.intent = Some(row::Intent {
                    txn: Some(txn.to_row()),
                    write,
                    ttl_ms,
                    origin: write_target.origin.clone(),
                    sharers: Vec::new(),
                })
            }
        }
        self.put_current(write_target, &current)?;
        self.bucket_or_new(write_target.bucket)?.intents += 1;
        Ok(())
    }

    /// The version that a commit will install. Its data and quota are reserved from now on.
    fn intended_put(
        &mut self,
        write_target: &WriteTarget,
        current: &row::Current,
        put: &wire::WritePut,
        txn: &TxnRef,
        pieces: u32,
    ) -> Result<row::Version, Stop> {
        let new = checked(put.version.as_ref())?;
        let mut version = self.next_version(write_target, current)?;
        self.describe(write_target, &mut version, new, new.lock)?;
        match put
            .content
            .as_ref()
            .and_then(|content| content.kind.as_ref())
        {
            Some(wire::new_content::Kind::Staged(staged)) => {
                let (id, mut stage) = self.claimable_stage(write_target, staged, b"")?;
                version.content = Some(self.claimed_content(write_target, id, staged, new.size)?);
                stage.held_by = Some(txn_name(txn.id));
                if stage.reserved < new.size {
                    self.charge(
                        write_target.bucket,
                        Delta::reserve((new.size - stage.reserved) as i64, 0),
                    )?;
                    stage.reserved = new.size;
                }
                self.ledger
                    .put_row(keys::stage(write_target.vshard, id), &stage)?;
            }
            _ => {
                version.content =
                    self.take_content(write_target, put.content.as_ref(), new.size, b"")?;
                mark_shared(&mut version, pieces);
                self.charge(write_target.bucket, Delta::reserve(new.size as i64, 1))?;
            }
        }
        Ok(version)
    }

    /// Applies the intents of a prepared part, or removes them. `positions` is `row::Txn::prepared`.
    pub(crate) fn finish_part(
        &mut self,
        id: TxnId,
        committed: bool,
        positions: Option<&row::FeedToken>,
    ) -> Result<(), Stop> {
        let key = keys::prepared(id);
        let Some(prepared) = self.ledger.row::<row::Prepared>(&key)? else {
            return Ok(());
        };
        self.charges.must_fit = true;
        self.changes.txn = positions.cloned();
        let mut written_buckets = BTreeSet::new();
        for held in &prepared.keys {
            let bucket = BucketId(held.bucket);
            let mut write_target = WriteTarget {
                vshard: VShard::of(bucket, &held.key),
                bucket,
                key: held.key.clone(),
                // Not used: the version was made when the part was prepared.
                versioning: row::Versioning::Off,
                lock: None,
                origin: Bytes::new(),
                preserved: None,
            };
            let mut current = self.current_row(&write_target)?;
            let intent = take_intent(&mut current, id).ok_or_else(|| {
                damaged(&write_target.current(), "a prepared key without its intent")
            })?;
            written_buckets.extend(intent.write.is_some().then_some(held.bucket));
            write_target.origin = intent.origin;
            match intent.write {
                Some(row::intent::Write::Put(version)) => {
                    let ttl_ms = intent.ttl_ms;
                    self.finish_put(&write_target, current, version, ttl_ms, committed)?;
                }
                Some(row::intent::Write::Remove(_)) if committed => {
                    match self.find(&write_target, &current, VersionRef::Null)? {
                        Some(gone) => {
                            self.put_current(&write_target, &current)?;
                            self.remove(&write_target, current, gone)?;
                        }
                        None => {
                            self.put_current(&write_target, &current)?;
                            if positions.is_some() {
                                self.note_absent(&write_target)?;
                            }
                        }
                    }
                }
                _ => self.put_current(&write_target, &current)?,
            }
            let row = self.bucket_or_new(bucket)?;
            row.intents = row.intents.saturating_sub(1);
        }
        if committed {
            self.start_timers(&prepared.renewals)?;
        }
        if committed && positions.is_some() {
            self.note_applied(written_buckets, &FeedToken::from_row(positions)?)?;
        }
        for bucket in prepared.reserved_buckets {
            self.end_reservation(id, bucket)?;
        }
        if prepared.close_bucket != 0 {
            self.finish_close(BucketId(prepared.close_bucket), committed)?;
        } else if prepared.keys.is_empty() {
            self.finish_snapshot(id, committed)?;
        }
        Ok(self.ledger.delete(key)?)
    }

    fn finish_put(
        &mut self,
        write_target: &WriteTarget,
        current: row::Current,
        version: row::Version,
        ttl_ms: u64,
        committed: bool,
    ) -> Result<(), Stop> {
        let chunks = match version
            .content
            .as_ref()
            .and_then(|content| content.kind.as_ref())
        {
            Some(row::content::Kind::Chunks(run)) => {
                Some(of_row(StageId::of_row(run.stage.as_ref()))?)
            }
            _ => None,
        };
        if chunks.is_none() && !version.delete_marker {
            self.charge(
                write_target.bucket,
                Delta::reserve(-(version.size as i64), -1),
            )?;
        }
        if !committed {
            self.put_current(write_target, &current)?;
            return match (chunks, &version.content) {
                (Some(_), Some(content)) => self.unhold_stage(write_target, content),
                _ => self.drop_content(write_target.vshard, version.content),
            };
        }
        if let Some(id) = chunks {
            let key = keys::stage(write_target.vshard, id);
            let stage: Option<row::Stage> = self.ledger.row(&key)?;
            let stage = stage.ok_or_else(|| damaged(&key, "a held stage is gone"))?;
            self.charge(write_target.bucket, stage_room(&stage, -1))?;
            self.ledger.delete(key)?;
            self.queue_content(write_target.vshard, version.content.as_ref())?;
        }
        self.install(write_target, current, version, ttl_ms)
    }

    // ---- DeleteBucket ----

    /// Prepares the deletion of a bucket, which must be empty in this group. Nothing can then be
    /// written to the bucket until the transaction is decided.
    ///
    /// Open uploads need not end here. After the decision, their part uploads and Complete requests
    /// find no bucket, and the leader expires them.
    fn prepare_close(
        &mut self,
        id: BucketId,
        with_uploads: bool,
        txn: &TxnRef,
    ) -> Result<(), Stop> {
        if self.group.id == GroupId::DIRECTORY {
            self.prepare_close_name(id, txn)?;
            if self.uses_snapshots(id)? {
                return Err(Refusal::BucketNotEmpty.into());
            }
            return Ok(());
        }
        let Some(row) = self.bucket(id)?.filter(|row| row.facts.is_some()).cloned() else {
            return Err(TryAgain::FactsBehind(id).into());
        };
        if row.facts.is_some_and(|facts| facts.gone) {
            return Err(Refusal::NoSuchBucket.into());
        }
        if let Some(other) = &row.closing {
            return Err(TryAgain::Blocked(of_row(TxnRef::of_row(other))?).into());
        }
        if row.intents > 0 {
            // An undecided transaction may put an object into the bucket.
            return Err(match self.holder_of(id)? {
                Some(other) => TryAgain::Blocked(other).into(),
                None => TryAgain::NotYet.into(),
            });
        }
        let usage = row.usage.unwrap_or_default();
        let uploads = if with_uploads { 0 } else { usage.uploads };
        let is_empty = usage.versions + usage.markers + uploads == 0;
        if !is_empty {
            return Err(Refusal::BucketNotEmpty.into());
        }
        self.bucket_or_new(id)?.closing = Some(txn.to_row());
        Ok(())
    }

    fn finish_close(&mut self, id: BucketId, committed: bool) -> Result<(), Stop> {
        if self.group.id == GroupId::DIRECTORY {
            return self.finish_close_name(id, committed);
        }
        if committed && self.ledger.get(&keys::bucket_txns(id))?.is_some() {
            self.ledger.delete(keys::bucket_txns(id))?;
        }
        let row = self.bucket_or_new(id)?;
        row.closing = None;
        if committed && let Some(facts) = &mut row.facts {
            facts.gone = true;
            facts.epoch += 1;
        }
        Ok(())
    }

    /// A transaction that holds a key of this bucket.
    fn holder_of(&mut self, bucket: BucketId) -> Result<Option<TxnRef>, Stop> {
        for (key, row) in self.ledger.scan(&keys::prepareds(), 500)? {
            let prepared: row::Prepared = decode(&key, row)?;
            if prepared.keys.iter().any(|held| held.bucket == bucket.0) {
                return Ok(Some(of_row(TxnRef::of_row(
                    &prepared.txn.unwrap_or_default(),
                ))?));
            }
        }
        Ok(None)
    }
}

/// Takes a transaction's intent out of a row. The others that share it keep it.
fn take_intent(current: &mut row::Current, id: TxnId) -> Option<row::Intent> {
    let mut intent = current.intent.take()?;
    let mut holders = Vec::from_iter(intent.txn.take());
    holders.append(&mut intent.sharers);
    let own = holders
        .iter()
        .position(|txn| txn.name == Some(txn_name(id)))?;
    holders.remove(own);
    if !holders.is_empty() {
        current.intent = Some(row::Intent {
            txn: Some(holders.remove(0)),
            sharers: holders,
            ..row::Intent::default()
        });
    }
    Some(intent)
}
