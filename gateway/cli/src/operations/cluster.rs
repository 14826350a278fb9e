//! `minikv cluster`: the nodes of a cluster.

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::cluster::{ClusterStatus, Invitation};
use minikv_admin::node_name::{NodeName, NodeNameError, find_in};
use minikv_config::Environment;
use minikv_server::cluster::address::parse_node_name;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::cluster_scale_down::{self as scale_down, CheckRemovedArgs};
use super::cluster_status;
use super::impact::warn_and_send;
use super::recover_cluster as recover;
use super::token::{self, TokenArgs};
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

#[derive(Args, Debug)]
pub struct ClusterArgs {
    #[command(subcommand)]
    what: ClusterCommand,
}

#[derive(Debug, Subcommand)]
enum ClusterCommand {
    /// Print a join token and the commands that use it. Node tokens are valid for 24 hours, gateway tokens until revoked.
    #[command(
        after_help = "Examples:\n  minikv cluster token\n  minikv cluster token --role gateway\n  # List the gateway tokens\n  minikv cluster token --list\n  # Revoke token 2 and stop the gateways that joined with it\n  minikv cluster token --revoke 2\n  minikv server --join $(minikv cluster token --json | jq -r '.token + \"@\" + .address')"
    )]
    Token(TokenArgs),
    /// Show which nodes are up, their disk usage, and the leader and members of each group
    #[command(
        after_help = "Examples:\n  minikv cluster status\n  minikv cluster status --json | jq .nodes"
    )]
    Status {
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Move all data from a node to other nodes while it continues to serve requests
    #[command(
        after_help = "Examples:\n  minikv cluster drain 3\n  minikv cluster drain db-3 --wait && minikv cluster remove db-3"
    )]
    Drain {
        #[command(flatten)]
        node: NodeArgs,
        /// Wait until the node is ready to remove. The drain continues if you interrupt the command.
        #[arg(long)]
        wait: bool,
    },
    /// Fail if the Helm chart would remove a member's pod, or restart one while another is down
    #[command(
        hide = true,
        after_help = "Examples:\n  minikv cluster check-removed store-minikv-3 store-minikv-4"
    )]
    CheckRemoved(CheckRemovedArgs),
    /// Cancel a drain
    #[command(after_help = "Examples:\n  minikv cluster undrain 3")]
    Undrain(NodeArgs),
    /// Keep a node's data from being rebuilt on other nodes while it is down
    #[command(
        after_help = "Examples:\n  minikv cluster maintenance 3\n  minikv cluster maintenance 3 --end\n\nOtherwise the replicas and drives of a node that has been down for store.rebuild-after-seconds are rebuilt elsewhere. A rebuild that has already begun continues."
    )]
    Maintenance {
        #[command(flatten)]
        node: NodeArgs,
        /// End the maintenance
        #[arg(long)]
        end: bool,
    },
    /// Permanently remove a drained node, or a lost node with --force
    #[command(
        after_help = "Examples:\n  minikv cluster remove 3\n  # Remove a node whose disk is permanently lost\n  minikv cluster remove 3 --force\n\nTo replace a lost node with a new machine: minikv server --join TOKEN@HOST:9002 --replace 3"
    )]
    Remove {
        #[command(flatten)]
        node: NodeArgs,
        /// Remove the node even if it still holds replicas. Data stored only on this node is lost.
        #[arg(long)]
        force: bool,
    },
    /// Set the number of replicas to 3 or 5, effective once the cluster has that many nodes
    #[command(
        after_help = "Examples:\n  # Tolerate the loss of any two nodes\n  minikv cluster replicas 5\n  # Repeat until every group has five nodes\n  minikv cluster status"
    )]
    Replicas {
        /// Number of replicas: 3 or 5. It cannot be lower than the number of replicas that already exist.
        copies: u32,
        #[command(flatten)]
        target: ConnectionArgs,
    },
    /// Recover a cluster from its surviving nodes after a majority is permanently lost
    #[command(after_help = recover::HELP)]
    Recover(recover::RecoverClusterArgs),
    /// Finalize an upgrade: allow the nodes to write formats that the older minikv cannot read
    #[command(
        after_help = "Examples:\n  minikv cluster upgrade\n\nRun this command after all nodes have been upgraded. A cluster finalizes automatically one day after its last node is upgraded; a single node does so when a request needs a newer feature. Until the upgrade is finalized, you can roll back to the older minikv."
    )]
    Upgrade {
        #[command(flatten)]
        target: ConnectionArgs,
    },
}

#[derive(Args, Debug)]
struct NodeArgs {
    /// Node ID, host name or address, as shown by `minikv cluster status`
    node: String,
    #[command(flatten)]
    target: ConnectionArgs,
}

/// The base path of the cluster admin API.
pub(crate) const PATH: &str = "/admin/v1/cluster";

