//! The settings as a flat list, derived from the config structs: path, flag, variables, help.

use std::sync::OnceLock;

use super::documented::Field;
use super::values::SettingValues;
use super::{Config, Limits, SettingOrigin, StoreConfig, minio};

#[derive(Clone, Debug)]
pub struct Setting {
    /// Key in the file, such as `s3-addr` or `limits.connections`.
    pub path: &'static str,
    pub docs: Vec<&'static str>,
    /// The default value, as TOML.
    pub default: Option<toml::Value>,
}

/// The tables of the file.
pub const SECTIONS: &[(&str, &[Field])] =
    &[("limits", Limits::FIELDS), ("store", StoreConfig::FIELDS)];

/// Variables that other programs read, too.
const ALIASES: &[(&str, &str)] = &[
    ("log", "RUST_LOG"),
    ("otlp-endpoint", "OTEL_EXPORTER_OTLP_ENDPOINT"),
];

impl Setting {
    /// Whether `--path` sets it.
    pub fn is_flag(&self) -> bool {
        !self.path.contains('.') && !self.is_list_of_tables()
    }

    /// Whether only a file can set it, as `[[path]]`.
    pub fn is_list_of_tables(&self) -> bool {
        self.path == "users"
    }

    pub fn is_secret(&self) -> bool {
        let endings = ["secret-key", "-token", "-role-id", "-secret-id"];
        endings.iter().any(|ending| self.path.ends_with(ending))
            || self.path == "join"
            || self.is_list_of_tables()
    }

    /// The setting's environment variable, such as `MINIKV_S3_ADDR` for `s3-addr`.
    pub fn variable(&self) -> String {
        variable_of(self.path)
    }

    /// The variable and its aliases. The first one that is set wins.
    pub(crate) fn own_variables(&self) -> Vec<String> {
        let aliases = ALIASES.iter().filter(|(path, _)| *path == self.path);
        std::iter::once(self.variable())
            .chain(aliases.map(|(_, name)| (*name).to_owned()))
            .collect()
    }

    /// Like `own_variables`, plus the corresponding MinIO variable.
    pub fn variables(&self) -> Vec<String> {
        let minio = minio::variable_of(self.path).map(str::to_owned);
        self.own_variables().into_iter().chain(minio).collect()
    }

    /// First paragraph of its docs.
    pub fn summary(&self) -> String {
        let first: Vec<&str> = self
            .docs
            .iter()
            .copied()
            .take_while(|line| !line.is_empty())
            .collect();
        first.join(" ")
    }
}

fn variable_of(path: &str) -> String {
    format!(
        "MINIKV_{}",
        path.to_ascii_uppercase().replace(['-', '.'], "_")
    )
}

/// The name of a setting in the kind of source that `origin` is, for messages.
pub(super) fn spelled_as(path: &str, origin: &SettingOrigin) -> String {
    match origin {
        SettingOrigin::Variable(_) => variable_of(path),
        SettingOrigin::Flag(_) => format!("--{path}"),
        SettingOrigin::File(..) | SettingOrigin::Default => path.to_owned(),
    }
}

/// All settings. Those of one table are adjacent.
pub fn settings() -> &'static [Setting] {
    static ALL: OnceLock<Vec<Setting>> = OnceLock::new();
    ALL.get_or_init(|| {
        let defaults = SettingValues::default();
        let mut all = Vec::new();
        for field in Config::FIELDS {
            let name = kebab(field.name);
            match SECTIONS.iter().find(|(section, _)| *section == name) {
                Some((section, fields)) => all.extend(fields.iter().map(|field| {
                    setting(format!("{section}.{}", kebab(field.name)), field, &defaults)
                })),
                None => all.push(setting(name, field, &defaults)),
            }
        }
        all.sort_by_key(|setting| setting.path.split_once('.').map(|(section, _)| section));
        all
    })
}

fn setting(path: String, field: &'static Field, defaults: &SettingValues) -> Setting {
    let lines = field.docs.iter();
    Setting {
        default: defaults.get(&path).cloned(),
        docs: lines
            .map(|line| line.strip_prefix(' ').unwrap_or(line))
            .collect(),
        // clap needs `'static` names. This runs once in a process.
        path: Box::leak(path.into_boxed_str()),
    }
}

fn kebab(name: &str) -> String {
    name.replace('_', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_is_documented() {
        for setting in settings() {
            assert!(
                !setting.summary().is_empty(),
                "{} has no doc comment",
                setting.path
            );
        }
        assert!(
            settings()
                .iter()
                .any(|s| s.path == "limits.connections"
                    && s.variable() == "MINIKV_LIMITS_CONNECTIONS")
        );
    }
}
