//! Checks the settings against the server's role: some do not apply to a gateway.
//!
//! Always true: a gateway never writes to disk, regardless of the settings. A storage setting is
//! rejected if it is passed as a flag. It only produces a warning if it comes from a shared config
//! file or an image's environment.

use std::collections::BTreeMap;

use super::environment::SettingOrigin;
use super::error::ConfigError;
use super::{Config, ServerRole, TlsMode};

/// Settings that apply only to storage nodes.
const OF_NODES: &[&str] = &[
    "data-dir",
    "drives",
    "parity",
    "rpc-addr",
    "advertise-addr",
    "initial-nodes",
    "zone",
    "weight",
    "groups",
    "replicas",
    "replace",
    "engine",
    "fsync",
    "fsync-interval-ms",
];

/// Returns a warning if any settings are ignored.
pub fn check(
    config: &Config,
    origins: &BTreeMap<&'static str, SettingOrigin>,
) -> Result<Vec<String>, ConfigError> {
    if config.role == ServerRole::Node {
        return Ok(Vec::new());
    }
    let is_given = |join: &super::Secret| !join.expose().trim().is_empty();
    if !config.join.as_ref().is_some_and(is_given) {
        return Err(ConfigError::GatewayAlone);
    }
    if config.tls == TlsMode::Auto {
        return Err(ConfigError::GatewayTls);
    }
    let given = OF_NODES.iter();
    let given: Vec<(&str, &SettingOrigin)> = given
        .filter_map(|setting| Some((*setting, origins.get(setting)?)))
        .collect();
    let is_flag = |(_, origin): &&(&str, &SettingOrigin)| matches!(origin, SettingOrigin::Flag(_));
    if let Some((setting, _)) = given.iter().find(is_flag) {
        return Err(ConfigError::GatewayFlag {
            setting: (*setting).to_owned(),
        });
    }
    let given = given.iter();
    let given: Vec<String> = given
        .map(|(setting, origin)| format!("{setting} ({origin})"))
        .collect();
    let warning = || {
        let given = given.join(", ");
        format!("a gateway stores nothing on disk, so these settings are ignored: {given}")
    };
    Ok((!given.is_empty()).then(warning).into_iter().collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::sources::ConfigArguments;
    use crate::{Environment, ServerSettings, load};

    fn start(
        flags: &[(&'static str, &str)],
        set: &[(&str, &str)],
    ) -> Result<ServerSettings, ConfigError> {
        let flags = flags.iter().map(|(name, value)| (*name, (*value).into()));
        let given = ConfigArguments {
            flags: flags.chain([("role", "gateway".into())]).collect(),
            ..ConfigArguments::default()
        };
        load(&given, &Environment::of(set))
    }

    /// An image sets the data directory for every container, but a user who passes the flag expects
    /// data to be stored there.
    #[test]
    fn gateway_rejects_the_data_dir_flag_and_ignores_the_variable() {
        let join = ("join", "TOKEN@db-1:9002");
        let refused = start(&[join, ("data-dir", "/data")], &[]).unwrap_err();
        assert!(refused.to_string().contains("--data-dir"), "{refused}");
        let loaded = start(&[join], &[("MINIKV_DATA_DIR", "/data")]).unwrap();
        assert!(
            loaded.warnings.iter().any(|line| line.contains("data-dir")),
            "{:?}",
            loaded.warnings
        );
        assert!(start(&[join], &[]).unwrap().warnings.is_empty());
    }

    #[test]
    fn gateway_requires_a_cluster() {
        let refused = start(&[], &[]).unwrap_err().to_string();
        assert!(refused.contains("--role gateway"), "{refused}");
        let tls = [("join", "TOKEN@db-1:9002"), ("tls", "auto")];
        let refused = start(&tls, &[]).unwrap_err().to_string();
        assert!(refused.contains("tls-cert"), "{refused}");
    }
}
