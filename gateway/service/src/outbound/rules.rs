//! The notification rules of all buckets, indexed by target.
//!
//! Elsewhere: keeping them up to date (`rules_cache`).

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::{BucketId, TenantId};
use minikv_cluster::kv::{Bucket, FeedToken, KeyChange, Versioning};
use minikv_model::object::minio_event;
use minikv_model::object::notification::{self, NotificationRule};
use minikv_model::object::s3_event::EventName;

use super::tenants::AllowedTenants;
use crate::tenancy::tenant::own_name;

/// A bucket with rules for one target.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SubscribedBucket {
    /// The bucket name as its users know it.
    pub name: String,
    /// The name in the directory.
    pub stored_name: String,
    pub owner: String,
    pub has_locks: bool,
    pub has_versions: bool,
    pub tenant: TenantId,
    rules: Vec<NotificationRule>,
}

pub type SubscribedBuckets = BTreeMap<BucketId, SubscribedBucket>;
pub(crate) type ByTarget = BTreeMap<String, SubscribedBuckets>;

pub(crate) fn by_target(buckets: &[Bucket]) -> ByTarget {
    let mut targets = ByTarget::new();
    for bucket in buckets {
        let rules = match notification::of_settings(&bucket.settings) {
            Ok(rules) => rules,
            Err(error) => {
                tracing::error!(bucket = %bucket.name, %error, "cannot read a bucket's notification rules; no events are sent for it");
                continue;
            }
        };
        for rule in rules {
            let Ok(target) = rule.target() else { continue };
            let sources = targets.entry(target.to_owned()).or_default();
            let source = sources
                .entry(bucket.id)
                .or_insert_with(|| SubscribedBucket {
                    name: own_name(&bucket.name).to_owned(),
                    stored_name: bucket.name.clone(),
                    owner: bucket.owner.clone(),
                    has_locks: bucket.lock.is_some(),
                    has_versions: bucket.versioning != Versioning::Off,
                    tenant: bucket.tenant,
                    rules: Vec::new(),
                });
            source.rules.push(rule);
        }
    }
    targets
}

/// The buckets that may use a target with this restriction.
pub fn allowed(sources: &SubscribedBuckets, tenants: &AllowedTenants) -> SubscribedBuckets {
    let mut allowed = sources.clone();
    allowed.retain(|_, source| tenants.allows(source.tenant));
    allowed
}

/// The earliest feed position at which any of the rules starts.
pub fn beginning(sources: &SubscribedBuckets) -> FeedToken {
    let rules = sources.values().flat_map(|source| &source.rules);
    let since = rules.map(|rule| rule.since.clone());
    since
        .reduce(|one, other| one.earlier(&other))
        .unwrap_or_default()
}

/// How many rules there are.
pub fn count(sources: &SubscribedBuckets) -> usize {
    sources.values().map(|source| source.rules.len()).sum()
}

/// Up to `most` bucket names, for messages.
pub fn names(sources: &SubscribedBuckets, most: usize) -> Vec<String> {
    let names = sources.values().map(|source| source.name.clone());
    names.take(most).collect()
}

/// The rule that matches a change. A rule that names the event takes precedence over a `Put` rule
/// from before cluster version 7.
pub(crate) fn rule_of<'a>(
    sources: &'a SubscribedBuckets,
    change: &KeyChange,
) -> Option<(&'a SubscribedBucket, &'a NotificationRule, &'static str)> {
    let event = EventName::of(change)?;
    let source = sources.get(&change.bucket)?;
    let matching = source.rules.iter().filter(|rule| rule.wants(event, change));
    let rule = matching.min_by_key(|rule| rule.name_of(event) != event)?;
    Some((source, rule, rule.name_of(event).as_str()))
}

