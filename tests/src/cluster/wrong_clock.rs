//! The fault `wrong-clock`, and data that it would destroy: uploads, which expire after a week.

use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::UploadId;
use minikv_cluster::kv::{Bucket, Kv, KvError, Refusal};

use super::Simulation;
use super::faults::Fault;
use super::storm::Storm;
use crate::rng::Rng;

const YEAR_MS: i64 = 365 * 86_400_000;
/// Enough to reach every group.
const UPLOADS: usize = 6;
const ATTEMPTS: usize = 30;

impl Storm {
    /// Sets the clock ahead, behind, to 1970 or right. Often the node then starts with just enough
    /// other nodes for a quorum.
    pub(super) fn set_wrong_clock(&mut self) {
        let count = self.nodes.count();
        // Always the same node, also in a growing cluster: two wrong clocks can form a majority.
        let wrong = (1 + Rng::named(self.seed, "wrong clock").below(3)).min(self.nodes.founders());
        let years = [10, 10, 10, -1, -100, 0][self.rng.below(6) as usize];
        self.trace
            .say(format!("node {wrong}'s clock is off by {years} years"));
        self.nodes.set_hardware_clock(wrong, years * YEAR_MS);
        if self.rng.percent(60) {
            for node in (1..=count).filter(|node| self.nodes.is_alive(*node)) {
                self.nodes.crash(node, None);
            }
            for step in 0..=count / 2 {
                self.nodes.start((wrong - 1 + step) % count + 1);
            }
        }
    }
}

pub(super) type DatedUpload = (Bucket, Bytes, UploadId);

impl Simulation {
    pub(super) async fn open_dated_uploads(&self) -> Result<Vec<DatedUpload>, String> {
        let mut uploads = Vec::new();
        let faults = &self.plan.faults;
        if !faults.has(Fault::WrongClock) && !faults.has(Fault::ClocksAhead) {
            return Ok(uploads);
        }
        let bucket = self.make_bucket("dated").await?;
        for number in 0..UPLOADS {
            let target = (bucket.clone(), Bytes::from(number.to_string()));
            let opened = self.on_any_node(target, |kv, (bucket, key)| async move {
                let upload =
                    kv.create_upload(&bucket, key.clone(), Bytes::new(), Default::default());
                let id = upload.await?.id;
                Ok((bucket, key, id))
            });
            uploads.push(opened.await?);
        }
        Ok(uploads)
    }

    /// Checks that none has expired, and aborts them.
    pub(super) async fn check_dated_uploads(
        &self,
        uploads: Vec<DatedUpload>,
    ) -> Result<(), String> {
        for upload in uploads {
            let found = self.on_any_node(upload.clone(), |kv, (bucket, key, id)| async move {
                kv.upload(&bucket, &key, id).await
            });
            if found.await?.is_none() {
                return Err("an upload expired a week early".to_owned());
            }
            let aborted = self.on_any_node(upload, |kv, (bucket, key, id)| async move {
                match kv.abort_upload(&bucket, key, id).await {
                    // An earlier attempt took effect.
                    Err(KvError::Refused(Refusal::NoSuchUpload)) => Ok(()),
                    result => result,
                }
            });
            aborted.await?;
        }
        Ok(())
    }

    pub(super) async fn on_any_node<A: Clone, T: Send + 'static, F>(
        &self,
        argument: A,
        call: impl Fn(Kv, A) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<T, KvError>> + Send + 'static,
    {
        let mut why = "no node is running".to_owned();
        for node in self.nodes.intact().into_iter().cycle().take(ATTEMPTS) {
            if let Some((kv, scope)) = self.nodes.access(node) {
                match scope.enter(call(kv, argument.clone())).await {
                    Ok(Ok(value)) => return Ok(value),
                    Ok(Err(error)) => why = error.to_string(),
                    Err(_) => why = format!("node {node} crashed"),
                }
            }
            clock::sleep(Duration::from_millis(500)).await;
        }
        Err(format!("cannot access dated data: {why}"))
    }
}
