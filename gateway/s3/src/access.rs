//! Hooks that s3s calls after it has identified the operation and before it reads the body.
//!
//! Always true: s3s has no keys, so it rejects any request that still has a signature. A request
//! without a `S3Call` bypassed `front` and is also rejected.

use std::sync::Arc;

use http::Method;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::name::NameError;
use minikv_service::ops::{self, OpContext, OpError};
use minikv_service::tenancy::bucket::BucketRef;
use minikv_service::tenancy::tenant::may_name_tenants;
use s3s::access::{S3Access, S3AccessContext};
use s3s::auth::{S3Auth, SecretKey};
use s3s::path::S3Path;
use s3s::{S3Result, s3_error};

use super::call::S3Call;
use super::conditions;
use super::error::WireError;
use super::import;
use super::lock;
use super::route;

/// An authentication provider without keys, because `front` has already verified and removed the
/// signature.
pub(crate) struct NoKeys;

#[async_trait::async_trait]
impl S3Auth for NoKeys {
    async fn get_secret_key(&self, _: &str) -> S3Result<SecretKey> {
        Err(s3_error!(InvalidAccessKeyId))
    }
}

/// Allows the operations in the route table.
pub struct Routes {
    pub ctx: OpContext,
}

impl Routes {
    /// Authorizes an anonymous request before its body is parsed.
    async fn check_unsigned(
        &self,
        cx: &S3AccessContext<'_>,
        call: &S3Call,
    ) -> Result<(), WireError> {
        let brings_document = matches!(*cx.method(), Method::PUT | Method::POST);
        if call.caller.role != PrincipalRole::Nobody || !brings_document {
            return Ok(());
        }
        let (bucket, key) = match cx.s3_path() {
            S3Path::Root => return Err(OpError::Denied.into()),
            S3Path::Bucket { bucket } => (bucket, None),
            S3Path::Object { bucket, key } => (bucket, Some(&**key)),
        };
        let bucket = BucketRef::named(&**bucket);
        // The keys of DeleteObjects are in the body, so they cannot be checked yet.
        if call.operation() == "DeleteObjects" {
            return Ok(());
        }
        // Use a separate `Caller`, so that buckets looked up here are not recorded as the call's
        // buckets (`auth::logged`).
        let caller = call.caller.again();
        Ok(ops::check(&self.ctx, &caller, call.action()?, &bucket, key).await?)
    }
}

#[async_trait::async_trait]
impl S3Access for Routes {
    async fn check(&self, cx: &mut S3AccessContext<'_>) -> S3Result<()> {
        let Some(call) = cx.extensions_mut().get::<Arc<S3Call>>().cloned() else {
            return Err(s3_error!(AccessDenied));
        };
        if let S3Path::Bucket { bucket } | S3Path::Object { bucket, .. } = cx.s3_path()
            && bucket.contains(':')
            && !may_name_tenants(&call.caller)
        {
            let error = NameError::Bucket {
                name: bucket.to_string(),
                why: "only the root key can name a tenant, with `:` or --tenant".to_owned(),
            };
            return Err(call.fail(OpError::from(error)));
        }
        let allowed = match take_route(&call, cx.s3_op().name()) {
            Ok(()) => self.check_unsigned(cx, &call).await,
            refused => refused,
        };
        allowed.map_err(|error| call.fail(error))
    }
}

/// Assigns the operation to a call. Fails if the call has parameters or headers that belong to
/// another operation.
pub(crate) fn take_route(call: &S3Call, operation: &str) -> Result<(), WireError> {
    let route = route::admit(operation, &call.query)?;
    call.set_route(route);
    import::admit(call, route.name)?;
    conditions::check_supported(route.name, &call.headers)?;
    lock::check_operation(route.name, &call.headers)
}
