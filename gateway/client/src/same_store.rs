//! Checks that a doubtful address serves the same store as the one that the user named.
//!
//! Always true: the check sends no credentials.
//!
//! Elsewhere: which addresses are doubtful (`port_pair`).

use std::path::Path;
use std::time::Duration;

use futures::future::join;
use http::{HeaderValue, Method};
use minikv_admin::health::STORE_HEADER;
use minikv_service::outbound::proxy::Proxies;
use minikv_service::outbound::retry::{RetryPolicy, Transient};
use minikv_service::outbound::store::RemoteStore;

use super::endpoint::{Doubt, Endpoint, Evidence, Port};
use super::trust::Trust;
use super::{ClientCall, connections};
use crate::connection::{DEFAULT_REGION, ServerConnection};
use crate::exit::{Exit, Failure};

const TIMEOUT: Duration = Duration::from_secs(5);

/// What is behind a port.
#[derive(PartialEq, Debug)]
enum ProbeResult {
    Store(HeaderValue),
    OtherProduct,
    /// An earlier version, or a proxy.
    Unidentified,
    Unreachable(String),
}

/// Checks an S3 port that the user did not name, before it is passed to another program.
pub async fn confirm_s3(server: &ServerConnection) -> Result<(), Failure> {
    match &server.s3.doubt {
        Some(doubt) if doubt.evidence == Evidence::SameStore => {
            check(&server.s3, doubt, &server.trust).await
        }
        _ => Ok(()),
    }
}

/// Whether an S3 port of minikv responds with a certificate that this CA has signed.
pub async fn is_certified_by(endpoint: &Endpoint, ca: &Path) -> bool {
    let trust = Trust {
        ca_cert: Some(ca.to_owned()),
        ..Trust::default()
    };
    let found = probe(endpoint, "/_minikv/livez", &trust).await;
    matches!(found, Ok(ProbeResult::Store(_)))
}

pub(super) async fn check(
    endpoint: &Endpoint,
    doubt: &Doubt,
    trust: &Trust,
) -> Result<(), Failure> {
    let (path, other_path, fix) = match doubt.port {
        Port::S3 => (
            "/_minikv/livez",
            "/livez",
            "specify the server's S3 port with --endpoint, use --data-dir, or check MINIKV_HTTP_ENDPOINT",
        ),
        Port::Http => (
            "/livez",
            "/_minikv/livez",
            "specify the server's HTTP port with --http-endpoint, use --data-dir, or check MINIKV_HTTP_ENDPOINT, MINIKV_ENDPOINT, AWS_ENDPOINT_URL_S3 and AWS_ENDPOINT_URL",
        ),
    };
    let mut backoff = RetryPolicy::INTERACTIVE.backoff();
    loop {
        let (here, there) = join(
            probe(endpoint, path, trust),
            probe(&doubt.other, other_path, trust),
        )
        .await;
        let Err(failure) = compare(endpoint, doubt, &here?, &there?) else {
            return Ok(());
        };
        if failure.exit != Exit::Unavailable || !backoff.retry(Transient::Unreachable).await {
            return Err(failure.fix(fix));
        }
    }
}

fn compare(
    endpoint: &Endpoint,
    doubt: &Doubt,
    here: &ProbeResult,
    there: &ProbeResult,
) -> Result<(), Failure> {
    let other = &doubt.other;
    let unreachable = |address: &Endpoint, why| {
        Failure::new(Exit::Unavailable, format!("cannot reach {address}: {why}"))
    };
    match (here, there, doubt.evidence) {
        (ProbeResult::Store(_), ProbeResult::Store(_), _) if here != there => Err(Failure::new(
            Exit::Usage,
            format!("{other} and {endpoint} belong to different stores"),
        )),
        (ProbeResult::Store(_), ProbeResult::Store(_), _)
        | (_, _, Evidence::NoConflict)
        | (_, ProbeResult::OtherProduct, Evidence::SameStoreOrOtherProduct) => Ok(()),
        (_, ProbeResult::Unreachable(why), _) => Err(unreachable(other, why)),
        (ProbeResult::Unreachable(why), _, _) => Err(unreachable(endpoint, why)),
        _ => Err(Failure::new(
            Exit::Usage,
            format!("cannot confirm that {endpoint} belongs to the same store as {other}"),
        )),
    }
}

async fn probe(endpoint: &Endpoint, path: &str, trust: &Trust) -> Result<ProbeResult, Failure> {
    let client = connections(endpoint, trust, Duration::ZERO, Proxies::default());
    let store = RemoteStore::with(
        client,
        None,
        DEFAULT_REGION.to_owned(),
        RetryPolicy::INTERACTIVE,
    );
    let request = ClientCall::new(Method::GET).path(path).request()?;
    Ok(
        match tokio::time::timeout(TIMEOUT, store.try_once(request)).await {
            Ok(Ok((status, response))) => match response.headers.get(STORE_HEADER) {
                Some(tag) => ProbeResult::Store(tag.clone()),
                // Every version of minikv serves this path. Other products take it for an object.
                None if status.is_client_error()
                    && response.headers.contains_key("x-amz-request-id") =>
                {
                    ProbeResult::OtherProduct
                }
                None => ProbeResult::Unidentified,
            },
            Ok(Err(error)) => ProbeResult::Unreachable(error.to_string()),
            Err(_) => {
                ProbeResult::Unreachable(format!("no response within {} s", TIMEOUT.as_secs()))
            }
        },
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn port_that_was_not_named_needs_positive_evidence() {
        let store = |tag: u64| ProbeResult::Store(tag.into());
        let all = [
            Evidence::SameStore,
            Evidence::SameStoreOrOtherProduct,
            Evidence::NoConflict,
        ];
        for (here, there, expected) in [
            (store(1), store(1), [true, true, true]),
            (store(1), store(2), [false, false, false]),
            (store(1), ProbeResult::OtherProduct, [false, true, true]),
            (
                store(1),
                ProbeResult::Unreachable("refused".into()),
                [false, false, true],
            ),
            (
                ProbeResult::Unidentified,
                ProbeResult::Unidentified,
                [false, false, true],
            ),
        ] {
            let accepted = all.map(|evidence| {
                let doubt = Doubt {
                    port: Port::Http,
                    other: "named:9000".parse().unwrap(),
                    evidence,
                };
                compare(&"local:9001".parse().unwrap(), &doubt, &here, &there).is_ok()
            });
            assert_eq!(accepted, expected, "{here:?} {there:?}");
        }
    }
}
