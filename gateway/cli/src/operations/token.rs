//! `minikv cluster token`: manages the tokens that storage nodes and gateways join with.

use clap::Args;
use http::Method;
use minikv_admin::cluster::Invitation;
use minikv_admin::gateways::{GatewayToken, GatewayTokenList};
use minikv_config::ServerRole;
use minikv_model::object::dates;
use serde_json::json;

use super::cluster::{PATH, ask, invite};
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::Output;

#[derive(Args, Debug)]
pub struct TokenArgs {
    /// Role of the server that joins with the token: node or gateway
    #[arg(long, value_name = "ROLE", default_value_t)]
    role: ServerRole,
    /// Print only TOKEN@HOST:PORT, the value for --join
    #[arg(long, conflicts_with_all = ["list", "revoke"])]
    join_only: bool,
    /// List the gateway tokens
    #[arg(long, conflicts_with_all = ["role", "revoke"])]
    list: bool,
    /// Revoke a gateway token. Gateways that joined with it stop
    #[arg(long, value_name = "NUMBER", conflicts_with = "role")]
    revoke: Option<u32>,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: TokenArgs, output: Output) -> Result<(), Failure> {
    let target = &args.target;
    let tokens = format!("{PATH}/gateway-tokens");
    if let Some(number) = args.revoke {
        let call = ClientCall::new(Method::DELETE).path(&format!("{tokens}/{number}"));
        let done: serde_json::Value = ask(target, call).await?;
        let text = format!(
            "revoked token {number}; gateways that joined with it will stop within seconds"
        );
        return output.answer(|| text, || done);
    }
    if args.list {
        let list: GatewayTokenList =
            ask(target, ClientCall::new(Method::GET).path(&tokens)).await?;
        return output.answer(|| listed(&list), || json!(list));
    }
    let text = |made: &Invitation, explained: fn(&Invitation) -> String| match args.join_only {
        true => format!("{}@{}\n", made.token, made.address),
        false => explained(made),
    };
    match args.role {
        ServerRole::Node => {
            let made = invite(target).await?;
            output.answer(|| text(&made, invitation), || json!(made))
        }
        ServerRole::Gateway => {
            let made: Invitation = ask(target, ClientCall::new(Method::POST).path(&tokens)).await?;
            output.answer(|| text(&made, for_gateways), || json!(made))
        }
    }
}

fn invitation(made: &Invitation) -> String {
    let Invitation {
        cluster,
        token,
        address,
    } = made;
    format!(
        "Run this on another machine, with an empty data directory (valid for 24 hours; anyone with the token can join):\n\n\
         \x20 minikv server --join {token}@{address}\n\n\
         Cluster {cluster}. With `--cluster {cluster}` a node never creates a new store on an empty or unmounted disk.\n"
    )
}

fn for_gateways(made: &Invitation) -> String {
    let Invitation { token, address, .. } = made;
    format!(
        "Run this on any number of machines:\n\n\
         \x20 minikv server --role gateway --s3-addr :9000 --join {token}@{address}\n\n\
         The token is valid until it is revoked (minikv cluster token --list). Anyone with it can read and write every object: protect it like \
         the root credentials.\n"
    )
}

fn listed(list: &GatewayTokenList) -> String {
    let line = |token: &GatewayToken| {
        format!(
            "{}  created {}\n",
            token.number,
            dates::rfc3339(token.made_ms)
        )
    };
    match list.tokens.is_empty() {
        true => "no valid gateway tokens\n".to_owned(),
        false => list.tokens.iter().map(line).collect(),
    }
}
