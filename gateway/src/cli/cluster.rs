//! `minikv cluster`: the nodes of a cluster.

use clap::{Args, Subcommand};
use http::Method;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::client::{Call, Client};
use super::cluster_status;
use super::exit::{Exit, Failure};
use super::output::Output;
use super::recover_cluster as recover;
use super::target::{Prefer, Target, TargetArgs};
use super::token::{self, TokenArgs};
use crate::config::Environment;
use crate::http::cluster::{ClusterStatus, Invitation};
use crate::serve::cluster::address::parse_node;

#[derive(Args, Debug)]
pub struct ClusterArgs {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Print a join token, valid for 24 hours, and the commands for new nodes; or one for gateways, valid until it is revoked
    #[command(
        after_help = "Examples:\n  minikv cluster token\n  minikv cluster token --role gateway\n  minikv cluster token --list          those for gateways\n  minikv cluster token --revoke 2      gateways that joined with it stop\n  minikv server --join $(minikv cluster token --json | jq -r '.token + \"@\" + .address')"
    )]
    Token(TokenArgs),
    /// Show which nodes are up, their disk usage, and the leader and members of each group
    #[command(
        after_help = "Examples:\n  minikv cluster status\n  minikv cluster status --json | jq .nodes"
    )]
    Status {
        #[command(flatten)]
        target: TargetArgs,
    },
    /// Move all data of a node to others; it serves meanwhile
    #[command(
        after_help = "Examples:\n  minikv cluster drain 3\n  minikv cluster status        until it holds no group"
    )]
    Drain(NodeArgs),
    /// Cancel a drain
    #[command(after_help = "Examples:\n  minikv cluster undrain 3")]
    Undrain(NodeArgs),
    /// Remove a node for ever: one that was drained, or with --force one that is lost
    #[command(
        after_help = "Examples:\n  minikv cluster remove 3\n  minikv cluster remove 3 --force        its disk is lost for good\n\nTo put a new machine in the place of a lost one: minikv server --join TOKEN@HOST:9002 --replace 3"
    )]
    Remove {
        #[command(flatten)]
        node: NodeArgs,
        /// Also if groups have copies there. What only this node held is lost.
        #[arg(long)]
        force: bool,
    },
    /// Keep 3 or 5 copies of everything, once there are as many nodes
    #[command(
        after_help = "Examples:\n  minikv cluster replicas 5        any two nodes may fail\n  minikv cluster status            until every group has five nodes"
    )]
    Replicas {
        /// 3 or 5. It cannot be lowered when there are more copies already.
        copies: u32,
        #[command(flatten)]
        target: TargetArgs,
    },
    /// After a majority was lost for good: go on with the nodes that are left
    #[command(after_help = recover::HELP)]
    Recover(recover::RecoverArgs),
    /// After all nodes run a newer minikv: let them write what the older one cannot read
    #[command(
        after_help = "Examples:\n  minikv cluster upgrade\n\nA cluster does this automatically a day after its last node was upgraded; a single node does not. Until then you can roll back to the older minikv."
    )]
    Upgrade {
        #[command(flatten)]
        target: TargetArgs,
    },
}

#[derive(Args, Debug)]
struct NodeArgs {
    /// Id of the node, as `minikv cluster status` shows it
    node: String,
    #[command(flatten)]
    target: TargetArgs,
}

/// Path below `/admin/v1`, of a node of the cluster.
pub(super) const PATH: &str = "/admin/v1/cluster";

/// Requests the status, also from a cluster without a quorum.
pub(super) fn status_call() -> Call {
    Call::new(Method::GET).path(PATH).query("partial", "true")
}

pub(super) async fn ask<T: DeserializeOwned>(
    target: &TargetArgs,
    call: Call,
) -> Result<T, Failure> {
    let target = Target::find(target, &Environment::of_process(), Prefer::Environment)?;
    let client = Client::admin(target)?;
    client.send_json(call.service("minikv")).await
}

/// A join token from the server that `target` names.
pub async fn invite(target: &TargetArgs) -> Result<Invitation, Failure> {
    let call = Call::new(Method::POST).path(&format!("{PATH}/token"));
    ask(target, call).await
}

pub async fn status(target: &TargetArgs) -> Result<ClusterStatus, Failure> {
    ask(target, status_call()).await
}

pub async fn run(args: ClusterArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        What::Token(args) => token::run(args, output).await,
        What::Status { target } => {
            let status = status(&target).await?;
            output.answer(|| cluster_status::text(&status), || json!(status))?;
            if status.quorum {
                Ok(())
            } else {
                Err(cluster_status::no_quorum())
            }
        }
        What::Upgrade { target } => {
            let call = Call::new(Method::POST).path(&format!("{PATH}/upgrade"));
            let done: serde_json::Value = ask(&target, call).await?;
            let text = format!("the cluster has version {}", done["cluster_version"]);
            output.answer(|| text, || done)
        }
        What::Replicas { copies, target } => {
            let call = Call::new(Method::POST).path(&format!("{PATH}/replicas/{copies}"));
            let done = ask::<serde_json::Value>(&target, call).await?;
            let text = format!(
                "the cluster keeps {copies} copies of everything, once it has as many nodes"
            );
            output.answer(|| text, || done)
        }
        What::Drain(node) => change(node, "drain", false, output).await,
        What::Undrain(node) => change(node, "undrain", false, output).await,
        What::Remove { node, force } => change(node, "remove", force, output).await,
        What::Recover(args) => recover::run(args, output).await,
    }
}

async fn change(args: NodeArgs, what: &str, force: bool, output: Output) -> Result<(), Failure> {
    let node = parse_node(&args.node);
    let node = node.map_err(|error| Failure::new(Exit::Usage, error.to_string()))?;
    let mut call = Call::new(Method::POST).path(&format!("{PATH}/nodes/{node}/{what}"));
    if force {
        call = call.query("force", "true");
    }
    let json = ask(&args.target, call).await?;
    let text = match what {
        "drain" => {
            format!("draining node {node}; minikv cluster status shows when it can be removed")
        }
        "undrain" => format!("node {node} keeps its data"),
        _ => format!("removed node {node} from the cluster"),
    };
    output.answer(|| text, || json)
}
