//! The variable that allows a weak root secret on an address that other machines can reach.
//!
//! Always true: it relaxes no other check, and the server warns at every start that needs it.
//!
//! Elsewhere: which secrets are weak (`check`).

use super::error::ConfigError;
use super::{LoadedConfig, check};

pub(super) const VARIABLE: &str = "MINIKV_ALLOW_WEAK_ROOT_SECRET";

/// `LoadedConfig::origins` has this key if the variable is true. The released types cannot gain a field.
pub(super) const KEY: &str = "allow-weak-root-secret";

/// How an error refers to the root credentials.
pub(super) const ROOT: &str = "root credentials";

/// Checks the root credentials that a server is about to use. Returns a warning if only the variable allows them.
pub fn check(
    loaded: &LoadedConfig,
    access_key: &str,
    secret_key: &str,
) -> Result<Option<String>, ConfigError> {
    match check::root_credentials(&loaded.config, access_key, secret_key) {
        Err(ConfigError::WeakCredentials { setting, addr, .. })
            if loaded.origins.contains_key(KEY) =>
        {
            Ok(Some(format!(
                "{VARIABLE} allows a weak root secret: anyone who can reach {setting} = {addr} can guess it, and then read and \
             delete all data. Set a strong secret and remove the variable"
            )))
        }
        checked => checked.map(|()| None),
    }
}

/// The end of the error about weak credentials.
pub(super) fn hint(whose: &str) -> String {
    if whose == ROOT {
        format!(". To keep this secret on a trusted network, set {VARIABLE}=true")
    } else {
        String::new()
    }
}
