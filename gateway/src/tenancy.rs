//! Users, keys, policies, usage and the audit trail.

pub mod audit {
    pub use minikv_service::tenancy::audit::{Audit, BUCKET, own_bucket};

    pub mod batch {
        pub use minikv_service::tenancy::audit::batch::{
            AuditBatchHeader, ChainLink, Name, Packed, Unreadable, lines, open,
        };

        #[deprecated(note = "use `AuditBatchHeader`")]
        pub type Head = AuditBatchHeader;
        #[deprecated(note = "use `ChainLink`")]
        pub type Link = ChainLink;
    }

    pub mod objects {
        pub use minikv_service::tenancy::audit::objects::{Backwards, page, put, read};
    }

    pub mod record {
        pub use minikv_service::tenancy::audit::record::{
            Affected, Identity, Lines, Parameters, Record, Traffic, cut, is_read,
        };
    }

    pub mod retention {
        pub use minikv_service::tenancy::audit::retention::AuditRetention;

        #[deprecated(note = "use `AuditRetention`")]
        pub type Keep = AuditRetention;
    }

    pub mod search {
        pub use minikv_service::tenancy::audit::search::{AuditRecords, MAX_LAST, Search, seen_by};

        #[deprecated(note = "use `AuditRecords`")]
        pub type Found = AuditRecords;
    }

    pub mod verify {
        pub use minikv_service::tenancy::audit::verify::Verified;
    }
}

pub mod bucket {
    pub use minikv_service::tenancy::bucket::BucketRef;
}

pub mod history {
    pub use minikv_service::tenancy::history::{
        History, HistoryScope, Point, STEP, Sample, StoredUsage,
    };

    #[deprecated(note = "use `HistoryScope`")]
    pub use self::HistoryScope as Whose;
    #[deprecated(note = "use `StoredUsage`")]
    pub use self::StoredUsage as Stored;
}

pub mod identity {
    pub use minikv_service::tenancy::identity::{Identities, NotConfirmed, SharedRing};

    pub mod access_keys {
        pub use minikv_service::tenancy::identity::access_keys::{
            CreatedKey, KeyChange, KeyScope, NewKey, check_key_labels,
        };

        #[deprecated(note = "use `CreatedKey`")]
        pub type MadeKey = CreatedKey;
    }

    pub mod change {
        pub use minikv_service::tenancy::identity::change::{ChangeError, StatusChange, UserRef};

        #[deprecated(note = "use `StatusChange`")]
        pub use self::StatusChange as Life;
    }

    pub mod groups {
        pub use minikv_service::tenancy::identity::groups::{GroupLine, GroupRef};
    }

    pub mod last_used {
        pub use minikv_service::tenancy::identity::last_used::LastUsed;
    }

    pub mod list {
        pub use minikv_service::tenancy::identity::list::{
            KeyLine, PolicyDocument, PolicyLine, TenantLine, UserLine,
        };
    }

    pub mod providers {
        pub use minikv_service::tenancy::identity::providers::{StoredProvider, no_provider};
    }

    pub mod rights {
        pub use minikv_service::tenancy::identity::rights::Rights;
    }

    pub mod rows {
        pub use minikv_service::tenancy::identity::rows::{
            ALL_TENANTS, Claims, External, Group, Key, PolicyRow, Provider, ROOT_USER,
            SESSION_PREFIX, User, access_key, encode, group, group_key, groups, is_session, key_of,
            keys, owner_of, policies, policy, policy_key, provider, provider_key, providers,
            sessions, user, user_key, users,
        };
    }

    pub mod sealed {
        pub use minikv_service::tenancy::identity::sealed::{SealError, Sealed};
    }

    pub mod sessions {
        pub use minikv_service::tenancy::identity::sessions::{NewSession, SessionError};
    }

    pub mod sign_in {
        pub use minikv_service::tenancy::identity::sign_in::{
            SessionLine, SignInPurpose, VerifiedIdentity,
        };
    }

    pub mod subject {
        pub use minikv_service::tenancy::identity::subject::{ExplainSubject, SubjectLookup};

        #[deprecated(note = "use `SubjectLookup`")]
        pub type Known = SubjectLookup;
        #[deprecated(note = "use `ExplainSubject`")]
        pub type Subject = ExplainSubject;
    }

    pub mod users {
        pub use minikv_service::tenancy::identity::users::NewUser;
    }
}

pub mod rates {
    pub use minikv_service::tenancy::rates::{RateLimited, RateLimits, Rates};

    #[deprecated(note = "use `RateLimited`")]
    pub use self::RateLimited as TooFast;
}

pub mod tenant {
    pub use minikv_service::tenancy::tenant::{
        TenantSettings, directory_name, is_system, own_name,
    };
}
