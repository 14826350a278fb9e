//! Applies the suspensions of the caller's tenant and of the bucket's tenant to a request.
//!
//! Always true: a caller from another tenant learns of a suspension only if its request would
//! otherwise be allowed.
//!
//! Elsewhere: the rule (`auth::suspension`).

use std::borrow::Cow;

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::auth::suspension::{AccessKind, Suspended, Suspensions};

use super::{Actions, ResolvedBucket};
use crate::ops::{OpContext, OpError};

/// A suspension is a denial to the code that handles errors. The response takes the reason from the caller.
pub(super) fn check(
    suspensions: &Suspensions,
    caller: &Caller,
    kind: AccessKind,
) -> Result<(), OpError> {
    suspensions.check(caller, kind).map_err(|suspended| {
        caller.note_suspension_denial(suspended);
        OpError::Denied
    })
}

/// Returns the caller with its current permissions, for a request that reads no bucket.
pub(in crate::ops) async fn confirm_caller<'a>(
    ctx: &OpContext,
    caller: &'a Caller,
    kind: AccessKind,
) -> Result<Cow<'a, Caller>, OpError> {
    let identities = ctx.identities();
    let (who, suspensions) = identities
        .confirm_with_suspension(caller.principal())
        .await?;
    let caller = caller.as_now(who);
    if !caller.ignores_suspension() {
        check(&suspensions, &caller, kind)?;
    }
    Ok(caller)
}

impl ResolvedBucket<'_> {
    pub(super) fn check_suspensions(&self, actions: Actions) -> Result<(), OpError> {
        if self.suspensions == Suspensions::default() {
            return Ok(());
        }
        check(&self.suspensions, &self.caller, actions.kind())
    }

    /// The suspension that forbids this action, if any.
    pub fn suspended(&self, action: Action) -> Option<Suspended> {
        if self.suspensions == Suspensions::default() {
            return None;
        }
        self.suspensions.check(&self.caller, action.into()).err()
    }
}
