//! Outbound requests that this server initiates, and their targets.
//!
//! ```text
//!   root ── defines a target: name, URL, token ──┐
//!   users ── rules of buckets name targets ──────┴──> change feed ── a queue for each target ──> POST
//! ```
//! Always true:
//! * the server connects only to targets that root has defined or that the settings specify
//!   (`trace`). User requests never supply an address;
//! * each change is delivered at least once and in order per key, or a gap is reported (metrics,
//!   log, `minikv target ls`);
//! * without targets, the only work is reading two empty tables.
//!
//! Other ways of sending changes, such as replication, implement `delivery_queue::Receiver` and let `runner`
//! start it.
//!
//! Elsewhere: the rules (`object::notification`), who may set them (`ops`), the event format
//! (`object::s3_event`).

pub mod address;
mod attempt;
pub mod client;
pub mod copy;
mod definition;
pub mod delivery_queue;
pub mod progress;
pub mod proxy;
mod redirect;
mod request;
pub mod retry;
mod rules;
mod runner;
pub mod site;
pub mod stall;
pub mod store;
pub mod tenants;
pub mod trust;
mod webhook;
pub mod xml;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use address::TargetUrl;
use bytes::Bytes;
use client::SendError;
use definition::Definition;
use delivery_queue::DeliveryCounts;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::{Kv, KvError, SharedTable};
use minikv_model::object::dates::rfc3339;
use minikv_model::object::notification::is_target_name;
use parking_lot::Mutex;
use rules::{ByTarget, NotificationRulesCache, by_target};
use schemars::JsonSchema;
use secrecy::{ExposeSecret, SecretString};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tenants::AllowedTenants;
use tokio::sync::Notify;

use crate::tenancy::identity::SharedRing;
use crate::tenancy::identity::change::ChangeError;

const TABLE: SharedTable = SharedTable::Targets;
/// Attempts to update a target that is being changed concurrently.
const MAX_TRIES: usize = 16;
const MAX_TOKEN_BYTES: usize = 4096;

/// Manages targets and delivery; see the module documentation. Cheap to clone.
#[derive(Clone)]
pub struct Outbound {
    inner: Arc<Inner>,
}

