//! The metrics of event notifications and bucket replication.
//!
//! Always true: a target or site that was removed has no lag gauge.

use std::sync::atomic::{AtomicU64, Ordering};

use minikv_service::ops::replication::Replicated;
use minikv_service::outbound::Delivered;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use super::register;

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Site {
    site: String,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, EncodeLabelSet)]
struct Target {
    target: String,
}

/// Delivery metrics for the targets that this node delivers to.
pub(super) struct Notifications {
    delivered: Family<Target, Counter>,
    failed: Family<Target, Counter>,
    dropped: Family<Target, Counter>,
    gaps: Family<Target, Counter>,
    lag: Family<Target, Gauge<f64, AtomicU64>>,
}

/// What this node has replicated to other stores.
pub(super) struct Replication {
    sent: Family<Site, Counter>,
    failed: Family<Site, Counter>,
    refused: Family<Site, Counter>,
    skipped: Family<Site, Counter>,
    lag: Family<Site, Gauge<f64, AtomicU64>>,
}

impl Notifications {
    pub fn new(registry: &mut Registry) -> Notifications {
        Notifications {
            delivered: register(
                registry,
                "notification_delivered_events",
                "Events delivered to the target",
                Family::default(),
            ),
            failed: register(
                registry,
                "notification_failed_requests",
                "Failed requests to the target; these are retried",
                Family::default(),
            ),
            dropped: register(
                registry,
                "notification_dropped_events",
                "Events dropped because the target rejected them as too large",
                Family::default(),
            ),
            gaps: register(
                registry,
                "notification_gaps",
                "Number of times events were lost because the target was offline for too long",
                Family::default(),
            ),
            lag: register(
                registry,
                "notification_lag_seconds",
                "Age of the oldest event not yet delivered to the target",
                Family::default(),
            ),
        }
    }

    pub(crate) fn set_dropped(&self, counts: Vec<(String, u64)>) {
        for (target, count) in counts {
            let counter = self.dropped.get_or_create(&Target { target });
            counter.inner().store(count, Ordering::Relaxed);
        }
    }

    pub fn set(&self, targets: &[Delivered]) {
        self.lag.clear();
        for totals in targets {
            let target = Target {
                target: totals.target.clone(),
            };
            for (counter, value) in [
                (&self.delivered, totals.delivered),
                (&self.failed, totals.failed),
                (&self.gaps, totals.gaps),
            ] {
                let counter = counter.get_or_create(&target);
                counter.inner().store(value, Ordering::Relaxed);
            }
            // Without a first sample of zero, `increase` would miss the first dropped event.
            self.dropped.get_or_create(&target).inc_by(0);
            let lag = totals.lag_ms as f64 / 1_000.0;
            self.lag.get_or_create(&target).set(lag);
        }
    }
}

impl Replication {
    pub fn new(registry: &mut Registry) -> Replication {
        Replication {
            sent: register(
                registry,
                "replication_sent_versions",
                "Versions, delete markers and tag changes replicated to the site",
                Family::default(),
            ),
            failed: register(
                registry,
                "replication_failed_attempts",
                "Failed attempts to replicate a version; most are retried",
                Family::default(),
            ),
            refused: register(
                registry,
                "replication_refused_versions",
                "Versions permanently rejected by the site; only a resync retries them",
                Family::default(),
            ),
            skipped: register(
                registry,
                "replication_skipped_versions",
                "Versions skipped because they are encrypted with a customer-provided key (SSE-C)",
                Family::default(),
            ),
            lag: register(
                registry,
                "replication_lag_seconds",
                "Age of the oldest change not yet replicated to the site",
                Family::default(),
            ),
        }
    }

    pub fn set(&self, sites: &[Replicated]) {
        self.lag.clear();
        for totals in sites {
            let site = Site {
                site: totals.site.clone(),
            };
            for (counter, value) in [
                (&self.sent, totals.sent),
                (&self.failed, totals.failed),
                (&self.refused, totals.given_up),
                (&self.skipped, totals.skipped),
            ] {
                let counter = counter.get_or_create(&site);
                counter.inner().store(value, Ordering::Relaxed);
            }
            let lag = totals.lag_ms as f64 / 1_000.0;
            self.lag.get_or_create(&site).set(lag);
        }
    }
}
