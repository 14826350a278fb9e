//! Tracks the day on which each access key was last used, across all nodes.
//!
//! ```text
//!   a valid signature         marks the key, in memory (`auth::access_key`)
//!   every minute              the marks become days; new ones go into one small object that all nodes share
//!   minikv access-key ls      reads it
//! ```
//! Always true:
//! * requests do not write anything to track key use, and an idle server writes nothing;
//! * a key's last-used day only moves forward, whichever node writes it.
//!
//! A killed process loses the uses of the last minute.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::jobs::{JobProgress, Schedule};
use minikv_model::auth::access_key::KeyStore;
use minikv_model::object::dates;
use minikv_model::object::etag::hex;
use minikv_model::object::json;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::indexes::KEYS;
use super::list::KeyLine;
use super::rows;
use crate::store::{Conditions, GatewayStore, KvError, Refusal, VersionSelector};
use crate::tenancy::audit::{self, objects};
use crate::tenancy::paging::TableReader;

const INTERVAL: Duration = Duration::from_secs(60);
const DAY_MS: u64 = 86_400_000;

/// Stored next to the audit trail, in the server's own bucket.
const OBJECT: &[u8] = b"last-used";

/// The day on which each access key was last used, in days since 1970.
type Days = BTreeMap<String, u64>;
/// With the object's ETag, which is `None` if the object does not exist yet.
type StoredDays = (Arc<Days>, Option<String>);

/// See the module documentation. Cheap to clone.
#[derive(Clone)]
pub struct LastUsed {
    store: GatewayStore,
    keys: Arc<KeyStore>,
    /// Uses that this node has seen but not yet written.
    pub(super) seen: Arc<Mutex<Days>>,
    /// Uses that this node has written. Past days are dropped.
    written: Arc<Mutex<Days>>,
    /// The object as it was last read.
    stored: Arc<Mutex<StoredDays>>,
}

impl LastUsed {
    /// Starts a job that writes new uses every minute.
    pub fn start(store: GatewayStore, keys: Arc<KeyStore>) -> LastUsed {
        let last_used = LastUsed::new(store, keys);
        let writer = last_used.clone();
        let jobs = last_used.store.kv().jobs();
        jobs.spawn("key-last-used", Schedule::every(INTERVAL), move || {
            let writer = writer.clone();
            async move {
                writer.write().await?;
                Ok(JobProgress::Idle)
            }
        });
        last_used
    }

    pub(super) fn new(store: GatewayStore, keys: Arc<KeyStore>) -> LastUsed {
        LastUsed {
            store,
            keys,
            seen: Arc::default(),
            written: Arc::default(),
            stored: Arc::default(),
        }
    }

    /// Writes new uses. If the write fails, they are kept for the next attempt.
    pub async fn write(&self) -> Result<(), KvError> {
        self.look();
        let new = self.seen.lock().clone();
        if new.is_empty() {
            return Ok(());
        }
        // Another node may write at the same moment.
        while !self.add(&new).await? {}
        self.seen
            .lock()
            .retain(|key, day| new.get(key) != Some(day));
        merge(&mut self.written.lock(), &new);
        Ok(())
    }

    /// Merges new uses into the stored object. Returns `false` if another node wrote the object
    /// after this node read it.
    fn add<'a>(&'a self, new: &'a Days) -> BoxFuture<'a, Result<bool, KvError>> {
        Box::pin(async move {
            let bucket = audit::own_bucket(self.store.kv()).await?;
            let (before, etag) = self.read().await?;
            // Deleted keys are left out.
            let (mut days, mut reader) = (Days::new(), TableReader::unlimited(self.store.kv()));
            while let Some(keys) = reader
                .read(|view, window| view.kind_page(KEYS.id(), window))
                .await?
            {
                for (key, _) in keys {
                    let key = String::from_utf8_lossy(&key);
                    if let Some(day) = before.get(&*key).max(new.get(&*key)) {
                        days.insert(key.into_owned(), *day);
                    }
                }
            }
            if days == *before {
                return Ok(true);
            }
            let mut unchanged = Conditions::default();
            match etag {
                Some(etag) => unchanged.if_match = Some(vec![etag]),
                None => unchanged.if_none_match = Some(vec!["*".to_owned()]),
            }
            let text = Bytes::from(json::encode(&days));
            let (key, hash) = (Bytes::from_static(OBJECT), hex(&Sha256::digest(&text)));
            let put = objects::put(&self.store, &bucket, key, text, &hash, unchanged);
            match put.await {
                Ok(()) => Ok(true),
                Err(KvError::Refused(Refusal::PreconditionFailed | Refusal::NoSuchKey)) => {
                    Ok(false)
                }
                Err(error) => Err(error),
            }
        })
    }

    /// The day on which each key was last used, formatted like `2026-12-24`. A key is absent if
    /// that day is unknown.
    pub async fn days(&self) -> BTreeMap<String, String> {
        let mut days = Days::clone(&*self.refresh().await);
        merge(&mut days, &self.seen.lock());
        days.into_iter()
            .map(|(key, day)| (key, date(day)))
            .collect()
    }

    /// Sets `last_used` of these keys.
    pub async fn annotate(&self, keys: &mut [KeyLine]) {
        let stored = self.refresh().await;
        let seen = self.seen.lock();
        for key in keys {
            let day = stored.get(&key.access_key).max(seen.get(&key.access_key));
            key.last_used = day.copied().map(date);
        }
    }

    /// Updates `seen`, and returns the stored days if they are readable.
    async fn refresh(&self) -> Arc<Days> {
        self.look();
        match self.read().await {
            Ok((days, _)) => days,
            Err(error) => {
                tracing::debug!(%error, "cannot read the last-used dates of access keys");
                Arc::default()
            }
        }
    }

    /// Records today as the last-used day of each key that a request has marked as used.
    pub(super) fn look(&self) {
        let today = self.store.kv().now_ms() / DAY_MS;
        let mut written = self.written.lock();
        written.retain(|_, day| *day >= today);
        let mut seen = self.seen.lock();
        for key in self.keys.take_used() {
            if !written.contains_key(&key) && !rows::is_session(&key) {
                seen.insert(key, today);
            }
        }
    }

    /// The days that all nodes have written.
    async fn read(&self) -> Result<StoredDays, KvError> {
        let none = StoredDays::default();
        let Some(bucket) = self.store.kv().bucket(audit::BUCKET).await? else {
            return Ok(none);
        };
        let which = VersionSelector::Current;
        let Some(version) = self.store.version(&bucket, OBJECT, &which).await? else {
            return Ok(none);
        };
        let known = self.stored.lock().clone();
        if known.1.as_ref() == Some(&version.new.etag) {
            return Ok(known);
        }
        let text = objects::read(&self.store, &version).await?;
        // An unreadable object is rewritten.
        let days = serde_json::from_slice(&text).unwrap_or_default();
        let stored = (Arc::new(days), Some(version.new.etag));
        self.stored.lock().clone_from(&stored);
        Ok(stored)
    }
}

fn date(day: u64) -> String {
    let mut text = dates::rfc3339(day * DAY_MS);
    text.truncate("2026-12-24".len());
    text
}

fn merge(days: &mut Days, new: &Days) {
    for (key, day) in new {
        let known = days.entry(key.clone()).or_default();
        *known = (*known).max(*day);
    }
}
