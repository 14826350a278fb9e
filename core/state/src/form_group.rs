//! The first entry of a group, and the entry that follows a data loss which an operator accepted.

use minikv_base::ids::GroupId;
use minikv_base::types::content::{Malformed, vshard_of};
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop};
use super::apply_result::Done;
use super::keys;
use super::write_set::{damaged, decode};

/// Added to sequence numbers after a loss, because the lost entries may have used some.
pub(super) const SEQ_JUMP: u64 = 1 << 44;
/// Added to the bucket, tenant and node ID counters after a loss, because the lost entries may have
/// used some IDs.
pub(super) const COUNTER_JUMP: u64 = 1 << 20;

impl ApplyContext<'_> {
    /// Sets the members that store the group's chunks, and the shards that it owns. A second such
    /// entry changes nothing.
    pub(crate) fn form_group(&mut self, form: &wire::FormGroup) -> Result<Done, Stop> {
        if self.ledger.get(&keys::the_group())?.is_some() {
            return Ok(Done::Nothing);
        }
        if form.members.is_empty() || form.vshards.len() > 256 {
            return Err(Malformed("a group without members").into());
        }
        self.ledger.put_row(
            keys::the_group(),
            &row::Group {
                incarnation: form.incarnation,
                purged: 0,
            },
        )?;
        let member = |&node: &u64| row::Member {
            node,
            role: row::MemberRole::Member as i32,
            since_index: self.group.index,
        };
        let mut members: Vec<row::Member> = form.members.iter().map(member).collect();
        members.sort_by_key(|member| member.node);
        members.dedup_by_key(|member| member.node);
        self.ledger
            .put_row(keys::members(), &row::Members { members })?;
        for &vshard in &form.vshards {
            let owned = row::Vshard {
                epoch: form.vshard_epoch,
                state: row::VshardState::VshardOwned as i32,
                seq_base: 1,
                since_index: self.group.index,
                changes: false,
                packing: false,
            };
            self.ledger
                .put_row(keys::vshard(vshard_of(vshard)?), &owned)?;
        }
        Ok(Done::Nothing)
    }

    /// Raises the group's incarnation. The indexes of lost entries will be reused, and IDs are
    /// derived from indexes, so a higher incarnation is needed to keep those IDs unique.
    pub fn raise_incarnation(&mut self, raise: &wire::RaiseIncarnation) -> Result<Done, Stop> {
        let key = keys::the_group();
        let mut group: row::Group = self
            .ledger
            .row(&key)?
            .ok_or_else(|| damaged(&key, "the group was never formed"))?;
        if raise.incarnation <= group.incarnation {
            return Ok(Done::Nothing);
        }
        group.incarnation = raise.incarnation;
        self.ledger.put_row(key, &group)?;
        self.skip_lost_numbers(|node| node.saturating_add(COUNTER_JUMP))?;
        Ok(Done::Nothing)
    }

    /// Skips sequence numbers and IDs that lost entries may have used. `next_node` maps the current
    /// next node ID to the new one.
    pub(super) fn skip_lost_numbers(
        &mut self,
        next_node: impl FnOnce(u64) -> u64,
    ) -> Result<(), Stop> {
        for (key, row) in self.ledger.scan(&keys::vshards(), 256)? {
            let mut vshard: row::Vshard = decode(&key, row)?;
            vshard.seq_base += SEQ_JUMP;
            self.ledger.put_row(key, &vshard)?;
        }
        if self.group.id == GroupId::DIRECTORY
            && let Some(mut counters) = self.ledger.row::<row::Counters>(&keys::counters())?
        {
            counters.bucket += COUNTER_JUMP;
            counters.tenant += COUNTER_JUMP;
            counters.node = next_node(counters.node);
            self.ledger.put_row(keys::counters(), &counters)?;
        }
        if let Some(mut identity) = self.ledger.row::<row::Identity>(&keys::identity())? {
            identity.revision += COUNTER_JUMP;
            self.ledger.put_row(keys::identity(), &identity)?;
        }
        let key = keys::drive_settings();
        if let Some(mut settings) = self.ledger.row::<row::DriveSettings>(&key)? {
            settings.revision += COUNTER_JUMP;
            self.ledger.put_row(key, &settings)?;
        }
        Ok(())
    }
}
