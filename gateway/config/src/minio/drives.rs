//! Maps MinIO's drive arguments and parity to minikv's settings.
//!
//! ```text
//!   /data                              the data directory
//!   /mnt/d{1...6}  or  /a /b           drives, which also hold the data directory
//!   http://host{1...4}/mnt/d{1...4}    the same, for each node of a cluster (`distributed`)
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::distributed;
use super::files::with_variables;
use super::options::Options;
use super::table::{has_copies, unquoted};
use crate::check::MAX_PARITY;
use crate::drives::{DriveSettings, listed_by};
use crate::environment::{Environment, SettingOrigin};
use crate::error::ConfigError;
use crate::{Config, ServerRole};

pub(super) type Origins = BTreeMap<&'static str, SettingOrigin>;

const STORAGE_CLASS: &str = "MINIO_STORAGE_CLASS_STANDARD";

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

/// The value of `data-dir` for MinIO's arguments: the one directory, or the comma-separated drives.
pub(crate) fn as_data_dir(from: &str, drives: &[String]) -> Result<String, ConfigError> {
    if distributed::has_urls(drives) {
        return Ok(distributed::all_paths(from, drives)?.join(","));
    }
    Ok(drives.join(","))
}

/// Turns `data-dir`, or the MinIO arguments that determined it, into drives and cluster settings if
/// it is more than one directory. Then applies MinIO's parity.
pub(crate) fn apply(
    arguments: &[String],
    environment: &Environment,
    config: &mut Config,
    origins: &mut Origins,
) -> Result<DriveSettings, ConfigError> {
    let options = Options::parse(environment.get("MINIO_OPTS").unwrap_or_default());
    let origin = origins.get("data-dir").cloned();
    let origin = origin.unwrap_or(SettingOrigin::Default);
    let given = if arguments.is_empty() {
        named(environment, &options)
            .filter(|(variable, _)| origin == SettingOrigin::Variable((*variable).to_owned()))
    } else {
        Some(("the command line", arguments.to_vec()))
    };
    let mut settings = DriveSettings::default();
    let (source, is_volume) = (origin.to_string(), given.is_some());
    let from = given.as_ref().map_or(source.as_str(), |(from, _)| *from);
    let listed = match given {
        Some((_, drives)) if drives.len() > 1 || distributed::has_urls(&drives) => Some(drives),
        _ => listed_by(&config.data_dir, is_volume),
    };
    if let Some(drives) = listed
        && config.role == ServerRole::Node
    {
        if !config.drives.is_empty() {
            let other = origins.get("drives").unwrap_or(&SettingOrigin::Default);
            return Err(ConfigError::Drives {
                from: from.to_owned(),
                drives: drives.join(" "),
                what: format!(
                    "{other} also lists drives; list them in one place, or give --data-dir one directory, for a separate data directory"
                ),
            });
        }
        if is_volume && distributed::has_urls(&drives) {
            let nodes = distributed::NodeList::parse(from, &drives)?;
            nodes.configure(config, origins, &origin, distributed::local_addresses)?;
            settings.per_node = nodes.drive_counts();
        } else {
            config.drives = drives;
        }
        settings.hold_data_dir = true;
        origins.insert("drives", origin);
    }
    apply_parity(environment, config, origins)?;
    Ok(settings)
}

fn apply_parity(
    environment: &Environment,
    config: &mut Config,
    origins: &mut Origins,
) -> Result<(), ConfigError> {
    let is_overridden = matches!(
        origins.get("parity"),
        Some(SettingOrigin::Flag(_) | SettingOrigin::Variable(_))
    );
    let class = environment.get(STORAGE_CLASS).map(unquoted);
    let Some(class) = class.filter(|_| !is_overridden) else {
        return Ok(());
    };
    let origin = SettingOrigin::Variable(STORAGE_CLASS.to_owned());
    let refuse = |what: &str| {
        Err(ConfigError::BadValue {
            key: "parity".to_owned(),
            value: format!("`{class}`"),
            origin: origin.clone(),
            what: what.to_owned(),
        })
    };
    if config.drives.is_empty() && !has_copies(class) {
        return Ok(());
    }
    if config.drives.is_empty() && config.role == ServerRole::Node {
        return refuse(
            "parity needs several drives, but this server has one directory; list the drives with --drives, or unset this variable",
        );
    }
    config.parity = match class.strip_prefix("EC:").map(str::parse::<u32>) {
        Some(Ok(0)) => {
            return refuse(
                "without parity, the loss of any one drive would lose data; use EC:1 or more, or unset this variable",
            );
        }
        Some(Ok(parity)) if u64::from(parity) <= MAX_PARITY => parity,
        _ => return refuse(&format!("it must be EC:1 to EC:{MAX_PARITY}")),
    };
    origins.insert("parity", origin);
    Ok(())
}

/// The data directory for client commands. Invalid URLs and unreadable files are left
/// for the server to reject.
pub fn data_dir(environment: &Environment) -> Option<PathBuf> {
    let all = with_variables(environment);
    let environment = all.as_ref().unwrap_or(environment);
    let options = Options::parse(environment.get("MINIO_OPTS").unwrap_or_default());
    let (variable, drives) = named(environment, &options)?;
    as_data_dir(variable, &drives).ok().map(PathBuf::from)
}

/// Fails if the command line and a variable specify different directories, because MinIO would use
/// the variable.
pub fn agree(command_line: &str, environment: &Environment) -> Result<(), ConfigError> {
    let plain = |dir: &str| dir.trim_end_matches('/').to_owned();
    let differ = |drives: &[String]| {
        let drives = drives.iter().map(|drive| plain(drive));
        drives.ne(command_line.split(' ').map(plain))
    };
    let options = Options::parse(environment.get("MINIO_OPTS").unwrap_or_default());
    match named(environment, &options) {
        Some((variable, drives))
            if differ(&drives) && drives.iter().any(|d| plain(d) != plain(command_line)) =>
        {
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
