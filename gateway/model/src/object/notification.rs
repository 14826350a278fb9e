//! A bucket's notification rules: which events are sent to which target.
//!
//! ```text
//!   rule   arn:minikv:sqs::hooks:webhook     s3:ObjectCreated:*      prefix in/      suffix .jpg      since TOKEN
//! ```
//! Always true:
//! * overlapping rules are rejected, as in AWS, unless a target has MinIO's format (`minio_event`);
//! * every rule subscribes to an event that minikv emits;
//! * a rule reports only changes made after it was put (`since`).
//!
//! Elsewhere: the event format (`s3_event`), the rules' XML (`s3::notification`), delivery
//! (`outbound`).

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_base::types::{FeedToken, KeyChange};
use prost::Message;

use super::minio_event;
use super::record::RecordError;
use super::s3_event::EventName;
use super::target_kind::TargetKind;

const MAX_RULES: usize = 100;
/// Maximum length of an ID, prefix or suffix.
pub const MAX_LENGTH: usize = 1024;

pub(super) const ALL: [EventName; 9] = [
    EventName::Put,
    EventName::Copy,
    EventName::Post,
    EventName::CompleteMultipartUpload,
    EventName::Delete,
    EventName::DeleteMarkerCreated,
    EventName::ExpirationDelete,
    EventName::ExpirationMarker,
    EventName::Tagging,
];

/// A subscription of a target to events.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct NotificationRule {
    pub id: String,
    /// The target's ARN, as submitted.
    pub arn: String,
    /// Event names, or prefixes followed by `*`.
    pub events: Vec<String>,
    pub prefix: Option<String>,
    pub suffix: Option<String>,
    /// Only changes after this feed position are reported.
    pub since: FeedToken,
    /// Whether `s3:ObjectCreated:Put` means only PutObject. In a rule from before cluster version
    /// 7, it includes copies and form uploads.
    pub exact_put: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotificationRuleError {
    #[error(
        "The ARN {0} does not identify a target: use arn:minikv:sqs::NAME:TYPE, where NAME is a target listed by `minikv target ls`, and TYPE is webhook, kafka, nats, amqp, redis or mqtt"
    )]
    Arn(String),
    #[error("The event {0} is not supported for notifications{1}")]
    Event(String, &'static str),
    #[error("A notification configuration can have at most {MAX_RULES} rules")]
    TooMany,
    #[error("An ID, prefix or suffix can have at most {MAX_LENGTH} bytes")]
    TooLong,
    #[error("Same ID used for multiple configurations. IDs must be unique: {0}")]
    SameId(String),
    #[error(
        "Configurations overlap: {0} and {1} share an event type, and their prefixes and suffixes can match the same key"
    )]
    Overlap(String, String),
}

pub mod wire {
    //! The stored format of rules in a bucket's settings. Field numbers must never change.

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Rules {
        #[prost(message, repeated, tag = "1")]
        pub rules: Vec<Rule>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Rule {
        #[prost(string, tag = "1")]
        pub id: String,
        #[prost(string, tag = "2")]
        pub arn: String,
        #[prost(string, repeated, tag = "3")]
        pub events: Vec<String>,
        #[prost(string, optional, tag = "4")]
        pub prefix: Option<String>,
        #[prost(string, optional, tag = "5")]
        pub suffix: Option<String>,
        /// A change feed token.
        #[prost(bytes = "bytes", tag = "6")]
        pub since: bytes::Bytes,
        #[prost(bool, tag = "7")]
        pub exact_put: bool,
    }

    /// Only the notification field of a bucket's settings.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Settings {
        #[prost(message, optional, tag = "27")]
        pub notifications: Option<Rules>,
    }
}

/// Whether a target may have this name.
pub fn is_target_name(name: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
    (1..=64).contains(&name.len()) && name.chars().all(fits)
}

