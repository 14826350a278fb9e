//! The values of all settings as TOML, by key, and their conversion to and from the typed structs.

use serde::Deserialize;
use toml::{Table, Value};

use super::Config;
use super::added::AddedSettings;

pub struct SettingValues {
    /// Nested, like the config file.
    config: Table,
    /// By whole key.
    added: Table,
}

impl Default for SettingValues {
    fn default() -> SettingValues {
        SettingValues::new(&Config::default(), &AddedSettings::default())
    }
}

impl SettingValues {
    /// Secrets are redacted.
    pub fn new(config: &Config, added: &AddedSettings) -> SettingValues {
        SettingValues {
            config: Table::try_from(config).unwrap_or_default(),
            added: Table::try_from(added).unwrap_or_default(),
        }
    }

    /// `None` if the setting is unset.
    pub fn get(&self, path: &str) -> Option<&Value> {
        self.added.get(path).or_else(|| match path.split_once('.') {
            Some((section, key)) => self.config.get(section)?.get(key),
            None => self.config.get(path),
        })
    }

    pub(super) fn set(&mut self, path: &str, value: Value) {
        let (table, key) = match path.split_once('.') {
            _ if AddedSettings::has(path) => (Some(&mut self.added), path),
            Some((section, key)) => (
                self.config.get_mut(section).and_then(Value::as_table_mut),
                key,
            ),
            None => (Some(&mut self.config), path),
        };
        if let Some(table) = table {
            table.insert(key.to_owned(), value);
        }
    }

    pub(super) fn parse(self) -> Result<(Config, AddedSettings), toml::de::Error> {
        Ok((
            Config::deserialize(self.config)?,
            AddedSettings::deserialize(self.added)?,
        ))
    }
}
