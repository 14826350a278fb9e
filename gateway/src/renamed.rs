//! The released names of renamed modules and types. They keep programs that use them compiling.
//!
//! Each module here re-exports the current module and adds the old names. Enums, traits, tuple
//! structs and generic types are re-exported, because a type alias cannot replace them everywhere.
#![allow(
    deprecated,
    clippy::useless_attribute,
    reason = "these items refer to each other"
)]

pub mod auth {
    pub use minikv_model::auth::*;
    pub mod access_key {
        #[deprecated(note = "use `KeyLookup`")]
        pub use self::KeyLookup as Keys;
        pub use minikv_model::auth::access_key::*;
    }
    pub mod action {
        #[deprecated(note = "use `ActionScope`")]
        pub use self::ActionScope as Scope;
        pub use minikv_model::auth::action::*;
    }
    pub mod authenticate {
        #[deprecated(note = "use `ExpectedScope`")]
        pub use self::ExpectedScope as Expected;
        #[deprecated(note = "use `RequestHead`")]
        pub use self::RequestHead as Head;
        pub use minikv_model::auth::authenticate::*;
    }
    pub mod caller {
        pub use minikv_model::auth::caller::*;
        #[deprecated(note = "use `CallParams`")]
        pub type Said = CallParams;
        #[deprecated(note = "use `SignatureInfo`")]
        pub type Signature = SignatureInfo;
    }
    pub mod claim {
        pub use minikv_model::auth::claim::*;
        #[deprecated(note = "use `V4Claim`")]
        pub type Claim = V4Claim;
    }
    #[deprecated(note = "use `condition_values`")]
    pub mod facts {
        #[deprecated(note = "use `ObjectContext`")]
        pub use self::ObjectContext as SaidTags;
        pub use minikv_model::auth::condition_values::*;
    }
    #[deprecated(note = "use `request_buckets`")]
    pub mod logged {
        pub use minikv_model::auth::request_buckets::*;
        #[deprecated(note = "use `RequestBuckets`")]
        pub type FoundBuckets = RequestBuckets;
    }
    pub mod member {
        pub use minikv_model::auth::member::*;
        #[deprecated(note = "use `AttachedPolicy`")]
        pub type Attached = AttachedPolicy;
        #[deprecated(note = "use `DirectoryUser`")]
        pub type Member = DirectoryUser;
    }
    pub mod permit {
        #[deprecated(note = "use `AccessTarget`")]
        pub use self::AccessTarget as Target;
        pub use minikv_model::auth::permit::*;
    }
    pub mod policy {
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
        pub use minikv_model::auth::policy::*;
        pub mod keys {
            #[deprecated(note = "use `ConditionKeySource`")]
            pub use self::ConditionKeySource as Source;
            pub use minikv_model::auth::policy::keys::*;
        }
    }
    pub mod post_policy {
        pub use minikv_model::auth::post_policy::*;
        #[deprecated(note = "use `PostPolicy`")]
        pub type Policy = PostPolicy;
        #[deprecated(note = "use `PostPolicyError`")]
        pub use self::PostPolicyError as PolicyError;
    }
    pub mod principal {
        #[deprecated(note = "use `PrincipalRole`")]
        pub use self::PrincipalRole as Role;
        pub use minikv_model::auth::principal::*;
    }
    pub mod session {
        pub use minikv_model::auth::session::*;
        #[deprecated(note = "use `TemporaryCredentials`")]
        pub type Credentials = TemporaryCredentials;
        #[deprecated(note = "use `TokenTooLarge`")]
        pub use self::TokenTooLarge as TooLarge;
    }
    pub mod signature_v2 {
        pub use minikv_model::auth::signature_v2::*;
        #[deprecated(note = "use `V2Claim`")]
        pub type Claim = V2Claim;
        #[deprecated(note = "use `V2RequestTarget`")]
        pub use self::V2RequestTarget as Target;
        #[deprecated(note = "use `V2Signature`")]
        pub use self::V2Signature as Signature;
    }
    pub mod signature_v4 {
        pub use minikv_model::auth::signature_v4::*;
        #[deprecated(note = "use `SigningScope`")]
        pub type Scope = SigningScope;
        #[deprecated(note = "use `V4Signature`")]
        pub use self::V4Signature as Signature;
    }
}

