//! The size and metadata that an event reports for its object.
//!
//! The change feed has the stored size, which compression and encryption change. The size that clients
//! see is in the version's record, which the feed has only for a write with a requester.
//!
//! Elsewhere: reading the version for other changes (`store::event_object`).

use minikv_base::types::{ChangeKind, KeyChange, Lock, NewVersion};
use serde_json::{Map, Value};

use super::dates::rfc3339;
use super::lock::{hold_name, mode_name};
use super::metadata::DEFAULT_TYPE;
use super::record::ObjectRecord;

/// What is `None` is left out of the event.
#[derive(Clone, Debug, Default)]
pub struct EventObject {
    pub size: Option<u64>,
    pub record: Option<ObjectRecord>,
    pub lock: Lock,
}

/// Whether the feed lacks the record of an object whose size the event reports.
pub fn lacks_record(change: &KeyChange) -> bool {
    matches!(change.kind, ChangeKind::Tags | ChangeKind::Lock)
        || (change.kind == ChangeKind::Put && change.origin.is_empty())
}

impl EventObject {
    pub fn from_change(change: &KeyChange) -> EventObject {
        match change.kind {
            ChangeKind::Put | ChangeKind::Tags => EventObject::new(change.size, &change.meta),
            _ => EventObject::default(),
        }
    }

    pub fn from_version(version: &NewVersion) -> EventObject {
        EventObject {
            lock: version.lock,
            ..EventObject::new(version.size, &version.meta)
        }
    }

    /// An unreadable record is reported when the object is read, and must not block events.
    fn new(stored: u64, meta: &[u8]) -> EventObject {
        let record = ObjectRecord::decode(meta).ok();
        EventObject {
            size: record.as_ref().map(|record| record.size(stored)),
            record: record.filter(|_| !meta.is_empty()),
            lock: Lock::default(),
        }
    }

    /// Adds its fields to an event's `object`. `userMetadata` has the entries that MinIO sends.
    pub(super) fn write_to(&self, object: &mut Value) {
        if let Some(size) = self.size {
            object["size"] = size.into();
        }
        let Some(record) = &self.record else { return };
        let (headers, retention) = (&record.headers, self.lock.retention);
        let content_type = headers.content_type.as_deref().unwrap_or(DEFAULT_TYPE);
        let until = retention.map(|retention| rfc3339(retention.until_ms));
        let standard = [
            ("content-type", Some(content_type)),
            ("cache-control", headers.cache_control.as_deref()),
            (
                "content-disposition",
                headers.content_disposition.as_deref(),
            ),
            ("content-encoding", headers.content_encoding.as_deref()),
            ("content-language", headers.content_language.as_deref()),
            ("x-amz-storage-class", record.labels.special_class()),
            (
                "x-amz-object-lock-legal-hold",
                self.lock.hold.map(hold_name),
            ),
            (
                "x-amz-object-lock-mode",
                retention.map(|retention| mode_name(retention.mode)),
            ),
            ("x-amz-object-lock-retain-until-date", until.as_deref()),
        ];
        let entries: Map<_, _> = standard
            .into_iter()
            .filter_map(|(name, value)| Some((name.to_owned(), value?)))
            .chain(record.metadata.by_minio_name())
            .map(|(name, value)| (name, value.into()))
            .collect();
        object["contentType"] = content_type.into();
        object["userMetadata"] = entries.into();
    }
}
