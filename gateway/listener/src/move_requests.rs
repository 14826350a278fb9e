//! The S3 port's part in `import --move`: requests that the command has forwarded, and its ledger.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::{BodyExt, Full, Limited};
use minikv_model::auth::caller::{Caller, RequestFacts, Transport};
use minikv_model::auth::principal::Principal;
use minikv_model::object::moving::{BUCKET_RECORDS, LedgerCall, MovePass, RUN_RECORD};
use minikv_s3::ApiName;
use minikv_s3::audited::{AuditedCaller, Auditor, RequestSummary};
use minikv_service::ops::move_ledger;
use minikv_service::outbound::xml::escaped;
use minikv_service::tenancy::audit::record::Traffic;

use super::body::{BodyError, ClientBody};
use super::s3_port::answer;

const MAX_CALL_BYTES: usize = 32 << 20;

/// Restores a forwarded request to what its client sent. Returns the client's address.
pub(super) fn unwrap<B>(request: &mut Request<B>, pass: &MovePass) -> Option<SocketAddr> {
    let (address, uses_tls) = pass.client?;
    if let Some(length) = pass.length {
        request.headers_mut().insert(CONTENT_LENGTH, length.into());
    }
    request
        .extensions_mut()
        .insert(ForwardedTransport(Transport {
            forwarded_tls: Some(uses_tls),
            tls_version: None,
        }));
    Some(address)
}

/// How the client reached the command, as a request extension.
#[derive(Clone, Copy)]
pub(super) struct ForwardedTransport(pub Transport);

fn error(status: StatusCode, code: &str, message: &str) -> Response<Full<Bytes>> {
    let message = escaped(message);
    answer(
        status,
        format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>"),
    )
}

/// Also rejects any request whose pass is invalid. As an ordinary request, it would have the
/// command's address, and a probe would take effect.
pub(super) async fn ledger(
    auditor: &Arc<Auditor>,
    pass: Option<MovePass>,
    is_durable: bool,
    request: Request<ClientBody>,
) -> Response<Full<Bytes>> {
    let (ctx, asked) = (&auditor.ops, RequestSummary::of(&request, None));
    let mut changed = None;
    let records = async |pass| {
        let call = Limited::new(request.into_body(), MAX_CALL_BYTES)
            .collect()
            .await?;
        let call: LedgerCall = serde_json::from_slice(&call.to_bytes())?;
        // The trail already has each version that a key's record names.
        changed = call.put.iter().find_map(|(name, _)| match name.as_str() {
            RUN_RECORD => Some(String::new()),
            name => name.strip_prefix(BUCKET_RECORDS).map(str::to_owned),
        });
        let records = move_ledger::answer(ctx, &pass, call).await?;
        Ok::<_, BodyError>(serde_json::to_string(&records)?)
    };
    let mut response = match pass {
        None => {
            let why = "The move has another root key than the server, or a wrong clock";
            error(StatusCode::FORBIDDEN, "AccessDenied", why)
        }
        Some(_) if !is_durable => {
            let why = "A move needs a server that has fsync = always, and is not a trial";
            error(StatusCode::CONFLICT, "NotDurable", why)
        }
        Some(pass) => match records(pass).await {
            Ok(records) => answer(StatusCode::OK, records),
            Err(why) => error(
                StatusCode::SERVICE_UNAVAILABLE,
                "ServiceUnavailable",
                &why.to_string(),
            ),
        },
    };
    if let Some(bucket) = changed {
        let root = Principal::root(&ctx.keys().root_access_key().unwrap_or_default());
        let root = Caller::new(root.into(), RequestFacts::of_server(ctx.region().into(), 0));
        let who =
            AuditedCaller::elsewhere(&root, Uri::default(), (bucket, String::new()), Vec::new());
        response.extensions_mut().insert(who);
        response.extensions_mut().insert(ApiName("UpdateMove"));
    }
    if let Some(ended) = auditor.ended(asked, &mut response) {
        ended.record(Traffic::default());
    }
    response
}
