//! ListBuckets: the buckets of the caller's tenant that the caller may list, sorted by name.

use bytes::Bytes;
use minikv_cluster::kv::{BucketSelection, DirectoryPage, ListWindow};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::token::ListingScope;

use crate::ops::authorize::{self, BucketVisibility};
use crate::ops::{OpContext, OpError};
use crate::store::Bucket;
use crate::tenancy::paging;
use crate::tenancy::request_memory::MemoryNeed;
use crate::tenancy::tenant::own_name;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ListBuckets {
    /// Only names that start with this.
    pub prefix: String,
    /// Only buckets of this region.
    pub region: Option<String>,
    /// The page size, from 1 to 10000. `None` returns all buckets.
    pub max: Option<i32>,
    /// From the previous page.
    pub token: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BucketsPage {
    /// Sorted by name.
    pub buckets: Vec<Bucket>,
    /// For the next page.
    pub token: Option<String>,
}

const MAX: i32 = 10_000;
/// How many buckets are held with their settings, which can be large.
pub(super) const STEP: usize = 255;
/// About the size of a bucket in a response.
const LINE_BYTES: usize = 128;

/// A page of `all_buckets`, for root.
pub async fn bucket_page(
    ctx: &OpContext,
    caller: &Caller,
    window: &ListWindow,
) -> Result<DirectoryPage<Bucket>, OpError> {
    if caller.role != PrincipalRole::Root {
        return Err(OpError::Denied);
    }
    let service = authorize::open_service(ctx, caller, Action::ListAllMyBuckets, None).await?;
    let page = service
        .store()
        .kv()
        .identities(|view| view.bucket_page(None, window));
    let mut page = page.await.map_err(|error| OpError::kv(error, "", ""))?;
    page.items
        .retain(|bucket| service.may(Action::ListBucket, bucket));
    Ok(page)
}

pub async fn list_buckets(
    ctx: &OpContext,
    caller: &Caller,
    request: ListBuckets,
) -> Result<BucketsPage, OpError> {
    list(ctx, caller, request, true).await
}

/// Like `list_buckets`, in bounded memory: it omits owners and settings, and fails if the list is too long.
pub async fn list_bucket_names(
    ctx: &OpContext,
    caller: &Caller,
    request: ListBuckets,
) -> Result<BucketsPage, OpError> {
    list(ctx, caller, request, false).await
}

/// Reserves memory as a list grows, or rejects it.
async fn admit_growth(from: usize, to: usize) -> Result<(), OpError> {
    let most = (paging::max_whole_bytes() / LINE_BYTES).max(MAX as usize + 1);
    if to > most {
        return Err(OpError::Request(paging::too_large(
            "request pages with max-buckets",
        )));
    }
    if (from..to).contains(&STEP) {
        MemoryNeed::listing(1_000).reserve().await?;
    }
    if (from..to).contains(&(most / 6)) {
        MemoryNeed::values((most * LINE_BYTES) as u64)
            .reserve()
            .await?;
    }
    Ok(())
}

async fn list(
    ctx: &OpContext,
    caller: &Caller,
    request: ListBuckets,
    with_settings: bool,
) -> Result<BucketsPage, OpError> {
    let (service, shown) = authorize::open_listing(ctx, caller).await?;
    let max = match request.max {
        None => usize::MAX,
        Some(max @ 1..=MAX) => max as usize,
        Some(_) => {
            return Err(OpError::argument(
                "max-buckets",
                format!("max-buckets must be between 1 and {MAX}"),
            ));
        }
    };
    let listing = ListingScope {
        purpose: "buckets",
        bucket: caller.tenant.0,
        prefix: &request.prefix,
        delimiter: "",
    };
    let after = match &request.token {
        None => None,
        Some(token) => Some(ctx.tokens().open(listing, token).ok_or(OpError::Token)?),
    };
    if request
        .region
        .as_deref()
        .is_some_and(|region| region != ctx.region())
    {
        return Ok(BucketsPage::default());
    }
    let filter = &|bucket: &Bucket| match shown {
        BucketVisibility::All => true,
        BucketVisibility::Listable | BucketVisibility::ListableByKey => {
            service.may(Action::ListBucket, bucket)
        }
        BucketVisibility::Usable => service.may_browse(bucket),
        BucketVisibility::ListableOrUsable => {
            service.may(Action::ListBucket, bucket) || service.may_browse(bucket)
        }
    };
    let kv = service.store().kv();
    let failed = |error| OpError::kv(error, "", "");
    let namespace = service.directory_name("")?;
    let after = after.unwrap_or_default();
    let after = format!("{namespace}{}", String::from_utf8_lossy(&after));
    let mut buckets: Vec<Bucket> = Vec::new();
    while buckets.len() <= max {
        let wanted = (max - buckets.len()).min(STEP) + 1;
        let step = BucketSelection {
            prefix: &format!("{namespace}{}", request.prefix),
            after: buckets.last().map_or(&after, |last| &last.name),
            filter,
            max: wanted,
        };
        let mut found = kv
            .select_buckets(caller.tenant, step)
            .await
            .map_err(failed)?;
        if !with_settings {
            for bucket in &mut found {
                (bucket.settings, bucket.owner) = (Bytes::new(), String::new());
            }
            admit_growth(buckets.len(), buckets.len() + found.len()).await?;
        }
        let is_last = found.len() < wanted;
        buckets.extend(found);
        if is_last {
            break;
        }
    }
    if buckets.is_empty()
        && matches!(
            shown,
            BucketVisibility::Usable | BucketVisibility::ListableByKey
        )
    {
        let any = BucketSelection {
            filter,
            max: 1,
            ..BucketSelection::ALL
        };
        if kv
            .select_buckets(caller.tenant, any)
            .await
            .map_err(failed)?
            .is_empty()
        {
            return Err(OpError::Denied);
        }
    }
    for bucket in &mut buckets {
        bucket.name = own_name(&bucket.name).to_owned();
    }
    let more = buckets.len() > max;
    buckets.truncate(max);
    let last = buckets.last().filter(|_| more);
    let token = last.map(|last| ctx.tokens().seal(listing, last.name.as_bytes()));
    Ok(BucketsPage { buckets, token })
}
