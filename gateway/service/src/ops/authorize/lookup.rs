//! Looks up the bucket that a request names, with its caller's current permissions and suspensions.
//!
//! Always true: a missing bucket is reported only after a linearizable read, never from a cache.

use std::borrow::Cow;
use std::sync::Arc;

use futures::future::BoxFuture;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::principal::{Principal, PrincipalRole};
use minikv_model::auth::request_buckets::LoggedBucket;
use minikv_model::auth::suspension::{AccessKind, Suspension, Suspensions};

use super::{AuthorizedBucket, GuardedStore, ResolvedBucket, suspension};
use crate::ops::{OpContext, OpError};
use crate::store::Bucket;
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::tenant::{bucket_for_root, directory_name, may_name_tenants, own_name};

/// Looks up the bucket named in a request.
pub(in crate::ops) async fn find<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    asked: &BucketRef,
) -> Result<ResolvedBucket<'a>, OpError> {
    let vault = &ctx.inner.vault;
    let unseen = |error| unseen(caller, error);
    let name = directory_name(caller, &asked.name);
    let name = name.ok_or_else(|| unseen(no_such_bucket(&asked.name)))?;
    minikv_base::planted!("write-proposed-before-confirmation" => if let Some(cached) = vault.store.kv().cached_bucket(&name) {
        return ResolvedBucket::new(vault, Cow::Borrowed(caller), asked, Bucket::clone(&cached.bucket), Suspensions::default());
    });
    if caller.role != PrincipalRole::Root && !caller.ignores_suspension() {
        let mut suspensions = Suspensions::default();
        let found = find_confirmed(vault, caller, &name, asked, &mut suspensions);
        let (confirmed, facts) = found.await.map_err(unseen)?;
        return ResolvedBucket::new(vault, confirmed, asked, facts, suspensions);
    }
    let facts = if names_tenant(caller, &name) {
        vault.look_up_in_tenant(&name).await?
    } else {
        vault.look_up(&name).await.map_err(unseen)?
    };
    let suspensions = Suspensions::default();
    ResolvedBucket::new(vault, Cow::Borrowed(caller), asked, facts, suspensions)
}

/// Whether root uses the form `TENANT:BUCKET`. For other callers, no bucket has such a name.
fn names_tenant(who: &Principal, name: &str) -> bool {
    name.contains(':') && may_name_tenants(who)
}

/// Hides from anonymous callers whether a bucket exists.
fn unseen(caller: &Caller, error: OpError) -> OpError {
    match error {
        OpError::NoSuchBucket { .. } if caller.role == PrincipalRole::Nobody => OpError::Denied,
        error => error,
    }
}

/// Reads bucket and caller from one view of the directory, so a revocation or suspension applies to
/// every request that starts after it is acknowledged.
///
/// Boxed, so that `find` stays small for callers that do not need this.
fn find_confirmed<'a: 'b, 'b>(
    vault: &'b GuardedStore,
    caller: &'a Caller,
    name: &'b str,
    asked: &'b BucketRef,
    suspensions: &'b mut Suspensions,
) -> BoxFuture<'b, Result<(Cow<'a, Caller>, Bucket), OpError>> {
    Box::pin(async move {
        let failed = |error| OpError::kv(error, &asked.name, "");
        let identities = &vault.identities;
        let read = vault.store.bucket_and_identity(name).await;
        let (facts, revision) = read.map_err(failed)?;
        let caller = caller.as_now(identities.confirm(caller.principal(), revision).await?);
        if identities.has_no_suspensions(revision) {
            return Ok((caller, facts.ok_or_else(|| no_such_bucket(&asked.name))?));
        }
        let of_caller = identities.suspension(caller.tenant, revision).await;
        suspensions.of_caller = of_caller.map_err(failed)?;
        suspension::check(suspensions, &caller, AccessKind::Read)?;
        let facts = facts.ok_or_else(|| no_such_bucket(&asked.name))?;
        suspensions.of_bucket = if facts.tenant == caller.tenant {
            suspensions.of_caller
        } else {
            let of_bucket = identities.suspension(facts.tenant, revision).await;
            of_bucket.map_err(failed)?
        };
        Ok((caller, facts))
    })
}