/// A status request that also works on a cluster without a quorum.
pub(crate) fn status_call() -> ClientCall {
    ClientCall::new(Method::GET)
        .path(PATH)
        .query("partial", "true")
}

pub(crate) async fn ask<T: DeserializeOwned>(
    target: &ConnectionArgs,
    call: ClientCall,
) -> Result<T, Failure> {
    connect(target)?.send_json(call.service("minikv")).await
}

pub(crate) fn connect(target: &ConnectionArgs) -> Result<CliClient, Failure> {
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)?;
    CliClient::admin(target)
}

/// A join token from the server that `target` names.
pub async fn invite(target: &ConnectionArgs) -> Result<Invitation, Failure> {
    let call = ClientCall::new(Method::POST).path(&format!("{PATH}/token"));
    ask(target, call).await
}

pub async fn status(target: &ConnectionArgs) -> Result<ClusterStatus, Failure> {
    ask(target, status_call()).await
}

pub async fn run(args: ClusterArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        ClusterCommand::Token(args) => token::run(args, output).await,
        ClusterCommand::Status { target } => {
            let status = status(&target).await?;
            output.answer(|| cluster_status::text(&status), || json!(status))?;
            if status.quorum {
                Ok(())
            } else {
                Err(cluster_status::no_quorum())
            }
        }
        ClusterCommand::Upgrade { target } => {
            let call = ClientCall::new(Method::POST).path(&format!("{PATH}/upgrade"));
            let done: serde_json::Value = ask(&target, call).await?;
            let text = format!("the cluster version is now {}", done["cluster_version"]);
            output.answer(|| text, || done)
        }
        ClusterCommand::Replicas { copies, target } => {
            let call = ClientCall::new(Method::POST).path(&format!("{PATH}/replicas/{copies}"));
            let done = ask::<serde_json::Value>(&target, call).await?;
            let text = format!(
                "the cluster will keep {copies} copies of all data once it has that many nodes"
            );
            output.answer(|| text, || done)
        }
        ClusterCommand::Drain { node, wait: false } => change(node, "drain", false, output).await,
        ClusterCommand::Drain { node, wait: true } => {
            let (id, done) = send_change(&node, "drain", false, output).await?;
            scale_down::wait_until_drained(&node.target, id, output).await?;
            output.answer(|| format!("node {id} is drained, ready to remove"), || done)
        }
        ClusterCommand::CheckRemoved(args) => scale_down::check_removed(args, output).await,
        ClusterCommand::Undrain(node) => change(node, "undrain", false, output).await,
        ClusterCommand::Maintenance { node, end } => {
            let what = if end {
                "end-maintenance"
            } else {
                "begin-maintenance"
            };
            change(node, what, false, output).await
        }
        ClusterCommand::Remove { node, force } => change(node, "remove", force, output).await,
        ClusterCommand::Recover(args) => recover::run(args, output).await,
    }
}

/// Resolves a name once, so that a retried request cannot affect another node.
pub(crate) async fn node_id(target: &ConnectionArgs, name: &str) -> Result<u64, Failure> {
    match parse_node_name(name).map_err(|error| Failure::new(Exit::Usage, error.to_string()))? {
        NodeName::Id(id) => Ok(id),
        NodeName::Host(host) => {
            find_in(&status(target).await?, &host).map_err(|error| match error {
                NodeNameError::Unknown(_) => Failure::new(Exit::NotFound, error.to_string()),
                _ => Failure::new(Exit::Usage, error.to_string()),
            })
        }
    }
}

/// Returns the node's ID and the server's response.
async fn send_change(
    args: &NodeArgs,
    what: &str,
    force: bool,
    output: Output,
) -> Result<(u64, serde_json::Value), Failure> {
    let node = node_id(&args.target, &args.node).await?;
    let mut call = ClientCall::new(Method::POST).path(&format!("{PATH}/nodes/{node}/{what}"));
    if force {
        call = call.query("force", "true");
    }
    let json = if force || what == "drain" {
        warn_and_send(
            &args.target,
            &format!("{what}-node"),
            &node.to_string(),
            call,
            output,
        )
        .await?
    } else {
        ask(&args.target, call).await?
    };
    Ok((node, json))
}

async fn change(args: NodeArgs, what: &str, force: bool, output: Output) -> Result<(), Failure> {
    let (node, json) = send_change(&args, what, force, output).await?;
    let text = match what {
        "drain" => {
            format!("draining node {node}; minikv cluster status shows when it can be removed")
        }
        "undrain" => format!("canceled the drain of node {node}"),
        "begin-maintenance" => format!(
            "node {node} is in maintenance until you run: minikv cluster maintenance {node} --end"
        ),
        "end-maintenance" => format!("ended the maintenance of node {node}"),
        _ if args.node.parse::<u64>().is_err() => {
            format!("removed node {node} ({}) from the cluster", args.node)
        }
        _ => format!("removed node {node} from the cluster"),
    };
    output.answer(|| text, || json)
}
