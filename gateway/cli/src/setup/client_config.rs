//! `minikv client-config`: settings for other S3 clients, ready to paste. `config::client_snippets` has the texts.

use std::time::Duration;

use clap::{Args, ValueEnum};
use minikv_base::env::clock;
use minikv_config::client_snippets::{Access, Endpoint, SnippetClient, snippet};
use minikv_server::credentials;

use super::env;
use crate::access::whoami;
use minikv_client::connection::{ConnectionArgs, ServerConnection};
use minikv_client::exit::Failure;
use minikv_client::output::Output;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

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

/// See `Access::granted_buckets`. Without a response from the HTTP port, only the data directory's
/// root key is assumed to create buckets.
async fn granted_buckets(target: &ServerConnection) -> Option<Vec<String>> {
    let root = credentials::read(&target.data_dir).ok().flatten();
    let key = &target.keys.as_ref()?.access_key;
    if root.is_some_and(|root| root.access_key == *key) {
        return None;
    }
    match clock::timeout(LOOKUP_TIMEOUT, whoami::fetch(target.clone())).await {
        Ok(Ok(own)) => own.granted_buckets,
        Ok(Err(_)) | Err(_) => Some(Vec::new()),
    }
}

pub async fn run(args: &ClientConfigArgs, output: Output) -> Result<(), Failure> {
    let (target, _) = env::for_clients(&args.target, output).await?;
    let keys = target.keys()?;
    let granted = match args.client {
        SnippetClient::Rclone | SnippetClient::Restic => granted_buckets(&target).await,
        _ => None,
    };
    let endpoint = target.s3.to_string();
    let text = snippet(
        args.client,
        &Access {
            endpoint: Endpoint(&endpoint),
            access: &keys.access_key,
            secret: keys.secret_key.expose(),
            ca: target.ca_for_clients().as_deref(),
            region: &target.region,
            granted_buckets: granted.as_deref(),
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
