//! What the gateway stores with a bucket. Opaque to the core.
//!
//! Encoded as protocol buffers: fields are added, never renumbered.

use bytes::Bytes;
use prost::Message;

use super::acl::{self, Acl, Ownership};
use super::bucket_logging::{self, BucketLogging};
use super::compression::Codec;
use super::cors::CorsRule;
use super::encryption::{self, BucketDefault};
use super::lifecycle::{self, Lifecycle};
use super::moving::MovePhase;
use super::notification;
use super::public_access::PublicAccessBlock;
use super::record::RecordError;
use super::replication::Replication;
use super::tags::{self, Tags};
use super::website::Website;

/// Settings of a bucket; the default is what a new bucket has.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketSettings {
    pub tags: Tags,
    pub cors: Vec<CorsRule>,
    /// The default encryption, for writes that do not specify any.
    pub encryption: Option<BucketDefault>,
    /// `BlockedEncryptionTypes`: whether new objects with SSE-C are rejected. `None`: it was not set.
    pub blocks_customer_keys: Option<bool>,
    pub public_access_block: Option<PublicAccessBlock>,
    /// Whether the ownership controls were deleted. Every new bucket has them.
    pub no_ownership_controls: bool,
    pub lifecycle: Option<Lifecycle>,
    /// The compression codec for new objects.
    pub compression: Option<Codec>,
    /// The bucket policy's JSON text, as submitted. It was valid at that time.
    pub policy: Option<String>,
    pub logging: Option<BucketLogging>,
    /// `None` if ACLs were never enabled, in which case no object has one.
    pub ownership: Option<Ownership>,
    /// The bucket's own ACL. `None` means the default ACL.
    pub acl: Option<Acl>,
    /// Event notification rules.
    pub notifications: Vec<notification::NotificationRule>,
    /// Replication to other stores.
    pub replication: Option<Replication>,
    pub website: Option<Website>,
    /// The digests of the settings that an import has written (`import::setting_digests`).
    pub imported: String,
    pub move_phase: MovePhase,
    /// Whether a client has ever streamed the bucket's events.
    pub had_listener: bool,
}

/// The settings that control access to a bucket and its logging. The others are not decoded.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct AccessSettings {
    pub policy: Option<String>,
    pub public_access_block: Option<PublicAccessBlock>,
    pub logging: Option<BucketLogging>,
    pub ownership: Option<Ownership>,
    pub acl: Option<Acl>,
    pub move_phase: MovePhase,
    pub has_listeners: bool,
}

