//! Clients of a bucket whose versioning is enabled and suspended while they write. They create
//! versions and delete markers, read and delete them by ID, and copy and list them.
//!
//! Always true:
//! * every version has a unique mark. An object's data contains it, and a delete marker is
//!   identified by its ID;
//! * the bucket's settings hold the mark of their last change, so a client knows which settings its
//!   call was planned with;
//! * a call is recorded before it is sent.
//!
//! Elsewhere: the invariants (`invariants::versioned`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::{
    Bucket, Conditions, Kv, KvError, ListItem, ListRequest, NewVersion, Refusal, Version,
    VersionId, VersionSelector, Versioning,
};
use parking_lot::Mutex;

use super::clients::{Clients, REQUEST_TIMEOUT, RequestResult};
use super::history::{NEVER, Value};
use super::objects::{content, not_started, put_if, read_all};
use super::trace::{now, seconds};
use crate::invariants::order::OrderSearchResult;
use crate::invariants::versioned::{self, VersionedSpec};
use crate::rng::Rng;

pub const BUCKET: &str = "versions";
const KEYS: u64 = 3;
/// The number of clients.
pub const COUNT: u64 = 2;
/// The number of versions per key that clients request by ID.
const KNOWN_VERSIONS: usize = 8;

/// Identifies the value that a call wrote.
pub type Mark = Value;

/// A request, from the viewpoint of one key.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VersionRequest {
    Put {
        /// The version of the same key that is copied. `None`: a PUT, or a copy of another key.
        from: Option<Mark>,
    },
    /// DELETE without an id.
    Delete,
    /// DELETE of this version.
    Remove(Mark),
    /// GET without an id.
    Look,
    /// HEAD of this version.
    LookAt(Mark),
    /// The key's entries in a listing of versions.
    List,
    /// The bucket's versioning changes, for every key.
    Switch(Versioning),
}

/// A version in a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ObservedVersion {
    pub shown: ObservedVersionKind,
    /// It is the null version.
    pub null: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ObservedVersionKind {
    Object(Mark),
    Marker(VersionId),
}

/// A response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum VersionResponse {
    /// No response, or "outcome unknown".
    Nothing,
    Put {
        /// The new version is the null version.
        null: bool,
    },
    Deleted {
        /// Whether a delete marker was created, and whether it is the null version.
        marker: Option<bool>,
    },
    Removed {
        /// Whether the version existed before.
        existed: bool,
    },
    Newest(Option<ObservedVersion>),
    /// Whether the version exists.
    There(bool),
    /// All versions, newest first.
    All(Vec<ObservedVersion>),
    Changed,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VersionCall {
    pub client: u64,
    pub key: u64,
    pub asked: VersionRequest,
    /// Identifies the value that the call writes.
    pub mark: Mark,
    /// The last change of the settings that the client had seen; 0: none.
    pub planned: Mark,
    pub called: u64,
    /// `NEVER`: the outcome is unknown.
    pub returned: u64,
    pub told: VersionResponse,
}

impl std::fmt::Display for VersionCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let until = match self.returned {
            NEVER => "?".to_owned(),
            at => seconds(at),
        };
        let (client, key, from) = (self.client, self.key, seconds(self.called));
        let (mark, planned) = (self.mark, self.planned);
        write!(
            f,
            "{from:>11} to {until:>11}  client {client}, versions {key}: {:?} {mark} (facts {planned}) -> {:?}",
            self.asked, self.told
        )
    }
}

#[derive(Default)]
struct Shared {
    calls: Vec<Option<VersionCall>>,
    ids: BTreeMap<VersionId, Mark>,
    /// Versions that appeared in responses, by key.
    seen: BTreeMap<u64, Vec<(VersionId, Mark)>>,
    epochs: BTreeMap<Mark, u64>,
    /// For each copy, the version whose data it has.
    bytes_of: BTreeMap<Mark, Mark>,
}

#[derive(Clone)]
pub struct Versions {
    clients: Clients,
    shared: Arc<Mutex<Shared>>,
}

enum VersionCallOutcome {
    Told(VersionResponse),
    /// The call definitely had no effect.
    NotDone(String),
    Unknown(String),
}

fn name(key: u64) -> Bytes {
    Bytes::from(format!("version-{key}"))
}

/// The last change of these settings.
fn mark_of(bucket: &Bucket) -> Mark {
    let text = std::str::from_utf8(&bucket.settings).unwrap_or_default();
    text.parse().unwrap_or(0)
}