pub mod cli {
    pub use minikv_cli::*;
    pub mod client {
        pub use minikv_cli::client::*;
        #[deprecated(note = "use `ClientCall`")]
        pub type Call = ClientCall;
        #[deprecated(note = "use `CliClient`")]
        pub type Client = CliClient;
        pub mod body {
            #[deprecated(note = "use `CallBody`")]
            pub use self::CallBody as Content;
            pub use minikv_cli::client::body::*;
            #[deprecated(note = "use `ProgressCallback`")]
            pub type Progress = ProgressCallback;
        }
    }
    #[deprecated(note = "use `connection`")]
    pub mod target {
        pub use minikv_cli::connection::*;
        #[deprecated(note = "use `ClientCredentials`")]
        pub type Keys = ClientCredentials;
        #[deprecated(note = "use `ServerConnection`")]
        pub type Target = ServerConnection;
        #[deprecated(note = "use `ConnectionArgs`")]
        pub type TargetArgs = ConnectionArgs;
    }
}

pub mod config {
    pub use minikv_model::config::*;
    #[deprecated(note = "use `LoadedConfig`")]
    pub type Loaded = LoadedConfig;
    #[deprecated(note = "use `IpNetwork`")]
    pub type Network = IpNetwork;
    #[deprecated(note = "use `ServerRole`")]
    pub use self::ServerRole as Role;
    #[deprecated(note = "use `SettingOrigin`")]
    pub use self::SettingOrigin as Origin;
    #[deprecated(note = "use `StoreConfig`")]
    pub type Store = StoreConfig;
    pub mod client_snippets {
        #[deprecated(note = "use `SnippetClient`")]
        pub use self::SnippetClient as Client;
        pub use minikv_model::config::client_snippets::*;
    }
    pub mod environment {
        #[deprecated(note = "use `SettingOrigin`")]
        pub use self::SettingOrigin as Origin;
        pub use minikv_model::config::environment::*;
    }
    pub mod minio {
        pub use minikv_model::config::minio::*;
        #[deprecated(note = "use `MinioSettings`")]
        pub type Found = MinioSettings;
        #[deprecated(note = "use `NativeSettingKeys`")]
        pub type Ours = NativeSettingKeys;
        pub mod table {
            pub use minikv_model::config::minio::table::*;
            #[deprecated(note = "use `MinioVariable`")]
            pub type Row = MinioVariable;
        }
    }
    pub mod network {
        pub use minikv_model::config::network::*;
        #[deprecated(note = "use `IpNetwork`")]
        pub type Network = IpNetwork;
    }
    pub mod sources {
        pub use minikv_model::config::sources::*;
        #[deprecated(note = "use `ConfigArguments`")]
        pub type Given = ConfigArguments;
        #[deprecated(note = "use `LoadedConfig`")]
        pub type Loaded = LoadedConfig;
    }
    pub mod value {
        #[deprecated(note = "use `ServerRole`")]
        pub use self::ServerRole as Role;
        pub use minikv_model::config::value::*;
    }
}

