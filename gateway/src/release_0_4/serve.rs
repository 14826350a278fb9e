//! Starts a server from a `LoadedConfig`. The variables of the process select its KMS.

use std::sync::Arc;

use futures::future::BoxFuture;
use minikv_config::added::AddedSettings;
use minikv_config::release_0_4::with_kms_variables;
use minikv_config::{Config, ConfigError, Environment, LoadedConfig, ServerSettings};
use minikv_server::ServeError;
use minikv_server::banner::Ready;
use minikv_server::data_dir::DataDir;
use minikv_server::offline::{OfflineServer, OfflineServerError};
use minikv_server::reload::{Hangups, Reloader};
use minikv_server::users::Users;
use tokio::sync::Notify;

/// Reads the settings from the same sources as at startup.
pub type ReadAgain = Box<dyn Fn() -> Result<LoadedConfig, ConfigError> + Send + Sync>;

fn complete(loaded: LoadedConfig) -> Result<ServerSettings, ConfigError> {
    with_kms_variables(loaded, &Environment::of_process())
}

/// Runs until SIGTERM, Ctrl-C or a failure. `read_again` is for SIGHUP.
pub fn run(
    loaded: LoadedConfig,
    ready: Ready,
    read_again: ReadAgain,
) -> BoxFuture<'static, Result<(), ServeError>> {
    run_in(loaded, ready, read_again, None)
}

/// Like [`run`], but uses `data_dir`, if given, instead of the configured directory.
pub fn run_in(
    loaded: LoadedConfig,
    ready: Ready,
    read_again: ReadAgain,
    data_dir: Option<DataDir>,
) -> BoxFuture<'static, Result<(), ServeError>> {
    let read_again = Box::new(move || complete(read_again()?));
    Box::pin(
        async move { minikv_server::run_in(complete(loaded)?, ready, read_again, data_dir).await },
    )
}

/// Starts an offline server. Only the data directory, drive and key ring settings are used.
pub fn offline(loaded: &LoadedConfig) -> BoxFuture<'_, Result<OfflineServer, OfflineServerError>> {
    Box::pin(async move {
        let settings = complete(loaded.clone()).map_err(ServeError::Config)?;
        minikv_server::offline::serve(&settings).await
    })
}

/// Reloads the settings on SIGHUP.
pub struct Reload {
    pub hangups: Hangups,
    pub read_again: ReadAgain,
    /// The settings at startup.
    pub config: Config,
    pub users: Users,
    /// Triggers a reload of the certificate files.
    pub certificate: Arc<Notify>,
}

impl Reload {
    pub async fn run(self) {
        let read_again = self.read_again;
        let without_added = move || {
            Ok(ServerSettings {
                added: AddedSettings::default(),
                ..read_again()?.into()
            })
        };
        let reloader = Reloader {
            hangups: self.hangups,
            read_again: Box::new(without_added),
            config: self.config,
            added: AddedSettings::default(),
            users: self.users,
            certificate: self.certificate,
        };
        reloader.run().await;
    }
}
