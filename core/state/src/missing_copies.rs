//! The list of missing copies: claimed chunks of which a member or learner lacks its copy. Rows `short` and `short of`.
//!
//! Always true:
//! * An item stays until every member that it lists has its copy or has left the group, or the
//!   chunks themselves are freed.
//! * A count of items is maintained per node, so checking whether a member has everything takes one
//!   read.
//!
//! Elsewhere: adding items to the list (`claim`), fetching the copies (`repair`).

use std::collections::BTreeSet;

use minikv_base::ids::StageId;
use minikv_base::types::content::Malformed;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop};
use super::claim::MAX_COPY_RUNS;
use super::keys;

impl ApplyContext<'_> {
    /// Removes a stage's items from the list. No row refers to its chunks any more, so no member
    /// needs a copy.
    pub(crate) fn forget_missing_copies(&mut self, stage: StageId) -> Result<(), Stop> {
        for (key, _) in self
            .ledger
            .scan(&keys::missing_copies_of_stage(stage), MAX_COPY_RUNS)?
        {
            let (_, first) =
                keys::parse_missing_copies(&key).ok_or(Malformed("key of a short item"))?;
            self.set_missing_copies(stage, first, None)?;
        }
        Ok(())
    }

    /// Writes an item, or removes it (`None`), and updates the counts of the nodes that it names.
    pub(crate) fn set_missing_copies(
        &mut self,
        stage: StageId,
        first: u32,
        to: Option<row::Short>,
    ) -> Result<(), Stop> {
        let key = keys::missing_copies(stage, first);
        let before: Option<row::Short> = self.ledger.row(&key)?;
        let named = |short: &Option<row::Short>| -> BTreeSet<u64> {
            let all = short.iter().flat_map(|short| short.missing.iter());
            all.copied().collect()
        };
        let (old, new) = (named(&before), named(&to));
        for node in old.symmetric_difference(&new) {
            let items = self.missing_count(*node)?;
            let items = match new.contains(node) {
                true => items.saturating_add(1),
                false => items.saturating_sub(1),
            };
            match items {
                0 => self.ledger.delete(keys::missing_count(*node))?,
                items => {
                    let row = row::ShortOf { items };
                    self.ledger.put_row(keys::missing_count(*node), &row)?;
                }
            }
        }
        match to {
            Some(short) => Ok(self.ledger.put_row(key, &short)?),
            None => Ok(self.ledger.delete(key)?),
        }
    }

    /// How many items name this node.
    pub fn missing_count(&mut self, node: u64) -> Result<u64, Stop> {
        let row: Option<row::ShortOf> = self.ledger.row(&keys::missing_count(node))?;
        Ok(row.map_or(0, |row| row.items))
    }

    /// Records that a member now has its copy, or that a former member no longer needs one.
    pub(crate) fn missing_copy_done(&mut self, done: &wire::ShortDone) -> Result<(), Stop> {
        let stage = StageId::of_row(done.stage.as_ref())?;
        let key = keys::missing_copies(stage, done.first);
        let Some(mut short) = self.ledger.row::<row::Short>(&key)? else {
            return Ok(());
        };
        if !short.missing.contains(&done.node) {
            return Ok(());
        }
        let members = self.members()?.members;
        let member = members.iter().find(|member| member.node == done.node);
        // A member that left and came back has removed the copies that it reported before.
        let counts = match member {
            Some(member) => !done.gone && done.since_index == member.since_index,
            None => done.gone,
        };
        if !counts {
            return Ok(());
        }
        short.missing.retain(|node| *node != done.node);
        if short.missing.is_empty() {
            return self.set_missing_copies(stage, done.first, None);
        }
        // A former member is not a source to fetch from.
        if member.is_some() {
            short.have.push(done.node);
            short.have.sort_unstable();
        }
        self.set_missing_copies(stage, done.first, Some(short))
    }
}
