//! `minikv apply`: makes the server match a file, or exports its current state.

use std::path::PathBuf;

use clap::Args;
use http::Method;
use minikv_admin::declared::{AppliedChanges, MAX_BYTES, PATH};
use minikv_config::Environment;
use minikv_model::object::text::Syntax;
use minikv_server::declared_file;
use minikv_service::declared::DeclaredState;
use minikv_service::ops::apply::{AppliedChange, ApplyOptions, ExistingItems, FieldChange};
use serde_json::{Value, json};

use crate::arguments::value_file;
use crate::client::body::CallBody;
use crate::client::{CliClient, ClientCall};
use crate::connection::{ConnectionArgs, Prefer, ServerConnection};
use crate::exit::{Exit, Failure};
use crate::output::{Output, visible};

const MAX_RESPONSE_BYTES: usize = 256 << 20;

#[derive(Args, Debug)]
#[command(after_help = "\
Requires the root key. Items and fields that the file omits are left unchanged.

Examples:
  minikv apply --export > state.toml
  minikv apply state.toml --dry-run
  minikv apply state.toml")]
pub struct ApplyArgs {
    /// TOML or JSON file with tenants, buckets, policies, groups, users, access keys and targets; use `-` for standard input
    #[arg(value_name = "FILE", required_unless_present = "export")]
    file: Option<PathBuf>,
    /// Show the changes without making them
    #[arg(long)]
    dry_run: bool,
    /// Print the current state, without secrets
    #[arg(long, conflicts_with_all = ["file", "dry_run"])]
    export: bool,
    #[command(flatten)]
    target: ConnectionArgs,
}

pub async fn run(args: ApplyArgs, output: Output) -> Result<(), Failure> {
    let environment = Environment::of_process();
    let state = args
        .file
        .map(|path| {
            let text =
                value_file::read_text(&path, Syntax::Toml).map_err(|failure| failure.what)?;
            declared_file::from_text(&text, value_file::name(&path), &environment)
        })
        .transpose();
    let state = state.map_err(|why| Failure::new(Exit::Usage, why))?;
    let target = ServerConnection::find(&args.target, &environment, Prefer::Environment)?;
    let client = CliClient::admin(target)?;
    let Some(state) = state else {
        let state = export(&client).await?;
        let text = toml::to_string(&state).map_err(|error| {
            Failure::new(Exit::Failure, format!("cannot write TOML: {error}")).fix("use --json")
        })?;
        return output.answer(|| text, || json!(state));
    };
    let options = ApplyOptions {
        dry_run: args.dry_run,
        ..ApplyOptions::default()
    };
    apply(&client.for_transfers()?, &state, options, output).await
}

async fn send<T: serde::de::DeserializeOwned>(
    client: &CliClient,
    call: ClientCall,
) -> Result<T, Failure> {
    client
        .download_json(call.path(PATH).service("minikv"), MAX_RESPONSE_BYTES)
        .await
}

pub async fn export(client: &CliClient) -> Result<DeclaredState, Failure> {
    send(client, ClientCall::new(Method::GET)).await
}

/// Applies a state and prints the changes.
pub async fn apply(
    client: &CliClient,
    state: &DeclaredState,
    options: ApplyOptions,
    output: Output,
) -> Result<(), Failure> {
    let body = json!(state).to_string();
    if body.len() > MAX_BYTES {
        return Err(Failure::new(
            Exit::Usage,
            format!(
                "the items take up {} bytes as JSON, but the limit is {MAX_BYTES}",
                body.len()
            ),
        ));
    }
    let mut call = ClientCall::new(Method::POST).query("dry_run", &options.dry_run.to_string());
    if options.existing == ExistingItems::Reject {
        call = call.query("existing", "reject");
    }
    // A retry would list only the changes that the first attempt did not make.
    let call = call.content(CallBody::Bytes(body.into()), None).once();
    let applied: AppliedChanges = send(client, call).await?;
    output.answer(
        || describe(&applied.changes, options.dry_run),
        || json!(applied),
    )
}

/// A value on one line. A policy is shown as JSON, not as an escaped string.
fn shown(value: &Value) -> String {
    let document = value
        .as_str()
        .and_then(|text| serde_json::from_str(text).ok())
        .filter(Value::is_object);
    match document.as_ref().unwrap_or(value) {
        Value::Null => "(none)".to_owned(),
        value => value.to_string(),
    }
}

fn describe(changes: &[AppliedChange], is_dry_run: bool) -> String {
    let mut lines = Vec::new();
    for change in changes {
        lines.push(format!(
            "{} {}",
            if change.created { '+' } else { '~' },
            change.item()
        ));
        for FieldChange { field, old, new } in &change.fields {
            lines.push(match (shown(old), shown(new)) {
                (_, new) if change.created => format!("    {field}: {new}"),
                (old, new) if old == new => format!("    {field}: replaced"),
                (old, new) => format!("    {field}: {old} -> {new}"),
            });
        }
    }
    let created = changes.iter().filter(|change| change.created).count();
    lines.push(match (created, changes.len() - created) {
        (0, 0) => "no changes".to_owned(),
        (_, updated) if is_dry_run => format!("dry run: {created} to create, {updated} to update"),
        (_, updated) => format!("{created} created, {updated} updated"),
    });
    lines.iter().map(|line| visible(line) + "\n").collect()
}
