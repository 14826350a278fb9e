//! Authentication and authorization rules.

pub mod access_key {
    pub use minikv_model::auth::access_key::{AccessKey, KeyLookup, KeyStore, beginning, find};

    #[deprecated(note = "use `KeyLookup`")]
    pub use self::KeyLookup as Keys;
}

pub mod acl {
    pub use minikv_model::auth::acl::{Granted, asks_object, granted, other_owner};
}

pub mod action {
    pub use minikv_model::auth::action::{Action, ActionScope};

    #[deprecated(note = "use `ActionScope`")]
    pub use self::ActionScope as Scope;
}

pub mod anonymous {
    pub use minikv_model::auth::anonymous::admit;
}

pub mod authenticate {
    pub use minikv_model::auth::authenticate::{
        AuthError, ExpectedScope, MAX_SKEW, Payload, Proof, RequestHead, UNSIGNED_ALLOWED,
        authenticate_form,
    };

    pub use crate::release_0_4::auth::{authenticate, authenticate_whole, authenticate_with_body};

    #[deprecated(note = "use `ExpectedScope`")]
    pub use self::ExpectedScope as Expected;
    #[deprecated(note = "use `RequestHead`")]
    pub use self::RequestHead as Head;
}

pub mod basic {
    pub use minikv_model::auth::basic::{authenticate, check, of_headers};
}

pub mod bearer {
    pub use minikv_model::auth::bearer::{
        Audience, Jwt, authenticate, claimed_key, make, of_headers,
    };
}

pub mod body_key {
    pub use minikv_model::auth::body_key::{BodyKey, Derivation};
}

pub mod caller {
    pub use minikv_model::auth::caller::{
        CallParams, Caller, ClientAddress, Override, RequestFacts, SignatureInfo, Transport,
    };

    #[deprecated(note = "use `CallParams`")]
    pub type Said = CallParams;
    #[deprecated(note = "use `SignatureInfo`")]
    pub type Signature = SignatureInfo;
}

pub mod canonical {
    pub use minikv_model::auth::canonical::{
        BadUri, CanonicalRequest, decode, encode, encode_into, path, query, query_by_name,
        query_pairs,
    };
}

pub mod claim {
    pub use minikv_model::auth::claim::{
        ClaimError, V4Claim, Version, claimed_key, lasting_key, read, version,
    };

    #[deprecated(note = "use `V4Claim`")]
    pub type Claim = V4Claim;
}

pub mod condition_values {
    pub use minikv_model::auth::condition_values::{
        CallFacts, LOCATION, ObjectContext, UPLOAD_HEADERS, is_of_upload,
    };
}

pub mod external_name {
    pub use minikv_model::auth::external_name::{
        MAX_NAME_BYTES, canonical, join, normalize_dn, provider_of, subject_of,
    };
}

pub mod member {
    pub use minikv_model::auth::member::{AttachedPolicy, DirectoryUser, UserProfile};

    #[deprecated(note = "use `AttachedPolicy`")]
    pub type Attached = AttachedPolicy;
    #[deprecated(note = "use `DirectoryUser`")]
    pub type Member = DirectoryUser;
}

pub mod permit {
    pub use minikv_model::auth::permit::{
        AccessTarget, Action, BucketRules, Decision, Denied, REFUSED_ACTION, REFUSED_BECAUSE,
        Reason, decide, note_refusal, permit,
    };

    #[deprecated(note = "use `AccessTarget`")]
    pub use self::AccessTarget as Target;
}

pub mod policy {
    pub use minikv_model::auth::policy::{
        ConditionValues, Dialect, LONGEST, NoConditionValues, Policy, PolicyCaller, PolicyError,
        PolicyKind, PolicyQuery, PolicyVerdict, Resource,
    };