impl Versions {
    pub fn new(clients: Clients) -> Versions {
        Versions {
            clients,
            shared: Arc::default(),
        }
    }

    /// Runs one client until `stop`.
    pub async fn client(self, number: u64, mut rng: Rng, stop: Arc<AtomicBool>) {
        let count = self.clients.nodes.count();
        let mut node = 1 + rng.below(count);
        while !stop.load(Ordering::Relaxed) {
            clock::sleep(Duration::from_millis(20 + rng.below(200))).await;
            let fine = self.once(number, node, &mut rng).await;
            if !fine || rng.percent(15) {
                node = 1 + rng.below(count);
            }
        }
    }

    async fn once(&self, client: u64, node: u64, rng: &mut Rng) -> bool {
        let key = rng.below(KEYS);
        let known = {
            let shared = self.shared.lock();
            let seen = shared.seen.get(&key).map_or(&[][..], Vec::as_slice);
            let at = rng.below(seen.len() as u64) as usize;
            seen.get(at).copied()
        };
        match (rng.below(100), known) {
            (0..28, _) => self.put(client, node, key).await,
            (28..38, _) => self.delete(client, node, key).await,
            (38..52, Some(known)) => self.remove(client, node, key, known).await,
            (52..60, Some(known)) => self.look_at(client, node, key, known).await,
            (60..68, Some(known)) => self.copy(client, node, key, known, rng.below(KEYS)).await,
            (68..78, _) => self.list(client, node).await,
            (78..82, _) => {
                let to = match rng.percent(65) {
                    true => Versioning::Enabled,
                    false => Versioning::Suspended,
                };
                self.switch(client, node, to).await
            }
            _ => self.look(client, node, key).await,
        }
    }

    fn begin(&self, client: u64, key: u64, asked: VersionRequest, mark: Mark) -> usize {
        let mut shared = self.shared.lock();
        shared.calls.push(Some(VersionCall {
            client,
            key,
            asked,
            mark,
            planned: 0,
            called: now(),
            returned: NEVER,
            told: VersionResponse::Nothing,
        }));
        shared.calls.len() - 1
    }

    /// Records the outcome of a call. Returns whether it got a response.
    fn end(&self, call: usize, planned: Mark, outcome: VersionCallOutcome) -> bool {
        let mut shared = self.shared.lock();
        let Some(open) = &mut shared.calls[call] else {
            return false;
        };
        open.planned = planned;
        let (line, fine) = match outcome {
            VersionCallOutcome::Told(told) => {
                open.told = told;
                open.returned = now();
                (open.to_string(), true)
            }
            VersionCallOutcome::NotDone(why) => {
                let line = format!("{open}: not done: {why}");
                shared.calls[call] = None;
                (line, false)
            }
            VersionCallOutcome::Unknown(why) => (format!("{open}: unknown: {why}"), false),
        };
        drop(shared);
        self.clients.trace.say(line);
        fine
    }

    fn wrong(&self, what: String) {
        self.clients.wrong.lock().push(what);
    }

    /// Sends a request with the current settings of the bucket. Also returns their last change.
    async fn ask<T, F: Future<Output = Result<T, KvError>>>(
        &self,
        node: u64,
        request: impl FnOnce(Kv, Bucket) -> F,
    ) -> (Mark, RequestResult<T>) {
        let planned = Arc::new(Mutex::new(0));
        let (shared, seen) = (self.shared.clone(), planned.clone());
        let ended = self
            .clients
            .ask_of(node, BUCKET, REQUEST_TIMEOUT, |kv, bucket| {
                *seen.lock() = mark_of(&bucket);
                shared.lock().epochs.insert(mark_of(&bucket), bucket.epoch);
                request(kv, bucket)
            });
        let ended = ended.await;
        let planned = *planned.lock();
        (planned, ended)
    }

    /// `refusable` lists the expected rejections. Any other is reported.
    fn outcome<T>(
        &self,
        what: &str,
        ended: RequestResult<T>,
        refusable: &[Refusal],
        told: impl FnOnce(T) -> VersionResponse,
    ) -> VersionCallOutcome {
        match ended {
            RequestResult::Answered(Ok(answer)) => VersionCallOutcome::Told(told(answer)),
            RequestResult::Answered(Err(KvError::Refused(why))) => {
                if !refusable.contains(&why) {
                    self.wrong(format!("versions: {what} rejected: {why}"));
                }
                VersionCallOutcome::NotDone(why.to_string())
            }
            RequestResult::Answered(Err(
                KvError::Unavailable(why) | KvError::SlowDown(why) | KvError::NoRoom(why),
            )) => VersionCallOutcome::NotDone(why),
            RequestResult::Answered(Err(KvError::Unknown(why) | KvError::Damaged(why))) => {
                VersionCallOutcome::Unknown(why)
            }
            RequestResult::NoAnswer(why) => VersionCallOutcome::Unknown(why.to_owned()),
        }
    }

