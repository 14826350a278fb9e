//! Range reads for the key-value API: sorted keys with their revisions and, optionally, their
//! values. S3 has no equivalent.
//!
//! Always true:
//! * each key is shown as it was at some moment between request and response, and all previously
//!   acknowledged writes are visible;
//! * a page holds at most `MAX_PAGE_BYTES` of values plus one more value, and says where the next
//!   page starts;
//! * values are returned only to callers that may read the key.

use bytes::Bytes;
use futures::{StreamExt, stream};
use minikv_base::env::task::read_ahead;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::listing::MAX_PAGE;
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::token::ListingScope;

use crate::ops::authorize::{self, AuthorizedBucket};
use crate::ops::list_objects::text;
use crate::ops::reading::Readable;
use crate::ops::version::record_of;
use crate::ops::watch_objects::token_now;
use crate::ops::{GetObject, OpContext, OpError, WatchToken, get_object};
use crate::store::{ListItem, ListRequest, Revision, Version};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::MemoryNeed;

/// Larger values are omitted from a page. Use a GET to stream them.
pub const MAX_VALUE_BYTES: u64 = 1 << 20;
/// The limit on the values in a page. Even with one more value and 1000 key names, a page fits in 4
/// MiB, the default message size limit of gRPC clients.
const MAX_PAGE_BYTES: u64 = 7 << 18;
/// The number of values read concurrently.
const AT_ONCE: usize = 4;

