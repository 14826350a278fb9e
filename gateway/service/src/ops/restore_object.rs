//! RestoreObject. Objects are never archived, so only the permission and the version are checked.

use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;

use crate::ops::version::VersionAccess;
use crate::ops::{OpContext, OpError, VersionRef};

/// Fails unless the version exists and the caller may restore it.
pub async fn check_restore(
    ctx: &OpContext,
    caller: &Caller,
    request: VersionRef,
) -> Result<(), OpError> {
    let actions = [Action::RestoreObject; 2];
    let access = VersionAccess::find(ctx, caller, actions, request.named()).await?;
    access.look_up().await?;
    Ok(())
}