    /// Records that a response associated this ID with this version.
    fn learn(&self, key: u64, id: VersionId, mark: Mark) {
        let mut shared = self.shared.lock();
        let known = *shared.ids.entry(id).or_insert(mark);
        let seen = shared.seen.entry(key).or_default();
        if !seen.contains(&(id, mark)) {
            seen.push((id, mark));
            if seen.len() > KNOWN_VERSIONS {
                seen.remove(0);
            }
        }
        drop(shared);
        if known != mark {
            self.wrong(format!("version {id} of key {key} is {known} and {mark}"));
        }
    }

    fn line(&self, key: u64, version: &Version) -> ObservedVersion {
        let shown = match version.is_delete_marker {
            true => ObservedVersionKind::Marker(version.id),
            false => {
                let mark = version.new.etag.parse().unwrap_or(0);
                self.learn(key, version.id, mark);
                ObservedVersionKind::Object(mark)
            }
        };
        ObservedVersion {
            shown,
            null: version.is_null,
        }
    }

    /// The bytes of a version.
    fn bytes(&self, mark: Mark) -> Bytes {
        let of = self.shared.lock().bytes_of.get(&mark).copied();
        content(of.unwrap_or(mark))
    }

    async fn put(&self, client: u64, node: u64, key: u64) -> bool {
        let mark = self.clients.value();
        self.put_bytes(client, node, key, mark, content(mark)).await
    }

    async fn put_bytes(&self, client: u64, node: u64, key: u64, mark: Mark, bytes: Bytes) -> bool {
        let call = self.begin(client, key, VersionRequest::Put { from: None }, mark);
        let asked = self.ask(node, |kv, bucket| async move {
            let conditions = Conditions::default();
            put_if(
                &kv,
                &bucket,
                name(key),
                bytes,
                &mark.to_string(),
                conditions,
            )
            .await
        });
        let (planned, ended) = asked.await;
        let outcome = self.outcome("a PUT", ended, &[Refusal::StageGone], |written| {
            self.learn(key, written.id, mark);
            VersionResponse::Put {
                null: written.is_null,
            }
        });
        self.end(call, planned, outcome)
    }

    async fn delete(&self, client: u64, node: u64, key: u64) -> bool {
        let mark = self.clients.value();
        let call = self.begin(client, key, VersionRequest::Delete, mark);
        let asked = self.ask(node, |kv, bucket| async move {
            let current = VersionSelector::Current;
            kv.delete(&bucket, name(key), current, Conditions::default())
                .await
        });
        let (planned, ended) = asked.await;
        let outcome = self.outcome("a DELETE", ended, &[], |deleted| {
            if let Some(id) = deleted.marker {
                self.learn(key, id, mark);
            }
            VersionResponse::Deleted {
                marker: deleted.marker.map(|_| deleted.marker_is_null),
            }
        });
        self.end(call, planned, outcome)
    }

    async fn remove(&self, client: u64, node: u64, key: u64, known: (VersionId, Mark)) -> bool {
        let (id, mark) = known;
        let call = self.begin(client, key, VersionRequest::Remove(mark), 0);
        let asked = self.ask(node, |kv, bucket| async move {
            let which = VersionSelector::Id(id);
            kv.delete(&bucket, name(key), which, Conditions::default())
                .await
        });
        let (planned, ended) = asked.await;
        let outcome = self.outcome("a DELETE of a version", ended, &[], |deleted| {
            VersionResponse::Removed {
                existed: deleted.existed,
            }
        });
        self.end(call, planned, outcome)
    }

