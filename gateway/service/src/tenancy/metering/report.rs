//! Sums the records of a month, by tenant and by day.
//!
//! Always true: a report that may lack something is not `complete`, and says why unless the only
//! reason is that the month has not ended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use minikv_cluster::kv::IdentityView;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::calendar::{DAY_SECONDS, Month, format_day};
use super::ledger::{STORAGE, TRAFFIC, key_of};
use super::records::{KEPT_MONTHS, StorageRecord, TrafficRecord};
use super::{Metering, SETTLE_SECONDS, TrafficCounts, trusted_seconds};
use crate::store::{KvError, TenantId};
use crate::tenancy::tenant::is_system;

const BYTES_PER_GB: f64 = 1e9;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MeteringReport {
    /// Such as `2027-01`, in UTC.
    pub month: String,
    /// Whether the month ended over a minute ago, and there are no warnings. Until then, the last 30
    /// seconds of other servers may be missing.
    pub complete: bool,
    /// Why figures may be missing.
    pub warnings: Vec<String>,
    /// Existing tenants, and deleted ones that had usage in this month. Sorted by name and ID.
    pub tenants: Vec<MeteredTenant>,
    /// The sums of these tenants on each day that has begun.
    pub days: Vec<MeteredDay>,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MeteredTenant {
    /// A deleted tenant may have the same name as another.
    pub tenant: String,
    /// Never reused.
    pub id: u64,
    pub deleted: bool,
    /// Storing 10^9 bytes for the whole month is 1.
    pub gb_months: f64,
    #[serde(flatten)]
    pub traffic: TrafficCounts,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct MeteredDay {
    /// Such as `2027-01-31`, in UTC.
    pub day: String,
    /// At the end of the day, or now.
    pub stored_bytes: u64,
    #[serde(flatten)]
    pub traffic: TrafficCounts,
}

/// The tenants of a report, by ID.
struct Selection {
    rows: BTreeMap<u64, MeteredTenant>,
    /// Includes deleted tenants whose name is unknown.
    is_all: bool,
}

impl Selection {
    fn row(&mut self, id: u64) -> Option<&mut MeteredTenant> {
        if self.is_all && !self.rows.contains_key(&id) {
            self.insert(id, format!("(tenant {id})"), true);
        }
        self.rows.get_mut(&id)
    }

    fn insert(&mut self, id: u64, tenant: String, deleted: bool) {
        let row = MeteredTenant {
            tenant,
            id,
            deleted,
            ..MeteredTenant::default()
        };
        self.rows.insert(id, row);
    }

    fn into_rows(self) -> Vec<MeteredTenant> {
        let mut rows = Vec::from_iter(self.rows.into_values());
        rows.retain(|row| {
            !row.deleted || row.gb_months > 0.0 || row.traffic != TrafficCounts::default()
        });
        rows.sort_by(|one, other| one.tenant.cmp(&other.tenant));
        rows
    }
}

impl Metering {
    /// Stores this server's counts, and reports on `month` or the current month. `only` and `name`
    /// both narrow the tenants. Returns `None` if they match no existing or deleted tenant.
    pub fn report<'a>(
        &'a self,
        month: Option<Month>,
        only: Option<TenantId>,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Option<MeteringReport>, KvError>> {
        Box::pin(async move {
            let selection = self.select(only, name).await?;
            if selection.rows.is_empty() {
                return Ok(None);
            }
            let warnings = self.refresh().await;
            let now = self.now();
            let month = month.unwrap_or(Month::containing(now / DAY_SECONDS));
            self.sum(month, now, selection, warnings).await.map(Some)
        })
    }

    /// Stores what this server knows, and returns warnings.
    async fn refresh(&self) -> Vec<String> {
        self.may_have_undated.store(true, Ordering::Relaxed);
        self.needs_sample.store(true, Ordering::Relaxed);
        let mut warnings = Vec::new();
        // The cause can name the server's files, which a tenant must not see.
        if let Err(error) = self.round().await {
            tracing::warn!(%error, "cannot store the latest usage for a report");
            let warning = "this server cannot store its latest usage; its log has the cause";
            warnings.push(warning.to_owned());
        }
        if trusted_seconds(self.ledger.kv()).is_none() {
            let warning = "the server's time is untrusted, and usage since then is not included; see minikv clock status";
            warnings.push(warning.to_owned());
        }
        warnings
    }

    async fn select(
        &self,
        only: Option<TenantId>,
        name: Option<&str>,
    ) -> Result<Selection, KvError> {
        let mut selection = Selection {
            rows: BTreeMap::new(),
            is_all: only.is_none() && name.is_none(),
        };
        let look = |view: &IdentityView<'_>| match only {
            Some(id) => view.tenant(id).map(Vec::from_iter),
            None => view.tenants(),
        };
        let existing = self.ledger.kv().identities(look).await?;
        if only.is_none() {
            for former in self.ledger.names().await? {
                selection.insert(former.id, former.name, true);
            }
        }
        for tenant in existing {
            selection.insert(tenant.id.0, tenant.name, false);
        }
        selection
            .rows
            .retain(|_, row| !is_system(&row.tenant) && name.is_none_or(|name| name == row.tenant));
        Ok(selection)
    }

    /// `now` is in seconds since 1970.
    async fn sum(
        &self,
        month: Month,
        now: u64,
        mut selection: Selection,
        mut warnings: Vec<String>,
    ) -> Result<MeteringReport, KvError> {
        let mut report = MeteringReport {
            month: month.to_string(),
            ..MeteringReport::default()
        };
        if month < Month::containing(now / DAY_SECONDS).minus(KEPT_MONTHS) {
            report.warnings = vec![format!("usage is kept for only {KEPT_MONTHS} months")];
            return Ok(report);
        }
        let traffic_days = self.ledger.days(TRAFFIC).await?;
        let storage_days = self.ledger.days(STORAGE).await?;
        let earlier = storage_days.range(..month.first_day).next_back();
        let mut storage = StorageRecord::default();
        if let Some(key) = earlier.map(|(day, _)| key_of(STORAGE, *day)) {
            storage = self.read(&key, &mut warnings).await?.unwrap_or_default();
        }
        let month_seconds = (month.end() - month.first_day) * DAY_SECONDS;
        for day in month.first_day..month.end() {
            let has_traffic = traffic_days.contains_key(&day);
            if day * DAY_SECONDS > now && !has_traffic {
                continue;
            }
            let mut line = MeteredDay {
                day: format_day(day),
                ..MeteredDay::default()
            };
            storage = storage.carried_over();
            if storage_days.contains_key(&day) {
                let read = self.read(&key_of(STORAGE, day), &mut warnings).await?;
                storage = read.unwrap_or(storage);
            }
            storage.advance(now.saturating_sub(day * DAY_SECONDS).min(DAY_SECONDS));
            for (id, stored) in &storage.tenants {
                if let Some(row) = selection.row(*id) {
                    // In byte-seconds until the division below.
                    row.gb_months += stored.byte_seconds as f64;
                    line.stored_bytes += stored.bytes;
                }
            }
            if has_traffic {
                let key = key_of(TRAFFIC, day);
                let read: Option<TrafficRecord> = self.read(&key, &mut warnings).await?;
                for (id, counts) in read.unwrap_or_default().tenants {
                    if let Some(row) = selection.row(id) {
                        row.traffic += counts;
                        line.traffic += counts;
                    }
                }
            }
            report.days.push(line);
        }
        report.tenants = selection.into_rows();
        for row in &mut report.tenants {
            row.gb_months /= BYTES_PER_GB * month_seconds as f64;
        }
        // The markers of later days may be those of running servers.
        let settled = now.saturating_sub(SETTLE_SECONDS) / DAY_SECONDS;
        let markers = self.ledger.markers().await?;
        let unsaved = BTreeSet::from_iter(markers.into_iter().map(|(day, _)| day));
        for day in unsaved.range(month.first_day..) {
            if *day < month.end().min(settled) {
                warnings.push(format!(
                    "some traffic of {} may be missing: a server was killed, or could not store its counts",
                    format_day(*day)
                ));
            }
        }
        report.complete = month.end() <= settled && warnings.is_empty();
        report.warnings = warnings;
        Ok(report)
    }

    /// A damaged record becomes a warning, so that the other days can still be invoiced.
    async fn read<T>(&self, key: &str, warnings: &mut Vec<String>) -> Result<Option<T>, KvError>
    where
        T: DeserializeOwned + Default,
    {
        match self.ledger.read(key).await {
            Ok((record, _)) => Ok(Some(record)),
            Err(error @ KvError::Damaged(_)) => {
                tracing::warn!(%error, "a usage report lacks a record");
                warnings.push(format!("the record {key} is damaged, and is not included"));
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
