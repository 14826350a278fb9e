//! Long commands that clean up after Ctrl-C or SIGTERM.

use std::pin::pin;

use futures::future::{Either, select};
use tokio::signal::unix::{SignalKind, signal};

use super::exit::{Exit, Failure};

/// Cancels the work on the first signal. `fix` tells the user how to continue.
pub async fn until_stopped<T>(
    work: impl Future<Output = Result<T, Failure>>,
    fix: &str,
) -> Result<T, Failure> {
    let interrupted = pin!(comes(SignalKind::interrupt()));
    let terminated = pin!(comes(SignalKind::terminate()));
    match select(select(interrupted, terminated), pin!(work)).await {
        Either::Left(_) => Err(Failure::new(Exit::Failure, "stopped").fix(fix)),
        Either::Right((done, _)) => done,
    }
}

async fn comes(kind: SignalKind) {
    match signal(kind) {
        Ok(mut signals) => _ = signals.recv().await,
        // Without a handler, the signal ends the process as usual.
        Err(_) => std::future::pending().await,
    }
}
