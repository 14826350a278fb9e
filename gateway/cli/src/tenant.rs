//! `minikv tenant`: manages tenants.

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::http::identity::{TenantRequest, Tenants};
use serde_json::Value;

use super::client::ClientCall;
use super::client::pages::read_list;
use super::cluster::ask;
use super::connection::ConnectionArgs;
use super::exit::Failure;
use super::identity::{print, with_json};
use super::ls::to_the_second;
use super::output::Output;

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
    /// Delete a tenant that has no buckets, users or policies
    #[command(after_help = "Examples:\n  minikv tenant delete acme")]
    Delete {
        /// Tenant name
        name: String,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
}

const PATH: &str = "/admin/v1/tenants";

pub async fn run(args: TenantArgs, output: Output) -> Result<(), Failure> {
    match args.what {
        TenantCommand::Create {
            name,
            own_names,
            target,
        } => {
            let call = ClientCall::new(Method::POST).path(PATH).once();
            let request = TenantRequest { name, own_names };
            let done: Value = ask(&target, with_json(call, &request)).await?;
            output.answer(|| format!("created tenant {}", request.name), || done)
        }
        TenantCommand::Ls { target } => {
            let Tenants { tenants } =
                read_list(&target, ClientCall::new(Method::GET).path(PATH)).await?;
            let header = ["tenant", "account", "users", "created"];
            print(output, header, &tenants, |tenant| {
                [
                    tenant.name.clone(),
                    tenant.account.clone(),
                    tenant.users.to_string(),
                    to_the_second(&tenant.created),
                ]
            })
        }
        TenantCommand::Delete { name, target } => {
            let call = ClientCall::new(Method::DELETE).path(PATH).part(&name);
            let done: Value = ask(&target, call.once()).await?;
            output.answer(|| format!("deleted tenant {name}"), || done)
        }
    }
}
