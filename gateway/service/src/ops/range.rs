//! Range reads for the key-value API: sorted keys with their revisions and, optionally, their
//! values. S3 has no equivalent.
//!
//! Always true:
//! * each key is shown as it was at some moment between request and response, and all previously
//!   acknowledged writes are visible;
//! * a page never shows part of a transaction;
//! * a page holds at most `MAX_PAGE_BYTES` of values plus one more value, and says where the next
//!   page starts;
//! * values are returned only to callers that may read the key.

use bytes::Bytes;
use futures::{TryStreamExt, stream};
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::listing::MAX_PAGE;
use minikv_model::object::record::ObjectRecord;
use minikv_model::object::token::ListingScope;

use crate::ops::authorize::{self, AuthorizedBucket};
use crate::ops::error::while_replaced;
use crate::ops::list_objects::text;
use crate::ops::reading::Readable;
use crate::ops::version::record_of;
use crate::ops::watch_objects::token_now;
use crate::ops::{OpContext, OpError, WatchToken};
use crate::store::{ListItem, Revision, Version};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::request_memory::MemoryNeed;

/// Larger values are omitted from a page. Use a GET to stream them.
pub const MAX_VALUE_BYTES: u64 = 1 << 20;
/// The limit on the values in a page. Even with one more value and 1000 key names, a page fits in 4
/// MiB, the default message size limit of gRPC clients.
const MAX_PAGE_BYTES: u64 = 7 << 18;
/// The number of values read concurrently.
const AT_ONCE: usize = 16;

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
        RangeStart::At(_) => match token_now(&bucket).await {
            // A full or damaged store cannot begin to record changes, but must stay readable.
            Err(OpError::NoRoom(_) | OpError::Damaged { .. }) => None,
            // A range has no outcome of its own.
            Err(OpError::Unknown(why)) => return Err(OpError::Unavailable(why)),
            token => Some(token?),
        },
        RangeStart::Token(_) => None,
    };
    MemoryNeed::listing(request.max as u64).reserve().await?;
    let after = Bytes::from(after);
    let (lines, next) = while_replaced(|| page(ctx, &bucket, &request, after.clone())).await?;
    let next = next.map(|after| ctx.tokens().seal(listing, &after));
    Ok(RangeReply { lines, next, watch })
}

/// Returns the lines, and the key after which the next page begins. A value that was replaced since the
/// listing is an error, because its successor may be part of a transaction.
async fn page(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    request: &RangeObjects,
    after: Bytes,
) -> Result<(Vec<RangeLine>, Option<Bytes>), OpError> {
    let (prefix, max) = (request.prefix.clone().into(), request.max.min(MAX_PAGE));
    let listed = Box::pin(
        bucket
            .store()
            .kv()
            .list_atomically(bucket, prefix, after, max),
    )
    .await;
    let listed = listed.map_err(|error| OpError::kv(error, &bucket.name, ""))?;
    let is_in_range = |key: &Bytes| {
        request
            .end
            .as_ref()
            .is_none_or(|end| **key < *end.as_bytes())
    };
    let mut next = listed.resume.map(|next| next.after).filter(is_in_range);
    let (mut lines, mut values, mut bytes) = (Vec::<RangeLine>::new(), Vec::new(), 0);
    for item in &listed.items {
        let ListItem::Version(version) = item else {
            continue;
        };
        if !is_in_range(&version.key) {
            break;
        }
        if bytes >= MAX_PAGE_BYTES {
            next = lines.last().map(|last| last.key.clone().into());
            break;
        }
        let record = record_of(bucket, version)?;
        let (key, size) = (text(&version.key), record.size(version.new.size));
        if request.with_values && size <= MAX_VALUE_BYTES {
            bucket.permit_version(Action::GetObject, &key, version)?;
            bytes += size;
            values.push((lines.len(), &**version, record));
        }
        lines.push(RangeLine {
            key,
            revision: version.revision(),
            size,
            value: None,
        });
    }
    if request.with_values {
        MemoryNeed::values(bytes).reserve().await?;
        read_values(ctx, bucket, values, &mut lines).await?;
    }
    Ok((lines, next))
}

/// Adds the values of these versions to the lines at these positions.
async fn read_values(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    values: Vec<(usize, &Version, ObjectRecord)>,
    lines: &mut [RangeLine],
) -> Result<(), OpError> {
    let kv = bucket.store().kv();
    let (small, mut others): (Vec<_>, Vec<_>) =
        values.into_iter().partition(|(_, version, record)| {
            let is_plain = record.encryption.is_none() && record.compression.is_none();
            is_plain && version.new.size <= kv.small_value_limit() as u64
        });
    let versions: Vec<_> = small.iter().map(|(_, version, _)| *version).collect();
    match kv.read_small(&versions).await {
        Some(read) => small
            .iter()
            .zip(read)
            .for_each(|((at, ..), value)| lines[*at].value = Some(value)),
        None => others.extend(small),
    }
    let mut reads = Vec::with_capacity(others.len());
    for (at, version, record) in &others {
        let size = lines[*at].size;
        reads.push(async move {
            match Box::pin(value_of(ctx, bucket, version, record, size)).await {
                Err(OpError::Encryption(_)) => Ok(None),
                value => value.map(Some),
            }
        });
    }
    let read: Vec<_> = read_ahead(stream::iter(reads), AT_ONCE, Outputs::try_collect).await?;
    others
        .iter()
        .zip(read)
        .for_each(|((at, ..), value)| lines[*at].value = value);
    Ok(())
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
