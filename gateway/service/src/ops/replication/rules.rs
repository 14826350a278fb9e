//! GetBucketReplication, PutBucketReplication, DeleteBucketReplication.
//!
//! Always true:
//! * a new destination is accepted only if it exists, has versioning enabled and, as far
//!   as it reports, does not replicate back to this bucket;
//! * a bucket gets a new destination only if no other tenant has had it;
//! * a new rule starts at the moment it is set, and an existing rule continues from its current
//!   position even if it was modified or disabled.

use std::collections::BTreeMap;

use http::{HeaderMap, Method};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::replication::{Destination, Replication, check};

use crate::advice::ErrorKind;
use crate::ops::bucket_settings::{change_settings, settings_of};
use crate::ops::{OpContext, OpError, authorize};
use crate::outbound::store::{RemoteStore, StoreError, StoreRequest};
use crate::store::{Bucket, Versioning};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::identity::change::ChangeError;

/// GetBucketReplication response headers that let two stores detect a replication cycle.
pub const STORE: &str = "x-minikv-store";
pub const LEADS_TO: &str = "x-minikv-replicates-to";

/// The result of GetBucketReplication.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicationReply {
    pub replication: Option<Replication>,
    /// The id of this store.
    pub store: String,
    /// The destination stores and buckets of the rules: `ID/BUCKET, ID/BUCKET`.
    pub leads_to: String,
}

