//! The servers that `minikv profile` has saved, one file each in `~/.config/minikv/profiles`.
//!
//! Always true: no message quotes a profile, because it has a secret.
//!
//! Elsewhere: the AWS profiles of other stores (`profile`).

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use minikv_config::{Environment, Secret, text_file};
use minikv_model::object::text::Syntax;
use serde::{Deserialize, Serialize};

use crate::connection::{ClientCredentials, ConnectionArgs, ServerConnection};
use crate::exit::{Exit, Failure};
use crate::port_pair::{self, AddressSource, SourceKind};

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct ServerProfile {
    pub endpoint: String,
    pub http_endpoint: String,
    pub access_key: String,
    pub secret_key: String,
    pub ca_cert: Option<PathBuf>,
    pub region: Option<String>,
}

pub fn directory(environment: &Environment) -> Result<PathBuf, Failure> {
    let variable = |name| {
        environment
            .get(name)
            .map(PathBuf::from)
            .filter(|path| path.is_absolute())
    };
    let base = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")));
    Ok(base
        .ok_or_else(|| {
            Failure::new(
                Exit::Config,
                "profiles need HOME or XDG_CONFIG_HOME to be set",
            )
        })?
        .join("minikv/profiles"))
}

pub fn path_of(name: &str, environment: &Environment) -> Result<PathBuf, Failure> {
    if name.is_empty()
        || !name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    {
        return Err(Failure::new(
            Exit::Usage,
            format!("{name:?} is not a profile name; use letters, digits, `-` and `_`"),
        ));
    }
    Ok(directory(environment)?.join(format!("{name}.toml")))
}

pub fn inaccessible(path: &Path, cause: &std::io::Error) -> Failure {
    if cause.kind() == ErrorKind::NotFound {
        let name = path.file_stem().unwrap_or_default().display();
        return Failure::new(Exit::Config, format!("profile {name} does not exist"))
            .fix("minikv profile ls");
    }
    Failure::io(format!("cannot access {}", path.display()), cause)
}

pub fn read(path: &Path) -> Result<ServerProfile, Failure> {
    let text = text_file::read(path, Syntax::Plain).map_err(|cause| inaccessible(path, &cause))?;
    toml::from_str(&text).map_err(|error| {
        let line = 1 + text
            .bytes()
            .take(error.span().unwrap_or_default().start)
            .filter(|byte| *byte == b'\n')
            .count();
        Failure::new(
            Exit::Config,
            format!(
                "{}:{line}: a field is invalid, unknown or missing",
                path.display()
            ),
        )
        .fix("replace the profile with minikv profile add")
    })
}

/// The profile's server, with any flags taking precedence.
pub fn connection(
    name: &str,
    flags: &ConnectionArgs,
    environment: &Environment,
    data_dir: PathBuf,
) -> Result<ServerConnection, Failure> {
    let profile = read(&path_of(name, environment)?)?;
    let keys = flags.keys().unwrap_or(ClientCredentials {
        access_key: profile.access_key,
        secret_key: Secret::new(profile.secret_key),
        session_token: None,
        from: format!("profile {name}"),
    });
    let saved = AddressSource {
        s3: Some(&profile.endpoint),
        http: Some(&profile.http_endpoint),
        kind: SourceKind::User,
    };
    let (s3, http) = port_pair::choose(&[flags.addresses(), saved])?;
    let ca_cert = flags.ca_cert.as_deref().or(profile.ca_cert.as_deref());
    Ok(ServerConnection {
        http,
        misses_http: flags.endpoint.is_some() && flags.http_endpoint.is_none(),
        data_dir,
        ..ServerConnection::other(s3, keys, profile.region, ca_cert, environment)
    })
}
