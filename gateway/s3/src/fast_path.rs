//! A fast path for object GET, HEAD, PUT and DELETE that bypasses s3s, which would parse the
//! request a second time.
//!
//! Always true: only signed requests with valid names and no parameters take this path. They use
//! the same route and handler as they would through s3s, which handles all other requests and
//! produces all errors for invalid names.

use http::header::HOST;
use http::{Method, StatusCode};
use minikv_model::auth::canonical;
use minikv_model::auth::principal::PrincipalRole;
use minikv_service::ops::OpContext;
use s3s::dto::{DeleteObjectInput, GetObjectInput, HeadObjectInput, PutObjectInput};
use s3s::path::{S3Path, parse_virtual_hosted_style};
use s3s::{HttpRequest, HttpResponse};

use super::access::take_route;
use super::call::S3Call;
use super::error::WireError;
use super::host::Hosts;
use super::objects;

enum Operation {
    Get,
    Head,
    Put,
    Delete,
}

pub struct Direct {
    operation: Operation,
    name: &'static str,
    bucket: String,
    key: String,
}

impl Direct {
    /// `request` is the request that s3s would receive.
    pub fn of(request: &HttpRequest, call: &S3Call, hosts: &Hosts) -> Option<Direct> {
        let (operation, name) = match *request.method() {
            Method::GET => (Operation::Get, "GetObject"),
            Method::HEAD => (Operation::Head, "HeadObject"),
            Method::PUT => (Operation::Put, "PutObject"),
            Method::DELETE => (Operation::Delete, "DeleteObject"),
            _ => return None,
        };
        // AWS SDKs add `x-id`. Any header besides the host indicates a copy or an XML body.
        let mut query = call.query.iter();
        let is_plain = query.all(|(key, value)| key == "x-id" && value == name);
        if !is_plain || request.headers().len() != 1 || call.caller.role == PrincipalRole::Nobody {
            return None;
        }
        let in_host = hosts.bucket(request.headers().get(HOST)?.to_str().ok()?);
        let path = canonical::decode(request.uri().path(), false).ok()?;
        match parse_virtual_hosted_style(in_host.as_deref(), &path).ok()? {
            S3Path::Object { bucket, key } => Some(Direct {
                operation,
                name,
                bucket: bucket.into(),
                key: key.into(),
            }),
            S3Path::Root | S3Path::Bucket { .. } => None,
        }
    }

    /// Runs the operation. Any error and the response body are left in `call`, as they are when s3s
    /// handles the request.
    pub async fn answer(self, ctx: &OpContext, call: &S3Call) -> HttpResponse {
        let mut response = HttpResponse::default();
        if let Err(error) = self.run(ctx, call, &mut response).await {
            call.fail(error);
        }
        response
    }

    async fn run(
        self,
        ctx: &OpContext,
        call: &S3Call,
        response: &mut HttpResponse,
    ) -> Result<(), WireError> {
        take_route(call, self.name)?;
        let Direct { bucket, key, .. } = self;
        // Boxed, so that every request's future is not as large as the largest handler's.
        *response.headers_mut() = match self.operation {
            Operation::Get => {
                let input = GetObjectInput {
                    bucket,
                    key,
                    ..Default::default()
                };
                Box::pin(objects::get_object(ctx, call, input))
                    .await?
                    .headers
            }
            Operation::Head => {
                let input = HeadObjectInput {
                    bucket,
                    key,
                    ..Default::default()
                };
                Box::pin(objects::head_object(ctx, call, input))
                    .await?
                    .headers
            }
            Operation::Put => {
                let input = PutObjectInput {
                    bucket,
                    key,
                    ..Default::default()
                };
                Box::pin(objects::put_object(ctx, call, input))
                    .await?
                    .headers
            }
            Operation::Delete => {
                *response.status_mut() = StatusCode::NO_CONTENT;
                let input = DeleteObjectInput {
                    bucket,
                    key,
                    ..Default::default()
                };
                Box::pin(objects::delete_object(ctx, call, input))
                    .await?
                    .headers
            }
        };
        Ok(())
    }
}