pub mod http {
    pub use minikv_admin::http::*;
    #[deprecated(note = "use `status`")]
    pub mod admin {
        pub use minikv_admin::http::status::*;
        #[deprecated(note = "use `GroupStatusLine`")]
        pub type Group = GroupStatusLine;
    }
    pub mod buckets {
        pub use minikv_admin::http::buckets::*;
        #[deprecated(note = "use `BucketChange`")]
        pub type Change = BucketChange;
    }
    pub mod console {
        pub use minikv_admin::http::console::*;
        pub mod session {
            #[deprecated(note = "use `ClaimedAccessKey`")]
            pub use self::ClaimedAccessKey as Claimed;
            pub use minikv_admin::http::console::session::*;
            #[deprecated(note = "use `SignInCredentials`")]
            pub type Credentials = SignInCredentials;
        }
    }
    pub mod gateways {
        #[deprecated(note = "use `GatewayTokenError`")]
        pub use self::GatewayTokenError as NotDone;
        #[deprecated(note = "use `GatewayTokenService`")]
        pub use self::GatewayTokenService as GatewayDesk;
        pub use minikv_admin::http::gateways::*;
    }
    pub mod identity {
        pub use minikv_admin::http::identity::*;
        #[deprecated(note = "use `AdminContext`")]
        pub type By = AdminContext;
    }
    pub mod kv {
        pub use minikv_admin::http::kv::*;
        #[deprecated(note = "use `KvCaller`")]
        pub type Asker = KvCaller;
        #[deprecated(note = "use `KvHttpCall`")]
        pub type Call = KvHttpCall;
        #[deprecated(note = "use `KvErrorResponse`")]
        pub type Refusal = KvErrorResponse;
        #[deprecated(note = "use `anonymous_port`")]
        pub mod alias {
            pub use minikv_admin::http::kv::anonymous_port::*;
        }
        #[deprecated(note = "use `call_record`")]
        pub mod told {
            pub use minikv_admin::http::kv::call_record::*;
            #[deprecated(note = "use `KvCallRecord`")]
            pub type Told = KvCallRecord;
            #[deprecated(note = "use `KvKeyRecord`")]
            pub type Touched = KvKeyRecord;
        }
    }
    pub mod quotas {
        pub use minikv_admin::http::quotas::*;
        #[deprecated(note = "use `QuotaChange`")]
        pub type Change = QuotaChange;
    }
    pub mod recover {
        pub use minikv_admin::http::recover::*;
        #[deprecated(note = "use `GroupToRecover`")]
        pub type Group = GroupToRecover;
        #[deprecated(note = "use `RecoveryQuery`")]
        pub type Asked = RecoveryQuery;
    }
    pub mod sites {
        pub use minikv_admin::http::sites::*;
        #[deprecated(note = "use `DeleteSiteQuery`")]
        pub type Deleting = DeleteSiteQuery;
    }
    pub mod targets {
        pub use minikv_admin::http::targets::*;
        #[deprecated(note = "use `DeleteTargetQuery`")]
        pub type Deleting = DeleteTargetQuery;
    }
    #[deprecated(note = "use `maintenance`")]
    pub mod upkeep {
        pub use minikv_admin::http::maintenance::*;
    }
}

pub mod kv {
    #[deprecated(note = "use `CurrentKeyState`")]
    pub use self::CurrentKeyState as Current;
    #[deprecated(note = "use `KvMutation`")]
    pub use self::KvMutation as Change;
    pub use minikv_service::kv::*;
    #[deprecated(note = "use `KvTransactionError`")]
    pub type Failed = KvTransactionError;
    #[deprecated(note = "use `KvValue`")]
    pub type Found = KvValue;
    #[deprecated(note = "use `KvMetadata`")]
    pub type Head = KvMetadata;
    #[deprecated(note = "use `KvItem`")]
    pub type Item = KvItem;
    #[deprecated(note = "use `KvWriteResult`")]
    pub type Outcome = KvWriteResult;
    #[deprecated(note = "use `KvCallError`")]
    pub type Refused = KvCallError;
    #[deprecated(note = "use `WritePrecondition`")]
    pub use self::WritePrecondition as Replaces;
    #[deprecated(note = "use `GetManyError`")]
    pub type Unread = GetManyError;
    #[deprecated(note = "use `KvErrorKind`")]
    pub use self::KvErrorKind as Why;
}

