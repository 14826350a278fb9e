//! `minikv target`: the external servers that a store sends events to.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::http::targets::{TargetRequest, Targets};
use minikv_service::outbound::TargetLine;
use serde_json::Value;

use super::client::ClientCall;
use super::cluster::ask;
use super::connection::ConnectionArgs;
use super::exit::Failure;
use super::identity::{print, with_json};
use super::ls::to_the_second;
use super::output::Output;
use super::value_file;

#[derive(Args, Debug)]
pub struct NotifyTargetArgs {
    #[command(subcommand)]
    what: NotifyTargetCommand,
}

#[derive(Debug, Subcommand)]
enum NotifyTargetCommand {
    /// Add or replace a webhook target for bucket notification rules
    #[command(
        after_help = "Examples:\n  minikv target add hooks --url http://127.0.0.1:8080/events\n  minikv target add hooks --url https://hooks.example/minikv --token-file token.txt\n  mc event add ALIAS/BUCKET arn:minikv:sqs::hooks:webhook --event put,delete\n\nWhen you replace a target, its queued events are delivered to the new URL. Link-local, multicast and metadata addresses are rejected."
    )]
    Add {
        /// Target name: 1 to 64 letters, digits, `-`, `_` or `.`
        name: String,
        /// URL to post events to: http://HOST:PORT/PATH, or the https equivalent
        #[arg(long, value_name = "URL")]
        url: String,
        /// File containing a token to send as `Authorization: Bearer TOKEN`
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
        /// Restrict the target to this tenant's buckets; can be repeated. By default, all tenants can use it
        #[arg(long = "tenant", value_name = "NAME")]
        tenants: Vec<String>,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// List targets and show whether they have queued events
    #[command(after_help = "Examples:\n  minikv target ls\n  minikv target ls --json")]
    Ls {
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Send a test event to a target
    #[command(after_help = "Examples:\n  minikv target test hooks")]
    Test {
        /// Target name
        name: String,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
    /// Delete a target that no rule refers to
    #[command(after_help = "Examples:\n  minikv target delete hooks")]
    Delete {
        /// Target name
        name: String,
        /// Delete the target even if rules refer to it. Those rules send no events until a target with this name is added again.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        target: Box<ConnectionArgs>,
    },
}

const PATH: &str = "/admin/v1/targets";

pub async fn run(args: NotifyTargetArgs, output: Output) -> Result<(), Failure> {
    let call = |method, name: &str| ClientCall::new(method).path(PATH).part(name);
    match args.what {
        NotifyTargetCommand::Add {
            name,
            url,
            token_file,
            tenants,
            target,
        } => {
            let token = token_file.as_deref().map(value_file::read).transpose()?;
            let users = allowed_tenants(&tenants);
            let request = TargetRequest {
                url,
                token,
                tenants,
            };
            let call = with_json(call(Method::PUT, &name), &request);
            let done: Value = ask(&target, call).await?;
            let word = done["done"].as_str().unwrap_or("defined").to_owned();
            output.answer(
                || format!("{word} target {name}; rules refer to it as arn:minikv:sqs::{name}:webhook\ntenants that may use it: {users}"),
                || done,
            )
        }
        NotifyTargetCommand::Ls { target } => {
            let Targets { targets } = ask(&target, ClientCall::new(Method::GET).path(PATH)).await?;
            print(
                output,
                ["target", "url", "rules", "tenants", ""],
                &targets,
                |target| {
                    let (name, url) = (target.name.clone(), target.url.clone());
                    [
                        name,
                        url,
                        target.rules.to_string(),
                        allowed_tenants(&target.tenants),
                        state(target),
                    ]
                },
            )
        }
        NotifyTargetCommand::Test { name, target } => {
            let call = call(Method::POST, &name).part("test");
            let done: Value = ask(&target, call.once()).await?;
            output.answer(|| format!("{name} accepted a test event"), || done)
        }
        NotifyTargetCommand::Delete {
            name,
            force,
            target,
        } => {
            let mut call = call(Method::DELETE, &name);
            if force {
                call = call.query("force", "true");
            }
            let done: Value = ask(&target, call.once()).await?;
            output.answer(|| format!("deleted target {name}"), || done)
        }
    }
}

/// Formats the tenants that may use a target or a site.
pub fn allowed_tenants(tenants: &[String]) -> String {
    if tenants.is_empty() {
        "(all)".to_owned()
    } else {
        tenants.join(", ")
    }
}

/// Describes a target's state.
fn state(target: &TargetLine) -> String {
    let mut notes = Vec::new();
    if let Some(error) = &target.error {
        notes.push(match &target.waiting_since {
            Some(since) => format!("events queued since {}: {error}", to_the_second(since)),
            None => error.clone(),
        });
    }
    if target.blocked_rules > 0 {
        notes.push(format!(
            "rules of other tenants are blocked: {}",
            target.blocked_rules
        ));
    }
    if let Some(last) = &target.last_gap {
        notes.push(format!(
            "events were lost {} times, last at {}: the target was offline for too long",
            target.gaps,
            to_the_second(last)
        ));
    }
    notes.join("; ")
}
