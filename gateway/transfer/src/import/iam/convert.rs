//! Converts MinIO's users, groups, policies and service accounts into a declared state. No I/O.
//!
//! Always true: skipping an item never adds permissions. If a policy or group that denies something
//! cannot be converted, the whole conversion fails.

use std::collections::{BTreeMap, BTreeSet};

use minikv_admin::providers::ProviderLine;
use minikv_config::users::{is_access_key, is_word};
use minikv_declared::{DeclaredGroup, DeclaredKey, DeclaredPolicy, DeclaredState, DeclaredUser};
use minikv_model::auth::external_name;
use minikv_model::auth::policy::{Dialect, Policy, builtin};
use minikv_service::federation::{identity_of, is_provider_of_token};
use minikv_service::tenancy::identity::minio_names;
use minikv_service::tenancy::identity::rows::{Claims, ROOT_USER};
use serde_json::{Map, Value, json};

use super::archive::{IamArchive, PolicyMapping, ServiceAccount};
use crate::import::policy::{describe_differences, standard};

const BAD_NAME: &str =
    "its name has characters other than letters, digits and `-_.@+`, or is too short or too long";
/// What MinIO adds to the claims of a service account.
const MINIO_CLAIMS: [&str; 6] = [
    "accessKey",
    "parent",
    "roleArn",
    "sa-policy",
    "sessionPolicy",
    "sessionPolicy-extracted",
];

#[derive(Default)]
pub struct Converted {
    pub state: DeclaredState,
    /// The items that were left out, each with its reason.
    pub skipped: Vec<String>,
    /// The users that are disabled because one of their groups is.
    pub locked_out: Vec<String>,
    /// How imported policies differ in effect from MinIO.
    pub warnings: Vec<String>,
}

struct Converter<'a> {
    archive: &'a IamArchive,
    providers: &'a [ProviderLine],
    root_names: &'a [&'a str],
    /// The name in minikv of each converted policy.
    policy_names: BTreeMap<&'a str, String>,
    users: BTreeMap<String, DeclaredUser>,
    result: Converted,
}

/// `providers`: those of the default tenant. `root_names`: access keys that are MinIO's root user,
/// unless the archive has a user with that name.
pub fn convert(
    archive: &IamArchive,
    providers: &[ProviderLine],
    root_names: &[&str],
) -> Result<Converted, String> {
    let mut converter = Converter {
        archive,
        providers,
        root_names,
        policy_names: BTreeMap::new(),
        users: BTreeMap::new(),
        result: Converted::default(),
    };
    converter.policies()?;
    converter.users()?;
    converter.groups()?;
    for (id, account) in &archive.service_accounts {
        // MinIO's own key for site replication, which older versions export.
        if id == "site-replicator-0" {
            continue;
        }
        match converter.service_account(id, account) {
            Ok(key) => converter.result.state.keys.push(key),
            Err(why) => converter
                .result
                .skipped
                .push(format!("access key {id}: {why}")),
        }
    }
    converter.result.state.users = converter.users.into_values().collect();
    Ok(converter.result)
}

fn is_enabled(status: &str) -> bool {
    ["enabled", "on"].contains(&status)
}

fn names_in(mapping: Option<&PolicyMapping>) -> impl Iterator<Item = &str> {
    mapping
        .into_iter()
        .flat_map(|mapping| mapping.policy.split(','))
        .map(str::trim)
}

fn denies(policy: &Value) -> bool {
    policy["Statement"]
        .as_array()
        .is_some_and(|all| all.iter().any(|statement| statement["Effect"] != "Allow"))
}

/// MinIO exports lists in a different order each time.
fn sort_lists(value: &mut Value) {
    match value {
        Value::Array(items) if items.iter().any(Value::is_object) => {
            items.iter_mut().for_each(sort_lists)
        }
        Value::Array(items) => items.sort_by_cached_key(Value::to_string),
        Value::Object(fields) => fields.values_mut().for_each(sort_lists),
        _ => {}
    }
}

