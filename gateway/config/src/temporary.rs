//! Adapts the settings to a temporary server, whose data directory is in memory.
//!
//! Always true: a setting that needs files on disk, or other nodes, is an error. Only the flag
//! `--temporary` overrides a configured data directory, so a stray variable cannot make a store forget its data.

use super::sources::Origins;
use super::{Config, ConfigError, Engine, ServerRole, SettingOrigin, TlsMode};

/// A path on the in-memory disk.
const DATA_DIR: &str = "/minikv-temporary";

pub(super) fn apply(config: &mut Config, origins: &Origins) -> Result<(), ConfigError> {
    let names_data_dir = match origins.get("data-dir") {
        None => false,
        Some(SettingOrigin::Flag(_)) => true,
        // The default of the container image and of systemd.
        Some(SettingOrigin::Variable(name)) if name == "STATE_DIRECTORY" => false,
        Some(_) => !matches!(origins.get("temporary"), Some(SettingOrigin::Flag(_))),
    };
    let conflicts = [
        ("data-dir", names_data_dir),
        ("drives", !config.drives.is_empty()),
        (
            "keyring",
            config
                .keyring
                .as_ref()
                .is_some_and(|path| !path.as_os_str().is_empty()),
        ),
        (
            "engine",
            matches!(config.engine, Engine::Sled | Engine::Rocksdb),
        ),
        ("tls", config.tls == TlsMode::Auto),
        ("role", config.role != ServerRole::Node),
        (
            "join",
            config
                .join
                .as_ref()
                .is_some_and(|join| !join.expose().is_empty()),
        ),
        (
            "cluster",
            config.cluster.as_ref().is_some_and(|id| !id.is_empty()),
        ),
        ("initial-nodes", !config.initial_nodes.is_empty()),
        (
            "advertise-addr",
            config
                .advertise_addr
                .as_ref()
                .is_some_and(|address| !address.is_empty()),
        ),
    ];
    if let Some((key, _)) = conflicts.into_iter().find(|(_, is_conflict)| *is_conflict) {
        return Err(ConfigError::BadValue {
            key: key.to_owned(),
            value: "used here".to_owned(),
            origin: origins.get(key).cloned().unwrap_or(SettingOrigin::Default),
            what: "a temporary server is a single node that keeps no files on disk; remove this setting, or `temporary`".to_owned(),
        });
    }
    config.data_dir = DATA_DIR.into();
    Ok(())
}
