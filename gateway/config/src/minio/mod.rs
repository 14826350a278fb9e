//! Reads the settings of a MinIO deployment with the meaning that they have in MinIO.
//!
//! ```text
//!   config file <- MINIO_* (table) <- MINIKV_* <- flags        each setting by itself
//! ```
//! Always true:
//! * a variable that determines where data is stored, who can read it or how it is encrypted is
//!   never ignored. It either takes effect, or fails startup with an error that names it;
//! * every other variable that has no effect produces a warning that says what to use instead;
//! * an equivalent minikv setting overrides a MinIO variable, even if that variable would otherwise
//!   be rejected.
//!
//! Elsewhere: the meaning of each variable (`table`), directories and parity (`drives`), URLs of
//! drives (`distributed`), MINIO_OPTS (`options`), variables and secrets in files (`files`), the
//! syntax of an environment file (`assignment`).

mod assignment;
mod distributed;
pub mod drives;
pub mod files;
pub mod identity;
pub mod notify;
pub mod options;
pub mod table;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use options::Options;
use table::{Meaning, TABLE, row_of};

use super::environment::{Environment, SettingOrigin};
use super::error::ConfigError;
use super::home;
use super::kubernetes::is_injected;
use super::nearest::nearest;

/// The keys that are set through minikv's own flags, variables and config file.
#[derive(Clone, Default, Debug)]
pub struct NativeSettingKeys {
    /// Set in flags or variables, which override MinIO's variables.
    pub stronger: BTreeSet<&'static str>,
    /// Set in the config file, which MinIO's variables override.
    pub in_file: BTreeSet<&'static str>,
}

/// The settings and warnings derived from MinIO's variables.
#[derive(Default, Debug)]
pub struct MinioSettings {
    /// Key, value and variable.
    pub settings: Vec<(&'static str, String, SettingOrigin)>,
    pub warnings: Vec<String>,
}

pub fn read(
    environment: &Environment,
    ours: &NativeSettingKeys,
) -> Result<MinioSettings, ConfigError> {
    let mut found = MinioSettings::default();
    without_effect(environment, ours, &mut found.warnings)?;

    let options = Options::parse(environment.get("MINIO_OPTS").unwrap_or_default());
    for flag in &options.unused {
        let warning = format!("MINIO_OPTS: ignoring {flag}, which minikv does not support");
        found.warnings.push(warning);
    }
    if let Some((variable, drives)) = drives::named(environment, &options)
        && !ours.stronger.contains("data-dir")
    {
        let dir = drives::as_data_dir(variable, &drives)?;
        found.push("data-dir", dir, variable);
    }
    let has_tls =
        |given: &BTreeSet<&'static str>| given.contains("tls") || given.contains("tls-cert");
    let certificates = files::certificates(environment, &options);
    let is_dir_named = certificates.is_some();
    if let Some((variable, dir)) = certificates.filter(|_| !has_tls(&ours.stronger)) {
        let dir = home::expand(variable, &dir, environment)?;
        match files::pair_in(&dir) {
            Some([cert, key]) => {
                found.push("tls-cert", cert, variable);
                found.push("tls-key", key, variable);
            }
            None => found.warnings.push(files::no_pair(variable, &dir)),
        }
    }
    for (path, value) in &options.settings {
        found.push(path, value.clone(), "MINIO_OPTS");
    }
    single_settings(environment, ours, &mut found)?;
    // MinIO would serve HTTPS with these certificates.
    let is_plain = !has_tls(&ours.stronger) && !has_tls(&ours.in_file) && !found.has("tls-cert");
    if is_plain
        && !is_dir_named
        && !found.settings.is_empty()
        && let Some([cert, key]) = files::default_pair(environment)
    {
        found.push("tls-cert", cert, "HOME");
        found.push("tls-key", key, "HOME");
    }
    Ok(found)
}

impl MinioSettings {
    /// The first value for a setting wins.
    fn push(&mut self, path: &'static str, value: String, variable: &str) {
        if !self.has(path) {
            let origin = SettingOrigin::Variable(variable.to_owned());
            self.settings.push((path, value, origin));
        }
    }