pub mod object {
    pub use minikv_model::object::*;
    pub mod acl {
        #[deprecated(note = "use `RequestedAcl`")]
        pub use self::RequestedAcl as Asked;
        pub use minikv_model::object::acl::*;
    }
    pub mod checksum {
        #[deprecated(note = "use `ChecksumKind`")]
        pub use self::ChecksumKind as Kind;
        #[deprecated(note = "use `RunningChecksum`")]
        pub use self::RunningChecksum as Running;
        pub use minikv_model::object::checksum::*;
    }
    pub mod compression {
        pub use minikv_model::object::compression::*;
        #[deprecated(note = "use `CompressedStretch`")]
        pub type Stretch = CompressedStretch;
    }
    pub mod conditions {
        #[deprecated(note = "use `ConditionResult`")]
        pub use self::ConditionResult as Verdict;
        pub use minikv_model::object::conditions::*;
    }
    pub mod encryption {
        #[deprecated(note = "use `RequestedEncryption`")]
        pub use self::RequestedEncryption as Asked;
        pub use minikv_model::object::encryption::*;
        #[deprecated(note = "use `RequestedKms`")]
        pub type AskedKms = RequestedKms;
        pub mod pieces {
            pub use minikv_model::object::encryption::pieces::*;
            #[deprecated(note = "use `EncryptedStretch`")]
            pub type Stretch = EncryptedStretch;
            #[deprecated(note = "use `DecryptError`")]
            pub type Unopened = DecryptError;
        }
    }
    pub mod get_plan {
        pub use minikv_model::object::get_plan::*;
        #[deprecated(note = "use `ReadSelection`")]
        pub type Ask = ReadSelection;
        #[deprecated(note = "use `RequestedRange`")]
        pub use self::RequestedRange as AskedRange;
    }
    pub mod lifecycle {
        #[deprecated(note = "use `FilterForm`")]
        pub use self::FilterForm as Form;
        pub use minikv_model::object::lifecycle::*;
        #[deprecated(note = "use `BucketLifecycleRule`")]
        pub type Rule = BucketLifecycleRule;
        pub mod due {
            #[deprecated(note = "use `LifecycleCandidate`")]
            pub use self::LifecycleCandidate as Subject;
            pub use minikv_model::object::lifecycle::due::*;
        }
    }
    pub mod notification {
        pub use minikv_model::object::notification::*;
        #[deprecated(note = "use `NotificationRule`")]
        pub type Rule = NotificationRule;
        #[deprecated(note = "use `NotificationRuleError`")]
        pub use self::NotificationRuleError as RuleError;
    }
    pub mod put_plan {
        #[deprecated(note = "use `BodyTooLarge`")]
        pub use self::BodyTooLarge as TooLarge;
        pub use minikv_model::object::put_plan::*;
    }
    pub mod replica {
        #[deprecated(note = "use `ReplicaSource`")]
        pub use self::ReplicaSource as Origin;
        pub use minikv_model::object::replica::*;
    }
    pub mod replication {
        pub use minikv_model::object::replication::*;
        #[deprecated(note = "use `BucketReplicationRule`")]
        pub type Rule = BucketReplicationRule;
        #[deprecated(note = "use `ReplicationRuleError`")]
        pub use self::ReplicationRuleError as RuleError;
    }
    pub mod token {
        #[deprecated(note = "use `ListingScope`")]
        pub use self::ListingScope as Listing;
        pub use minikv_model::object::token::*;
    }
}

pub mod ops {
    #[deprecated(note = "use `ExplainQuery`")]
    pub use self::ExplainQuery as Asked;
    #[deprecated(note = "use `QuotaSubject`")]
    pub use self::QuotaSubject as Quotaed;
    #[deprecated(note = "use `RangeStart`")]
    pub use self::RangeStart as Begin;
    #[deprecated(note = "use `TransactItem`")]
    pub use self::TransactItem as Item;
    #[deprecated(note = "use `UnboundedResponse`")]
    pub use self::UnboundedResponse as Endless;
    pub use minikv_service::ops::*;
    pub mod replication {
        pub use minikv_service::ops::replication::*;
        #[deprecated(note = "use `ReplicationReply`")]
        pub type Configured = ReplicationReply;
    }
}

pub mod outbound {
    pub use minikv_service::outbound::*;
    pub mod client {
        pub use minikv_service::outbound::client::*;
        #[deprecated(note = "use `OutboundClient`")]
        pub type Client = OutboundClient;
    }
    #[deprecated(note = "use `delivery_queue`")]
    pub mod lane {
        pub use minikv_service::outbound::delivery_queue::*;
        #[deprecated(note = "use `DeliveryCounts`")]
        pub type Counts = DeliveryCounts;
        #[deprecated(note = "use `DeliveryQueue`")]
        pub type Lane = DeliveryQueue;
    }
    pub mod progress {
        pub use minikv_service::outbound::progress::*;
        #[deprecated(note = "use `DeliveryProgress`")]
        pub type Progress = DeliveryProgress;
        #[deprecated(note = "use `DeliveryStatus`")]
        pub type Told = DeliveryStatus;
    }
    pub mod store {
        pub use minikv_service::outbound::store::*;
        #[deprecated(note = "use `StoreResponse`")]
        pub type Answer = StoreResponse;
        #[deprecated(note = "use `StoreRequest`")]
        pub type Ask = StoreRequest;
        #[deprecated(note = "use `StoreCredentials`")]
        pub type Credentials = StoreCredentials;
        #[deprecated(note = "use `RemoteStore`")]
        pub type Store = RemoteStore;
    }
}