impl NotificationRule {
    /// The target of `arn:minikv:sqs:REGION:NAME:TYPE`, or the same with `minio`: `NAME` for a
    /// webhook, and `NAME:TYPE` for a broker. The region may be left out.
    pub fn target(&self) -> Result<&str, NotificationRuleError> {
        let mut parts = self.arn.split(':');
        let mut next = || parts.next().unwrap_or_default();
        let (arn, store, kind) = (next(), next(), next());
        let (_region, name, form) = (next(), next(), next());
        let is_ours = arn == "arn" && ["minikv", "minio"].contains(&store) && kind == "sqs";
        let is_valid = is_ours && is_target_name(name) && parts.next().is_none();
        match TargetKind::parse(form).filter(|_| is_valid) {
            Some(TargetKind::Webhook) => Ok(name),
            Some(_) => Ok(&self.arn[self.arn.len() - name.len() - 1 - form.len()..]),
            _ => Err(NotificationRuleError::Arn(self.arn.clone())),
        }
    }

    /// Whether the rule's target is notified of this change and event.
    pub fn wants(&self, event: EventName, change: &KeyChange) -> bool {
        self.has_event(event)
            && change
                .key
                .starts_with(self.prefix.as_deref().unwrap_or_default().as_bytes())
            && change
                .key
                .ends_with(self.suffix.as_deref().unwrap_or_default().as_bytes())
            && self.since.is_before(change)
    }

    /// The name that the rule reports an event under. A receiver that subscribed only to `Put`
    /// expects no other name.
    pub fn name_of(&self, event: EventName) -> EventName {
        match event {
            EventName::Copy | EventName::Post if !self.exact_put && !self.names(event) => {
                EventName::Put
            }
            event => event,
        }
    }

    fn has_event(&self, event: EventName) -> bool {
        self.names(self.name_of(event))
    }

    fn names(&self, event: EventName) -> bool {
        self.events.iter().any(|pattern| event.is(pattern))
    }

    /// Returns this rule with the feed position of an equivalent rule in `before`, if any. Clients
    /// resubmit all rules to change one, and some omit the IDs.
    pub(crate) fn going_on_from(&self, before: &[NotificationRule]) -> NotificationRule {
        let delivered = |rule: &NotificationRule| {
            let (prefix, suffix) = (rule.prefix.clone(), rule.suffix.clone());
            (rule.arn.clone(), rule.events.clone(), prefix, suffix)
        };
        let same = before
            .iter()
            .find(|known| delivered(known) == delivered(self));
        NotificationRule {
            since: same.unwrap_or(self).since.clone(),
            exact_put: same.unwrap_or(self).exact_put,
            ..self.clone()
        }
    }

    fn overlaps(&self, other: &NotificationRule) -> bool {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let (prefixes, suffixes) = (
            (text(&self.prefix), text(&other.prefix)),
            (text(&self.suffix), text(&other.suffix)),
        );
        let (one, two) = &prefixes;
        let same_start = one.starts_with(two.as_str()) || two.starts_with(one.as_str());
        let (one, two) = &suffixes;
        let same_end = one.ends_with(two.as_str()) || two.ends_with(one.as_str());
        let same_event = |event: &EventName| self.has_event(*event) && other.has_event(*event);
        same_start && same_end && ALL.iter().any(same_event)
    }

    fn check(&self, is_minio: bool) -> Result<(), NotificationRuleError> {
        self.target()?;
        let lengths = [Some(&self.id), self.prefix.as_ref(), self.suffix.as_ref()];
        if lengths.iter().flatten().any(|text| text.len() > MAX_LENGTH) {
            return Err(NotificationRuleError::TooLong);
        }
        // By default, `mc event add` also subscribes to reads.
        let sends_any = self.events.iter().any(|event| minio_event::is_sent(event));
        for event in &self.events {
            let is_accepted = if is_minio {
                minio_event::is_sent(event) || (sends_any && minio_event::is_unsent(event))
            } else {
                ALL.iter().any(|known| known.is(event))
            };
            if !is_accepted {
                return Err(NotificationRuleError::Event(
                    event.clone(),
                    instead_of(event),
                ));
            }
        }
        Ok(())
    }
}

/// A hint for an event that other stores support but minikv does not.
fn instead_of(event: &str) -> &'static str {
    if event.starts_with("s3:ObjectAccessed:") {
        ": minikv reports changes, not reads (`mc event add` subscribes to reads unless you pass --event put,delete)"
    } else {
        ""
    }
}

/// The rules that replace `before`. An unchanged rule keeps its position in the feed and its meaning.
pub fn replacing(before: &[NotificationRule], rules: &[NotificationRule]) -> Vec<NotificationRule> {
    rules
        .iter()
        .map(|rule| rule.going_on_from(before))
        .collect()
}

