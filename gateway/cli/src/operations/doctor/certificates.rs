//! Checks the dates of the certificates that the endpoints present, which may be a proxy's.
//!
//! Elsewhere: those that the nodes report (`summary`).

use super::Finding;
use minikv_client::connection::ServerConnection;
use minikv_client::expiry;

pub const NAME: &str = "https";

/// Calls the certificate valid only if no earlier finding is about one either.
pub async fn look(target: &ServerConnection, found: &mut Vec<Finding>) {
    let earlier = found.len();
    let endpoints = [Some(&target.s3), target.http().ok()];
    for endpoint in endpoints.into_iter().flatten() {
        // Both ports usually present the same chain.
        if endpoint.is_https() && found.len() == earlier {
            match expiry::problems(endpoint).await {
                Ok(all) => found.extend(all.iter().map(|one| Finding::from_problem(NAME, one))),
                Err(failure) => found.push(Finding::fails(NAME, &failure)),
            }
        }
    }
    if target.s3.is_https() && !found.iter().any(|finding| finding.name == NAME) {
        let what = "the certificate is valid for at least two more weeks";
        found.push(Finding::ok(NAME, what));
    }
}
