//! A bucket's replication rules: which versions are copied to which other store.
//!
//! ```text
//!   rule   priority 2    prefix in/, tag class=a    delete markers too    ──> arn:minikv:replication::SITE:BUCKET
//! ```
//! Always true:
//! * for each destination, one rule applies to a version: the matching rule with the highest
//!   priority;
//! * a rule covers only changes made after it was put (`since`). Earlier objects are left to
//!   `resync`;
//! * no rule uses an unsupported feature.
//!
//! Elsewhere: the rules' XML (`s3::replication`), authorization and the replication itself
//! (`ops::replication`).

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_base::types::{FeedToken, KeyChange};
use prost::Message;

use super::notification::is_target_name;
use super::record::RecordError;
use super::tags::Tags;

const MAX_RULES: usize = 1000;
const MAX_ID: usize = 255;
const MAX_PREFIX: usize = 1024;

/// The configuration set by PutBucketReplication.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Replication {
    /// Stored as submitted. minikv does not use the role.
    pub role: String,
    pub rules: Vec<BucketReplicationRule>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketReplicationRule {
    pub id: String,
    pub priority: i32,
    pub is_enabled: bool,
    pub prefix: Option<String>,
    /// The tags that an object must have. All of them must match.
    pub tags: Vec<(String, String)>,
    /// Whether delete markers are replicated.
    pub has_markers: bool,
    /// Whether the removal of a version or delete marker is replicated.
    pub has_deletes: bool,
    /// Whether objects that predate the rule are replicated. `None` if unspecified.
    pub has_existing: Option<bool>,
    /// The destination's ARN, as submitted.
    pub arn: String,
    /// The storage class at the destination. `None` keeps the source's class.
    pub storage_class: Option<String>,
    /// Only changes after this feed position are replicated.
    pub since: FeedToken,
    /// When the rule got its filter, in ms since 1970. 0 if that was before release 0.7.
    pub since_ms: u64,
    /// The ID of the destination store, if it is minikv.
    pub store: Option<String>,
}

/// A bucket in another store.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Destination {
    /// The name of a store that the root user has defined.
    pub site: String,
    pub bucket: String,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ReplicationRuleError {
    #[error(
        "The ARN {0} does not identify a bucket at another site: use arn:minikv:replication::SITE:BUCKET, where SITE is listed by `minikv site ls` (or arn:aws:s3:::SITE/BUCKET, for tools that accept only AWS ARNs)"
    )]
    Arn(String),
    #[error("A replication configuration must have 1 to {MAX_RULES} rules")]
    Count,
    #[error("A rule's ID can have at most {MAX_ID} bytes, and its prefix at most {MAX_PREFIX}")]
    TooLong,
    #[error("Found duplicate priority {0}. Priority must be unique")]
    SamePriority(i32),
    #[error("Rule ID must be unique. Found same ID for more than one rule: {0}")]
    SameId(String),
    #[error("Delete marker replication is not supported if any Tag filter is specified")]
    MarkersByTag,
    #[error("DeleteReplication is not supported if any Tag filter is specified")]
    DeletesByTag,
}

impl Destination {
    pub fn parse(arn: &str) -> Option<Destination> {
        let (site, bucket) = match arn.strip_prefix("arn:minikv:replication::") {
            Some(rest) => rest.split_once(':')?,
            None => arn.strip_prefix("arn:aws:s3:::")?.split_once('/')?,
        };
        let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || ".-".contains(c);
        let is_bucket = (2..=63).contains(&bucket.len()) && bucket.chars().all(fits);
        (is_target_name(site) && is_bucket).then(|| Destination {
            site: site.to_owned(),
            bucket: bucket.to_owned(),
        })
    }
}

impl BucketReplicationRule {
    pub fn destination(&self) -> Result<Destination, ReplicationRuleError> {
        Destination::parse(&self.arn).ok_or_else(|| ReplicationRuleError::Arn(self.arn.clone()))
    }

