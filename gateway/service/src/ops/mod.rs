//! S3 operations, one per file. Each follows the same steps: authorize, plan, stage, commit, reply.
//!
//! Operations are typed and independent of HTTP and XML, which `s3/` translates. A simulated client
//! or another front end calls these functions directly.

mod abort_multipart_upload;
pub mod access_logs;
mod authorize;
mod batch;
#[cfg(test)]
mod batch_tests;
mod bucket_acl;
mod bucket_logging;
mod bucket_policy;
pub mod bucket_settings;
pub mod bucket_snapshots;
pub mod bucket_website;
mod check_deletable;
mod complete_multipart_upload;
#[cfg(test)]
mod confirmation_tests;
mod copy_object;
mod copy_source;
mod create_bucket;
mod create_multipart_upload;
mod default_bucket;
mod delete_bucket;
mod delete_object;
mod delete_objects;
#[cfg(test)]
mod dispatch_tests;
mod drain;
mod encryption;
mod error;
mod explain;
mod force_delete_bucket;
mod get_object;
mod get_object_attributes;
mod get_object_tagging;
mod head_bucket;
mod head_object;
mod imported;
pub mod lifecycle;
mod list_buckets;
mod list_details;
mod list_multipart_uploads;
mod list_object_versions;
mod list_objects;
mod list_parts;
#[cfg(test)]
mod lookup_count_tests;
pub mod missing_keys;
pub mod move_ledger;
mod new_object;
mod notification;
mod object_acl;
mod object_lock;
mod object_retention;
mod pacing;
mod plain_values;
pub mod point_in_time;
mod prepare_import;
mod public_access;
pub mod purge_tenant;
mod put_object;
mod put_object_tagging;
pub mod quotas;
mod range;
mod rate_limits;
mod reading;
mod remaining_ttl;
mod renew_object;
pub mod replication;
mod restore_object;
pub mod snapshot_schedule;
pub mod stored_secrets;
mod transact;
mod upload_part;
mod upload_part_copy;
mod usable_buckets;
mod version;
mod version_name;
mod watch_objects;
mod watch_values;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub use abort_multipart_upload::{AbortMultipartUpload, abort_multipart_upload};
use authorize::GuardedStore;
pub(crate) use authorize::receipts::{find_receipt, knows_version, reach_version};
pub(crate) use batch::{Batch, DirectoryError, PreparedGet};
pub use bucket_acl::{
    get_bucket_acl, get_ownership_controls, put_bucket_acl, put_ownership_controls,
};
pub use bucket_logging::{get_bucket_logging, put_bucket_logging};
pub use bucket_policy::{
    delete_bucket_policy, get_bucket_policy, get_bucket_policy_status, put_bucket_policy,
};
pub use bucket_settings::{
    BucketEncryption, change_bucket_tagging, cors_rules, get_bucket_compression, get_bucket_cors,
    get_bucket_encryption, get_bucket_tagging, get_public_access_block, put_bucket_compression,
    put_bucket_cors, put_bucket_encryption, put_bucket_tagging, put_bucket_versioning,
    put_public_access_block, settings_of,
};
pub use bucket_website::{
    delete_bucket_website, get_bucket_website, put_bucket_website, website_with_suspensions,
};
pub use check_deletable::{CheckPosition, check_deletable};
pub use complete_multipart_upload::{
    CompleteMultipartUpload, CompleteReply, complete_multipart_upload,
};
pub use copy_object::{CopyObject, CopyReply, copy_object};
pub use copy_source::CopySource;
pub use create_bucket::{CreateBucketCall, create_bucket};
pub use create_multipart_upload::{
    CreateMultipartUpload, CreateUploadReply, create_multipart_upload,
};
pub use default_bucket::{DefaultBucket, default_bucket, defaults_to_kv, private_default_bucket};
pub use delete_bucket::delete_bucket;
pub use delete_object::{DeleteObject, DeleteReply, delete_object};
pub use delete_objects::{DeleteObjects, DeleteOutcome, DeleteTarget, delete_objects};
pub use drain::drain_body;
pub use encryption::random_key;
pub use error::{Marker, Missing, OpError};
pub use explain::{ExplainQuery, Explained, explain};
pub use force_delete_bucket::{ForceDeleteStep, force_delete_bucket};
pub use get_object::{GetObject, GetReply, Validator, get_object, get_version};
pub use get_object_attributes::{GetObjectAttributes, ObjectAttributes, get_object_attributes};
pub use get_object_tagging::get_object_tagging;
pub use head_bucket::{allowed_actions, check, head_bucket};
pub use head_object::{ObjectHead, head_object, head_version};
pub use imported::{ImportFacts, VersionReply, VersionResult};
pub use lifecycle::{Abort, get_bucket_lifecycle, put_bucket_lifecycle};
pub use list_buckets::{BucketsPage, ListBuckets, bucket_page, list_bucket_names, list_buckets};
pub use list_details::ListedDetails;
pub use list_multipart_uploads::{ListUploads, UploadLine, UploadsReply, list_multipart_uploads};
pub use list_object_versions::{
    ListVersions, VersionLine, VersionsReply, list_object_versions, list_versions_with_imports,
};
pub use list_objects::{
    ListObjects, ObjectLine, ObjectsReply, Start, list_objects, list_objects_v2,
};
pub use list_parts::{ListParts, PartLine, PartsReply, list_parts};
use minikv_base::erased::Erased;
use minikv_model::auth::access_key::KeyStore;
use minikv_model::auth::principal::Principal;
use minikv_model::object::acl::Ownership;
use minikv_model::object::encryption::ring::KeyRing;
use minikv_model::object::token::TokenKey;
pub use notification::{get_bucket_notification, put_bucket_notification};
pub use object_acl::{get_object_acl, put_object_acl};
pub use object_lock::{get_object_lock_configuration, put_object_lock_configuration};
pub use object_retention::{
    get_object_legal_hold, get_object_retention, put_object_legal_hold, put_object_retention,
};
pub use pacing::public_owner;
use parking_lot::RwLock;
pub(crate) use plain_values::{PlainPut, PlainValues};
pub use prepare_import::prepare_import;
pub use public_access::{explain_public_access, public_access, public_bucket_page};
pub use put_object::{PutObject, PutReply, put_object};
pub use put_object_tagging::put_object_tagging;
pub use quotas::{
    LimitChange, Quota, QuotaSubject, change_quota, continued_tenant, find_account, get_quota,
    put_quota, tenant_ids, usage_of_tenants, usage_page, usage_sample,
};
pub use range::{MAX_VALUE_BYTES, RangeLine, RangeObjects, RangeReply, RangeStart, range_objects};
pub use rate_limits::{change_rate_limits, follow_rate_limits, rate_limits};
pub use reading::decode_version;
pub use remaining_ttl::{WithTtl, get_with_ttl, head_with_ttl};
pub use renew_object::{RenewObject, renew_object};
pub use replication::{
    LEADS_TO, STORE, delete_bucket_replication, get_bucket_replication, put_bucket_replication,
};
pub use restore_object::check_restore;
pub use transact::{
    KeyCheck, KeyMust, KeyWrite, MAX_ITEMS, Transact, TransactError, TransactItem, transact,
};
pub use upload_part::{PartReply, UploadPart, upload_part};
pub use upload_part_copy::{PartCopyReply, UploadPartCopy, upload_part_copy};
pub use usable_buckets::{usable_bucket_page, usable_folders};
pub use version::VersionRef;
pub use version_name::VersionName;
pub(crate) use watch_objects::early::{Awaited, early_token, watch_early};
pub use watch_objects::listener::{BucketEvents, Listener, listen};
pub use watch_objects::{
    Changes, ObjectChange, ObjectWatch, UnboundedResponse, WatchObjects, WatchToken, watch_objects,
};
pub(crate) use watch_values::{ValueReader, WantedValue};

