//! Maps MinIO's drive arguments to minikv's single data directory.

use std::path::{Path, PathBuf};

use super::files::with_variables;
use super::options::Options;
use super::table::unquoted;
use crate::config::environment::Environment;
use crate::config::error::ConfigError;

/// The variables that can specify drives, in MinIO's order of precedence: the first one that is set
/// wins.
const VARIABLES: [&str; 4] = [
    "MINIO_ARGS",
    "MINIO_VOLUMES",
    "MINIO_ENDPOINTS",
    "MINIO_DATA_DIR",
];

/// Returns the variable that specifies the directories, and the directories.
pub fn named(environment: &Environment, options: &Options) -> Option<(&'static str, Vec<String>)> {
    let in_variables = VARIABLES.iter().find_map(|name| {
        let words = unquoted(environment.get(name)?).split_whitespace();
        Some((*name, words.map(str::to_owned).collect::<Vec<_>>()))
    });
    let in_options = || Some(("MINIO_OPTS", options.drives.clone()));
    in_variables
        .filter(|(_, drives)| !drives.is_empty())
        .or_else(in_options)
        .filter(|(_, drives)| !drives.is_empty())
}

/// Returns the data directory if MinIO's arguments specify exactly one local directory. `from` is
/// where they came from: a variable name, or `server`.
pub fn only_one(from: &str, drives: &[String]) -> Result<String, ConfigError> {
    let refuse = |what: &str| {
        Err(ConfigError::Drives {
            from: from.to_owned(),
            drives: drives.join(" "),
            what: what.to_owned(),
        })
    };
    let [drive] = drives else {
        return refuse("several directories");
    };
    if drive.contains("...") && drive.contains('{') {
        return refuse("a pattern for several directories");
    }
    if drive.contains("://") {
        return refuse("directories on other machines");
    }
    Ok(drive.clone())
}

/// The data directory for client commands. Unsupported directories and unreadable files are left
/// for the server to reject.
pub fn data_dir(environment: &Environment) -> Option<PathBuf> {
    let all = with_variables(environment);
    let environment = all.as_ref().unwrap_or(environment);
    let options = Options::parse(environment.get("MINIO_OPTS").unwrap_or_default());
    let (variable, drives) = named(environment, &options)?;
    only_one(variable, &drives).ok().map(PathBuf::from)
}

/// Fails if the command line and a variable specify different directories, because MinIO would use
/// the variable.
pub fn agree(command_line: &str, environment: &Environment) -> Result<(), ConfigError> {
    let plain = |dir: &str| dir.trim_end_matches('/').to_owned();
    let options = Options::parse(environment.get("MINIO_OPTS").unwrap_or_default());
    match named(environment, &options) {
        Some((variable, drives)) if drives.iter().any(|d| plain(d) != plain(command_line)) => {
            Err(ConfigError::TwoDirectories {
                command_line: command_line.to_owned(),
                variable: variable.to_owned(),
                there: drives.join(" "),
            })
        }
        _ => Ok(()),
    }
}

/// Rejects a directory that contains a MinIO store, unless it already contains a minikv store too.
pub fn refuse_minio_store(data_dir: &Path) -> Result<(), ConfigError> {
    let holds = |name: &str| data_dir.join(name).exists();
    match holds(".minio.sys") && !holds("identity") {
        true => Err(ConfigError::MinioStore {
            dir: data_dir.to_owned(),
        }),
        false => Ok(()),
    }
}
