//! The settings that select a key management service (KMS): MinIO's static key, or Vault.
//!
//! Always true:
//! * an incomplete or misspelled setting is an error, because ignoring it would leave master keys
//!   in plain text;
//! * an error never quotes a value.
//!
//! Elsewhere: using the KMS (`server/kms`).

use std::path::{Path, PathBuf};

use secrecy::SecretString;

use super::environment::{Environment, SettingOrigin};
use super::error::ConfigError;
use super::minio::table::unquoted;
use super::settings::{settings, spelled_as};
use super::sources::Origins;
use super::values::SettingValues;
use super::{Config, Secret, home, kubernetes, minio, text_file};
use minikv_model::object::encryption::keys::{MasterKey, MasterKeyId};
use minikv_model::object::encryption::ring::is_name;
use minikv_model::object::encryption::stored_ring::{TransitKey, is_vault_path};
use minikv_model::object::text::Syntax;

pub const STATIC_KEY: &str = "MINIO_KMS_SECRET_KEY";
pub const PREVIOUS_STATIC_KEY: &str = "MINIKV_KMS_PREVIOUS_SECRET_KEY";

pub const VAULT_ADDR: &str = "vault-addr";
pub const VAULT_CACERT: &str = "vault-cacert";
pub(super) const VAULT_KEY_PREFIX: &str = "vault-";
pub(super) const VAULT_VARIABLE_PREFIX: &str = "MINIKV_VAULT_";
/// How a message names `VAULT_ADDR` if its source is not known.
pub const VAULT_ADDR_NAMES: &str = "vault-addr (MINIKV_VAULT_ADDR)";

const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

#[derive(Clone, Debug, Default)]
pub struct KmsSettings {
    pub static_key: Option<StaticKey>,
    /// Static keys that are used only for a ring that they already protect.
    pub previous_keys: Vec<MasterKey>,
    /// The files of static keys, and the key that each held at startup.
    pub key_files: Vec<(PathBuf, MasterKeyId)>,
    pub vault: Option<VaultSettings>,
}

#[derive(Clone, Debug)]
pub struct StaticKey {
    /// The key ID that MinIO's clients send.
    pub name: String,
    pub key: MasterKey,
}

#[derive(Clone, Debug)]
pub struct VaultSettings {
    pub address: String,
    pub address_origin: SettingOrigin,
    pub allow_plaintext: bool,
    pub ca_cert: Option<(PathBuf, SettingOrigin)>,
    pub namespace: Option<String>,
    pub key: TransitKey,
    pub auth: VaultAuth,
}

#[derive(Clone, Debug)]
pub enum VaultAuth {
    Token(VaultCredential),
    AppRole {
        mount: String,
        role_id: VaultCredential,
        secret_id: VaultCredential,
    },
    Kubernetes {
        mount: String,
        role: String,
        token: VaultCredential,
    },
}

#[derive(Clone, Debug)]
pub enum VaultCredential {
    Value(SecretString),
    /// Read at every login, because an agent or the kubelet replaces it.
    File(PathBuf),
}

pub fn invalid(key: &str, origin: SettingOrigin, what: impl Into<String>) -> ConfigError {
    ConfigError::BadValue {
        key: key.to_owned(),
        value: "this value".to_owned(),
        origin,
        what: what.into(),
    }
}

impl KmsSettings {
    /// `keyring` is that setting, which takes precedence over MinIO's key.
    pub(super) fn read(
        config: &Config,
        origins: &Origins,
        environment: &Environment,
        keyring: Option<&Path>,
    ) -> Result<KmsSettings, ConfigError> {
        reject_unknown_variables(environment)?;
        let has_keyring = keyring.is_some_and(|path| !path.as_os_str().is_empty());
        if !has_keyring && given(config.vault_addr.as_deref()).is_none() {
            environment.reject_empty(STATIC_KEY)?;
        }
        let current = static_key(environment, STATIC_KEY);
        // Released versions start with any value of the variable beside `keyring`.
        let (current, overridden) = if has_keyring {
            (None, current.unwrap_or(None))
        } else {
            (current?, None)
        };
        let previous = static_key(environment, PREVIOUS_STATIC_KEY)?;
        Ok(KmsSettings {
            static_key: current,
            key_files: [STATIC_KEY, PREVIOUS_STATIC_KEY]
                .into_iter()
                .filter_map(|variable| key_file(environment, variable))
                .collect(),
            previous_keys: previous
                .into_iter()
                .chain(overridden)
                .map(|old| old.key)
                .collect(),
            vault: VaultSource {
                config,
                origins,
                environment,
            }
            .settings()?,
        })
    }
}

