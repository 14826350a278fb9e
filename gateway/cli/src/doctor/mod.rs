//! `minikv doctor`: checks the machine and its server, and reports problems and how to fix them.
//!
//! Always true:
//! * checks are independent: one failure does not stop the others;
//! * a check removes everything that it wrote.

mod backups;
mod certificates;
mod cluster;
mod drives;
mod machine;
mod policies;
mod server;
mod standbys;

use clap::Args;
use minikv_config::Environment;
use serde::Serialize;

use super::client::endpoint::Endpoint;
use super::connection::ConnectionArgs;
use super::exit::{Exit, Failure};
use super::output::{Output, visible};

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
    name: &'static str,
    verdict: Verdict,
    what: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    fix: Option<String>,
}

impl Finding {
    fn new(name: &'static str, verdict: Verdict, what: impl Into<String>) -> Finding {
        Finding {
            name,
            verdict,
            what: what.into(),
            fix: None,
        }
    }

    fn ok(name: &'static str, what: impl Into<String>) -> Finding {
        Finding::new(name, Verdict::Ok, what)
    }

    fn warns(name: &'static str, what: impl Into<String>, fix: &str) -> Finding {
        Finding::new(name, Verdict::Warns, what).fix(fix)
    }

    fn fails(name: &'static str, failure: &Failure) -> Finding {
        Finding {
            fix: failure.fix.clone(),
            ..Finding::new(name, Verdict::Fails, &*failure.what)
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
    if let Some(status) = crate::standby::local::selected_by(&args.target)? {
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
    findings.extend(server::look(&target).await);
    findings.extend(certificates::look(&args.target, &target).await);
    let mut of_drives = drives::look(&target, is_local).await;
    findings.extend(cluster::look(&target, &mut of_drives).await);
    findings.extend(of_drives);
    findings.extend(backups::look(&target).await);
    findings.extend(standbys::look(&args.target).await);
    findings.extend(policies::look(&target).await);
    Ok(findings)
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

pub(super) fn is_loopback(endpoint: &Endpoint) -> bool {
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
