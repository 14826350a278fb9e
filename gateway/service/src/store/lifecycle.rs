//! Tells the core's bucket scan which lifecycle rules a bucket has, and whether a version is due
//! for deletion.
//!
//! Always true: anything that cannot be read is not due.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_cluster::kv::Bucket;
use minikv_cluster::kv::lifecycle::{
    Due, ENDS_HISTORY, Lifecycle, Rank, Rules, StoredVersion, UnreadableRules,
};
use minikv_model::object::bucket_settings::ObjectSettings;
use minikv_model::object::lifecycle::due::LifecycleCandidate;
use minikv_model::object::lifecycle::index::RuleIndex;
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::tags::Tags;

/// Reads a bucket's lifecycle rules. `day` is the length of a day, which tests shorten.
#[derive(Debug)]
pub struct LifecycleEvaluator {
    day: Duration,
}

impl LifecycleEvaluator {
    pub fn new(day: Duration) -> LifecycleEvaluator {
        LifecycleEvaluator { day }
    }
}

impl Lifecycle for LifecycleEvaluator {
    fn rules(&self, bucket: &Bucket) -> Result<Option<Arc<dyn Rules>>, UnreadableRules> {
        let settings = ObjectSettings::decode(&bucket.settings);
        // Rules would misjudge a history that is half copied.
        if settings.as_ref().is_ok_and(ObjectSettings::is_moving) {
            return Ok(None);
        }
        let rules = settings.and_then(|settings| settings.lifecycle());
        let rules =
            rules.map_err(|error| UnreadableRules(format!("its lifecycle rules: {error}")))?;
        Ok(rules.map(|rules| {
            Arc::new(BucketRules {
                sizes: rules.looks_at_sizes(),
                expires_versions: rules.rules.iter().any(|rule| rule.expires_versions()),
                rules: RuleIndex::new(rules),
                day_ms: (self.day.as_millis() as u64).max(1),
            }) as Arc<dyn Rules>
        }))
    }

    fn day(&self) -> Duration {
        self.day
    }
}

/// The rules of one bucket.
struct BucketRules {
    rules: RuleIndex,
    expires_versions: bool,
    sizes: bool,
    day_ms: u64,
}

impl BucketRules {
    /// The size that clients see, which only the record stores.
    fn size(&self, version: &StoredVersion<'_>) -> Option<u64> {
        if !self.sizes {
            return Some(version.size);
        }
        let record = ObjectRecord::decode(version.meta).ok()?;
        Some(record.size(version.size))
    }
}

impl Rules for BucketRules {
    fn prefixes(&self) -> Vec<Bytes> {
        let bytes = |prefix: &str| Bytes::copy_from_slice(prefix.as_bytes());
        self.rules.prefixes().map(bytes).collect()
    }

    fn expires_versions(&self) -> bool {
        self.expires_versions
    }

    fn due(&self, now_ms: u64, version: &StoredVersion<'_>) -> Option<Due> {
        let (key, day_ms) = (version.key, self.day_ms);
        let mut matching = self.rules.matching(key);
        if version.rank == Rank::LoneMarker {
            let due =
                matching.any(|rules| rules.marker_is_due(now_ms, key, version.modified_ms, day_ms));
            return (due || self.ends_history(now_ms, version)).then_some(Due { newer: 0 });
        }
        let tags = Tags::decode(version.tags).ok()?;
        let subject = LifecycleCandidate {
            key,
            tags: &tags,
            size: self.size(version)?,
        };
        match version.rank {
            Rank::Newest => matching
                .filter_map(|rules| rules.expiry(&subject, version.modified_ms, day_ms))
                .any(|(at, _)| at <= now_ms)
                .then_some(Due { newer: 0 }),
            Rank::Noncurrent {
                since_ms,
                newer,
                marker,
            } => {
                let subject = (!marker).then_some(&subject);
                let kept = matching.filter_map(|rules| {
                    rules.noncurrent_is_due(now_ms, key, subject, since_ms, newer, day_ms)
                });
                Some(Due { newer: kept.min()? })
            }
            Rank::LoneMarker | Rank::HidingMarker => None,
        }
    }