fn static_key(environment: &Environment, variable: &str) -> Result<Option<StaticKey>, ConfigError> {
    let Some((text, origin)) = environment.get_or_file(variable)? else {
        return Ok(None);
    };
    let text = zeroize::Zeroizing::new(text);
    let rule = "it must be NAME:KEY, where NAME is 1 to 64 letters, digits, `-`, `_` or `.`, and KEY is 32 bytes in base64";
    parse_static_key(&text)
        .map(Some)
        .ok_or_else(|| invalid("kms", origin, rule))
}

fn parse_static_key(text: &str) -> Option<StaticKey> {
    let (name, key) = unquoted(text).split_once(':')?;
    Some(StaticKey {
        name: name.to_owned(),
        key: MasterKey::parse(key).filter(|_| is_name(name))?,
    })
}

/// `None` also for a pipe, which cannot be read again. `static_key` reports errors.
fn key_file(environment: &Environment, variable: &str) -> Option<(PathBuf, MasterKeyId)> {
    let variable = format!("{variable}_FILE");
    let path = minio::files::path_of(&variable, environment.get(&variable)?)?;
    let path = home::expand(&variable, &path, environment).ok()?;
    static_key_in(&path).map(|id| (path, id))
}

/// The key that a regular file holds now.
pub fn static_key_in(path: &Path) -> Option<MasterKeyId> {
    if !path.is_file() {
        return None;
    }
    let text = text_file::read(path, Syntax::Plain).ok()?;
    Some(
        parse_static_key(text.trim_end_matches(['\r', '\n']))?
            .key
            .id(),
    )
}

fn reject_unknown_variables(environment: &Environment) -> Result<(), ConfigError> {
    for (name, value) in environment.starting_with(VAULT_VARIABLE_PREFIX) {
        let setting = name.strip_suffix("_FILE").unwrap_or(name);
        let is_known = settings().iter().any(|known| known.variable() == setting);
        if !is_known && !kubernetes::is_injected(name, value) {
            let origin = SettingOrigin::Variable(name.to_owned());
            return Err(invalid(
                "kms",
                origin,
                "there is no such variable; see docs/reference/configuration.md",
            ));
        }
    }
    Ok(())
}

/// The settings of Vault as they were given.
struct VaultSource<'a> {
    config: &'a Config,
    origins: &'a Origins,
    environment: &'a Environment,
}

/// An empty value, as in the example file, counts as unset.
fn given(value: Option<&str>) -> Option<&str> {
    value.filter(|text| !text.is_empty()).map(unquoted)
}