    /// Whether the rule can apply to this key. Its tag filter may still exclude the object.
    pub fn has_key(&self, key: &[u8]) -> bool {
        self.is_enabled && key.starts_with(self.key_prefix().as_bytes())
    }

    pub fn key_prefix(&self) -> &str {
        self.prefix.as_deref().unwrap_or_default()
    }

    /// Whether the rule sends a version that was written at this time without being asked to.
    pub fn is_due_for(&self, written_ms: u64) -> bool {
        self.has_existing == Some(true) || (1..written_ms).contains(&self.since_ms)
    }

    pub fn has_change(&self, change: &KeyChange) -> bool {
        self.has_key(&change.key) && self.since.is_before(change)
    }

    fn has_tags(&self, tags: &Tags) -> bool {
        let is_there = |wanted: &(String, String)| {
            let (key, value) = (wanted.0.as_str(), wanted.1.as_str());
            tags.iter().any(|tag| tag == (key, value))
        };
        self.tags.iter().all(is_there)
    }

    /// Whether two rules are equivalent, ignoring their start positions.
    pub fn is_same(&self, other: &BucketReplicationRule) -> bool {
        let own = BucketReplicationRule {
            since: other.since.clone(),
            since_ms: other.since_ms,
            store: other.store.clone(),
            ..self.clone()
        };
        own == *other
    }

    /// Whether this rule is a modified version of `before`, whose backlog must still be replicated.
    pub fn goes_on_from(&self, before: &BucketReplicationRule) -> bool {
        self.id == before.id && self.arn == before.arn
    }

    pub fn has_same_filter(&self, other: &BucketReplicationRule) -> bool {
        self.key_prefix() == other.key_prefix() && self.tags == other.tags
    }
}

/// The rule that applies to a version with this key and these tags. `rules` are the rules of one
/// destination.
pub fn rule_for<'a>(
    rules: impl Iterator<Item = &'a BucketReplicationRule>,
    key: &[u8],
    tags: &Tags,
) -> Option<&'a BucketReplicationRule> {
    let matching = rules.filter(|rule| rule.has_key(key) && rule.has_tags(tags));
    matching.max_by_key(|rule| rule.priority)
}

/// Rejects the rules that AWS rejects.
pub fn check(rules: &[BucketReplicationRule]) -> Result<(), ReplicationRuleError> {
    if rules.is_empty() || rules.len() > MAX_RULES {
        return Err(ReplicationRuleError::Count);
    }
    let (mut ids, mut priorities) = (BTreeSet::new(), BTreeSet::new());
    for rule in rules {
        rule.destination()?;
        if rule.id.len() > MAX_ID || rule.prefix.as_ref().is_some_and(|p| p.len() > MAX_PREFIX) {
            return Err(ReplicationRuleError::TooLong);
        }
        if !ids.insert(&rule.id) {
            return Err(ReplicationRuleError::SameId(rule.id.clone()));
        }
        if !priorities.insert(rule.priority) {
            return Err(ReplicationRuleError::SamePriority(rule.priority));
        }
        if rule.has_markers && !rule.tags.is_empty() {
            return Err(ReplicationRuleError::MarkersByTag);
        }
        if rule.has_deletes && !rule.tags.is_empty() {
            return Err(ReplicationRuleError::DeletesByTag);
        }
    }
    Ok(())
}

