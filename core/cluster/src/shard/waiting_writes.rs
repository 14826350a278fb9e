//! Queues this node's writes that wait for a quota share. One of them runs the quota allocation for
//! all, so that they do not keep taking shares from each other.
//!
//! Elsewhere: the quota allocation (`directory::quota_allocate`).

use std::collections::BTreeMap;
use std::sync::Arc;

use minikv_base::ids::GroupId;
use minikv_base::types::{AccountId, KvError, QuotaAmount};
use parking_lot::Mutex;
use tokio::sync::oneshot::{self, error::TryRecvError};

/// A write's group, and the quota that it needs.
pub type WaitingWrite = (GroupId, QuotaAmount);

/// Whether the write fits in the quota.
type Answer = Result<bool, KvError>;

#[derive(Default)]
pub struct WaitingWrites {
    accounts: Mutex<BTreeMap<AccountId, Arc<Queue>>>,
}

#[derive(Default)]
struct Queue {
    writes: Mutex<Vec<(WaitingWrite, oneshot::Sender<Answer>)>>,
    /// Held by the write that runs the allocation.
    dealing: tokio::sync::Mutex<()>,
}

impl WaitingWrites {
    /// Whether a write of this node has ever had to wait for this account's quota.
    pub(crate) fn knows(&self, account: AccountId) -> bool {
        self.accounts.lock().contains_key(&account)
    }

    fn queue(&self, account: AccountId) -> Arc<Queue> {
        self.accounts.lock().entry(account).or_default().clone()
    }

    /// Runs `work` while no write of this node runs an allocation.
    pub async fn alone<T>(&self, account: AccountId, work: impl Future<Output = T>) -> T {
        let queue = self.queue(account);
        let done = {
            let _dealing = queue.dealing.lock().await;
            work.await
        };
        let mut accounts = self.accounts.lock();
        // Only the map and this call hold the queue, so no write has had to wait.
        if Arc::strong_count(&queue) == 2 {
            accounts.remove(&account);
        }
        done
    }

    /// Waits until a call of `find_room`, by this write or another, has decided this write.
    /// `find_room` receives all waiting writes.
    pub async fn wait<Found>(
        &self,
        account: AccountId,
        write: WaitingWrite,
        find_room: impl Fn(Vec<WaitingWrite>) -> Found,
    ) -> Answer
    where
        Found: Future<Output = Result<Vec<bool>, KvError>>,
    {
        let queue = self.queue(account);
        loop {
            let (answer, mut heard) = oneshot::channel();
            queue.writes.lock().push((write, answer));
            let _dealing = queue.dealing.lock().await;
            match heard.try_recv() {
                Ok(answer) => return answer,
                // The request that was running the allocation on behalf of this write was canceled.
                Err(TryRecvError::Closed) => continue,
                Err(TryRecvError::Empty) => {}
            }
            let mut writes = std::mem::take(&mut *queue.writes.lock());
            // A canceled request must not take quota from the others.
            writes.retain(|(_, answer)| !answer.is_closed());
            let (waiting, answers): (Vec<_>, Vec<_>) = writes.into_iter().unzip();
            let found = find_room(waiting).await;
            for (at, answer) in answers.into_iter().enumerate() {
                // The receiver may have stopped waiting.
                let _ = answer.send(match &found {
                    Ok(has_room) => Ok(has_room.get(at).copied().unwrap_or(false)),
                    Err(error) => Err(error.clone()),
                });
            }
            if let Ok(answer) = heard.try_recv() {
                return answer;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use minikv_base::env::clock;
    use minikv_base::ids::BucketId;
    use minikv_sim::run;

    use super::*;

    /// A client that disconnects while waiting for the last of the quota must not make another one
    /// fail.
    #[test]
    fn canceled_requests_take_no_quota_from_others() {
        run(1, async {
            let (writes, account) = (WaitingWrites::default(), AccountId::Bucket(BucketId(1)));
            let find = |waiting: Vec<WaitingWrite>| async move {
                clock::sleep(Duration::from_secs(1)).await;
                // The quota allows one write.
                Ok::<Vec<bool>, KvError>((0..waiting.len()).map(|at| at == 0).collect())
            };
            let wait = |group| writes.wait(account, (GroupId(group), QuotaAmount::default()), find);
            let gone = async {
                clock::timeout(Duration::from_millis(500), wait(2))
                    .await
                    .is_err()
            };
            let (first, gone, last) = tokio::join!(wait(1), gone, async {
                clock::sleep(Duration::from_millis(100)).await;
                wait(3).await
            });
            assert_eq!(
                (first.ok(), gone, last.ok()),
                (Some(true), true, Some(true))
            );
        });
    }
}
