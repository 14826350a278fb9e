//! The buckets and folders that the console offers to a user. Unlike ListBuckets, this needs no
//! permission of its own.
//!
//! Always true: a page and its token name only buckets that the caller may use, or that ListBuckets shows.
//!
//! Elsewhere: what counts as usable (`auth::usable`).

use minikv_base::env::task;
use minikv_cluster::kv::{DirectoryPage, ListWindow};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::{AccessTarget, Action, BucketRules, Decision, Reason, decide};
use minikv_model::auth::usable::{BucketView, named_buckets};

use crate::ops::authorize::{self, BucketVisibility};
use crate::ops::{OpContext, OpError};
use crate::store::Bucket;
use crate::tenancy::audit;
use crate::tenancy::paging::{self, TableReader};
use crate::tenancy::tenant::own_name;

/// A page of the usable buckets of the caller's tenant, without their settings. The last page adds
/// those of other tenants that the caller's policies name.
pub async fn usable_bucket_page(
    ctx: &OpContext,
    caller: &Caller,
    window: &ListWindow,
) -> Result<DirectoryPage<Bucket>, OpError> {
    let (service, listed) = authorize::open_browsing(ctx, caller).await?;
    let (caller, kv) = (service.caller(), service.store().kv());
    let failed = |error| OpError::kv(error, "", "");
    let named = named_buckets(caller);
    let (may_use_any, may_discover) = (may_use_any_bucket(caller), !is_listing_denied(caller));
    let is_usable = |bucket: &Bucket| {
        // A policy for every bucket, such as `writeonly`, must not reveal every name.
        if (may_use_any || !may_discover) && !named.contains(own_name(&bucket.name)) {
            return may_discover && service.may(Action::ListBucket, bucket);
        }
        view(caller, bucket, &service.rules_of(bucket)).is_some_and(|view| view.is_usable())
    };
    let shown = |bucket: Bucket| Bucket {
        name: own_name(&bucket.name).to_owned(),
        settings: Default::default(),
        ..bucket
    };
    let (mut items, mut reader) = (Vec::new(), TableReader::new(kv, window.clone()));
    while let Some(buckets) = reader
        .read(|rows, window| rows.bucket_page_of(&[caller.tenant], window))
        .await
        .map_err(failed)?
    {
        for bucket in buckets {
            if bucket.tenant == caller.tenant
                && (listed == Some(BucketVisibility::All) || is_usable(&bucket))
            {
                let next = Some(paging::after(&bucket.name));
                items.push(shown(bucket));
                if items.len() >= window.rows {
                    return Ok(DirectoryPage { items, next });
                }
            }
            // One bucket can take hundreds of decisions.
            task::yield_now().await;
        }
    }
    for name in &named {
        if items.iter().any(|bucket| bucket.name == *name) {
            continue;
        }
        if let Some(bucket) = find(ctx, caller, name).await?
            && bucket.tenant != caller.tenant
            && is_usable(&bucket)
        {
            items.push(shown(bucket));
        }
    }
    Ok(DirectoryPage::last(items))
}

fn may_use_any_bucket(caller: &Caller) -> bool {
    let any = BucketView {
        caller,
        name: "*",
        tenant: caller.tenant,
        owner: "*",
        rules: &BucketRules::default(),
    };
    any.is_usable()
}

/// Whether a Deny statement, rather than the lack of an Allow, withholds ListBuckets.
fn is_listing_denied(caller: &Caller) -> bool {
    let target = AccessTarget::Service { bucket: None };
    let decision = decide(
        caller,
        Action::ListAllMyBuckets,
        &target,
        Default::default(),
    );
    matches!(decision, Decision::Denied(Reason::UserPolicy(..)))
}

/// The folders below `parent` that policies open to the caller.
pub async fn usable_folders(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &str,
    parent: &str,
) -> Result<Vec<String>, OpError> {
    let (service, _) = authorize::open_browsing(ctx, caller).await?;
    let Some(bucket) = find(ctx, caller, bucket).await? else {
        return Ok(Vec::new());
    };
    let rules = service.rules_of(&bucket);
    Ok(view(service.caller(), &bucket, &rules)
        .map_or_else(Vec::new, |view| view.folders_below(parent)))
}

async fn find(ctx: &OpContext, caller: &Caller, name: &str) -> Result<Option<Bucket>, OpError> {
    match authorize::look_up(ctx, caller, name).await {
        Ok(found) => Ok(Some(found)),
        Err(OpError::NoSuchBucket { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// `None` for the audit trail, which no policy opens.
fn view<'a>(
    caller: &'a Caller,
    bucket: &'a Bucket,
    rules: &'a BucketRules,
) -> Option<BucketView<'a>> {
    (bucket.name != audit::BUCKET).then(|| BucketView {
        caller,
        name: own_name(&bucket.name),
        tenant: bucket.tenant,
        owner: &bucket.owner,
        rules,
    })
}
