//! The counts that this process has collected but not stored yet, by day. Pure.
//!
//! Always true: a batch does not change once it has been sent, because it may have been stored.

use std::collections::BTreeMap;

use super::calendar::Day;
use super::meter::Tally;
use super::records::{TenantTraffic, TrafficBatch};

#[derive(Default)]
struct UnsavedDay {
    sent: Option<TrafficBatch>,
    waiting: TenantTraffic,
}

#[derive(Default)]
pub(super) struct Outbox {
    /// The trusted day of the previous collection.
    collected_on: Option<Day>,
    writer: Option<u64>,
    sequence: u64,
    /// `None` for counts that were collected while the time was untrusted.
    days: BTreeMap<Option<Day>, UnsavedDay>,
}

impl Outbox {
    /// Adds the counts since the previous collection. They belong to a day between then and `today`,
    /// whatever the clock showed to their requests.
    pub fn collect(&mut self, tally: Tally, today: Option<Day>) {
        let previous = std::mem::replace(&mut self.collected_on, today);
        for ((tenant, began_on), counts) in tally {
            let day = today.map(|today| began_on.max(previous.unwrap_or(today)).min(today));
            let unsaved = self.days.entry(day).or_default();
            *unsaved.waiting.entry(tenant).or_default() += counts;
        }
    }

    pub fn days(&self) -> Vec<Option<Day>> {
        self.days.keys().copied().collect()
    }

    /// The batch to store for this day. It stays the same until `confirm` is called.
    pub fn batch(&mut self, day: Option<Day>, new_id: fn() -> u64) -> Option<&TrafficBatch> {
        let unsaved = self.days.get_mut(&day)?;
        if unsaved.sent.is_none() {
            self.sequence += 1;
            unsaved.sent = Some(TrafficBatch {
                writer: *self.writer.get_or_insert_with(new_id),
                sequence: self.sequence,
                tenants: std::mem::take(&mut unsaved.waiting),
            });
        }
        unsaved.sent.as_ref()
    }

    pub fn confirm(&mut self, day: Option<Day>) {
        if let Some(mut unsaved) = self.days.remove(&day)
            && !unsaved.waiting.is_empty()
        {
            unsaved.sent = None;
            self.days.insert(day, unsaved);
        }
    }
}