/// Where a page begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RangeStart {
    /// At this name, or at the first one after it.
    At(String),
    /// Where the previous page ended.
    Token(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeObjects {
    pub bucket: BucketRef,
    /// Only keys that start with this.
    pub prefix: String,
    pub begin: RangeStart,
    /// Only keys before this one.
    pub end: Option<String>,
    /// Capped at the page size of ListObjects.
    pub max: u32,
    pub with_values: bool,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeLine {
    pub key: String,
    pub revision: Revision,
    pub size: u64,
    /// `None` if the value was not requested, is too large, or is encrypted with a client key.
    pub value: Option<Bytes>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RangeReply {
    pub lines: Vec<RangeLine>,
    /// `None` on the last page.
    pub next: Option<String>,
    /// A token for watching changes made after this page was read. `None` unless this is the first
    /// page and the feed can be enabled.
    pub watch: Option<WatchToken>,
}

pub async fn range_objects(
    ctx: &OpContext,
    caller: &Caller,
    request: RangeObjects,
) -> Result<RangeReply, OpError> {
    let bucket = authorize::open(ctx, caller, Action::ListBucket, &request.bucket, None).await?;
    let listing = ListingScope {
        purpose: "range",
        bucket: bucket.id.0,
        prefix: &request.prefix,
        delimiter: "",
    };
    let after = match &request.begin {
        RangeStart::At(name) => just_before(name),
        RangeStart::Token(token) => {
            let opened = ctx.tokens().open(listing, token);
            opened.ok_or(OpError::Token)?
        }
    };
    // Get the token before reading, so that any change missing from the page comes after the token.
    let watch = match request.begin {
        RangeStart::At(_) => token_now(&bucket).await.ok(),
        RangeStart::Token(_) => None,
    };
    MemoryNeed::listing(request.max as u64).reserve().await?;
    let scan = ListRequest {
        prefix: request.prefix.clone().into(),
        after: after.into(),
        max: request.max.clamp(1, MAX_PAGE),
        ..ListRequest::default()
    };
    let scanned = bucket.store().scan_at_most(&bucket, scan, 1).await;
    let scanned = scanned.map_err(|error| OpError::kv(error, &bucket.name, ""))?;

    let mut next = scanned.next.map(|next| next.after);
    next.take_if(|after| {
        request
            .end
            .as_ref()
            .is_some_and(|end| **after >= *end.as_bytes())
    });
    let mut versions: Vec<Version> = Vec::with_capacity(scanned.items.len());
    for item in scanned.items {
        let ListItem::Version(version) = item else {
            continue;
        };
        let is_behind = |end: &String| *version.key >= *end.as_bytes();
        if request.end.as_ref().is_some_and(is_behind) {
            next = None;
            break;
        }
        versions.push(*version);
    }
    if request.with_values {
        let mut len = 0;
        for version in &versions {
            len += record_of(&bucket, version)?
                .size(version.new.size)
                .min(MAX_VALUE_BYTES);
        }
        MemoryNeed::values(len.min(MAX_PAGE_BYTES + MAX_VALUE_BYTES))
            .reserve()
            .await?;
    }
    let mut reply = RangeReply {
        watch,
        ..RangeReply::default()
    };
    let reads = versions.into_iter().map(|version| {
        let (bucket, request) = (&bucket, &request);
        async move {
            let name = version.key.clone();
            let line = line(ctx, caller, bucket, request, version).await;
            line.map(|line| (name, line))
        }
    });

    let mut bytes = 0;
    read_ahead(stream::iter(reads), AT_ONCE, async |mut reads| {
        while let Some(read) = reads.next().await {
            let (name, line) = read?;
            if let Some(line) = line {
                bytes += line.value.as_ref().map_or(0, |value| value.len() as u64);
                reply.lines.push(line);
            }
            if bytes >= MAX_PAGE_BYTES {
                next = Some(name);
                break;
            }
        }
        Ok::<_, OpError>(())
    })
    .await?;
    reply.next = next.map(|after| ctx.tokens().seal(listing, &after));
    Ok(reply)
}

/// Returns a bound such that `name` is the first possible key after it. Keys are UTF-8, so none
/// contains the byte 0xFF.
fn just_before(name: &str) -> Vec<u8> {
    let mut before = name.as_bytes().to_vec();
    match before.pop() {
        None | Some(0) => {}
        Some(last) => before.extend([last - 1, 0xff]),
    }
    before
}

/// Builds the result for one key. Returns `None` if the key was deleted in the meantime.
async fn line(
    ctx: &OpContext,
    caller: &Caller,
    bucket: &AuthorizedBucket<'_>,
    request: &RangeObjects,
    version: Version,
) -> Result<Option<RangeLine>, OpError> {
    let record = record_of(bucket, &version)?;
    let key = text(&version.key);
    let line = RangeLine {
        revision: version.revision(),
        size: record.size(version.new.size),
        value: None,
        key,
    };
    if !request.with_values || line.size > MAX_VALUE_BYTES {
        return Ok(Some(line));
    }
    bucket.permit_version(Action::GetObject, &line.key, &version)?;
    match value_of(ctx, bucket, &version, &record, line.size).await {
        Err(OpError::Replaced) => again(ctx, caller, request, line.key).await,
        Err(OpError::Encryption(_)) => Ok(Some(line)),
        Err(error) => Err(error),
        Ok(value) => Ok(Some(RangeLine {
            value: Some(value),
            ..line
        })),
    }
}

pub(super) async fn value_of(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    version: &Version,
    record: &ObjectRecord,
    size: u64,
) -> Result<Bytes, OpError> {
    super::encryption::check_reader(ctx, bucket, record)?;
    super::encryption::check_decrypt(bucket, record)?;
    let readable = Readable {
        bucket,
        version,
        record,
        parts: &[],
        customer_key: None,
    };
    let content = readable.read(ctx, 0..size).await?.collect().await;
    content.map_err(|error| OpError::reading(error, &bucket.name, &text(&version.key)))
}

/// Rereads a key that was overwritten between the listing and the read.
async fn again(
    ctx: &OpContext,
    caller: &Caller,
    request: &RangeObjects,
    key: String,
) -> Result<Option<RangeLine>, OpError> {
    let get = GetObject {
        bucket: request.bucket.clone(),
        key: key.clone(),
        ..GetObject::default()
    };
    let caller = caller.again();
    let found = match Box::pin(get_object(ctx, &caller, get)).await {
        Err(OpError::NoSuchKey { .. }) => return Ok(None),
        found => found?,
    };
    let value = match found.head.size <= MAX_VALUE_BYTES {
        true => {
            let read = found.content.collect().await;
            Some(read.map_err(|error| OpError::reading(error, &request.bucket.name, &key))?)
        }
        false => None,
    };
    Ok(Some(RangeLine {
        key,
        revision: found.head.revision,
        size: found.head.size,
        value,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_start_is_inclusive() {
        let mut names = vec![
            "",
            "\0",
            "a",
            "a\0",
            "a\0\0",
            "a!",
            "aa",
            "ab",
            "az\u{10ffff}",
            "b",
            "b\0",
            "ä",
            "ö",
            "\u{10ffff}",
        ];
        names.sort_unstable();
        for begin in &names {
            let after = just_before(begin);
            let first = names
                .iter()
                .find(|name| !name.is_empty() && name.as_bytes() > &after[..]);
            let expected = names.iter().find(|name| !name.is_empty() && *name >= begin);
            assert_eq!(first, expected, "{begin:?}");
        }
    }
}
