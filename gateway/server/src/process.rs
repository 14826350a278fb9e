//! The server's interface to the process that runs it: logging, signals and the startup message.

use std::time::Instant;

use futures::FutureExt;
use futures::future::{BoxFuture, Either};
use minikv_base::env::task::race;
use minikv_config::ServerSettings;

use crate::banner::Ready;
use crate::bucket_directories::BucketDirectories;
use crate::declared::StartupState;
use crate::reload::{Hangups, ReadAgain};
use crate::shutdown::Signals;
use crate::{ServeError, logging};

pub(crate) struct Process {
    /// The first signal that terminates the process.
    signal: BoxFuture<'static, &'static str>,
    pub started: Instant,
    pub ready: Ready,
}

/// What the operator provides besides settings. It is applied once the store is available.
pub(crate) struct OperatorInputs {
    pub declared: Option<StartupState>,
    pub hangups: Hangups,
    pub read_again: ReadAgain,
}

impl OperatorInputs {
    pub(crate) fn add_directories(&mut self, directories: BucketDirectories) {
        if !directories.new.is_empty() || !directories.old.is_empty() {
            self.declared
                .get_or_insert_default()
                .add_directories(directories);
        }
    }
}

impl Process {
    /// Starts logging, and catches signals from now on.
    pub fn start(
        loaded: &ServerSettings,
        ready: Ready,
        read_again: ReadAgain,
    ) -> Result<(Process, OperatorInputs), ServeError> {
        let started = Instant::now();
        let config = &loaded.config;
        logging::start(&config.log, config.log_format, &loaded.origin("log"))?;
        for warning in &loaded.warnings {
            tracing::warn!("{warning}");
        }
        if loaded.drives.accept_data_loss {
            tracing::warn!(
                "accept-data-loss is set; remove it after this start, because a mirrored node that does not need it fails to start"
            );
        }
        let no_signals = |cause| ServeError::Io {
            what: "cannot catch signals".into(),
            cause,
        };

        let process = Process {
            signal: Signals::catch().map_err(no_signals)?.first().boxed(),
            started,
            ready,
        };
        let inputs = OperatorInputs {
            hangups: Hangups::catch().map_err(no_signals)?,
            read_again,
            declared: StartupState::read(config)?,
        };
        Ok((process, inputs))
    }

    /// Runs `work` unless a signal arrives first. The error is the signal's name; do not call this
    /// again after it.
    pub async fn until_signal<T>(
        &mut self,
        work: impl Future<Output = T>,
    ) -> Result<T, &'static str> {
        match race(&mut self.signal, work).await {
            Either::Left(signal) => Err(signal),
            Either::Right(done) => Ok(done),
        }
    }
}