pub async fn get_bucket_replication(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<ReplicationReply, OpError> {
    let action = Action::GetReplicationConfiguration;
    let bucket = authorize::open(ctx, caller, action, asked, None).await?;
    let replication = settings_of(&bucket)?.replication;
    let store = bucket.store().kv().store_id().await;
    let rules = replication.iter().flat_map(|known| &known.rules);
    let leads_to = rules.filter_map(|rule| {
        let to = rule.destination().ok()?;
        Some(format!("{}/{}", rule.store.as_ref()?, to.bucket))
    });
    Ok(ReplicationReply {
        leads_to: leads_to.collect::<Vec<_>>().join(", "),
        store: store.map_err(|error| OpError::kv(error, &bucket.name, ""))?,
        replication,
    })
}

pub async fn delete_bucket_replication(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
) -> Result<(), OpError> {
    let action = Action::PutReplicationConfiguration;
    let bucket = authorize::open(ctx, caller, action, asked, None).await?;
    change_settings(&bucket, |settings| settings.replication = None).await?;
    ctx.replications().look();
    Ok(())
}

/// Replaces all rules of a bucket. The first rule enables the change feed.
pub async fn put_bucket_replication(
    ctx: &OpContext,
    caller: &Caller,
    asked: &BucketRef,
    mut new: Replication,
) -> Result<(), OpError> {
    let action = Action::PutReplicationConfiguration;
    let bucket = authorize::open(ctx, caller, action, asked, None).await?;
    check(&new.rules).map_err(|error| OpError::Request(error.to_string()))?;
    if bucket.versioning != Versioning::Enabled {
        let why = "Versioning must be 'Enabled' on the bucket to apply a replication configuration";
        return Err(OpError::Request(why.to_owned()));
    }
    let known = settings_of(&bucket)?.replication.unwrap_or_default().rules;
    let failed = |error| OpError::kv(error, &bucket.name, "");
    let mut stores: BTreeMap<Destination, Option<String>> = BTreeMap::new();
    let (mut now, mut allowed_sites) = (None, Vec::new());
    for rule in &mut new.rules {
        let to = rule.destination();
        let to = to.map_err(|error| OpError::Request(error.to_string()))?;
        if !allowed_sites.contains(&to.site) {
            let allowed = ctx.outbound().check_site_tenant(&to.site, bucket.tenant);
            allowed.await.map_err(|error| site_error(error, &to))?;
            allowed_sites.push(to.site.clone());
        }
        if let Some(known) = known.iter().find(|known| known.is_same(rule)) {
            rule.clone_from(known);
            continue;
        }
        // A rule can be edited or disabled while its site is down.
        let rival = known
            .iter()
            .find(|it| it.destination().is_ok_and(|own| own == to));
        if let Some(rival) = rival {
            rule.store.clone_from(&rival.store);
        } else {
            if !stores.contains_key(&to) {
                let own = bucket.store().kv().store_id().await.map_err(failed)?;
                let own = format!("{own}/{}", bucket.name);
                stores.insert(to.clone(), ask_destination(ctx, &to, &bucket, &own).await?);
            }
            rule.store = stores.get(&to).cloned().flatten();
        }
        rule.since_ms = ctx.now_ms();
        if let Some(before) = known.iter().find(|known| rule.goes_on_from(known)) {
            rule.since = before.since.clone();
            if rule.has_same_filter(before) && before.since_ms > 0 {
                rule.since_ms = before.since_ms;
            }
            continue;
        }
        rule.since = match &now {
            Some(now) => now,
            None => now.insert(bucket.store().kv().feed_now().await.map_err(failed)?),
        }
        .clone();
    }
    for to in stores.keys() {
        claim(ctx, &bucket, to).await?;
    }
    change_settings(&bucket, |settings| {
        settings.replication = Some(new.clone());
    })
    .await?;
    ctx.replications().look();
    Ok(())
}

/// Reserves a destination that is new to this bucket for its tenant.
pub(super) async fn claim(
    ctx: &OpContext,
    bucket: &Bucket,
    to: &Destination,
) -> Result<(), OpError> {
    let known = settings_of(bucket)?.replication.unwrap_or_default().rules;
    if known
        .iter()
        .any(|rule| rule.destination().is_ok_and(|own| own == *to))
    {
        return Ok(());
    }
    let claimed = ctx.outbound().claim_destination(to, bucket.tenant, true);
    claimed.await.map_err(|error| site_error(error, to))
}

pub(super) fn site_error(
    error: ChangeError,
    Destination { site, bucket }: &Destination,
) -> OpError {
    match error {
        error if error.is_not_found() => OpError::Advised(ErrorKind::SiteMissing.advised(
            format!("There is no site {site}"),
            format!("an administrator can add it: minikv site add {site} --endpoint URL --access-key KEY --secret-key-file FILE"),
        )),
        ChangeError::Advised(error) => error.into(),
        ChangeError::Kv(error) => OpError::kv(error, bucket, ""),
        error => OpError::Request(error.to_string()),
    }
}

/// Rejects a destination that does not support versions, hides its object lock, or replicates to `own`
/// (this store and bucket). Returns the destination's store ID, if it reports one.
pub(super) async fn ask_destination(
    ctx: &OpContext,
    to: &Destination,
    source: &Bucket,
    own: &str,
) -> Result<Option<String>, OpError> {
    let Destination { site, bucket } = to;
    let found = ctx.outbound().site_for(site, source.tenant).await;
    let store = found.map_err(|error| site_error(error, to))?.0.brief();
    let versioning = StoreRequest::bucket(Method::GET, bucket).query("versioning", "");
    let versioning = store
        .call(versioning)
        .await
        .map_err(|error| match error.code() {
            "NoSuchBucket" => OpError::Request(format!(
                "Destination bucket must exist: the site {site} has no bucket {bucket}"
            )),
            _ => OpError::Advised(ErrorKind::SiteFailed.advised(
                format!("The request for bucket {bucket} at site {site} failed: {error}"),
                format!("run minikv site test {site} for details"),
            )),
        })?;
    if versioning.xml().text_of("Status") != "Enabled" {
        return Err(OpError::Request(format!(
            "Destination bucket must have versioning enabled: it is not enabled on bucket {bucket} at site {site}"
        )));
    }
    let lock = StoreRequest::bucket(Method::GET, bucket).query("object-lock", "");
    if source.lock.is_some()
        && let Err(error) = store.call(lock).await
        && error.code() == "AccessDenied"
    {
        return Err(OpError::Request(format!(
            "Retention and legal holds would not be replicated: allow the key of site {site} s3:GetBucketObjectLockConfiguration, s3:PutObjectRetention and s3:PutObjectLegalHold on bucket {bucket}"
        )));
    }
    let remote_headers = replication_there(&store, bucket).await;
    let text = |name: &str| {
        remote_headers
            .get(name)
            .and_then(|value| value.to_str().ok())
    };
    let there = text(STORE);
    let leads_here = |line: &str| line.split(',').any(|site_id| site_id.trim() == own);
    if text(LEADS_TO).is_some_and(leads_here)
        || there.is_some_and(|there| format!("{there}/{bucket}") == own)
    {
        return Err(OpError::Request(format!(
            "Replication works only one way: bucket {bucket} at site {site} is already replicated to this bucket. Delete its rules first, then retry"
        )));
    }
    Ok(there.map(str::to_owned))
}

/// Returns the destination's GetBucketReplication response headers. Other stores, and keys without
/// permission, reveal nothing. That is safe because replicas are never replicated further.
async fn replication_there(store: &RemoteStore, bucket: &str) -> HeaderMap {
    let ask = StoreRequest::bucket(Method::GET, bucket).query("replication", "");
    match store.call(ask).await {
        Ok(answer) => answer.headers,
        Err(StoreError::Refused { headers, .. }) => *headers,
        Err(StoreError::Unreached(_)) => HeaderMap::new(),
    }
}
