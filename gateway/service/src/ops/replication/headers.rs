//! Builds the headers with which a version is stored at the destination. Pure.

use http::{HeaderMap, HeaderName};
use minikv_model::object::lock::mode_name;
use minikv_model::object::metadata;
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::replica;
use minikv_model::object::tags::Tags;

use crate::outbound::copy::{
    ENCRYPTION, InvalidHeader, REDIRECT, STORAGE_CLASS, put_attributes, try_put,
};
use crate::store::Lock;

const MARK: HeaderName = HeaderName::from_static(replica::HEADER);

/// The attributes that are sent with the data.
pub(crate) struct ReplicaHeaders<'a> {
    pub record: &'a ObjectRecord,
    pub tags: &'a Tags,
    /// `None` if the destination bucket has no object lock.
    pub lock: Option<&'a Lock>,
    /// `None`: the destination's default.
    pub storage_class: Option<&'a str>,
    /// `None`: the destination's default.
    pub encryption: Option<&'a str>,
    pub mark: &'a str,
    /// Set if the mark does not fit in the metadata.
    pub is_mark_a_tag: bool,
}

impl ReplicaHeaders<'_> {
    pub fn headers(&self, now_ms: u64) -> Result<HeaderMap, InvalidHeader> {
        let mut out = HeaderMap::with_capacity(16);
        self.record
            .headers
            .try_write_to(&mut out)
            .map_err(|name| InvalidHeader(name.to_string()))?;
        for (name, value) in self.record.metadata.iter() {
            try_put(
                &mut out,
                format!("x-amz-meta-{name}"),
                &metadata::encode(value),
            )?;
        }
        if !self.is_mark_a_tag {
            try_put(&mut out, MARK, self.mark)?;
        }
        if let Some(class) = self.storage_class {
            try_put(&mut out, STORAGE_CLASS, class)?;
        }
        if let Some(method) = self.encryption {
            try_put(&mut out, ENCRYPTION, method)?;
        }
        if let Some(location) = &self.record.labels.redirect {
            try_put(&mut out, REDIRECT, location)?;
        }
        let tags = self
            .tags
            .iter()
            .filter(|(key, _)| *key != replica::NAME)
            .chain(self.is_mark_a_tag.then_some((replica::NAME, self.mark)));
        let lock = self.lock.copied().unwrap_or_default();
        // An expired retention protects nothing and would be rejected.
        let retention = lock
            .retention
            .filter(|retention| retention.until_ms > now_ms)
            .map(|retention| (mode_name(retention.mode), retention.until_ms));
        put_attributes(&mut out, tags, retention, lock.hold == Some(true));
        Ok(out)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::object::metadata::UserMetadata;
    use minikv_model::object::record::ContentHeaders;
    use minikv_model::object::tags::Tagged;

    use super::*;
    use crate::outbound::copy::{LEGAL_HOLD, LOCK_MODE};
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
            encryption: None,
            mark: "m",
            is_mark_a_tag: false,
        };
        let mut shown: Vec<String> = sent
            .headers(1_000)
            .unwrap()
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
        assert!(!sent.headers(86_400_000).unwrap().contains_key(LOCK_MODE));
        sent.lock = None;
        assert!(!sent.headers(1_000).unwrap().contains_key(LEGAL_HOLD));
        sent.storage_class = Some("a\nb");
        let error = sent.headers(1_000).unwrap_err().to_string();
        assert!(error.contains("`x-amz-storage-class`"), "{error}");
    }
}
