//! `minikv server`: starts a server. Every top-level setting of the config file is also a flag.

pub(crate) mod config;
pub(crate) mod credentials;
pub(crate) mod dev_cluster;
pub(crate) mod key;

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{NonEmptyStringValueParser, ValueParser};
use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use minikv_base::env::host;
use minikv_config::settings::{Setting, settings};
use minikv_config::sources::ConfigArguments;
use minikv_config::{Environment, SettingOrigin, load, minio};
use minikv_server::{self as serve, banner::Ready};

use minikv_client::exit::{Exit, Failure, chain};
use minikv_client::output::Output;

const EXAMPLES: &str = "\
Examples:
  # Serve ./minikv-data on localhost only
  minikv
  minikv server --data-dir /srv/minikv --s3-addr :9000
  # MinIO-style arguments
  minikv server /srv/minikv --address :9000 --console-address :9001
  # Erasure coding
  minikv server --data-dir /ssd/minikv --drives '/mnt/d{1...6}'
  # The drives also hold the data directory
  minikv server '/mnt/d{1...6}'
  minikv server --config minikv.toml
  minikv server --tls auto
  # For tests: keep all data in memory
  minikv server --temporary
  # Rehearse a recovery
  minikv server --trial --data-dir ./restored
  MINIKV_ROOT_SECRET_KEY_FILE=/run/secrets/root MINIKV_ROOT_ACCESS_KEY=root minikv server

Flags override environment variables, which override the config file. To read a variable from a file, set NAME_FILE.
`minikv config example` documents every setting.";

#[derive(Args, Clone, Debug, Default)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ServerArgs {
    /// Config file (TOML) [env: MINIKV_CONFIG]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: SettingFlags,
    /// MinIO-style directory containing public.crt and private.key; without these files, the ports use plain HTTP
    #[arg(short = 'S', long, value_name = "DIR", conflicts_with_all = ["tls-cert", "tls-key"])]
    certs_dir: Option<PathBuf>,
    /// Start a mirrored data directory although too many drives are missing to know that it is current [env: MINIKV_ACCEPT_DATA_LOSS]
    #[arg(long)]
    accept_data_loss: bool,
    /// Print and log only warnings and errors
    #[arg(long)]
    quiet: bool,
    /// Accepted for MinIO compatibility; minikv never logs secrets
    #[arg(long, hide = true)]
    anonymous: bool,
}

/// `minikv server`, which also accepts the arguments of `minio server`.
#[derive(Args, Clone, Debug, Default)]
pub struct ServerCommand {
    /// One directory, same as --data-dir; or several drives, which then also hold the data directory; or the URLs of all drives of a cluster
    #[arg(value_name = "DIR", conflicts_with = "data-dir", value_parser = NonEmptyStringValueParser::new())]
    directories: Vec<String>,
    #[command(flatten)]
    args: ServerArgs,
}

impl ServerArgs {
    pub fn given(&self) -> ConfigArguments {
        ConfigArguments {
            config: self.config.clone(),
            flags: self.settings.0.clone(),
            directories: Vec::new(),
            certs_dir: self.certs_dir.clone(),
            accept_data_loss: self.accept_data_loss,
        }
    }
}

impl ServerCommand {
    pub fn given(&self) -> ConfigArguments {
        ConfigArguments {
            directories: self.directories.clone(),
            ..self.args.given()
        }
    }
}

impl From<ServerArgs> for ServerCommand {
    fn from(args: ServerArgs) -> ServerCommand {
        ServerCommand {
            directories: Vec::new(),
            args,
        }
    }
}

/// Flags generated from the settings, which supply their names, help texts and defaults.
#[derive(Clone, Debug, Default)]
struct SettingFlags(Vec<(&'static str, String)>);

fn flags() -> impl Iterator<Item = &'static Setting> {
    settings().iter().filter(|setting| setting.is_flag())
}

/// Settings whose values are generated, so they may begin with `-`.
const PASTED: [&str; 7] = [
    "join",
    "root-access-key",
    "root-secret-key",
    "vault-token",
    "vault-role-id",
    "vault-secret-id",
    "vault-kubernetes-token",
];

/// Rejects a flag in place of a value: `--root-secret-key $UNSET --data-dir=/srv` must not set a secret that anyone can guess.
fn pasted_value(value: &str) -> Result<String, &'static str> {
    let name = value.split_once('=').map_or(value, |(name, _)| name);
    let is_flag = name.strip_prefix("--").is_some_and(|name| {
        let server = super::command();
        let is_named = |arg: &Arg| {
            let names = arg.get_long_and_visible_aliases();
            names.is_some_and(|names| names.contains(&name))
        };
        server.get_arguments().any(is_named)
    });
    if is_flag {
        return Err("the value is missing: found another flag instead");
    }
    Ok(value.to_owned())
}

