//! The rows that a group would have if every entry in this node's log were committed.
//!
//! A node that restarts without a quorum has rows only up to its last checkpoint. A recovery commits
//! the rest of its log, so a preview of the recovery must include it.
//!
//! Always true: the replica is not changed.

use bytes::Bytes;
use minikv_base::env::task;
use minikv_base::types::KvError;
use minikv_state::apply::{GroupContext, apply};
use minikv_state::entry;
use minikv_storage::engine::{EngineError, View, unreadable};
use minikv_storage::log::EntryPart;

use super::Group;
use crate::raft::state_machine::committed_entry;
use crate::raft::types::from_log;
use crate::replica::{AppliedMark, PendingRows};

const READ_BYTES: usize = 1 << 20;

fn failed(error: impl ToString) -> KvError {
    KvError::Unavailable(error.to_string())
}

/// Calls `look` with these rows, on a thread that may block.
pub async fn query<T: Send + 'static>(
    group: &Group,
    look: impl FnOnce(&dyn View) -> Result<T, EngineError> + Send + 'static,
) -> Result<T, KvError> {
    let engine = &group.replica.engine;
    let (view, applied) = loop {
        let (applied, view) = (engine.applied(), engine.view());
        if engine.applied() == applied {
            break (view, AppliedMark::decode(applied.as_ref()).map_err(failed)?);
        }
    };
    let commands = commands_from(group, applied.at.map_or(0, |at| at.index + 1)).await?;
    task::blocking(move || {
        let mut rows = PendingRows::over(&*view);
        for (context, command) in commands {
            let frame = entry::decode(&command).map_err(failed)?;
            let applied = apply(&rows, &context, &frame.entry).map_err(failed)?;
            rows.change(applied.changes);
        }
        look(&rows).map_err(unreadable)
    })
    .await
}

async fn commands_from(
    group: &Group,
    mut next: u64,
) -> Result<Vec<(GroupContext, Bytes)>, KvError> {
    let last = group.log.log_state(group.id).last;
    let (end, mut commands) = (last.map_or(0, |at| at.index + 1), Vec::new());
    while next < end {
        let read = group
            .log
            .entries(group.id, next..end, READ_BYTES, EntryPart::Head);
        let from = next;
        for entry in read.await.map_err(failed)? {
            let (entry, _) = committed_entry(from_log(entry).map_err(failed)?);
            if entry.id.index != next {
                break;
            }
            let context = GroupContext {
                id: group.id,
                index: next,
                term: entry.id.term,
            };
            commands.extend(entry.command.map(|command| (context, command)));
            next += 1;
        }
        if next == from {
            return Err(failed(format!(
                "entry {next} of {} is no longer in the log",
                group.id
            )));
        }
    }
    Ok(commands)
}
