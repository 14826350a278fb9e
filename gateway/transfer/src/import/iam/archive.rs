//! Reads the ZIP archive that `mc admin cluster iam export` writes.
//!
//! Always true: an error never quotes the archive, which contains secrets.

use std::collections::BTreeMap;
use std::io::{Cursor, Read};

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use zip::ZipArchive;

/// The limit for the archive, and for each file in it.
pub const MAX_BYTES: usize = 64 << 20;

pub struct IamArchive {
    pub policies: BTreeMap<String, Value>,
    pub users: BTreeMap<String, MinioUser>,
    pub groups: BTreeMap<String, MinioGroup>,
    pub service_accounts: BTreeMap<String, ServiceAccount>,
    pub user_policies: BTreeMap<String, PolicyMapping>,
    pub group_policies: BTreeMap<String, PolicyMapping>,
    /// By LDAP DN, or by a hash of an OpenID Connect identity.
    pub external_policies: BTreeMap<String, PolicyMapping>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MinioUser {
    pub secret_key: String,
    pub status: String,
}

#[derive(Deserialize)]
pub struct MinioGroup {
    pub status: String,
    pub members: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceAccount {
    pub parent: String,
    pub secret_key: String,
    pub status: String,
    pub claims: Option<Map<String, Value>>,
    #[serde(default)]
    pub session_policy: Value,
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub description: String,
    pub expiration: Option<String>,
}

#[derive(Deserialize)]
pub struct PolicyMapping {
    /// Comma-separated names.
    pub policy: String,
}

/// Every file is required, because a missing one could have restricted a user.
fn file<T: DeserializeOwned>(
    zip: &mut ZipArchive<Cursor<&[u8]>>,
    name: &str,
) -> Result<BTreeMap<String, T>, String> {
    let (path, mut text) = (format!("iam-assets/{name}.json"), Vec::new());
    let file = zip
        .by_name(&path)
        .map_err(|error| format!("{path}: {error}"))?;
    file.take(MAX_BYTES as u64 + 1)
        .read_to_end(&mut text)
        .map_err(|error| format!("{path}: {error}"))?;
    if text.len() > MAX_BYTES {
        return Err(format!("{path} is larger than {MAX_BYTES} bytes"));
    }
    let items: Option<_> = serde_json::from_slice(&text).map_err(|error| {
        format!(
            "{path} has unexpected content at line {}, column {}",
            error.line(),
            error.column()
        )
    })?;
    Ok(items.unwrap_or_default())
}

impl IamArchive {
    pub fn parse(bytes: &[u8]) -> Result<IamArchive, String> {
        if bytes.len() > MAX_BYTES {
            return Err(format!("it is larger than {MAX_BYTES} bytes"));
        }
        let zip = &mut ZipArchive::new(Cursor::new(bytes)).map_err(|error| error.to_string())?;
        Ok(IamArchive {
            policies: file(zip, "policies")?,
            users: file(zip, "users")?,
            groups: file(zip, "groups")?,
            service_accounts: file(zip, "svcaccts")?,
            user_policies: file(zip, "user_mappings")?,
            group_policies: file(zip, "group_mappings")?,
            external_policies: file(zip, "stsuser_mappings")?,
        })
    }
}