impl Args for SettingFlags {
    fn augment_args(command: Command) -> Command {
        flags().fold(command, |command, setting| {
            let default = match &setting.default {
                Some(toml::Value::String(text)) => format!(" [default: {text}]"),
                Some(toml::Value::Array(words)) => {
                    let words: Vec<&str> = words.iter().filter_map(toml::Value::as_str).collect();
                    format!(" [default: {}]", words.join(","))
                }
                Some(value) => format!(" [default: {value}]"),
                None => String::new(),
            };
            let help = format!(
                "{}{default} [env: {}]",
                setting.summary(),
                setting.variables().join(", ")
            );
            // `--data-dir "$DIR"` with the variable unset must not fall back to another directory.
            let value: ValueParser = match setting.path {
                "data-dir" | "drives" => NonEmptyStringValueParser::new().into(),
                path if PASTED.contains(&path) => ValueParser::new(pasted_value),
                _ => ValueParser::string(),
            };
            let mut arg = Arg::new(setting.path)
                .long(setting.path)
                .help(help)
                .action(ArgAction::Set)
                .allow_hyphen_values(PASTED.contains(&setting.path))
                .value_parser(value);
            // MinIO's names for these flags.
            arg = match setting.path {
                "s3-addr" => arg.visible_alias("address"),
                "http-addr" => arg.visible_alias("console-address"),
                _ => arg,
            };
            // `--demo` without a value means true.
            arg = if matches!(setting.default, Some(toml::Value::Boolean(_))) {
                arg.num_args(0..=1)
                    .require_equals(true)
                    .default_missing_value("true")
                    .value_name("true|false")
            } else {
                arg.value_name(value_name(setting.path))
            };
            command.arg(arg)
        })
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for SettingFlags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let given = flags().filter_map(|setting| {
            let value = matches.get_one::<String>(setting.path)?;
            Some((setting.path, value.clone()))
        });
        Ok(SettingFlags(given.collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

fn value_name(path: &str) -> &'static str {
    match path {
        "data-dir" => "DIR",
        "drives" => "DIR,...",
        "parity" | "groups" | "weight" => "N",
        "apply" | "keyring" | "vault-cacert" => "FILE",
        path if path.ends_with("-file") => "FILE",
        path if path.ends_with("-token") => "TOKEN",
        path if path.ends_with("-id") => "ID",
        path if path.ends_with("-mount") => "PATH",
        "vault-addr" => "URL",
        "vault-key" | "vault-namespace" | "vault-kubernetes-role" => "NAME",
        "advertise-addr" => "HOST:PORT",
        path if path.ends_with("-addr") => "ADDR",
        "tls-cert" | "tls-key" => "FILE",
        path if path.ends_with("-key") => "KEY",
        "create-buckets" | "domains" => "NAME,...",
        "join" => "TOKEN@HOST:PORT",
        "cluster" => "ID",
        "zone" => "NAME",
        "replicas" => "3|5",
        "replace" => "NODE",
        "role" => "ROLE",
        "peers" => "NODE=HOST:PORT,...",
        "initial-nodes" => "HOST:PORT,...",
        path if path.ends_with("-ms") => "MILLISECONDS",
        "audit-bytes" => "BYTES",
        "audit-days" => "DAYS",
        "console-url" | "s3-url" | "otlp-endpoint" => "URL",
        "cors-origins" => "ORIGIN,...",
        "default-object-ownership" => "OWNERSHIP",
        "engine" => "ENGINE",
        "fsync" => "always|interval|never",
        "log" => "FILTER",
        "log-format" => "FORMAT",
        "minio-policy-dialect" => "minio|aws|auto",
        "region" => "REGION",
        "tls" => "files|auto",
        "trusted-proxies" => "NETWORK,...",
        _ => "VALUE",
    }
}

pub fn run(command: ServerCommand, output: Output) -> Result<(), Failure> {
    let given = command.given();
    let read = move || load(&given, &Environment::of_process());
    let mut loaded = read()?;
    minio::drives::refuse_minio_store(&loaded.config.data_dir)?;
    // A drive that hangs must not block the start, so drives are checked later.
    if loaded.config.role == minikv_config::ServerRole::Node && !loaded.drives.hold_data_dir {
        // With this exit code, systemd does not retry.
        minikv_client::local_standby::refuse(&loaded.config.data_dir).map_err(|failure| {
            Failure {
                exit: Exit::Config,
                ..failure
            }
        })?;
    }
    let ready = match (command.args.quiet, output.json) {
        (true, _) => Ready::Silent,
        (false, true) => Ready::Json,
        (false, false) => Ready::Text,
    };
    if ready == Ready::Silent && loaded.origin("log") == SettingOrigin::Default {
        loaded.config.log = "warn".to_owned();
    }
    serve::resources::set_memory_budget(&loaded);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if std::env::var_os("TOKIO_WORKER_THREADS").is_none() {
        builder.worker_threads(host::cores());
    }
    // The allocator keeps a freed block until the thread that allocated it allocates again or ends.
    // Jobs rotate among idle threads, so about one thread stays alive for every 50 jobs per second.
    builder.thread_keep_alive(Duration::from_millis(20));
    let runtime = builder
        .enable_all()
        .build()
        .map_err(|cause| Failure::io("cannot start", &cause))?;
    let served = runtime.block_on(serve::run(loaded, ready, Box::new(read)));
    // A stalled disk must not keep the process from exiting.
    runtime.shutdown_timeout(Duration::from_secs(2));
    served.map_err(|error| {
        let exit = match &error {
            serve::ServeError::Config(_)
            | serve::ServeError::Tls(_)
            | serve::ServeError::WasTrial { .. } => Exit::Config,
            serve::ServeError::Start(minikv_node::StartError::Foreign { dir }) => {
                let disk = &minikv_base::env::disk::RealDisk;
                let found = minikv_node::new_directory::describe_contents(disk, dir.as_ref());
                return Failure::new(Exit::Failure, format!("{found}: {}", chain(&error)));
            }
            _ => Exit::Failure,
        };
        Failure::new(exit, chain(&error))
    })
}
