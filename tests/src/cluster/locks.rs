//! Clients that hold locks: keys with a TTL, which they renew for as long as they need them.
//!
//! Always true:
//! * all locks have the same TTL, so a renewal that is applied late never shortens a later one;
//! * a client releases only a lock that it acquired itself.
//!
//! Elsewhere: the invariants (`invariants::locks`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::{
    Bucket, Conditions, Kv, KvError, NewContent, NewVersion, Refusal, Revision, VersionSelector,
};
use parking_lot::Mutex;

use super::clients::{Clients, REQUEST_TIMEOUT, RequestResult};
use super::history::NEVER;
use super::trace::{now, seconds};
use crate::invariants::locks;
use crate::rng::Rng;

pub const BUCKET: &str = "locks";
pub const COUNT: u64 = 4;
/// Fewer than clients, so that they wait for each other.
const LOCKS: u64 = 3;
pub const TTL: Duration = Duration::from_secs(4);
/// Time for an unrenewed lock to expire once all nodes are serving again. A new leader restarts the
/// full TTL.
const GONE_WITHIN: Duration = Duration::from_secs(20);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockRequest {
    Take,
    Renew(Revision),
    GiveBack,
    Look,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockResponse {
    /// No response, or one that leaves the outcome unknown.
    Nothing,
    /// The lock currently has this revision.
    There(Revision),
    /// A read found no lock.
    Free,
    /// Rejected: the lock is absent, or is a different one.
    Lost,
    /// The lock was released.
    GivenBack,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LockCall {
    pub lock: u64,
    pub asked: LockRequest,
    pub called: u64,
    /// `NEVER`: the outcome is unknown.
    pub returned: u64,
    pub told: LockResponse,
}

impl std::fmt::Display for LockCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let until = match self.returned {
            NEVER => "?".to_owned(),
            at => seconds(at),
        };
        let (from, lock) = (seconds(self.called), self.lock);
        let (asked, told) = (self.asked, self.told);
        write!(
            f,
            "{from:>11} to {until:>11}  lock {lock}: {asked:?} -> {told:?}"
        )
    }
}

#[derive(Clone)]
pub struct Locks {
    clients: Clients,
    calls: Arc<Mutex<Vec<LockCall>>>,
}

fn name(lock: u64) -> Bytes {
    Bytes::from(format!("lock-{lock}"))
}

impl Locks {
    pub fn new(clients: Clients) -> Locks {
        Locks {
            clients,
            calls: Arc::default(),
        }
    }

    /// TTLs need the newest cluster version.
    pub async fn prepare(&self) -> Result<(), String> {
        self.clients.nodes.upgrade().await
    }

    /// Acquires locks until `stop`, holds each for a while, and lets some expire.
    pub async fn client(self, mut rng: Rng, stop: Arc<AtomicBool>) {
        while !stop.load(Ordering::Relaxed) {
            clock::sleep(Duration::from_millis(rng.below(500))).await;
            let lock = rng.below(LOCKS);
            if rng.percent(30) {
                self.call(self.any_node(&mut rng), lock, LockRequest::Look, "")
                    .await;
                continue;
            }
            let owner = self.clients.value().to_string();
            let taken = self
                .call(self.any_node(&mut rng), lock, LockRequest::Take, &owner)
                .await;
            let LockResponse::There(revision) = taken else {
                continue;
            };
            self.hold(lock, revision, &mut rng, &stop).await;
            if rng.percent(50) {
                self.call(self.any_node(&mut rng), lock, LockRequest::GiveBack, &owner)
                    .await;
            }
        }
    }

    /// Renews a lock a few times, unless it was lost.
    async fn hold(&self, lock: u64, revision: Revision, rng: &mut Rng, stop: &AtomicBool) {
        for _ in 0..rng.below(6) {
            // Mostly in time.
            let pause = TTL.mul_f64(0.05 + 0.01 * rng.below(100) as f64);
            clock::sleep(pause).await;
            let node = self.any_node(rng);
            let told = self
                .call(node, lock, LockRequest::Renew(revision), "")
                .await;
            if told == LockResponse::Lost || stop.load(Ordering::Relaxed) {
                return;
            }
        }
    }