pub mod s3 {
    pub use minikv_s3::*;
    pub mod audited {
        pub use minikv_s3::audited::*;
        #[deprecated(note = "use `RequestSummary`")]
        pub type Asked = RequestSummary;
        #[deprecated(note = "use `ChangedKey`")]
        pub type Changed = ChangedKey;
        #[deprecated(note = "use `FinishedRequest`")]
        pub type Ended = FinishedRequest;
        #[deprecated(note = "use `AuditedCaller`")]
        pub type Who = AuditedCaller;
    }
    pub mod form_body {
        pub use minikv_s3::form_body::*;
        #[deprecated(note = "use `MultipartForm`")]
        pub type Form = MultipartForm;
    }
    #[deprecated(note = "use `access_log_format`")]
    pub mod log_line {
        #[deprecated(note = "use `AccessLogLine`")]
        pub use self::AccessLogLine as Line;
        #[deprecated(note = "use `LoggedRequestHead`")]
        pub use self::LoggedRequestHead as Head;
        pub use minikv_s3::access_log_format::*;
        #[deprecated(note = "use `TlsParameters`")]
        pub type Secured = TlsParameters;
    }
    pub mod minio_admin {
        pub use minikv_s3::minio_admin::*;
        #[deprecated(note = "use `encrypted_body`")]
        pub mod sealed {
            pub use minikv_s3::minio_admin::encrypted_body::*;
        }
    }
    pub mod route {
        #[deprecated(note = "use `ResourceLevel`")]
        pub use self::ResourceLevel as Place;
        pub use minikv_s3::route::*;
    }
}

pub mod serve {
    pub use minikv_server::*;
    pub mod admission {
        #[deprecated(note = "use `AdmissionSlot`")]
        pub use self::AdmissionSlot as Place;
        #[deprecated(note = "use `RequestLimiter`")]
        pub use self::RequestLimiter as Admission;
        pub use minikv_server::admission::*;
    }
    pub mod body {
        #[deprecated(note = "use `GuardedBody`")]
        pub use self::GuardedBody as Held;
        pub use minikv_server::body::*;
    }
    pub mod cluster {
        pub use minikv_server::cluster::*;
        #[deprecated(note = "use `join_handler`")]
        pub mod desk {
            pub use minikv_server::cluster::join_handler::*;
            #[deprecated(note = "use `JoinHandler`")]
            pub type Desk = JoinHandler;
            #[deprecated(note = "use `JoinHandlerError`")]
            pub use self::JoinHandlerError as DeskError;
        }
        pub mod initial {
            #[deprecated(note = "use `BootstrapDecision`")]
            pub use self::BootstrapDecision as Met;
            #[deprecated(note = "use `InitialNodeState`")]
            pub use self::InitialNodeState as Said;
            pub use minikv_server::cluster::initial::*;
        }
        pub mod membership {
            pub use minikv_server::cluster::membership::*;
            #[deprecated(note = "use `ClusterMember`")]
            pub type Member = ClusterMember;
        }
        #[deprecated(note = "use `keyring_sync`")]
        pub mod ring {
            pub use minikv_server::cluster::keyring_sync::*;
        }
        pub mod token {
            #[deprecated(note = "use `JoinRole`")]
            pub use self::JoinRole as Admits;
            pub use minikv_server::cluster::token::*;
        }
    }
    #[deprecated(note = "use `lock_holder`")]
    pub mod holder {
        pub use minikv_server::lock_holder::*;
    }
    pub mod listener {
        pub use minikv_server::listener::*;
        #[deprecated(note = "use `ConnectionSlots`")]
        pub type Crowd = ConnectionSlots;
    }
    #[deprecated(note = "use `offline`")]
    pub mod stopped {
        pub use minikv_server::offline::*;
        #[deprecated(note = "use `OfflineServer`")]
        pub type Stopped = OfflineServer;
        #[deprecated(note = "use `OfflineServerError`")]
        pub use self::OfflineServerError as StoppedError;
    }
    pub mod tls {
        pub use minikv_server::tls::*;
        pub mod renew {
            #[deprecated(note = "use `CertificateSource`")]
            pub use self::CertificateSource as Source;
            pub use minikv_server::tls::renew::*;
            #[deprecated(note = "use `WatchedCertificate`")]
            pub type Watched = WatchedCertificate;
        }
    }
    pub mod users {
        pub use minikv_server::users::*;
        pub mod known {
            pub use minikv_server::users::known::*;
            #[deprecated(note = "use `KnownUser`")]
            pub type Known = KnownUser;
        }
        pub mod lost {
            pub use minikv_server::users::lost::*;
            #[deprecated(note = "use `OrphanedBuckets`")]
            pub type Lost = OrphanedBuckets;
        }
    }
    #[deprecated(note = "use `atomic_file`")]
    pub mod whole_file {
        pub use minikv_server::atomic_file::*;
    }
}

