//! Lists a bucket's keys in sorted order, across all groups.

use bytes::Bytes;
use minikv_model::auth::caller::{CallParams, Caller};
use minikv_model::object::listing::MAX_PAGE;

use super::default_bucket::is_default_name;
use super::{KeyName, KvCallError};
use crate::ops::{self, OpContext, OpError, RangeLine, RangeObjects, RangeReply, RangeStart};
use crate::store::Revision;
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::metering::TrafficCounts;

/// The default page size.
const USUAL_PAGE: u32 = 100;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Range {
    pub bucket: String,
    /// Only keys with this prefix.
    pub prefix: String,
    /// Start of the key range (inclusive).
    pub start: String,
    /// End of the key range (exclusive).
    pub end: Option<String>,
    /// `next` from the previous page. If set, `start` is ignored.
    pub next: Option<String>,
    /// 1 to 1000.
    pub limit: Option<u32>,
    pub with_values: bool,
}

/// The current state of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KvItem {
    pub name: KeyName,
    pub revision: Revision,
    pub size: u64,
    /// `None` if the value was not requested, or is too large for a multi-key response (over 1
    /// MiB).
    pub value: Option<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    pub items: Vec<KvItem>,
    /// The token for the next page. `None` on the last page.
    pub next: Option<String>,
    /// A `Watch` token for the changes that the pages might be missing. Set only on the first page.
    pub watch: Option<String>,
}

pub async fn range(ctx: &OpContext, caller: &Caller, range: Range) -> Result<Page, KvCallError> {
    let limit = range.limit.unwrap_or(USUAL_PAGE);
    if !(1..=MAX_PAGE).contains(&limit) {
        let what = format!("limit must be between 1 and {MAX_PAGE}, but is {limit}");
        return Err(KvCallError::invalid(what).fix(format!("limit={MAX_PAGE}")));
    }
    let caller = &caller.saying(CallParams {
        query: vec![
            ("prefix", range.prefix.clone()),
            ("max-keys", limit.to_string()),
        ],
        ..CallParams::default()
    });
    let request = RangeObjects {
        bucket: BucketRef::named(&range.bucket),
        prefix: range.prefix,
        begin: match range.next {
            Some(token) => RangeStart::Token(token),
            None => RangeStart::At(range.start),
        },
        end: range.end,
        max: limit,
        with_values: range.with_values,
    };
    let mut reply = ops::range_objects(ctx, caller, request.clone()).await;
    if matches!(reply, Err(OpError::NoSuchBucket { .. })) && is_default_name(caller, &range.bucket)
    {
        reply = Box::pin(before_first_write(ctx, caller, request)).await;
    }
    let reply = reply.map_err(|error| match error {
        OpError::Token => KvCallError::invalid("`next` does not belong to this range")
            .fix("send it with the same bucket and prefix as the page that returned it"),
        error => KvCallError::of(error, &format_args!("bucket {}", range.bucket)),
    })?;
    let values = reply.lines.iter().filter_map(|line| line.value.as_ref());
    let counts = TrafficCounts::read(values.map(|value| value.len() as u64).sum());
    ctx.meter().count(caller, counts);
    let item = |line: RangeLine| KvItem {
        name: KeyName {
            bucket: range.bucket.clone(),
            key: line.key,
        },
        revision: line.revision,
        size: line.size,
        value: line.value,
    };
    Ok(Page {
        items: reply.lines.into_iter().map(item).collect(),
        next: reply.next,
        watch: reply.watch.map(|token| token.to_string()),
    })
}

/// The page of a default bucket that was missing. It is read again after the token is taken, because
/// the first write may have come in between.
async fn before_first_write(
    ctx: &OpContext,
    caller: &Caller,
    request: RangeObjects,
) -> Result<RangeReply, OpError> {
    let is_first_page = matches!(request.begin, RangeStart::At(_));
    let watch = Some(ops::early_token(ctx).await?);
    match ops::range_objects(ctx, caller, request).await {
        Err(OpError::NoSuchBucket { .. }) if is_first_page => Ok(RangeReply {
            watch,
            ..RangeReply::default()
        }),
        reply => reply,
    }
}
