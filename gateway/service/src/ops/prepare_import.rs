//! The check before an import that preserves history. A node of an older build would ignore the
//! request to preserve it, so the cluster must have none.

use futures::future::BoxFuture;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;

use crate::ops::{OpContext, OpError, authorize};

/// A single node raises its cluster version, except in a dry run.
pub fn prepare_import<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    is_dry_run: bool,
) -> BoxFuture<'a, Result<(), OpError>> {
    Box::pin(async move {
        let service = authorize::open_service(ctx, caller, Action::ListAllMyBuckets, None).await?;
        if is_dry_run {
            return Ok(());
        }
        let required = service.store().kv().require_preserving().await;
        required.map_err(|error| OpError::kv(error, "", ""))
    })
}
