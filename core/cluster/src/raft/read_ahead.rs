//! Limits the memory of committed entries that wait to be applied.
//!
//! openraft reads a whole range of entries before it applies the first one. After a crash, that range
//! can be everything since the checkpoint. Beyond a limit, commands are therefore *unloaded*: openraft
//! holds only their IDs, and they are read again when their turn comes.
//!
//! Always true: membership entries stay loaded, because openraft returns them to its callers.
//!
//! Elsewhere: reading entries (`log`), applying them (`state_machine`).

use std::collections::VecDeque;

use minikv_base::env::memory;
use openraft::EntryPayload;

use super::types::{Command, RaftEntry};

/// For each group. One more read may exceed it.
const MAX_BYTES: usize = 8 << 20;

/// The reads that are loaded and have not been applied yet.
#[derive(Clone, Default)]
pub(super) struct ReadAhead {
    /// The last index and the size of each read, oldest first.
    reads: VecDeque<(u64, usize)>,
    bytes: usize,
}

impl ReadAhead {
    /// Counts the entries of one read, or unloads them if the limit has been reached.
    pub(super) fn admit(&mut self, entries: &mut [RaftEntry], applied: u64) {
        while let Some((_, bytes)) = self.reads.pop_front_if(|(last, _)| *last <= applied) {
            self.bytes -= bytes;
        }
        let Some(last) = entries.last().map(|entry| entry.log_id.index) else {
            return;
        };
        let commands = entries
            .iter_mut()
            .filter_map(|entry| match &mut entry.payload {
                EntryPayload::Normal(command) => Some(command),
                EntryPayload::Blank | EntryPayload::Membership(_) => None,
            });
        if self.bytes > 0 && self.bytes >= memory::scaled(MAX_BYTES) {
            commands.for_each(|command| *command = Command::unloaded());
        } else {
            let bytes = commands.map(|command| command.bytes.len()).sum();
            self.reads.push_back((last, bytes));
            self.bytes += bytes;
        }
    }
}

pub(super) fn is_unloaded(entry: &RaftEntry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(command) if command.bytes.is_empty())
}
