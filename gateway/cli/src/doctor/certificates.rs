//! Checks the dates of certificates: those that the endpoints present, which may be a proxy's, and
//! those that the nodes report.

use http::Method;
use minikv_admin::http::drives::{DriveFinding, Severity};
use minikv_admin::http::summary::StoreSummary;
use minikv_admin::http::summary::certificates::TOPIC;

use super::{Finding, Verdict};
use crate::backup::source::in_time;
use crate::client::{ClientCall, expiry};
use crate::cluster::ask;
use crate::connection::{ConnectionArgs, ServerConnection};

const NAME: &str = "https";

pub async fn look(args: &ConnectionArgs, target: &ServerConnection) -> Vec<Finding> {
    let mut found = Vec::new();
    let endpoints = [Some(&target.s3), target.http().ok()];
    for endpoint in endpoints.into_iter().flatten() {
        // Both ports usually present the same chain.
        if endpoint.is_https() && found.is_empty() {
            match expiry::problems(endpoint).await {
                Ok(problems) => found.extend(problems.into_iter().map(finding)),
                Err(failure) => found.push(Finding::fails(NAME, &failure)),
            }
        }
    }
    let call = ClientCall::new(Method::GET)
        .path("/admin/v1/summary")
        .query("passive", "true");
    // Other checks report a server that does not respond or cannot be verified.
    if let Ok(summary) = in_time(ask::<StoreSummary>(args, call)).await {
        let problems = summary.health.problems.into_iter();
        let ours = problems.filter(|problem| problem.topic == TOPIC);
        found.extend(ours.map(|problem| finding(problem.finding)));
    }
    if found.is_empty() && target.s3.is_https() {
        found.push(Finding::ok(
            NAME,
            "the certificate is valid for at least two more weeks",
        ));
    }
    found
}

fn finding(problem: DriveFinding) -> Finding {
    let verdict = match problem.severity {
        Severity::Error => Verdict::Fails,
        Severity::Warning => Verdict::Warns,
    };
    Finding {
        fix: problem.fix,
        ..Finding::new(NAME, verdict, problem.what)
    }
}