fn parse_policy(policy: &Value) -> Result<Policy, String> {
    let mut policy = policy.clone();
    sort_lists(&mut policy);
    let text = standard(policy.to_string().into());
    Policy::parse_user(&text, Dialect::Minio).map_err(|error| error.to_string())
}

/// Whether this is an unmodified policy of MinIO's that minikv has built in.
fn is_built_in(name: &str, policy: &Value) -> bool {
    let allow = |action: &str| json!({ "Effect": "Allow", "Action": [action] });
    let s3 = json!({ "Effect": "Allow", "Action": ["s3:*"], "Resource": ["arn:aws:s3:::*"] });
    match name {
        "readwrite" => policy["Statement"] == json!([s3]),
        "consoleAdmin" => policy["Statement"] == json!([allow("admin:*"), allow("kms:*"), s3]),
        _ => false,
    }
}

/// A policy that MinIO itself calls `minio-admin` must not be taken for the import of `admin`.
fn stored_name(archive: &IamArchive, name: &str) -> String {
    let imported = builtin::imported_name(name);
    if minio_names::is_import_alias(&imported) && archive.policies.contains_key(&imported) {
        minio_names::qualified(name)
    } else {
        imported
    }
}

impl Converter<'_> {
    fn skip(&mut self, problem: String, is_restriction: bool) -> Result<(), String> {
        if is_restriction {
            return Err(format!(
                "{problem}; it cannot be skipped, because it restricts access"
            ));
        }
        self.result.skipped.push(problem);
        Ok(())
    }

    fn warn_of_differences(&mut self, what: &str, policy: &Policy) {
        let has_ldap = self
            .providers
            .iter()
            .any(|provider| provider.settings.ldap().is_some());
        self.result
            .warnings
            .extend(describe_differences(what, policy, has_ldap));
    }

    /// Every archive has MinIO's predefined policies. A provider's claims can name any of them.
    fn is_unused_default(&self, name: &str) -> bool {
        let archive = self.archive;
        let mut mappings = archive
            .user_policies
            .values()
            .chain(archive.group_policies.values());
        builtin::ALSO_IN_MINIO.contains(&name)
            && self.providers.is_empty()
            && !mappings.any(|mapping| names_in(Some(mapping)).any(|used| used == name))
    }

    fn restricts(&self, mapping: Option<&PolicyMapping>) -> bool {
        names_in(mapping)
            .filter_map(|name| self.archive.policies.get(name))
            .any(denies)
    }

    /// As in MinIO, a name without a policy has no effect.
    fn renamed<'n>(&self, names: impl Iterator<Item = &'n str>) -> Vec<String> {
        let names: BTreeSet<_> = names
            .filter_map(|name| self.policy_names.get(name))
            .collect();
        names.into_iter().cloned().collect()
    }

    fn ldap_name(&self, dn: &str) -> Result<String, String> {
        let mut providers = self
            .providers
            .iter()
            .filter(|provider| provider.settings.ldap().is_some());
        match (providers.next(), providers.next()) {
            (Some(provider), None) => Ok(external_name::join(&provider.name, &external_name::normalize_dn(dn))),
            _ => Err("it belongs to an LDAP directory, so the default tenant needs exactly one LDAP provider".to_owned()),
        }
    }

    fn user(&mut self, name: &str) -> &mut DeclaredUser {
        self.users
            .entry(name.to_owned())
            .or_insert_with(|| DeclaredUser {
                name: name.to_owned(),
                ..DeclaredUser::default()
            })
    }

    fn policies(&mut self) -> Result<(), String> {
        for (name, policy) in &self.archive.policies {
            if is_built_in(name, policy) {
                self.policy_names.insert(name, name.clone());
                continue;
            }
            let parsed = if is_word(name) {
                parse_policy(policy)
            } else {
                Err(BAD_NAME.to_owned())
            };
            match parsed {
                Ok(parsed) => {
                    if !self.is_unused_default(name) {
                        self.warn_of_differences(&format!("policy {name}"), &parsed);
                    }
                    let imported = stored_name(self.archive, name);
                    self.policy_names.insert(name, imported.clone());
                    self.result.state.policies.push(DeclaredPolicy {
                        name: imported,
                        tenant: None,
                        dialect: Some(Dialect::Minio),
                        document: parsed.text().to_owned(),
                    });
                }
                // Without the import, a claim with a built-in name would select minikv's policy.
                Err(why) => self.skip(
                    format!("policy {name}: {why}"),
                    denies(policy) || builtin::ALSO_IN_MINIO.contains(&name.as_str()),
                )?,
            }
        }
        Ok(())
    }

    fn users(&mut self) -> Result<(), String> {
        let archive = self.archive;
        let disabled_groups = archive
            .groups
            .values()
            .filter(|group| !is_enabled(&group.status));
        let in_disabled_groups: BTreeSet<_> = disabled_groups
            .flat_map(|group| group.members.iter().flatten())
            .collect();
        for (name, stored) in &archive.users {
            if !is_access_key(name) {
                self.result.skipped.push(format!("user {name}: {BAD_NAME}"));
                continue;
            }
            let policies = self.renamed(names_in(archive.user_policies.get(name)));
            let is_locked_out = in_disabled_groups.contains(name);
            if is_locked_out && is_enabled(&stored.status) {
                self.result.locked_out.push(name.clone());
            }
            let user = self.user(name);
            user.enabled = Some(is_enabled(&stored.status) && !is_locked_out);
            (user.policies, user.groups) = (Some(policies), Some(Vec::new()));
            self.result.state.keys.push(DeclaredKey {
                access_key: name.clone(),
                user: name.clone(),
                secret: Some(stored.secret_key.clone()),
                ..DeclaredKey::default()
            });
        }
        for (dn, mapping) in archive
            .external_policies
            .iter()
            .chain(&archive.user_policies)
            .filter(|(name, _)| name.contains('=') && !archive.users.contains_key(*name))
        {
            let policies = self.renamed(names_in(Some(mapping)));
            match self.ldap_name(dn) {
                Ok(name) => self
                    .user(&name)
                    .policies
                    .get_or_insert_default()
                    .extend(policies),
                Err(why) => {
                    self.skip(format!("user {dn}: {why}"), self.restricts(Some(mapping)))?
                }
            }
        }
        Ok(())
    }

    fn groups(&mut self) -> Result<(), String> {
        let archive = self.archive;
        let dns = archive
            .group_policies
            .keys()
            .filter(|name| name.contains('=') && !archive.groups.contains_key(*name));
        for original in archive.groups.keys().chain(dns) {
            let (local, mapping) = (
                archive.groups.get(original),
                archive.group_policies.get(original),
            );
            let name = match local {
                Some(_) if is_word(original) => Ok(original.clone()),
                Some(_) => Err(BAD_NAME.to_owned()),
                None => self.ldap_name(original),
            };
            let name = match name {
                Ok(name) => name,
                Err(why) => {
                    self.skip(format!("group {original}: {why}"), self.restricts(mapping))?;
                    continue;
                }
            };
            for member in local
                .iter()
                .flat_map(|group| group.members.iter().flatten())
            {
                if let Some(groups) = self
                    .users
                    .get_mut(member)
                    .and_then(|user| user.groups.as_mut())
                {
                    groups.push(name.clone());
                }
            }
            let mut policies = self.renamed(names_in(mapping));
            // An archive can have mappings for several spellings of one DN.
            let groups = &mut self.result.state.groups;
            if let Some(at) = groups.iter().position(|group| group.name == name) {
                policies.extend(groups.remove(at).policies.unwrap_or_default());
                policies.sort_unstable();
                policies.dedup();
            }
            groups.push(DeclaredGroup {
                name,
                enabled: local.map(|group| is_enabled(&group.status)),
                policies: Some(policies),
                ..DeclaredGroup::default()
            });
        }
        Ok(())
    }

    fn openid_owner(
        &self,
        parent: &str,
        mut token: Map<String, Value>,
    ) -> Result<(String, Option<Claims>), String> {
        let role = token
            .get("roleArn")
            .and_then(Value::as_str)
            .and_then(|arn| arn.rsplit('/').next());
        let matching = self
            .providers
            .iter()
            .filter(|provider| is_provider_of_token(&provider.settings, &token, role));
        let matching: Vec<_> = matching
            .filter_map(|provider| Some((provider, provider.settings.oidc()?)))
            .collect();
        let [(provider, settings)] = matching[..] else {
            return Err(format!(
                "it belongs to an OpenID Connect user, but {} providers match its issuer, client and role",
                matching.len()
            ));
        };
        let has_role = role.is_some();
        token.retain(|claim, _| !MINIO_CLAIMS.contains(&claim.as_str()));
        let mut identity = identity_of(settings, &token);
        // MinIO prefers the policies of the user's latest sign-in to the stored claim.
        identity.claims.policies = match self.archive.external_policies.get(parent) {
            _ if has_role => Vec::new(),
            None => self.renamed(identity.claims.policies.iter().map(String::as_str)),
            latest => self.renamed(names_in(latest)),
        };
        // No sign-in renews a key's claims, so they must outlast changes to the provider's settings.
        identity.claims.fingerprint.clear();
        Ok((
            external_name::join(&provider.name, &identity.subject),
            Some(identity.claims),
        ))
    }

    fn owner(&self, account: &ServiceAccount) -> Result<(String, Option<Claims>), String> {
        let (parent, claims) = (&account.parent, account.claims.clone().unwrap_or_default());
        let is_user = self.archive.users.contains_key(parent);
        if claims.contains_key("ldapUser") {
            Ok((self.ldap_name(parent)?, None))
        } else if is_user && is_access_key(parent) {
            Ok((parent.clone(), None))
        } else if claims.contains_key("sub") {
            self.openid_owner(parent, claims)
        } else if !is_user && self.root_names.contains(&parent.as_str()) {
            Ok((ROOT_USER.to_owned(), None))
        } else {
            Err(format!(
                "its owner {parent} is neither an imported user nor the root user"
            ))
        }
    }

    fn service_account(
        &mut self,
        id: &str,
        account: &ServiceAccount,
    ) -> Result<DeclaredKey, String> {
        if !is_access_key(id) {
            return Err(BAD_NAME.to_owned());
        }
        let restriction = &account.session_policy;
        let inherits = restriction.is_null()
            || (restriction["Version"] == "" && restriction["Statement"].is_null());
        let policy = if inherits {
            String::new()
        } else {
            let parsed = parse_policy(restriction)?;
            self.warn_of_differences(&format!("the policy of access key {id}"), &parsed);
            parsed.text().to_owned()
        };
        let (user, claims) = self.owner(account)?;
        if claims.is_some() {
            self.user(&user);
        } else if user != ROOT_USER {
            // An LDAP user without a mapping loses the policies of an earlier import.
            self.user(&user).policies.get_or_insert_default();
        }
        let expires = match account.expiration.as_deref() {
            None | Some("1970-01-01T00:00:00Z" | "0001-01-01T00:00:00Z") => "never",
            Some(time) => time,
        };
        Ok(DeclaredKey {
            access_key: id.to_owned(),
            user,
            claims,
            secret: Some(account.secret_key.clone()),
            enabled: Some(is_enabled(&account.status)),
            expires: Some(expires.to_owned()),
            name: Some(format!("{:.64}", account.name)),
            description: Some(format!("{:.256}", account.description)),
            policy: Some(policy),
            policy_dialect: Some(Dialect::Minio),
            ..DeclaredKey::default()
        })
    }
}
