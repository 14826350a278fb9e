//! Files that MinIO's variables refer to: environment files, secrets and certificates.

use std::path::{Path, PathBuf};

use super::assignment::{self, EnvFileLine};
use super::options::Options;
use super::table::unquoted;
use crate::environment::Environment;
use crate::error::ConfigError;
use crate::{home, text_file};
use minikv_model::object::text::Syntax;

/// The directory in which containers find secrets that are specified without a path.
const SECRETS: &str = "/run/secrets";

/// Default values that MinIO's image sets and container tools copy. If a variable has one of these
/// values and the file is missing, the variable counts as unset.
const OF_THE_IMAGE: [(&str, &str); 6] = [
    ("MINIO_ACCESS_KEY_FILE", "access_key"),
    ("MINIO_SECRET_KEY_FILE", "secret_key"),
    ("MINIO_ROOT_USER_FILE", "access_key"),
    ("MINIO_ROOT_PASSWORD_FILE", "secret_key"),
    ("MINIO_KMS_SECRET_KEY_FILE", "kms_master_key"),
    ("MINIO_CONFIG_ENV_FILE", "config.env"),
];

/// Suffixes of the variables that hold credentials.
const CREDENTIALS: [&str; 3] = ["_USER", "_PASSWORD", "_KEY"];

/// Resolves the value of a `_FILE` variable to a path. `None` means that the variable is treated as
/// unset.
pub fn path_of(variable: &str, value: &str) -> Option<PathBuf> {
    path_in(Path::new(SECRETS), variable, value)
}

fn path_in(secrets: &Path, variable: &str, value: &str) -> Option<PathBuf> {
    if !variable.starts_with("MINIO_") {
        return Some(PathBuf::from(value));
    }
    let secret = secrets.join(value);
    if secret.is_file() {
        return Some(secret);
    }
    let is_default = OF_THE_IMAGE.contains(&(variable, value));
    (!is_default || Path::new(value).exists()).then(|| PathBuf::from(value))
}

/// Returns the environment plus the variables from the `MINIO_CONFIG_ENV_FILE` file. As in MinIO,
/// they override the process environment.
pub fn with_variables(environment: &Environment) -> Result<Environment, ConfigError> {
    read_variables(environment, &mut Vec::new())
}

/// As `with_variables`, with warnings about values that MinIO would read differently.
pub(crate) fn read_variables(
    environment: &Environment,
    warnings: &mut Vec<String>,
) -> Result<Environment, ConfigError> {
    let variable = "MINIO_CONFIG_ENV_FILE";
    environment.reject_empty(variable)?;
    let named = environment.get(variable);
    let Some(path) = named.and_then(|value| path_of(variable, unquoted(value))) else {
        return Ok(environment.clone());
    };
    let path = home::expand(variable, &path, environment)?;
    let text = text_file::read(&path, Syntax::Plain).map_err(|cause| ConfigError::ValueFile {
        variable: variable.to_owned(),
        path: path.clone(),
        cause,
    })?;
    let mut all = environment.clone();
    for (at, line) in (1..).zip(text.lines()) {
        let (name, value, with_comment) = match assignment::parse(line) {
            EnvFileLine::Blank => continue,
            EnvFileLine::Invalid => return Err(ConfigError::NoAssignment { path, line: at }),
            EnvFileLine::Assignment {
                name,
                value,
                with_comment,
            } => (name, value, with_comment),
        };
        all.set(name, value);
        let Some(with_comment) = with_comment else {
            continue;
        };
        let location = format!("{}:{at}", path.display());
        if name == "MINIKV_DATA_DIR" && Path::new(with_comment).join("identity").exists() {
            // A store exists at the path that includes the comment. Dropping the comment would
            // replace that store with an empty one.
            all.set(name, with_comment);
            warnings.push(format!(
                "{location}: the comment after {name} is kept as part of the path, because a store exists there; rename that \
                 directory, or put the whole value in quotes"
            ));
        } else if CREDENTIALS.iter().any(|suffix| name.ends_with(suffix)) {
            warnings.push(format!(
                "{location}: the comment after {name} is not part of its value, although MinIO would include it; if clients \
                 use the value with the comment, put all of it in single quotes, otherwise move the comment to its own line"
            ));
        }
    }
    Ok(all)
}

/// The directory for certificates, and the variable that names it.
pub fn certificates(
    environment: &Environment,
    options: &Options,
) -> Option<(&'static str, PathBuf)> {
    let variable = "MINIO_CERTS_DIR";
    let in_variable = environment.get(variable);
    let in_variable = in_variable.map(|dir| (variable, PathBuf::from(unquoted(dir))));
    let in_options = options.certs_dir.as_ref();
    in_variable.or(in_options.map(|dir| ("MINIO_OPTS", PathBuf::from(dir))))
}

/// The certificate and key in MinIO's default directory.
pub(crate) fn default_pair(environment: &Environment) -> Option<[String; 2]> {
    pair_in(&Path::new(environment.get("HOME")?).join(".minio/certs"))
}

/// The certificate and key under MinIO's file names. If only one exists, both are returned so that
/// startup fails on the missing one.
pub(crate) fn pair_in(dir: &Path) -> Option<[String; 2]> {
    let pair = ["public.crt", "private.key"].map(|name| dir.join(name));
    let is_there = pair.iter().any(|path| path.exists());
    is_there.then(|| pair.map(|path| path.to_string_lossy().into_owned()))
}

/// The warning for a certificate directory without a certificate or key. It is not an error,
/// because Kubernetes charts pass a directory even when there is no certificate.
pub(crate) fn no_pair(named_by: &str, dir: &Path) -> String {
    format!(
        "{named_by}: {} contains no public.crt or private.key, so the ports use plain HTTP",
        dir.display()
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// A secret is found by its name and a file by its path. An image default without a file is
    /// ignored.
    #[test]
    fn secrets_are_found_by_name_and_by_path() {
        let secrets = tempfile::tempdir().unwrap();
        std::fs::write(secrets.path().join("db"), "x").unwrap();
        let path = |variable, value| path_in(secrets.path(), variable, value);
        let variable = "MINIO_ROOT_PASSWORD_FILE";
        assert_eq!(path(variable, "db"), Some(secrets.path().join("db")));
        assert_eq!(path(variable, "/etc/x"), Some("/etc/x".into()));
        assert_eq!(path(variable, "secret_key"), None);
        assert_eq!(path(variable, "mine"), Some("mine".into()));
        assert_eq!(path("MINIKV_LOG_FILE", "db"), Some("db".into()));
    }
}
