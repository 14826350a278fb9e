//! The buckets of a request: which tenant owns the main bucket, and which buckets have an access
//! log. Authorization records this when it resolves the buckets, so that no extra lookup is needed.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use minikv_base::ids::TenantId;
use parking_lot::Mutex;

use crate::object::bucket_logging::BucketLogging;

/// A bucket with an access log.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct LoggedBucket {
    /// The bucket's name within its tenant.
    pub name: String,
    /// Canonical id.
    pub owner: String,
    pub tenant: TenantId,
    /// The tenant's name, if it has its own bucket namespace.
    pub own_names: Option<String>,
    pub logging: BucketLogging,
}

/// The buckets of a request, in the order they were resolved: its main bucket, then the source of a
/// copy.
#[derive(Debug, Default)]
pub struct RequestBuckets {
    count: AtomicUsize,
    /// The tenant of the first bucket.
    tenant: OnceLock<TenantId>,
    logged: [OnceLock<Arc<LoggedBucket>>; 2],
    /// Buckets of other tenants, keyed by the names used in the request.
    others: Mutex<BTreeMap<String, TenantId>>,
}

impl RequestBuckets {
    /// For the server's internal calls, where this information is never read.
    pub(crate) fn nobodys() -> RequestBuckets {
        RequestBuckets {
            count: AtomicUsize::new(usize::MAX),
            ..RequestBuckets::default()
        }
    }

    /// Records a resolved bucket. `tenant` owns it, and `logged` is set if it has an access log.
    pub fn add(&self, name: &str, tenant: TenantId, logged: Option<&Arc<LoggedBucket>>) {
        // A request resolves its buckets sequentially.
        let count = self.count.load(Ordering::Relaxed);
        if self.tenant.get().is_some_and(|first| *first != tenant) {
            self.others.lock().insert(name.to_owned(), tenant);
        }
        let Some(slot) = self.logged.get(count) else {
            return;
        };
        self.count.store(count + 1, Ordering::Relaxed);
        if count == 0 {
            let _ = self.tenant.set(tenant);
        }
        if let Some(logged) = logged {
            let _ = slot.set(logged.clone());
        }
    }

    /// Whether the request has not resolved any bucket yet.
    pub fn is_empty(&self) -> bool {
        self.count.load(Ordering::Relaxed) == 0
    }

    /// The tenant that owns the request's main bucket.
    pub fn tenant(&self) -> Option<TenantId> {
        self.tenant.get().copied()
    }

    /// The tenant that owns this bucket, for a request that involves several.
    pub fn tenant_of(&self, name: &str) -> Option<TenantId> {
        let other = self.others.lock().get(name).copied();
        other.or_else(|| self.tenant())
    }

    pub fn own(&self) -> Option<&Arc<LoggedBucket>> {
        self.logged[0].get()
    }

    pub fn source(&self) -> Option<&Arc<LoggedBucket>> {
        self.logged[1].get()
    }
}
