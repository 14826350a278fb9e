//! The stored records of one day, and the rules that change and expire them. Pure.
//!
//! Always true: adding a batch again has no effect.
//!
//! Elsewhere: their keys and encoding (`ledger`), and `docs/internals/formats/metering.md`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::calendar::{Day, Month};
use super::meter::TrafficCounts;

/// In addition to the current month.
pub(super) const KEPT_MONTHS: usize = 25;

/// Keyed by tenant ID. IDs are never reused.
pub(super) type TenantTraffic = BTreeMap<u64, TrafficCounts>;

/// Counts that are added to a record together.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(super) struct TrafficBatch {
    /// A random ID of the process.
    pub writer: u64,
    /// A writer sends a day's next batch only after the previous one is stored.
    pub sequence: u64,
    pub tenants: TenantTraffic,
}

/// The traffic of all servers on one day, or while their time was untrusted.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct TrafficRecord {
    pub tenants: TenantTraffic,
    /// The last sequence number that was added for each writer.
    writers: BTreeMap<u64, u64>,
    /// Undated counts that are being moved to the record of this day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<(Day, TrafficBatch)>,
}

/// Each method returns whether it changed the record.
impl TrafficRecord {
    pub fn add(&mut self, batch: &TrafficBatch) -> bool {
        if self.writers.get(&batch.writer) >= Some(&batch.sequence) {
            return false;
        }
        self.writers.insert(batch.writer, batch.sequence);
        for (id, counts) in &batch.tenants {
            *self.tenants.entry(*id).or_default() += *counts;
        }
        true
    }

    /// Turns the counts into a batch for `day`, which any server can then add to that day.
    pub(crate) fn begin_move(&mut self, day: Day, writer: u64) -> bool {
        if self.moving.is_some() || self.tenants.is_empty() {
            return false;
        }
        let batch = TrafficBatch {
            writer,
            sequence: 1,
            tenants: std::mem::take(&mut self.tenants),
        };
        self.moving = Some((day, batch));
        true
    }

    pub(crate) fn end_move(&mut self, writer: u64) -> bool {
        let moved = self.moving.take_if(|(_, batch)| batch.writer == writer);
        moved.is_some()
    }
}

#[derive(Clone, Copy, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct TenantStorage {
    /// The size from the record's `second` on.
    pub bytes: u64,
    /// The size, summed over each second of the day before that.
    pub byte_seconds: u128,
}

/// What all tenants stored on a day. It exists only if some size changed on that day.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(super) struct StorageRecord {
    /// Seconds since midnight.
    second: u64,
    pub tenants: BTreeMap<u64, TenantStorage>,
}

impl StorageRecord {
    /// Accounts for the time until `second`, during which no size changed.
    pub fn advance(&mut self, second: u64) {
        let elapsed = second.saturating_sub(self.second);
        self.second += elapsed;
        for stored in self.tenants.values_mut() {
            stored.byte_seconds += u128::from(stored.bytes) * u128::from(elapsed);
        }
    }

    /// The record with which any later day begins.
    pub(crate) fn carried_over(mut self) -> StorageRecord {
        self.second = 0;
        self.tenants.retain(|_, stored| {
            stored.byte_seconds = 0;
            stored.bytes > 0
        });
        self
    }

    /// Sets the sizes of all tenants that store anything. Returns whether any has changed.
    pub(crate) fn set_sizes(&mut self, second: u64, sizes: &BTreeMap<u64, u64>) -> bool {
        let known = self.tenants.iter().map(|(id, stored)| (id, &stored.bytes));
        if known.filter(|(_, bytes)| **bytes > 0).eq(sizes) {
            return false;
        }
        self.advance(second);
        for stored in self.tenants.values_mut() {
            stored.bytes = 0;
        }
        for (id, bytes) in sizes {
            self.tenants.entry(*id).or_default().bytes = *bytes;
        }
        true
    }
}

/// The first day that must be kept. A month expires only if enough later months have records, so
/// even a trusted clock that is years ahead does not erase the history.
pub(super) fn first_kept_day(today: Day, recorded: impl Iterator<Item = Day>) -> Day {
    let months: BTreeSet<Month> = recorded.map(Month::containing).collect();
    let by_age = Month::containing(today).minus(KEPT_MONTHS);
    let by_count = months.into_iter().nth_back(KEPT_MONTHS);
    by_count.map_or(0, |month| month.min(by_age).first_day)
}