pub mod wire {
    //! The stored format of rules in a bucket's settings. Field numbers must never change.

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Replication {
        #[prost(string, tag = "1")]
        pub role: String,
        #[prost(message, repeated, tag = "2")]
        pub rules: Vec<Rule>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Rule {
        #[prost(string, tag = "1")]
        pub id: String,
        #[prost(int32, tag = "2")]
        pub priority: i32,
        #[prost(bool, tag = "3")]
        pub is_enabled: bool,
        #[prost(string, optional, tag = "4")]
        pub prefix: Option<String>,
        #[prost(message, optional, tag = "5")]
        pub tags: Option<super::super::tags::wire::Tags>,
        #[prost(bool, tag = "6")]
        pub has_markers: bool,
        #[prost(bool, optional, tag = "7")]
        pub has_existing: Option<bool>,
        #[prost(string, tag = "8")]
        pub arn: String,
        #[prost(string, optional, tag = "9")]
        pub storage_class: Option<String>,
        /// A change feed token.
        #[prost(bytes = "bytes", tag = "10")]
        pub since: bytes::Bytes,
        #[prost(string, optional, tag = "11")]
        pub store: Option<String>,
        #[prost(bool, tag = "12")]
        pub has_deletes: bool,
        #[prost(uint64, tag = "13")]
        pub since_ms: u64,
    }

    /// Only the replication field of a bucket's settings.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Settings {
        #[prost(message, optional, tag = "28")]
        pub replication: Option<Replication>,
    }
}

impl Replication {
    pub(super) fn to_wire(&self) -> wire::Replication {
        let rule = |rule: &BucketReplicationRule| wire::Rule {
            id: rule.id.clone(),
            priority: rule.priority,
            is_enabled: rule.is_enabled,
            prefix: rule.prefix.clone(),
            tags: (!rule.tags.is_empty()).then(|| Tags::stored(rule.tags.clone()).to_wire()),
            has_markers: rule.has_markers,
            has_existing: rule.has_existing,
            arn: rule.arn.clone(),
            storage_class: rule.storage_class.clone(),
            since: rule.since.to_bytes(),
            store: rule.store.clone(),
            has_deletes: rule.has_deletes,
            since_ms: rule.since_ms,
        };
        wire::Replication {
            role: self.role.clone(),
            rules: self.rules.iter().map(rule).collect(),
        }
    }

    pub(super) fn of_wire(stored: wire::Replication) -> Result<Replication, RecordError> {
        let rule = |rule: wire::Rule| {
            let tags = rule.tags.map(Tags::of_wire).unwrap_or_default();
            let pair = |(key, value): (&str, &str)| (key.to_owned(), value.to_owned());
            Ok(BucketReplicationRule {
                id: rule.id,
                priority: rule.priority,
                is_enabled: rule.is_enabled,
                prefix: rule.prefix,
                tags: tags.iter().map(pair).collect(),
                has_markers: rule.has_markers,
                has_existing: rule.has_existing,
                arn: rule.arn,
                storage_class: rule.storage_class,
                since: FeedToken::parse(&rule.since).map_err(RecordError::new)?,
                store: rule.store,
                has_deletes: rule.has_deletes,
                since_ms: rule.since_ms,
            })
        };
        let rules = stored.rules.into_iter().map(rule);
        Ok(Replication {
            role: stored.role,
            rules: rules.collect::<Result<_, RecordError>>()?,
        })
    }

