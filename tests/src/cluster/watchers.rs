//! Watchers that follow the change feed through any node, and resume from their tokens when it
//! crashes.
//!
//! Always true:
//! * a watcher keeps only a serialized token and the changes that it received. It never lists
//!   anything;
//! * one watcher occasionally loses its token and resumes from an older one. Redelivered changes
//!   must be identical.
//!
//! Elsewhere: the invariants (`invariants::feed`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::{ChangeFilter, ChangesError, ChangesPage, FeedToken, Kv, KvError};
use parking_lot::Mutex;

use super::clients::{Clients, REQUEST_TIMEOUT, RequestResult};
use super::trace::now;
use crate::invariants::feed::{self, ReceivedChanges, ReplayedVersion, VersionsByKey};
use crate::observe;
use crate::rng::Rng;

/// The number of watchers.
pub const COUNT: usize = 2;
/// Timeout for all nodes to learn the new cluster version, and for a watcher to read to the end.
const TIMEOUT: Duration = Duration::from_secs(60);
/// A watcher that gets no notification polls after this time.
const LONGEST_WAIT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
struct Watcher {
    token: Bytes,
    /// An earlier token.
    older: Bytes,
    told: ReceivedChanges,
}

#[derive(Clone)]
pub struct Watchers {
    clients: Clients,
    watchers: Arc<Mutex<Vec<Watcher>>>,
}

impl Watchers {
    pub fn new(clients: Clients) -> Watchers {
        Watchers {
            clients,
            watchers: Arc::default(),
        }
    }

    /// Enables the feed while the store is empty. It needs the newest cluster version.
    pub async fn prepare(&self) -> Result<(), String> {
        let nodes = &self.clients.nodes;
        let access = nodes.access(1).zip(nodes.running(1));
        let Some(((kv, scope), running)) = access else {
            return Err("node 1 is not running".to_owned());
        };
        let begun = scope.enter(async move {
            let upgraded = running.upgrade_cluster().await;
            upgraded.map_err(|error| format!("upgrade failed: {error}"))?;
            let deadline = now() + TIMEOUT.as_nanos() as u64;
            loop {
                match kv.feed_now().await {
                    Ok(token) => return Ok(token.to_bytes()),
                    Err(error) if now() > deadline => {
                        return Err(format!("failed to enable the feed: {error}"));
                    }
                    Err(_) => clock::sleep(PAUSE).await,
                }
            }
        });
        let token = begun.await.map_err(|_| "node 1 crashed unexpectedly")??;
        let watcher = || Watcher {
            token: token.clone(),
            older: token.clone(),
            told: ReceivedChanges::new(),
        };
        *self.watchers.lock() = std::iter::repeat_with(watcher).take(COUNT).collect();
        Ok(())
    }

    /// The token from `prepare`, until the watchers run.
    pub fn first_token(&self) -> Bytes {
        self.watchers.lock()[0].token.clone()
    }

    /// Follows the feed until `stop`.
    pub async fn watch(self, number: usize, mut rng: Rng, stop: Arc<AtomicBool>) {
        let count = self.clients.nodes.count();
        let mut node = 1 + rng.below(count);
        while !stop.load(Ordering::Relaxed) {
            clock::sleep(Duration::from_millis(rng.below(200))).await;
            if number > 0 && rng.percent(5) {
                let watcher = &mut self.watchers.lock()[number];
                std::mem::swap(&mut watcher.token, &mut watcher.older);
            }
            // Sometimes the watcher crashes partway through a page.
            let done = match rng.percent(20) {
                true => rng.below(4) as usize,
                false => usize::MAX,
            };
            let limit = 1 + rng.below(40) as usize;
            let read = self.read_on(number, node, limit, done, true).await;
            if read.is_none() || rng.percent(15) {
                node = 1 + rng.below(count);
            }
        }
    }

