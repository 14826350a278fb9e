//! Metering: what each tenant stored and transferred on each day, for invoices.
//!
//! ```text
//!   a request         adds to its tenant's counts in memory (`meter`)
//!   the first count   stores a marker, which stays until the process has no unsaved counts
//!   every 30 s        the counts become a numbered batch (`outbox`), which is added to the day's record
//!   after traffic     the leader of group 0 samples the tenants' sizes, and records them if one has changed
//!   a report          sums the records of a month (`report`)
//! ```
//! Always true:
//! * nothing is counted twice, and a killed process loses only its counts since the last round. Its
//!   marker then keeps that month's report from being complete;
//! * an idle store writes nothing;
//! * only a trusted time dates or deletes a record.
//!
//! Elsewhere: the rules (`records`), their storage (`ledger`), and the reasons
//! (`docs/internals/decisions/metering.md`).

mod calendar;
mod ledger;
mod meter;
mod outbox;
mod records;
mod report;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use calendar::{DAY_SECONDS, Day};
pub use calendar::{InvalidMonth, Month};
use futures::future::{BoxFuture, join};
use ledger::{Ledger, STORAGE, TRAFFIC, UNDATED, key_of};
pub use meter::{Meter, TenantMeter, TrafficCounts};
use minikv_base::env::{clock, random};
use minikv_base::jobs::{JobError, JobProgress, Schedule};
use minikv_cluster::kv::Kv;
use outbox::Outbox;
use parking_lot::Mutex;
use records::{StorageRecord, TrafficBatch, TrafficRecord, first_kept_day};
pub use report::{MeteredDay, MeteredTenant, MeteringReport};

use crate::store::{GatewayStore, KvError, TenantId};
use crate::tenancy::tenant::is_system;

const INTERVAL: Duration = Duration::from_secs(30);
/// By this long after a day, a working server has stored that day's counts.
const SETTLE_SECONDS: u64 = 2 * INTERVAL.as_secs();
/// Root and lifecycle rules change sizes without any traffic, so they are also sampled regularly.
const ROUNDS_PER_SAMPLE: u64 = 10;
/// The shutdown timeouts for the last counts and for the last sample.
const TRAFFIC_TIMEOUT: Duration = Duration::from_secs(5);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);

/// See the module documentation.
pub struct Metering {
    meter: Meter,
    ledger: Ledger,
    /// Locked while batches are stored, so that they are stored in order.
    outbox: tokio::sync::Mutex<Outbox>,
    /// The ID of this process's marker for each day, and whether it is known to be stored.
    markers: tokio::sync::Mutex<BTreeMap<Day, (u64, bool)>>,
    /// The storage record that was read last, with its ETag. Reading it again could wake the drives.
    known_sizes: Mutex<(StorageRecord, Option<String>)>,
    /// The ETag of the day's traffic record in the previous round.
    seen_traffic: Mutex<Option<String>>,
    may_have_undated: AtomicBool,
    needs_sample: AtomicBool,
    /// The last day on which this process wrote a record, and the last on which it removed old ones.
    written_on: AtomicU64,
    expired_on: AtomicU64,
}

fn trusted_seconds(kv: &Kv) -> Option<u64> {
    kv.clock().trusted_ms().map(|ms| ms / 1_000)
}

fn trusted_day(kv: &Kv) -> Option<Day> {
    trusted_seconds(kv).map(|seconds| seconds / DAY_SECONDS)
}

/// Keeps the name of a tenant that is about to be deleted, for later reports. A full disk is only
/// logged, because deleting must remain possible.
pub(crate) fn keep_name<'a>(kv: &'a Kv, name: &'a str) -> BoxFuture<'a, Result<(), KvError>> {
    Box::pin(async move {
        let ledger = Ledger(GatewayStore::local(kv.clone()));
        let kept = match kv.identities(|view| view.tenant_named(name)).await {
            Ok(Some(tenant)) if !is_system(name) => ledger.put_name(tenant.id, name).await,
            found => found.map(drop),
        };
        if let Err(error @ KvError::NoRoom(_)) = &kept {
            tracing::warn!(%error, tenant = name, "cannot keep the tenant's name; usage reports will show only its ID");
            return Ok(());
        }
        kept
    })
}

/// The tenants for which `keep_name` has kept this name.
pub(crate) fn former_ids<'a>(
    store: &'a GatewayStore,
    name: &'a str,
) -> BoxFuture<'a, Result<Vec<TenantId>, KvError>> {
    Box::pin(async move {
        let ledger = Ledger(store.clone());
        let names = ledger.names().await?.into_iter();
        let named = names.filter(|former| former.name == name);
        Ok(named.map(|former| TenantId(former.id)).collect())
    })
}

impl Metering {
    pub(crate) fn new(store: GatewayStore) -> Metering {
        let mut outbox = Outbox::default();
        outbox.collect(BTreeMap::new(), trusted_day(store.kv()));
        Metering {
            meter: Meter::new(),
            ledger: Ledger(store),
            outbox: tokio::sync::Mutex::new(outbox),
            markers: tokio::sync::Mutex::default(),
            known_sizes: Mutex::default(),
            seen_traffic: Mutex::default(),
            may_have_undated: AtomicBool::new(true),
            needs_sample: AtomicBool::new(false),
            written_on: AtomicU64::new(0),
            expired_on: AtomicU64::new(0),
        }
    }

