//! Rules and events as MinIO defines them, for listeners and for the targets that use its format.
//!
//! Unlike in AWS, rules may overlap, a filter may contain `*` and `?`, an expiration counts as a
//! removal, and a change of tags or locks counts as a creation.
//!
//! Elsewhere: AWS's rules (`notification`) and format (`s3_event`).

use minikv_base::types::{ChangeCause, ChangeKind, KeyChange};
use serde_json::{Value, json};

use super::event_object::EventObject;
use super::notification::{ALL, NotificationRule};
use super::requester::{Requester, WriteMethod};
use super::s3_event::{EventName, KeyForm, S3Event};

/// MinIO's events that no rule receives.
const UNSENT: [&str; 10] = [
    "s3:BucketCreated:",
    "s3:BucketRemoved:",
    "s3:LifecycleDelMarkerExpiration:",
    "s3:ObjectAccessed:",
    "s3:ObjectRemoved:DeleteAllVersions",
    "s3:ObjectRemoved:NoOP",
    "s3:ObjectRestore:",
    "s3:ObjectTransition:",
    "s3:Replication:",
    "s3:Scanner:",
];

/// The events for which `EventName` has no name of their own.
const BY_METHOD: [(WriteMethod, &str); 3] = [
    (WriteMethod::DeleteTags, "s3:ObjectCreated:DeleteTagging"),
    (WriteMethod::LegalHold, "s3:ObjectCreated:PutLegalHold"),
    (WriteMethod::Retention, "s3:ObjectCreated:PutRetention"),
];

const EXPIRY_AGENT: &str = "Internal: [ILM-Expiry]";

fn renamed(event: EventName) -> &'static str {
    match event {
        EventName::ExpirationDelete => EventName::Delete.as_str(),
        EventName::ExpirationMarker => EventName::DeleteMarkerCreated.as_str(),
        EventName::Tagging => "s3:ObjectCreated:PutTagging",
        event => event.as_str(),
    }
}

/// MinIO's name for a change, if it has an event.
pub fn minio_name(change: &KeyChange) -> Option<&'static str> {
    if matches!(change.kind, ChangeKind::Tags | ChangeKind::Lock) {
        let method = Requester::decode(&change.origin).method;
        if let Some((_, name)) = BY_METHOD.iter().find(|(known, _)| *known == method) {
            return Some(name);
        }
    }
    EventName::of(change).map(renamed)
}

/// Whether a rule's event type selects an event, by its name in AWS or in MinIO.
fn selects(pattern: &str, event: EventName) -> bool {
    event.is(pattern) || matches_wildcard(pattern, renamed(event))
}

pub fn is_sent(pattern: &str) -> bool {
    ALL.iter().any(|event| selects(pattern, *event))
        || BY_METHOD
            .iter()
            .any(|(_, name)| matches_wildcard(pattern, name))
}

/// Whether MinIO has this event type, but minikv does not.
pub fn is_unsent(pattern: &str) -> bool {
    // Root sees these names, so a user must not be able to choose arbitrary text.
    let is_subtype = |rest: &str| {
        rest == "*" || (rest.len() <= 40 && rest.chars().all(|c| c.is_ascii_alphabetic()))
    };
    UNSENT
        .iter()
        .any(|start| pattern.strip_prefix(start).is_some_and(is_subtype))
}

/// `*` matches any number of characters, and `?` matches one.
pub fn matches_wildcard(pattern: &str, text: &str) -> bool {
    let (mut pattern, mut text) = (pattern.chars(), text.chars());
    let mut after_star = None;
    loop {
        let rest = text.clone();
        match (pattern.next(), text.next()) {
            (None, None) => return true,
            (Some('*'), _) if pattern.as_str().is_empty() => return true,
            (Some('*'), _) => (after_star, text) = (Some((pattern.clone(), rest.clone())), rest),
            (Some(wanted), Some(found)) if wanted == found || wanted == '?' => {}
            _ => {
                // The last star takes one more character.
                let Some((tail, rest)) = &mut after_star else {
                    return false;
                };
                if rest.next().is_none() {
                    return false;
                }
                (pattern, text) = (tail.clone(), rest.clone());
            }
        }
    }
}

pub fn matches_key(prefix: &str, suffix: &str, key: &[u8]) -> bool {
    matches_wildcard(&[prefix, suffix].join("*"), &String::from_utf8_lossy(key))
}

/// The name under which a rule reports a change, if it does. A rule for `PutTagging` alone also
/// reports removed tags.
pub fn wanted_as(rule: &NotificationRule, change: &KeyChange) -> Option<&'static str> {
    let mut name = minio_name(change)?;
    if !rule
        .events
        .iter()
        .any(|pattern| matches_wildcard(pattern, name))
    {
        let event = EventName::of(change)?;
        let is_selected =
            |pattern: &String| selects(pattern, event) || selects(pattern, rule.name_of(event));
        name = rule
            .events
            .iter()
            .any(is_selected)
            .then(|| renamed(event))?;
    }
    let [prefix, suffix] =
        [&rule.prefix, &rule.suffix].map(|text| text.as_deref().unwrap_or_default());
    (rule.since.is_before(change) && matches_key(prefix, suffix, &change.key)).then_some(name)
}

