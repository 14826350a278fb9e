//! Get and Put for a bucket's lifecycle rules, and the headers that report when a rule will delete
//! an object or abort an upload.
//!
//! Always true: requests to a bucket without rules pay no decoding cost, and unreadable rules do
//! not fail other calls.

use std::collections::BTreeMap;
use std::sync::Arc;

use minikv_base::ids::BucketId;
use minikv_cluster::kv::{Kv, KvError};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::bucket_settings::BucketSettings;
use minikv_model::object::lifecycle::Lifecycle;
use minikv_model::object::lifecycle::due::{DAY_MS, LifecycleCandidate, in_header};
use minikv_model::object::tags::Tags;
use minikv_state::cluster_version::ClusterVersion;
use parking_lot::RwLock;

use crate::ops::authorize::{self, AuthorizedBucket};
use crate::ops::bucket_settings::{change_settings, settings_of};
use crate::ops::{OpContext, OpError};
use crate::tenancy::bucket::BucketRef;

/// The maximum number of buckets in the cache of decoded rules. The cache is cleared when it is
/// full.
const CACHED: usize = 1024;

/// The rules' share of the 256 KiB of settings that the core stores per bucket.
const MAX_BYTES: usize = 224 << 10;

/// Decoded rules, with the bucket's epoch at that time.
#[derive(Default)]
pub(super) struct LifecycleCache(RwLock<BTreeMap<BucketId, (u64, Arc<Lifecycle>)>>);

/// The rules of a bucket.
pub async fn get_bucket_lifecycle(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<Option<Lifecycle>, OpError> {
    let bucket =
        authorize::open(ctx, caller, Action::GetLifecycleConfiguration, asked, None).await?;
    Ok(settings_of(&bucket)?.lifecycle)
}

pub fn check_rules_size(rules: Option<&Lifecycle>) -> Result<(), OpError> {
    let alone = BucketSettings {
        lifecycle: rules.cloned(),
        ..BucketSettings::default()
    };
    let bytes = alone.encode().len();
    if bytes > MAX_BYTES {
        return Err(OpError::Request(format!(
            "The rules take up {bytes} bytes, but the limit is {MAX_BYTES}: use fewer or shorter rules."
        )));
    }
    Ok(())
}

/// Why `may_store` returns false.
pub const NEEDS_UPGRADE: &str = "ExpiredObjectAllVersions, DelMarkerExpiration, and NewerNoncurrentVersions without NoncurrentDays need cluster version 20: upgrade all nodes, then run minikv cluster upgrade";

/// Whether every node understands these rules. A single node raises its version if necessary.
pub async fn may_store(kv: &Kv, rules: Option<&Lifecycle>) -> Result<bool, KvError> {
    let is_new = rules.is_some_and(|all| all.rules.iter().any(|rule| rule.needs_version_20()));
    Ok(!is_new || kv.reach_version(ClusterVersion::V20).await?)
}

/// Replaces or removes a bucket's rules. After the response, the old rules delete nothing, because
/// the core rejects entries planned with an older bucket epoch.
pub async fn put_bucket_lifecycle(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    rules: Option<&Lifecycle>,
) -> Result<(), OpError> {
    let bucket =
        authorize::open(ctx, caller, Action::PutLifecycleConfiguration, asked, None).await?;
    check_rules_size(rules)?;
    let is_understood = may_store(bucket.store().kv(), rules).await;
    if !is_understood.map_err(|error| OpError::kv(error, &bucket.name, ""))? {
        return Err(OpError::Request(NEEDS_UPGRADE.to_owned()));
    }
    change_settings(&bucket, |settings| {
        settings.lifecycle = rules.cloned();
    })
    .await
}

/// `x-amz-expiration` of the newest version of a key.
pub(super) fn expiration(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    key: &[u8],
    tags: &Tags,
    size: u64,
    modified_ms: u64,
) -> Option<String> {
    let object = LifecycleCandidate { key, tags, size };
    rules(ctx, bucket)?.expiration_header(&object, modified_ms)
}

/// When a lifecycle rule aborts an upload.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Abort {
    /// Ms since 1970.
    pub at_ms: u64,
    /// The rule ID, encoded for a header.
    pub rule: String,
}

/// `x-amz-abort-date` and `x-amz-abort-rule-id` of an upload.
pub(super) fn abort(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    key: &[u8],
    created_ms: u64,
) -> Option<Abort> {
    let rules = rules(ctx, bucket)?;
    let (at_ms, rule) = rules.abort(key, created_ms, DAY_MS)?;
    Some(Abort {
        at_ms,
        rule: in_header(&rule.id),
    })
}

fn rules(ctx: &OpContext, bucket: &AuthorizedBucket<'_>) -> Option<Arc<Lifecycle>> {
    let settings = bucket.object_settings().ok()?;
    if !settings.has_lifecycle() {
        return None;
    }
    let cache = &ctx.inner.rules.0;
    let known = cache.read().get(&bucket.id).cloned();
    if let Some((_, rules)) = known.filter(|(epoch, _)| *epoch == bucket.epoch) {
        return Some(rules);
    }
    let rules = Arc::new(settings.lifecycle().ok()??);
    let mut cache = cache.write();
    if cache.len() >= CACHED {
        cache.clear();
    }
    cache.insert(bucket.id, (bucket.epoch, rules.clone()));
    Some(rules)
}
