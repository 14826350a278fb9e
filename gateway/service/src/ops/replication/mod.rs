//! Replication: copies the versions of a local bucket to a bucket in another store.
//!
//! ```text
//!   rules (`rules`) ──> a link for each bucket and destination (`runner`)
//!                         ├─ delivery queue: changes, ordered per key (`worker`)
//!                         └─ scan of existing objects (`resync`, `compare`)
//!                              both: check the destination (`destination_state`), then send missing versions (`send`)
//! ```
//! Always true:
//! * replication is one-way: a replica is never replicated further;
//! * the versions of a key arrive in order, and a version that the destination has is not sent
//!   again;
//! * a version is abandoned only on evidence that it is at fault (`tries`). It is then reported
//!   until it is repaired or dismissed (`outcome`);
//! * whatever else a rule selects and the destination lacks is counted, with its reason (`skipped`).
//!
//! Elsewhere: the rules (`object::replication`), how replicas are marked (`object::replica`), the
//! remote stores (`outbound::site`).

mod attributes;
mod capabilities;
mod compare;
mod destination_state;
mod failure;
mod headers;
mod link;
mod local;
mod outcome;
mod removal;
mod report;
mod resync;
mod rules;
mod runner;
mod send;
mod setup;
mod skipped;
mod status;
mod tries;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
pub use report::{FailedVersion, Resync};
pub use rules::{
    LEADS_TO, ReplicationReply, STORE, delete_bucket_replication, get_bucket_replication,
    put_bucket_replication,
};
pub use runner::run;
pub use setup::{ReplicationChange, RuleSelection, add_replication, remove_replication};
pub use skipped::{SkipReason, SkippedLine};
pub use status::{LinkLine, dismiss_failures, first_links, link_page, start_resync};
use tokio::sync::Notify;

use crate::ops::OpContext;
use crate::outbound::delivery_queue::DeliveryCounts;

/// This node's replication activity since startup.
#[derive(Default)]
pub struct Replications {
    sites: Mutex<BTreeMap<String, Arc<SiteCounts>>>,
    /// The site and delivery queue counters of each link that runs on this node.
    lanes: Mutex<BTreeMap<String, (String, Arc<DeliveryCounts>)>>,
    wake: Notify,
    is_stopping: AtomicBool,
}

#[derive(Default)]
struct SiteCounts {
    sent: AtomicU64,
    failed: AtomicU64,
    given_up: AtomicU64,
    skipped: AtomicU64,
}

/// The replication statistics of one site, for metrics.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Replicated {
    pub site: String,
    /// Versions and delete markers that the site accepted.
    pub sent: u64,
    /// Attempts that failed.
    pub failed: u64,
    /// Versions that the site permanently rejected.
    pub given_up: u64,
    /// Versions skipped because only their client has the key.
    pub skipped: u64,
    /// Age of the oldest pending change.
    pub lag_ms: u64,
}

impl Replications {
    /// Wakes the runner after rules or sites changed on this node.
    pub fn look(&self) {
        self.wake.notify_one();
    }

    /// Ends `run`.
    pub fn stop(&self) {
        self.is_stopping.store(true, Ordering::Release);
        self.look();
    }

    fn site(&self, name: &str) -> Arc<SiteCounts> {
        let mut sites = self.sites.lock();
        sites.entry(name.to_owned()).or_default().clone()
    }

    pub fn counted(&self, now_ms: u64) -> Vec<Replicated> {
        let lanes = self.lanes.lock();
        let lag_of = |site: &String| {
            let here = lanes.values().filter(|(of, _)| of == site);
            let oldest = here.map(|(_, counts)| counts.oldest_ms.load(Ordering::Relaxed));
            let oldest = oldest.filter(|oldest| *oldest > 0).min();
            oldest.map_or(0, |oldest| now_ms.saturating_sub(oldest))
        };
        let line = |(site, counts): (&String, &Arc<SiteCounts>)| Replicated {
            site: site.clone(),
            sent: counts.sent.load(Ordering::Relaxed),
            failed: counts.failed.load(Ordering::Relaxed),
            given_up: counts.given_up.load(Ordering::Relaxed),
            skipped: counts.skipped.load(Ordering::Relaxed),
            lag_ms: lag_of(site),
        };
        self.sites.lock().iter().map(line).collect()
    }
}

impl OpContext {
    /// The state of replication to other stores.
    pub fn replications(&self) -> &Replications {
        &self.inner.replications
    }
}
