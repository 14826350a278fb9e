//! A fast path of `apply` for the entries of batches and of concurrent small writes: unconditional
//! inline puts to one unversioned bucket.
//!
//! It reads the entry and the old rows in place, looks all keys up together, and encodes the new
//! rows into one buffer. Sessions, usage and the change feed use the general rules.
//!
//! Always true:
//! * it returns exactly what `apply` would, including the number of operations, which decides how
//!   much of the change feed is trimmed. `tests::plain_puts` checks this;
//! * it never rejects an entry or reports an error. It returns `None`, and `apply` then does that.

mod codec;
mod fields;

use std::ops::Range;

use bytes::Bytes;
pub(crate) use codec::PlainEntry;
use codec::{PayloadReference, PlainPut, PlainRow};
use fields::FieldWriter;
use minikv_base::ids::{BucketId, VShard, VersionId};
use minikv_base::types::Written;
use minikv_proto::row;
use minikv_storage::engine::{View, digest};
use prost::Message;

use crate::apply::{Applied, Dropped, GroupContext};
use crate::apply_context::{ApplyContext, MAX_KEY, WriteTarget, is_owned_at};
use crate::apply_result::{ApplyResult, Done};
use crate::content::is_valid_piece;
use crate::keys;
use crate::put::{MAX_ETAG, MAX_META, MAX_TAGS};
use crate::session::CommandAdmission;
use crate::transact::MAX_ITEMS;
use crate::usage::Delta;

/// Buffer capacity per put, in addition to its key.
const KEY_OVERHEAD: usize = 13;
const TYPICAL_ROW_BYTES: usize = 128;

/// Applies an encoded entry, if it is plain. Also returns the length of its payload.
pub fn apply(view: &dyn View, group: &GroupContext, encoded: &[u8]) -> Option<(Applied, u32)> {
    let PlainEntry { header, puts } = PlainEntry::parse(encoded)?;
    let mut context = ApplyContext::new(view, group, &header);
    let session = match &header.command {
        None => None,
        Some(command) => match context.admit_command(command).ok()? {
            CommandAdmission::New(session) => Some((command, session)),
            _ => return None,
        },
    };
    let bucket = context.plain_bucket(&puts)?;
    let mut changes = KeyChanges::read(view, &puts)?;
    let written = context.write_plain(bucket, &puts, &mut changes)?;
    context.book().ok()?;
    context.write_changes().ok()?;
    if let Some((command, session)) = session {
        context
            .keep_encoded_result(command, session, codec::encode_result(&written))
            .ok()?;
    }
    let created = changes
        .keys
        .iter()
        .zip(&puts)
        .filter(|(key, _)| key.old.is_none());
    let created =
        created.map(|(key, put)| (&changes.buffer.0[key.row_key.clone()], put.target.key));
    context.index_new_objects(bucket, created).ok()?;
    let done = Done::Transacted(written.into_iter().map(Some).collect());
    let applied = context.finish(ApplyResult::Done(done));
    Some((changes.add_to(applied), header.payload_len))
}

/// The `current` rows that an entry replaces. They bypass the write set.
struct KeyChanges {
    /// Row keys, then new rows.
    buffer: FieldWriter,
    /// In the order of the puts.
    keys: Vec<KeyChange>,
    /// Positions in `keys`, ascending by row key.
    order: Vec<usize>,
    /// The shards of the keys, ascending.
    vshards: Vec<(VShard, Option<row::Vshard>)>,
    digest: u128,
}

struct KeyChange {
    vshard: VShard,
    /// Ranges of the buffer.
    row_key: Range<usize>,
    new: Range<usize>,
    old: Option<PlainRow>,
}