    async fn look(&self, client: u64, node: u64, key: u64) -> bool {
        let call = self.begin(client, key, VersionRequest::Look, 0);
        let asked = self.ask(node, |kv, bucket| async move {
            let current = VersionSelector::Current;
            let version = kv.head(&bucket, &name(key), &current).await?;
            let bytes = match &version {
                Some(version) if !version.is_delete_marker => read_all(&kv, version, false).await?,
                _ => None,
            };
            Ok((version, bytes))
        });
        let (planned, ended) = asked.await;
        let outcome = self.outcome("a GET", ended, &[], |(version, bytes)| {
            let line = version.map(|version| self.line(key, &version));
            if let (Some(ObservedVersionKind::Object(mark)), Some(bytes)) =
                (line.map(|line| line.shown), bytes)
                && bytes != self.bytes(mark)
            {
                self.wrong(format!("versions, key {key}: wrong bytes under {mark}"));
            }
            VersionResponse::Newest(line)
        });
        self.end(call, planned, outcome)
    }

    async fn look_at(&self, client: u64, node: u64, key: u64, known: (VersionId, Mark)) -> bool {
        let (id, mark) = known;
        let call = self.begin(client, key, VersionRequest::LookAt(mark), 0);
        let asked = self.ask(node, |kv, bucket| async move {
            let which = VersionSelector::Id(id);
            let version = kv.head(&bucket, &name(key), &which).await?;
            let bytes = match &version {
                Some(version) if !version.is_delete_marker => read_all(&kv, version, false).await?,
                _ => None,
            };
            Ok((version, bytes))
        });
        let (planned, ended) = asked.await;
        let outcome = self.outcome("a GET of a version", ended, &[], |(version, bytes)| {
            let there = version.is_some();
            if let Some(version) = version {
                let line = self.line(key, &version);
                let is_other =
                    matches!(line.shown, ObservedVersionKind::Object(other) if other != mark);
                if is_other || bytes.is_some_and(|bytes| bytes != self.bytes(mark)) {
                    self.wrong(format!(
                        "versions, key {key}: {line:?} under the id of {mark}"
                    ));
                }
            }
            VersionResponse::There(there)
        });
        self.end(call, planned, outcome)
    }

    /// A copy onto the same key shares the bytes. A copy to another key is a PUT.
    async fn copy(
        &self,
        client: u64,
        node: u64,
        key: u64,
        known: (VersionId, Mark),
        to: u64,
    ) -> bool {
        let (id, from) = known;
        let mark = self.clients.value();
        let original = {
            let mut shared = self.shared.lock();
            let original = shared.bytes_of.get(&from).copied().unwrap_or(from);
            shared.bytes_of.insert(mark, original);
            original
        };
        if to != key {
            return self
                .put_bytes(client, node, to, mark, content(original))
                .await;
        }
        let asked = VersionRequest::Put { from: Some(from) };
        let call = self.begin(client, key, asked, mark);
        let asked = self.ask(node, |kv, bucket| async move {
            let which = VersionSelector::Id(id);
            let source = kv.head(&bucket, &name(key), &which).await;
            let source = source.map_err(not_started)?;
            let source = source.filter(|version| !version.is_delete_marker);
            let source = source.ok_or(Refusal::NoSuchVersion)?;
            let new = NewVersion {
                etag: mark.to_string(),
                ..source.new.clone()
            };
            let copied = kv.copy_within(&source, &bucket, name(key), new, Conditions::default());
            copied
                .await?
                .ok_or_else(|| KvError::Damaged("a key in two vshards".to_owned()))
        });
        let (planned, ended) = asked.await;
        let gone = [Refusal::NoSuchVersion, Refusal::NoSuchKey];
        let outcome = self.outcome("a copy", ended, &gone, |written| {
            self.learn(key, written.id, mark);
            VersionResponse::Put {
                null: written.is_null,
            }
        });
        self.end(call, planned, outcome)
    }

