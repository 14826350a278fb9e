//! The S3 port's part in `import --move`: requests that the command has forwarded, and its ledger.

use std::net::SocketAddr;

use bytes::Bytes;
use http::header::CONTENT_LENGTH;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use minikv_model::auth::caller::Transport;
use minikv_model::object::moving::MovePass;
use minikv_service::ops::{OpContext, move_ledger};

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

pub(super) async fn ledger(
    ctx: &OpContext,
    pass: Option<MovePass>,
    is_durable: bool,
    body: ClientBody,
) -> Response<Full<Bytes>> {
    let Some(pass) = pass.filter(|pass| pass.client.is_none()) else {
        return answer(StatusCode::FORBIDDEN, String::new());
    };
    if !is_durable {
        let error = "<Error><Code>NotDurable</Code><Message>A move needs a server that has fsync = always, and is not a trial</Message></Error>";
        return answer(StatusCode::CONFLICT, error.to_owned());
    }
    let records = async {
        let call = Limited::new(body, MAX_CALL_BYTES).collect().await?;
        let call = serde_json::from_slice(&call.to_bytes())?;
        let records = move_ledger::answer(ctx, &pass, call).await?;
        Ok::<_, BodyError>(serde_json::to_string(&records)?)
    };
    match records.await {
        Ok(records) => answer(StatusCode::OK, records),
        Err(error) => answer(StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
    }
}