use crate::federation::Federation;
use crate::outbound::Outbound;
use crate::store::{Credentials, GatewayStore};
use crate::tenancy::identity::{Identities, SharedRing};
use crate::tenancy::memory_pool::Reservation;
use crate::tenancy::metering::{Meter, Metering};
use crate::tenancy::page_memory::PageMemory;
use crate::tenancy::rates::{RateLimits, Rates};

/// The region reported in responses if none is configured.
const DEFAULT_REGION: &str = "us-east-1";

/// The application state that all request handlers share: store, keys and caches. Cheap to clone. The caller and the
/// request are separate arguments. For example, `put_object(ctx, caller, request, None)` uses it like this:
///
/// | Step                      | Takes from the context        | Result                                        |
/// |---------------------------|-------------------------------|-----------------------------------------------|
/// | `authorize::find`         | the guarded store, identities | a `ResolvedBucket`: nothing is authorized yet |
/// | `ResolvedBucket::open`    |                               | an `AuthorizedBucket`, or `Denied`            |
/// | `encryption::guard`       | the key ring                  | a data key, if the object is to be encrypted  |
/// | `bucket.store().kv().put` |                               | the new version                               |
/// | `lifecycle::expiration`   | the cache of lifecycle rules  | the value of `x-amz-expiration`, if any       |
///
/// The handler gets the store from the `AuthorizedBucket`, not from the context, so it must authorize first.
#[derive(Clone)]
pub struct OpContext {
    inner: Erased<Inner>,
    region: Arc<str>,
    /// Requests signed for another region are rejected.
    needs_region: bool,
    rates: Arc<Rates>,
    default_ownership: Ownership,
}

