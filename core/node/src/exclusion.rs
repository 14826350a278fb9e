//! Records why this node has stopped participating in the cluster: its disk is an old copy, or the
//! node was removed.
//!
//! Always true: the first reason is kept for the life of the process.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// The reason why this node is excluded. Empty while the node participates.
#[derive(Default)]
pub(super) struct Exclusion {
    reason: Mutex<Option<String>>,
    excluded: Notify,
}

impl Exclusion {
    pub(super) fn exclude(&self, reason: String) {
        let mut known = self.reason.lock();
        if known.is_none() {
            tracing::error!("{reason}");
            *known = Some(reason);
            self.excluded.notify_one();
        }
    }

    pub(super) fn reason(&self) -> Option<String> {
        self.reason.lock().clone()
    }

    /// Resolves once the node is excluded. Supports only one waiting task.
    pub(super) async fn wait(&self) -> String {
        loop {
            if let Some(reason) = self.reason() {
                return reason;
            }
            self.excluded.notified().await;
        }
    }
}
