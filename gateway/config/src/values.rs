//! The values of all settings as TOML, by key, and their conversion to and from the typed structs.

use serde::Deserialize;
use toml::{Table, Value};

use super::Config;

/// Nested, like the config file.
pub struct SettingValues(Table);

impl Default for SettingValues {
    fn default() -> SettingValues {
        SettingValues::new(&Config::default())
    }
}

impl SettingValues {
    /// Secrets are redacted.
    pub fn new(config: &Config) -> SettingValues {
        SettingValues(Table::try_from(config).unwrap_or_default())
    }

    /// `None` if the setting is unset.
    pub fn get(&self, path: &str) -> Option<&Value> {
        match path.split_once('.') {
            Some((section, key)) => self.0.get(section)?.get(key),
            None => self.0.get(path),
        }
    }

    pub(super) fn set(&mut self, path: &str, value: Value) {
        let (table, key) = match path.split_once('.') {
            Some((section, key)) => (self.0.get_mut(section).and_then(Value::as_table_mut), key),
            None => (Some(&mut self.0), path),
        };
        if let Some(table) = table {
            table.insert(key.to_owned(), value);
        }
    }

    pub(super) fn parse(self) -> Result<Config, toml::de::Error> {
        Config::deserialize(self.0)
    }
}
