//! The settings of a MinIO deployment, read as a MinIO server would mean them.
//!
//! ```text
//!   config file <- MINIO_* (table) <- MINIKV_* <- flags        each setting by itself
//! ```
//! Always true:
//! * a variable that decides where data lies, who reads it or how it is encrypted takes effect, or ends the start by name;
//! * every other variable without effect is a warning that says what to use here;
//! * our own setting for the same thing beats MinIO's, refusals included.
//!
//! Elsewhere: what each variable means (`table`), directories (`drives`), MINIO_OPTS (`options`), variables and secrets in
//! files (`files`), the syntax of an environment file (`assignment`).

mod assignment;
pub mod drives;
pub mod files;
pub mod options;
pub mod table;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use super::environment::{Environment, Origin};
use super::error::ConfigError;
use super::home;
use super::kubernetes::is_injected;
use super::nearest::nearest;
use options::Options;
use table::{Meaning, TABLE, row_of};

/// Keys of the settings that our own sources give.
#[derive(Clone, Default, Debug)]
pub struct Ours {
    /// In flags and variables, which beat MinIO's variables.
    pub stronger: BTreeSet<&'static str>,
    /// In the config file, which they beat.
    pub in_file: BTreeSet<&'static str>,
}

/// What MinIO's variables say.
#[derive(Default, Debug)]
pub struct Found {
    /// Key, value and variable.
    pub settings: Vec<(&'static str, String, Origin)>,
    pub warnings: Vec<String>,
}

pub fn read(environment: &Environment, ours: &Ours) -> Result<Found, ConfigError> {
    let mut found = Found::default();
    without_effect(environment, ours, &mut found.warnings)?;

    let options = Options::parse(environment.get("MINIO_OPTS").unwrap_or_default());
    for flag in &options.unused {
        let warning = format!("MINIO_OPTS: minikv has no {flag}, and starts without it");
        found.warnings.push(warning);
    }
    if let Some((variable, drives)) = drives::named(environment, &options)
        && !ours.stronger.contains("data-dir")
    {
        let dir = drives::only_one(variable, &drives)?;
        found.push("data-dir", dir, variable);
    }
    let has_tls =
        |given: &BTreeSet<&'static str>| given.contains("tls") || given.contains("tls-cert");
    let certificates = files::certificates(environment, &options);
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
    // A MinIO server would speak https with these.
    let is_plain = !has_tls(&ours.stronger) && !has_tls(&ours.in_file) && !found.has("tls-cert");
    if let Some(dir) = files::unnamed_certificates(environment)
        && is_plain
        && !found.settings.is_empty()
    {
        let dir = dir.display();
        found.warnings.push(format!(
            "the certificate in {dir} is not used, and the ports speak plain http; for https: --certs-dir {dir}"
        ));
    }
    Ok(found)
}

impl Found {
    /// The first value of a setting counts.
    fn push(&mut self, path: &'static str, value: String, variable: &str) {
        if !self.has(path) {
            let origin = Origin::Variable(variable.to_owned());
            self.settings.push((path, value, origin));
        }
    }

    fn has(&self, path: &str) -> bool {
        self.settings.iter().any(|(there, ..)| *there == path)
    }
}

/// Refuses or reports the variables that change nothing here.
fn without_effect(
    environment: &Environment,
    ours: &Ours,
    warnings: &mut Vec<String>,
) -> Result<(), ConfigError> {
    let mut refused = Vec::new();
    // The variables of each reason.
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
            Meaning::Setting(_) | Meaning::Read | Meaning::Nothing => {}
            Meaning::Unused(instead) => unused.entry(instead).or_default().push(name),
            Meaning::Refused { unless, .. } if unless.is_some_and(is_ours) => {
                let instead = "a setting of minikv's own decides this";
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

/// Reads the variables that hold the value of one setting. Of several for one setting, the first in the table counts.
fn single_settings(
    environment: &Environment,
    ours: &Ours,
    found: &mut Found,
) -> Result<(), ConfigError> {
    let is_given = |found: &Found, path: &str| found.has(path) || ours.stronger.contains(path);
    // Applications keep keys of their own in the old names. Both count, and only where nothing else names the root user.
    let has_root =
        |found: &Found| is_given(found, "root-access-key") || is_given(found, "root-secret-key");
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

/// Setting and variable.
fn rows_of_settings() -> impl Iterator<Item = (&'static str, &'static str)> {
    TABLE.iter().filter_map(|row| match row.meaning {
        Meaning::Setting(path) => Some((path, row.name)),
        _ => None,
    })
}

/// The variable of MinIO that holds the value of a setting, for its documentation.
pub fn variable_of(path: &str) -> Option<&'static str> {
    let mut rows = rows_of_settings();
    rows.find(|(of, _)| *of == path).map(|(_, name)| name)
}

fn unknown(name: &str) -> String {
    let known = TABLE.iter().map(|row| row.name);
    // Compared without the part that all have in common.
    let known = known.filter_map(|name| name.strip_prefix("MINIO_").filter(|n| !n.ends_with('*')));
    match nearest(&name["MINIO_".len()..], known) {
        Some(near) => format!("the variable {name} is not used; did you mean MINIO_{near}?"),
        None => format!("{name} not used: no MinIO server has such a variable"),
    }
}
