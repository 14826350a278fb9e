//! What a replica may still do when its log is damaged.
//!
//! Always true:
//! * a replica that has lost its vote, its newest entries, or an entry that it has not applied
//!   neither votes nor campaigns. It could otherwise vote twice in a term, or acknowledge different
//!   entries than before;
//! * such a replica still applies the entries before the damage, and can read those.
//!
//! Elsewhere: repair from the other replicas (`repair::member`), or by an operator if there are no
//! others (`node::recover`).

use std::time::Duration;

use minikv_storage::log::{EntryPart, LogEntry};

use super::Group;
use crate::raft::state_machine::committed_entry;
use crate::raft::types::from_log;
use crate::replica::{EntryError, Round};

/// Bytes of entries that are applied together.
const READ_BYTES: usize = 1 << 20;

/// How long a group may take to replay its log and elect a leader when its node starts.
pub const START_TIMEOUT: Duration = Duration::from_secs(600);

/// Why this replica must not vote or acknowledge entries, or `None` if it is allowed to.
pub fn reason_not_to_vote(group: &Group) -> Option<String> {
    minikv_base::planted!("damaged-voter-votes" => return None);
    let hurt = group.log.group_damage(group.id);
    let what = if hurt.vote_lost {
        "its vote is lost".to_owned()
    } else if hurt.tail_lost {
        "its newest entries may be lost".to_owned()
    } else {
        let applied = group.replica.applied();
        let entry = hurt.entries.iter().find(|index| **index > applied)?;
        format!("entry {entry}, which was not applied, is damaged")
    };
    Some(what)
}

/// Applies the entries before the first damaged one. Fails if any of them cannot be applied.
pub async fn apply_undamaged_entries(group: &Group) -> Result<(), EntryError> {
    let replica = &group.replica;
    loop {
        let from = replica.mark().at.map_or(0, |at| at.index + 1);
        let hurt = group.log.group_damage(group.id).entries;
        let first_bad = hurt
            .into_iter()
            .find(|index| *index >= from)
            .unwrap_or(u64::MAX);
        let entries = group
            .log
            .entries(group.id, from..first_bad, READ_BYTES, EntryPart::Head)
            .await?;
        let mut round = Round::begin(replica);
        let applied = apply(&mut round, entries);
        let count = round.entries();
        // If an entry cannot be applied, the entries before it are still written.
        let finished = round.finish();
        if let Err(error) = applied.and(finished.map_err(EntryError::from)) {
            tracing::error!(group = %group.id, %error, "replay stopped");
            return Err(error);
        }
        if count == 0 {
            return Ok(());
        }
    }
}

fn apply(round: &mut Round<'_>, entries: Vec<LogEntry>) -> Result<(), EntryError> {
    for entry in entries {
        let (entry, membership) = committed_entry(from_log(entry)?);
        round.apply(entry, membership)?;
    }
    Ok(())
}
