//! Clients that repeat each write with one request ID: on several nodes at once, until they have a
//! result, and again later.
//!
//! Elsewhere: the invariant (`invariants::repeats`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::clock;
use minikv_cluster::kv::{
    Bucket, Check, Conditions, IdempotentRequest, KeyCondition, Kv, KvError, NewContent,
    NewVersion, Refusal, Revision, TransactChange, TransactWrite, VersionSelector, Versioning,
};
use parking_lot::Mutex;

use super::clients::{Clients, REQUEST_TIMEOUT, RequestResult};
use crate::invariants::repeats::{self, Outcome, RepeatedRequest};
use crate::rng::Rng;

pub const BUCKET: &str = "repeats";
pub const COUNT: u64 = 2;
/// Few, so that a key has often changed again when a repeat arrives.
const KEYS: u64 = 3;
/// A client gives up well before a receipt can expire.
const MAX_AGE: Duration = Duration::from_secs(540);

#[derive(Clone, Copy, Debug)]
enum Kind {
    Put,
    Delete,
    /// Puts two keys, and may check a third.
    Transaction,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    number: u64,
    kind: Kind,
    key: u64,
    /// Whether it requires a key to be absent.
    is_conditional: bool,
}

#[derive(Clone)]
pub struct Repeats {
    clients: Clients,
    requests: Arc<Mutex<Vec<RepeatedRequest>>>,
}

impl Repeats {
    pub fn new(clients: Clients) -> Repeats {
        Repeats {
            clients,
            requests: Arc::default(),
        }
    }

    /// Receipts need the newest cluster version. Versioning makes every write leave a trace.
    pub async fn prepare(&self) -> Result<(), String> {
        self.clients.nodes.upgrade().await?;
        self.ask_once(1, |kv, _| async move {
            let change = |bucket: &mut Bucket| bucket.versioning = Versioning::Enabled;
            kv.change_bucket(BUCKET, change).await.map(drop)
        })
        .await
    }

    async fn ask_once<T, F: Future<Output = Result<T, KvError>>>(
        &self,
        node: u64,
        request: impl FnOnce(Kv, Bucket) -> F,
    ) -> Result<T, String> {
        match self
            .clients
            .ask_of(node, BUCKET, REQUEST_TIMEOUT, request)
            .await
        {
            RequestResult::Answered(answer) => answer.map_err(|error| error.to_string()),
            RequestResult::NoAnswer(why) => Err(why.to_owned()),
        }
    }

    pub async fn client(self, mut rng: Rng, stop: Arc<AtomicBool>) {
        while !stop.load(Ordering::Relaxed) {
            let request = Request {
                number: self.clients.value(),
                kind: [Kind::Put, Kind::Delete, Kind::Transaction][rng.below(3) as usize],
                key: rng.below(KEYS),
                is_conditional: rng.percent(50),
            };
            let (began, wanted) = (clock::now(), 1 + rng.below(3) as usize);
            let mut outcomes = Vec::new();
            while outcomes.len() < wanted && began.elapsed() < MAX_AGE {
                clock::sleep(Duration::from_millis(rng.below(600))).await;
                let mut attempts = Vec::new();
                for _ in 0..=rng.below(2) {
                    attempts.push(self.attempt(1 + rng.below(self.clients.nodes.count()), request));
                }
                outcomes.extend(join_all(attempts).await.into_iter().flatten());
            }
            let number = request.number;
            self.requests
                .lock()
                .push(RepeatedRequest { number, outcomes });
        }
    }

    /// `None` if the attempt has no result.
    async fn attempt(&self, node: u64, request: Request) -> Option<Outcome> {
        let answer = self
            .ask_once(node, move |kv, bucket| send(kv, bucket, request))
            .await;
        self.clients
            .trace
            .say(format!("{request:?} at node {node} -> {answer:?}"));
        answer.ok()
    }

    /// Checks the history, once no request is in progress.
    pub async fn finish(&self) -> Result<Vec<String>, String> {
        let node = self.clients.nodes.intact().first().copied().unwrap_or(1);
        let usage = self.ask_once(node, |kv, bucket| async move { kv.usage(&bucket).await });
        let usage = usage.await?;
        Ok(repeats::check(
            &self.requests.lock(),
            usage.versions + usage.markers,
        ))
    }
}

/// One attempt, as a gateway makes it.
async fn send(kv: Kv, bucket: Bucket, request: Request) -> Result<Outcome, KvError> {
    let key = |offset: u64| Bytes::from(format!("key-{}", (request.key + offset) % KEYS));
    let once = IdempotentRequest {
        id: u128::from(request.number).to_be_bytes(),
        tenant: bucket.tenant,
        fingerprint: request.number,
    };
    let conditions = Conditions {
        if_none_match: request.is_conditional.then(|| vec!["*".to_owned()]),
        request: Some(Box::new(once)),
        ..Conditions::default()
    };
    let (new, empty) = (NewVersion::default, || NewContent::Inline(Bytes::new()));
    let written = match request.kind {
        Kind::Put => {
            let written = kv.put(&bucket, key(0), new(), empty(), conditions).await;
            written.map(|written| vec![Some(written.revision())])
        }
        Kind::Delete => {
            let deleted = kv
                .delete(&bucket, key(0), VersionSelector::Current, conditions)
                .await;
            deleted.map(|deleted| vec![deleted.marker.map(Revision::of)])
        }
        Kind::Transaction => {
            let check = request.is_conditional.then(|| Check {
                bucket: bucket.clone(),
                key: key(2),
                must: KeyCondition::BeAbsent,
            });
            let writes = [key(0), key(1)].map(|key| TransactWrite {
                bucket: bucket.clone(),
                key,
                change: TransactChange::Put(new(), empty()),
            });
            let kv = kv.clone().with_request(Some(once));
            let written = kv.transact(Vec::from_iter(check), writes.into()).await;
            written.map(|all| {
                all.iter()
                    .map(|one| Some(one.as_ref()?.revision()))
                    .collect()
            })
        }
    };
    match written {
        Ok(revisions) => Ok(Ok(revisions)),
        Err(KvError::Refused(Refusal::PreconditionFailed)) => Ok(Err(0)),
        Err(KvError::Refused(Refusal::CheckFailed(check))) => Ok(Err(check)),
        Err(KvError::Refused(Refusal::Repeated)) => {
            let receipt = kv.receipt(bucket.id, &key(0), once.id).await?;
            Ok(receipt.ok_or(Refusal::Repeated)?.outcome)
        }
        Err(error) => Err(error),
    }
}
