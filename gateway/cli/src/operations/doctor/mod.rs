//! `minikv doctor`: checks the machine and its server, and reports problems and how to fix them.
//!
//! Always true:
//! * checks are independent: one failure does not stop the others;
//! * a check removes everything that it wrote.
//!
//! Elsewhere: judging the health of the store (the summary of the admin API).

mod certificates;
mod cluster;
mod drives;
mod machine;
mod policies;
mod server;
mod standbys;
mod summary;

use clap::Args;
use http::Method;
use minikv_admin::drives::{DriveFinding, Severity};
use minikv_config::Environment;
use serde::Serialize;
use serde::de::DeserializeOwned;

use minikv_client::connection::{ConnectionArgs, ServerConnection};
use minikv_client::endpoint::Endpoint;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, visible};
use minikv_client::{CliClient, ClientCall};
use minikv_transfer::backup::source::in_time;

#[derive(Args, Debug)]
#[command(
    after_help = "The checks briefly write a small file next to the data, and create and delete a bucket with one object. The exit code is 1 if any check fails.\n\nExamples:\n  minikv doctor\n  minikv doctor --json | jq '.findings[] | select(.verdict != \"ok\")'\n  minikv doctor --endpoint https://s3.example.com --http-endpoint https://s3.example.com:9001"
)]
pub struct DoctorArgs {
    #[command(flatten)]
    target: ConnectionArgs,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    Ok,
    Warns,
    Fails,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
struct Finding {
    name: String,
    verdict: Verdict,
    what: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    fix: Option<String>,
}

impl Finding {
    fn new(name: &str, verdict: Verdict, what: impl Into<String>) -> Finding {
        Finding {
            name: name.to_owned(),
            verdict,
            what: what.into(),
            fix: None,
        }
    }

    fn ok(name: &str, what: impl Into<String>) -> Finding {
        Finding::new(name, Verdict::Ok, what)
    }

    fn warns(name: &str, what: impl Into<String>, fix: &str) -> Finding {
        Finding::new(name, Verdict::Warns, what).fix(fix)
    }

    fn fails(name: &str, failure: &Failure) -> Finding {
        Finding {
            fix: failure.fix.clone(),
            ..Finding::new(name, Verdict::Fails, &*failure.what)
        }
    }

    fn from_problem(name: &str, problem: &DriveFinding) -> Finding {
        let verdict = match problem.severity {
            Severity::Error => Verdict::Fails,
            Severity::Warning => Verdict::Warns,
        };
        Finding {
            fix: problem.fix.clone(),
            ..Finding::new(name, verdict, &problem.what)
        }
    }

    fn fix(self, fix: &str) -> Finding {
        Finding {
            fix: Some(fix.to_owned()),
            ..self
        }
    }

    fn text(&self) -> String {
        let verdict = match self.verdict {
            Verdict::Ok => "ok",
            Verdict::Warns => "WARNS",
            Verdict::Fails => "FAILS",
        };
        let mut text = format!("{verdict:5}  {:10}  {}\n", self.name, visible(&self.what));
        for (at, line) in self.fix.iter().flat_map(|fix| fix.lines()).enumerate() {
            let begin = if at == 0 { "fix: " } else { "     " };
            text.push_str(&format!("{:19}{begin}{}\n", "", visible(line)));
        }
        text
    }
}

async fn examine(args: &DoctorArgs) -> Result<Vec<Finding>, Failure> {
    if let Some(status) = minikv_client::local_standby::selected_by(&args.target)? {
        return Ok(standbys::of_directory(&status));
    }
    let target = match (args.target.connection(), &args.target.data_dir) {
        // No server has started in this directory, but its disk can be checked.
        (Err(failure), Some(dir)) if failure.exit == Exit::Denied => {
            let server = Finding::fails("server", &failure);
            return Ok(machine::look(dir).into_iter().chain([server]).collect());
        }
        (target, _) => target?,
    };
    let mut findings = Vec::new();
    // Checks of this machine say nothing about a remote server.
    let is_remote = args
        .target
        .profile_name(&Environment::of_process())
        .is_some()
        || !is_loopback(&target.s3);
    let is_local = !is_remote || args.target.data_dir.is_some();
    if is_local {
        findings.extend(machine::look(&target.data_dir));
    }
    let summary = get(&target, "/admin/v1/summary").await;
    findings.extend(server::look(&target, summary.is_ok()).await);
    let has_failed = |one: &Finding| one.name == "server" && one.verdict == Verdict::Fails;
    match &summary {
        Ok(summary) => findings.extend(summary::findings(summary)),
        Err(failure) if failure.exit == Exit::Denied => {
            let what = "skipped: this key is not allowed to read the status";
            findings.push(Finding::ok("health", what));
        }
        // Without a code, there was no response, which the server check has reported.
        Err(failure) if failure.code.is_none() && findings.iter().any(has_failed) => {}
        Err(failure) => findings.push(Finding::fails("health", failure)),
    }
    certificates::look(&target, &mut findings).await;
    if summary.is_ok() {
        findings.extend(cluster::look(&target).await);
        if is_local {
            findings.extend(drives::look(&target).await);
        }
    }
    findings.extend(policies::look(&target).await);
    Ok(findings)
}

async fn get<T: DeserializeOwned>(target: &ServerConnection, path: &str) -> Result<T, Failure> {
    let call = ClientCall::new(Method::GET).path(path).service("minikv");
    in_time(CliClient::admin(target.clone())?.send_json(call)).await
}

pub async fn run(args: DoctorArgs, output: Output) -> Result<(), Failure> {
    let findings = examine(&args).await?;
    let fail = findings
        .iter()
        .filter(|finding| finding.verdict == Verdict::Fails);
    let fail = fail.count();
    output.answer(
        || findings.iter().map(Finding::text).collect(),
        || serde_json::json!({ "ok": fail == 0, "findings": findings }),
    )?;
    match fail {
        0 => Ok(()),
        1 => Err(Failure::new(Exit::Failure, "1 check failed")),
        _ => Err(Failure::new(Exit::Failure, format!("{fail} checks failed"))),
    }
}

pub(crate) fn is_loopback(endpoint: &Endpoint) -> bool {
    let host = endpoint.host();
    let ip = host.parse::<std::net::IpAddr>();
    host == "localhost" || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finding_shows_the_problem_and_its_fix() {
        let full = Finding::warns("disk", "2 GiB\nfree", "free space\nor add a node");
        assert_eq!(
            full.text(),
            "WARNS  disk        2 GiB\\nfree\n                   fix: free space\n                        or add a node\n"
        );
    }
}
