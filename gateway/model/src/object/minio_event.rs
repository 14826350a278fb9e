//! Rules and events as MinIO defines them, for the targets that use its format.
//!
//! Unlike in AWS, rules may overlap, a filter may contain `*`, an expiration counts as a removal, and
//! a change of tags counts as a creation.
//!
//! Elsewhere: AWS's rules (`notification`) and format (`s3_event`).

use minikv_base::types::KeyChange;
use serde_json::{Value, json};

use super::event_object::EventObject;
use super::notification::{ALL, NotificationRule};
use super::s3_event::{EventName, KeyForm, S3Event};

/// MinIO's events that minikv never sends.
const UNSENT: [&str; 13] = [
    "s3:BucketCreated:",
    "s3:BucketRemoved:",
    "s3:LifecycleDelMarkerExpiration:",
    "s3:ObjectAccessed:",
    "s3:ObjectCreated:DeleteTagging",
    "s3:ObjectCreated:PutLegalHold",
    "s3:ObjectCreated:PutRetention",
    "s3:ObjectRemoved:DeleteAllVersions",
    "s3:ObjectRemoved:NoOP",
    "s3:ObjectRestore:",
    "s3:ObjectTransition:",
    "s3:Replication:",
    "s3:Scanner:",
];

pub fn minio_name(event: EventName) -> &'static str {
    match event {
        EventName::ExpirationDelete => EventName::Delete.as_str(),
        EventName::ExpirationMarker => EventName::DeleteMarkerCreated.as_str(),
        EventName::Tagging => "s3:ObjectCreated:PutTagging",
        event => event.as_str(),
    }
}

/// Whether a rule's event type selects an event, by its name in AWS or in MinIO.
fn selects(pattern: &str, event: EventName) -> bool {
    event.is(pattern) || matches_wildcard(pattern, minio_name(event))
}

pub fn is_sent(pattern: &str) -> bool {
    ALL.iter().any(|event| selects(pattern, *event))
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

fn matches_wildcard(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(first), Some(last)) = (parts.next(), parts.next_back()) else {
        return pattern == text;
    };
    text.strip_prefix(first)
        .and_then(|rest| rest.strip_suffix(last))
        .and_then(|rest| parts.try_fold(rest, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

pub fn wants(rule: &NotificationRule, event: EventName, change: &KeyChange) -> bool {
    let filters = [&rule.prefix, &rule.suffix].map(|text| text.as_deref().unwrap_or_default());
    rule.events
        .iter()
        .any(|pattern| selects(pattern, event) || selects(pattern, rule.name_of(event)))
        && rule.since.is_before(change)
        && matches_wildcard(&filters.join("*"), &String::from_utf8_lossy(&change.key))
}

/// One element of `Records`. What the change feed does not record is empty, because consumers with a
/// fixed schema require the fields.
pub fn record(event: &S3Event<'_>, object: &EventObject) -> Value {
    let mut record = event.record(KeyForm::Escaped, object);
    let principal = record["userIdentity"]["principalId"].clone();
    let address = record["requestParameters"]["sourceIPAddress"].take();
    record["eventVersion"] = "2.0".into();
    record["eventSource"] = "minio:s3".into();
    record["eventName"] = minio_name(event.name).into();
    record["requestParameters"] =
        json!({ "principalId": principal, "region": event.region, "sourceIPAddress": address });
    record["responseElements"] = json!({
        "x-amz-id-2": "",
        "x-amz-request-id": "",
        "x-minio-deployment-id": "",
        "x-minio-origin-endpoint": "",
    });
    record["source"] = json!({ "host": address, "port": "", "userAgent": "" });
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
        let wants = |event, key| wants(&rule, event, &put(key, 5));
        assert!(wants(EventName::ExpirationDelete, "users/a/in/b.jpg"));
        assert!(!wants(EventName::Put, "users/a/in/b.jpg"));
        assert!(!wants(EventName::Delete, "users/a/out/b.jpg"));
        assert!(!wants(EventName::Delete, "users/a/in/b.png"));
    }
}