struct Inner {
    vault: GuardedStore,
    keys: Arc<KeyStore>,
    tokens: TokenKey,
    ring: SharedRing,
    auto_encryption: AtomicBool,
    strips_leading_slashes: AtomicBool,
    identities: Identities,
    federation: Federation,
    rules: lifecycle::LifecycleCache,
    logs: access_logs::AccessLogs,
    outbound: Outbound,
    replications: replication::Replications,
    pages: PageMemory,
    metering: Arc<Metering>,
    s3_url: RwLock<Option<String>>,
}

impl OpContext {
    /// `root` becomes the first access key.
    pub fn new(store: GatewayStore, root: &Credentials, ring: KeyRing) -> OpContext {
        let keys = Arc::new(KeyStore::new());
        keys.put(
            &root.access_key,
            &root.secret_key,
            Principal::root(&root.access_key),
        );
        let tokens = TokenKey::derive(root.secret_key.as_bytes());
        let ring: SharedRing = Arc::new(RwLock::new(Arc::new(ring)));
        let identities = Identities::new(store.kv().clone(), keys.clone(), ring.clone());
        let outbound = Outbound::new(store.kv().clone(), ring.clone());
        OpContext {
            inner: Erased::new(Inner {
                federation: Federation::new(store.kv().clone(), identities.clone()),
                metering: Arc::new(Metering::new(store.clone())),
                vault: GuardedStore::new(store, identities.clone(), tokens.clone()),
                keys,
                tokens,
                ring,
                auto_encryption: AtomicBool::new(false),
                strips_leading_slashes: AtomicBool::new(false),
                identities,
                rules: lifecycle::LifecycleCache::default(),
                logs: access_logs::AccessLogs::default(),
                outbound,
                replications: replication::Replications::default(),
                pages: PageMemory::default(),
                s3_url: RwLock::default(),
            }),
            region: DEFAULT_REGION.into(),
            needs_region: false,
            rates: Arc::new(Rates::new(RateLimits::default())),
            default_ownership: Ownership::BucketOwnerEnforced,
        }
    }

    /// Waits for the memory to build a page of the admin API.
    pub async fn reserve_page(
        &self,
        caller: &Principal,
        bytes: u64,
    ) -> Result<Reservation, OpError> {
        Ok(self.inner.pages.reserve(caller.tenant, bytes).await?)
    }