pub mod store {
    #[deprecated(note = "use `ContentBytes`")]
    pub use self::ContentBytes as Content;
    #[deprecated(note = "use `KeyCondition`")]
    pub use self::KeyCondition as Must;
    #[deprecated(note = "use `TransactChange`")]
    pub use self::TransactChange as Change;
    pub use minikv_service::store::*;
    #[deprecated(note = "use `UploadPartList`")]
    pub type Parts = UploadPartList;
    #[deprecated(note = "use `QuotaAmount`")]
    pub type Room = QuotaAmount;
    #[deprecated(note = "use `GatewayStore`")]
    pub type Store = GatewayStore;
    #[deprecated(note = "use `StoredBytes`")]
    pub use self::StoredBytes as Stored;
    #[deprecated(note = "use `StoredBody`")]
    pub type Taken = StoredBody;
    pub mod lifecycle {
        pub use minikv_service::store::lifecycle::*;
        #[deprecated(note = "use `LifecycleEvaluator`")]
        pub type Calendar = LifecycleEvaluator;
    }
    pub mod payload {
        #[deprecated(note = "use `PayloadSource`")]
        pub use self::PayloadSource as Source;
        pub use minikv_service::store::payload::*;
    }
}

pub mod tenancy {
    pub use minikv_service::tenancy::*;
    pub mod audit {
        pub use minikv_service::tenancy::audit::*;
        pub mod batch {
            pub use minikv_service::tenancy::audit::batch::*;
            #[deprecated(note = "use `AuditBatchHeader`")]
            pub type Head = AuditBatchHeader;
            #[deprecated(note = "use `ChainLink`")]
            pub type Link = ChainLink;
        }
        pub mod retention {
            pub use minikv_service::tenancy::audit::retention::*;
            #[deprecated(note = "use `AuditRetention`")]
            pub type Keep = AuditRetention;
        }
        pub mod search {
            pub use minikv_service::tenancy::audit::search::*;
            #[deprecated(note = "use `AuditRecords`")]
            pub type Found = AuditRecords;
        }
    }
    pub mod history {
        #[deprecated(note = "use `HistoryScope`")]
        pub use self::HistoryScope as Whose;
        #[deprecated(note = "use `StoredUsage`")]
        pub use self::StoredUsage as Stored;
        pub use minikv_service::tenancy::history::*;
    }
    pub mod identity {
        pub use minikv_service::tenancy::identity::*;
        pub mod access_keys {
            pub use minikv_service::tenancy::identity::access_keys::*;
            #[deprecated(note = "use `CreatedKey`")]
            pub type MadeKey = CreatedKey;
        }
        pub mod change {
            #[deprecated(note = "use `StatusChange`")]
            pub use self::StatusChange as Life;
            pub use minikv_service::tenancy::identity::change::*;
        }
        pub mod subject {
            pub use minikv_service::tenancy::identity::subject::*;
            #[deprecated(note = "use `SubjectLookup`")]
            pub type Known = SubjectLookup;
            #[deprecated(note = "use `ExplainSubject`")]
            pub type Subject = ExplainSubject;
        }
    }
    pub mod rates {
        #[deprecated(note = "use `RateLimited`")]
        pub use self::RateLimited as TooFast;
        pub use minikv_service::tenancy::rates::*;
    }
}

pub mod trace {
    pub use minikv_service::trace::*;
    #[deprecated(note = "use `ExportCounts`")]
    pub type Counts = ExportCounts;
    #[deprecated(note = "use `RequestRecord`")]
    pub type Handled = RequestRecord;
    #[deprecated(note = "use `RecentCoverage`")]
    pub type Memory = RecentCoverage;
    #[deprecated(note = "use `BucketKeyResolver`")]
    pub type Named = BucketKeyResolver;
}
