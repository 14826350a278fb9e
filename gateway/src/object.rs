//! Plans, checksums, encryption and metadata of objects.

pub mod acl {
    pub use minikv_model::object::acl::{
        Acl, Canned, Grant, Grantee, ObjectAcl, Owner, Ownership, Permission, RequestedAcl,
        TooManyGrants,
    };

    #[deprecated(note = "use `RequestedAcl`")]
    pub use self::RequestedAcl as Asked;
}

pub mod attributes {
    pub use minikv_model::object::attributes::{
        Attribute, AttributesError, ObjectPart, PartsPage, parse,
    };
}

pub mod bucket_logging {
    pub use minikv_model::object::bucket_logging::{BucketLogging, LogFile, LogKeys};
}

pub mod bucket_settings {
    pub use minikv_model::object::bucket_settings::{
        AccessSettings, BucketSettings, ObjectSettings,
    };
}

pub mod checksum {
    pub use minikv_model::object::checksum::{
        Algorithm, Checksum, ChecksumError, ChecksumKind, Claims, Digests, Hasher, Lane,
        RunningChecksum, hash_together, of_parts,
    };

    #[deprecated(note = "use `ChecksumKind`")]
    pub use self::ChecksumKind as Kind;
    #[deprecated(note = "use `RunningChecksum`")]
    pub use self::RunningChecksum as Running;
}

pub mod complete_plan {
    pub use minikv_model::object::complete_plan::{
        CompleteError, CompletePlan, ListedPart, MAX_PARTS, MIN_PART, StoredPart, WholeClaims,
        check_order, complete,
    };
}

pub mod compression {
    pub use minikv_model::object::compression::{
        BLOCK, BadBlock, Codec, CompressedStretch, Compression, Packer, Tables, Unpacker,
        is_worth_it,
    };

    #[deprecated(note = "use `CompressedStretch`")]
    pub type Stretch = CompressedStretch;
}

pub mod conditions {
    pub use minikv_model::object::conditions::{
        ConditionResult, EtagList, IfRange, ReadConditions,
    };

    #[deprecated(note = "use `ConditionResult`")]
    pub use self::ConditionResult as Verdict;
}

pub mod copy_plan {
    pub use minikv_model::object::copy_plan::{CopyError, Directive, record_of_copy, source_range};
}

pub mod cors {
    pub use minikv_model::object::cors::{
        CorsError, CorsRule, MAX_RULES, actual, asked_headers, check, preflight,
    };
}

pub mod dates {
    pub use minikv_model::object::dates::{
        amz_date, civil_date, dashed, http_date, parse_amz_date, parse_http_date, parse_rfc3339,
        rfc3339, write_log_date, write_rfc3339,
    };
}

pub mod encryption {
    pub use minikv_model::object::encryption::{
        BucketDefault, DefaultMethod, Encryption, EncryptionError, Guard, KmsGuard,
        RequestedEncryption, RequestedKms,
    };

    #[deprecated(note = "use `RequestedEncryption`")]
    pub use self::RequestedEncryption as Asked;
    #[deprecated(note = "use `RequestedKms`")]
    pub type AskedKms = RequestedKms;

    pub mod keys {
        pub use minikv_model::object::encryption::keys::{
            CustomerKey, CustomerKeyError, DataKey, GuardKey, KeyError, KeySalt, MasterKey,
            MasterKeyId, Wrapped,
        };
    }

    pub mod pieces {
        pub use minikv_model::object::encryption::pieces::{
            DecryptError, EncryptedStretch, Opener, PIECE, Sealer, TAG, plain_len, sealed_len,
        };

        #[deprecated(note = "use `EncryptedStretch`")]
        pub type Stretch = EncryptedStretch;
        #[deprecated(note = "use `DecryptError`")]
        pub type Unopened = DecryptError;
    }

    pub mod ring {
        pub use minikv_model::object::encryption::ring::{KeyRing, NamedKey, RingError};
    }
}

pub mod etag {
    pub use minikv_model::object::etag::{hex, multipart_etag, quoted, unhex, unquoted};
}

pub mod get_plan {
    pub use minikv_model::object::get_plan::{GetError, GetPlan, ReadSelection, RequestedRange};

    #[deprecated(note = "use `RequestedRange`")]
    pub use self::RequestedRange as AskedRange;
    #[deprecated(note = "use `ReadSelection`")]
    pub type Ask = ReadSelection;
}

pub mod labels {
    pub use minikv_model::object::labels::{LabelError, Labels, STANDARD};
}

