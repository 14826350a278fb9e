//! The setting that allows a weak root secret on an address that other machines can reach.
//!
//! Always true: it relaxes no other check, and the server warns at every start that needs it.
//!
//! Elsewhere: which secrets are weak (`check`).

use super::error::ConfigError;
use super::settings::spelled_as;
use super::{ServerSettings, check};

pub(crate) const KEY: &str = "allow-weak-root-secret";

/// How an error refers to the root credentials.
pub(super) const ROOT: &str = "root credentials";

/// Checks the root credentials that a server is about to use. Returns a warning if only the setting allows them.
pub fn check(
    settings: &ServerSettings,
    access_key: &str,
    secret_key: &str,
) -> Result<Option<String>, ConfigError> {
    match check::root_credentials(&settings.config, access_key, secret_key) {
        Err(ConfigError::WeakCredentials { setting, addr, .. })
            if settings.config.allow_weak_root_secret =>
        {
            let name = spelled_as(KEY, &settings.origin(KEY));
            Ok(Some(format!(
                "{name} allows a weak root secret: anyone who can reach {setting} = {addr} can guess it, and then read and \
             delete all data. Set a strong secret and remove {name}"
            )))
        }
        checked => checked.map(|()| None),
    }
}

/// The end of the error about weak credentials.
pub(super) fn hint(whose: &str) -> String {
    if whose == ROOT {
        ". To keep this secret on a trusted network, set MINIKV_ALLOW_WEAK_ROOT_SECRET=true"
            .to_owned()
    } else {
        String::new()
    }
}