struct Inner {
    kv: Kv,
    ring: SharedRing,
    rules: Arc<NotificationRulesCache>,
    /// By target.
    counts: Mutex<BTreeMap<String, Arc<DeliveryCounts>>>,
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
        Outbound {
            inner: Arc::new(Inner {
                rules: Arc::new(NotificationRulesCache::new(kv.clone())),
                kv,
                ring,
                counts: Mutex::default(),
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

    /// Whether this tenant's buckets may use the target. `None` if the target does not exist.
    pub async fn allows(&self, name: &str, tenant: TenantId) -> Result<Option<bool>, KvError> {
        let (known, _) = self.definition(name).await?;
        Ok(known.map(|known| known.tenants.allows(tenant)))
    }

    /// Defines or replaces a target. Pending events go to the new URL. Returns whether the target
    /// already existed.
    pub async fn define(
        &self,
        name: &str,
        url: &str,
        token: Option<&SecretString>,
        tenants: &[String],
    ) -> Result<bool, ChangeError> {
        if !is_target_name(name) {
            let why = "a target name must have 1 to 64 letters, digits, `-`, `_` or `.`";
            return Err(ChangeError::Invalid(why.to_owned()));
        }
        let is_sendable = |token: &SecretString| {
            let token = token.expose_secret();
            (1..=MAX_TOKEN_BYTES).contains(&token.len())
                && token.bytes().all(|b| b.is_ascii_graphic())
        };
        if token.is_some_and(|token| !is_sendable(token)) {
            let why = format!(
                "a token must have 1 to {MAX_TOKEN_BYTES} printable ASCII characters, without spaces"
            );
            return Err(ChangeError::Invalid(why));
        }
        let refused = |error: &dyn std::fmt::Display| ChangeError::Invalid(error.to_string());
        let url = TargetUrl::parse(url).map_err(|error| refused(&error))?;
        // A name that does not resolve yet may do so later. Its addresses are also checked on each
        // connection.
        let found = client::resolve(&url).await.unwrap_or_default();
        let checked = found.into_iter().map(address::check);
        if let Some(Err(error)) = checked.reduce(Result::or) {
            return Err(refused(&error));
        }
        let kv = &self.inner.kv;
        let ring = self.inner.ring.read().clone();
        let row = Definition::new(name, &url, token, &ring, kv.now_ms());
        let mut row = row.map_err(|error| refused(&error))?;
        row.tenants = AllowedTenants::resolve(kv, tenants).await?;
        let row = row.encode();
        for _ in 0..MAX_TRIES {
            let (known, revision) = self.definition(name).await?;
            if self.write(name, revision, Some(row.clone())).await? {
                return Ok(known.is_some());
            }
        }
        Err(too_fast().into())
    }

    /// Fails while rules refer to the target, unless `is_forced`. Their events then wait, as long
    /// as they are retained, for a new target with this name.
    pub async fn delete(&self, name: &str, is_forced: bool) -> Result<(), ChangeError> {
        for _ in 0..MAX_TRIES {
            let (known, revision) = self.definition(name).await?;
            // An unreadable definition can still be deleted.
            if known.is_none() && revision == 0 {
                return Err(not_found(name));
            }
            let all = self.rules().await?;
            if let Some(sources) = all.get(name)
                && !is_forced
            {
                let buckets = rules::names(sources, 5).join(", ");
                return Err(ChangeError::InUse(format!(
                    "notification rules of these buckets use the target {name}: {buckets}. Remove them first (mc event remove, or an empty PutBucketNotificationConfiguration), or stop its events immediately with --force"
                )));
            }
            if self.write(name, revision, None).await? {
                return Ok(());
            }
        }
        Err(too_fast().into())
    }

    /// Works on any node.
    async fn rules(&self) -> Result<ByTarget, KvError> {
        Ok(by_target(&self.inner.kv.all_buckets().await?))
    }

    /// Sorted by name.
    pub async fn targets(&self) -> Result<Vec<TargetLine>, KvError> {
        let rows = self.inner.kv.shared_rows(TABLE).await?;
        if rows.is_empty() {
            return Ok(Vec::new());
        }
        let all = self.rules().await?;
        let told = progress::all(&self.inner.kv).await?.into_iter();
        let told = told.filter_map(|(name, progress)| Some((name, progress?.told)));
        let mut told: BTreeMap<_, _> = told.collect();
        let line = |(name, row): (Bytes, Bytes)| {
            let name = String::from_utf8_lossy(&name).into_owned();
            let definition = Definition::decode(&row);
            let told = told.remove(&name).unwrap_or_default();
            let unreadable = || "it cannot be read; define it again".to_owned();
            let tenants = definition
                .as_ref()
                .map(|known| known.tenants.clone())
                .unwrap_or_default();
            let blocked =
                |sources| rules::count(sources) - rules::count(&rules::allowed(sources, &tenants));
            TargetLine {
                tenants: tenants.names(),
                blocked_rules: all.get(&name).map_or(0, blocked),
                rules: all.get(&name).map_or(0, rules::count),
                token: definition.as_ref().is_some_and(Definition::has_token),
                created: rfc3339(definition.as_ref().map_or(0, |known| known.created_ms)),
                error: match definition {
                    Some(_) => told.error,
                    None => Some(unreadable()),
                },
                url: definition.map(|known| known.url).unwrap_or_default(),
                waiting_since: told.behind_since_ms.map(rfc3339),
                gaps: told.gaps,
                last_gap: told.gap_ms.map(rfc3339),
                name,
            }
        };
        Ok(rows.into_iter().map(line).collect())
    }

    /// Sends S3's test event, once.
    pub async fn test(&self, name: &str) -> Result<(), TestError> {
        let (known, _) = self.definition(name).await.map_err(ChangeError::Kv)?;
        let known = known.ok_or_else(|| not_found(name))?;
        let ring = self.inner.ring.read().clone();
        let post = known.post(name, &ring)?;
        let time = rfc3339(self.inner.kv.now_ms());
        let body = json!({ "Service": "minikv", "Event": "s3:TestEvent", "Time": time });
        Ok(post.send(&body.to_string().into()).await?)
    }
}

#[derive(Debug, thiserror::Error)]
pub enum TestError {
    #[error(transparent)]
    Target(#[from] ChangeError),
    #[error("the target did not accept the test event: {0}")]
    NotTaken(#[from] SendError),
}

fn not_found(name: &str) -> ChangeError {
    ChangeError::NotFound(format!(
        "there is no target {name}; list targets with minikv target ls, or create one with minikv target add"
    ))
}

fn too_fast() -> KvError {
    KvError::Unavailable("too many concurrent changes to the target".to_owned())
}
