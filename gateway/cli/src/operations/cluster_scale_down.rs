//! Shrinking a cluster: waiting for a drain, and the Helm chart's check before it stops pods.

use std::time::Duration;

use clap::Args;
use minikv_admin::node_name::fits;
use minikv_base::env::clock;
use minikv_server::cluster::initial::{NodeReport, PeerProbe, ProbeError};

use super::cluster::status;
use super::cluster_status::{is_drained, node_notes};
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::{Output, note, visible};

const INTERVAL: Duration = Duration::from_secs(2);
/// How many requests in a row may find the cluster unavailable.
const MAX_TRIES: usize = 5;
const CANCEL_ROLLBACK: &str = "\nIf this is a rollback, cancel it first: kubectl delete secret -l owner=helm,name=RELEASE,status=pending-rollback";

pub(crate) async fn wait_until_drained(
    target: &ConnectionArgs,
    id: u64,
    output: Output,
) -> Result<(), Failure> {
    let (mut shown, mut failures) = (Vec::new(), 0);
    while failures < MAX_TRIES {
        clock::sleep(INTERVAL).await;
        let status = match status(target).await {
            Ok(status) if status.quorum => status,
            Err(failure) if failure.exit != Exit::Unavailable => return Err(failure),
            _ => {
                failures += 1;
                continue;
            }
        };
        failures = 0;
        let node = status.nodes.iter().find(|node| node.id == id);
        let Some(node) = node.filter(|node| node.state == "draining") else {
            let what = format!("node {id} is no longer draining");
            return Err(Failure::new(Exit::Precondition, what));
        };
        if is_drained(node, &status) {
            return Ok(());
        }
        let mut notes = node_notes(node, &status);
        if node.groups.is_empty() {
            notes.extend(status.waiting.iter().cloned());
        }
        if notes != shown && !output.json {
            note(format!(
                "draining node {id}: {}",
                visible(&notes.join("; "))
            ));
        }
        shown = notes;
    }
    let what =
        format!("the cluster is unavailable; the drain of node {id} resumes when it is back");
    Err(Failure::new(Exit::Unavailable, what)
        .fix("see `minikv cluster status`, and repeat this command"))
}

#[derive(Args, Debug)]
pub(crate) struct CheckRemovedArgs {
    /// Host names of the pods
    #[arg(required = true)]
    pods: Vec<String>,
    #[command(flatten)]
    target: ConnectionArgs,
}

/// Passes if the store is unreachable: it may not be installed yet, or the upgrade may repair it.
pub(crate) async fn check_removed(args: CheckRemovedArgs, output: Output) -> Result<(), Failure> {
    match check_members(args).await {
        Err(failure) if failure.exit != Exit::Precondition => {
            let what = format!("the members were not checked: {}", failure.what);
            output.warn(&Failure::new(failure.exit, what));
            Ok(())
        }
        result => result,
    }
}

async fn check_members(args: CheckRemovedArgs) -> Result<(), Failure> {
    let connection = args.target.connection()?;
    let (http, keys) = (connection.http()?, connection.keys()?);
    let probe = PeerProbe {
        access_key: &keys.access_key,
        secret_key: &keys.secret_key,
        is_https: http.is_https(),
    };
    let members = member_addresses(&probe, &format!("{}:{}", http.host(), http.port()))
        .await
        .map_err(|error| Failure::new(Exit::Unavailable, error.to_string()))?;
    let mut pods = args.pods;
    pods.retain(|pod| members.iter().any(|address| fits(pod, address)));
    if pods.is_empty() {
        return check_rollout(&probe, members, http.port()).await;
    }
    let commands = pods
        .iter()
        .rev()
        .map(|pod| format!("\nminikv cluster drain {pod} --wait\nminikv cluster remove {pod}"));
    let fix = if members.len() < 3 || members.len() >= pods.len() + 3 {
        format!(
            "run these commands in the first pod, and try again:{}",
            String::from_iter(commands)
        )
    } else {
        "keep `replicas`, because a cluster cannot shrink below three nodes. To return to one, restore a backup into a new release".to_owned()
    };
    let what = format!(
        "lowering `replicas` would stop members of the cluster: {}",
        pods.join(", ")
    );
    Err(Failure::new(Exit::Precondition, what).fix(fix + CANCEL_ROLLBACK))
}

/// Kubernetes replaces the pods from the last to the first, and ignores those that are down until
/// their turn comes.
async fn check_rollout(
    probe: &PeerProbe<'_>,
    mut members: Vec<String>,
    port: u16,
) -> Result<(), Failure> {
    members.sort();
    let mut down = None;
    for address in &members {
        let host = address.rsplit_once(':').unwrap_or_default().0;
        let is_up = member_addresses(probe, &format!("{host}:{port}"))
            .await
            .is_ok_and(|known| !known.is_empty());
        match (is_up, down) {
            (false, _) => down = Some(host),
            (true, None) => {}
            (true, Some(down)) => {
                let what = format!("{down} is down, and replacing the pods would also stop {host}");
                let fix = format!(
                    "try again when it is back. To accept a brief outage, set scaleDownCheck=false, or roll back with --no-hooks.{CANCEL_ROLLBACK}"
                );
                return Err(Failure::new(Exit::Precondition, what).fix(fix));
            }
        }
    }
    Ok(())
}

/// Asks as a new node does, which needs no CA.
async fn member_addresses(probe: &PeerProbe<'_>, node: &str) -> Result<Vec<String>, ProbeError> {
    let mut tries = 1;
    loop {
        match probe.ask(node).await {
            Ok((NodeReport::Member(report), _)) => return Ok(report.nodes.into_values().collect()),
            Ok((NodeReport::Empty(_), _)) | Err(ProbeError::Standalone(_)) => return Ok(Vec::new()),
            Err(error) if tries == MAX_TRIES => return Err(error),
            Err(_) => tries += 1,
        }
        clock::sleep(INTERVAL).await;
    }
}
