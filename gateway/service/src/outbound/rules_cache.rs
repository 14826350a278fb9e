//! The notification rules of all buckets, kept in memory by the leader of group 0.
//!
//! Always true:
//! * after `refresh`, the cache has every rule that was acknowledged before the call. Refreshing after
//!   reading changes therefore never skips a change that a rule matches;
//! * a refresh reads only the buckets that have changed, if they are known.

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::BucketId;
use minikv_cluster::kv::{Bucket, KeyChange, Kv, KvError, SharedTable};
use parking_lot::RwLock;

use super::rules::{ByTarget, SubscribedBuckets, by_target, minio_rule_of, rule_of};

pub struct NotificationRulesCache {
    pub kv: Kv,
    /// Group 0's applied index from before the rules were read.
    read_at: tokio::sync::Mutex<Option<u64>>,
    index: RwLock<RuleIndex>,
}

/// Holds only buckets that have rules.
#[derive(Default)]
struct RuleIndex {
    by_target: ByTarget,
    ids: BTreeMap<String, BucketId>,
    targets: BTreeMap<BucketId, Vec<String>>,
    /// Targets whose rules or definitions may have changed.
    changed: BTreeSet<String>,
}

impl RuleIndex {
    fn remove(&mut self, bucket: &str) {
        let Some(id) = self.ids.remove(bucket) else {
            return;
        };
        for target in self.targets.remove(&id).unwrap_or_default() {
            if let Some(sources) = self.by_target.get_mut(&target) {
                sources.remove(&id);
                if sources.is_empty() {
                    self.by_target.remove(&target);
                }
            }
            self.changed.insert(target);
        }
    }

    fn insert(&mut self, bucket: &Bucket) {
        for (target, sources) in by_target(std::slice::from_ref(bucket)) {
            self.ids.insert(bucket.name.clone(), bucket.id);
            self.targets
                .entry(bucket.id)
                .or_default()
                .push(target.clone());
            self.by_target
                .entry(target.clone())
                .or_default()
                .extend(sources);
            self.changed.insert(target);
        }
    }
}

impl NotificationRulesCache {
    pub fn new(kv: Kv) -> NotificationRulesCache {
        NotificationRulesCache {
            kv,
            read_at: tokio::sync::Mutex::default(),
            index: RwLock::default(),
        }
    }

    pub async fn refresh(&self) -> Result<(), KvError> {
        // After any linearizable read, this node has applied everything that was acknowledged
        // before it.
        self.kv.shared_row(SharedTable::Targets, b"").await?;
        let mut read_at = self.read_at.lock().await;
        let (applied, changes) = self.kv.directory_changes(*read_at)?;
        let mut buckets = Vec::new();
        let (outdated, targets) = match changes {
            Some(changes) => {
                let names = changes.buckets();
                for name in &names {
                    buckets.extend(self.kv.bucket(name).await?);
                }
                (names, changes.rows(SharedTable::Targets))
            }
            None => {
                buckets = self.kv.all_buckets().await?;
                (
                    self.index.read().ids.keys().cloned().collect(),
                    BTreeSet::new(),
                )
            }
        };
        let mut index = self.index.write();
        outdated.iter().for_each(|name| index.remove(name));
        buckets.iter().for_each(|bucket| index.insert(bucket));
        index.changed.extend(targets);
        *read_at = Some(applied);
        Ok(())
    }

    /// The targets whose rules or definitions may have changed since the last call.
    pub(crate) fn take_changed(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.index.write().changed)
    }

    /// Looks at the buckets whose rules refer to a target. `None` if there are none.
    pub(crate) fn with_sources<T>(
        &self,
        target: &str,
        look: impl FnOnce(&SubscribedBuckets) -> T,
    ) -> Option<T> {
        self.index.read().by_target.get(target).map(look)
    }

    /// Adds the targets with a rule that matches the change in either event format.
    pub fn route(&self, change: &KeyChange, wanting: &mut BTreeSet<String>) {
        let index = self.index.read();
        for target in index.targets.get(&change.bucket).into_iter().flatten() {
            if !wanting.contains(target)
                && let Some(sources) = index.by_target.get(target)
                && (rule_of(sources, change).is_some() || minio_rule_of(sources, change).is_some())
            {
                wanting.insert(target.clone());
            }
        }
    }
}
