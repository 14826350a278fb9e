//! Reads `MINIO_IDENTITY_OPENID_*` and `MINIO_IDENTITY_LDAP_*` as identity providers of the default
//! tenant. They are named `openid`, `openid-SUFFIX` and `ldap`.
//!
//! Always true: a variable of an enabled provider either takes effect or fails startup.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::options::Options;
use super::table::{is_on, unquoted};
use crate::provider::{
    LdapSettings, OidcSettings, ProviderDefinition, ProviderProtocol, ProviderSettings,
};
use crate::{ConfigError, Environment, Secret, home, text_file};
use minikv_model::object::text::Syntax;

const OPENID: &str = "MINIO_IDENTITY_OPENID_";
const LDAP: &str = "MINIO_IDENTITY_LDAP_";

/// A key comes before the keys that it starts with.
const OPENID_KEYS: [&str; 14] = [
    "CLAIM_NAME",
    "CLAIM_PREFIX",
    "CLAIM_USERINFO",
    "CLIENT_ID",
    "CLIENT_SECRET_FILE",
    "CLIENT_SECRET",
    "COMMENT",
    "CONFIG_URL",
    "DISPLAY_NAME",
    "ENABLE",
    "REDIRECT_URI_DYNAMIC",
    "REDIRECT_URI",
    "ROLE_POLICY",
    "SCOPES",
];
const LDAP_KEYS: [&str; 13] = [
    "COMMENT",
    "ENABLE",
    "GROUP_SEARCH_BASE_DN",
    "GROUP_SEARCH_FILTER",
    "LOOKUP_BIND_DN",
    "LOOKUP_BIND_PASSWORD_FILE",
    "LOOKUP_BIND_PASSWORD",
    "SERVER_ADDR",
    "SERVER_INSECURE",
    "SERVER_STARTTLS",
    "TLS_SKIP_VERIFY",
    "USER_DN_SEARCH_BASE_DN",
    "USER_DN_SEARCH_FILTER",
];

fn refused(variable: &str, why: &str) -> ConfigError {
    ConfigError::MinioVariables {
        refused: vec![format!("{variable}: {why}")],
    }
}

/// The variables of one provider: `PREFIX KEY SUFFIX`.
struct Variables<'a> {
    environment: &'a Environment,
    prefix: &'static str,
    /// Empty, or `_NAME`.
    suffix: &'a str,
}

impl Variables<'_> {
    fn name(&self, key: &str) -> String {
        [self.prefix, key, self.suffix].concat()
    }

    fn get(&self, key: &str) -> Option<String> {
        let value = unquoted(self.environment.get(&self.name(key))?);
        (!value.is_empty()).then(|| value.to_owned())
    }

    fn require(&self, key: &str) -> Result<String, ConfigError> {
        self.get(key).ok_or_else(|| {
            refused(
                &self.name(key),
                "it is missing, although other variables of this identity provider are set",
            )
        })
    }

    /// These flags weaken security, so a value that is not understood must not count as on.
    fn flag(&self, key: &str) -> Result<bool, ConfigError> {
        match self.get(key).map(|value| value.to_lowercase()).as_deref() {
            Some("on" | "true" | "t" | "yes" | "1" | "enabled") => Ok(true),
            Some(value) if is_on(value) => Err(refused(&self.name(key), "use on or off")),
            _ => Ok(false),
        }
    }

    fn list(&self, key: &str, separator: char) -> Vec<String> {
        let text = self.get(key).unwrap_or_default();
        text.split(separator)
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .map(str::to_owned)
            .collect()
    }

    fn secret(&self, key: &str) -> Result<Option<Secret>, ConfigError> {
        let found = self.environment.get_or_file(&self.name(key))?;
        Ok(found.map(|(text, _)| Secret::new(text)))
    }

    /// Without `ENABLE`, a provider is enabled if one of `keys` is set.
    fn is_enabled(&self, keys: &[&str]) -> Result<bool, ConfigError> {
        if self.get("ENABLE").is_some() {
            return self.flag("ENABLE");
        }
        Ok(keys.iter().any(|key| self.get(key).is_some()))
    }
}

/// The suffixes that are in use. Rejects variables with other keys.
fn suffixes<'a>(
    environment: &'a Environment,
    prefix: &'static str,
    keys: &[&str],
) -> Result<BTreeSet<&'a str>, ConfigError> {
    let mut suffixes = BTreeSet::new();
    for (name, value) in environment.starting_with(prefix) {
        let suffix = keys
            .iter()
            .filter_map(|key| name[prefix.len()..].strip_prefix(key))
            .find(|suffix| suffix.is_empty() || (prefix == OPENID && suffix.starts_with('_')));
        match suffix {
            Some(suffix) if name.contains("_SECRET_") && suffix.ends_with("_FILE") => {}
            Some(suffix) => _ = suffixes.insert(suffix),
            None if !is_on(value) => {}
            None => {
                return Err(refused(
                    name,
                    "docs/guides/sso.md lists the supported identity variables. Unset this one",
                ));
            }
        }
    }
    Ok(suffixes)
}

