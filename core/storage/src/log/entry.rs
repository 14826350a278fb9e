//! A group's view of its log: entries, log state and damage.

use bytes::Bytes;

use super::record::LogId;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogEntry {
    pub id: LogId,
    /// The head, then the inline payload.
    pub bytes: Bytes,
    /// Length of the inline payload, at the end of `bytes`.
    pub payload_len: u32,
    /// Whether the payload fails verification. If so, the entry must not be sent to another
    /// replica. Can be set only when reading with `EntryPart::Head`.
    pub payload_damaged: bool,
}

/// The part of an entry that must pass verification for a given reader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntryPart {
    /// The whole entry, as needed to send it to another replica.
    Whole,
    /// Only the head, as needed to apply the entry. Apply does not read the payload, so a damaged
    /// payload affects one object rather than the whole group.
    Head,
}

impl LogEntry {
    /// The command.
    pub fn head(&self) -> Bytes {
        self.bytes
            .slice(..self.bytes.len() - self.payload_len as usize)
    }

    pub fn payload(&self) -> Bytes {
        self.bytes
            .slice(self.bytes.len() - self.payload_len as usize..)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct LogState {
    /// The newest vote, opaque.
    pub vote: Option<Bytes>,
    /// Entries up to this one are purged.
    pub purged: Option<LogId>,
    /// The latest entry, or the purge point if the log is empty.
    pub last: Option<LogId>,
}

/// Unrepaired damage in a group's log. Until it is repaired, this node must not vote in the group.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupDamage {
    /// The newest vote is lost: this node could vote twice in a term.
    pub vote_lost: bool,
    /// A truncation or unknown records are lost: the newest entries may differ from those that were acknowledged.
    pub tail_lost: bool,
    /// Unpurged entries that are damaged outside their payload, ascending.
    pub entries: Vec<u64>,
    /// Unpurged entries in which only the payload is damaged, ascending.
    pub payloads: Vec<u64>,
}

impl GroupDamage {
    pub fn is_whole(&self) -> bool {
        *self == GroupDamage::default()
    }
}
