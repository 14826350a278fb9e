//! A transaction within one group: checks and writes in one entry.
//!
//! Always true: either every check passes and every write is applied, or nothing changes.
//!
//! Elsewhere: a fast path for entries of puts, which must follow every change here (`plain_puts`).

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_base::types::content::Malformed;
use minikv_base::types::{FeedToken, Refusal};
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, WriteTarget, unsupported, written};
use super::apply_result::Done;
use super::put::checked;
use super::{conditions, keys};

/// Maximum number of checks and writes per group. Each may take a dozen engine operations.
pub const MAX_ITEMS: usize = 64;
/// The limit for an entry that has only inline puts. Its operations are cheap, so it may exceed
/// `MAX_OPERATIONS`.
pub const MAX_INLINE_PUTS: usize = 192;
/// The limit for a *sequence*: inline puts and deletes of one key, which are applied in order. They
/// touch few rows, so a sequence may also exceed `MAX_OPERATIONS`.
pub const MAX_SEQUENCE: usize = 256;

impl ApplyContext<'_> {
    pub fn transact(&mut self, transact: &wire::Transact) -> Result<Done, Stop> {
        let part = transact.part.as_ref().ok_or(Malformed("no part"))?;
        if part.is_sequence {
            check_sequence(part)?;
        } else if part.writes.len() > MAX_ITEMS && self.allows_long_entry(part)? {
            check_part_within(part, MAX_INLINE_PUTS)?;
        } else {
            check_part(part)?;
        }
        self.changes.is_long_entry = part.writes.len() > MAX_ITEMS;
        if part.close_bucket != 0 {
            return Err(unsupported("deleting a bucket in one group"));
        }
        self.check_all(part)?;
        let pieces = inline_pieces(part);
        self.share_payload(pieces)?;
        let is_recorded = part.age_ms != 0 && part.writes.len() > 1;
        let mut answers = Vec::with_capacity(part.writes.len());
        for write in &part.writes {
            let write_target = self.write_target(write.target.as_ref())?;
            let current = self.current(&write_target)?;
            answers.push(match write.kind.as_ref().ok_or(Malformed("no write"))? {
                wire::write::Kind::Put(put) => {
                    let new = checked(put.version.as_ref())?;
                    let mut version = self.next_version(&write_target, &current)?;
                    version.content =
                        self.take_content(&write_target, put.content.as_ref(), new.size, b"")?;
                    mark_shared(&mut version, pieces);
                    self.describe(&write_target, &mut version, new, new.lock)?;
                    let answer = written(&write_target, &version);
                    self.install(&write_target, current, version, new.ttl_ms)?;
                    Some(answer)
                }
                wire::write::Kind::Delete(_) => {
                    let is_absent = current.version.is_none();
                    let marker = self.delete_key(&write_target, current)?;
                    if is_recorded && is_absent && marker.is_none() {
                        self.note_absent(&write_target)?;
                    }
                    marker.map(|marker| written(&write_target, &marker))
                }
            });
        }
        let timers = self.plan_renewals(part, &mut answers)?;
        self.start_timers(&timers)?;
        if is_recorded {
            let targets = part.writes.iter().filter_map(|write| write.target.as_ref());
            self.note_applied(
                targets.map(|target| target.bucket).collect(),
                &FeedToken::default(),
            )?;
        }
        Ok(Done::Transacted(answers))
    }

    /// Older builds reject a long entry, and must get the same result. None of them can have applied
    /// the entry that began the key index.
    fn allows_long_entry(&mut self, part: &wire::TxnPart) -> Result<bool, Stop> {
        let is_inline_put = |write: &wire::Write| {
            matches!(write.kind, Some(wire::write::Kind::Put(_))) && !is_staged(write)
        };
        Ok(part.checks.is_empty()
            && part.writes.iter().all(is_inline_put)
            && self.ledger.get(&keys::key_index())?.is_some())
    }

    /// Stops unless it is the part's turn and all its checks pass.
    pub(crate) fn check_all(&mut self, part: &wire::TxnPart) -> Result<(), Stop> {
        self.yield_to_reservations(part)?;
        for (number, check) in part.checks.iter().enumerate() {
            self.check(number, check, part)?;
        }
        Ok(())
    }

    /// Like `current`, but other checks are no obstacle.
    pub(crate) fn current_for_check(
        &mut self,
        write_target: &WriteTarget,
        part: &wire::TxnPart,
    ) -> Result<row::Current, Stop> {
        if part.age_ms != 0 {
            let current = self.current_row(write_target)?;
            if current
                .intent
                .as_ref()
                .is_none_or(|intent| intent.write.is_none())
            {
                return Ok(current);
            }
        }
        self.current(write_target)
    }

    fn check(
        &mut self,
        number: usize,
        check: &wire::Check,
        part: &wire::TxnPart,
    ) -> Result<(), Stop> {
        let write_target = self.write_target(check.target.as_ref())?;
        let current = self.current_for_check(&write_target, part)?;
        let version = current
            .version
            .as_ref()
            .filter(|version| !version.delete_marker);
        let same = check
            .seq
            .is_none_or(|seq| version.is_some_and(|version| version.seq == seq));
        if !same || conditions::check(check.conditions.as_ref(), version).is_err() {
            return Err(Refusal::CheckFailed(number as u32).into());
        }
        Ok(())
    }
}

fn is_staged(write: &wire::Write) -> bool {
    let Some(wire::write::Kind::Put(put)) = &write.kind else {
        return false;
    };
    let kind = put
        .content
        .as_ref()
        .and_then(|content| content.kind.as_ref());
    matches!(kind, Some(wire::new_content::Kind::Staged(_)))
}

fn check_sequence(part: &wire::TxnPart) -> Result<(), Stop> {
    let writes = &part.writes;
    let is_valid = |write: &wire::Write| write.target == writes[0].target && !is_staged(write);
    if !part.checks.is_empty() || writes.len() > MAX_SEQUENCE || !writes.iter().all(is_valid) {
        return Err(Malformed("sequence of writes").into());
    }
    Ok(())
}

/// Marks an inline content as shared if it is one of several pieces of its entry's payload.
pub(super) fn mark_shared(version: &mut row::Version, pieces: u32) {
    if let Some(content) = &mut version.content {
        content.shared = pieces > 1 && matches!(content.kind, Some(row::content::Kind::Payload(_)));
    }
}

/// The number of contents that are pieces of the entry's payload.
pub(super) fn inline_pieces(part: &wire::TxnPart) -> u32 {
    let inline = |write: &&wire::Write| match &write.kind {
        Some(wire::write::Kind::Put(put)) => {
            matches!(
                put.content.as_ref().and_then(|c| c.kind.as_ref()),
                Some(wire::new_content::Kind::Inline(_))
            )
        }
        _ => false,
    };
    part.writes.iter().filter(inline).count() as u32
}

/// Checks that a part is within the size limit and writes no key twice, because a key can hold only
/// one intent.
pub(super) fn check_part(part: &wire::TxnPart) -> Result<(), Stop> {
    check_part_within(part, MAX_ITEMS)
}

fn check_part_within(part: &wire::TxnPart, max_items: usize) -> Result<(), Stop> {
    if part.checks.len() + part.writes.len() > max_items {
        return Err(unsupported("more than 64 checks and writes in one group"));
    }
    let mut seen: BTreeSet<(u64, &Bytes)> = BTreeSet::new();
    for write in &part.writes {
        let target = write.target.as_ref().ok_or(Malformed("no target"))?;
        if !seen.insert((target.bucket, &target.key)) {
            return Err(unsupported("writing a key twice in one transaction"));
        }
    }
    Ok(())
}
