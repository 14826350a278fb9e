//! Long commands that clean up after Ctrl-C, SIGTERM or SIGHUP.
//!
//! Always true: a command that was started with `nohup` survives SIGHUP.

use std::io::IsTerminal;
use std::task::Poll;

use futures::future::Either;
use minikv_base::env::task::race;
use tokio::signal::unix::{SignalKind, signal};

use super::exit::{Exit, Failure};

const SIGNALS: [SignalKind; 3] = [
    SignalKind::interrupt(),
    SignalKind::terminate(),
    SignalKind::hangup(),
];

/// Cancels the work on the first signal. `fix` tells the user how to continue.
pub async fn until_stopped<T>(
    work: impl Future<Output = Result<T, Failure>>,
    fix: &str,
) -> Result<T, Failure> {
    let is_caught = |kind: SignalKind| kind != SignalKind::hangup() || !is_ignored(kind);
    until_signal(work, is_caught)
        .await
        .unwrap_or_else(|_| Err(Failure::new(Exit::Failure, "stopped").fix(fix)))
}

/// Runs `work` and then `cleanup`. A signal drops the work, and ends the process after the cleanup.
/// The work must not block the thread indefinitely, as a write to a pipe can.
pub async fn with_cleanup<T>(
    work: impl Future<Output = T>,
    cleanup: impl Future<Output = ()>,
) -> T {
    let result = until_signal(work, |kind| !is_ignored(kind)).await;
    cleanup.await;
    match result {
        Ok(done) => done,
        Err(kind) => terminate_by(kind),
    }
}

async fn until_signal<T>(
    work: impl Future<Output = T>,
    is_caught: impl Fn(SignalKind) -> bool,
) -> Result<T, SignalKind> {
    // If a handler cannot be installed, its signal ends the process as usual.
    let mut handlers: Vec<_> = SIGNALS
        .into_iter()
        .filter(|kind| is_caught(*kind))
        .filter_map(|kind| Some((kind, signal(kind).ok()?)))
        .collect();
    let first = std::future::poll_fn(|context| {
        for (kind, handler) in &mut handlers {
            if handler.poll_recv(context).is_ready() {
                return Poll::Ready(*kind);
            }
        }
        Poll::Pending
    });
    match race(first, Box::pin(work)).await {
        Either::Left(kind) => Err(kind),
        Either::Right(done) => Ok(done),
    }
}

/// Whether the process was started with this signal ignored. A handler would undo that.
fn is_ignored(kind: SignalKind) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    match mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()) {
        Some(mask) => mask & (1 << (kind.as_raw_value() - 1)) != 0,
        // `nohup` never leaves standard output on a terminal.
        None => kind == SignalKind::hangup() && !std::io::stdout().is_terminal(),
    }
}

/// An exit code is not enough: after Ctrl-C, a shell script continues unless its command was killed
/// by the signal.
fn terminate_by(kind: SignalKind) -> ! {
    let number = kind.as_raw_value();
    // The first process of a container cannot kill itself.
    if std::process::id() != 1 {
        // This returns only for an unknown signal.
        let _ = signal_hook::low_level::emulate_default_handler(number);
    }
    std::process::exit(128 + number)
}