pub mod lifecycle {
    pub use minikv_model::object::lifecycle::{
        BucketLifecycleRule, Expiration, Filter, FilterForm, Lifecycle, Noncurrent,
    };

    #[deprecated(note = "use `FilterForm`")]
    pub use self::FilterForm as Form;
    #[deprecated(note = "use `BucketLifecycleRule`")]
    pub type Rule = BucketLifecycleRule;

    pub mod check {
        pub use minikv_model::object::lifecycle::check::{
            Conditions, Draft, DraftAbort, DraftExpiration, DraftFilter, DraftNoncurrent,
            LifecycleError, check,
        };
    }

    pub mod due {
        pub use minikv_model::object::lifecycle::due::{
            DAY_MS, LifecycleCandidate, due_at, in_header,
        };

        #[deprecated(note = "use `LifecycleCandidate`")]
        pub use self::LifecycleCandidate as Subject;
    }
}

pub mod listing {
    pub use minikv_model::object::listing::{MAX_PAGE, Naming, PageSize};
}

pub mod lock {
    pub use minikv_model::object::lock::{
        LockError, default_retention, hold_name, mode_name, parse, parse_hold, parse_mode,
        retention,
    };
}

pub mod metadata {
    pub use minikv_model::object::metadata::{
        DEFAULT_TYPE, MAX_BYTES, MetadataError, UserMetadata, decode, encode,
    };
}

pub mod name {
    pub use minikv_model::object::name::{
        KV_BUCKET, MAX_KEY_BYTES, NameError, ObjectKey, check_bucket_name,
    };
}

pub mod nearest {
    pub use minikv_model::object::nearest::nearest;
}

pub mod notification {
    pub use minikv_model::object::notification::{
        NotificationRule, NotificationRuleError, check, is_target_name, of_settings, replacing,
    };

    #[deprecated(note = "use `NotificationRuleError`")]
    pub use self::NotificationRuleError as RuleError;
    #[deprecated(note = "use `NotificationRule`")]
    pub type Rule = NotificationRule;

    pub mod wire {
        pub use minikv_model::object::notification::wire::{Rule, Rules, Settings};
    }
}

pub mod origin {
    pub use minikv_model::object::origin::{Address, is_address};
}

pub mod public_access {
    pub use minikv_model::object::public_access::PublicAccessBlock;
}

pub mod put_plan {
    pub use minikv_model::object::put_plan::{BodyTooLarge, MAX_BODY, PutPlan};

    #[deprecated(note = "use `BodyTooLarge`")]
    pub use self::BodyTooLarge as TooLarge;
}

pub mod record {
    pub use minikv_model::object::record::{
        ContentHeaders, ListedRecord, ObjectRecord, PartRecord, RecordError, UploadRecord,
        header_text,
    };
}

pub mod redact {
    pub use minikv_model::object::redact::redact;
}

pub mod replica {
    pub use minikv_model::object::replica::{
        HEADER, NAME, ReplicaSource, is_replica, is_tagged_replica, without_mark, without_mark_tag,
    };

    #[deprecated(note = "use `ReplicaSource`")]
    pub use self::ReplicaSource as Origin;
}

pub mod replication {
    pub use minikv_model::object::replication::{
        BucketReplicationRule, Destination, Replication, ReplicationRuleError, check, rule_for,
    };

    #[deprecated(note = "use `ReplicationRuleError`")]
    pub use self::ReplicationRuleError as RuleError;
    #[deprecated(note = "use `BucketReplicationRule`")]
    pub type Rule = BucketReplicationRule;

    pub mod wire {
        pub use minikv_model::object::replication::wire::{Replication, Rule, Settings};
    }
}

pub mod requester {
    pub use minikv_model::object::requester::{Requester, WriteMethod};
}

pub mod s3_event {
    pub use minikv_model::object::s3_event::{EventName, KeyForm, S3Event, is_event};
}

pub mod span {
    pub use minikv_model::object::span::{parse, text};
}

pub mod tags {
    pub use minikv_model::object::tags::{TagError, Tagged, Tags};
}

pub mod text {
    pub use minikv_model::object::text::{Syntax, TextError, read};
}

pub mod token {
    pub use minikv_model::object::token::{ListingScope, TokenKey};

    #[deprecated(note = "use `ListingScope`")]
    pub use self::ListingScope as Listing;
}

pub mod website {
    pub use minikv_model::object::website::{PageUrl, Website, WebsiteRedirect, WebsiteRule};
}