    #[deprecated(note = "use `ConditionValues`")]
    pub use self::ConditionValues as Facts;
    #[deprecated(note = "use `NoConditionValues`")]
    pub use self::NoConditionValues as NoFacts;
    #[deprecated(note = "use `PolicyCaller`")]
    pub use self::PolicyCaller as Who;
    #[deprecated(note = "use `PolicyKind`")]
    pub use self::PolicyKind as Kind;
    #[deprecated(note = "use `PolicyQuery`")]
    pub use self::PolicyQuery as Question;
    #[deprecated(note = "use `PolicyVerdict`")]
    pub use self::PolicyVerdict as Verdict;

    pub mod builtin {
        pub use minikv_model::auth::policy::builtin::{
            ALL, ALSO_IN_MINIO, Builtin, find, imported_name,
        };
    }

    pub mod keys {
        pub use minikv_model::auth::policy::keys::{ConditionKeySource, KEYS, is_claim};

        #[deprecated(note = "use `ConditionKeySource`")]
        pub use self::ConditionKeySource as Source;
    }
}

pub mod post_policy {
    pub use minikv_model::auth::post_policy::{Length, PostPolicy, PostPolicyError};

    #[deprecated(note = "use `PostPolicyError`")]
    pub use self::PostPolicyError as PolicyError;
    #[deprecated(note = "use `PostPolicy`")]
    pub type Policy = PostPolicy;
}

pub mod principal {
    pub use minikv_model::auth::principal::{
        DEFAULT_TENANT, Principal, PrincipalRole, account_number, owner_id,
    };

    #[deprecated(note = "use `PrincipalRole`")]
    pub use self::PrincipalRole as Role;
}

pub mod public_access {
    pub use minikv_model::auth::public_access::PublicAccess;
}

pub mod request_buckets {
    pub use minikv_model::auth::request_buckets::{LoggedBucket, RequestBuckets};
}

pub mod session {
    pub use minikv_model::auth::session::{
        LONGEST_BODY, Session, SessionKey, TemporaryCredentials, TokenTooLarge, claimed_parent,
        draw_access_key, make, open,
    };

    #[deprecated(note = "use `TokenTooLarge`")]
    pub use self::TokenTooLarge as TooLarge;
    #[deprecated(note = "use `TemporaryCredentials`")]
    pub type Credentials = TemporaryCredentials;
}

pub mod signature_v2 {
    pub use minikv_model::auth::signature_v2::{
        Lifetime, V2Claim, V2RequestTarget, V2Signature, authenticate, authenticate_form, covers,
        read, resources, text,
    };

    #[deprecated(note = "use `V2RequestTarget`")]
    pub use self::V2RequestTarget as Target;
    #[deprecated(note = "use `V2Signature`")]
    pub use self::V2Signature as Signature;
    #[deprecated(note = "use `V2Claim`")]
    pub type Claim = V2Claim;
}

pub mod signature_v4 {
    pub use minikv_model::auth::signature_v4::{
        ALGORITHM, ChunkSigner, EMPTY_SHA256, MAX_EXPIRES, STREAMING_SIGNED,
        STREAMING_SIGNED_TRAILER, STREAMING_UNSIGNED_TRAILER, SignError, Signer, SigningKey,
        SigningScope, UNSIGNED_PAYLOAD, V4Signature,
    };

    #[deprecated(note = "use `V4Signature`")]
    pub use self::V4Signature as Signature;
    #[deprecated(note = "use `SigningScope`")]
    pub type Scope = SigningScope;
}

#[deprecated(note = "use `condition_values`")]
pub mod facts {
    pub use minikv_model::auth::condition_values::{
        CallFacts, LOCATION, ObjectContext, UPLOAD_HEADERS, is_of_upload,
    };

    #[deprecated(note = "use `ObjectContext`")]
    pub use self::ObjectContext as SaidTags;
}

#[deprecated(note = "use `request_buckets`")]
pub mod logged {
    pub use minikv_model::auth::request_buckets::{LoggedBucket, RequestBuckets};

    #[deprecated(note = "use `RequestBuckets`")]
    pub type FoundBuckets = RequestBuckets;
}