pub(super) fn no_such_bucket(name: &str) -> OpError {
    OpError::NoSuchBucket {
        bucket: name.to_owned(),
    }
}

/// Returns the state of the bucket that `who` knows as `name`, for requests that need no
/// permission.
pub(in crate::ops) async fn look_up(
    ctx: &OpContext,
    who: &Principal,
    name: &str,
) -> Result<Bucket, OpError> {
    let stored = directory_name(who, name).ok_or_else(|| no_such_bucket(name))?;
    ctx.inner.vault.look_up(&stored).await
}

/// Returns a bucket's state and its tenant's suspension, for requests that need no permission. `name`
/// is the name in the directory.
pub(in crate::ops) async fn look_up_with_suspension(
    ctx: &OpContext,
    name: &str,
) -> Result<(Bucket, Option<Suspension>), OpError> {
    ctx.inner.vault.look_up_with_suspension(name).await
}

/// Returns a bucket's logging configuration, for a request that was rejected before the bucket
/// lookup. `name` is the name in the directory.
pub(in crate::ops) async fn logged(
    ctx: &OpContext,
    name: &str,
) -> Result<Option<Arc<LoggedBucket>>, OpError> {
    let bucket = ctx.inner.vault.look_up(name).await?;
    Ok(ctx.inner.vault.rules.of(&bucket).logged.clone())
}

impl GuardedStore {
    async fn look_up(&self, name: &str) -> Result<Bucket, OpError> {
        let found = self.store.bucket(name).await;
        let found = found.map_err(|error| OpError::kv(error, own_name(name), ""))?;
        found.ok_or_else(|| no_such_bucket(own_name(name)))
    }

    async fn look_up_with_suspension(
        &self,
        name: &str,
    ) -> Result<(Bucket, Option<Suspension>), OpError> {
        let failed = |error| OpError::kv(error, own_name(name), "");
        let (found, revision) = self.store.bucket_and_identity(name).await.map_err(failed)?;
        let bucket = found.ok_or_else(|| no_such_bucket(own_name(name)))?;
        let suspension = self.identities.suspension(bucket.tenant, revision).await;
        Ok((bucket, suspension.map_err(failed)?))
    }

    fn look_up_in_tenant<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Bucket, OpError>> {
        Box::pin(async move {
            let kv = self.store.kv();
            let found = kv.identities(|view| bucket_for_root(view, name)).await;
            let found = found.map_err(|error| OpError::kv(error, name, ""))?;
            found.ok_or_else(|| no_such_bucket(name))
        })
    }
}

impl<'a> AuthorizedBucket<'a> {
    /// Resolves the source bucket of a copy into this bucket. Usually it is the same bucket, which
    /// is not looked up again.
    pub(crate) async fn find_source(
        &self,
        asked: &BucketRef,
    ) -> Result<ResolvedBucket<'a>, OpError> {
        let vault = self.visit.vault;
        let caller = self.visit.caller.clone();
        let mut suspensions = self.visit.suspensions;
        let unseen = |error| unseen(&caller, error);
        let name = directory_name(&caller, &asked.name);
        let name = name.ok_or_else(|| unseen(no_such_bucket(&asked.name)))?;
        // Root can copy between two buckets that their tenants call the same.
        let facts = if name == self.directory_name() {
            Bucket {
                name: name.into_owned(),
                ..self.visit.facts.clone()
            }
        } else if names_tenant(&caller, &name) {
            vault.look_up_in_tenant(&name).await?
        } else {
            let found = Box::pin(vault.look_up_with_suspension(&name)).await;
            let (source, suspension) = found.map_err(unseen)?;
            suspensions.of_bucket = suspension;
            source
        };
        ResolvedBucket::new(vault, caller, asked, facts, suspensions)
    }
}