/// One element of `Records`. What the change feed does not record is empty, because consumers with a
/// fixed schema require the fields.
pub fn record(event: &S3Event<'_>, form: KeyForm, object: &EventObject) -> Value {
    let mut record = event.record(form, object);
    let agent = if event.change.cause == ChangeCause::Expiry {
        EXPIRY_AGENT.to_owned()
    } else {
        Requester::decode(&event.change.origin).user_agent
    };
    let principal = record["userIdentity"]["principalId"].clone();
    let address = record["requestParameters"]["sourceIPAddress"].take();
    record["eventVersion"] = "2.0".into();
    record["eventSource"] = "minio:s3".into();
    record["requestParameters"] =
        json!({ "principalId": principal, "region": event.region, "sourceIPAddress": address });
    record["responseElements"] = json!({
        "x-amz-id-2": "",
        "x-amz-request-id": "",
        "x-minio-deployment-id": "",
        "x-minio-origin-endpoint": "",
    });
    record["source"] = json!({ "host": address, "port": "", "userAgent": agent });
    record["s3"]["configurationId"] = "Config".into();
    record["s3"]["bucket"]["ownerIdentity"]["principalId"] = principal;
    record
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::notification::tests::put;

    #[test]
    fn removal_rule_reports_expirations_and_its_filters_have_wildcards() {
        let rule = NotificationRule {
            events: vec!["s3:ObjectRemoved:*".to_owned()],
            prefix: Some("users/*/in/".to_owned()),
            suffix: Some("*.jpg".to_owned()),
            ..NotificationRule::default()
        };
        let wanted = |kind, key| {
            let cause = ChangeCause::Expiry;
            wanted_as(
                &rule,
                &KeyChange {
                    kind,
                    cause,
                    ..put(key, 5)
                },
            )
        };
        assert_eq!(
            wanted(ChangeKind::Delete, "users/a/in/b.jpg"),
            Some("s3:ObjectRemoved:Delete")
        );
        assert_eq!(wanted(ChangeKind::Put, "users/a/in/b.jpg"), None);
        assert_eq!(wanted(ChangeKind::Delete, "users/a/out/b.jpg"), None);
        assert_eq!(wanted(ChangeKind::Delete, "users/a/in/b.png"), None);
    }

    #[test]
    fn changes_of_tags_and_locks_are_named_after_their_request() {
        use ChangeKind::{Lock, Tags};
        use WriteMethod::{Acl, DeleteTags, LegalHold, Move, Put, Retention};
        for (events, kind, method, name) in [
            ("*", Tags, Put, Some("PutTagging")),
            ("*", Tags, DeleteTags, Some("DeleteTagging")),
            ("PutTagging", Tags, DeleteTags, Some("PutTagging")),
            ("DeleteTagging", Tags, Put, None),
            ("*", Tags, Acl, None),
            ("PutRetention", Lock, Retention, Some("PutRetention")),
            ("*", Lock, LegalHold, Some("PutLegalHold")),
            ("Put", Lock, LegalHold, None),
            ("*", Lock, Move, None),
        ] {
            let events = vec![format!("s3:ObjectCreated:{events}")];
            assert!(is_sent(&events[0]));
            let rule = NotificationRule {
                events,
                ..NotificationRule::default()
            };
            let origin = Requester::encode("", None, method, "");
            let wanted = wanted_as(
                &rule,
                &KeyChange {
                    kind,
                    origin,
                    ..put("k", 5)
                },
            );
            assert_eq!(
                wanted.and_then(|name| name.rsplit(':').next()),
                name,
                "{method:?}"
            );
        }
    }

    fn matches_recursively(pattern: &[char], text: &[char]) -> bool {
        match (pattern, text) {
            ([], _) => text.is_empty(),
            (['*', rest @ ..], _) => {
                (0..=text.len()).any(|at| matches_recursively(rest, &text[at..]))
            }
            ([wanted, rest @ ..], [found, text @ ..]) => {
                ['?', *found].contains(wanted) && matches_recursively(rest, text)
            }
            (_, []) => false,
        }
    }

    proptest::proptest! {
        #[test]
        fn wildcards_match_like_their_definition(pattern in "[aä*?]{0,6}", text in "[aä*]{0,6}") {
            let expected = matches_recursively(&Vec::from_iter(pattern.chars()), &Vec::from_iter(text.chars()));
            proptest::prop_assert_eq!(matches_wildcard(&pattern, &text), expected);
        }
    }
}