    /// A listing of versions shows each key as it was at some moment.
    async fn list(&self, client: u64, node: u64) -> bool {
        let calls: Vec<usize> = (0..KEYS)
            .map(|key| self.begin(client, key, VersionRequest::List, 0))
            .collect();
        let asked = self.ask(node, |kv, bucket| async move {
            let request = ListRequest {
                max: 1000,
                versions: true,
                ..ListRequest::default()
            };
            let page = kv.list(&bucket, request).await?;
            let versions = page.items.into_iter().filter_map(|item| match item {
                ListItem::Version(version) => Some(*version),
                ListItem::Prefix(_) => None,
            });
            let versions: Vec<Version> = versions.collect();
            Ok((versions, page.truncated))
        });
        let (planned, ended) = asked.await;
        let versions = match ended {
            RequestResult::Answered(Ok((versions, false))) => versions,
            other => {
                let why = match other {
                    RequestResult::Answered(Err(error)) => error.to_string(),
                    _ => "missing or incomplete response".to_owned(),
                };
                for call in calls {
                    self.end(call, planned, VersionCallOutcome::NotDone(why.clone()));
                }
                return false;
            }
        };
        for (key, call) in (0..KEYS).zip(calls) {
            let of_key: Vec<&Version> = versions
                .iter()
                .filter(|version| version.key == name(key))
                .collect();
            let newest = of_key.iter().position(|version| version.is_latest);
            if newest.unwrap_or(0) != 0 || newest.is_none() != of_key.is_empty() {
                self.wrong(format!("versions, key {key}: the newest is {newest:?}"));
            }
            let lines = of_key.iter().map(|version| self.line(key, version));
            let told = VersionResponse::All(lines.collect());
            self.end(call, planned, VersionCallOutcome::Told(told));
        }
        true
    }

    async fn switch(&self, client: u64, node: u64, to: Versioning) -> bool {
        let mark = self.clients.value();
        let calls: Vec<usize> = (0..KEYS)
            .map(|key| self.begin(client, key, VersionRequest::Switch(to), mark))
            .collect();
        let asked = self
            .clients
            .ask_node(node, REQUEST_TIMEOUT, |kv| async move {
                let change = move |bucket: &mut Bucket| {
                    bucket.versioning = to;
                    bucket.settings = Bytes::from(mark.to_string());
                };
                kv.change_bucket(BUCKET, change).await
            });
        let ended = asked.await;
        let mut fine = true;
        for call in calls {
            let outcome = match &ended {
                RequestResult::Answered(Ok(bucket)) => {
                    self.shared.lock().epochs.insert(mark, bucket.epoch);
                    VersionCallOutcome::Told(VersionResponse::Changed)
                }
                RequestResult::Answered(Err(KvError::Refused(why))) => {
                    self.wrong(format!("versions: a bucket change was rejected: {why}"));
                    VersionCallOutcome::NotDone(why.to_string())
                }
                RequestResult::Answered(Err(
                    KvError::Unavailable(why) | KvError::SlowDown(why) | KvError::NoRoom(why),
                )) => VersionCallOutcome::NotDone(why.clone()),
                RequestResult::Answered(Err(error)) => {
                    VersionCallOutcome::Unknown(error.to_string())
                }
                RequestResult::NoAnswer(why) => VersionCallOutcome::Unknown((*why).to_owned()),
            };
            fine &= self.end(call, 0, outcome);
        }
        fine
    }

    /// Reads everything through one node, after the clients have stopped.
    pub async fn audit(&self, node: u64) -> Result<(), String> {
        let client = 100 + node;
        for key in 0..KEYS {
            if !self.look(client, node, key).await {
                return Err(format!("audit: node {node} cannot read versions"));
            }
        }
        match self.list(client, node).await {
            true => Ok(()),
            false => Err(format!("audit: node {node} cannot list versions")),
        }
    }

    /// Returns the keys whose histories are not linearizable, and the number of keys whose check
    /// did not finish in time.
    pub fn broken(&self) -> (Vec<String>, usize) {
        let shared = self.shared.lock();
        let known = VersionedSpec {
            ids: shared.ids.clone(),
            epochs: shared.epochs.clone(),
        };
        let (mut broken, mut undecided) = (Vec::new(), 0);
        for key in 0..KEYS {
            let of_key = shared.calls.iter().flatten();
            let mut calls: Vec<VersionCall> =
                of_key.filter(|call| call.key == key).cloned().collect();
            calls.sort_by_key(|call| call.called);
            match versioned::check(&known, &calls) {
                OrderSearchResult::Order => {}
                OrderSearchResult::Undecided => undecided += 1,
                OrderSearchResult::NoOrder => {
                    let lines: Vec<String> =
                        calls.iter().map(|call| format!("    {call}")).collect();
                    broken.push(format!(
                        "versions of key {key}: no order of its calls explains the responses\n{}",
                        lines.join("\n")
                    ));
                }
            }
        }
        (broken, undecided)
    }

    /// The number of calls, and of those with an unknown outcome.
    pub fn count(&self) -> (usize, usize) {
        let shared = self.shared.lock();
        let all = shared.calls.iter().flatten();
        let open = all.clone().filter(|call| call.returned == NEVER);
        (all.clone().count(), open.count())
    }
}
