//! `minikv whoami` and `minikv version`: who you are, and what you are connected to.

use clap::Args;
use http::Method;
use minikv_admin::whoami::OwnIdentity;
use serde_json::json;

use minikv_client::connection::{ConnectionArgs, ServerConnection};
use minikv_client::exit::Failure;
use minikv_client::output::{Output, fields};
use minikv_client::{CliClient, ClientCall};

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  minikv whoami\n  minikv whoami --profile prod")]
pub struct WhoamiArgs {
    #[command(flatten)]
    target: ConnectionArgs,
}

#[derive(Args, Debug)]
#[command(after_help = "Examples:\n  minikv version\n  minikv version --server")]
pub struct VersionArgs {
    /// Also show the server's version
    #[arg(long)]
    server: bool,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub(crate) async fn fetch(connection: ServerConnection) -> Result<OwnIdentity, Failure> {
    CliClient::admin(connection)?
        .send_json(
            ClientCall::new(Method::GET)
                .path("/admin/v1/whoami")
                .service("minikv"),
        )
        .await
}

pub async fn run(args: WhoamiArgs, output: Output) -> Result<(), Failure> {
    let connection = args.target.connection()?;
    let own = fetch(connection.clone()).await?;
    let restriction = if own.restricted {
        ", restricted by its own policy"
    } else {
        ""
    };
    let text = fields([
        ("user", &*own.user),
        ("tenant", &own.tenant),
        ("policies", &own.policies.join(", ")),
        ("access key", &format!("{}{restriction}", own.access_key)),
        ("key source", &connection.keys()?.from),
        ("expires", own.expires.as_deref().unwrap_or_default()),
        ("server", &connection.http.to_string()),
    ]);
    output.answer(|| text, || json!(own))
}

pub async fn version(args: VersionArgs, output: Output) -> Result<(), Failure> {
    let client = env!("CARGO_PKG_VERSION");
    if !args.server {
        return output.answer(
            || format!("minikv {client}"),
            || json!({ "version": client }),
        );
    }
    let server = fetch(args.target.connection()?).await?.server_version;
    output.answer(
        || format!("minikv {client}\nserver {server}"),
        || json!({ "version": client, "server_version": server }),
    )
}
