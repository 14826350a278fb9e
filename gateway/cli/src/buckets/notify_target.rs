//! `minikv target`: the external servers that a store sends events to.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use http::Method;
use minikv_admin::targets::PutTarget;
use minikv_config::targets::{TargetOptions, is_secret};
use minikv_model::object::target_kind::target_arn;
use minikv_service::outbound::targets::TargetDetails;
use minikv_service::tenancy::tenant::SHARED;
use serde::Deserialize;
use serde_json::Value;

use crate::access::identity::{print, with_json};
use crate::arguments::value_file;
use crate::operations::cluster::ask;
use minikv_client::ClientCall;
use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;
use minikv_client::output::to_the_second;

#[derive(Args, Debug)]
pub struct NotifyTargetArgs {
    #[command(subcommand)]
    what: NotifyTargetCommand,
}

#[derive(Debug, Subcommand)]
enum NotifyTargetCommand {
    /// Add or replace a webhook or broker target for bucket notification rules
    #[command(
        after_help = "Examples:\n  minikv target add hooks --url http://127.0.0.1:8080/events\n  minikv target add hooks --url https://hooks.example/minikv --token-file token.txt\n  minikv target add events --url kafka://k1:9092,k2:9092 --set topic=uploads\n  minikv target add events --url nats://nats:4222 --set subject=uploads --set jetstream=true\n  minikv target add events --url amqps://rabbit/prod --set exchange=uploads --set username=minikv --set-file password=password.txt\n  minikv target add events --url redis://redis:6379 --set key=uploads --set format=access\n  minikv target add events --url mqtts://mqtt:8883 --set topic=uploads --set-file ca=ca.crt\n  mc event add ALIAS/BUCKET arn:minikv:sqs::hooks:webhook --event put,delete\n\nA broker target's name gets its type as a suffix, as in events:kafka. When you replace a target, its queued events are delivered to the new URL. Link-local, multicast and metadata addresses are rejected."
    )]
    Add {
        /// Target name: 1 to 64 letters, digits, `-`, `_` or `.`
        name: String,
        /// Where to send events. The scheme is http, kafka, nats, amqp, redis or mqtt; with TLS, it is https, kafka+tls, nats+tls, amqps, rediss or mqtts
        #[arg(long, value_name = "URL")]
        url: String,
        /// File containing a token to send as `Authorization: Bearer TOKEN`
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
        /// Set an option, such as topic=uploads; can be repeated
        #[arg(long, value_name = "OPTION=VALUE")]
        set: Vec<String>,
        /// Read an option, such as a password or a certificate, from a file; can be repeated
        #[arg(long, value_name = "OPTION=FILE")]
        set_file: Vec<String>,
        #[command(flatten)]
        tenants: AllowedTenantsArgs,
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

/// The tenants that may use a target or a site.
#[derive(Args, Debug)]
pub(crate) struct AllowedTenantsArgs {
    /// Let only this tenant's buckets use it; can be repeated. Defaults to its current tenants, or to `default` if it is new
    #[arg(long = "tenant", value_name = "NAME")]
    tenants: Vec<String>,
    /// Let the buckets of all tenants use it
    #[arg(long, conflicts_with = "tenants")]
    all_tenants: bool,
}

impl AllowedTenantsArgs {
    pub(crate) fn into_names(self) -> Vec<String> {
        if self.all_tenants {
            vec![SHARED.to_owned()]
        } else {
            self.tenants
        }
    }
}

const PATH: &str = "/admin/v1/targets";

#[derive(Deserialize)]
struct Targets {
    targets: Vec<TargetDetails>,
}

fn read_options(values: &[String], files: &[String]) -> Result<TargetOptions, Failure> {
    let usage = |what: String| Failure::new(Exit::Usage, what);
    let mut options = TargetOptions::new();
    for (pairs, is_file) in [(values, false), (files, true)] {
        for pair in pairs {
            let Some((option, value)) = pair.split_once('=') else {
                return Err(usage("an option has no value".to_owned())
                    .fix("use --set OPTION=VALUE, or --set-file OPTION=FILE"));
            };
            let value = if is_file {
                value_file::read(value.as_ref())?
            } else if is_secret(option) {
                return Err(usage(format!(
                    "{option} is a secret, and other users can see a command line"
                ))
                .fix(format!("use --set-file {option}=FILE")));
            } else {
                value.to_owned()
            };
            if options.insert(option.to_owned(), value).is_some() {
                return Err(usage(format!("the option {option} is specified twice")));
            }
        }
    }
    Ok(options)
}

pub async fn run(args: NotifyTargetArgs, output: Output) -> Result<(), Failure> {
    let call = |method, name: &str| ClientCall::new(method).path(PATH).part(name);
    match args.what {
        NotifyTargetCommand::Add {
            name,
            url,
            token_file,
            set,
            set_file,
            tenants,
            target,
        } => {
            let token = token_file.as_deref().map(value_file::read).transpose()?;
            let request = PutTarget {
                options: read_options(&set, &set_file)?,
                url,
                token,
                tenants: tenants.into_names(),
            };
            let call = with_json(call(Method::PUT, &name), &request);
            let done: Value = ask(&target, call).await?;
            let name = done["target"].as_str().unwrap_or(&name).to_owned();
            let (arn, users) = (target_arn(&name), reported_tenants(&done));
            let word = done["done"].as_str().unwrap_or("defined").to_owned();
            output.answer(
                || format!("{word} target {name}; rules refer to it as {arn}\ntenants that may use it: {users}"),
                || done,
            )
        }
        NotifyTargetCommand::Ls { target } => {
            let Targets { targets } = ask(&target, ClientCall::new(Method::GET).path(PATH)).await?;
            print(
                output,
                ["target", "url", "rules", "tenants", ""],
                &targets,
                |details| {
                    let target = &details.line;
                    let (name, url) = (target.name.clone(), target.url.clone());
                    [
                        name,
                        url,
                        target.rules.to_string(),
                        allowed_tenants(&target.tenants),
                        state(details),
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
pub(crate) fn allowed_tenants(tenants: &[String]) -> String {
    if tenants.is_empty() {
        "(all)".to_owned()
    } else {
        tenants.join(", ")
    }
}

/// Formats the tenants in the response to a definition.
pub(crate) fn reported_tenants(done: &Value) -> String {
    Vec::<String>::deserialize(&done["tenants"]).map_or_else(
        |_| {
            "(not reported; this server is older, and allows all unless you pass --tenant)"
                .to_owned()
        },
        |tenants| allowed_tenants(&tenants),
    )
}

/// Describes a target's state.
fn state(details: &TargetDetails) -> String {
    let target = &details.line;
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
    if let Some(dropped) = &details.dropped {
        notes.push(format!("events dropped as too large: {}, last at {} ({} bytes, for {}); raise the target's size limit", dropped.count, to_the_second(&dropped.last_time), dropped.last_bytes, dropped.last_key.escape_debug()));
    }
    if !details.unsent_events.is_empty() {
        notes.push(format!(
            "selected by rules, but never sent: {}",
            details.unsent_events.join(", ")
        ));
    }
    if details.from_environment {
        notes.push("defined by MINIO_NOTIFY_* variables".to_owned());
    }
    notes.join("; ")
}
