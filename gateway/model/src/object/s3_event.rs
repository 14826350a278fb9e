//! The S3 event format that listeners and webhooks receive when an object changes.
//!
//! ```text
//!   {"Records":[{"eventName":"s3:ObjectCreated:Put","s3":{"bucket":{"name":"photos",…},"object":{"key":"a.jpg","size":5,…}},…}]}
//! ```
//! Event names start with `s3:`, as in MinIO's events and in rules. AWS omits that prefix in its
//! events.
//!
//! Always true: of two events of one object, the later one has the higher `sequencer`, or the same one if only tags or locks changed.

use std::borrow::Cow;

use minikv_base::types::preserved::Preserved;
use minikv_base::types::{ChangeCause, ChangeKind, KeyChange};
use serde_json::{Value, json};

use super::dates::rfc3339;
use super::event_object::EventObject;
use super::percent::{COMPONENT, form_encode};
use super::requester::{Requester, WriteMethod};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventName {
    /// Before cluster version 7, this also covers copies and form uploads.
    Put,
    Copy,
    /// A browser form.
    Post,
    CompleteMultipartUpload,
    Delete,
    DeleteMarkerCreated,
    ExpirationDelete,
    ExpirationMarker,
    Tagging,
}

/// The prefixes of S3's and MinIO's event names. minikv never emits some of them.
const FAMILIES: [&str; 16] = [
    "s3:BucketCreated:",
    "s3:BucketRemoved:",
    "s3:IntelligentTiering",
    "s3:LifecycleDelMarkerExpiration:",
    "s3:LifecycleExpiration:",
    "s3:LifecycleTransition",
    "s3:ObjectAccessed:",
    "s3:ObjectAcl:",
    "s3:ObjectCreated:",
    "s3:ObjectRemoved:",
    "s3:ObjectRestore:",
    "s3:ObjectTagging:",
    "s3:ObjectTransition:",
    "s3:ReducedRedundancyLostObject",
    "s3:Replication:",
    "s3:Scanner:",
];

/// Whether S3 or MinIO has events of this name, which may end with `*`.
pub fn is_event(name: &str) -> bool {
    FAMILIES.iter().any(|family| name.starts_with(family))
}

impl EventName {
    /// The event for a change, or `None` if S3 has no event for it.
    pub fn of(change: &KeyChange) -> Option<EventName> {
        let has_expired = change.cause == ChangeCause::Expiry;
        let method = Requester::decode(&change.origin).method;
        Some(match change.kind {
            _ if matches!(method, WriteMethod::Move | WriteMethod::Acl) => return None,
            ChangeKind::Put if change.cause == ChangeCause::Upload => {
                EventName::CompleteMultipartUpload
            }
            ChangeKind::Put => match method {
                WriteMethod::Copy => EventName::Copy,
                WriteMethod::Post => EventName::Post,
                _ => EventName::Put,
            },
            ChangeKind::DeleteMarker if has_expired => EventName::ExpirationMarker,
            ChangeKind::DeleteMarker => EventName::DeleteMarkerCreated,
            ChangeKind::Delete | ChangeKind::RemoveVersion if has_expired => {
                EventName::ExpirationDelete
            }
            ChangeKind::Delete | ChangeKind::RemoveVersion => EventName::Delete,
            ChangeKind::Tags => EventName::Tagging,
            ChangeKind::Lock => return None,
        })
    }

    pub fn as_str(self) -> &'static str {
        match self {
            EventName::Put => "s3:ObjectCreated:Put",
            EventName::Copy => "s3:ObjectCreated:Copy",
            EventName::Post => "s3:ObjectCreated:Post",
            EventName::CompleteMultipartUpload => "s3:ObjectCreated:CompleteMultipartUpload",
            EventName::Delete => "s3:ObjectRemoved:Delete",
            EventName::DeleteMarkerCreated => "s3:ObjectRemoved:DeleteMarkerCreated",
            EventName::ExpirationDelete => "s3:LifecycleExpiration:Delete",
            EventName::ExpirationMarker => "s3:LifecycleExpiration:DeleteMarkerCreated",
            EventName::Tagging => "s3:ObjectTagging:Put",
        }
    }

    /// Whether this event matches `pattern`. A trailing `*`, as in `s3:ObjectCreated:*`, matches by
    /// prefix.
    pub fn is(self, pattern: &str) -> bool {
        match pattern.strip_suffix('*') {
            Some(start) => self.as_str().starts_with(start),
            None => self.as_str() == pattern,
        }
    }
}

/// How the object key is encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyForm {
    /// For listeners of MinIO's protocol.
    Plain,
    /// Encoded as in an HTML form. Used for webhooks, whose receivers decode the key.
    Escaped,
}

/// A change, plus the context that the change itself does not record.
#[derive(Clone, Copy, Debug)]
pub struct S3Event<'a> {
    pub name: &'a str,
    pub change: &'a KeyChange,
    /// The bucket's name as its users see it.
    pub bucket: &'a str,
    /// Canonical id of the bucket's owner.
    pub owner: &'a str,
    pub region: &'a str,
    /// The version ID that clients see. `None` if the bucket never had versioning.
    pub version: Option<&'a str>,
    /// The ID of the rule that matched the event; empty for listeners.
    pub rule: &'a str,
}

