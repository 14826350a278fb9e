//! Whether this node reaches a majority, for readiness probes.
//!
//! Always true: a node is ready if a linearizable read of group 0 succeeded within the last five
//! seconds. Every request begins with such a read, so this matches what a client would see. While
//! the group is idle, its heartbeats take the place of the read.

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use minikv_cluster::shard::router::Router;
use minikv_state::read;
use parking_lot::Mutex;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// For a node without a replica of group 0. There may be a hundred of them.
const REMOTE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
const READ_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node stays ready without reaching a majority. An election takes about a second, and
/// clients notice no more than that.
const READY_WITHOUT: Duration = Duration::from_secs(5);

/// When group 0 was last read.
pub(crate) struct Majority {
    last_seen: Mutex<clock::Instant>,
}

impl Majority {
    pub(crate) fn new() -> Arc<Majority> {
        Arc::new(Majority {
            last_seen: Mutex::new(clock::now()),
        })
    }

    /// Reads group 0 periodically, until the future is dropped.
    pub(crate) async fn watch(self: Arc<Self>, router: Arc<Router>) {
        let job = router.jobs.register("majority-check");
        loop {
            // Goes through another node if this one has no replica of group 0.
            let read = async {
                let directory = router.directory()?;
                if directory.is_idle_and_connected()
                    || (directory.is_remote() && directory.is_confirmed().await)
                {
                    return Ok(());
                }

                directory.query(read::cluster).await.map(drop)
            };
            let mut interval = CHECK_INTERVAL;
            match clock::timeout(READ_TIMEOUT, read).await {
                Ok(Ok(())) => {
                    *self.last_seen.lock() = clock::now();
                    if router.groups.find(GroupId::DIRECTORY).is_none() {
                        interval = REMOTE_CHECK_INTERVAL;
                    }
                    job.succeeded();
                }
                // A missing majority is not a failure of the job. It is a result, which `check`
                // reports.
                Ok(Err(KvError::Unavailable(_) | KvError::SlowDown(_))) => job.succeeded(),
                // Retry at once, so that one lost message does not make the node unready.
                Err(_) => {
                    interval = Duration::ZERO;
                    job.succeeded();
                }
                Ok(Err(error)) => job.failed(error),
            }
            clock::next_poll(interval).await;
        }
    }

    /// Fails if this node is not ready. The error says how long there has been no majority.
    pub(crate) fn check(&self) -> Result<(), String> {
        let without = clock::now() - *self.last_seen.lock();
        match without > READY_WITHOUT {
            true => Err(format!(
                "no majority of the cluster has responded for {} s; requests that need one are waiting",
                without.as_secs()
            )),
            false => Ok(()),
        }
    }
}
