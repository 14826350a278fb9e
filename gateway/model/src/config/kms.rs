//! The variables that select a key management service (KMS): MinIO's static key, or Vault.
//!
//! Always true:
//! * an incomplete or misspelled setting is an error, because ignoring it would leave master keys
//!   in plain text;
//! * an error never quotes a value.
//!
//! Elsewhere: using the KMS (`server/kms`).

use std::path::PathBuf;

use secrecy::SecretString;

use super::environment::{Environment, SettingOrigin};
use super::error::ConfigError;
use super::minio::table::unquoted;
use super::{home, kubernetes};
use crate::object::encryption::keys::MasterKey;
use crate::object::encryption::ring::is_name;
use crate::object::encryption::stored_ring::{TransitKey, is_vault_path};

pub const STATIC_KEY: &str = "MINIO_KMS_SECRET_KEY";
pub const PREVIOUS_STATIC_KEY: &str = "MINIKV_KMS_PREVIOUS_SECRET_KEY";
const AUTO_ENCRYPTION: &str = "MINIO_KMS_AUTO_ENCRYPTION";

pub(super) const VAULT_PREFIX: &str = "MINIKV_VAULT_";
pub const VAULT_ADDR: &str = "MINIKV_VAULT_ADDR";
pub const VAULT_CACERT: &str = "MINIKV_VAULT_CACERT";
const NAMESPACE: &str = "MINIKV_VAULT_NAMESPACE";
const MOUNT: &str = "MINIKV_VAULT_MOUNT";
const KEY: &str = "MINIKV_VAULT_KEY";
const AUTH_MOUNT: &str = "MINIKV_VAULT_AUTH_MOUNT";
const KUBERNETES_ROLE: &str = "MINIKV_VAULT_KUBERNETES_ROLE";
const TOKEN: &str = "MINIKV_VAULT_TOKEN";
const ROLE_ID: &str = "MINIKV_VAULT_ROLE_ID";
const SECRET_ID: &str = "MINIKV_VAULT_SECRET_ID";
const KUBERNETES_TOKEN: &str = "MINIKV_VAULT_KUBERNETES_TOKEN";
const VAULT_OPTIONS: [&str; 7] = [
    VAULT_ADDR,
    VAULT_CACERT,
    NAMESPACE,
    MOUNT,
    KEY,
    AUTH_MOUNT,
    KUBERNETES_ROLE,
];
/// These also have a `_FILE` form.
const VAULT_CREDENTIALS: [&str; 4] = [TOKEN, ROLE_ID, SECRET_ID, KUBERNETES_TOKEN];

const SERVICE_ACCOUNT_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

#[derive(Clone, Debug, Default)]
pub struct KmsSettings {
    pub static_key: Option<StaticKey>,
    /// Static keys that are used only for a ring that they already protect.
    pub previous_keys: Vec<MasterKey>,
    pub vault: Option<VaultSettings>,
    /// Whether SSE-KMS applies to buckets without a default encryption.
    pub auto_encryption: bool,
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
    pub ca_cert: Option<PathBuf>,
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

pub fn invalid(variable: &str, what: impl Into<String>) -> ConfigError {
    ConfigError::BadValue {
        key: "kms".to_owned(),
        value: "this value".to_owned(),
        origin: SettingOrigin::Variable(variable.to_owned()),
        what: what.into(),
    }
}

impl KmsSettings {
    /// `has_keyring`: whether `keyring` is set, which takes precedence over MinIO's key.
    pub fn read(environment: &Environment, has_keyring: bool) -> Result<KmsSettings, ConfigError> {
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
            previous_keys: previous
                .into_iter()
                .chain(overridden)
                .map(|old| old.key)
                .collect(),
            vault: vault(environment)?,
            auto_encryption: auto_encryption(environment)?,
        })
    }
}

fn static_key(environment: &Environment, variable: &str) -> Result<Option<StaticKey>, ConfigError> {
    let Some((text, origin)) = environment.get_or_file(variable)? else {
        return Ok(None);
    };
    let text = zeroize::Zeroizing::new(text);
    let parsed = unquoted(&text).split_once(':').and_then(|(name, key)| {
        let key = MasterKey::parse(key).filter(|_| is_name(name))?;
        Some(StaticKey {
            name: name.to_owned(),
            key,
        })
    });
    let rule = "it must be NAME:KEY, where NAME is 1 to 64 letters, digits, `-`, `_` or `.`, and KEY is 32 bytes in base64";
    parsed
        .map(Some)
        .ok_or_else(|| invalid(&origin.to_string(), rule))
}

fn auto_encryption(environment: &Environment) -> Result<bool, ConfigError> {
    let text = unquoted(environment.get(AUTO_ENCRYPTION).unwrap_or("off"));
    match text.to_ascii_lowercase().as_str() {
        "on" | "true" | "t" | "yes" | "1" | "enabled" => Ok(true),
        "off" | "false" | "f" | "no" | "0" | "disabled" => Ok(false),
        _ => Err(invalid(AUTO_ENCRYPTION, "it must be on or off")),
    }
}