/// Rejects rules that AWS rejects, and rules that would never report anything. A rule whose target
/// has MinIO's format may be anything that MinIO accepts.
pub fn check(
    rules: &[NotificationRule],
    is_minio: &dyn Fn(&NotificationRule) -> bool,
) -> Result<(), NotificationRuleError> {
    if rules.len() > MAX_RULES {
        return Err(NotificationRuleError::TooMany);
    }
    let mut ids = BTreeSet::new();
    for (number, rule) in rules.iter().enumerate() {
        rule.check(is_minio(rule))?;
        if !is_minio(rule) && !ids.insert(&rule.id) {
            return Err(NotificationRuleError::SameId(rule.id.clone()));
        }
        let conflicts =
            |other: &&NotificationRule| !is_minio(rule) && !is_minio(other) && other.overlaps(rule);
        if let Some(other) = rules[..number].iter().find(conflicts) {
            return Err(NotificationRuleError::Overlap(
                other.id.clone(),
                rule.id.clone(),
            ));
        }
    }
    Ok(())
}

pub(super) fn to_wire(rules: &[NotificationRule]) -> Option<wire::Rules> {
    let rule = |rule: &NotificationRule| wire::Rule {
        id: rule.id.clone(),
        arn: rule.arn.clone(),
        events: rule.events.clone(),
        prefix: rule.prefix.clone(),
        suffix: rule.suffix.clone(),
        since: rule.since.to_bytes(),
        exact_put: rule.exact_put,
    };
    (!rules.is_empty()).then(|| wire::Rules {
        rules: rules.iter().map(rule).collect(),
    })
}

pub(super) fn of_wire(stored: Option<wire::Rules>) -> Result<Vec<NotificationRule>, RecordError> {
    let rule = |rule: wire::Rule| {
        let since = FeedToken::parse(&rule.since).map_err(RecordError::new)?;
        Ok(NotificationRule {
            id: rule.id,
            arn: rule.arn,
            events: rule.events,
            prefix: rule.prefix,
            suffix: rule.suffix,
            since,
            exact_put: rule.exact_put,
        })
    };
    let rules = stored.map(|stored| stored.rules).unwrap_or_default();
    rules.into_iter().map(rule).collect()
}

/// Decodes the rules from a bucket's settings, skipping the other fields.
pub fn of_settings(settings: &Bytes) -> Result<Vec<NotificationRule>, RecordError> {
    let stored = wire::Settings::decode(settings.clone()).map_err(RecordError::new)?;
    of_wire(stored.notifications)
}