    fn any_node(&self, rng: &mut Rng) -> u64 {
        1 + rng.below(self.clients.nodes.count())
    }

    /// `owner` identifies the client that acquires or releases the lock.
    async fn call(&self, node: u64, lock: u64, asked: LockRequest, owner: &str) -> LockResponse {
        let at = {
            let mut calls = self.calls.lock();
            calls.push(LockCall {
                lock,
                asked,
                called: now(),
                returned: NEVER,
                told: LockResponse::Nothing,
            });
            calls.len() - 1
        };
        let owner = owner.to_owned();
        let request = move |kv: Kv, bucket: Bucket| ask(kv, bucket, name(lock), asked, owner);
        let ended = self.clients.ask_of(node, BUCKET, REQUEST_TIMEOUT, request);
        let (told, said) = match ended.await {
            RequestResult::Answered(Ok(told)) => (told, String::new()),
            RequestResult::Answered(Err(KvError::Refused(
                Refusal::PreconditionFailed | Refusal::NoSuchKey,
            ))) => (LockResponse::Lost, String::new()),
            RequestResult::Answered(Err(KvError::Refused(why))) => {
                let what = format!("locks: {asked:?} rejected: {why}");
                self.clients.wrong.lock().push(what.clone());
                (LockResponse::Nothing, what)
            }
            RequestResult::Answered(Err(error)) => (LockResponse::Nothing, error.to_string()),
            RequestResult::NoAnswer(why) => (LockResponse::Nothing, why.to_owned()),
        };
        let mut calls = self.calls.lock();
        let call = &mut calls[at];
        call.told = told;
        if told != LockResponse::Nothing {
            call.returned = now();
        }
        let line = format!("{call} at node {node} {said}");
        drop(calls);
        self.clients.trace.say(line);
        told
    }

    /// Waits until every lock that is no longer renewed has expired.
    pub async fn all_end(&self) -> Result<(), String> {
        let deadline = now() + GONE_WITHIN.as_nanos() as u64;
        let node = self.clients.nodes.intact().first().copied().unwrap_or(1);
        for lock in 0..LOCKS {
            while self.call(node, lock, LockRequest::Look, "").await != LockResponse::Free {
                if now() > deadline {
                    return Err(format!(
                        "lock {lock} did not expire although it is not renewed"
                    ));
                }
                clock::sleep(Duration::from_millis(100)).await;
            }
        }
        Ok(())
    }

    pub fn broken(&self) -> Vec<String> {
        locks::check(&self.calls.lock())
    }

    /// The number of calls, and of those with an unknown outcome.
    pub fn count(&self) -> (usize, usize) {
        let calls = self.calls.lock();
        let open = calls.iter().filter(|call| call.returned == NEVER);
        (calls.len(), open.count())
    }
}

async fn ask(
    kv: Kv,
    bucket: Bucket,
    key: Bytes,
    asked: LockRequest,
    owner: String,
) -> Result<LockResponse, KvError> {
    let current = VersionSelector::Current;
    match asked {
        LockRequest::Take => {
            let new = NewVersion {
                etag: owner,
                ttl: Some(TTL),
                ..NewVersion::default()
            };
            let free = Conditions {
                if_none_match: Some(vec!["*".to_owned()]),
                ..Conditions::default()
            };
            let content = NewContent::Inline(Bytes::new());
            let written = kv.put(&bucket, key, new, content, free).await?;
            Ok(LockResponse::There(written.revision()))
        }
        LockRequest::Renew(revision) => {
            let when = Conditions::default();
            let renewed = kv.renew(&bucket, key, Some(revision), when, Some(TTL));
            Ok(LockResponse::There(renewed.await?.revision()))
        }
        LockRequest::GiveBack => {
            let its_own = Conditions {
                if_match: Some(vec![owner]),
                ..Conditions::default()
            };
            kv.delete(&bucket, key, current, its_own).await?;
            Ok(LockResponse::GivenBack)
        }
        LockRequest::Look => {
            let found = kv.head(&bucket, &key, &current).await?;
            Ok(found.map_or(LockResponse::Free, |found| {
                LockResponse::There(found.revision())
            }))
        }
    }
}