fn vault(environment: &Environment) -> Result<Option<VaultSettings>, ConfigError> {
    let address = environment.get(VAULT_ADDR);
    for (name, value) in environment.starting_with(VAULT_PREFIX) {
        if kubernetes::is_injected(name, value) {
            continue;
        }
        let credential = name.strip_suffix("_FILE").unwrap_or(name);
        if !VAULT_OPTIONS.contains(&name) && !VAULT_CREDENTIALS.contains(&credential) {
            return Err(invalid(
                name,
                "there is no such variable; see docs/key-management.md",
            ));
        }
        if address.is_none() {
            return Err(invalid(name, format!("set {VAULT_ADDR} too")));
        }
    }
    let Some(address) = address else {
        return Ok(None);
    };
    let name = vault_path(environment, KEY)?.unwrap_or_else(|| "minikv".to_owned());
    if name.contains('/') {
        return Err(invalid(KEY, format!("put the engine's path in {MOUNT}")));
    }
    let mount = vault_path(environment, MOUNT)?.unwrap_or_else(|| "transit".to_owned());
    Ok(Some(VaultSettings {
        address: unquoted(address).to_owned(),
        ca_cert: file(environment, VAULT_CACERT)?,
        namespace: vault_path(environment, NAMESPACE)?,
        key: TransitKey { mount, name },
        auth: vault_auth(environment)?,
    }))
}

fn vault_auth(environment: &Environment) -> Result<VaultAuth, ConfigError> {
    let mount = vault_path(environment, AUTH_MOUNT)?;
    let [token, role_id, secret_id, jwt] =
        VAULT_CREDENTIALS.map(|name| credential(environment, name));
    match (
        token?,
        role_id?,
        secret_id?,
        environment.get(KUBERNETES_ROLE),
        jwt?,
    ) {
        (Some(token), None, None, None, None) => Ok(VaultAuth::Token(token)),
        (None, Some(role_id), Some(secret_id), None, None) => Ok(VaultAuth::AppRole {
            mount: mount.unwrap_or_else(|| "approle".to_owned()),
            role_id,
            secret_id,
        }),
        (None, None, None, Some(role), token) => Ok(VaultAuth::Kubernetes {
            mount: mount.unwrap_or_else(|| "kubernetes".to_owned()),
            role: unquoted(role).to_owned(),
            token: token.unwrap_or_else(|| VaultCredential::File(SERVICE_ACCOUNT_TOKEN.into())),
        }),
        _ => Err(invalid(
            VAULT_ADDR,
            format!(
                "it needs exactly one way to log in: {TOKEN}, or {ROLE_ID} with {SECRET_ID}, or {KUBERNETES_ROLE}"
            ),
        )),
    }
}

fn vault_path(environment: &Environment, variable: &str) -> Result<Option<String>, ConfigError> {
    match environment
        .get(variable)
        .map(|text| unquoted(text).trim_matches('/'))
    {
        Some(path) if !is_vault_path(path) => Err(invalid(
            variable,
            "use names of up to 64 letters, digits, `-`, `_` or `.`",
        )),
        path => Ok(path.map(str::to_owned)),
    }
}

fn file(environment: &Environment, variable: &str) -> Result<Option<PathBuf>, ConfigError> {
    let expand = |path| home::expand(variable, unquoted(path).as_ref(), environment);
    environment.get(variable).map(expand).transpose()
}

fn credential(
    environment: &Environment,
    variable: &str,
) -> Result<Option<VaultCredential>, ConfigError> {
    match (
        environment.get(variable),
        file(environment, &format!("{variable}_FILE"))?,
    ) {
        (Some(_), Some(_)) => Err(ConfigError::BothForms {
            variable: variable.to_owned(),
        }),
        (Some(value), None) => Ok(Some(VaultCredential::Value(unquoted(value).into()))),
        (None, path) => Ok(path.map(VaultCredential::File)),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const ADDRESS: (&str, &str) = (VAULT_ADDR, "https://127.0.0.1:1");

    fn read(variables: &[(&str, &str)]) -> Result<KmsSettings, ConfigError> {
        KmsSettings::read(&Environment::of(variables), false)
    }

    #[test]
    fn invalid_kms_variable_is_named_but_not_quoted() {
        let token = (TOKEN, "canary");
        for (variables, named) in [
            (vec![(STATIC_KEY, "canary")], STATIC_KEY),
            (vec![(STATIC_KEY, "name:canaryAA")], "32 bytes"),
            (vec![(AUTO_ENCRYPTION, "onn")], AUTO_ENCRYPTION),
            (vec![token], VAULT_ADDR),
            (vec![ADDRESS], TOKEN),
            (vec![ADDRESS, (ROLE_ID, "canary")], SECRET_ID),
            (vec![ADDRESS, token, (KUBERNETES_ROLE, "a")], "exactly one"),
            (vec![ADDRESS, token, (MOUNT, "../sys")], MOUNT),
            (vec![ADDRESS, token, (KEY, "transit/a")], MOUNT),
            (vec![ADDRESS, token, ("MINIKV_VAULT_KY", "a")], "VAULT_KY"),
        ] {
            let error = read(&variables).unwrap_err().to_string();
            assert!(
                error.contains(named) && !error.contains("canary"),
                "{error}"
            );
        }
        let settings = read(&[ADDRESS, token]).unwrap();
        assert!(!format!("{settings:?}").contains("canary"));
    }

    #[test]
    fn variables_of_a_kubernetes_service_select_no_kms() {
        let injected = [
            ("MINIKV_VAULT_PORT", "tcp://10.0.0.1:8200"),
            ("MINIKV_VAULT_SERVICE_HOST", "10.0.0.1"),
        ];
        assert!(read(&injected).unwrap().vault.is_none());
    }
}
