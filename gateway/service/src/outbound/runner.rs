//! Runs event delivery for the whole cluster on the leader of group 0.
//!
//! ```text
//!   group 0 may have changed ── targets, rules of all buckets ── a queue for each target in use ── other queues and positions are removed
//! ```
//! Always true:
//! * without targets, this only reads two empty tables when group 0 changes;
//! * after a leadership change, two nodes may briefly deliver at once. Events may then be
//!   duplicated, but none are lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::task::JoinHandle;
use minikv_base::env::{clock, task};
use minikv_cluster::kv::{KvError, SharedTable};

use super::Outbound;
use super::definition::Definition;
use super::delivery_queue::DeliveryQueue;
use super::notifier::Notifier;
use super::progress::{self, DeliveryProgress};
use super::rules::{self, SubscribedBuckets};

/// The maximum delay before a change made on another node is noticed. Nothing is lost, because each
/// rule records its start position.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

struct Running {
    /// The target's row when the queue was started.
    definition: Bytes,
    lane: Arc<DeliveryQueue>,
    work: JoinHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.work.abort();
    }
}

type Lanes = BTreeMap<String, Running>;

impl Outbound {
    /// Delivers while this node leads group 0, until `stop`.
    pub fn run(self, region: Arc<str>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (mut lanes, mut seen) = (Lanes::new(), None);
            let job = self.inner.kv.jobs().register("notifications");
            let mut seen_ring = self.inner.ring.read().clone();
            while !self.inner.is_stopping.load(Ordering::Acquire) {
                // A new key ring may decrypt the secrets of a target that could not be started.
                let ring = self.inner.ring.read().clone();
                if !Arc::ptr_eq(&ring, &seen_ring) {
                    (seen, seen_ring) = (None, ring);
                }
                let arranged = match self.inner.kv.led_directory() {
                    None => {
                        self.end(&mut lanes, |_, _| false);
                        Ok(None)
                    }
                    led if led == seen => Ok(led),
                    led => self.arrange(&mut lanes, &region).await.map(|()| led),
                };
                seen = job.report(arranged).unwrap_or(seen);
                // A timeout and a wakeup both trigger another check.
                _ = clock::timeout(LOOK_INTERVAL, self.inner.wake.notified()).await;
            }
            for (target, running) in &lanes {
                running.work.abort();
                if let Err(error) = running.lane.save().await {
                    tracing::debug!(to = %target, %error, "cannot save the delivery position; some events will be sent again");
                }
            }
        })
    }

    /// Starts and stops delivery queues to match the targets and rules.
    async fn arrange(&self, lanes: &mut Lanes, region: &Arc<str>) -> Result<(), KvError> {
        let kv = &self.inner.kv;
        let definitions = kv.shared_rows(SharedTable::Targets).await?.into_iter();
        let definitions =
            definitions.map(|(name, row)| (String::from_utf8_lossy(&name).into_owned(), row));
        let definitions: BTreeMap<String, Bytes> = definitions.collect();
        let kept = progress::all(kv).await?;
        if definitions.is_empty() && kept.is_empty() {
            self.end(lanes, |_, _| false);
            return Ok(());
        }
        let wanted = self.inner.rules.now().await?;
        for (name, running) in &*lanes {
            // The queue that replaces this one resumes from the saved position.
            if wanted.contains_key(name) && definitions.get(name) != Some(&running.definition) {
                running.work.abort();
                running.lane.save().await?;
            }
        }
        let stays = |name: &String, running: &Running| {
            wanted.contains_key(name) && definitions.get(name) == Some(&running.definition)
        };
        self.end(lanes, stays);
        for (name, _) in kept {
            if !wanted.contains_key(&name) {
                let (_, revision) = progress::read(kv, &name).await?;
                progress::write(kv, &name, revision, None).await?;
            }
        }
        for (name, row) in definitions {
            if let Some(sources) = wanted.get(&name)
                && !lanes.contains_key(&name)
                && let Some(running) = self.start(&name, row, sources, region).await?
            {
                lanes.insert(name, running);
            }
        }
        Ok(())
    }

    /// Starts a target's delivery queue. Returns `None` if the target cannot be used.
    async fn start(
        &self,
        name: &str,
        row: Bytes,
        sources: &SubscribedBuckets,
        region: &Arc<str>,
    ) -> Result<Option<Running>, KvError> {
        let kv = &self.inner.kv;
        let (kept, revision) = progress::read(kv, name).await?;
        let kept = kept.unwrap_or_default();
        let mut progress = DeliveryProgress {
            // A rule that was deleted and recreated starts no earlier than its recreation.
            token: kept.token.later(&rules::beginning(sources)),
            told: kept.told,
        };
        let Some(definition) = Definition::decode(&row) else {
            // `minikv target ls` reports this.
            return Ok(None);
        };
        let sender = match self.sender(name, &definition) {
            Ok(sender) => sender,
            Err(error) => {
                let error = error.to_string();
                if progress.told.error.as_ref() != Some(&error) {
                    tracing::error!(to = name, %error, "the target cannot be used");
                    progress.told.error = Some(error);
                    progress::write(kv, name, revision, Some(&progress)).await?;
                }
                return Ok(None);
            }
        };
        let notifier = Notifier::new(
            name,
            sender,
            definition,
            region.clone(),
            self.inner.rules.clone(),
        );
        let (counts, at) = (self.counts(name), (progress, revision));
        let lane = Arc::new(DeliveryQueue::new(
            kv.clone(),
            name,
            Arc::new(notifier),
            counts,
            at,
        ));
        Ok(Some(Running {
            definition: row,
            work: task::spawn(lane.clone().follow()),
            lane,
        }))
    }

    fn end(&self, lanes: &mut Lanes, stays: impl Fn(&String, &Running) -> bool) {
        lanes.retain(|name, running| {
            let stays = stays(name, running);
            if !stays {
                self.counts(name).oldest_ms.store(0, Ordering::Relaxed);
            }
            stays
        });
    }
}
