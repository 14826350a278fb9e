//! Outbound requests that this server initiates, and their targets.
//!
//! ```text
//!   root ── defines a target: name, URL, options ┐
//!   users ── rules of buckets name targets ──────┴──> change feed ── a queue for each target ──> webhook or broker
//! ```
//! Always true:
//! * the server connects only to targets that root has defined or that the settings specify
//!   (`trace`). User requests never supply an address;
//! * each change is delivered at least once and in order per key, or its loss is reported (metrics,
//!   log, `minikv target ls`);
//! * without targets, the only work is reading two empty tables;
//! * a trial contacts no target and no site.
//!
//! Other ways of sending changes, such as replication, implement `delivery_queue::Receiver` and
//! `dispatcher::Subscriptions`.
//!
//! Elsewhere: the rules (`object::notification`), who may set them (`ops`), the event format
//! (`object::s3_event`).

pub mod address;
mod attempt;
pub mod broker;
pub mod client;
pub mod copy;
pub mod definition;
pub mod delivery_queue;
pub(crate) mod dispatcher;
pub mod dropped;
pub(crate) mod lookahead;
pub mod multipart;
mod notifier;
pub mod progress;
pub mod proxy;
mod redirect;
mod request;
pub mod retry;
mod rules;
mod rules_cache;
mod runner;
mod sender;
pub mod site;
pub(crate) mod slots;
pub(crate) mod sources;
pub mod stall;
pub mod store;
pub mod targets;
pub mod tenants;
pub mod trust;
pub(crate) mod watermark;
mod window;
pub mod xml;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use broker::ConnectBroker;
use bytes::Bytes;
use client::SendError;
use definition::Definition;
use delivery_queue::DeliveryCounts;
use dropped::DropRecorder;
use minikv_cluster::kv::{Kv, KvError, SharedTable};
use parking_lot::Mutex;
use rules::{ByTarget, by_target};
use schemars::JsonSchema;
use sender::Sender;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::advice::ErrorKind;
use crate::tenancy::identity::SharedRing;
use crate::tenancy::identity::change::ChangeError;

const TABLE: SharedTable = SharedTable::Targets;
/// Attempts to update a target that is being changed concurrently.
const MAX_TRIES: usize = 16;

/// Manages targets and delivery; see the module documentation. Cheap to clone.
#[derive(Clone)]
pub struct Outbound {
    inner: Arc<Inner>,
}

struct Inner {
    kv: Kv,
    ring: SharedRing,
    /// By target.
    counts: Mutex<BTreeMap<String, Arc<DeliveryCounts>>>,
    drops: Mutex<BTreeMap<String, Arc<DropRecorder>>>,
    brokers: OnceLock<ConnectBroker>,
    wake: Notify,
    is_stopping: AtomicBool,
}

/// A target, as `minikv target ls` shows it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct TargetLine {
    pub name: String,
    pub url: String,
    /// Whether requests to it include a token.
    pub token: bool,
    pub created: String,
    /// The number of bucket rules that refer to it.
    pub rules: usize,
    /// The tenants that may use it. Empty: all of them.
    #[serde(default)]
    pub tenants: Vec<String>,
    /// The number of rules that refer to it from tenants that may not use it. They deliver nothing.
    #[serde(default)]
    pub blocked_rules: usize,
    /// The time of the oldest undelivered event.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_since: Option<String>,
    /// Why delivery is failing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// How many times it was offline for so long that events were lost.
    pub gaps: u64,
    /// The time of the most recent gap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_gap: Option<String>,
}

/// This node's delivery statistics for a target since startup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Delivered {
    pub target: String,
    pub delivered: u64,
    pub failed: u64,
    pub gaps: u64,
    /// Age of the oldest pending event.
    pub lag_ms: u64,
}

impl Outbound {
    pub fn new(kv: Kv, ring: SharedRing) -> Outbound {
        kv.define_index(sources::INDEX);
        Outbound {
            inner: Arc::new(Inner {
                kv,
                ring,
                counts: Mutex::default(),
                drops: Mutex::default(),
                brokers: OnceLock::new(),
                wake: Notify::new(),
                is_stopping: AtomicBool::new(false),
            }),
        }
    }

    /// Wakes the runner after rules or targets changed on this node.
    pub fn look(&self) {
        self.inner.wake.notify_one();
    }

    /// Ends `run`.
    pub fn stop(&self) {
        self.inner.is_stopping.store(true, Ordering::Release);
        self.look();
    }

