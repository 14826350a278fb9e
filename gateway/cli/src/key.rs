//! `minikv key`: the master keys of server-side encryption.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use futures::executor::block_on;
use minikv_base::env::disk::DiskPath;
use minikv_model::config::{Environment, home, sources};
use minikv_model::object::encryption::ring::{KeyRing, NamedKey, RingError};
use minikv_server::data_dir::{Access, DataDir};
use minikv_server::keyring::{self, FIRST_KEY, KeyringError, new_key};

use super::exit::{Exit, Failure};
use super::output::Output;

#[derive(Args, Debug)]
pub struct KeyArgs {
    #[command(subcommand)]
    what: KeyCommand,
}

#[derive(Debug, Subcommand)]
enum KeyCommand {
    /// List key names and versions, without the key material
    #[command(
        after_help = "Examples:\n  minikv key list\n  minikv key list --data-dir /var/lib/minikv --json"
    )]
    List {
        #[command(flatten)]
        place: KeyringArgs,
    },
    /// Add a key for SSE-KMS; the first key in a new key ring is also used for SSE-S3
    #[command(
        after_help = "Examples:\n  minikv key add payroll\n  minikv key add main --keyring /etc/minikv/keyring.toml"
    )]
    Add {
        /// Key ID that clients send: letters, digits, `-`, `_` or `.`
        name: String,
        #[command(flatten)]
        place: KeyringArgs,
    },
    /// Add a key version for new objects; older versions are kept to decrypt existing objects
    #[command(
        after_help = "Examples:\n  minikv key rotate\n  minikv key rotate payroll\n\nA running server picks up the change within two seconds. To switch an existing object to the new version, copy it onto itself: aws s3 cp s3://b/k s3://b/k --sse AES256 (the object data is not rewritten)."
    )]
    Rotate {
        /// Key name; defaults to the SSE-S3 key
        name: Option<String>,
        #[command(flatten)]
        place: KeyringArgs,
    },
}

#[derive(Debug, Args)]
struct KeyringArgs {
    /// The server's data directory [env: MINIKV_DATA_DIR]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Key ring file, if it is not in the data directory [env: MINIKV_KEYRING]
    #[arg(long, value_name = "FILE")]
    keyring: Option<PathBuf>,
}

impl KeyringArgs {
    /// Calls `work` with the key ring's file.
    fn with_file<T>(
        &self,
        access: Access,
        work: impl FnOnce(&DiskPath) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let environment = Environment::of_process();
        if let Some(named) = &self.keyring {
            return work(&named.into());
        }
        if let Some(named) = environment.get("MINIKV_KEYRING") {
            return work(&home::expand("MINIKV_KEYRING", named.as_ref(), &environment)?.into());
        }
        let path = sources::data_dir(self.data_dir.as_deref(), &environment)?;
        if access == Access::Read {
            // The server may be running.
            let located = minikv_server::data_dir::locate(&path)?;
            return work(&keyring::file_in(&DataDir::plain(&located).root, None));
        }
        let data_dir = block_on(DataDir::of_stopped_node(&path, access))?;
        let done = work(&keyring::file_in(&data_dir.root, None));
        let closed = block_on(data_dir.close());
        done.and_then(|done| Ok(closed.map(|()| done)?))
    }

    fn change(
        &self,
        how: impl FnOnce(Option<KeyRing>) -> Result<KeyRing, RingError>,
    ) -> Result<KeyRing, Failure> {
        self.with_file(Access::Write, |file| {
            keyring::change(file, how).map_err(failed)
        })
    }
}

pub fn run(args: &KeyArgs, output: Output) -> Result<(), Failure> {
    let ring = match &args.what {
        KeyCommand::List { place } => place.with_file(Access::Read, |file| {
            keyring::read(file).map_err(failed)?.ok_or_else(|| {
                Failure::new(Exit::NotFound, format!("no key ring {}", file.display()))
                    .fix("start a server there first, or specify another location: --data-dir DIR or --keyring FILE")
            })
        })?,
        KeyCommand::Add { name, place } => place.change(|ring| match ring {
            None => KeyRing::new(name, new_key()),
            Some(mut ring) => ring.add(name, new_key()).map(|()| ring),
        })?,
        KeyCommand::Rotate { name, place } => place.change(|ring| {
            let absent = || RingError::Absent(name.clone().unwrap_or(FIRST_KEY.to_owned()));
            let mut ring = ring.ok_or_else(absent)?;
            let name = name.clone().unwrap_or(ring.current_name().to_owned());
            ring.rotate(&name, new_key()).map(|()| ring)
        })?,
    };
    output.answer(|| text(&ring), || json(&ring))
}

fn text(ring: &KeyRing) -> String {
    let line = |key: &NamedKey| {
        let current = if key.name == ring.current_name() {
            "  (used for SSE-S3)"
        } else {
            ""
        };
        let versions = key.ids().count();
        format!(
            "{:<24}  version {versions}  {}{current}\n",
            key.name,
            key.newest().id()
        )
    };
    ring.keys().iter().map(line).collect()
}

fn json(ring: &KeyRing) -> serde_json::Value {
    let key = |key: &NamedKey| {
        let versions: Vec<_> = key.ids().map(|id| id.to_string()).collect();
        serde_json::json!({ "name": key.name, "versions": versions })
    };
    let keys: Vec<_> = ring.keys().iter().map(key).collect();
    serde_json::json!({ "current": ring.current_name(), "keys": keys })
}

fn failed(error: KeyringError) -> Failure {
    let exit = match &error {
        KeyringError::Bad {
            cause: RingError::Absent(_),
            ..
        }
        | KeyringError::Missing(_) => Exit::NotFound,
        KeyringError::Bad {
            cause: RingError::Name(_),
            ..
        } => Exit::Usage,
        _ => Exit::Failure,
    };
    Failure::new(exit, error.to_string())
}
