//! Reads entries back to find damage.
//!
//! Readers get recent entries from memory, so damage on disk would go unnoticed until a restart.
//! This module checks unpurged entries. The scrubber reads items (payloads, frames) by location,
//! like any other reader.
//!
//! Always true: an entry that is truncated, purged or rewritten during the check is not reported as
//! damaged.

use bytes::Bytes;
use minikv_base::ids::GroupId;

use super::location::{LogItem, LogLocation};
use super::node_log::Log;
use super::reader;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ScrubbedEntries {
    /// Index where the next call continues. `None`: there are no further entries.
    pub next: Option<u64>,
    /// Bytes read.
    pub bytes: u64,
    /// Indexes of damaged entries, ascending.
    pub damaged: Vec<u64>,
}

impl Log {
    /// Checks entries of a group from `from` on, about `max_bytes` of them.
    pub async fn scrub_entries(
        &self,
        group: GroupId,
        from: u64,
        max_bytes: u64,
    ) -> ScrubbedEntries {
        let Some(cell) = self.shared.find(group) else {
            return ScrubbedEntries::default();
        };
        let written = cell.with(|log| log.written(from, max_bytes));
        let mut seen = ScrubbedEntries::default();
        for one in &written {
            let index = one.id.index;
            seen.bytes += u64::from(one.slot.head) + u64::from(one.slot.payload);
            seen.next = Some(index + 1);
            // Read twice before reporting damage, because a device can return a transient bad read.
            // Data that the device cannot return counts as damaged.
            let mut is_whole = false;
            for _ in 0..2 {
                is_whole = is_whole
                    || reader::is_whole(&self.shared, group, one)
                        .await
                        .unwrap_or(false);
            }
            if is_whole {
                continue;
            }
            let still = cell.with(|log| {
                log.id(index) == Some(one.id)
                    && log.range().contains(&index)
                    && log.position(index).unwrap_or_default() == one.slot.position
            });
            if still {
                seen.damaged.push(index);
            }
        }
        seen
    }

    /// Whether `bytes` match the checksum that the record header at `location` stores for `item`.
    /// Returns `None` if that header is damaged too.
    pub async fn matches_checksum(
        &self,
        location: LogLocation,
        item: &LogItem,
        bytes: &Bytes,
    ) -> Option<bool> {
        reader::matches_checksum(&self.shared, location, item, bytes).await
    }

    /// For planted bugs: the unverified bytes at a location.
    #[cfg(feature = "planted")]
    pub async fn read_unverified(&self, location: LogLocation) -> Result<Bytes, super::ReadError> {
        reader::read_unverified(&self.shared, location).await
    }
}
