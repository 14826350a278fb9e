//! `[[users]]`: users other than root, each with its own keys.
//!
//! ```toml
//! [[users]]
//! access-key = "ALICESKEY"
//! secret-key = "..."
//! canonical-id = "alice"          # owner ID in responses; by default derived from the access key
//! display-name = "Alice"
//! email = "alice@example.org"
//! tenant = "photos"               # by default the user has its own tenant
//! ```
//! `check` ensures that:
//! * access keys are unique and differ from the root key;
//! * a canonical ID is not a tenant's ID, and maps to one tenant and one display name.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use toml::{Table, Value};

use super::error::ConfigError;
use super::value::Secret;
use minikv_model::object::etag::hex;

/// Reserved for the demo; users cannot join it.
pub const DEMO_TENANT: &str = "demo";

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct User {
    #[serde(alias = "access_key")]
    pub access_key: String,
    #[serde(alias = "secret_key")]
    pub secret_key: Secret,
    /// The owner ID in S3 responses.
    #[serde(
        default,
        alias = "canonical_id",
        skip_serializing_if = "Option::is_none"
    )]
    pub canonical_id: Option<String>,
    #[serde(
        default,
        alias = "display_name",
        skip_serializing_if = "Option::is_none"
    )]
    pub display_name: Option<String>,
    /// Informational only; no mail is sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// Usage is counted by tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

impl User {
    /// `canonical-id`, or an ID derived from the access key.
    pub fn owner_id(&self) -> String {
        match &self.canonical_id {
            Some(id) => id.clone(),
            None => hex(&Sha256::digest(format!("minikv user {}", self.access_key))),
        }
    }

    pub fn name(&self) -> &str {
        self.display_name.as_deref().unwrap_or(&self.access_key)
    }

    pub fn tenant_name(&self) -> String {
        self.tenant.clone().unwrap_or_else(|| self.owner_id())
    }
}

/// Rejects non-string values in a file's `[[users]]`, because the TOML parser's own error would
/// show a secret.
pub(crate) fn are_text(file: &Table) -> Result<(), ConfigError> {
    let users = file.get("users").and_then(Value::as_array);
    for (number, user) in (1..).zip(users.into_iter().flatten()) {
        let fields = user.as_table().into_iter().flatten();
        if let Some((key, _)) = fields.into_iter().find(|(_, value)| !value.is_str()) {
            let what = format!("its {key} is not a string; put it in quotes: {key} = \"...\"");
            return Err(ConfigError::User { number, what });
        }
    }
    Ok(())
}

/// Validates the users. The error identifies the user by its 1-based number, and never contains a
/// secret.
pub fn check(users: &[User], root: Option<&str>) -> Result<(), (usize, String)> {
    let mut keys: BTreeMap<&str, usize> = BTreeMap::new();
    let mut owners: BTreeMap<String, (String, &str)> = BTreeMap::new();
    for (at, user) in (1..).zip(users) {
        let refuse = |what: String| Err((at, what));
        if !is_access_key(&user.access_key) {
            return refuse(
                "its access-key must be 3 to 128 letters, digits or any of `-_.@+`".into(),
            );
        }
        if root == Some(user.access_key.as_str()) {
            return refuse(format!(
                "its access-key {} is the root user's",
                user.access_key
            ));
        }
        if let Some(first) = keys.insert(&user.access_key, at) {
            return refuse(format!(
                "its access-key {} is already used by user {first}",
                user.access_key
            ));
        }
        if user.secret_key.expose().len() < 8 {
            return refuse("its secret-key has fewer than 8 characters".into());
        }
        let id = user.owner_id();
        if !is_word(&id) {
            return refuse(
                "its canonical-id must be 1 to 128 letters, digits or any of `-_.@+`".into(),
            );
        }
        // Buckets created without a user have owner IDs of this form.
        if id.len() == 64 && id.starts_with(&"0".repeat(48)) {
            return refuse(format!("its canonical-id {id} is reserved for a tenant"));
        }
        let tenant = user.tenant_name();
        if !is_word(&tenant) || tenant == DEMO_TENANT {
            return refuse(format!(
                "`{tenant}` is not a valid tenant: use 1 to 128 letters, digits or any of `-_.@+`, and not `{}`",
                DEMO_TENANT
            ));
        }
        let same = (tenant, user.name());
        if user.canonical_id.is_some()
            && let Some(other) = owners.insert(id.clone(), same.clone())
            && other != same
        {
            return refuse(format!(
                "canonical-id {id} is used twice, with a different tenant or display-name"
            ));
        }
    }
    Ok(())
}

/// Whether the text is valid as the access key in a signature's credential scope.
pub fn is_access_key(text: &str) -> bool {
    text.len() >= 3 && is_word(text)
}

/// Whether the text is a valid user, tenant or policy name.
pub fn is_word(text: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.@+".contains(c);
    (1..=128).contains(&text.len()) && text.chars().all(fits)
}