    /// Decodes the rules from a bucket's settings, skipping the other fields.
    pub fn of_settings(settings: &Bytes) -> Result<Option<Replication>, RecordError> {
        let stored = wire::Settings::decode(settings.clone()).map_err(RecordError::new)?;
        stored.replication.map(Replication::of_wire).transpose()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::object::tags::Tagged;

    fn rule(id: &str, priority: i32, prefix: &str, tags: &[(&str, &str)]) -> BucketReplicationRule {
        let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        BucketReplicationRule {
            id: id.to_owned(),
            priority,
            is_enabled: true,
            prefix: Some(prefix.to_owned()),
            tags: tags.iter().map(pair).collect(),
            arn: "arn:minikv:replication::away:photos".to_owned(),
            ..BucketReplicationRule::default()
        }
    }

    #[test]
    fn arn_identifies_site_and_bucket() {
        let away = Some(Destination {
            site: "away".to_owned(),
            bucket: "photos".to_owned(),
        });
        for arn in [
            "arn:minikv:replication::away:photos",
            "arn:aws:s3:::away/photos",
        ] {
            assert_eq!(Destination::parse(arn), away, "{arn}");
        }
        for arn in [
            "",
            "photos",
            "arn:aws:s3:::photos",
            "arn:minikv:replication::away",
            "arn:minikv:replication:::photos",
            "arn:minikv:replication::away:photos:more",
            "arn:minikv:replication::away:../photos",
            "arn:minikv:replication::a/b:photos",
            "arn:aws:s3:::away/photos/in",
        ] {
            assert_eq!(Destination::parse(arn), None, "{arn}");
        }
    }

    /// A rule's backlog is not dropped when it is edited or disabled.
    #[test]
    fn changed_rule_keeps_its_position() {
        let before = rule("all", 1, "in/", &[]);
        let with = |change: fn(&mut BucketReplicationRule)| {
            let mut new = before.clone();
            change(&mut new);
            new.goes_on_from(&before)
        };
        assert!(with(|rule| rule.priority = 5));
        assert!(with(|rule| rule.has_markers = true));
        assert!(with(|rule| rule.has_existing = Some(true)));
        assert!(with(|rule| rule.prefix = None));
        assert!(!with(|rule| rule.id = "other".to_owned()));
        assert!(!with(
            |rule| rule.arn = "arn:minikv:replication::b:photos".to_owned()
        ));
        assert!(with(|rule| rule.is_enabled = false));
    }

    #[test]
    fn matching_rule_with_the_highest_priority_wins() {
        let mut rules = [
            rule("all", 1, "", &[]),
            rule("in", 3, "in/", &[("class", "a")]),
            rule("deep", 2, "in/deep/", &[]),
        ];
        let tags = |pairs: &[(&str, &str)]| {
            let pair = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
            Tags::new(Tagged::Object, pairs.iter().map(pair).collect()).unwrap()
        };
        let decides = |rules: &[BucketReplicationRule], key: &str, of: &[(&str, &str)]| {
            rule_for(rules.iter(), key.as_bytes(), &tags(of)).map(|rule| rule.id.clone())
        };
        let class = &[("b", "c"), ("class", "a")];
        assert_eq!(decides(&rules, "out", class).unwrap(), "all");
        assert_eq!(decides(&rules, "in/a", class).unwrap(), "in");
        assert_eq!(decides(&rules, "in/deep/a", &[]).unwrap(), "deep");
        assert_eq!(decides(&rules, "in/a", &[("class", "b")]).unwrap(), "all");
        rules[0].is_enabled = false;
        assert_eq!(decides(&rules, "out", &[]), None);
    }

    #[test]
    fn rules_that_aws_rejects_are_rejected() {
        let fine = || vec![rule("a", 1, "", &[]), rule("b", 2, "", &[])];
        assert_eq!(check(&fine()), Ok(()));
        let refused = |change: fn(&mut Vec<BucketReplicationRule>)| {
            let mut rules = fine();
            change(&mut rules);
            check(&rules).unwrap_err()
        };
        assert_eq!(refused(Vec::clear), ReplicationRuleError::Count);
        let same = refused(|rules| rules[1].priority = 1);
        assert_eq!(same, ReplicationRuleError::SamePriority(1));
        let same = refused(|rules| rules[1].id = "a".to_owned());
        assert_eq!(same, ReplicationRuleError::SameId("a".to_owned()));
        let by_tag = refused(|rules| {
            rules[0].has_markers = true;
            rules[0].tags = vec![("a".to_owned(), "b".to_owned())];
        });
        assert_eq!(by_tag, ReplicationRuleError::MarkersByTag);
        let long = refused(|rules| rules[0].id = "x".repeat(256));
        assert_eq!(long, ReplicationRuleError::TooLong);
        let nowhere = refused(|rules| rules[0].arn = "arn:aws:s3:::photos".to_owned());
        assert!(nowhere.to_string().contains("minikv site ls"), "{nowhere}");
    }
}
