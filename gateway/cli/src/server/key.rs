//! `minikv key`: the master keys of server-side encryption.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use minikv_config::kms::{STATIC_KEY, VAULT_ADDR_NAMES};
use minikv_config::{Environment, home, sources};
use minikv_model::object::encryption::ring::RingError;
use minikv_model::object::encryption::stored_ring::{StoredKey, StoredRing};
use minikv_server::data_dir::{Access, DataDir};
use minikv_server::keyring::{self, KeyringError};
use minikv_server::kms::Kms;
use minikv_server::kms::change::{RingChange, RingChangeError};

use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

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
    /// Encrypt the key ring with the configured KMS, or with the newest version of its key
    #[command(
        after_help = "Examples:\n  minikv key protect\n\nConfigure Vault or MINIO_KMS_SECRET_KEY for every server first, and give this command the same variables or config file. A ring in plain text also gets a new version of each key."
    )]
    Protect {
        /// Use MINIO_KMS_SECRET_KEY although Vault is configured
        #[arg(long)]
        static_key: bool,
        #[command(flatten)]
        place: KeyringArgs,
    },
    /// Store the key ring in plain text, so that it no longer needs the KMS
    #[command(after_help = "Examples:\n  minikv key unprotect")]
    Unprotect {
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
    /// The server's config file, for its data directory, key ring and Vault settings
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
}

impl KeyringArgs {
    /// The key ring's file, if it is not in the data directory.
    fn named(&self, environment: &Environment) -> Result<Option<PathBuf>, Failure> {
        Ok(match (&self.keyring, environment.get("MINIKV_KEYRING")) {
            (None, Some(named)) => {
                Some(home::expand("MINIKV_KEYRING", named.as_ref(), environment)?)
            }
            (None, None) => {
                let named = self.in_config("keyring", environment)?;
                if named.is_none() {
                    environment.reject_empty("MINIKV_KEYRING")?;
                }
                named
            }
            (flag, _) => flag.clone(),
        })
    }

    fn data_dir(&self, environment: &Environment) -> Result<PathBuf, Failure> {
        let is_given =
            self.data_dir.is_some() || environment.get_or_file("MINIKV_DATA_DIR")?.is_some();
        match self.in_config("data-dir", environment)? {
            Some(dir) if !is_given => Ok(dir),
            _ => Ok(sources::data_dir(self.data_dir.as_deref(), environment)?),
        }
    }

    /// As for other commands, MINIKV_CONFIG does not select the store.
    fn in_config(&self, key: &str, environment: &Environment) -> Result<Option<PathBuf>, Failure> {
        match &self.config {
            Some(file) => Ok(sources::path_in_file(file, key, environment)?),
            None => Ok(None),
        }
    }

    /// Works while the server is running.
    fn read(&self, environment: &Environment) -> Result<StoredRing, Failure> {
        let path = match self.named(environment)? {
            Some(named) => named,
            None => {
                let dir = self.data_dir(environment)?;
                keyring::path(&minikv_server::data_dir::locate(&dir)?, None)
            }
        };
        keyring::read_stored(&path.as_path().into())
            .and_then(|ring| ring.ok_or(KeyringError::Missing(path)))
            .map_err(|error| failed(error.into()))
    }

    fn kms(&self, environment: &Environment) -> Result<Kms, Failure> {
        let (config, keyring) = (self.config.as_deref(), self.named(environment)?);
        Ok(Kms::new(sources::kms_settings(
            config,
            environment,
            keyring.as_deref(),
        )?)?)
    }

    async fn change(
        &self,
        environment: &Environment,
        change: RingChange<'_>,
    ) -> Result<StoredRing, Failure> {
        let kms = self.kms(environment)?;
        if let Some(named) = self.named(environment)? {
            return kms.change(&named.into(), change).await.map_err(failed);
        }
        let path = self.data_dir(environment)?;
        minikv_client::local_standby::refuse(&path)?;
        let data_dir = DataDir::of_stopped_node(&path, Access::Write).await?;
        let changed = kms
            .change(&keyring::file_in(&data_dir.root, None), change)
            .await;
        let closed = data_dir.close().await;
        let ring = changed.map_err(failed)?;
        closed?;
        Ok(ring)
    }
}

pub async fn run(args: KeyArgs, output: Output) -> Result<(), Failure> {
    let environment = &Environment::of_process();
    let print = |ring: StoredRing| output.answer(|| text(&ring), || json(&ring));
    let (place, change) = match &args.what {
        KeyCommand::List { place } => return print(place.read(environment)?),
        KeyCommand::Add { name, place } => (place, RingChange::Add(name)),
        KeyCommand::Rotate { name, place } => (place, RingChange::Rotate(name.as_deref())),
        KeyCommand::Unprotect { place } => (place, RingChange::Protect(None)),
        KeyCommand::Protect { static_key, place } => {
            let kms = place.kms(environment)?;
            let key = if *static_key {
                kms.static_key()
            } else {
                kms.configured_key()
            };
            let key = key.ok_or_else(|| {
                Failure::new(Exit::Config, "no KMS key is configured").fix(format!(
                    "set {VAULT_ADDR_NAMES} as for the server, or {STATIC_KEY} for a key ring in the data directory"
                ))
            })?;
            (place, RingChange::Protect(Some(key)))
        }
    };
    let is_move =
        matches!(change, RingChange::Protect(Some(_))) && place.read(environment)?.has_plain_keys();
    let ring = place.change(environment, change).await?;
    if is_move {
        output.hint(
            "earlier key versions remain in plain text in old backups and snapshots, and in a cluster's log",
            "take a new backup, and see \"Old copies\" in docs/operations/key-management.md",
        );
    }
    print(ring)
}

fn ids(key: &StoredKey) -> Vec<String> {
    key.versions
        .iter()
        .map(|version| version.id().to_string())
        .collect()
}

fn text(ring: &StoredRing) -> String {
    let line = |key: &StoredKey| {
        let current = if key.name == ring.current {
            "  (used for SSE-S3)"
        } else {
            ""
        };
        let (versions, newest) = (key.versions.len(), ids(key).pop().unwrap_or_default());
        format!("{:<24}  version {versions}  {newest}{current}\n", key.name)
    };
    let protection = ring.kms.iter().map(|kms| format!("protected by {kms}\n"));
    ring.keys.iter().map(line).chain(protection).collect()
}

fn json(ring: &StoredRing) -> serde_json::Value {
    let key = |key: &StoredKey| serde_json::json!({ "name": key.name, "versions": ids(key) });
    let keys: Vec<_> = ring.keys.iter().map(key).collect();
    let kms = ring.kms.as_ref().map(ToString::to_string);
    serde_json::json!({ "current": ring.current, "keys": keys, "kms": kms })
}

fn failed(error: RingChangeError) -> Failure {
    let exit = match &error {
        RingChangeError::File(KeyringError::Missing(path)) => {
            return Failure::new(Exit::NotFound, format!("no key ring {}", path.display()))
                .fix("start a server there first, or specify another location: --data-dir DIR or --keyring FILE");
        }
        RingChangeError::Kms(cause) => {
            return Failure::new(
                Exit::Failure,
                format!("the key ring was not changed: {cause}"),
            );
        }
        RingChangeError::Ring(RingError::Absent(_)) => Exit::NotFound,
        RingChangeError::Ring(RingError::Name(_)) => Exit::Usage,
        _ => Exit::Failure,
    };
    Failure::new(exit, error.to_string())
}
