//! `minikv client-config`: settings for other S3 clients, ready to paste. `config::client_snippets` has the texts.

use clap::{Args, ValueEnum};
use minikv_config::client_snippets::{Access, Endpoint, SnippetClient, snippet};

use super::env;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::Output;

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  minikv client-config rclone >> ~/.config/rclone/rclone.conf\n  minikv client-config mc | sh\n  eval \"$(minikv client-config restic)\" && restic init"
)]
pub struct ClientConfigArgs {
    /// Client to configure
    #[arg(value_enum)]
    client: SnippetClient,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: &ClientConfigArgs, output: Output) -> Result<(), Failure> {
    let (target, _) = env::for_clients(&args.target, output).await?;
    let keys = target.keys()?;
    let endpoint = target.s3.to_string();
    let text = snippet(
        args.client,
        &Access {
            endpoint: Endpoint(&endpoint),
            access: &keys.access_key,
            secret: keys.secret_key.expose(),
            ca: target.ca_for_clients().as_deref(),
            region: &target.region,
        },
    );
    let name = args
        .client
        .to_possible_value()
        .map(|v| v.get_name().to_owned());
    output.answer(
        || text.clone(),
        || serde_json::json!({ "client": name, "config": text }),
    )
}
