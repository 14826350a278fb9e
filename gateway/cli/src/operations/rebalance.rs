//! `minikv rebalance`: shows the moves that would balance a cluster, and runs them once confirmed.

use std::time::Duration;

use clap::Args;
use http::Method;
use indicatif::ProgressStyle;
use minikv_admin::rebalance::Rebalance;
use serde_json::json;

use super::cluster::{ask, status};
use minikv_client::ClientCall;
use minikv_client::confirm::agrees;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::Output;

const PATH: &str = "/admin/v1/cluster/rebalance";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  # Show the planned moves and ask for confirmation
  minikv rebalance
  # Skip the confirmation
  minikv rebalance --yes

Leaders are rebalanced automatically; run this command to do it without waiting. Clients wait a few \
milliseconds during each handover. If you interrupt the command, moves in progress continue; `minikv cluster status` shows them.")]
pub struct RebalanceArgs {
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: RebalanceArgs, output: Output) -> Result<(), Failure> {
    let plan = ask_for(&args.target, Method::GET).await?;
    if plan.moves.is_empty() && plan.leaders.is_empty() {
        let nothing = || {
            format!(
                "{}nothing to move: the cluster is balanced\n",
                silent(&plan)
            )
        };
        return output.answer(nothing, || json!(plan));
    }
    if !(args.yes || agrees(output, &text(&plan))?) {
        output.answer(|| text(&plan), || json!(plan))?;
        output.hint("nothing was changed", "minikv rebalance --yes");
        return Ok(());
    }
    let done = ask_for(&args.target, Method::POST).await?;
    if !done.moves.is_empty() {
        wait_for_groups(&args.target, output).await?;
    }
    output.answer(|| format!("{}done\n", text(&done)), || json!(done))
}

async fn ask_for(target: &ConnectionArgs, method: Method) -> Result<Rebalance, Failure> {
    ask(target, ClientCall::new(method).path(PATH)).await
}

/// Waits until every group is on its assigned nodes.
async fn wait_for_groups(target: &ConnectionArgs, output: Output) -> Result<(), Failure> {
    let bar = output.progress_bar(0);
    if let Ok(style) = ProgressStyle::with_template("{pos} of {len} groups settled {wide_bar}") {
        bar.set_style(style);
    }
    loop {
        let groups = status(target).await?.groups;
        // The responding node only knows about the groups that it has replicas of.
        let known = groups.iter().filter(|group| !group.members.is_empty());
        let (settled, all) = known.fold((0, 0), |(settled, all), group| {
            (settled + u64::from(group.settled), all + 1)
        });
        bar.set_length(all);
        bar.set_position(settled);
        if settled == all {
            bar.finish_and_clear();
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn silent(plan: &Rebalance) -> String {
    let line = |node: &u64| format!("node {node} is not responding and was excluded\n");
    plan.silent.iter().map(line).collect()
}

fn text(plan: &Rebalance) -> String {
    let nodes = |nodes: &[u64]| {
        let nodes: Vec<String> = nodes.iter().map(u64::to_string).collect();
        nodes.join(" ")
    };
    let mut text = silent(plan);
    for one in &plan.moves {
        let (from, to) = (nodes(&one.from), nodes(&one.to));
        text.push_str(&format!(
            "group {}: move from nodes {from} to nodes {to}\n",
            one.group
        ));
    }
    for one in &plan.leaders {
        let (group, from, to) = (one.group, one.from, one.to);
        text.push_str(&format!(
            "group {group}: transfer leadership from node {from} to node {to}\n"
        ));
    }
    text
}