    fn ends_history(&self, now_ms: u64, newest: &StoredVersion<'_>) -> bool {
        let (key, modified_ms, day_ms) = (newest.key, newest.modified_ms, self.day_ms);
        let mut matching = self.rules.matching(key);
        if newest.rank != Rank::Newest {
            let is_begun = newest.meta[..] == *ENDS_HISTORY;
            return matching.any(|rules| {
                rules.marker_ends_history(now_ms, key, modified_ms, is_begun, day_ms)
            });
        }
        let (Ok(tags), Some(size)) = (Tags::decode(newest.tags), self.size(newest)) else {
            return false;
        };
        let object = LifecycleCandidate {
            key,
            tags: &tags,
            size,
        };
        matching.any(|rules| rules.object_ends_history(now_ms, &object, modified_ms, day_ms))
    }

    fn upload_is_due(&self, now_ms: u64, key: &[u8], created_ms: u64) -> bool {
        self.rules
            .matching(key)
            .filter_map(|rules| rules.abort(key, created_ms, self.day_ms))
            .any(|(at, _)| at <= now_ms)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::ids::{BucketId, TenantId};
    use minikv_model::object::bucket_settings::BucketSettings;
    use minikv_model::object::lifecycle::{self, BucketLifecycleRule, Expiration, Filter};

    use super::*;

    fn bucket(settings: Bytes) -> Bucket {
        Bucket {
            id: BucketId(1),
            name: "b".into(),
            tenant: TenantId(1),
            owner: "o".into(),
            created_ms: 0,
            versioning: Default::default(),
            lock: None,
            epoch: 1,
            settings,
        }
    }

    fn rules(rule: BucketLifecycleRule) -> Arc<dyn Rules> {
        let settings = BucketSettings {
            lifecycle: Some(lifecycle::Lifecycle {
                rules: vec![rule],
                minimum_varies: false,
            }),
            ..BucketSettings::default()
        };
        let calendar = LifecycleEvaluator::new(Duration::from_secs(1));
        calendar.rules(&bucket(settings.encode())).unwrap().unwrap()
    }

    #[test]
    fn unreadable_rules_delete_nothing() {
        let calendar = LifecycleEvaluator::new(Duration::from_secs(1));
        assert!(calendar.rules(&bucket(Bytes::new())).unwrap().is_none());
        let damaged = calendar.rules(&bucket(Bytes::from_static(&[0xff, 1, 2])));
        assert!(
            damaged
                .err()
                .unwrap()
                .0
                .starts_with("its lifecycle rules: ")
        );
    }

    /// Unreadable tags or an unreadable record never cause a deletion.
    #[test]
    fn unreadable_version_is_not_deleted() {
        let rule = BucketLifecycleRule {
            enabled: true,
            expiration: Some(Expiration::Days(1)),
            ..BucketLifecycleRule::default()
        };
        let by_size = BucketLifecycleRule {
            filter: Filter {
                larger_than: Some(0),
                ..Filter::default()
            },
            ..rule.clone()
        };
        let (good, bad) = (Bytes::new(), Bytes::from_static(&[0xff]));
        let aging = |meta, tags| StoredVersion {
            key: b"k",
            modified_ms: 0,
            size: 5,
            meta,
            tags,
            rank: Rank::Newest,
        };
        let due = |rule: &BucketLifecycleRule, aging| {
            rules(rule.clone()).due(1_000_000, &aging).is_some()
        };
        assert!(due(&rule, aging(&good, &good)));
        assert!(due(&rule, aging(&bad, &good)), "no rule looks at it");
        assert!(due(&by_size, aging(&good, &good)));
        assert!(!due(&by_size, aging(&bad, &good)));
        assert!(!due(&rule, aging(&good, &bad)));
    }
}
