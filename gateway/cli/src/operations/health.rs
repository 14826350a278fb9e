//! `minikv health`: queries `/readyz`. It needs no keys, so containers can use it:
//! `HEALTHCHECK ["/minikv", "health"]`.

use std::time::{Duration, Instant};

use clap::Args;
use http::{Method, StatusCode};
use minikv_config::Environment;
use minikv_model::object::span;

use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);
const DEFAULT_WAIT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  minikv health && echo ready\n  minikv health --wait 30s\n  minikv health --http-endpoint http://10.0.0.5:9001"
)]
pub struct HealthArgs {
    /// Maximum time to wait for a response [default: 5s]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    timeout: Option<Duration>,
    /// Retry until the server is ready, for at most TIME, or else --timeout, or else 60s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Option<Duration>>,
    #[command(flatten)]
    target: ConnectionArgs,
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    span::parse_or_seconds(text).ok_or("expected a number of seconds, or a time such as 30s or 2m")
}

/// Exits with code 0 if the server is ready, and 6 otherwise.
pub async fn run(args: HealthArgs, output: Output) -> Result<(), Failure> {
    let timeout = args.timeout.unwrap_or(DEFAULT_TIMEOUT);
    let checks = match args.wait {
        None => check(&args.target, timeout).await?,
        Some(limit) => {
            let limit = limit.or(args.timeout).unwrap_or(DEFAULT_WAIT);
            // Even `--wait 0` makes one attempt that can succeed.
            let timeout = timeout.min(limit.max(Duration::from_secs(1)));
            wait_until_ready(&args.target, timeout, limit).await?
        }
    };
    output.answer(
        || checks.clone(),
        || serde_json::json!({ "ready": true, "checks": checks }),
    )
}

async fn wait_until_ready(
    target: &ConnectionArgs,
    timeout: Duration,
    limit: Duration,
) -> Result<String, Failure> {
    let began = Instant::now();
    loop {
        match check(target, timeout).await {
            // Until the server has written its addresses and its CA, any other failure is possible.
            Err(mut failure) if !matches!(failure.exit, Exit::Usage | Exit::Config) => {
                if began.elapsed() >= limit {
                    failure.what = format!(
                        "gave up after {}: {}",
                        span::exact_text(limit),
                        failure.what
                    );
                    return Err(failure);
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            done => return done,
        }
    }
}

/// Finds the server, and returns its checks if it is ready.
async fn check(target: &ConnectionArgs, timeout: Duration) -> Result<String, Failure> {
    let target = ServerConnection::find(target, &Environment::of_process(), Prefer::Environment)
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
    let (status, text) = tokio::time::timeout(timeout, asked).await.map_err(|_| {
        Failure::new(
            Exit::Unavailable,
            format!("no response within {} s", timeout.as_secs_f64()),
        )
    })??;
    let text = String::from_utf8_lossy(&text).into_owned();
    if status == StatusCode::OK {
        Ok(text)
    } else {
        Err(Failure::new(
            Exit::Unavailable,
            format!("not ready ({status})\n{text}"),
        ))
    }
}