    /// Reads one page and records its first `done` changes. Returns whether there are more, or
    /// `None` if there was no response.
    async fn read_on(
        &self,
        number: usize,
        node: u64,
        limit: usize,
        done: usize,
        waits: bool,
    ) -> Option<bool> {
        let token = self.watchers.lock()[number].token.clone();
        let Ok(token) = FeedToken::parse(&token) else {
            self.wrong(format!("watcher {number}: its token is invalid"));
            return None;
        };
        let after = token.clone();
        let asked = self
            .clients
            .ask_node(node, REQUEST_TIMEOUT, |kv| async move {
                let mut changed = kv.changed();
                let page = page(&kv, &after, limit).await?;
                let has_news = page
                    .as_ref()
                    .is_none_or(|page| page.more || page.next != after);
                if has_news || !waits {
                    return Ok(page);
                }
                _ = clock::timeout(LONGEST_WAIT, changed.wait()).await;
                self::page(&kv, &after, limit).await
            });
        let page = match asked.await {
            RequestResult::Answered(Ok(Some(page))) => page,
            RequestResult::Answered(Ok(None)) => {
                self.wrong(format!(
                    "watcher {number} at node {node}: its token is too old"
                ));
                return None;
            }
            RequestResult::Answered(Err(_)) | RequestResult::NoAnswer(_) => return None,
        };
        let (of_page, is_whole) = (page.changes.len(), done >= page.changes.len());
        let mut passed = token;
        let mut watchers = self.watchers.lock();
        let watcher = &mut watchers[number];
        for change in page.changes.into_iter().take(done) {
            passed.pass(&change);
            let place = (change.group, change.position);
            let known = watcher.told.entry(place).or_insert_with(|| change.clone());
            if *known != change {
                self.wrong(format!(
                    "two changes at the same position: {known:?} and {change:?}"
                ));
            }
        }
        watcher.older = std::mem::take(&mut watcher.token);
        watcher.token = match is_whole {
            true => page.next.to_bytes(),
            false => passed.to_bytes(),
        };
        drop(watchers);
        if of_page > 0 {
            let trace = &self.clients.trace;
            trace.say(format!(
                "watcher {number} at node {node}: {of_page} changes"
            ));
        }
        Some(page.more || !is_whole)
    }

    fn wrong(&self, what: String) {
        self.clients.wrong.lock().push(what);
    }

    /// Reads to the end, each watcher through its own node, and compares the result with the store.
    /// All writes have stopped.
    pub async fn finish(&self, nodes: &[u64]) -> Result<Vec<String>, String> {
        let mut broken = Vec::new();
        for (number, node) in (0..COUNT).zip(nodes.iter().cycle()) {
            let deadline = now() + TIMEOUT.as_nanos() as u64;
            while self.read_on(number, *node, 100, usize::MAX, false).await != Some(false) {
                if now() > deadline {
                    return Err(format!(
                        "watcher {number} did not reach the end of the feed"
                    ));
                }
                clock::sleep(PAUSE / 10).await;
            }
            let read = self.clients.ask_node(*node, TIMEOUT, |kv| async move {
                stored(&kv).await.map_err(KvError::Unavailable)
            });
            let RequestResult::Answered(Ok(stored)) = read.await else {
                return Err(format!("node {node} failed to list all versions"));
            };
            let told = &self.watchers.lock()[number].told;
            let found = feed::check(told, &stored);
            broken.extend(
                found
                    .into_iter()
                    .map(|what| format!("watcher {number}: {what}")),
            );
        }
        Ok(broken)
    }
}

/// `None`: the token is too old.
async fn page(kv: &Kv, after: &FeedToken, limit: usize) -> Result<Option<ChangesPage>, KvError> {
    match kv.changes(after, &ChangeFilter::default(), limit).await {
        Ok(page) => Ok(Some(page)),
        Err(ChangesError::TooOld) => Ok(None),
        Err(ChangesError::Kv(error)) => Err(error),
    }
}

/// All versions of all buckets.
async fn stored(kv: &Kv) -> Result<VersionsByKey, String> {
    let mut keys = VersionsByKey::new();
    for bucket in kv.all_buckets().await.map_err(|error| error.to_string())? {
        let versions = observe::list(kv, &bucket, true).await;
        for version in versions.map_err(|error| error.to_string())? {
            let known = ReplayedVersion {
                id: version.id,
                is_null: version.is_null,
                is_marker: version.is_delete_marker,
            };
            let key = (version.bucket, version.key);
            keys.entry(key).or_default().push(known);
        }
    }
    Ok(keys)
}