    pub fn with_default_ownership(mut self, ownership: Ownership) -> OpContext {
        self.default_ownership = ownership;
        self
    }

    /// The object ownership of a new bucket if the request does not specify one.
    pub fn default_ownership(&self) -> Ownership {
        self.default_ownership
    }

    pub fn with_s3_url(self, url: Option<String>) -> OpContext {
        *self.inner.s3_url.write() = url;
        self
    }

    /// The setting `s3-url`.
    pub fn s3_url(&self) -> Option<String> {
        self.inner.s3_url.read().clone()
    }

    pub fn with_rates(mut self, limits: RateLimits) -> OpContext {
        self.rates = Arc::new(Rates::new(limits));
        self
    }

    /// The request rate limits.
    pub fn rates(&self) -> &Rates {
        &self.rates
    }

    /// Counts the requests of clients.
    pub fn meter(&self) -> &Meter {
        self.inner.metering.meter()
    }

    /// Stores and reports those counts.
    pub fn metering(&self) -> &Arc<Metering> {
        &self.inner.metering
    }

    /// Sets the region. With `Some`, requests signed for another region are rejected.
    pub fn in_region(mut self, region: Option<&str>) -> OpContext {
        if let Some(region) = region {
            (self.region, self.needs_region) = (region.into(), true);
        }
        self
    }

    /// The region of every bucket.
    pub fn region(&self) -> &str {
        &self.region
    }

    pub fn region_name(&self) -> Arc<str> {
        self.region.clone()
    }

    /// The only region that requests may be signed for.
    pub fn required_region(&self) -> Option<&str> {
        self.needs_region.then_some(&*self.region)
    }

    /// The time used to validate signatures, in seconds since 1970.
    pub fn now(&self) -> u64 {
        self.inner.vault.now_ms() / 1_000
    }

    /// Milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        self.inner.vault.now_ms()
    }

    /// The lookups made since the previous call.
    #[cfg(test)]
    pub(crate) fn take_lookups(&self) -> crate::store::Lookups {
        self.inner.vault.take_lookups()
    }

    /// Users, access keys and policies of the directory.
    pub fn identities(&self) -> &Identities {
        &self.inner.identities
    }

    /// Sign-in through identity providers.
    pub fn federation(&self) -> &Federation {
        &self.inner.federation
    }

    /// The targets that this server sends events to.
    pub fn outbound(&self) -> &Outbound {
        &self.inner.outbound
    }

    /// Access keys. Keys from the directory are included only if they are cached.
    pub fn keys(&self) -> &Arc<KeyStore> {
        &self.inner.keys
    }

    /// The current master keys.
    pub fn ring(&self) -> Arc<KeyRing> {
        self.inner.ring.read().clone()
    }

    /// Replaces the master keys. Calls in progress keep the old ones.
    pub fn replace_ring(&self, ring: KeyRing) {
        *self.inner.ring.write() = Arc::new(ring);
    }

    /// Sets whether SSE-KMS applies to buckets without a default encryption.
    pub fn set_auto_encryption(&self, is_on: bool) {
        self.inner.auto_encryption.store(is_on, Ordering::Relaxed);
    }

    fn auto_encryption(&self) -> bool {
        self.inner.auto_encryption.load(Ordering::Relaxed)
    }

    pub fn set_strips_leading_slashes(&self, is_on: bool) {
        self.inner
            .strips_leading_slashes
            .store(is_on, Ordering::Relaxed);
    }

    /// The setting `strip-leading-slashes`.
    pub fn strips_leading_slashes(&self) -> bool {
        self.inner.strips_leading_slashes.load(Ordering::Relaxed)
    }

    /// Ends all bucket watches, for shutdown.
    pub fn end_watches(&self) {
        self.inner.vault.end_watches();
    }

    /// Encrypts and decrypts continuation tokens.
    pub fn tokens(&self) -> &TokenKey {
        &self.inner.tokens
    }
}
