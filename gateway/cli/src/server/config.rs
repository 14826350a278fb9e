//! `minikv config`: the example file, and the settings that a server would use.

use clap::{Args, Subcommand};
use minikv_config::settings::settings;
use minikv_config::values::SettingValues;
use minikv_config::{Environment, example, load};

use super::ServerArgs;
use minikv_client::exit::Failure;
use minikv_client::output::{Output, print};

#[derive(Args, Debug)]
pub struct ConfigArgs {
    #[command(subcommand)]
    what: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Print an example config file that documents every setting
    #[command(after_help = "Examples:\n  minikv config example > minikv.toml")]
    Example,
    /// Print the value and source of each setting
    #[command(after_help = "Examples:\n  minikv config show --config minikv.toml")]
    Show(Box<ServerArgs>),
}

pub fn run(args: ConfigArgs, output: Output) -> Result<(), Failure> {
    let server = match args.what {
        ConfigCommand::Example => return print(&example::example()),
        ConfigCommand::Show(server) => server,
    };
    let loaded = load(&server.given(), &Environment::of_process())?;
    let values = SettingValues::new(&loaded.config);
    let value_of = |path| {
        values
            .get(path)
            .map_or_else(|| "-".to_owned(), ToString::to_string)
    };
    let rows: Vec<(&str, String, String)> = settings()
        .iter()
        .map(|s| (s.path, value_of(s.path), loaded.origin(s.path).to_string()))
        .collect();
    output.answer(
        || rows.iter().map(|(path, value, origin)| format!("{path:<40} {value:<24} {origin}\n")).collect(),
        || {
            rows.iter()
                .map(|(path, value, origin)| serde_json::json!({ "key": path, "value": value, "origin": origin }))
                .collect()
        },
    )
}
