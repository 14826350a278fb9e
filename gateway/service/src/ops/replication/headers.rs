//! Builds the headers with which a version is stored at the destination. Pure.

use http::{HeaderMap, HeaderName, HeaderValue};
use minikv_model::auth::canonical::encode;
use minikv_model::object::dates::rfc3339;
use minikv_model::object::lock::{hold_name, mode_name};
use minikv_model::object::metadata;
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::replica;
use minikv_model::object::tags::Tags;

use crate::store::Lock;

const STORAGE_CLASS: HeaderName = HeaderName::from_static("x-amz-storage-class");
const REDIRECT: HeaderName = HeaderName::from_static("x-amz-website-redirect-location");
const TAGGING: HeaderName = HeaderName::from_static("x-amz-tagging");
const MARK: HeaderName = HeaderName::from_static(replica::HEADER);
const LOCK_MODE: HeaderName = HeaderName::from_static("x-amz-object-lock-mode");
const LOCK_UNTIL: HeaderName = HeaderName::from_static("x-amz-object-lock-retain-until-date");
const LEGAL_HOLD: HeaderName = HeaderName::from_static("x-amz-object-lock-legal-hold");

/// The attributes that are sent with the data.
pub struct ReplicaHeaders<'a> {
    pub record: &'a ObjectRecord,
    pub tags: &'a Tags,
    /// `None` if the destination bucket has no object lock.
    pub lock: Option<&'a Lock>,
    /// `None`: the destination's default.
    pub storage_class: Option<&'a str>,
    pub mark: &'a str,
    /// Set if the mark does not fit in the metadata.
    pub is_mark_a_tag: bool,
}

impl ReplicaHeaders<'_> {
    pub fn headers(&self, now_ms: u64) -> HeaderMap {
        let mut out = HeaderMap::with_capacity(16);
        self.record.headers.write_to(&mut out);
        let mut put = |name: HeaderName, value: Option<&str>| {
            if let Some(value) =
                value.and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok())
            {
                out.insert(name, value);
            }
        };
        let labels = &self.record.labels;
        for (name, value) in self.record.metadata.iter() {
            if let Ok(name) = HeaderName::try_from(format!("x-amz-meta-{name}")) {
                put(name, Some(&metadata::encode(value)));
            }
        }
        put(MARK, (!self.is_mark_a_tag).then_some(self.mark));
        put(STORAGE_CLASS, self.storage_class);
        put(REDIRECT, labels.redirect.as_deref());
        let tags = self
            .tags
            .iter()
            .filter(|(key, _)| *key != replica::NAME)
            .chain(self.is_mark_a_tag.then_some((replica::NAME, self.mark)))
            .map(|(key, value)| format!("{}={}", encode(key, false), encode(value, false)));
        let tags = tags.collect::<Vec<_>>().join("&");
        put(TAGGING, (!tags.is_empty()).then_some(&*tags));
        let lock = self.lock.copied().unwrap_or_default();
        // An expired retention protects nothing and would be rejected.
        if let Some(retention) = lock.retention.filter(|lasts| lasts.until_ms > now_ms) {
            put(LOCK_MODE, Some(mode_name(retention.mode)));
            put(LOCK_UNTIL, Some(&rfc3339(retention.until_ms)));
        }
        put(LEGAL_HOLD, lock.hold.filter(|on| *on).map(hold_name));
        out
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::object::metadata::UserMetadata;
    use minikv_model::object::record::ContentHeaders;
    use minikv_model::object::tags::Tagged;

    use super::*;
    use crate::store::{LockMode, Retention};

    /// After a failover, objects must look the same as at the source.
    #[test]
    fn replica_has_the_headers_metadata_tags_and_lock_of_its_source() {
        let record = ObjectRecord {
            headers: ContentHeaders {
                content_type: Some("text/plain".to_owned()),
                expires: Some("never".to_owned()),
                ..ContentHeaders::default()
            },
            metadata: UserMetadata::new(vec![("a".to_owned(), "ä".to_owned())]).unwrap(),
            ..ObjectRecord::default()
        };
        let pair = ("b c".to_owned(), "1+1".to_owned());
        let tags = Tags::new(Tagged::Object, vec![pair]).unwrap();
        let lock = Lock {
            retention: Some(Retention {
                mode: LockMode::Governance,
                until_ms: 86_400_000,
            }),
            hold: Some(true),
        };
        let mut sent = ReplicaHeaders {
            record: &record,
            tags: &tags,
            lock: Some(&lock),
            storage_class: None,
            mark: "m",
            is_mark_a_tag: false,
        };
        let mut shown: Vec<String> = sent
            .headers(1_000)
            .iter()
            .map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()))
            .collect();
        shown.sort_unstable();
        assert_eq!(
            shown,
            [
                "content-type: text/plain",
                "expires: never",
                "x-amz-meta-a: =?UTF-8?B?w6Q=?=",
                "x-amz-meta-minikv-replica: m",
                "x-amz-object-lock-legal-hold: ON",
                "x-amz-object-lock-mode: GOVERNANCE",
                "x-amz-object-lock-retain-until-date: 1970-01-02T00:00:00.000Z",
                "x-amz-tagging: b%20c=1%2B1",
            ]
        );
        assert!(!sent.headers(86_400_000).contains_key(LOCK_MODE));
        sent.lock = None;
        assert!(!sent.headers(1_000).contains_key(LEGAL_HOLD));
    }
}