impl VaultSource<'_> {
    fn settings(&self) -> Result<Option<VaultSettings>, ConfigError> {
        let config = self.config;
        let Some(address) = given(config.vault_addr.as_deref()) else {
            return match self.first_given() {
                Some(key) => {
                    Err(self.invalid(key, format!("set {} too", self.beside(key, VAULT_ADDR))))
                }
                None => Ok(None),
            };
        };
        let name = self.vault_path("vault-key", &config.vault_key)?;
        if name.as_ref().is_some_and(|name| name.contains('/')) {
            let mount = self.beside("vault-key", "vault-mount");
            return Err(self.invalid("vault-key", format!("put the engine's path in {mount}")));
        }
        let mount = self.vault_path("vault-mount", &config.vault_mount)?;
        let ca_cert = self.file(VAULT_CACERT, &config.vault_cacert)?;
        Ok(Some(VaultSettings {
            address: address.to_owned(),
            address_origin: self.origin(VAULT_ADDR),
            allow_plaintext: config.vault_allow_plaintext,
            ca_cert: ca_cert.map(|path| (path, self.origin(VAULT_CACERT))),
            namespace: self.vault_path("vault-namespace", &config.vault_namespace)?,
            key: TransitKey {
                mount: mount.unwrap_or_else(|| "transit".to_owned()),
                name: name.unwrap_or_else(|| "minikv".to_owned()),
            },
            auth: self.auth()?,
        }))
    }

    /// A setting of Vault that has a value.
    fn first_given(&self) -> Option<&'static str> {
        let values = SettingValues::new(self.config);
        let keys = self.origins.keys().copied();
        keys.filter(|key| key.starts_with(VAULT_KEY_PREFIX))
            .find(|key| given(values.get(key).and_then(toml::Value::as_str)).is_some())
    }

    fn auth(&self) -> Result<VaultAuth, ConfigError> {
        let config = self.config;
        let mount = self.vault_path("vault-auth-mount", &config.vault_auth_mount)?;
        match (
            self.credential("vault-token", &config.vault_token, &config.vault_token_file)?,
            self.credential(
                "vault-role-id",
                &config.vault_role_id,
                &config.vault_role_id_file,
            )?,
            self.credential(
                "vault-secret-id",
                &config.vault_secret_id,
                &config.vault_secret_id_file,
            )?,
            given(config.vault_kubernetes_role.as_deref()),
            self.credential(
                "vault-kubernetes-token",
                &config.vault_kubernetes_token,
                &config.vault_kubernetes_token_file,
            )?,
        ) {
            (Some(token), None, None, None, None) => Ok(VaultAuth::Token(token)),
            (None, Some(role_id), Some(secret_id), None, None) => Ok(VaultAuth::AppRole {
                mount: mount.unwrap_or_else(|| "approle".to_owned()),
                role_id,
                secret_id,
            }),
            (None, None, None, Some(role), token) => Ok(VaultAuth::Kubernetes {
                mount: mount.unwrap_or_else(|| "kubernetes".to_owned()),
                role: role.to_owned(),
                token: token.unwrap_or_else(|| VaultCredential::File(SERVICE_ACCOUNT_TOKEN.into())),
            }),
            _ => {
                let keys = [
                    "vault-token",
                    "vault-role-id",
                    "vault-secret-id",
                    "vault-kubernetes-role",
                ];
                let [token, role_id, secret_id, role] =
                    keys.map(|key| self.beside(VAULT_ADDR, key));
                let what = format!(
                    "it needs exactly one way to log in: {token}, or {role_id} with {secret_id}, or {role}"
                );
                Err(self.invalid(VAULT_ADDR, what))
            }
        }
    }

    fn credential(
        &self,
        key: &str,
        value: &Option<Secret>,
        file: &Option<String>,
    ) -> Result<Option<VaultCredential>, ConfigError> {
        let file_key = format!("{key}-file");
        match (
            given(value.as_ref().map(Secret::expose)),
            self.file(&file_key, file)?,
        ) {
            (Some(_), Some(_)) => Err(match (self.origin(key), self.origin(&file_key)) {
                (SettingOrigin::Variable(variable), SettingOrigin::Variable(_)) => {
                    ConfigError::BothForms { variable }
                }
                (_, other) => self.invalid(
                    key,
                    format!("{file_key} is set too ({other}); remove one of them"),
                ),
            }),
            (Some(value), None) => Ok(Some(VaultCredential::Value(value.into()))),
            (None, path) => Ok(path.map(VaultCredential::File)),
        }
    }

    fn vault_path(&self, key: &str, value: &Option<String>) -> Result<Option<String>, ConfigError> {
        match given(value.as_deref()).map(|text| text.trim_matches('/')) {
            Some(path) if !is_vault_path(path) => Err(self.invalid(
                key,
                "use names of up to 64 letters, digits, `-`, `_` or `.`",
            )),
            path => Ok(path.map(str::to_owned)),
        }
    }

    fn file(&self, key: &str, value: &Option<String>) -> Result<Option<PathBuf>, ConfigError> {
        let expand =
            |path: &str| home::expand(&self.beside(key, key), path.as_ref(), self.environment);
        given(value.as_deref()).map(expand).transpose()
    }

    fn origin(&self, key: &str) -> SettingOrigin {
        self.origins
            .get(key)
            .cloned()
            .unwrap_or(SettingOrigin::Default)
    }

    /// The name of `other` in the source that sets `key`.
    fn beside(&self, key: &str, other: &str) -> String {
        spelled_as(other, &self.origin(key))
    }

    fn invalid(&self, key: &str, what: impl Into<String>) -> ConfigError {
        invalid(key, self.origin(key), what)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::tests::server_settings;

    const ADDRESS: (&str, &str) = ("MINIKV_VAULT_ADDR", "https://127.0.0.1:1");
    const IN_FILE: &str = "vault-addr = 'https://127.0.0.1:1'\n";

    #[test]
    fn invalid_kms_variable_is_named_but_not_quoted() {
        let token = ("MINIKV_VAULT_TOKEN", "canary");
        for (variables, named) in [
            (vec![(STATIC_KEY, "canary")], STATIC_KEY),
            (vec![(STATIC_KEY, "name:canaryAA")], "32 bytes"),
            (
                vec![("MINIO_KMS_AUTO_ENCRYPTION", "onn")],
                "MINIO_KMS_AUTO_ENCRYPTION",
            ),
            (vec![token], "MINIKV_VAULT_ADDR"),
            (vec![ADDRESS], "MINIKV_VAULT_TOKEN"),
            (
                vec![ADDRESS, ("MINIKV_VAULT_ROLE_ID", "canary")],
                "MINIKV_VAULT_SECRET_ID",
            ),
            (
                vec![ADDRESS, token, ("MINIKV_VAULT_KUBERNETES_ROLE", "a")],
                "exactly one",
            ),
            (
                vec![ADDRESS, token, ("MINIKV_VAULT_TOKEN_FILE", "/a")],
                "both",
            ),
            (
                vec![ADDRESS, token, ("MINIKV_VAULT_MOUNT", "../sys")],
                "MINIKV_VAULT_MOUNT",
            ),
            (
                vec![ADDRESS, token, ("MINIKV_VAULT_KEY", "transit/a")],
                "MINIKV_VAULT_MOUNT",
            ),
            (vec![ADDRESS, token, ("MINIKV_VAULT_KY", "a")], "VAULT_KY"),
        ] {
            let error = server_settings("", &variables, &[])
                .unwrap_err()
                .to_string();
            assert!(
                error.contains(named) && !error.contains("canary"),
                "{error}"
            );
        }
        let settings = server_settings("", &[ADDRESS, token], &[]).unwrap();
        assert!(!format!("{settings:?}").contains("canary"));
    }

    #[test]
    fn incomplete_vault_setting_is_named_as_its_source_spells_it() {
        let error = |text, flags| server_settings(text, &[], flags).unwrap_err().to_string();
        let in_file = error("\nvault-token = 'canary'", &[]);
        assert!(
            in_file.contains("minikv.toml:2") && in_file.contains("set vault-addr too"),
            "{in_file}"
        );
        assert!(!in_file.contains("canary"), "{in_file}");
        let as_flag = error("", &[("vault-key", "a")]);
        assert!(as_flag.contains("set --vault-addr too"), "{as_flag}");
    }

    #[test]
    fn vault_is_configured_by_file_variables_and_flags_together() {
        let text =
            format!("{IN_FILE}vault-key = 'file'\nvault-mount = 'file'\nvault-namespace = ''");
        let variables = [
            ("MINIKV_VAULT_KEY", "variable"),
            ("MINIKV_VAULT_TOKEN_FILE", "/not/read/yet"),
        ];
        let settings = server_settings(&text, &variables, &[("vault-mount", "flag")]).unwrap();
        let vault = settings.kms.vault.unwrap();
        assert_eq!(
            (vault.key.mount.as_str(), vault.key.name.as_str()),
            ("flag", "variable")
        );
        assert_eq!(vault.namespace, None);
        assert!(
            matches!(vault.auth, VaultAuth::Token(VaultCredential::File(path)) if path == Path::new("/not/read/yet"))
        );
    }

    #[test]
    fn auto_encryption_follows_the_precedence_of_sources() {
        let is_on = |text, variables: &[(&str, &str)]| {
            server_settings(text, variables, &[])
                .unwrap()
                .config
                .auto_encryption
        };
        let minio = |value| ("MINIO_KMS_AUTO_ENCRYPTION", value);
        assert!(!is_on("", &[]) && is_on("auto-encryption = true", &[]));
        assert!(is_on("", &[minio("\"Enabled\"")]) && is_on("", &[minio("ON")]));
        assert!(!is_on("auto-encryption = true", &[minio("off")]));
        assert!(is_on(
            "",
            &[minio("off"), ("MINIKV_AUTO_ENCRYPTION", "true")]
        ));
    }

    #[test]
    fn variables_of_a_kubernetes_service_select_no_kms() {
        let injected = [
            ("MINIKV_VAULT_PORT", "tcp://10.0.0.1:8200"),
            ("MINIKV_VAULT_SERVICE_HOST", "10.0.0.1"),
        ];
        assert!(
            server_settings("", &injected, &[])
                .unwrap()
                .kms
                .vault
                .is_none()
        );
    }
}
