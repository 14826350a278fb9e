//! The settings as a flat list, derived from the config structs: path, flag, variables, help.

use std::sync::OnceLock;

use super::documented::Field;
use super::{Config, Limits, StoreConfig, minio};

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
        self.path.ends_with("secret-key") || self.path == "join" || self.is_list_of_tables()
    }

    /// The setting's environment variable, such as `MINIKV_S3_ADDR` for `s3-addr`.
    pub fn variable(&self) -> String {
        format!(
            "MINIKV_{}",
            self.path.to_ascii_uppercase().replace(['-', '.'], "_")
        )
    }

    /// The variable and its aliases. The first one that is set wins.
    pub fn own_variables(&self) -> Vec<String> {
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

pub fn settings() -> &'static [Setting] {
    static ALL: OnceLock<Vec<Setting>> = OnceLock::new();
    ALL.get_or_init(|| {
        let defaults = toml::Table::try_from(Config::default()).unwrap_or_default();
        let mut all = Vec::new();
        for field in Config::FIELDS {
            let name = kebab(field.name);
            match SECTIONS.iter().find(|(section, _)| *section == name) {
                Some((section, fields)) => {
                    let defaults = defaults.get(*section).and_then(toml::Value::as_table);
                    all.extend(
                        fields
                            .iter()
                            .map(|field| setting(Some(section), field, defaults)),
                    );
                }
                None => all.push(setting(None, field, Some(&defaults))),
            }
        }
        all
    })
}

fn setting(
    section: Option<&str>,
    field: &'static Field,
    defaults: Option<&toml::Table>,
) -> Setting {
    let name = kebab(field.name);
    let default = defaults.and_then(|table| table.get(&name)).cloned();
    let path = match section {
        Some(section) => format!("{section}.{name}"),
        None => name,
    };
    Setting {
        // clap needs `'static` names. This runs once in a process.
        path: Box::leak(path.into_boxed_str()),
        docs: field
            .docs
            .iter()
            .map(|line| line.strip_prefix(' ').unwrap_or(line))
            .collect(),
        default,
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