#[cfg(test)]
pub(crate) mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_base::ids::{BucketId, GroupId, VersionId};
    use minikv_base::types::{ChangeCause, ChangeKind, FeedPosition, Revision};

    use super::*;

    fn rule(id: &str, events: &[&str], prefix: &str, suffix: &str) -> NotificationRule {
        let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        NotificationRule {
            id: id.to_owned(),
            arn: "arn:minikv:sqs::hooks:webhook".to_owned(),
            events: events.iter().map(|event| (*event).to_owned()).collect(),
            prefix: text(prefix),
            suffix: text(suffix),
            since: FeedToken::default(),
            exact_put: true,
        }
    }

    pub fn put(key: &'static str, index: u64) -> KeyChange {
        KeyChange {
            bucket: BucketId(7),
            key: Bytes::from_static(key.as_bytes()),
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
                index,
                ordinal: 0,
            },
        }
    }

    /// MinIO users have MinIO-style ARNs in their scripts.
    #[test]
    fn target_arn_can_use_the_minio_or_minikv_form() {
        let target = |arn: &str| {
            let arn = arn.to_owned();
            let rule = NotificationRule {
                arn,
                ..NotificationRule::default()
            };
            rule.target().map(str::to_owned)
        };
        for arn in [
            "arn:minio:sqs::hooks:webhook",
            "arn:minikv:sqs::hooks:webhook",
            "arn:minio:sqs:us-east-1:hooks:webhook",
        ] {
            assert_eq!(target(arn).unwrap(), "hooks");
        }
        for arn in [
            "",
            "hooks",
            "arn:aws:sqs:us-east-1:1:queue",
            "arn:minio:sqs::hooks:nsq",
            "arn:minio:sqs:::webhook",
            "arn:minio:sqs::a/b:webhook",
            "arn:minio:sqs::hooks:webhook:more",
        ] {
            assert!(target(arn).is_err(), "{arn}");
        }
    }

    #[test]
    fn rule_matches_its_events_and_keys_after_its_start_position() {
        let mut rule = rule("a", &["s3:ObjectCreated:*"], "in/", ".jpg");
        let wants =
            |rule: &NotificationRule, key, index| rule.wants(EventName::Put, &put(key, index));
        assert!(wants(&rule, "in/a.jpg", 5));
        assert!(!wants(&rule, "out/a.jpg", 5) && !wants(&rule, "in/a.png", 5));
        assert!(!rule.wants(EventName::Delete, &put("in/a.jpg", 5)));
        rule.since.pass(&put("", 5));
        assert!(!wants(&rule, "in/a.jpg", 5) && wants(&rule, "in/a.jpg", 6));
    }

    /// Events queued for a target that is down are not lost when another rule is added.
    #[test]
    fn resubmitted_rule_keeps_its_feed_position() {
        let mut known = rule("a", &["s3:ObjectCreated:*"], "in/", "");
        known.since.pass(&put("", 5));
        let again = rule("another-id", &["s3:ObjectCreated:*"], "in/", "");
        let other = rule("a", &["s3:ObjectCreated:*"], "out/", "");
        let before = [known.clone()];
        let again = again.going_on_from(&before);
        assert_eq!((&*again.id, again.since), ("another-id", known.since));
        assert_eq!(other.going_on_from(&before), other);
    }

    #[test]
    fn put_rule_from_before_version_7_still_fires_for_copies_and_forms() {
        let new = rule("a", &["s3:ObjectCreated:Put"], "", "");
        let stored = to_wire(&[NotificationRule {
            exact_put: false,
            ..new.clone()
        }]);
        let old = of_wire(stored).unwrap();
        let put_again = replacing(&old, std::slice::from_ref(&new));
        for event in [EventName::Copy, EventName::Post] {
            assert!(!new.wants(event, &put("k", 5)));
            for rule in [&old[0], &put_again[0]] {
                assert!(rule.wants(event, &put("k", 5)));
                assert_eq!(rule.name_of(event), EventName::Put);
            }
        }
        let copies = rule("b", &["s3:ObjectCreated:Copy"], "logs/", "");
        let both = replacing(&old, &[new, copies]);
        assert!(both[0].wants(EventName::Copy, &put("k", 5)));
        assert!(both[0].wants(EventName::Post, &put("logs/k", 5)));
    }

    #[test]
    fn overlapping_rules_are_rejected() {
        let (all, created) = ("s3:ObjectCreated:*", "s3:ObjectCreated:Put");
        let removed = "s3:ObjectRemoved:*";
        let both = |one: NotificationRule, two: NotificationRule| check(&[one, two], &|_| false);
        for other in [
            rule("b", &[created], "", ""),
            rule("b", &[removed, created], "in/deep/", ""),
            rule("b", &[all], "", ".jpg"),
        ] {
            let refused = both(rule("a", &[all], "in/", ""), other).unwrap_err();
            assert!(
                matches!(refused, NotificationRuleError::Overlap(..)),
                "{refused}"
            );
        }
        for other in [
            rule("b", &[removed], "in/", ""),
            rule("b", &[all], "out/", ""),
        ] {
            both(rule("a", &[all], "in/", ""), other).unwrap();
        }
        both(rule("a", &[all], "", ".jpg"), rule("b", &[all], "", ".png")).unwrap();
        let same = both(rule("a", &[all], "", ""), rule("a", &[removed], "", ""));
        assert_eq!(same, Err(NotificationRuleError::SameId("a".to_owned())));
    }

    /// If the rule were accepted, a user would wait for an event that never arrives.
    #[test]
    fn unsupported_events_are_rejected_with_a_hint() {
        for (event, instead) in [
            ("s3:ObjectAccessed:*", "--event put,delete"),
            ("s3:Replication:*", ""),
            ("s3:ObjectCreate", ""),
            ("", ""),
        ] {
            let refused = check(&[rule("a", &[event], "", "")], &|_| false).unwrap_err();
            assert!(matches!(refused, NotificationRuleError::Event(..)));
            assert!(refused.to_string().contains(instead), "{refused}");
        }
    }
}