fn openid(variables: &Variables<'_>) -> Result<ProviderDefinition, ConfigError> {
    let policies = variables.list("ROLE_POLICY", ',');
    let claim = variables.get("CLAIM_NAME").unwrap_or("policy".to_owned());
    let mut scopes = variables.list("SCOPES", ',');
    if scopes.is_empty() {
        scopes.push("*".to_owned());
    }
    let is_dynamic = variables.flag("REDIRECT_URI_DYNAMIC")?;
    let url = variables.require("CONFIG_URL")?;
    let allow_plaintext = url.starts_with("http://");
    let oidc = OidcSettings {
        url,
        client_id: variables.require("CLIENT_ID")?,
        accept_authorized_party: true,
        scopes,
        policy_claim: policies
            .is_empty()
            .then(|| variables.get("CLAIM_PREFIX").unwrap_or_default() + &claim),
        required_claims: BTreeMap::from([("sub".to_owned(), vec!["*".to_owned()])]),
        userinfo: variables.flag("CLAIM_USERINFO")?,
        redirect_uri: variables.get("REDIRECT_URI").filter(|_| !is_dynamic),
        ..OidcSettings::default()
    };
    Ok(ProviderDefinition {
        name: format!(
            "openid{}",
            variables.suffix.replacen('_', "-", 1).to_lowercase()
        ),
        tenant: None,
        settings: ProviderSettings {
            display_name: variables.get("DISPLAY_NAME"),
            policies,
            allow_plaintext,
            ..ProviderSettings::new(ProviderProtocol::Oidc(oidc))
        },
        secret: variables.secret("CLIENT_SECRET")?,
    })
}

fn ldap(variables: &Variables<'_>) -> Result<ProviderDefinition, ConfigError> {
    let (is_insecure, uses_starttls) = (
        variables.flag("SERVER_INSECURE")?,
        variables.flag("SERVER_STARTTLS")?,
    );
    let scheme = if is_insecure || uses_starttls {
        "ldap"
    } else {
        "ldaps"
    };
    let mut ldap = LdapSettings {
        url: format!("{scheme}://{}", variables.require("SERVER_ADDR")?),
        skip_tls_verify: variables.flag("TLS_SKIP_VERIFY")?,
        bind_dn: variables.get("LOOKUP_BIND_DN").unwrap_or_default(),
        user_bases: variables.list("USER_DN_SEARCH_BASE_DN", ';'),
        user_filter: variables.require("USER_DN_SEARCH_FILTER")?,
        group_bases: variables.list("GROUP_SEARCH_BASE_DN", ';'),
        ..LdapSettings::default()
    };
    variables.require("USER_DN_SEARCH_BASE_DN")?;
    if !ldap.group_bases.is_empty() || variables.get("GROUP_SEARCH_FILTER").is_some() {
        variables.require("GROUP_SEARCH_BASE_DN")?;
        ldap.group_filter = variables.require("GROUP_SEARCH_FILTER")?;
    }
    Ok(ProviderDefinition {
        name: "ldap".to_owned(),
        tenant: None,
        settings: ProviderSettings {
            allow_plaintext: is_insecure && !uses_starttls,
            ..ProviderSettings::new(ProviderProtocol::Ldap(ldap))
        },
        secret: variables.secret("LOOKUP_BIND_PASSWORD")?,
    })
}

/// The certificates in the `CAs` folder of MinIO's certificate directory.
pub(super) fn extra_cas(
    environment: &Environment,
    certs_dir: Option<&Path>,
) -> Result<Option<String>, ConfigError> {
    let options = Options::parse(environment.get("MINIO_OPTS").unwrap_or_default());
    let dir = certs_dir
        .map(PathBuf::from)
        .or_else(|| Some(super::files::certificates(environment, &options)?.1))
        .or_else(|| Some(Path::new(environment.get("HOME")?).join(".minio/certs")));
    let Some(dir) = dir else {
        return Ok(None);
    };
    let dir = home::expand("--certs-dir", &dir, environment)?.join("CAs");
    if !dir.is_dir() {
        return Ok(None);
    }
    let unreadable = |path: &Path, cause| ConfigError::ValueFile {
        variable: "MinIO's certificate directory".to_owned(),
        path: path.to_owned(),
        cause,
    };
    let paths: BTreeSet<PathBuf> = std::fs::read_dir(&dir)
        .and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect())
        .map_err(|cause| unreadable(&dir, cause))?;
    let mut pem = String::new();
    let is_system = |path: &Path| {
        path.file_name()
            .is_some_and(minikv_base::env::disk::is_system_entry)
    };
    for path in paths
        .iter()
        .filter(|path| path.is_file() && !is_system(path))
    {
        let text = text_file::read(path, Syntax::Plain).map_err(|cause| unreadable(path, cause))?;
        // A file may also hold a private key, which must not be stored with the settings.
        for block in text.split_inclusive("-----END CERTIFICATE-----") {
            if let Some(start) = block.rfind("-----BEGIN CERTIFICATE-----") {
                pem.extend([&block[start..], "\n"]);
            }
        }
    }
    Ok((!pem.is_empty()).then_some(pem))
}

