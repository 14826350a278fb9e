//! Reads settings into `LoadedConfig`, as release 0.4 did.
//!
//! Always true: a setting that `LoadedConfig` cannot carry is an error, and is never ignored.

use std::sync::OnceLock;

use crate::added::AddedSettings;
use crate::kms::KmsSettings;
use crate::settings::Setting;
use crate::sources::ConfigArguments;
use crate::{
    ConfigError, Environment, LoadedConfig, ServerSettings, SettingOrigin, minio, weak_root,
};

/// Reads all sources and validates the result. A setting that is not in [`settings`] is rejected,
/// unless it comes from a variable that release 0.4 read.
pub fn load(
    given: &ConfigArguments,
    environment: &Environment,
) -> Result<LoadedConfig, ConfigError> {
    let ServerSettings {
        mut loaded, added, ..
    } = crate::load(given, environment)?;
    let mut origins = loaded.origins.iter();
    if let Some((key, origin)) =
        origins.find(|(key, origin)| AddedSettings::has(key) && !was_read(key, origin))
    {
        return Err(ConfigError::BadValue {
            key: (*key).to_owned(),
            value: "set here".to_owned(),
            origin: origin.clone(),
            what: "`minikv::config::load` cannot return this setting; start the server with the `minikv` command or `minikv::cli::main`".to_owned(),
        });
    }
    let is_allowed = |key: &str| key == weak_root::KEY && added.allow_weak_root_secret;
    loaded
        .origins
        .retain(|key, _| !AddedSettings::has(key) || is_allowed(key));
    Ok(loaded)
}

/// Whether a server that is started with a `LoadedConfig` honors this source of the setting.
fn was_read(key: &str, origin: &SettingOrigin) -> bool {
    let SettingOrigin::Variable(name) = origin else {
        return false;
    };
    key == weak_root::KEY || key.starts_with("vault-") || minio::variable_of(key) == Some(name)
}

/// The settings that are fields of `Config`.
pub fn settings() -> &'static [Setting] {
    static RELEASED: OnceLock<Vec<Setting>> = OnceLock::new();
    RELEASED.get_or_init(|| {
        let all = crate::settings::settings().iter();
        all.filter(|setting| !AddedSettings::has(setting.path))
            .cloned()
            .collect()
    })
}

/// Selects no KMS. A server needs `with_kms_variables`.
impl From<LoadedConfig> for ServerSettings {
    fn from(loaded: LoadedConfig) -> ServerSettings {
        let added = AddedSettings {
            allow_weak_root_secret: loaded.origins.contains_key(weak_root::KEY),
            ..AddedSettings::default()
        };
        ServerSettings {
            loaded,
            added,
            kms: KmsSettings::default(),
        }
    }
}

/// Adds the KMS and auto-encryption, which the server of release 0.4 read from the variables of its process.
pub fn with_kms_variables(
    loaded: LoadedConfig,
    environment: &Environment,
) -> Result<ServerSettings, ConfigError> {
    let environment = minio::files::with_variables(environment)?;
    let mut variables = Environment::default();
    for prefix in [
        "MINIKV_VAULT_",
        "MINIKV_KMS_",
        "MINIO_KMS_SECRET_KEY",
        "MINIO_KMS_AUTO_ENCRYPTION",
        "HOME",
    ] {
        for (name, value) in environment.starting_with(prefix) {
            variables.set(name, value);
        }
    }
    let keyring = loaded.config.keyring.iter();
    let given = ConfigArguments {
        flags: keyring
            .map(|path| ("keyring", path.display().to_string()))
            .collect(),
        ..ConfigArguments::default()
    };
    let read = crate::load(&given, &variables)?;
    let mut settings = ServerSettings::from(loaded);
    settings.added.auto_encryption = read.added.auto_encryption;
    settings.kms = read.kms;
    Ok(settings)
}

#[cfg(test)]
mod tests {
    #![allow(
        clippy::unwrap_used,
        clippy::disallowed_methods,
        reason = "the loader reads a real file"
    )]
    use super::*;

    const VAULT: [(&str, &str); 2] = [
        ("MINIKV_VAULT_ADDR", "https://127.0.0.1:1"),
        ("MINIKV_VAULT_TOKEN", "a"),
    ];

    fn from_variables(variables: &[(&str, &str)]) -> Result<LoadedConfig, ConfigError> {
        load(&ConfigArguments::default(), &Environment::of(variables))
    }

    #[test]
    fn setting_that_cannot_be_returned_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("minikv.toml");
        std::fs::write(
            &file,
            "vault-addr = 'https://127.0.0.1:1'\nvault-token = 'a'",
        )
        .unwrap();
        let in_file = ConfigArguments {
            config: Some(file),
            ..ConfigArguments::default()
        };
        let as_flag = ConfigArguments {
            flags: vec![("auto-encryption", "true".to_owned())],
            ..ConfigArguments::default()
        };
        for (result, named) in [
            (
                load(&in_file, &Environment::default()),
                "minikv.toml:1: `vault-addr`",
            ),
            (load(&as_flag, &Environment::default()), "--auto-encryption"),
            (
                from_variables(&[("MINIKV_AUTO_ENCRYPTION", "true")]),
                "MINIKV_AUTO_ENCRYPTION",
            ),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(
                error.contains(named) && error.contains("cannot return"),
                "{error}"
            );
        }
    }

    #[test]
    fn variables_of_the_kms_still_reach_the_server() {
        let variables = [VAULT[0], VAULT[1], ("MINIO_KMS_AUTO_ENCRYPTION", "on")];
        let loaded = from_variables(&variables).unwrap();
        assert!(loaded.origins.is_empty(), "{:?}", loaded.origins);
        let settings = with_kms_variables(loaded, &Environment::of(&variables)).unwrap();
        assert!(settings.kms.vault.is_some() && settings.added.auto_encryption);
    }

    #[test]
    fn weak_root_secret_is_allowed_only_if_its_variable_is_true() {
        for (value, is_allowed) in [("true", true), ("false", false)] {
            let loaded = from_variables(&[("MINIKV_ALLOW_WEAK_ROOT_SECRET", value)]).unwrap();
            assert_eq!(
                ServerSettings::from(loaded).added.allow_weak_root_secret,
                is_allowed
            );
        }
    }

    #[test]
    fn listed_settings_are_those_that_load_accepts() {
        let has = |path: &str| settings().iter().any(|setting| setting.path == path);
        assert!(has("keyring") && has("limits.connections") && !has("vault-addr"));
    }
}
