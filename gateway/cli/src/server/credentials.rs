//! `minikv credentials show`: the root credentials that a server keeps in its data directory.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use minikv_config::{Environment, sources};
use minikv_server::credentials;
use minikv_server::data_dir::locate;

use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

#[derive(Args, Debug)]
pub struct CredentialsArgs {
    #[command(subcommand)]
    what: CredentialsCommand,
}

#[derive(Debug, Subcommand)]
enum CredentialsCommand {
    /// Print the root access key and secret key
    #[command(
        after_help = "Examples:\n  minikv credentials show\n  minikv credentials show --data-dir /var/lib/minikv --json"
    )]
    Show {
        /// The server's data directory [env: MINIKV_DATA_DIR]
        #[arg(long, value_name = "DIR")]
        data_dir: Option<PathBuf>,
    },
}

pub fn run(args: &CredentialsArgs, output: Output) -> Result<(), Failure> {
    let CredentialsCommand::Show { data_dir } = &args.what;
    let data_dir = sources::data_dir(data_dir.as_deref(), &Environment::of_process())?;
    minikv_client::local_standby::refuse(&data_dir)?;
    let data_dir = locate(&data_dir)?;
    let path = credentials::path(&data_dir);
    let file = credentials::read(&data_dir)
        .map_err(|cause| Failure::io(format!("cannot read {}", path.display()), &cause))?
        .ok_or_else(|| {
            Failure::new(Exit::NotFound, format!("{} does not exist", path.display()))
                .fix("start a server there first, or specify another directory: --data-dir DIR")
        })?;
    output.answer(
        || format!("access key  {}\nsecret key  {}\n", file.access_key, file.secret_key.expose()),
        || serde_json::json!({ "access_key": file.access_key, "secret_key": file.secret_key.expose() }),
    )
}
