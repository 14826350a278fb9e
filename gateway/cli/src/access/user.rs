//! `minikv user`: manages the users stored in the directory, which can be changed at run time.

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::identity::{UserRequest, Users};
use serde_json::Value;

use super::identity::{TenantScopeArgs, print, with_json};
use minikv_client::ClientCall;
use minikv_client::exit::Failure;
use minikv_client::output::Output;
use minikv_client::output::to_the_second;

#[derive(Args, Debug)]
pub struct UserArgs {
    #[command(subcommand)]
    what: UserCommand,
}

#[derive(Debug, Subcommand)]
enum UserCommand {
    /// Create a user
    #[command(
        after_help = "Examples:\n  minikv user create alice --policy readwrite\n  # Create a first access key\n  minikv access-key create --user alice\n  minikv user create bob --tenant acme --policy tenant-admin\n\nA user without a policy has no permissions. The built-in policies are readonly, readwrite, writeonly, tenant-admin, operator and admin; `minikv policy ls` shows what each allows."
    )]
    Create {
        /// User name: 1 to 128 letters, digits or any of `-_.@+`; PROVIDER:SUBJECT for a user of an identity provider
        name: String,
        /// Policy to attach to the user; can be repeated
        #[arg(long = "policy", value_name = "NAME")]
        policies: Vec<String>,
        #[command(flatten)]
        tenant_scope: TenantScopeArgs,
    },
    /// List users
    #[command(after_help = "Examples:\n  minikv user ls\n  minikv user ls --tenant acme --json")]
    Ls {
        #[command(flatten)]
        tenant_scope: TenantScopeArgs,
    },
    /// Disable a user. All of the user's access keys stop working immediately.
    #[command(after_help = "Examples:\n  minikv user disable alice")]
    Disable(UserNameArgs),
    /// Enable a disabled user
    #[command(after_help = "Examples:\n  minikv user enable alice")]
    Enable(UserNameArgs),
    /// Enable or disable self-service access keys for a user
    #[command(after_help = "Examples:\n  minikv user self-service alice off")]
    SelfService {
        #[command(flatten)]
        user: UserNameArgs,
        /// Whether it is allowed
        #[arg(value_parser = ["on", "off"])]
        state: String,
    },
    /// Delete a user and all of the user's access keys. Buckets are kept.
    #[command(after_help = "Examples:\n  minikv user delete alice")]
    Delete(UserNameArgs),
}

#[derive(Args, Debug)]
struct UserNameArgs {
    /// User name
    name: String,
    #[command(flatten)]
    tenant_scope: TenantScopeArgs,
}

pub async fn run(args: UserArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        UserCommand::Create {
            name,
            policies,
            tenant_scope,
        } => create(name, policies, &tenant_scope, output).await,
        UserCommand::Ls { tenant_scope } => {
            let Users { users } = tenant_scope
                .list(tenant_scope.call(Method::GET, &["users"]))
                .await?;
            let header = ["user", "tenant", "policies", "keys", "created", ""];
            print(output, header, &users, |user| {
                let notes = [
                    (!user.enabled).then_some("disabled"),
                    user.removed.then_some("removed by the provider"),
                    user.display_name.as_deref(),
                ];
                [
                    user.name.clone(),
                    user.tenant.clone(),
                    user.policies.join(", "),
                    user.access_keys.to_string(),
                    to_the_second(&user.created),
                    notes.into_iter().flatten().collect::<Vec<_>>().join(", "),
                ]
            })
        }
        UserCommand::Disable(user) => {
            change(&user, Method::POST, &["disable"], "disabled", output).await
        }
        UserCommand::Enable(user) => {
            change(&user, Method::POST, &["enable"], "enabled", output).await
        }
        UserCommand::SelfService { user, state } => {
            let what = if state == "on" { "enable" } else { "disable" };
            change(
                &user,
                Method::POST,
                &["self-service", what],
                &format!("{what}d self-service for"),
                output,
            )
            .await
        }
        UserCommand::Delete(user) => change(&user, Method::DELETE, &[], "deleted", output).await,
    }
}

async fn create(
    name: String,
    policies: Vec<String>,
    tenant_scope: &TenantScopeArgs,
    output: Output,
) -> Result<(), Failure> {
    let request = UserRequest {
        name,
        tenant: tenant_scope.tenant.clone(),
        policies,
    };
    let call = ClientCall::new(Method::POST).path("/admin/v1/users");
    let done: Value = tenant_scope.change(with_json(call, &request)).await?;
    let name = &request.name;
    output.answer(|| format!("created user {name}"), || done)?;
    let of_tenant = match &tenant_scope.tenant {
        Some(tenant) => format!(" --tenant {tenant}"),
        None => String::new(),
    };
    if request.policies.is_empty() {
        output.hint(
            &format!("{name} has no policy and therefore no permissions"),
            &format!("minikv bucket grant BUCKET --read-write --user {name}{of_tenant}, or for all buckets: minikv policy attach readwrite --user {name}{of_tenant}"),
        );
    }
    Ok(())
}

async fn change(
    user: &UserNameArgs,
    method: Method,
    what: &[&str],
    done: &str,
    output: Output,
) -> Result<(), Failure> {
    let name = &user.name;
    let path = [&["users", name][..], what].concat();
    let call = user.tenant_scope.call(method, &path);
    let answer: Value = user.tenant_scope.change(call).await?;
    output.answer(|| format!("{done} user {name}"), || answer)
}
