//! Damage: data that was durable but no longer passes verification, and its scope.
//!
//! Always true:
//! * damage is never mistaken for the end of the log or for absent data;
//! * its scope is the smallest one that is certain.

use std::fmt;

use minikv_base::ids::GroupId;

use super::entry::LogState;
use super::location::{LogItem, Position, Stream};
use super::loss::LostSegment;

/// The scope of a damaged region.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum DamageScope {
    /// Nothing is affected: the information is also in other records, or is no longer needed.
    Nobody,
    /// This node's copy of an item.
    Item(LogItem),
    /// Unknown items of the blob stream. Their chunks will be found missing.
    SomeItems,
    /// An entry of a group, with its payload.
    Entry {
        group: GroupId,
        index: u64,
        /// `None`: not known.
        term: Option<u64>,
    },
    /// A group's vote. Harmless if a later vote exists.
    Vote(GroupId),
    /// A group's latest entries are uncertain.
    Tail(GroupId),
    /// Any group on this node may be affected, unless a later standing record has its state.
    AllGroups,
}

/// A damaged region found by recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    pub stream: Stream,
    pub position: Position,
    pub scope: DamageScope,
    pub what: String,
}

impl Damage {
    /// Describes damage to a segment file that did not lose any records.
    pub(super) fn of_file(stream: Stream, number: u32, what: impl Into<String>) -> Damage {
        Damage {
            stream,
            position: Position::new(number, 0),
            scope: DamageScope::Nobody,
            what: what.into(),
        }
    }
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.stream, self.position, self.what)
    }
}

/// The end of a stream after recovery.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StreamEnd {
    pub stream: Stream,
    /// Where new batches go.
    pub position: Position,
    /// Bytes before the end that were rewritten, because they may only have been in the page cache.
    pub rewritten: u64,
    /// Whether a torn tail was cut off here.
    pub torn: bool,
}

/// The result of recovery.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    pub groups: Vec<(GroupId, LogState)>,
    /// Damaged regions, in stream order. `Log::group_damage` reports which damage still affects a
    /// group.
    pub damage: Vec<Damage>,
    /// Lost segments among those that recovery had to read. Which items they held is not known.
    pub lost: Vec<LostSegment>,
    /// Files other than segments that were rewritten, one message each.
    pub repaired: Vec<String>,
    pub ends: Vec<StreamEnd>,
    /// Payloads of truncated entries. They may still be in the location index, because their
    /// locations are removed after the truncation and a crash may have occurred in between.
    pub truncated: Vec<FoundItem>,
    /// Bytes that recovery has read.
    pub scanned: u64,
}

/// An item that recovery found in the log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FoundItem {
    pub item: LogItem,
    pub location: super::LogLocation,
}
