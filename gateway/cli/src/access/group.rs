//! `minikv group`: manages groups of users.

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::groups::{GroupRequest, UserGroups};
use serde_json::Value;

use super::identity::{TenantScopeArgs, print, with_json};
use minikv_client::ClientCall;
use minikv_client::exit::Failure;
use minikv_client::output::Output;

#[derive(Args, Debug)]
pub struct GroupArgs {
    #[command(subcommand)]
    what: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// Create a group
    #[command(
        after_help = "Examples:\n  minikv group create staff --policy readwrite\n  minikv group create corp:engineers --policy readonly\n\nThe members of PROVIDER:GROUP are the users for whom that identity provider reports the group."
    )]
    Create {
        #[command(flatten)]
        group: GroupNameArgs,
        /// Policy to attach to the group; can be repeated
        #[arg(long = "policy", value_name = "NAME")]
        policies: Vec<String>,
    },
    /// List groups with their policies and members
    #[command(after_help = "Examples:\n  minikv group ls")]
    Ls(TenantScopeArgs),
    /// Add users to a group
    #[command(after_help = "Examples:\n  minikv group add staff alice bob")]
    Add(MembershipArgs),
    /// Remove users from a group
    #[command(after_help = "Examples:\n  minikv group remove staff bob")]
    Remove(MembershipArgs),
    /// Disable a group. Its policies stop allowing access, but what they deny stays denied.
    #[command(after_help = "Examples:\n  minikv group disable staff")]
    Disable(GroupNameArgs),
    /// Enable a disabled group
    #[command(after_help = "Examples:\n  minikv group enable staff")]
    Enable(GroupNameArgs),
    /// Delete a group that has no members
    #[command(after_help = "Examples:\n  minikv group delete staff")]
    Delete(GroupNameArgs),
}

#[derive(Args, Debug)]
struct GroupNameArgs {
    /// Group name
    #[arg(value_name = "GROUP")]
    name: String,
    #[command(flatten)]
    scope: TenantScopeArgs,
}

#[derive(Args, Debug)]
struct MembershipArgs {
    #[command(flatten)]
    group: GroupNameArgs,
    /// User names
    #[arg(value_name = "USER", required = true)]
    users: Vec<String>,
}

impl MembershipArgs {
    async fn change(
        &self,
        method: Method,
        verb: &str,
        preposition: &str,
        output: Output,
    ) -> Result<(), Failure> {
        let GroupNameArgs { name, scope } = &self.group;
        let done = |user: &str| format!("{verb} {user} {preposition} group {name}");
        scope
            .change_each(
                method,
                &["groups", name, "members"],
                &self.users,
                output,
                done,
            )
            .await
    }
}

impl GroupNameArgs {
    async fn change(
        &self,
        method: Method,
        path: &[&str],
        done: &str,
        output: Output,
    ) -> Result<(), Failure> {
        let call = self
            .scope
            .call(method, &[&["groups", &self.name], path].concat());
        let response: Value = self.scope.change(call).await?;
        output.answer(|| format!("{done} group {}", self.name), || response)
    }
}

pub async fn run(args: GroupArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        GroupCommand::Create {
            group: GroupNameArgs { name, scope },
            policies,
        } => {
            let request = GroupRequest {
                name,
                tenant: scope.tenant.clone(),
                policies,
            };
            let call = ClientCall::new(Method::POST).path("/admin/v1/groups");
            let response: Value = scope.change(with_json(call, &request)).await?;
            output.answer(|| format!("created group {}", request.name), || response)
        }
        GroupCommand::Ls(scope) => {
            let UserGroups { groups } = scope.list(scope.call(Method::GET, &["groups"])).await?;
            print(
                output,
                ["group", "tenant", "policies", "members", ""],
                &groups,
                |group| {
                    let status = if group.enabled { "" } else { "disabled" };
                    [
                        group.name.clone(),
                        group.tenant.clone(),
                        group.policies.join(", "),
                        group.members.join(", "),
                        status.to_owned(),
                    ]
                },
            )
        }
        GroupCommand::Add(args) => args.change(Method::PUT, "added", "to", output).await,
        GroupCommand::Remove(args) => args.change(Method::DELETE, "removed", "from", output).await,
        GroupCommand::Disable(group) => {
            group
                .change(Method::POST, &["disable"], "disabled", output)
                .await
        }
        GroupCommand::Enable(group) => {
            group
                .change(Method::POST, &["enable"], "enabled", output)
                .await
        }
        GroupCommand::Delete(group) => group.change(Method::DELETE, &[], "deleted", output).await,
    }
}
