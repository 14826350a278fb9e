//! Applies bandwidth limits where the listener cannot: to copies, to the core's shared buffers, and to
//! anonymous requests, whose limit depends on their bucket.

use minikv_base::ids::TenantId;
use minikv_model::auth::principal::{Principal, PrincipalRole};

use crate::ops::OpContext;
use crate::ops::authorize::{self, AuthorizedBucket};
use crate::store::payload::Payload;
use crate::store::{ContentBytes, GatewayStore};
use crate::tenancy::bandwidth::TenantBandwidth;

/// The tenant of an anonymous request's bucket. It is looked up only if some tenant has a bandwidth limit.
pub async fn public_owner(
    ctx: &OpContext,
    who: &Principal,
    bucket: impl FnOnce() -> Option<String>,
) -> Option<TenantId> {
    if who.role != PrincipalRole::Nobody || !ctx.rates().limits_any_bandwidth() {
        return None;
    }
    // The operation repeats the lookup, and reports its failure.
    let found = Box::pin(authorize::look_up(ctx, who, &bucket()?)).await;
    found.ok().map(|bucket| bucket.tenant)
}

impl AuthorizedBucket<'_> {
    fn bandwidth(&self, ctx: &OpContext) -> TenantBandwidth {
        ctx.rates().bandwidth(self.caller(), self.tenant)
    }

    /// The store for one large upload.
    pub(super) fn upload_store(&self, ctx: &OpContext) -> GatewayStore {
        self.store()
            .with_throttle_check(self.bandwidth(ctx).upload.begin_transfer())
    }

    /// The store for one large read.
    pub(super) fn download_store(&self, ctx: &OpContext) -> GatewayStore {
        self.store()
            .with_throttle_check(self.bandwidth(ctx).download.begin_transfer())
    }

    /// The body of a copy into this bucket, which counts as an upload.
    pub(super) fn paced_copy(&self, ctx: &OpContext, source: ContentBytes) -> Payload {
        source.into_payload_through(|bytes| self.bandwidth(ctx).upload.pace(bytes))
    }
}
