//! Reads the values for a watch's events. The change feed has none, so they come from the keys, or
//! from the location that the feed recorded if a key has just been replaced.
//!
//! Always true:
//! * a value is that of its event's revision, and the caller may GET it at that moment;
//! * values beyond `SMALL_PAGE_BYTES` are read only with reserved memory;
//! * a value that cannot be delivered is omitted, so that it does not stop the events;
//! * if that is because it was replaced, the watch is in doubt until the new value has been delivered.

use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use minikv_base::env::clock;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_base::ids::TenantId;
use minikv_model::auth::permit::Action;
use minikv_model::object::record::ObjectRecord;

use crate::ops::authorize::AuthorizedBucket;
use crate::ops::range::value_of;
use crate::ops::version::record_of;
use crate::ops::{MAX_VALUE_BYTES, ObjectWatch, OpContext, OpError};
use crate::store::{Bucket, Revision, Version};
use crate::tenancy::memory_pool::Reservation;
use crate::tenancy::metering::TrafficCounts;

/// The limit on the values in a page, unless it has only one.
const PAGE_BYTES: u64 = 128 << 10;
const SMALL_PAGE_BYTES: u64 = 4 << 10;
/// JSON needs up to six bytes for one.
const MAX_EXPANSION: u64 = 6;
const MEMORY_TIMEOUT: Duration = Duration::from_secs(2);
const MEMORY_PAUSE: Duration = Duration::from_millis(20);
const PARALLEL_READS: usize = 16;

#[derive(Default)]
pub(crate) struct ValueReader {
    /// The last wait for memory was in vain. Waiting for every page would make the watch fall behind.
    is_starved: bool,
    /// A value was omitted because it had been replaced. The caller resets this.
    pub missed_a_value: bool,
}

/// The value that belongs in a put event.
pub(crate) struct WantedValue<'a> {
    pub key: &'a str,
    pub revision: Revision,
    /// `KeyChange::written`.
    pub written: Option<&'a Version>,
}

struct StoredValue {
    version: Version,
    record: ObjectRecord,
    size: u64,
}

/// How many of the values fit into `limit` bytes, but at least one, and their size.
fn page_of(values: &[Option<StoredValue>], limit: u64) -> (usize, u64) {
    let mut total = 0;
    for (count, value) in values.iter().enumerate() {
        let size = value.as_ref().map_or(0, |value| value.size);
        if total > 0 && total + size > limit {
            return (count, total);
        }
        total += size;
    }
    (values.len(), total)
}

/// A GET of the key explains these errors to the client.
fn omit_unreadable<T>(result: Result<Option<T>, OpError>) -> Result<Option<T>, OpError> {
    match result {
        Err(OpError::Denied | OpError::Encryption(_) | OpError::Damaged { .. }) => Ok(None),
        result => result,
    }
}

/// The version whose value belongs in the event.
fn select(
    bucket: &AuthorizedBucket<'_>,
    wanted: &WantedValue,
    current: Option<Version>,
) -> Result<Option<StoredValue>, OpError> {
    let current = current.filter(|found| found.revision() == wanted.revision);
    let Some(version) = current.or_else(|| wanted.written.cloned()) else {
        let may_read = bucket.may(Action::GetObject, Some(wanted.key));
        return Err(if may_read {
            OpError::Replaced
        } else {
            OpError::Denied
        });
    };
    bucket.permit_version(Action::GetObject, wanted.key, &version)?;
    let record = record_of(bucket, &version)?;
    let size = record.size(version.new.size);
    Ok((size <= MAX_VALUE_BYTES).then_some(StoredValue {
        version,
        record,
        size,
    }))
}

async fn read_one(
    ctx: &OpContext,
    bucket: &AuthorizedBucket<'_>,
    value: Option<StoredValue>,
) -> Result<Option<Bytes>, OpError> {
    let Some(value) = value else { return Ok(None) };
    let read = value_of(ctx, bucket, &value.version, &value.record, value.size);
    omit_unreadable(Box::pin(read).await.map(Some))
}

impl ValueReader {
    /// Returns the values for the first one or more events, and the memory for sending them. `None`
    /// is an event that needs no value.
    pub async fn read(
        &mut self,
        ctx: &OpContext,
        watch: &ObjectWatch,
        events: &[Option<WantedValue<'_>>],
    ) -> Result<(Vec<Option<Bytes>>, Option<Reservation>), OpError> {
        if events.iter().all(Option::is_none) {
            return Ok((vec![None; events.len()], None));
        }
        let caller = watch.caller.again();
        let bucket = watch.open(ctx, &caller).await?;
        let facts: &Bucket = &bucket;
        let keys: Vec<_> = events
            .iter()
            .flatten()
            .map(|wanted| (facts, Bytes::copy_from_slice(wanted.key.as_bytes())))
            .collect();
        let mut current = bucket.store().kv().head_applied(&keys).await.into_iter();
        let mut values = Vec::with_capacity(events.len());
        for event in events {
            let Some((wanted, found)) = event
                .as_ref()
                .and_then(|wanted| Some((wanted, current.next()?)))
            else {
                values.push(None);
                continue;
            };
            let found = found.map_err(|error| OpError::kv(error, &bucket.name, wanted.key));
            let selected = found.and_then(|found| select(&bucket, wanted, found));
            values.push(self.omit_replaced(omit_unreadable(selected))?);
        }
        let memory = self.fit_into_memory(ctx, caller.tenant, &mut values).await;
        let reads: Vec<_> = values
            .into_iter()
            .map(|value| read_one(ctx, &bucket, value))
            .collect();
        let values: Vec<_> =
            read_ahead(stream::iter(reads), PARALLEL_READS, Outputs::collect).await;
        let values = values.into_iter().map(|value| self.omit_replaced(value));
        let values: Vec<Option<Bytes>> = values.collect::<Result<_, _>>()?;
        let len: usize = values.iter().flatten().map(Bytes::len).sum();
        ctx.meter().count(&caller, TrafficCounts::sent(len as u64));
        Ok((values, memory))
    }

    fn omit_replaced<T>(
        &mut self,
        result: Result<Option<T>, OpError>,
    ) -> Result<Option<T>, OpError> {
        if matches!(result, Err(OpError::Replaced)) {
            self.missed_a_value = true;
            return Ok(None);
        }
        result
    }

    /// Shortens the page. If no memory becomes available, also drops its larger values.
    async fn fit_into_memory(
        &mut self,
        ctx: &OpContext,
        tenant: TenantId,
        values: &mut Vec<Option<StoredValue>>,
    ) -> Option<Reservation> {
        let (count, bytes) = page_of(values, PAGE_BYTES);
        values.truncate(count);
        if bytes <= SMALL_PAGE_BYTES {
            return None;
        }
        let deadline = clock::now() + MEMORY_TIMEOUT;
        loop {
            let memory = ctx
                .inner
                .pages
                .try_reserve_for_values(tenant, bytes * MAX_EXPANSION);
            if memory.is_some() {
                self.is_starved = false;
                return memory;
            }
            if self.is_starved || clock::now() >= deadline {
                break;
            }
            clock::sleep(MEMORY_PAUSE).await;
        }
        self.is_starved = true;
        for value in values.iter_mut() {
            value.take_if(|value| value.size > SMALL_PAGE_BYTES);
        }
        values.truncate(page_of(values, SMALL_PAGE_BYTES).0);
        None
    }
}
