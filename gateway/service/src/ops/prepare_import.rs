//! The check before an import that preserves history.

use futures::future::BoxFuture;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;

use crate::ops::{OpContext, OpError, authorize};

/// Fails unless the caller may preserve history.
pub fn prepare_import<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
) -> BoxFuture<'a, Result<(), OpError>> {
    Box::pin(async move {
        authorize::open_service(ctx, caller, Action::ListAllMyBuckets, None).await?;
        Ok(())
    })
}
