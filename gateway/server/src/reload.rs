//! Reloads the settings on SIGHUP. Users and certificate files take effect immediately, and
//! everything else at the next start.
//!
//! Always true: rejected settings change nothing, and the reason is logged.
//!
//! Closing a terminal also sends SIGHUP. In that case the server stops, like any other program
//! started from that terminal.

use std::io::{self, IsTerminal};
use std::sync::Arc;

use minikv_config::{Config, ConfigError, ServerSettings};
use rustix::process::{Signal as Number, getpid, kill_process};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::Notify;

use super::users::Users;

/// Reads the settings from the same sources as at startup.
pub type ReadAgain = Box<dyn Fn() -> Result<ServerSettings, ConfigError> + Send + Sync>;

/// The stream of SIGHUP signals. Once it exists, they no longer terminate the process.
pub struct Hangups {
    signal: Signal,
    had_terminal: bool,
}

impl Hangups {
    pub fn catch() -> io::Result<Hangups> {
        Ok(Hangups {
            signal: signal(SignalKind::hangup())?,
            had_terminal: has_terminal(),
        })
    }
}

/// A closed terminal no longer counts as a terminal.
fn has_terminal() -> bool {
    io::stdin().is_terminal() || io::stderr().is_terminal()
}

pub(crate) struct Reloader {
    pub hangups: Hangups,
    pub read_again: ReadAgain,
    /// The settings at startup.
    pub config: Config,
    pub users: Users,
    /// Triggers a reload of the certificate files.
    pub certificate: Arc<Notify>,
}

impl Reloader {
    pub async fn run(mut self) {
        while self.hangups.signal.recv().await.is_some() {
            if self.hangups.had_terminal && !has_terminal() {
                tracing::info!("the terminal is closed");
                if let Err(cause) = kill_process(getpid(), Number::TERM) {
                    tracing::error!(%cause, "cannot stop");
                }
                return;
            }
            self.certificate.notify_one();
            match self.reload().await {
                Ok(()) => {
                    tracing::info!(users = self.config.users.len(), "reloaded the settings")
                }
                Err(error) => {
                    tracing::error!(%error, "the new settings were rejected; the server keeps its current settings")
                }
            }
        }
    }

    async fn reload(&mut self) -> Result<(), super::users::UsersError> {
        let loaded = (self.read_again)()?;
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }
        let changed = self.config.differences(&loaded.config);
        if !changed.is_empty() {
            let changed = changed.join(", ");
            tracing::warn!("these settings changed and take effect at the next start: {changed}");
        }
        // Whether a weak secret is rejected depends on the addresses that the server is actually
        // listening on.
        let config = Config {
            users: loaded.config.users,
            ..self.config.clone()
        };
        self.users.replace(&config).await?;
        self.config = config;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use minikv_config::Secret;

    use super::*;

    #[test]
    fn settings_that_need_a_restart_are_listed() {
        let before = Config::default();
        let mut after = Config {
            demo: true,
            root_secret_key: Some(Secret::new("another-8812")),
            ..before.clone()
        };
        after.limits.connections = 5;
        let names = before.differences(&after);
        assert_eq!(names, ["root-secret-key", "demo", "limits.connections"]);
        assert!(before.differences(&before).is_empty());

        let with_token = |token| Config {
            vault_token: Some(Secret::new(token)),
            ..Config::default()
        };
        assert_eq!(
            with_token("old").differences(&with_token("new")),
            ["vault-token"]
        );
    }
}
