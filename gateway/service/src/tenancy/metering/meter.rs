//! Counts requests and object bytes in memory, on the request path.
//!
//! Always true:
//! * counting reads no clock and no row, and allocates only for a tenant's first request since the
//!   last collection;
//! * root's requests are not counted, nor are those that resolved no bucket.
//!
//! Elsewhere: what each request counts (`minikv_s3::metering`, `kv`, and the console's `archive`).

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::Arc;

use futures::{StreamExt, TryStreamExt};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::PrincipalRole;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::calendar::{DAY_SECONDS, Day};
use crate::store::{ContentBytes, TenantId};
use crate::tenancy::identity::rows::ROOT_USER;

/// Tenants rarely share a lock.
const SHARDS: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct TrafficCounts {
    /// Object bytes that clients uploaded.
    pub bytes_in: u64,
    /// Object bytes that clients downloaded.
    pub bytes_out: u64,
    /// Successful reads and listings.
    pub reads: u64,
    /// Successful writes and deletes.
    pub writes: u64,
}

impl TrafficCounts {
    pub fn read(bytes_out: u64) -> TrafficCounts {
        TrafficCounts {
            reads: 1,
            ..TrafficCounts::sent(bytes_out)
        }
    }

    pub fn write(bytes_in: u64) -> TrafficCounts {
        TrafficCounts {
            writes: 1,
            ..TrafficCounts::received(bytes_in)
        }
    }

    pub fn sent(bytes_out: u64) -> TrafficCounts {
        TrafficCounts {
            bytes_out,
            ..TrafficCounts::default()
        }
    }

    pub fn received(bytes_in: u64) -> TrafficCounts {
        TrafficCounts {
            bytes_in,
            ..TrafficCounts::default()
        }
    }
}

impl AddAssign for TrafficCounts {
    fn add_assign(&mut self, other: TrafficCounts) {
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.reads += other.reads;
        self.writes += other.writes;
    }
}

/// Keyed by tenant ID, and by the day on which the requests began. That day may come from a wrong
/// clock.
pub(super) type Tally = BTreeMap<(u64, Day), TrafficCounts>;

/// The counts of this process since the last collection.
pub struct Meter {
    shards: [Arc<Shard>; SHARDS],
    /// Notified of each tenant's first count since the last collection.
    pub(super) counted: Arc<Notify>,
}

struct Shard {
    tally: Mutex<Tally>,
    counted: Arc<Notify>,
}

/// Counts for the tenant that pays for one request.
pub struct TenantMeter {
    shard: Arc<Shard>,
    key: (u64, Day),
}

impl Meter {
    pub(super) fn new() -> Meter {
        let counted = Arc::new(Notify::new());
        let shard = || Shard {
            tally: Mutex::default(),
            counted: counted.clone(),
        };
        Meter {
            shards: std::array::from_fn(|_| Arc::new(shard())),
            counted,
        }
    }

    /// The meter of the tenant that owns the request's bucket. `None` if the request is free.
    pub fn for_request(&self, caller: &Caller) -> Option<TenantMeter> {
        self.for_tenant(caller, caller.buckets().tenant()?)
    }

    pub(super) fn for_tenant(
        &self,
        caller: &Caller,
        TenantId(id): TenantId,
    ) -> Option<TenantMeter> {
        let is_root = caller.role == PrincipalRole::Root || caller.user_name() == ROOT_USER;
        (!is_root).then(|| TenantMeter {
            shard: self.shards[id as usize % SHARDS].clone(),
            key: (id, caller.request().now / DAY_SECONDS),
        })
    }

    /// Counts for a request with one bucket.
    pub fn count(&self, caller: &Caller, counts: TrafficCounts) {
        if let Some(meter) = self.for_request(caller) {
            meter.count(counts);
        }
    }

    /// Counts the keys of a request, each with the name of a bucket that the request has resolved.
    pub(crate) fn count_keys<'a>(
        &self,
        caller: &Caller,
        keys: impl IntoIterator<Item = (&'a str, TrafficCounts)>,
    ) {
        let mut keys = keys.into_iter().peekable();
        while let Some((bucket, mut counts)) = keys.next() {
            while let Some((_, more)) = keys.next_if(|(next, _)| *next == bucket) {
                counts += more;
            }
            self.count_in(caller, bucket, counts);
        }
    }

    /// Counts for the owner of one of the buckets that the request has resolved.
    pub(crate) fn count_in(&self, caller: &Caller, bucket: &str, counts: TrafficCounts) {
        let owner = caller.buckets().tenant_of(bucket);
        if let Some(meter) = owner.and_then(|owner| self.for_tenant(caller, owner)) {
            meter.count(counts);
        }
    }

    /// Counts a read, and the bytes of a streamed content as they are taken.
    pub fn count_download(&self, caller: &Caller, content: ContentBytes) -> ContentBytes {
        let Some(meter) = self.for_request(caller) else {
            return content;
        };
        let ContentBytes::Stream { first, rest, len } = content else {
            meter.count(TrafficCounts::read(content.len()));
            return content;
        };
        meter.count(TrafficCounts::read(first.len() as u64));
        let rest = rest
            .inspect_ok(move |bytes| meter.count(TrafficCounts::sent(bytes.len() as u64)))
            .boxed();
        ContentBytes::Stream { first, rest, len }
    }

    pub(super) fn is_empty(&self) -> bool {
        let mut shards = self.shards.iter();
        shards.all(|shard| shard.tally.lock().is_empty())
    }

    /// Returns all counts, and restarts them at zero.
    pub(super) fn take(&self) -> Tally {
        let shards = self.shards.iter();
        shards
            .flat_map(|shard| std::mem::take(&mut *shard.tally.lock()))
            .collect()
    }
}

impl TenantMeter {
    pub fn count(&self, counts: TrafficCounts) {
        // An entry would cause a write to the store.
        if counts != TrafficCounts::default() {
            let first = || {
                self.shard.counted.notify_one();
                TrafficCounts::default()
            };
            let mut tally = self.shard.tally.lock();
            *tally.entry(self.key).or_insert_with(first) += counts;
        }
    }
}
