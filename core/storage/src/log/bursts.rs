//! Lets a burst of entries share one fsync. An idle writer would otherwise start with the first of
//! them, and the others would wait for a second fsync.
//!
//! Always true: the writer waits only for tasks that are ready to run, never for a timer.

use std::sync::Arc;

use minikv_base::env::task;

use super::shared::Shared;
use super::{Log, Stream};

/// Wakes the writer when dropped, also if its task is canceled.
struct Collecting(Arc<Shared>);

impl Drop for Collecting {
    fn drop(&mut self) {
        self.0.stream(Stream::Meta).queue.end_collecting();
    }
}

impl Log {
    /// Call before `append`. An idle writer then starts after the tasks that are ready to run.
    #[doc(hidden)]
    pub fn collect_entries(&self) {
        if self.shared.stream(Stream::Meta).queue.begin_collecting() {
            let collecting = Collecting(self.shared.clone());
            task::spawn(async move {
                task::after_ready_tasks().await;
                drop(collecting);
            });
        }
    }
}