/// The enabled providers. `certs_dir` is the value of `--certs-dir`.
pub fn providers(
    environment: &Environment,
    certs_dir: Option<&Path>,
) -> Result<Vec<ProviderDefinition>, ConfigError> {
    let variables = |prefix, suffix| Variables {
        environment,
        prefix,
        suffix,
    };
    let mut providers = Vec::new();
    for suffix in suffixes(environment, OPENID, &OPENID_KEYS)? {
        let variables = variables(OPENID, suffix);
        if variables.is_enabled(&["CONFIG_URL", "CLIENT_ID", "CLIENT_SECRET"])? {
            providers.push(openid(&variables)?);
        }
    }
    for suffix in suffixes(environment, LDAP, &LDAP_KEYS)? {
        let variables = variables(LDAP, suffix);
        if variables.is_enabled(&["SERVER_ADDR"])? {
            providers.push(ldap(&variables)?);
        }
    }
    for provider in &mut providers {
        provider.settings.self_service_keys = true;
        provider.settings.ca = extra_cas(environment, certs_dir)?;
        provider.settings.system_cas = true;
    }
    Ok(providers)
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIRECTORY: [(&str, &str); 3] = [
        ("MINIO_IDENTITY_LDAP_SERVER_ADDR", "ad:636"),
        (
            "MINIO_IDENTITY_LDAP_USER_DN_SEARCH_BASE_DN",
            "ou=a,dc=x; ou=b,dc=x",
        ),
        ("MINIO_IDENTITY_LDAP_USER_DN_SEARCH_FILTER", "\"(cn=%s)\""),
    ];

    fn read(pairs: &[(&str, &str)]) -> Result<Vec<ProviderDefinition>, String> {
        providers(&Environment::of(pairs), None).map_err(|error| error.to_string())
    }

    #[test]
    fn suffixes_define_separate_providers() {
        let found = read(&[
            ("MINIO_IDENTITY_OPENID_CONFIG_URL", "https://a"),
            ("MINIO_IDENTITY_OPENID_CLIENT_ID", "one"),
            ("MINIO_IDENTITY_OPENID_CLAIM_PREFIX", "x/"),
            ("MINIO_IDENTITY_OPENID_REDIRECT_URI_DYNAMIC", "on"),
            ("MINIO_IDENTITY_OPENID_CONFIG_URL_CI", "http://b"),
            ("MINIO_IDENTITY_OPENID_CLIENT_ID_CI", "two"),
            ("MINIO_IDENTITY_OPENID_ROLE_POLICY_CI", "readonly, logs"),
            ("MINIO_IDENTITY_OPENID_CLIENT_ID_OLD", "three"),
            ("MINIO_IDENTITY_OPENID_ENABLE_OLD", "off"),
        ])
        .unwrap();
        let [main, ci] = &found[..] else {
            panic!("{found:?}")
        };
        assert_eq!([&main.name, &ci.name], ["openid", "openid-ci"]);
        assert_eq!(
            main.settings.oidc().unwrap().policy_claim.as_deref(),
            Some("x/policy")
        );
        assert_eq!(ci.settings.oidc().unwrap().policy_claim, None);
        assert_eq!(ci.settings.policies, ["readonly", "logs"]);
        assert!(ci.settings.allow_plaintext && !main.settings.allow_plaintext);
    }

    #[test]
    fn ldap_uses_tls_unless_it_is_turned_off() {
        let insecure = ("MINIO_IDENTITY_LDAP_SERVER_INSECURE", "on");
        let starttls = ("MINIO_IDENTITY_LDAP_SERVER_STARTTLS", "on");
        for (more, url, is_plain) in [
            (&[][..], "ldaps://ad:636", false),
            (&[insecure], "ldap://ad:636", true),
            (&[insecure, starttls], "ldap://ad:636", false),
        ] {
            let settings = read(&[&DIRECTORY, more].concat())
                .unwrap()
                .remove(0)
                .settings;
            assert_eq!((settings.url(), settings.allow_plaintext), (url, is_plain));
            assert_eq!(
                settings.ldap().unwrap().user_bases,
                ["ou=a,dc=x", "ou=b,dc=x"]
            );
            assert_eq!(settings.ldap().unwrap().user_filter, "(cn=%s)");
        }
    }

    #[test]
    fn missing_misspelled_and_unsupported_variables_are_named() {
        for (variable, named) in [
            (("MINIO_IDENTITY_LDAP_TLS_SKIP_VERIFY", "of"), "SKIP_VERIFY"),
            (
                ("MINIO_IDENTITY_LDAP_SRV_RECORD_NAME", "ldap"),
                "SRV_RECORD_NAME",
            ),
            (
                ("MINIO_IDENTITY_LDAP_GROUP_SEARCH_FILTER", "(a=%d)"),
                "GROUP_SEARCH_BASE_DN",
            ),
            (("MINIO_IDENTITY_OPENID_CLIENT_ID_B", "x"), "CONFIG_URL_B"),
        ] {
            let error = read(&[&DIRECTORY[..], &[variable]].concat()).unwrap_err();
            assert!(error.contains(named), "{error}");
        }
    }
}
