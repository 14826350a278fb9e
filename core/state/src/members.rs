//! Membership changes as they affect a group's chunks: which nodes store them, and which count
//! toward a quorum.
//!
//! ```text
//!   (none) --learner--> learner --admit--> admitted --retired--> member        the joining node
//!                                 member --> retiring --> (none)               the one that it replaces
//! ```
//! `cancel admit` undoes a learner or an admission, and the retiring member stays.
//!
//! Always true: a learner is admitted only when it has every chunk, and each chunk is on a majority
//! of the new members.
//!
//! Elsewhere: proposing the steps and changing openraft's membership (`leader::membership`), how
//! claims count members (`claim`).

use std::collections::BTreeSet;

use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, unsupported};
use super::apply_result::TryAgain;
use super::keys;
use super::write_set::{damaged, decode};

/// Items of the list of missing copies that one entry may read.
const MAX_MISSING_READ: usize = 900;

impl ApplyContext<'_> {
    pub fn members(&mut self) -> Result<row::Members, Stop> {
        let key = keys::members();
        Ok(self
            .ledger
            .row(&key)?
            .ok_or_else(|| damaged(&key, "the group was never formed"))?)
    }

    /// Adds a learner. It receives every chunk that is claimed from now on, but does not count
    /// toward a quorum yet.
    pub fn learner(&mut self, learner: &wire::Learner) -> Result<(), Stop> {
        let mut members = self.members()?;
        if find(&mut members, learner.node).is_some() {
            return Ok(());
        }
        let (role, since_index) = (row::MemberRole::Learner as i32, self.group.index);
        members.members.push(row::Member {
            node: learner.node,
            role,
            since_index,
        });
        members.members.sort_by_key(|member| member.node);
        Ok(self.ledger.put_row(keys::members(), &members)?)
    }

    /// Admits a learner that has every chunk. From now on it counts alongside the member that it
    /// replaces.
    pub fn admit(&mut self, admit: &wire::Admit) -> Result<(), Stop> {
        let mut members = self.members()?;
        let candidate = find(&mut members, admit.node)
            .ok_or_else(|| unsupported("admitting a node that is no learner"))?;
        if candidate.role == row::MemberRole::Admitted as i32 {
            return Ok(());
        }
        if candidate.role != row::MemberRole::Learner as i32 {
            return Err(unsupported("admitting a node that is no learner"));
        }
        if admit.confirmed_index < candidate.since_index {
            return Err(TryAgain::NotYet.into());
        }
        candidate.role = row::MemberRole::Admitted as i32;
        if admit.retire != 0 {
            let leaving = find(&mut members, admit.retire)
                .filter(|m| m.role == row::MemberRole::Member as i32);
            leaving
                .ok_or_else(|| unsupported("retiring a node that is no member"))?
                .role = row::MemberRole::Retiring as i32;
        }
        let after = nodes_with_role(
            &members.members,
            &[row::MemberRole::Member, row::MemberRole::Admitted],
        );
        if !self.have_all_chunks(&after, admit.node)? {
            return Err(TryAgain::NotYet.into());
        }
        Ok(self.ledger.put_row(keys::members(), &members)?)
    }

    /// Whether each claimed chunk is on a majority of the new members, and the joining node has all
    /// chunks. The joining node has confirmed that it is complete, so it has every chunk that is
    /// not on the list of missing copies.
    fn have_all_chunks(&mut self, after: &BTreeSet<u64>, coming: u64) -> Result<bool, Stop> {
        let majority = |of: usize| of * 2 > after.len();
        let mut complete = 0;
        for node in after {
            complete += usize::from(self.missing_count(*node)? == 0);
        }
        if self.missing_count(coming)? > 0 {
            return Ok(false);
        }
        if majority(complete) {
            // A majority has every chunk, so it does not matter what the others lack. A lost member
            // can lack any number of chunks.
            return Ok(true);
        }
        // Several members lack chunks, perhaps different ones. If the list is too long for one
        // entry to read, it must shrink first.
        let items = self
            .ledger
            .scan(&keys::all_missing_copies(), MAX_MISSING_READ + 1)?;
        if items.len() > MAX_MISSING_READ {
            return Ok(false);
        }
        for (key, row) in items {
            let item: row::Short = decode(&key, row)?;
            let missing: BTreeSet<u64> = item.missing.iter().copied().collect();
            if !majority(after.difference(&missing).count()) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks that the entry is applied in the term in which the leader saw openraft's membership
    /// (`seen_in`; 0 accepts any term). A proposal can arrive late, after another leader has
    /// changed the membership.
    fn check_term(&self, seen_in: u64) -> Result<(), Stop> {
        if seen_in != 0 && seen_in != self.group.term {
            return Err(TryAgain::NotYet.into());
        }
        Ok(())
    }

    /// Completes the change, once openraft has the new membership.
    pub fn retired(&mut self, retired: &wire::Retired) -> Result<(), Stop> {
        self.check_term(retired.term)?;
        let mut members = self.members()?;
        let leaving =
            |m: &row::Member| m.node == retired.node && m.role == row::MemberRole::Retiring as i32;
        if retired.node != 0 && !members.members.iter().any(leaving) {
            return Ok(());
        }
        members
            .members
            .retain(|member| member.role != row::MemberRole::Retiring as i32);
        for member in &mut members.members {
            if member.role == row::MemberRole::Admitted as i32 {
                member.role = row::MemberRole::Member as i32;
            }
        }
        Ok(self.ledger.put_row(keys::members(), &members)?)
    }

    /// Undoes the addition or admission of a learner. The member that the learner was to replace
    /// stays.
    pub(crate) fn cancel_admit(&mut self, cancel: &wire::CancelAdmit) -> Result<(), Stop> {
        self.check_term(cancel.term)?;
        let mut members = self.members()?;
        let coming = [
            row::MemberRole::Learner as i32,
            row::MemberRole::Admitted as i32,
        ];
        let Some(at) = members
            .members
            .iter()
            .position(|m| m.node == cancel.node && coming.contains(&m.role))
        else {
            return Ok(());
        };
        members.members.remove(at);
        // Only one change runs at a time: if no node is joining, none is leaving.
        if !members
            .members
            .iter()
            .any(|m| m.role == row::MemberRole::Admitted as i32)
        {
            for member in &mut members.members {
                if member.role == row::MemberRole::Retiring as i32 {
                    member.role = row::MemberRole::Member as i32;
                }
            }
        }
        Ok(self.ledger.put_row(keys::members(), &members)?)
    }
}

pub(super) fn nodes_with_role(members: &[row::Member], roles: &[row::MemberRole]) -> BTreeSet<u64> {
    let has = |member: &&row::Member| roles.iter().any(|role| *role as i32 == member.role);
    let members = members.iter().filter(has);
    members.map(|member| member.node).collect()
}

fn find(members: &mut row::Members, node: u64) -> Option<&mut row::Member> {
    members
        .members
        .iter_mut()
        .find(|member| member.node == node)
}