    fn has(&self, path: &str) -> bool {
        self.settings.iter().any(|(there, ..)| *there == path)
    }
}

/// Rejects, or warns about, the variables that have no effect in minikv.
fn without_effect(
    environment: &Environment,
    ours: &NativeSettingKeys,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let mut refused = Vec::new();
    // Unused variables, grouped by reason.
    let mut unused: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let is_ours = |path: &str| ours.stronger.contains(path) || ours.in_file.contains(path);
    for (name, value) in environment.starting_with("MINIO_") {
        let names_nothing = name.ends_with("_FILE") && files::path_of(name, value).is_none();
        if names_nothing || name.ends_with("_COMMENT") || is_injected(name, value) {
            continue;
        }
        let Some(row) = row_of(name) else {
            warnings.push(unknown(name));
            continue;
        };
        match row.meaning {
            _ if !(row.asks)(value) => {}
            // Released versions ignore these variables beside [[users]]. An upgrade must not let
            // more people sign in.
            Meaning::Read if name.starts_with("MINIO_IDENTITY_") && is_ours("users") => {
                let instead =
                    "the config file has [[users]]; add the provider with `minikv idp add`";
                unused.entry(instead).or_default().push(name);
            }
            Meaning::Read if name.starts_with(super::kms::STATIC_KEY) && is_ours("keyring") => {
                let instead =
                    "`keyring` takes precedence, unless this key already protects that file";
                unused.entry(instead).or_default().push(name);
            }
            Meaning::Setting(_) | Meaning::Read | Meaning::Nothing => {}
            Meaning::Unused(instead) => unused.entry(instead).or_default().push(name),
            Meaning::Refused { unless, .. } if unless.is_some_and(is_ours) => {
                let instead = "a minikv setting takes precedence";
                unused.entry(instead).or_default().push(name);
            }
            Meaning::Refused { instead, .. } => refused.push(format!("{name}: {instead}")),
        }
    }
    let lines = unused
        .into_iter()
        .map(|(instead, names)| format!("{} not used: {instead}", names.join(", ")));
    warnings.extend(lines);
    match refused.is_empty() {
        true => Ok(()),
        false => Err(ConfigError::MinioVariables { refused }),
    }
}

/// Reads the variables that map directly to a setting. If several map to the same one, the first in
/// the table wins.
fn single_settings(
    environment: &Environment,
    ours: &NativeSettingKeys,
    found: &mut MinioSettings,
) -> Result<(), ConfigError> {
    let is_given =
        |found: &MinioSettings, path: &str| found.has(path) || ours.stronger.contains(path);
    // Applications use the legacy variable names for their own keys. These variables therefore
    // apply only if both are set and nothing else defines the root user.
    let has_root = |found: &MinioSettings| {
        is_given(found, "root-access-key") || is_given(found, "root-secret-key")
    };
    for (path, name) in rows_of_settings().filter(|(_, name)| !table::OLD_KEYS.contains(name)) {
        if !is_given(found, path)
            && let Some((text, origin)) = environment.get_or_file(name)?
        {
            found
                .settings
                .push((path, table::value(path, &text), origin));
        }
    }
    if !has_root(found) {
        let rows = rows_of_settings().filter(|(_, name)| table::OLD_KEYS.contains(name));
        let mut pair = Vec::new();
        for (path, name) in rows {
            if let Some((text, origin)) = environment.get_or_file(name)? {
                pair.push((path, text, origin));
            }
        }
        if pair.len() == table::OLD_KEYS.len() {
            found.settings.extend(pair);
        }
    }
    Ok(())
}

/// Pairs of setting and variable.
fn rows_of_settings() -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.iter().filter_map(|row| match row.meaning {
        Meaning::Setting(path) => Some((path, row.name)),
        _ => None,
    })
}

/// The MinIO variable for a setting, used in its documentation.
pub(crate) fn variable_of(path: &str) -> Option<&'static str> {
    let mut rows = rows_of_settings();
    rows.find(|(of, _)| *of == path).map(|(_, name)| name)
}

fn unknown(name: &str) -> String {
    let known = TABLE.iter().map(|row| row.name);
    // Compare without the common prefix.
    let known = known.filter_map(|name| name.strip_prefix("MINIO_").filter(|n| !n.ends_with('*')));
    match nearest(&name["MINIO_".len()..], known) {
        Some(near) => format!("the variable {name} is not used; did you mean MINIO_{near}?"),
        None => format!("{name} not used: not a known MinIO server variable"),
    }
}