impl KeyChanges {
    /// `None` if a key occurs twice, or its row is not plain.
    fn read(view: &dyn View, puts: &[PlainPut]) -> Option<KeyChanges> {
        let capacity = |put: &PlainPut| put.target.key.len() + KEY_OVERHEAD + TYPICAL_ROW_BYTES;
        let mut buffer = Vec::with_capacity(puts.iter().map(capacity).sum());
        let mut keys = Vec::with_capacity(puts.len());
        for PlainPut { target, .. } in puts {
            let (vshard, start) = (VShard::of(target.bucket, target.key), buffer.len());
            buffer = keys::append_current(buffer, vshard, target.bucket, target.key);
            keys.push(KeyChange {
                vshard,
                row_key: start..buffer.len(),
                new: 0..0,
                old: None,
            });
        }
        let mut order = Vec::from_iter(0..puts.len());
        let row_key = |at: &usize| &buffer[keys[*at].row_key.clone()];
        order.sort_unstable_by_key(row_key);
        let sorted: Vec<&[u8]> = order.iter().map(row_key).collect();
        let mut is_plain = sorted.windows(2).all(|pair| pair[0] != pair[1]);
        let mut digest = 0u128;
        let mut read_old = |at: usize, row: &[u8]| {
            let key = &mut keys[order[at]];
            key.old = PlainRow::parse(row);
            is_plain &= key.old.is_some();
            digest = digest.wrapping_sub(digest::row_hash(sorted[at], row));
        };
        view.get_many(&sorted, &mut read_old).ok()?;
        let vshards = read_vshards(view, order.iter().map(|at| keys[*at].vshard).collect())?;
        is_plain.then_some(KeyChanges {
            buffer: FieldWriter(buffer),
            keys,
            order,
            vshards,
            digest,
        })
    }

    /// `others` has only rows of the group, which sort after the rows of all shards.
    fn add_to(self, others: Applied) -> Applied {
        let buffer = Bytes::from(self.buffer.0);
        let mut changes = Vec::with_capacity(self.keys.len() + others.changes.len());
        let mut digest = others.digest.wrapping_add(self.digest);
        for at in self.order {
            let KeyChange { row_key, new, .. } = &self.keys[at];
            let (key, row) = (buffer.slice(row_key.clone()), buffer.slice(new.clone()));
            digest = digest.wrapping_add(digest::row_hash(&key, &row));
            changes.push((key, Some(row)));
        }
        changes.extend(others.changes);
        Applied {
            changes,
            digest,
            ..others
        }
    }
}

fn read_vshards(
    view: &dyn View,
    mut sorted: Vec<VShard>,
) -> Option<Vec<(VShard, Option<row::Vshard>)>> {
    sorted.dedup();
    let row_keys: Vec<_> = sorted.iter().copied().map(keys::vshard_array).collect();
    let row_keys: Vec<&[u8]> = row_keys.iter().map(|key| &key[..]).collect();
    let mut rows: Vec<_> = sorted.into_iter().map(|vshard| (vshard, None)).collect();
    view.get_many(&row_keys, &mut |at, row| {
        rows[at].1 = row::Vshard::decode(row).ok()
    })
    .ok()?;
    Some(rows)
}

