//! Authorizes calls that are not about an existing bucket: listing buckets and creating one.

use std::borrow::Cow;
use std::sync::Arc;

use futures::future::BoxFuture;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::permit::{AccessTarget, Action, BucketRules, permit};
use minikv_model::auth::principal::Principal;
use minikv_model::auth::suspension::AccessKind;

use super::lookup::no_such_bucket;
use super::rules::{Actions, judge};
use super::{GuardedStore, confirm_caller};
use crate::ops::{OpContext, OpError};
use crate::store::{Bucket, GatewayStore};
use crate::tenancy::tenant::{TenantSettings, directory_name, find_tenant, may_name_tenants};

/// The store, for a call that is not about an existing bucket.
pub(in crate::ops) struct Service<'a> {
    vault: &'a GuardedStore,
    caller: Cow<'a, Caller>,
}

/// Authorizes listing buckets, or creating `bucket`.
pub(in crate::ops) async fn open_service<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    actions: impl Into<Actions>,
    bucket: Option<&str>,
) -> Result<Service<'a>, OpError> {
    let actions: Actions = actions.into();
    let caller = confirm_caller(ctx, caller, actions.kind()).await?;
    let target = AccessTarget::Service { bucket };
    for action in actions.iter() {
        permit(&caller, action, &target, ObjectContext::default())?;
    }
    Ok(Service {
        vault: &ctx.inner.vault,
        caller,
    })
}

/// Lets root act as a tenant, so that the tenant owns what it creates.
pub(in crate::ops) fn as_tenant<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    name: &'a str,
) -> BoxFuture<'a, Result<Caller, OpError>> {
    Box::pin(async move {
        if !may_name_tenants(caller) {
            return Err(OpError::Denied);
        }
        let kv = ctx.inner.vault.store.kv();
        let found = kv.identities(|view| find_tenant(view, name)).await;
        let Some(tenant) = found.map_err(|error| OpError::kv(error, "", ""))? else {
            let why = format!("The tenant {} does not exist", name.escape_debug());
            return Err(OpError::Request(why));
        };
        let has_own_names = TenantSettings::decode(&tenant.settings).own_names;
        let who = Principal::tenant_admin(&caller.access_key, tenant.id)
            .with_own_names(has_own_names.then_some(name));
        Ok(caller
            .as_now(Arc::new(who))
            .into_owned()
            .ignoring_suspension())
    })
}

/// Which buckets ListBuckets shows.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::ops) enum BucketVisibility {
    /// The buckets that the caller may list.
    Listable,
    /// As `Listable`, but the request is denied if there are none. Applies if only the key's policy,
    /// in MinIO's dialect, withholds the listing.
    ListableByKey,
    /// All buckets of the caller's tenant, as in MinIO with `s3:ListAllMyBuckets`.
    All,
    /// The buckets that the caller may use, as in MinIO without `s3:ListAllMyBuckets`. If there are
    /// none, the request is denied.
    Usable,
    /// Both kinds, so that adding `s3:ListAllMyBuckets` hides none that a MinIO policy shows.
    ListableOrUsable,
}

/// Authorizes ListBuckets.
pub(in crate::ops) async fn open_listing<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
) -> Result<(Service<'a>, BucketVisibility), OpError> {
    let (service, shown) = open_browsing(ctx, caller).await?;
    Ok((service, shown.ok_or(OpError::Denied)?))
}

/// Opens the store for a list whose buckets are authorized one by one. Also returns what
/// ListBuckets shows, unless it is denied.
pub(in crate::ops) async fn open_browsing<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
) -> Result<(Service<'a>, Option<BucketVisibility>), OpError> {
    let caller = confirm_caller(ctx, caller, AccessKind::Read).await?;
    let (action, target) = (
        Action::ListAllMyBuckets,
        AccessTarget::Service { bucket: None },
    );
    // The policies of a key or a session only restrict, so they must not widen the listing.
    let of_minio = || {
        let attached = caller
            .member
            .iter()
            .flat_map(|member| member.policies.iter());
        attached
            .map(|attached| &*attached.policy)
            .filter(|policy| !policy.dialect().is_aws())
    };
    let vault = &ctx.inner.vault;
    let shown = match permit(&caller, action, &target, ObjectContext::default()) {
        Ok(()) if of_minio().any(|policy| policy.always_allows(action)) => BucketVisibility::All,
        Ok(()) if of_minio().next().is_some() => BucketVisibility::ListableOrUsable,
        Ok(()) => BucketVisibility::Listable,
        Err(_) if of_minio().next().is_some() => BucketVisibility::Usable,
        Err(_)
            if without_minio_key_policy(&caller).is_some_and(|user| {
                permit(&user, action, &target, ObjectContext::default()).is_ok()
            }) =>
        {
            BucketVisibility::ListableByKey
        }
        Err(_) => return Ok((Service { vault, caller }, None)),
    };
    Ok((Service { vault, caller }, Some(shown)))
}

/// The caller without its key's policy. `None` unless that policy has MinIO's dialect.
fn without_minio_key_policy(caller: &Caller) -> Option<Cow<'_, Caller>> {
    let mut who = caller.principal().as_ref().clone();
    let policy = Arc::make_mut(who.member.as_mut()?).narrowed_by.take()?;
    (!policy.dialect().is_aws()).then(|| caller.as_now(Arc::new(who)))
}

impl<'a> Service<'a> {
    pub fn store(&self) -> &'a GatewayStore {
        &self.vault.store
    }

    /// The caller, with its current permissions.
    pub fn caller(&self) -> &Caller {
        &self.caller
    }

    /// The directory's name for the bucket that the caller knows as `name`, which need not exist
    /// yet.
    pub fn directory_name<'n>(&self, name: &'n str) -> Result<Cow<'n, str>, OpError> {
        directory_name(&self.caller, name).ok_or_else(|| no_such_bucket(name))
    }

    /// The access rules of a listed bucket.
    pub(crate) fn rules_of(&self, bucket: &Bucket) -> Arc<BucketRules> {
        self.vault.rules.of(bucket)
    }

    /// Whether the caller may perform this action on a listed bucket.
    pub fn may(&self, action: Action, bucket: &Bucket) -> bool {
        let rules = self.vault.rules.of(bucket);
        let bucket = (bucket, &*rules);
        let tags = ObjectContext::default();
        judge(&self.caller, action.into(), bucket, None, tags).is_ok()
    }

    /// Whether the caller may list the top level of a bucket, or get its location.
    pub(crate) fn may_browse(&self, bucket: &Bucket) -> bool {
        let top_level = [("prefix", ""), ("delimiter", "/")];
        let top_level = top_level.map(|(name, value)| (name, Some(value.to_owned())));
        let browsing = Service {
            vault: self.vault,
            caller: Cow::Owned(self.caller.overriding(top_level)),
        };
        browsing.may(Action::ListBucket, bucket) || self.may(Action::GetBucketLocation, bucket)
    }

    /// Whether the caller may browse a bucket, or read or write all of its objects.
    pub fn may_use(&self, bucket: &Bucket) -> bool {
        let rules = self.vault.rules.of(bucket);
        let on_objects = |action: Action| {
            let tags = ObjectContext::default();
            judge(
                &self.caller,
                action.into(),
                (bucket, &rules),
                Some(""),
                tags,
            )
            .is_ok()
        };
        self.may_browse(bucket) || on_objects(Action::PutObject) || on_objects(Action::GetObject)
    }
}
