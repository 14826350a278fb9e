//! Notifies the service manager (systemd, `Type=notify`) that the process is ready, waiting,
//! stopping or still alive.
//!
//! Always true: without a service manager this does nothing, and a failed notification does not
//! stop the server.

use std::time::Duration;

use sd_notify::NotifyState;

/// Reports that the process is ready: it is either serving, or able to report what it is waiting
/// for. Later calls only update the status.
pub fn ready(status: &str) {
    send(&[NotifyState::Ready, NotifyState::Status(status)]);
}

pub fn stopping() {
    send(&[NotifyState::Stopping]);
}

/// Sends periodic watchdog notifications if the unit has `WatchdogSec`. A process whose threads all
/// hang sends none and is restarted.
pub fn keep_alive() {
    let Some(limit) = sd_notify::watchdog_enabled() else {
        return;
    };
    tokio::spawn(async move {
        loop {
            send(&[NotifyState::Watchdog]);
            tokio::time::sleep(pause(limit)).await;
        }
    });
}

/// The interval between watchdog notifications. Two notifications can be late before the limit
/// expires.
fn pause(limit: Duration) -> Duration {
    limit / 3
}

fn send(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "cannot notify the service manager ($NOTIFY_SOCKET)");
    }
}
