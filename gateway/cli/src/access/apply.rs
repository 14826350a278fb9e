//! `minikv apply`: makes the server match a file, or exports its current state.

use std::path::PathBuf;

use clap::Args;
use minikv_client::declared::{apply, export};
use minikv_config::Environment;
use minikv_declared::apply::ApplyOptions;
use minikv_model::object::text::Syntax;
use minikv_server::declared_file;
use serde_json::json;

use crate::arguments::value_file;
use minikv_client::CliClient;
use minikv_client::connection::{ConnectionArgs, Prefer, ServerConnection};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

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