impl S3Event<'_> {
    /// Builds one element of the `Records` array. `object` has details that the change may lack.
    pub fn record(&self, form: KeyForm, details: &EventObject) -> Value {
        let key = String::from_utf8_lossy(&self.change.key);
        let key = match form {
            KeyForm::Plain => key,
            KeyForm::Escaped => Cow::Owned(form_encode(&key, COMPONENT)),
        };
        let mut object = json!({ "key": key, "sequencer": self.change.revision.to_string() });
        let has_content = matches!(
            self.change.kind,
            ChangeKind::Put | ChangeKind::Tags | ChangeKind::Lock
        );
        if has_content {
            object["eTag"] = (&*self.change.etag).into();
        }
        details.write_to(&mut object);
        let requester = Requester::decode(&self.change.origin);
        let address = requester.address.map(|address| address.to_string());
        let preserved = Preserved::read(&self.change.origin).and_then(|preserved| preserved.id);
        if let Some(version) = preserved.as_deref().or(self.version) {
            object["versionId"] = version.into();
        }
        json!({
            "eventVersion": "2.1",
            "eventSource": "aws:s3",
            "awsRegion": self.region,
            "eventTime": rfc3339(self.change.time_ms),
            "eventName": self.name,
            // Unknown values are sent empty, because consumers with a fixed schema require these
            // fields.
            "userIdentity": { "principalId": requester.principal },
            "requestParameters": { "sourceIPAddress": address.unwrap_or_default() },
            "responseElements": {},
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": self.rule,
                "bucket": {
                    "name": self.bucket,
                    "ownerIdentity": { "principalId": self.owner },
                    "arn": format!("arn:aws:s3:::{}", self.bucket),
                },
                "object": object,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use minikv_base::ids::{BucketId, GroupId, VersionId};
    use minikv_base::types::{FeedPosition, Revision};

    use super::*;

    fn change(kind: ChangeKind, cause: ChangeCause) -> KeyChange {
        KeyChange {
            bucket: BucketId(7),
            key: "2026/a b.jpg".into(),
            kind,
            cause,
            revision: Revision(0x2a_1000),
            before: None,
            after: Some(Revision(0x2a_1000)),
            uncovered_is_marker: None,
            content: None,
            txn: None,
            origin: bytes::Bytes::new(),
            meta: bytes::Bytes::new(),
            version: VersionId(1),
            is_null: true,
            size: 5,
            etag: "5d41402abc4b2a76b9719d911017c592".to_owned(),
            time_ms: 1_795_000_000_250,
            group: GroupId(1),
            position: FeedPosition::default(),
        }
    }

    fn event(change: &KeyChange, name: EventName) -> S3Event<'_> {
        S3Event {
            name: name.as_str(),
            change,
            bucket: "photos",
            owner: "01",
            region: "us-east-1",
            version: None,
            rule: "thumbs",
        }
    }

    /// Receivers are programs that were written for AWS or MinIO.
    #[test]
    fn event_matches_the_s3_format() {
        let put = change(ChangeKind::Put, ChangeCause::Request);
        let record =
            event(&put, EventName::Put).record(KeyForm::Escaped, &EventObject::from_change(&put));
        let expected = json!({
            "eventVersion": "2.1",
            "eventSource": "aws:s3",
            "awsRegion": "us-east-1",
            "eventTime": "2026-11-18T11:06:40.250Z",
            "eventName": "s3:ObjectCreated:Put",
            "userIdentity": { "principalId": "" },
            "requestParameters": { "sourceIPAddress": "" },
            "responseElements": {},
            "s3": {
                "s3SchemaVersion": "1.0",
                "configurationId": "thumbs",
                "bucket": {
                    "name": "photos", "ownerIdentity": { "principalId": "01" }, "arn": "arn:aws:s3:::photos"
                },
                "object": {
                    "key": "2026%2Fa+b.jpg", "size": 5, "eTag": "5d41402abc4b2a76b9719d911017c592",
                    "sequencer": "00000000002a1000"
                }
            }
        });
        assert_eq!(record, expected);

        let gone = change(ChangeKind::DeleteMarker, ChangeCause::Request);
        let gone = S3Event {
            version: Some("null"),
            ..event(&gone, EventName::DeleteMarkerCreated)
        };
        let object =
            &gone.record(KeyForm::Plain, &EventObject::from_change(gone.change))["s3"]["object"];
        assert_eq!(
            *object,
            json!({ "key": "2026/a b.jpg", "versionId": "null", "sequencer": "00000000002a1000" })
        );
    }

    #[test]
    fn events_match_by_name_or_by_family() {
        use ChangeCause::{Expiry, Request, Upload};
        use ChangeKind::{Delete, DeleteMarker, Lock, Put, RemoveVersion, Tags};
        for (kind, cause, name) in [
            (Put, Request, "s3:ObjectCreated:Put"),
            (Put, Upload, "s3:ObjectCreated:CompleteMultipartUpload"),
            (Delete, Request, "s3:ObjectRemoved:Delete"),
            (RemoveVersion, Request, "s3:ObjectRemoved:Delete"),
            (
                DeleteMarker,
                Request,
                "s3:ObjectRemoved:DeleteMarkerCreated",
            ),
            (Delete, Expiry, "s3:LifecycleExpiration:Delete"),
            (
                DeleteMarker,
                Expiry,
                "s3:LifecycleExpiration:DeleteMarkerCreated",
            ),
            (Tags, Request, "s3:ObjectTagging:Put"),
        ] {
            let event = EventName::of(&change(kind, cause));
            assert_eq!(event.map(EventName::as_str), Some(name));
            let family = name.rsplit_once(':').map_or("", |(family, _)| family);
            let asked = |pattern: &str| event.is_some_and(|event| event.is(pattern));
            assert!(asked(name) && asked(&format!("{family}:*")) && is_event(name));
            assert!(!asked("s3:ObjectAccessed:*") && !asked(family));
        }
        assert_eq!(EventName::of(&change(Lock, Request)), None);
        assert!(is_event("s3:ObjectAccessed:*"));
        assert!(!is_event("s3:ObjectCreate:*") && !is_event("ObjectCreated:Put"));
    }
}
