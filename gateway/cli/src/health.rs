//! `minikv health`: queries `/readyz`. It needs no keys, so containers can use it:
//! `HEALTHCHECK ["/minikv", "health"]`.

use std::time::Duration;

use clap::Args;
use http::{Method, StatusCode};
use minikv_model::config::Environment;

use super::client::{CliClient, ClientCall};
use super::connection::{ConnectionArgs, Prefer, ServerConnection};
use super::exit::{Exit, Failure};
use super::output::Output;

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  minikv health && echo ready\n  minikv health --http-endpoint http://10.0.0.5:9001"
)]
pub struct HealthArgs {
    /// Maximum time to wait for a response
    #[arg(long, value_name = "SECONDS", default_value_t = 5)]
    timeout: u64,
    #[command(flatten)]
    target: ConnectionArgs,
}

/// Exits with code 0 if the server is ready, and 6 otherwise.
pub async fn run(args: HealthArgs, output: Output) -> Result<(), Failure> {
    let target = ServerConnection::find(
        &args.target,
        &Environment::of_process(),
        Prefer::Environment,
    )
    .map_err(|failure| match failure.exit {
        // The server writes its credentials file when it first becomes ready.
        Exit::Denied => Failure {
            exit: Exit::Unavailable,
            ..failure
        },
        _ => failure,
    })?;
    let call = ClientCall::new(Method::GET)
        .path("/readyz")
        .query("verbose", "");
    let client = CliClient::unsigned(target)?;
    let asked = client.try_once(&call);
    let (status, text) = tokio::time::timeout(Duration::from_secs(args.timeout), asked)
        .await
        .map_err(|_| {
            Failure::new(
                Exit::Unavailable,
                format!("no response within {} s", args.timeout),
            )
        })??;
    let text = String::from_utf8_lossy(&text).into_owned();
    if status == StatusCode::OK {
        output.answer(
            || text.clone(),
            || serde_json::json!({ "ready": true, "checks": text }),
        )
    } else {
        Err(Failure::new(
            Exit::Unavailable,
            format!("not ready ({status})\n{text}"),
        ))
    }
}
