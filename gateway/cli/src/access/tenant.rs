//! `minikv tenant`: manages tenants.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::identity::TenantRequest;
use minikv_admin::tenants::SuspensionRequest;
use serde_json::Value;

use super::identity::{print, with_json};
use super::tenant_purge;
use crate::operations::cluster::ask;
use minikv_admin::paths::TENANTS;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::Output;
use minikv_client::output::to_the_second;
use minikv_client::pages;
use minikv_transfer::export;

#[derive(Args, Debug)]
pub struct TenantArgs {
    #[command(subcommand)]
    what: TenantCommand,
}

#[derive(Debug, Subcommand)]
enum TenantCommand {
    /// Create a tenant
    #[command(
        after_help = "Examples:\n  minikv tenant create acme\n  minikv tenant create beta --own-names\n  minikv user create alice --tenant acme --policy tenant-admin"
    )]
    Create {
        /// Tenant name: 1 to 128 letters, digits or any of `-_.@+`
        name: String,
        /// Give the tenant its own bucket namespace: other tenants can use the same names, and only its users can access its buckets
        #[arg(long)]
        own_names: bool,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// List tenants
    #[command(after_help = "Examples:\n  minikv tenant ls")]
    Ls {
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Deny all requests by a tenant's users and to its buckets, except root's
    #[command(
        after_help = "No key or policy changes, so `minikv tenant resume` restores all access.\n\nExamples:\n  minikv tenant suspend acme\n  minikv tenant suspend acme --read-only"
    )]
    Suspend {
        /// Tenant name
        name: String,
        /// Deny only changes, so that downloads continue
        #[arg(long)]
        read_only: bool,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// End a tenant's suspension
    #[command(after_help = "Examples:\n  minikv tenant resume acme")]
    Resume {
        /// Tenant name
        name: String,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Write a tenant's buckets as directories, and its declared state as a file
    #[command(
        after_help = "Requires the root key. Running the command again writes only new and changed objects. Old versions and secret keys are not exported.\n\nExamples:\n  minikv tenant export acme ./acme"
    )]
    Export {
        /// Tenant name
        name: String,
        /// Output directory; created if necessary
        dir: PathBuf,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Delete an empty tenant, or a suspended one with everything that it owns
    #[command(
        after_help = "Examples:\n  minikv tenant delete acme\n  minikv tenant suspend acme\n  minikv tenant delete acme --purge"
    )]
    Delete {
        /// Tenant name
        name: String,
        /// Also delete its buckets, objects, users and policies, except locked versions; requires the root key
        #[arg(long)]
        purge: bool,
        /// Do not ask for confirmation
        #[arg(long, requires = "purge")]
        yes: bool,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
}

/// A request for a resource of a tenant.
pub fn call(method: Method, tenant: &str, resource: &str) -> ClientCall {
    ClientCall::new(method)
        .path(TENANTS)
        .part(tenant)
        .part(resource)
}

pub async fn run(args: TenantArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        TenantCommand::Create {
            name,
            own_names,
            target,
        } => {
            let call = ClientCall::new(Method::POST).path(TENANTS).once();
            let request = TenantRequest { name, own_names };
            let done: Value = ask(&target, with_json(call, &request)).await?;
            output.answer(|| format!("created tenant {}", request.name), || done)
        }
        TenantCommand::Ls { target } => {
            let tenants = pages::tenants(&target).await?;
            let header = ["tenant", "account", "users", "created", "state"];
            print(output, header, &tenants, |tenant| {
                let state = match &tenant.suspension {
                    None => "active",
                    Some(suspension) if suspension.read_only => "suspended (read-only)",
                    Some(_) => "suspended",
                };
                [
                    tenant.line.name.clone(),
                    tenant.line.account.clone(),
                    tenant.line.users.to_string(),
                    to_the_second(&tenant.line.created),
                    state.to_owned(),
                ]
            })
        }
        TenantCommand::Suspend {
            name,
            read_only,
            target,
        } => {
            let call = call(Method::PUT, &name, "suspension");
            let done: Value =
                ask(&target, with_json(call, &SuspensionRequest { read_only })).await?;
            let mode = if read_only { " (read-only)" } else { "" };
            output.answer(|| format!("suspended tenant {name}{mode}"), || done)
        }
        TenantCommand::Resume { name, target } => {
            let done: Value = ask(&target, call(Method::DELETE, &name, "suspension")).await?;
            output.answer(|| format!("resumed tenant {name}"), || done)
        }
        TenantCommand::Export { name, dir, target } => {
            export::tenant::run(&name, &dir, &target, output).await
        }
        TenantCommand::Delete {
            name,
            purge: true,
            yes,
            target,
        } => tenant_purge::run(&name, yes, &target, output).await,
        TenantCommand::Delete { name, target, .. } => {
            let call = ClientCall::new(Method::DELETE).path(TENANTS).part(&name);
            let done: Value = ask(&target, call.once()).await?;
            output.answer(|| format!("deleted tenant {name}"), || done)
        }
    }
}
