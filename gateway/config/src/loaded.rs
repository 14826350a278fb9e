//! The result of reading a server's settings.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};

use super::added::AddedSettings;
use super::drives::DriveSettings;
use super::kms::KmsSettings;
use super::provider::ProviderDefinition;
use super::{Config, SettingOrigin, Telemetry};

/// Everything that a server starts with.
#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// The part that the public API has. Its `origins` cover all settings.
    pub loaded: LoadedConfig,
    pub added: AddedSettings,
    pub kms: KmsSettings,
}

impl Deref for ServerSettings {
    type Target = LoadedConfig;

    fn deref(&self) -> &LoadedConfig {
        &self.loaded
    }
}

impl DerefMut for ServerSettings {
    fn deref_mut(&mut self) -> &mut LoadedConfig {
        &mut self.loaded
    }
}

#[derive(Clone, Debug)]
pub struct LoadedConfig {
    pub config: Config,
    pub telemetry: Telemetry,
    pub drives: DriveSettings,
    /// The identity providers that MinIO's variables define.
    pub providers: Vec<ProviderDefinition>,
    /// The origin of every setting that does not use its default.
    pub origins: BTreeMap<&'static str, SettingOrigin>,
    /// Warnings, for example about variables that look like typos.
    pub warnings: Vec<String>,
}

impl LoadedConfig {
    pub fn origin(&self, path: &str) -> SettingOrigin {
        self.origins
            .get(path)
            .cloned()
            .unwrap_or(SettingOrigin::Default)
    }
}