    fn counts(&self, target: &str) -> Arc<DeliveryCounts> {
        let mut counts = self.inner.counts.lock();
        counts.entry(target.to_owned()).or_default().clone()
    }

    fn drops(&self, target: &str) -> Arc<DropRecorder> {
        let mut drops = self.inner.drops.lock();
        drops.entry(target.to_owned()).or_default().clone()
    }

    pub fn delivered(&self) -> Vec<Delivered> {
        let now_ms = self.inner.kv.now_ms();
        let counts = self.inner.counts.lock();
        let line = |(target, counts): (&String, &Arc<DeliveryCounts>)| Delivered {
            target: target.clone(),
            delivered: counts.delivered.load(Ordering::Relaxed),
            failed: counts.failed.load(Ordering::Relaxed),
            gaps: counts.gaps.load(Ordering::Relaxed),
            lag_ms: match counts.oldest_ms.load(Ordering::Relaxed) {
                0 => 0,
                oldest_ms => now_ms.saturating_sub(oldest_ms),
            },
        };
        counts.iter().map(line).collect()
    }

    // ---- targets ----

    pub(crate) async fn definition(
        &self,
        name: &str,
    ) -> Result<(Option<Definition>, u64), KvError> {
        let row = self.inner.kv.shared_row(TABLE, name.as_bytes()).await?;
        Ok(row.map_or((None, 0), |row| {
            (Definition::decode(&row.value), row.revision)
        }))
    }

    async fn write(&self, name: &str, revision: u64, row: Option<Bytes>) -> Result<bool, KvError> {
        let key = Bytes::copy_from_slice(name.as_bytes());
        let kv = &self.inner.kv;
        let is_written = kv.put_shared_row(TABLE, key, revision, row).await?;
        self.look();
        Ok(is_written)
    }

    /// Fails while rules refer to the target, unless `is_forced`. Their events then wait, as long
    /// as they are retained, for a new target with this name.
    pub async fn delete(&self, name: &str, is_forced: bool) -> Result<(), ChangeError> {
        for _ in 0..MAX_TRIES {
            let (known, revision) = self.definition(name).await?;
            // An unreadable definition can still be deleted.
            if known.is_none() && revision == 0 {
                return Err(targets::not_found(self, name).await);
            }
            let all = self.rules(Some(name)).await?;
            if let Some(sources) = all.get(name)
                && !is_forced
            {
                let buckets = rules::names(sources, 5).join(", ");
                return Err(ErrorKind::TargetInUse.error(
                    format!("notification rules of these buckets use the target {name}: {buckets}"),
                    "remove them first (mc event remove, or an empty PutBucketNotificationConfiguration), or stop its events immediately with --force",
                ));
            }
            if self.write(name, revision, None).await? {
                return Ok(());
            }
        }
        Err(too_fast().into())
    }

    /// Works on any node.
    async fn rules(&self, target: Option<&str>) -> Result<ByTarget, KvError> {
        Ok(by_target(
            &sources::notifying(&self.inner.kv, target).await?,
        ))
    }

    fn sender(&self, name: &str, definition: &Definition) -> Result<Sender, SendError> {
        let ring = self.inner.ring.read().clone();
        Sender::new(
            definition.settings(name, &ring)?,
            self.inner.brokers.get().copied(),
        )
    }

    fn refuse_in_trial(&self) -> Result<(), ChangeError> {
        if self.inner.kv.is_trial() {
            let why = "this server is a trial, and contacts no target or site; use a server that runs without --trial";
            return Err(ChangeError::Invalid(why.to_owned()));
        }
        Ok(())
    }

    /// Sends S3's test event, once.
    pub async fn test(&self, name: &str) -> Result<(), TestError> {
        self.refuse_in_trial()?;
        let (known, _) = self.definition(name).await.map_err(ChangeError::Kv)?;
        let Some(known) = known else {
            return Err(targets::not_found(self, name).await.into());
        };
        let sender = self.sender(name, &known)?;
        Ok(sender.send_test(self.inner.kv.now_ms()).await?)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum TestError {
    #[error(transparent)]
    Target(#[from] ChangeError),
    #[error("the target did not accept the test event: {0}")]
    NotTaken(#[from] SendError),
}

fn too_fast() -> KvError {
    KvError::Unavailable("too many concurrent changes to the target".to_owned())
}