impl ApplyContext<'_> {
    /// The bucket of all puts, if they are valid and it has neither versions nor locks.
    fn plain_bucket(&mut self, puts: &[PlainPut]) -> Option<BucketId> {
        let first = &puts.first()?.target;
        let facts = self.facts(first.bucket, first.epoch).ok()?;
        if facts.versioning != row::Versioning::Off as i32 || facts.lock {
            return None;
        }
        self.changes.is_long_entry = puts.len() > MAX_ITEMS;
        if self.changes.is_long_entry && self.ledger.get(&keys::key_index()).ok()?.is_none() {
            return None;
        }
        let is_valid = |PlainPut {
                            target,
                            new,
                            inline,
                        }: &PlainPut| {
            (target.bucket, target.epoch) == (first.bucket, first.epoch)
                && (1..=MAX_KEY).contains(&target.key.len())
                && new.etag.len() <= MAX_ETAG
                && new.meta.len() <= MAX_META
                && new.tags.len() <= MAX_TAGS
                && inline.map_or(new.size == 0, |inline| {
                    is_valid_piece(&inline, new.size, self.payload_len())
                })
        };
        puts.iter().all(is_valid).then_some(first.bucket)
    }

    /// Encodes the new rows, and accounts for the versions that they add and replace.
    fn write_plain(
        &mut self,
        bucket: BucketId,
        puts: &[PlainPut],
        changes: &mut KeyChanges,
    ) -> Option<Vec<Written>> {
        let KeyChanges {
            buffer,
            keys,
            vshards,
            ..
        } = changes;
        let has_feed = self.keeps_changes(keys.first()?.vshard).ok()?;
        // One read for each other shard, and a read and a write for each key.
        self.ledger
            .count_operations((vshards.len() - 1 + 2 * keys.len()) as u32);
        let pieces = puts.iter().filter(|put| put.inline.is_some()).count() as u32;
        self.share_payload(pieces).ok()?;
        self.payload_kept = pieces > 0;
        let payload = PayloadReference {
            id: self.payload(),
            is_shared: pieces > 1,
        };
        let (mut usage, mut written) = (Delta::default(), Vec::with_capacity(puts.len()));
        for (put, key) in puts.iter().zip(&mut *keys) {
            let at = vshards.partition_point(|(vshard, _)| *vshard < key.vshard);
            let vshard = vshards[at]
                .1
                .filter(|row| is_owned_at(row, put.target.vshard_epoch))?;
            let seq = self.next_seq_in(&vshard);
            let modified_ms = self
                .time_after(key.old.map_or(0, |old| old.modified_ms))
                .ok()?;
            let start = buffer.0.len();
            put.write_row(buffer, seq, modified_ms, payload);
            key.new = start..buffer.0.len();
            usage.bytes += put.new.size as i64 - key.old.map_or(0, |old| old.size);
            usage.objects += i64::from(key.old.is_none());
            if has_feed {
                self.note_plain(put, key, seq)?;
            }
            written.push(Written {
                id: VersionId::seal(key.vshard, seq),
                is_null: true,
                modified_ms,
            });
        }
        usage.versions = usage.objects;
        self.charge(bucket, usage).ok()?;
        let old_payload = |key: &KeyChange| key.old?.payload;
        for run in keys.chunk_by(|one, next| old_payload(one) == old_payload(next)) {
            if let Some(payload) = old_payload(&run[0]) {
                self.drop_references(payload, run.len() as u32)?;
            }
        }
        Some(written)
    }

    fn note_plain(&mut self, put: &PlainPut, key: &KeyChange, seq: u64) -> Option<()> {
        let target = WriteTarget {
            vshard: key.vshard,
            bucket: put.target.bucket,
            key: Bytes::copy_from_slice(put.target.key),
            versioning: row::Versioning::Off,
            lock: None,
            origin: Bytes::copy_from_slice(put.target.origin),
            preserved: None,
        };
        let version = |seq| row::Version {
            seq,
            null: true,
            ..row::Version::default()
        };
        let new = row::Version {
            etag: str::from_utf8(put.new.etag).ok()?.to_owned(),
            size: put.new.size,
            meta: Bytes::copy_from_slice(put.new.meta),
            tags: Bytes::copy_from_slice(put.new.tags),
            content: put
                .inline
                .and_then(|inline| self.keep_inline(&inline, put.new.size).ok()),
            ..version(seq)
        };
        let old = key.old.map(|old| version(old.seq));
        self.note_written(&target, old.as_ref(), &new).ok()
    }

    /// Like `count` calls of `drop_content`.
    fn drop_references(&mut self, payload: PayloadReference, count: u32) -> Option<()> {
        let mut references = 1;
        if payload.is_shared
            && let key = keys::share_of_payload(payload.id)
            && let Some(share) = self.ledger.row::<row::Share>(&key).ok()?
        {
            references = share.references;
            // Each call writes the row, until one deletes it at two references.
            self.ledger
                .count_operations(references.checked_sub(2)?.min(count - 1));
            match references.checked_sub(count)? {
                0 | 1 => self.ledger.delete(key).ok()?,
                references => self.ledger.put_row(key, &row::Share { references }).ok()?,
            }
        }
        if references.checked_sub(count)? == 0 {
            self.dropped.push(Dropped::Payload(payload.id));
        }
        Some(())
    }
}

/// Whether an encoded entry has only plain puts.
pub fn is_plain(encoded: &[u8]) -> bool {
    PlainEntry::parse(encoded).is_some()
}
