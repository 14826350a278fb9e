//! Queues this node's transactions by key, so that conflicting ones run one after another instead of
//! aborting each other.
//!
//! Always true:
//! * checks of a key run together, a write runs alone, and each key serves them in order of arrival;
//! * keys are taken in ascending order, so no two transactions wait for each other;
//! * no result depends on a queue. Intents exclude the transactions of other nodes, and those that
//!   stopped waiting here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A transaction that needs an unavailable group delays the others by at most this.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// A check takes one permit, and a write all. A key's row has space for the checks of several nodes.
const PERMITS: u32 = 64;

/// A bucket's ID and a key.
type Key = (u64, Bytes);

#[derive(Clone, Default)]
pub(crate) struct KeyQueues(Arc<Mutex<BTreeMap<Key, Queue>>>);

struct Queue {
    permits: Arc<Semaphore>,
    users: usize,
}

/// A transaction's turn on its keys. It ends when this is dropped.
pub(crate) struct KeyTurn {
    queues: KeyQueues,
    keys: Vec<Key>,
    permits: Vec<OwnedSemaphorePermit>,
}

impl KeyQueues {
    /// `keys` says for each key whether it is written.
    pub(crate) async fn wait_for(&self, keys: BTreeMap<Key, bool>) -> KeyTurn {
        let deadline = clock::now() + MAX_WAIT;
        let mut turn = KeyTurn {
            queues: self.clone(),
            keys: Vec::with_capacity(keys.len()),
            permits: Vec::with_capacity(keys.len()),
        };
        for (key, is_written) in keys {
            let permits = self.join(key.clone());
            turn.keys.push(key);
            let permit = permits.acquire_many_owned(if is_written { PERMITS } else { 1 });
            match clock::timeout_at(deadline, permit).await {
                Ok(Ok(permit)) => turn.permits.push(permit),
                _ => break,
            }
        }
        turn
    }

    fn join(&self, key: Key) -> Arc<Semaphore> {
        let mut queues = self.0.lock();
        let queue = queues.entry(key).or_insert_with(|| Queue {
            permits: Arc::new(Semaphore::new(PERMITS as usize)),
            users: 0,
        });
        queue.users += 1;
        queue.permits.clone()
    }
}

impl Drop for KeyTurn {
    fn drop(&mut self) {
        let mut queues = self.queues.0.lock();
        for key in &self.keys {
            if let Some(queue) = queues.get_mut(key) {
                queue.users -= 1;
                if queue.users == 0 {
                    queues.remove(key);
                }
            }
        }
    }
}