    pub(crate) fn meter(&self) -> &Meter {
        &self.meter
    }

    /// Stores the counts regularly, until the node stops.
    pub fn start(self: Arc<Metering>) {
        let jobs = self.ledger.kv().jobs().clone();
        let metering = self.clone();
        let schedule = Schedule::every(INTERVAL).woken_by(self.meter.counted.clone());
        jobs.spawn("metering-marker", schedule, move || {
            let metering = metering.clone();
            async move { job_result(metering.update_markers(metering.now()).await) }
        });
        let mut rounds = 0_u64;
        jobs.spawn("metering", Schedule::every(INTERVAL), move || {
            let is_due = rounds.is_multiple_of(ROUNDS_PER_SAMPLE);
            rounds += 1;
            if is_due && self.ledger.kv().led_directory().is_some() {
                self.needs_sample.store(true, Ordering::Relaxed);
            }
            let metering = self.clone();
            async move { job_result(metering.round().await) }
        });
    }

    /// In seconds since 1970. Without a trusted time, this is the earliest that the time can be.
    fn now(&self) -> u64 {
        self.ledger.kv().clock().cautious_ms() / 1_000
    }

    /// Marks the days of which this process has unsaved counts, or may have before the next call.
    fn update_markers(&self, now: u64) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let mut markers = self.markers.lock().await;
            let mut days = BTreeSet::new();
            {
                let outbox = self.outbox.lock().await;
                let waiting = outbox.days();
                if !waiting.is_empty() || !self.meter.is_empty() {
                    days.extend([now, now + SETTLE_SECONDS].map(|time| time / DAY_SECONDS));
                    days.extend(waiting.into_iter().flatten());
                }
            }
            for day in &days {
                let marker = markers.entry(*day);
                let (id, is_stored) = marker.or_insert_with(|| (random::u64(), false));
                if !*is_stored {
                    self.ledger.put_marker(*day, *id).await?;
                    *is_stored = true;
                }
            }
            // The meter may still have counts from before midnight.
            let since = now.saturating_sub(INTERVAL.as_secs()) / DAY_SECONDS;
            let is_needed = |day: &Day| days.contains(day) || (*day == since && !days.is_empty());
            for (day, (id, _)) in markers.clone() {
                if !is_needed(&day) {
                    markers.insert(day, (id, false));
                    self.ledger.delete_marker(day, id).await?;
                    markers.remove(&day);
                }
            }
            Ok(())
        })
    }

    /// Stores the last counts and sizes, at shutdown.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let save = async {
                self.save_traffic().await?;
                self.update_markers(self.now()).await
            };
            let (saved, sampled) = join(
                clock::timeout(TRAFFIC_TIMEOUT, save),
                clock::timeout(SAMPLE_TIMEOUT, self.sample()),
            )
            .await;
            if !matches!(saved, Ok(Ok(()))) {
                let error = saved.ok().and_then(Result::err);
                let error = error.map_or("timed out".to_owned(), |error| error.to_string());
                tracing::warn!(%error, "cannot store the last usage counts; they may be lost");
            }
            if !matches!(sampled, Ok(Ok(()))) {
                tracing::debug!("cannot record the tenants' sizes; the next sample does");
            }
        })
    }

    /// Runs every step even if an earlier one fails, so that one damaged record blocks nothing else.
    fn round(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let saved = self.save_traffic().await;
            let Some(today) = trusted_day(self.ledger.kv()) else {
                return saved;
            };
            let dated = run_if(&self.may_have_undated, self.date_undated(today)).await;
            let noticed = self.notice_traffic(today).await;
            let sampled = run_if(&self.needs_sample, self.sample()).await;
            saved.and(dated).and(noticed).and(sampled)?;
            if self.written_on.load(Ordering::Relaxed) == today
                && self.expired_on.load(Ordering::Relaxed) != today
            {
                let expiry_day = self.ledger.kv().clock().expiry_ms() / 1_000 / DAY_SECONDS;
                self.expire(expiry_day).await?;
                self.expired_on.store(today, Ordering::Relaxed);
            }
            Ok(())
        })
    }

    async fn save_traffic(&self) -> Result<(), KvError> {
        let mut outbox = self.outbox.lock().await;
        outbox.collect(self.meter.take(), trusted_day(self.ledger.kv()));
        let mut result = Ok(());
        for day in outbox.days() {
            while let Some(batch) = outbox.batch(day, random::u64) {
                let added = self.add(day, batch).await;
                if added.is_err() {
                    result = added;
                    break;
                }
                outbox.confirm(day);
            }
        }
        result
    }

    async fn add(&self, day: Option<Day>, batch: &TrafficBatch) -> Result<(), KvError> {
        let key = day.map_or(UNDATED.to_owned(), |day| key_of(TRAFFIC, day));
        let add = |record: &mut TrafficRecord| record.add(batch);
        self.ledger.update(&key, add).await?;
        match day {
            Some(day) => self.written_on.store(day, Ordering::Relaxed),
            None => self.may_have_undated.store(true, Ordering::Relaxed),
        }
        Ok(())
    }

    /// Moves the counts that were stored without a trusted time to `today`. Any server can complete
    /// an interrupted move.
    async fn date_undated(&self, today: Day) -> Result<(), KvError> {
        loop {
            let writer = random::u64();
            let begin = |record: &mut TrafficRecord| record.begin_move(today, writer);
            let record: TrafficRecord = self.ledger.update(UNDATED, begin).await?;
            let Some((day, batch)) = record.moving else {
                return Ok(());
            };
            self.add(Some(day), &batch).await?;
            let end = |record: &mut TrafficRecord| record.end_move(batch.writer);
            self.ledger.update(UNDATED, end).await?;
        }
    }

    /// A sample reads a row per tenant from every group, so one node takes it for all servers.
    async fn notice_traffic(&self, today: Day) -> Result<(), KvError> {
        if self.ledger.kv().led_directory().is_none() {
            return Ok(());
        }
        let etag = self.ledger.etag(&key_of(TRAFFIC, today)).await?;
        let mut seen = self.seen_traffic.lock();
        if *seen != etag {
            *seen = etag;
            self.needs_sample.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Records the tenants' sizes, if any has changed.
    async fn sample(&self) -> Result<(), KvError> {
        let kv = self.ledger.kv();
        while let Some(now) = trusted_seconds(kv) {
            let today = now / DAY_SECONDS;
            // Reading the record first ensures that older sizes never replace newer ones.
            let (mut record, etag) = self.storage_record(today).await?;
            let mut sizes = BTreeMap::new();
            for tenant in kv.usage_of_tenants().await? {
                if tenant.usage.bytes > 0 && !is_system(&tenant.name) {
                    sizes.insert(tenant.id.0, tenant.usage.bytes);
                }
            }
            if !record.set_sizes(now % DAY_SECONDS, &sizes) {
                break;
            }
            let key = key_of(STORAGE, today);
            if self.ledger.write(&key, &record, etag).await? {
                self.written_on.store(today, Ordering::Relaxed);
                break;
            }
        }
        Ok(())
    }

    /// The record of `today`, with its ETag if it is already stored.
    async fn storage_record(&self, today: Day) -> Result<(StorageRecord, Option<String>), KvError> {
        let mut days = self.ledger.days(STORAGE).await?;
        days.retain(|day, _| *day <= today);
        let Some((day, etag)) = days.pop_last() else {
            return Ok(Default::default());
        };
        let mut known = self.known_sizes.lock().clone();
        if known.1 != Some(etag) {
            known = match self.ledger.read(&key_of(STORAGE, day)).await {
                // Today's record begins without it, and reports name the damage.
                Err(KvError::Damaged(_)) if day < today => Default::default(),
                read => read?,
            };
            self.known_sizes.lock().clone_from(&known);
        }
        if day < today {
            return Ok((known.0.carried_over(), None));
        }
        Ok(known)
    }

    /// Deletes the records that are no longer kept.
    async fn expire(&self, today: Day) -> Result<(), KvError> {
        if self.ledger.kv().is_trial() {
            return Ok(());
        }
        let mut traffic = self.ledger.days(TRAFFIC).await?;
        let mut storage = self.ledger.days(STORAGE).await?;
        let first_kept = first_kept_day(today, traffic.keys().chain(storage.keys()).copied());
        traffic.retain(|day, _| *day < first_kept);
        storage.retain(|day, _| *day < first_kept);
        // The first kept day begins with these sizes.
        storage.pop_last();
        for day in traffic.into_keys() {
            self.ledger.delete(key_of(TRAFFIC, day)).await?;
        }
        for day in storage.into_keys() {
            self.ledger.delete(key_of(STORAGE, day)).await?;
        }
        for (day, id) in self.ledger.markers().await? {
            if day < first_kept {
                self.ledger.delete_marker(day, id).await?;
            }
        }
        for former in self.ledger.names().await? {
            // The tenant's last counts may have been stored later than its name.
            if former.recorded_ms / 1_000 / DAY_SECONDS + 31 < first_kept {
                self.ledger.delete_name(&former).await?;
            }
        }
        Ok(())
    }
}

fn job_result(result: Result<(), KvError>) -> Result<JobProgress, JobError> {
    match result {
        Ok(()) => Ok(JobProgress::Idle),
        // The counts wait in memory, and a full disk has its own alert.
        Err(error @ KvError::NoRoom(_)) => Err(JobError::transient(error)),
        Err(error) => Err(error.into()),
    }
}

/// Clears the flag and runs `step`, if it is set. A failure sets it again.
async fn run_if(
    is_needed: &AtomicBool,
    step: impl Future<Output = Result<(), KvError>>,
) -> Result<(), KvError> {
    if !is_needed.swap(false, Ordering::Relaxed) {
        return Ok(());
    }
    step.await
        .inspect_err(|_| is_needed.store(true, Ordering::Relaxed))
}
