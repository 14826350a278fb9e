//! Get and Put for an object's retention and legal hold. Both protect one version from deletion.
//!
//! A put is checked when its entry is applied, against the version's lock and the time at that moment.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::dates;
use minikv_model::object::lock::{LockError, hold_name, mode_name};
use minikv_model::object::requester::WriteMethod;

use crate::ops::error::while_replaced;
use crate::ops::object_lock::{needs_lock, with_bypass};
use crate::ops::version::VersionAccess;
use crate::ops::{OpContext, OpError, VersionRef, authorize};
use crate::store::{KvError, Lock, LockChange, Refusal, Retention};

/// The retention of a version.
pub async fn get_object_retention(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
) -> Result<Retention, OpError> {
    let lock = lock_of(ctx, caller, Action::GetObjectRetention, request).await?;
    lock.retention.ok_or(LockError::NoneOfObject.into())
}

/// Whether a legal hold is on.
pub async fn get_object_legal_hold(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
) -> Result<bool, OpError> {
    let lock = lock_of(ctx, caller, Action::GetObjectLegalHold, request).await?;
    lock.hold.ok_or(LockError::NoneOfObject.into())
}

/// Replaces the retention of a version; `None` removes it.
pub async fn put_object_retention(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
    retention: Option<Retention>,
    bypass_governance: bool,
) -> Result<(), OpError> {
    let named = request.named();
    let mode = retention.map(|new| mode_name(new.mode).to_owned());
    let until = retention.map(|new| dates::rfc3339(new.until_ms));
    let caller = &caller.clone().writing_by(WriteMethod::Retention);
    let visit = authorize::find(ctx, caller, named.bucket)
        .await?
        .overriding([
            ("x-amz-object-lock-mode", mode),
            ("x-amz-object-lock-retain-until-date", until),
        ]);
    let actions = with_bypass(Action::PutObjectRetention, bypass_governance, &visit);
    let access = VersionAccess::within(visit, [actions; 2], named)?;
    let change = LockChange::Retention(retention);
    while_replaced(|| set_lock(&access, change, bypass_governance)).await
}

/// Turns the legal hold of a version on or off.
pub async fn put_object_legal_hold(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
    on: bool,
) -> Result<(), OpError> {
    let actions = [Action::PutObjectLegalHold; 2];
    let status = Some(hold_name(on).to_owned());
    let caller = &caller
        .overriding([("x-amz-object-lock-legal-hold", status)])
        .writing_by(WriteMethod::LegalHold);
    let access = VersionAccess::find(ctx, caller, actions, request.named()).await?;
    while_replaced(|| set_lock(&access, LockChange::Hold(on), false)).await
}

async fn lock_of(
    ctx: &OpContext,
    caller: &Caller,
    action: Action,
    request: VersionRef,
) -> Result<Lock, OpError> {
    let access = VersionAccess::find(ctx, caller, [action; 2], request.named()).await?;
    needs_lock(&access.bucket).map_err(OpError::from)?;
    Ok(access.look_up_itself().await?.new.lock)
}

async fn set_lock(
    access: &VersionAccess<'_>,
    change: LockChange,
    bypass_governance: bool,
) -> Result<(), OpError> {
    let VersionAccess { bucket, key, .. } = access;
    let which = access.to_change().await?;
    let (kv, name) = (bucket.store().kv(), key.to_bytes());
    let changed = kv.set_lock(bucket, name, which, change, bypass_governance);
    match changed.await {
        Ok(_) => Ok(()),
        Err(KvError::Refused(Refusal::NoSuchKey | Refusal::NoSuchVersion)) => {
            Err(access.why_absent().await)
        }
        Err(error) => Err(OpError::kv(error, &bucket.name, key.as_str())),
    }
}
