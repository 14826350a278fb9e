//! Clients that read both keys of a pair at once, and a watcher that follows the pairs by whole
//! transactions.
//!
//! Elsewhere: writing pairs (`clients`), the invariants (`invariants::pairs`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use minikv_base::env::clock;
use minikv_cluster::kv::{
    Bucket, ChangesError, FeedToken, Kv, KvError, ListItem, Version, WholeChanges,
};
use parking_lot::Mutex;

use super::clients::{BUCKET, Clients, PAIR_COUNT, PAIRS, RequestResult};
use super::history::{ObjectCallRequest, ObjectCallResponse, Value};
use super::trace::now;
use crate::invariants::pairs::{self, WatchedPairs};
use crate::rng::Rng;

/// During one transaction.
const MAX_READS: usize = 12;
/// How long the watcher stays on a node, if nothing fails.
const SESSION: Duration = Duration::from_secs(3);

impl Clients {
    /// Reads a pair again and again while `write` runs, and once more after it.
    pub(super) async fn read_pair_during(
        &self,
        write: impl Future<Output = bool>,
        client: u64,
        node: u64,
        pair: u64,
        lists: bool,
    ) -> bool {
        let is_written = AtomicBool::new(false);
        let write = async {
            let is_fine = write.await;
            is_written.store(true, Ordering::Relaxed);
            is_fine
        };
        let read = async {
            for _ in 0..MAX_READS {
                let (is_last, called) = (is_written.load(Ordering::Relaxed), now());
                let found = self.ask(node, |kv, bucket| read_pair(kv, bucket, pair, lists));
                let RequestResult::Answered(Ok(found)) = found.await else {
                    return;
                };
                self.wrong.lock().extend(pairs::check(
                    node,
                    &[(pair, found[0]), (pair + 1, found[1])].into(),
                ));
                if is_last {
                    // More reads would only slow down the search for an order.
                    let told = ObjectCallResponse::Found(found[0]);
                    return self
                        .history
                        .told(client, pair, ObjectCallRequest::Read, called, told);
                }
                clock::sleep(Duration::from_millis(2)).await;
            }
        };
        join(write, read).await.0
    }

    /// Follows the feed as a gateway does, until `stop`. It keeps only its token when it changes nodes,
    /// which it may do in the middle of a page.
    pub(super) async fn watch_pairs(self, token: Bytes, mut rng: Rng, stop: Arc<AtomicBool>) {
        let state = Mutex::new((token, WatchedPairs::default()));
        while !stop.load(Ordering::Relaxed) {
            let (node, limit) = (
                1 + rng.below(self.nodes.count()),
                2 + rng.below(40) as usize,
            );
            let (clients, state, changes) = (&self, &state, 1 + rng.below(200));
            let session = |kv, bucket| async move {
                match clients.follow(kv, bucket, state, limit, changes).await {
                    Ok(()) | Err(ChangesError::Kv(_)) => {}
                    Err(ChangesError::TooOld) => clients
                        .wrong
                        .lock()
                        .push("the token of the pairs is too old".to_owned()),
                }
                Ok(())
            };
            self.ask_of(node, BUCKET, SESSION, session).await;
            clock::sleep(Duration::from_millis(1 + rng.below(100))).await;
        }
        let marks = state.lock().1.marks;
        self.trace
            .say(format!("the watcher of pairs saw {marks} marks"));
    }

    /// Receives `count` changes.
    async fn follow(
        &self,
        kv: Kv,
        bucket: Bucket,
        state: &Mutex<(Bytes, WatchedPairs)>,
        limit: usize,
        mut count: u64,
    ) -> Result<(), ChangesError> {
        let mut token = FeedToken::parse(&state.lock().0).map_err(|_| ChangesError::TooOld)?;
        let (mut changes, mut news) = (WholeChanges::new(token.clone()), kv.changed());
        let mut settled = kv.feed_settled(bucket.id).await?;
        loop {
            let whole = changes.next(&kv, limit).await?;
            for change in &whole.page.changes {
                token = whole.page.token_after(&token, change);
                let mut state = state.lock();
                state.0 = token.to_bytes();
                let mut keys = PAIRS..PAIRS + 2 * PAIR_COUNT;
                if let Some(key) =
                    keys.find(|key| change.bucket == bucket.id && Self::name(*key) == change.key)
                {
                    self.wrong.lock().extend(state.1.receive(
                        key,
                        change.before,
                        change.after,
                        &change.etag,
                    ));
                }
                count -= 1;
                if count == 0 {
                    return Ok(());
                }
            }
            token = token.later(&whole.page.next);
            if !whole.is_whole {
                settled = kv.feed_settled(bucket.id).await?;
            } else if token.reaches(&settled) {
                self.wrong.lock().extend(state.lock().1.mark());
            }
            if !whole.page.more {
                _ = clock::timeout(Duration::from_secs(1), news.wait()).await;
            }
        }
    }
}

async fn read_pair(
    kv: Kv,
    bucket: Bucket,
    pair: u64,
    lists: bool,
) -> Result<[Option<Value>; 2], KvError> {
    if !kv.records_transactions() {
        return Err(KvError::Unavailable(
            "the cluster version is too old".to_owned(),
        ));
    }
    let names = [pair, pair + 1].map(Clients::name);
    let mut found: Vec<Version> = Vec::new();
    if lists {
        let prefix = names[0].slice(..names[0].len() - 1);
        for item in kv
            .list_atomically(&bucket, prefix, Bytes::new(), 2)
            .await?
            .items
        {
            if let ListItem::Version(version) = item {
                found.push(*version);
            }
        }
    } else {
        for version in kv
            .head_many(&names.clone().map(|name| (&bucket, name)))
            .await
        {
            found.extend(version?);
        }
    }
    let value = |name| {
        Some(
            found
                .iter()
                .find(|version| version.key == name)?
                .new
                .etag
                .parse()
                .unwrap_or(0),
        )
    };
    Ok(names.map(value))
}
