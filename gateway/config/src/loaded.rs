//! The result of reading a server's settings.

use std::collections::BTreeMap;

use super::drives::DriveSettings;
use super::kms::KmsSettings;
use super::provider::ProviderDefinition;
use super::{Config, SettingOrigin, Telemetry};

/// Everything that a server starts with.
#[derive(Clone, Debug)]
pub struct ServerSettings {
    pub config: Config,
    pub telemetry: Telemetry,
    pub drives: DriveSettings,
    pub kms: KmsSettings,
    /// The identity providers that MinIO's variables define.
    pub providers: Vec<ProviderDefinition>,
    /// The origin of every setting that does not use its default.
    pub origins: BTreeMap<&'static str, SettingOrigin>,
    /// Warnings, for example about variables that look like typos.
    pub warnings: Vec<String>,
}

impl ServerSettings {
    pub fn origin(&self, path: &str) -> SettingOrigin {
        self.origins
            .get(path)
            .cloned()
            .unwrap_or(SettingOrigin::Default)
    }
}