mod wire {
    //! The stored format. Field numbers must never change.

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct Settings {
        #[prost(message, optional, tag = "1")]
        pub tags: Option<super::tags::wire::Tags>,
        #[prost(message, repeated, tag = "2")]
        pub cors: Vec<CorsRule>,
        #[prost(message, optional, tag = "8")]
        pub encryption: Option<super::encryption::wire::BucketDefault>,
        /// All four kinds of public access are blocked.
        #[prost(bool, tag = "9")]
        pub public_access_blocked: bool,
        #[prost(bool, tag = "10")]
        pub no_ownership_controls: bool,
        #[prost(message, optional, tag = "20")]
        pub lifecycle: Option<super::lifecycle::wire::Rules>,
        /// 0 none, 1 LZ4, 2 zstd.
        #[prost(uint32, tag = "21")]
        pub compression: u32,
        #[prost(string, optional, tag = "22")]
        pub policy: Option<String>,
        /// One bit for each kind of public access that is blocked. Used only if not all four kinds
        /// are blocked.
        #[prost(uint32, optional, tag = "23")]
        pub public_access_block: Option<u32>,
        #[prost(message, optional, tag = "26")]
        pub logging: Option<super::bucket_logging::wire::BucketLogging>,
        /// 1 BucketOwnerEnforced, 2 BucketOwnerPreferred, 3 ObjectWriter; 0: ACLs were never enabled.
        #[prost(uint32, tag = "24")]
        pub ownership: u32,
        #[prost(message, optional, tag = "25")]
        pub acl: Option<super::acl::wire::Acl>,
        #[prost(message, optional, tag = "27")]
        pub notifications: Option<super::notification::wire::Rules>,
        #[prost(message, optional, tag = "28")]
        pub replication: Option<crate::object::replication::wire::Replication>,
        #[prost(bool, optional, tag = "29")]
        pub blocks_customer_keys: Option<bool>,
        #[prost(message, optional, tag = "30")]
        pub website: Option<super::Website>,
        #[prost(string, tag = "31")]
        pub imported: String,
        #[prost(uint32, tag = "32")]
        pub move_phase: u32,
        #[prost(bool, tag = "33")]
        pub had_listener: bool,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct AccessSettings {
        #[prost(bool, tag = "9")]
        pub public_access_blocked: bool,
        #[prost(string, optional, tag = "22")]
        pub policy: Option<String>,
        #[prost(uint32, optional, tag = "23")]
        pub public_access_block: Option<u32>,
        #[prost(message, optional, tag = "26")]
        pub logging: Option<super::bucket_logging::wire::BucketLogging>,
        #[prost(uint32, tag = "24")]
        pub ownership: u32,
        #[prost(message, optional, tag = "25")]
        pub acl: Option<super::acl::wire::Acl>,
        #[prost(message, optional, tag = "27")]
        pub notifications: Option<()>,
        #[prost(uint32, tag = "32")]
        pub move_phase: u32,
        #[prost(bool, tag = "33")]
        pub had_listener: bool,
    }

    /// The fields of `Settings` that calls on objects need. The lifecycle rules stay encoded: there may be a thousand.
    #[derive(Clone, PartialEq, prost::Message)]
    pub struct ObjectSettings {
        #[prost(message, optional, tag = "8")]
        pub encryption: Option<super::encryption::wire::BucketDefault>,
        #[prost(bytes = "bytes", optional, tag = "20")]
        pub lifecycle: Option<bytes::Bytes>,
        #[prost(uint32, tag = "21")]
        pub compression: u32,
        #[prost(bool, tag = "29")]
        pub blocks_customer_keys: bool,
        #[prost(uint32, tag = "32")]
        pub move_phase: u32,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub struct CorsRule {
        #[prost(string, optional, tag = "1")]
        pub id: Option<String>,
        #[prost(string, repeated, tag = "2")]
        pub origins: Vec<String>,
        #[prost(string, repeated, tag = "3")]
        pub methods: Vec<String>,
        #[prost(string, repeated, tag = "4")]
        pub headers: Vec<String>,
        #[prost(string, repeated, tag = "5")]
        pub exposed: Vec<String>,
        #[prost(uint32, optional, tag = "6")]
        pub max_age_seconds: Option<u32>,
    }
}

impl BucketSettings {
    pub fn encode(&self) -> Bytes {
        let tags = (!self.tags.is_empty()).then(|| self.tags.to_wire());
        let cors = self.cors.iter().cloned().map(rule_to_wire).collect();
        let encryption = self.encryption.as_ref().map(BucketDefault::to_wire);
        let lifecycle = self.lifecycle.as_ref().map(Lifecycle::to_wire);
        wire::Settings {
            tags,
            cors,
            encryption,
            blocks_customer_keys: self.blocks_customer_keys,
            public_access_blocked: self.public_access_block == Some(PublicAccessBlock::ALL),
            no_ownership_controls: self.no_ownership_controls,
            lifecycle,
            compression: self.compression.map_or(0, Codec::number),
            policy: self.policy.clone(),
            public_access_block: self
                .public_access_block
                .filter(|block| *block != PublicAccessBlock::ALL)
                .map(PublicAccessBlock::bits),
            logging: self.logging.as_ref().map(BucketLogging::to_wire),
            ownership: self.ownership.map_or(0, Ownership::number),
            acl: self.acl.as_ref().map(Acl::to_wire),
            notifications: notification::to_wire(&self.notifications),
            website: self.website.clone(),
            imported: self.imported.clone(),
            move_phase: self.move_phase as u32,
            had_listener: self.had_listener,
            replication: self.replication.as_ref().map(Replication::to_wire),
        }
        .encode_to_vec()
        .into()
    }

    pub fn decode(bytes: &[u8]) -> Result<BucketSettings, RecordError> {
        let stored = wire::Settings::decode(bytes).map_err(RecordError::new)?;
        Ok(BucketSettings {
            tags: stored.tags.map(Tags::of_wire).unwrap_or_default(),
            cors: stored.cors.into_iter().map(rule_of_wire).collect(),
            encryption: stored.encryption.map(BucketDefault::of_wire).transpose()?,
            public_access_block: block(stored.public_access_blocked, stored.public_access_block),
            blocks_customer_keys: stored.blocks_customer_keys,
            no_ownership_controls: stored.no_ownership_controls,
            lifecycle: stored.lifecycle.map(Lifecycle::of_wire).transpose()?,
            compression: codec(stored.compression)?,
            policy: stored.policy,
            logging: stored.logging.map(BucketLogging::of_wire).transpose()?,
            ownership: Ownership::of_number(stored.ownership)?,
            acl: stored.acl.map(Acl::of_wire).transpose()?,
            notifications: notification::of_wire(stored.notifications)?,
            website: stored.website,
            imported: stored.imported,
            had_listener: stored.had_listener,
            move_phase: MovePhase::of_number(stored.move_phase),
            replication: stored.replication.map(Replication::of_wire).transpose()?,
        })
    }
}

impl AccessSettings {
    pub fn decode(bytes: &[u8]) -> Result<AccessSettings, RecordError> {
        let stored = wire::AccessSettings::decode(bytes).map_err(RecordError::new)?;
        Ok(AccessSettings {
            has_listeners: stored.had_listener || stored.notifications.is_some(),
            public_access_block: block(stored.public_access_blocked, stored.public_access_block),
            policy: stored.policy,
            // An unreadable logging setting must not block access.
            logging: stored
                .logging
                .and_then(|logging| BucketLogging::of_wire(logging).ok()),
            ownership: Ownership::of_number(stored.ownership)?,
            acl: stored.acl.map(Acl::of_wire).transpose()?,
            move_phase: MovePhase::of_number(stored.move_phase),
        })
    }
}

fn block(all: bool, some: Option<u32>) -> Option<PublicAccessBlock> {
    match all {
        true => Some(PublicAccessBlock::ALL),
        false => some.map(PublicAccessBlock::of_bits),
    }
}

/// The settings that object operations need. Decoding copies nothing large, and each setting is
/// validated only when it is used, so unreadable lifecycle rules never fail a write.
#[derive(Clone, PartialEq, Debug)]
pub struct ObjectSettings(wire::ObjectSettings);

impl ObjectSettings {
    /// The settings of a new bucket.
    pub const DEFAULT: ObjectSettings = ObjectSettings(wire::ObjectSettings {
        encryption: None,
        lifecycle: None,
        compression: 0,
        blocks_customer_keys: false,
        move_phase: 0,
    });

    pub fn decode(bytes: &Bytes) -> Result<ObjectSettings, RecordError> {
        let stored = wire::ObjectSettings::decode(bytes.clone()).map_err(RecordError::new)?;
        Ok(ObjectSettings(stored))
    }

    /// The default encryption, for writes that do not specify any.
    pub fn encryption(&self) -> Result<Option<BucketDefault>, RecordError> {
        let stored = self.0.encryption.clone();
        stored.map(BucketDefault::of_wire).transpose()
    }

    pub fn blocks_customer_keys(&self) -> bool {
        self.0.blocks_customer_keys
    }

    /// The codec for new objects.
    pub fn compression(&self) -> Result<Option<Codec>, RecordError> {
        codec(self.0.compression)
    }

    pub fn is_moving(&self) -> bool {
        MovePhase::of_number(self.0.move_phase) == MovePhase::Moving
    }

    /// Whether there are lifecycle rules.
    pub fn has_lifecycle(&self) -> bool {
        self.0.lifecycle.is_some()
    }

    pub fn lifecycle(&self) -> Result<Option<Lifecycle>, RecordError> {
        let Some(rules) = self.0.lifecycle.clone() else {
            return Ok(None);
        };
        let rules = lifecycle::wire::Rules::decode(rules).map_err(RecordError::new)?;
        Lifecycle::of_wire(rules).map(Some)
    }
}

fn codec(number: u32) -> Result<Option<Codec>, RecordError> {
    match number {
        0 => Ok(None),
        number => Codec::of_number(number).map(Some),
    }
}

fn rule_to_wire(rule: CorsRule) -> wire::CorsRule {
    wire::CorsRule {
        id: rule.id,
        origins: rule.origins,
        methods: rule.methods,
        headers: rule.headers,
        exposed: rule.exposed,
        max_age_seconds: rule.max_age_seconds,
    }
}

fn rule_of_wire(stored: wire::CorsRule) -> CorsRule {
    CorsRule {
        id: stored.id,
        origins: stored.origins,
        methods: stored.methods,
        headers: stored.headers,
        exposed: stored.exposed,
        max_age_seconds: stored.max_age_seconds,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::object::encryption::DefaultMethod;
    use crate::object::etag::hex;
    use crate::object::replication;
    use crate::object::tags::Tagged;

    fn objects(bytes: &Bytes) -> ObjectSettings {
        ObjectSettings::decode(bytes).unwrap()
    }

    #[test]
    fn move_phases_of_cluster_version_20_are_read_and_written_unchanged() {
        let phases = [MovePhase::Moving, MovePhase::Moved];
        let rows = Vec::from_iter(include_str!("golden/move_phases.hex").lines());
        assert_eq!(rows.len(), phases.len());
        for (move_phase, row) in phases.into_iter().zip(rows) {
            let settings = BucketSettings {
                move_phase,
                ..BucketSettings::default()
            };
            let bytes = settings.encode();
            assert_eq!(hex(&bytes), row);
            assert_eq!(BucketSettings::decode(&bytes).unwrap(), settings);
            assert_eq!(
                AccessSettings::decode(&bytes).unwrap().move_phase,
                move_phase
            );
            assert_eq!(objects(&bytes).is_moving(), move_phase == MovePhase::Moving);
        }
    }

    #[test]
    fn minio_actions_and_the_listener_flag_are_read_and_written_unchanged() {
        use crate::object::lifecycle::{BucketLifecycleRule, Expiration, Noncurrent};
        let rule = BucketLifecycleRule {
            enabled: true,
            expiration: Some(Expiration::Days(3)),
            all_versions: Some(true),
            marker_days: Some(4),
            noncurrent: Some(Noncurrent { days: 0, keep: 5 }),
            ..BucketLifecycleRule::default()
        };
        let settings = BucketSettings {
            lifecycle: Some(Lifecycle {
                rules: vec![rule],
                minimum_varies: false,
            }),
            had_listener: true,
            ..BucketSettings::default()
        };
        let bytes = settings.encode();
        assert_eq!(hex(&bytes), include_str!("golden/minio_actions.hex").trim());
        assert_eq!(BucketSettings::decode(&bytes).unwrap(), settings);
        assert!(AccessSettings::decode(&bytes).unwrap().has_listeners);
    }

    /// The format must never change.
    #[test]
    fn settings_encoding_is_stable() {
        assert_eq!(
            BucketSettings::decode(&[]).unwrap(),
            BucketSettings::default()
        );
        assert!(BucketSettings::default().encode().is_empty());
        let tags = Tags::new(Tagged::Bucket, vec![("a".into(), "1".into())]).unwrap();
        let rule = CorsRule {
            id: Some("r".into()),
            origins: vec!["*".into()],
            methods: vec!["GET".into(), "PUT".into()],
            headers: vec!["x".into()],
            exposed: vec!["y".into()],
            max_age_seconds: Some(5),
        };
        let settings = BucketSettings {
            tags,
            cors: vec![rule],
            ..BucketSettings::default()
        };
        insta::assert_snapshot!(hex(&settings.encode()), @"0a080a060a016112013112180a017212012a1a034745541a035055542201782a01793005");
        assert_eq!(
            BucketSettings::decode(&settings.encode()).unwrap(),
            settings
        );
        assert_eq!(objects(&settings.encode()), ObjectSettings::DEFAULT);
    }

    #[test]
    fn access_settings_encoding_is_stable() {
        let settings = BucketSettings {
            public_access_block: Some(PublicAccessBlock::ALL),
            no_ownership_controls: true,
            ..BucketSettings::default()
        };
        assert_eq!(hex(&settings.encode()), "48015001");
        assert_eq!(
            BucketSettings::decode(&settings.encode()).unwrap(),
            settings
        );
        let some = PublicAccessBlock {
            restrict_public_buckets: true,
            ..PublicAccessBlock::default()
        };
        for (block, bytes) in [
            (some, "b201027b7db80108"),
            (PublicAccessBlock::default(), "b201027b7db80100"),
        ] {
            let settings = BucketSettings {
                policy: Some("{}".to_owned()),
                public_access_block: Some(block),
                ..BucketSettings::default()
            };
            assert_eq!(hex(&settings.encode()), bytes);
            assert_eq!(
                BucketSettings::decode(&settings.encode()).unwrap(),
                settings
            );
            let access = AccessSettings::decode(&settings.encode()).unwrap();
            assert_eq!(access.policy, settings.policy);
            assert_eq!(access.public_access_block, Some(block));
        }
    }

    #[test]
    fn blocked_encryption_types_encoding_is_stable() {
        let settings = BucketSettings {
            blocks_customer_keys: Some(true),
            ..BucketSettings::default()
        };
        assert_eq!(hex(&settings.encode()), "e80101");
        assert!(objects(&settings.encode()).blocks_customer_keys());
    }

    #[test]
    fn access_logging_encoding_is_stable() {
        use crate::object::bucket_logging::LogKeys;
        for (keys, bytes) in [
            (LogKeys::Unsaid, "d201060a016c120170"),
            (LogKeys::Simple, "d201080a016c1201701801"),
            (LogKeys::ByEventTime, "d201080a016c1201701802"),
            (LogKeys::ByDeliveryTime, "d201080a016c1201701803"),
        ] {
            let logging = BucketLogging {
                target: "l".into(),
                prefix: "p".into(),
                keys,
            };
            let settings = BucketSettings {
                logging: Some(logging),
                ..BucketSettings::default()
            };
            let encoded = settings.encode();
            assert_eq!(hex(&encoded), bytes);
            assert_eq!(BucketSettings::decode(&encoded).unwrap(), settings);
            let access = AccessSettings::decode(&encoded).unwrap();
            assert_eq!(access.logging, settings.logging);
        }
    }

    #[test]
    fn notification_encoding_is_stable() {
        let rule = notification::NotificationRule {
            id: "r".into(),
            arn: "a".into(),
            events: vec!["e".into()],
            prefix: Some("p".into()),
            suffix: Some("s".into()),
            ..Default::default()
        };
        let settings = BucketSettings {
            notifications: vec![rule],
            ..BucketSettings::default()
        };
        let encoded = settings.encode();
        assert_eq!(
            hex(&encoded),
            "da01170a150a01721201611a01652201702a01733204826f6703"
        );
        assert_eq!(BucketSettings::decode(&encoded).unwrap(), settings);
        assert_eq!(
            notification::of_settings(&encoded).unwrap(),
            settings.notifications
        );
        assert_eq!(objects(&encoded), ObjectSettings::DEFAULT);
    }

    #[test]
    fn replication_encoding_is_stable() {
        let rule = replication::BucketReplicationRule {
            id: "r".into(),
            priority: 3,
            is_enabled: true,
            prefix: Some("p".into()),
            tags: vec![("k".into(), "v".into())],
            has_markers: true,
            has_existing: Some(false),
            arn: "a".into(),
            storage_class: Some("c".into()),
            store: Some("s".into()),
            ..replication::BucketReplicationRule::default()
        };
        let settings = BucketSettings {
            replication: Some(Replication {
                role: "o".into(),
                rules: vec![rule],
            }),
            ..BucketSettings::default()
        };
        let encoded = settings.encode();
        assert_eq!(
            hex(&encoded),
            "e2012c0a016f12270a0172100318012201702a080a060a016b120176300138004201614a01635204826f67035a0173"
        );
        assert_eq!(BucketSettings::decode(&encoded).unwrap(), settings);
        assert_eq!(
            Replication::of_settings(&encoded).unwrap(),
            settings.replication
        );
        assert_eq!(objects(&encoded), ObjectSettings::DEFAULT);
    }

    #[test]
    fn default_encryption_encoding_is_stable() {
        let settings = |method| BucketSettings {
            encryption: Some(BucketDefault {
                method,
                bucket_key: Some(true),
            }),
            ..BucketSettings::default()
        };
        let s3 = settings(DefaultMethod::S3);
        let kms = settings(DefaultMethod::Kms(Some("k".into())));
        assert_eq!(hex(&s3.encode()), "420408011801");
        assert_eq!(hex(&kms.encode()), "4207080212016b1801");
        for settings in [s3, kms] {
            let bytes = settings.encode();
            assert_eq!(
                objects(&bytes).encryption(),
                Ok(settings.encryption.clone())
            );
            assert_eq!(BucketSettings::decode(&bytes).unwrap(), settings);
        }
    }

    #[test]
    fn compression_encoding_is_stable() {
        for (codec, bytes) in [(Codec::Lz4, "a80101"), (Codec::Zstd, "a80102")] {
            let settings = BucketSettings {
                compression: Some(codec),
                ..BucketSettings::default()
            };
            let encoded = settings.encode();
            assert_eq!(hex(&encoded), bytes);
            assert_eq!(BucketSettings::decode(&encoded).unwrap(), settings);
            assert_eq!(objects(&encoded).compression(), Ok(Some(codec)));
            assert_eq!(objects(&encoded).encryption(), Ok(None));
        }
    }

    #[test]
    fn ownership_and_acl_encoding_is_stable() {
        let settings = BucketSettings {
            ownership: Some(Ownership::ObjectWriter),
            acl: Some(Acl::private("bob")),
            ..BucketSettings::default()
        };
        let bytes = settings.encode();
        assert_eq!(hex(&bytes), "c00103ca01090a0708052203626f62");
        assert_eq!(BucketSettings::decode(&bytes).unwrap(), settings);
        let access = AccessSettings::decode(&bytes).unwrap();
        assert_eq!(
            (access.ownership, access.acl),
            (settings.ownership, settings.acl)
        );
        assert_eq!(objects(&bytes), ObjectSettings::DEFAULT);
    }

    #[test]
    fn lifecycle_rule_encoding_is_stable() {
        use crate::object::lifecycle::{
            BucketLifecycleRule, Expiration, Filter, FilterForm, Noncurrent,
        };
        let rule = BucketLifecycleRule {
            id: "r".into(),
            enabled: false,
            filter: Filter {
                form: FilterForm::And,
                prefix: Some("p".into()),
                tags: vec![("a".into(), "b".into())],
                larger_than: Some(1),
                smaller_than: Some(300),
            },
            expiration: Some(Expiration::Days(3)),
            noncurrent: Some(Noncurrent { days: 4, keep: 5 }),
            abort_days: Some(6),
            ..BucketLifecycleRule::default()
        };
        let with = |form, expiration| BucketLifecycleRule {
            id: "s".into(),
            enabled: true,
            filter: Filter {
                form,
                ..Filter::default()
            },
            expiration: Some(expiration),
            ..BucketLifecycleRule::default()
        };
        let lifecycle = Lifecycle {
            rules: vec![
                rule,
                with(FilterForm::One, Expiration::Date(86_400_000)),
                with(FilterForm::Prefix, Expiration::Marker(true)),
            ],
            minimum_varies: true,
        };
        let settings = BucketSettings {
            lifecycle: Some(lifecycle),
            ..BucketSettings::default()
        };
        let bytes = settings.encode();
        insta::assert_snapshot!(hex(&bytes), @"a201360a1f0a0172100118012201702a060a0161120162300138ac0240035804600568060a080a01734880b899290a070a0173180250011001");
        assert_eq!(BucketSettings::decode(&bytes).unwrap(), settings);
        assert_eq!(objects(&bytes).lifecycle(), Ok(settings.lifecycle));
        assert!(objects(&bytes).has_lifecycle());
        let others = BucketSettings::default().encode();
        assert_eq!(objects(&others), ObjectSettings::DEFAULT);
    }
}
