//! Checks the dates of the certificates that an endpoint presents, even if they cannot be verified.
//!
//! Always true: the check sends no request, and so no credentials.

use minikv_admin::drives::DriveFinding;
use minikv_admin::summary::certificates;
use minikv_server::tls::{renew, validity};
use minikv_service::outbound::client::presented_chain;

use super::endpoint::Endpoint;
use crate::exit::{Exit, Failure};

/// Errors come first. The endpoint must use https.
pub async fn problems(endpoint: &Endpoint) -> Result<Vec<DriveFinding>, Failure> {
    let chain = presented_chain(&endpoint.url())
        .await
        .map_err(|error| Failure::new(Exit::Unavailable, error.to_string()))?;
    let chain = validity::from_chain(&chain);
    let mut found = certificates::of_chain(&chain, &endpoint.to_string(), renew::now());
    found.sort_by_key(|finding| finding.severity);
    Ok(found)
}

/// Adds the most severe problem to the failure of a request that got no response.
pub async fn explain(mut failure: Failure, endpoint: &Endpoint) -> Failure {
    // A rejected certificate has this exit code, and no code from the server.
    if endpoint.is_https()
        && failure.exit == Exit::Failure
        && failure.code.is_none()
        && let Ok(found) = problems(endpoint).await
        && let Some(problem) = found.first()
    {
        failure.what = format!("{}; {}", problem.what, failure.what);
    }
    failure
}
