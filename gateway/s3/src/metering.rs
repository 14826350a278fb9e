//! What an S3 request adds to the usage of its bucket's owner. Forms and websites make such
//! requests too.
//!
//! Always true: a request that fails counts nothing, except for the bytes of an upload that its
//! client interrupted.
//!
//! Elsewhere: who pays, and where the counts go (`minikv_service::tenancy::metering`).

use http::Response;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::audit::record::is_read;
use minikv_service::tenancy::metering::TrafficCounts;

use super::audited::AuditedCaller;
use super::call::S3Call;
use super::reply_body::ReplyBody;

pub(super) fn count(
    ctx: &OpContext,
    call: &S3Call,
    who: &AuditedCaller,
    response: &mut Response<ReplyBody>,
) {
    let Some(meter) = ctx.meter().for_request(&call.caller) else {
        return;
    };
    let (operation, has_succeeded) = (call.operation(), response.status().as_u16() < 400);
    let mut counts = TrafficCounts::received(call.uploaded_bytes(has_succeeded));
    if has_succeeded {
        match operation {
            // Its status is 200 even if every key was denied.
            "DeleteObjects" => {
                let keys = who.deleted.as_deref().unwrap_or_default().iter();
                counts.writes = keys.filter(|key| key.error.is_none()).count() as u64;
            }
            _ if is_read(operation) => counts.reads = 1,
            _ => counts.writes = 1,
        }
    }
    meter.count(counts);
    if has_succeeded && operation == "GetObject" {
        response.body_mut().count_with(meter);
    }
}