/// Like `rule_of`, for a target with MinIO's format.
pub(crate) fn minio_rule_of<'a>(
    sources: &'a SubscribedBuckets,
    change: &KeyChange,
) -> Option<(&'a SubscribedBucket, &'a NotificationRule, &'static str)> {
    let source = sources.get(&change.bucket)?;
    let mut rules = source.rules.iter();
    rules.find_map(|rule| Some((source, rule, minio_event::wanted_as(rule, change)?)))
}

/// The event types that rules select, but that minikv never sends.
pub fn unsent_events(sources: &SubscribedBuckets) -> Vec<String> {
    let rules = sources.values().flat_map(|source| &source.rules);
    let events: BTreeSet<_> = rules.flat_map(|rule| &rule.events).collect();
    events
        .into_iter()
        .filter(|event| minio_event::is_unsent(event))
        .cloned()
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use bytes::Bytes;
    use minikv_base::ids::{GroupId, VersionId};
    use minikv_cluster::kv::{ChangeCause, ChangeKind, FeedPosition, Revision};
    use minikv_model::object::bucket_settings::BucketSettings;
    use minikv_model::object::requester::{Requester, WriteMethod};

    use super::*;

    fn bucket(id: u64, name: &str, targets: &[&str]) -> Bucket {
        let rule = |target: &&str| NotificationRule {
            id: (*target).to_owned(),
            arn: format!("arn:minikv:sqs::{target}:webhook"),
            ..NotificationRule::default()
        };
        let settings = BucketSettings {
            notifications: targets.iter().map(rule).collect(),
            ..BucketSettings::default()
        };
        Bucket {
            id: BucketId(id),
            name: name.to_owned(),
            tenant: TenantId(1),
            owner: "o".to_owned(),
            created_ms: 0,
            versioning: Versioning::Off,
            lock: None,
            epoch: 1,
            settings: settings.encode(),
        }
    }

    fn put() -> KeyChange {
        KeyChange {
            bucket: BucketId(7),
            key: Bytes::from_static(b"k"),
            kind: ChangeKind::Put,
            cause: ChangeCause::Request,
            revision: Revision(1),
            before: None,
            after: Some(Revision(1)),
            uncovered_is_marker: None,
            content: None,
            txn: None,
            origin: Bytes::new(),
            meta: Bytes::new(),
            version: VersionId(1),
            is_null: true,
            size: 5,
            etag: String::new(),
            time_ms: 0,
            group: GroupId(1),
            position: FeedPosition {
                incarnation: 1,
                index: 5,
                ordinal: 0,
            },
        }
    }

    #[test]
    fn rule_that_names_the_event_takes_precedence_over_an_old_put_rule() {
        let rule = |event: &str, exact_put| NotificationRule {
            id: event.to_owned(),
            events: vec![format!("s3:ObjectCreated:{event}")],
            exact_put,
            ..NotificationRule::default()
        };
        let mut sources = by_target(&[bucket(7, "photos", &["a"])])
            .remove("a")
            .unwrap();
        sources.get_mut(&BucketId(7)).unwrap().rules = vec![rule("Put", false), rule("Copy", true)];
        for (method, expected) in [(WriteMethod::Copy, "Copy"), (WriteMethod::Post, "Put")] {
            let change = KeyChange {
                origin: Requester::encode("alice", None, method, ""),
                ..put()
            };
            assert_eq!(rule_of(&sources, &change).unwrap().1.id, expected);
        }
    }

    #[test]
    fn buckets_are_grouped_by_the_targets_of_their_rules() {
        let buckets = [
            bucket(1, "photos", &["a", "b"]),
            bucket(2, "acme/own", &["b"]),
            bucket(3, "quiet", &[]),
        ];
        let targets = by_target(&buckets);
        let names = |target: &str| {
            let sources = targets[target].values();
            sources
                .map(|source| source.name.clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(targets.len(), 2);
        assert_eq!(
            (names("a"), names("b")),
            (
                vec!["photos".to_owned()],
                vec!["photos".to_owned(), "own".to_owned()]
            )
        );
        assert_eq!(count(&targets["b"]), 2);
    }
}
