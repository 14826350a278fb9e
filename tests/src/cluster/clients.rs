//! Clients that write, read and list objects through any node, and record the responses.
//!
//! Always true:
//! * a request runs in the scope of the node that it was sent to. If the node crashes, the request
//!   ends with it, and its outcome is unknown;
//! * the outcome is also unknown after ten seconds without a response;
//! * every write has a unique value, which can be recovered from its data.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::{
    Bucket, Check, Conditions, KeyCondition, Kv, KvError, NewVersion, Refusal, TransactChange,
    TransactWrite, VersionSelector,
};

use super::history::{History, ObjectCallRequest, ObjectCallResponse, Value, WriteCondition};
use super::nodes::Nodes;
use super::objects::{CUT_OFF, content, not_started, put_if, put_in_parts, read_all, send};
use super::trace::Trace;
use crate::rng::Rng;

pub const BUCKET: &str = "bucket";
/// Keys from this number up come in pairs, which are written in one transaction.
pub const PAIRS: u64 = 100;
pub const PAIR_COUNT: u64 = 3;
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// State shared by all clients.
#[derive(Clone)]
pub struct Clients {
    pub nodes: Nodes,
    pub history: History,
    pub trace: Trace,
    /// The number of keys.
    pub keys: u64,
    /// Responses that are wrong regardless of the history: wrong data, or unjustified rejections.
    pub wrong: Arc<parking_lot::Mutex<Vec<String>>>,
    next_value: Arc<std::sync::atomic::AtomicU64>,
}

pub(super) enum RequestResult<T> {
    Answered(Result<T, KvError>),
    /// The node crashed, or the request timed out.
    NoAnswer(&'static str),
}

impl Clients {
    pub fn new(nodes: Nodes, trace: Trace, keys: u64) -> Clients {
        Clients {
            nodes,
            history: History::default(),
            trace,
            keys,
            wrong: Arc::default(),
            next_value: Arc::new(1.into()),
        }
    }

    /// Runs one client until `stop`.
    pub async fn client(self, number: u64, mut rng: Rng, stop: Arc<std::sync::atomic::AtomicBool>) {
        let mut node = 1 + rng.below(self.nodes.count());
        while !stop.load(std::sync::atomic::Ordering::Relaxed) {
            clock::sleep(Duration::from_millis(rng.below(120))).await;
            let fine = self.once(number, node, &mut rng).await;
            // Switch to another node after a failure, and occasionally at random.
            if !fine || rng.percent(10) {
                node = 1 + rng.below(self.nodes.count());
            }
        }
    }

    async fn once(&self, client: u64, node: u64, rng: &mut Rng) -> bool {
        let key = rng.below(self.keys);
        match rng.below(100) {
            0..26 => {
                let value = self.value();
                self.put(client, node, key, value, WriteCondition::Always)
                    .await
            }
            26..30 => {
                let value = self.value();
                self.put_in_parts(client, node, key, value).await
            }
            30..40 => {
                let value = self.value();
                self.put(client, node, key, value, WriteCondition::IfAbsent)
                    .await
            }
            40..50 => match self.read(client, node, key).await {
                Some(Some(there)) => {
                    let value = self.value();
                    self.put(client, node, key, value, WriteCondition::IfMatches(there))
                        .await
                }
                other => other.is_some(),
            },
            50..60 => self.delete(client, node, key).await,
            60..65 => self.list(client, node, rng).await,
            65..72 => {
                let pair = PAIRS + 2 * rng.below(PAIR_COUNT);
                let write = self.write_pair(client, node, pair, rng.percent(60));
                let (reader, lists) = (1 + rng.below(self.nodes.count()), rng.percent(50));
                self.read_pair_during(write, client, reader, pair, lists)
                    .await
            }
            72..76 => {
                let key = PAIRS + rng.below(2 * PAIR_COUNT);
                self.read(client, node, key).await.is_some()
            }
            76..80 => self.read_slowly(client, node, key).await.is_some(),
            _ => self.read(client, node, key).await.is_some(),
        }
    }

    /// A new value.
    pub(super) fn value(&self) -> Value {
        let next = &self.next_value;
        next.fetch_add(1, std::sync::atomic::Ordering::Relaxed)
    }

    pub(super) fn name(key: u64) -> Bytes {
        match key.checked_sub(PAIRS) {
            None => Bytes::from(format!("key-{key}")),
            Some(of_pair) => Bytes::from(format!("pair-{}-{}", of_pair / 2, of_pair % 2)),
        }
    }

    /// Writes both keys of a pair in one transaction, usually across two groups. If `checked`, both
    /// must still have the value that was read from the first.
    async fn write_pair(&self, client: u64, node: u64, pair: u64, checked: bool) -> bool {
        let there = match checked {
            true => match self.read(client, node, pair).await {
                Some(there) => there,
                None => return false,
            },
            false => None,
        };
        let value = self.value();
        let only = match (checked, there) {
            (false, _) => WriteCondition::Always,
            (true, None) => WriteCondition::IfAbsent,
            (true, Some(there)) => WriteCondition::IfMatches(there),
        };
        let what = ObjectCallRequest::Put(value, only);
        let opens = [0, 1].map(|of_pair| self.history.begin(client, pair + of_pair, what));
        let ended = self.ask(node, |kv, bucket| async move {
            let names = [0, 1].map(|of_pair| Self::name(pair + of_pair));
            let must = match only {
                WriteCondition::Always => None,
                WriteCondition::IfAbsent => Some(KeyCondition::BeAbsent),
                WriteCondition::IfMatches(value) => Some(KeyCondition::HaveEtag(value.to_string())),
            };
            let checks = must.into_iter().flat_map(|must| {
                names.clone().map(|key| Check {
                    bucket: bucket.clone(),
                    key,
                    must: must.clone(),
                })
            });
            let (bytes, always) = (content(value), Conditions::default());
            let mut writes = Vec::new();
            for key in names.clone() {
                let sent = send(&kv, &bucket, &key, bytes.clone(), &always, false).await?;
                let new = NewVersion {
                    etag: value.to_string(),
                    size: bytes.len() as u64,
                    ..NewVersion::default()
                };
                writes.push(TransactWrite {
                    bucket: bucket.clone(),
                    key,
                    change: TransactChange::Put(new, sent),
                });
            }
            kv.transact(checks.collect(), writes).await.map(drop)
        });
        let (said, fine) = match ended.await {
            RequestResult::Answered(Ok(())) => {
                opens
                    .into_iter()
                    .for_each(|open| self.history.end(open, ObjectCallResponse::Done));
                ("done".to_owned(), true)
            }
            RequestResult::Answered(Err(KvError::Refused(Refusal::CheckFailed(number))))
                if checked =>
            {
                // Nothing is known about the other key.
                for (at, open) in (0..).zip(opens) {
                    match at == number {
                        true => self.history.end(open, ObjectCallResponse::Refused),
                        false => self.history.never_happened(open),
                    }
                }
                (format!("check {number} failed"), true)
            }
            // The gateway was paused for so long that a stage was abandoned.
            RequestResult::Answered(Err(KvError::Refused(Refusal::StageGone))) => {
                opens
                    .into_iter()
                    .for_each(|open| self.history.never_happened(open));
                ("not done: a stage is gone".to_owned(), false)
            }
            RequestResult::Answered(Err(
                KvError::Unavailable(why) | KvError::SlowDown(why) | KvError::NoRoom(why),
            )) => {
                opens
                    .into_iter()
                    .for_each(|open| self.history.never_happened(open));
                (format!("not done: {why}"), false)
            }
            RequestResult::Answered(Err(KvError::Refused(why))) => {
                opens
                    .into_iter()
                    .for_each(|open| self.history.never_happened(open));
                let what = format!("client {client} at node {node}: pair {pair} rejected: {why}");
                self.wrong.lock().push(what.clone());
                (what, false)
            }
            RequestResult::Answered(Err(KvError::Unknown(why) | KvError::Damaged(why))) => {
                opens
                    .into_iter()
                    .for_each(|open| self.history.end(open, ObjectCallResponse::Nothing));
                (format!("unknown: {why}"), false)
            }
            RequestResult::NoAnswer(why) => {
                opens
                    .into_iter()
                    .for_each(|open| self.history.end(open, ObjectCallResponse::Nothing));
                (format!("unknown: {why}"), false)
            }
        };
        self.trace.say(format!(
            "client {client} at node {node}: pair {pair} {what:?}: {said}"
        ));
        fine
    }

    /// Every key that clients use.
    pub fn all_keys(&self) -> Vec<u64> {
        (0..self.keys)
            .chain(PAIRS..PAIRS + 2 * PAIR_COUNT)
            .collect()
    }

    pub(super) async fn ask<T, F: Future<Output = Result<T, KvError>>>(
        &self,
        node: u64,
        request: impl FnOnce(Kv, Bucket) -> F,
    ) -> RequestResult<T> {
        self.ask_of(node, BUCKET, REQUEST_TIMEOUT, request).await
    }

    /// Sends a request about a bucket to a node.
    pub(super) async fn ask_of<T, F: Future<Output = Result<T, KvError>>>(
        &self,
        node: u64,
        bucket: &str,
        timeout: Duration,
        request: impl FnOnce(Kv, Bucket) -> F,
    ) -> RequestResult<T> {
        let request = |kv: Kv| async move {
            let bucket = kv.bucket(bucket).await.map_err(not_started)?;
            let bucket = bucket.ok_or(KvError::Refused(Refusal::NoSuchBucket))?;
            request(kv, bucket).await
        };
        self.ask_node(node, timeout, request).await
    }

    /// Sends a request to a node.
    pub(super) async fn ask_node<T, F: Future<Output = Result<T, KvError>>>(
        &self,
        node: u64,
        timeout: Duration,
        request: impl FnOnce(Kv) -> F,
    ) -> RequestResult<T> {
        let Some((kv, scope)) = self.nodes.access(node) else {
            return RequestResult::Answered(Err(KvError::Unavailable("not running".to_owned())));
        };
        let work = scope.enter(request(kv));
        match clock::timeout(timeout, work).await {
            Ok(Ok(answer)) => RequestResult::Answered(answer),
            Ok(Err(_)) => RequestResult::NoAnswer("the node died"),
            Err(_) => RequestResult::NoAnswer("no response"),
        }
    }

    async fn put(
        &self,
        client: u64,
        node: u64,
        key: u64,
        value: Value,
        only: WriteCondition,
    ) -> bool {
        let what = ObjectCallRequest::Put(value, only);
        let open = self.history.begin(client, key, what);
        let conditions = match only {
            WriteCondition::Always => Conditions::default(),
            WriteCondition::IfAbsent => Conditions {
                if_none_match: Some(vec!["*".to_owned()]),
                ..Conditions::default()
            },
            WriteCondition::IfMatches(value) => Conditions {
                if_match: Some(vec![value.to_string()]),
                ..Conditions::default()
            },
        };
        let ended = self.ask(node, |kv, bucket| async move {
            let etag = value.to_string();
            let name = Self::name(key);
            let put = put_if(&kv, &bucket, name, content(value), &etag, conditions);
            put.await.map(drop)
        });
        let ended = ended.await;
        let refusable = only != WriteCondition::Always;
        self.written(client, node, key, what, open, ended, refusable)
    }

    async fn put_in_parts(&self, client: u64, node: u64, key: u64, value: Value) -> bool {
        let what = ObjectCallRequest::Put(value, WriteCondition::Always);
        let open = self.history.begin(client, key, what);
        let ended = self.ask(node, |kv, bucket| async move {
            let etag = value.to_string();
            put_in_parts(&kv, &bucket, Self::name(key), content(value), &etag).await
        });
        let ended = ended.await;
        self.written(client, node, key, what, open, ended, false)
    }

    async fn delete(&self, client: u64, node: u64, key: u64) -> bool {
        let open = self.history.begin(client, key, ObjectCallRequest::Delete);
        let ended = self.ask(node, |kv, bucket| async move {
            let current = VersionSelector::Current;
            kv.delete(&bucket, Self::name(key), current, Conditions::default())
                .await
                .map(drop)
        });
        let ended = ended.await;
        self.written(
            client,
            node,
            key,
            ObjectCallRequest::Delete,
            open,
            ended,
            false,
        )
    }

    #[allow(clippy::too_many_arguments, reason = "a call and its outcome")]
    fn written(
        &self,
        client: u64,
        node: u64,
        key: u64,
        what: ObjectCallRequest,
        open: super::history::OpenCall,
        ended: RequestResult<()>,
        refusable: bool,
    ) -> bool {
        let (said, fine) = match ended {
            RequestResult::Answered(Ok(())) => {
                self.history.end(open, ObjectCallResponse::Done);
                ("done".to_owned(), true)
            }
            RequestResult::Answered(Err(KvError::Refused(
                Refusal::PreconditionFailed | Refusal::NoSuchKey,
            ))) if refusable => {
                self.history.end(open, ObjectCallResponse::Refused);
                ("rejected".to_owned(), true)
            }
            // The gateway was paused for so long that the stage was abandoned.
            RequestResult::Answered(Err(KvError::Refused(Refusal::StageGone))) => {
                self.history.never_happened(open);
                ("not done: its stage is gone".to_owned(), false)
            }
            RequestResult::Answered(Err(KvError::Refused(why))) => {
                self.history.never_happened(open);
                let what =
                    format!("client {client} at node {node}, key {key}: {what:?} rejected: {why}");
                self.wrong.lock().push(what.clone());
                (what, false)
            }
            RequestResult::Answered(Err(
                KvError::Unavailable(why) | KvError::SlowDown(why) | KvError::NoRoom(why),
            )) => {
                self.history.never_happened(open);
                (format!("not done: {why}"), false)
            }
            RequestResult::Answered(Err(KvError::Unknown(why) | KvError::Damaged(why))) => {
                self.history.end(open, ObjectCallResponse::Nothing);
                (format!("unknown: {why}"), false)
            }
            RequestResult::NoAnswer(why) => {
                self.history.end(open, ObjectCallResponse::Nothing);
                (format!("unknown: {why}"), false)
            }
        };
        self.trace.say(format!(
            "client {client} at node {node}: key {key} {what:?}: {said}"
        ));
        fine
    }

    /// Returns the value that was read, or `None` if there was no response.
    pub async fn read(&self, client: u64, node: u64, key: u64) -> Option<Option<Value>> {
        self.read_at(client, node, key, false).await
    }

    async fn read_slowly(&self, client: u64, node: u64, key: u64) -> Option<Option<Value>> {
        self.read_at(client, node, key, true).await
    }

    async fn read_at(
        &self,
        client: u64,
        node: u64,
        key: u64,
        slowly: bool,
    ) -> Option<Option<Value>> {
        let open = self.history.begin(client, key, ObjectCallRequest::Read);
        let ended = self.ask(node, |kv, bucket| async move {
            let current = VersionSelector::Current;
            let Some(version) = kv.head(&bucket, &Self::name(key), &current).await? else {
                return Ok(None);
            };
            // If it was overwritten since the lookup, its ETag still counts.
            let bytes = read_all(&kv, &version, slowly).await?;
            Ok(Some((version.new.etag, bytes)))
        });
        let found = match ended.await {
            RequestResult::Answered(Ok(found)) => found,
            RequestResult::Answered(Err(KvError::Refused(why))) => {
                let what = format!(
                    "client {client} at node {node}, key {key}: a read was rejected: {why}"
                );
                self.wrong.lock().push(what);
                return None;
            }
            // A damaged replica returns an explicit error for corrupt rows until they are repaired.
            RequestResult::Answered(Err(KvError::Damaged(why)))
                if self.nodes.may_report_damage(node) =>
            {
                self.trace.say(format!(
                    "client {client} at node {node}: key {key} Read: damaged: {why}"
                ));
                return None;
            }
            // On a nearly full disk, freed data is released quickly, so a read that starts late is
            // cut off.
            RequestResult::Answered(Err(KvError::Damaged(why)))
                if why.starts_with(CUT_OFF) && self.nodes.any_full() =>
            {
                self.trace.say(format!(
                    "client {client} at node {node}: key {key} Read: {why}"
                ));
                return None;
            }
            RequestResult::Answered(Err(KvError::Damaged(why))) => {
                let what = format!("client {client} at node {node}, key {key}: damaged: {why}");
                self.wrong.lock().push(what);
                return None;
            }
            RequestResult::Answered(Err(error)) => {
                self.trace.say(format!(
                    "client {client} at node {node}: key {key} Read: {error}"
                ));
                return None;
            }
            RequestResult::NoAnswer(why) => {
                self.trace.say(format!(
                    "client {client} at node {node}: key {key} Read: {why}"
                ));
                return None;
            }
        };
        let found = found.map(|(etag, bytes)| {
            let value = etag.parse::<Value>().unwrap_or(0);
            if bytes.is_some_and(|bytes| bytes != content(value)) {
                let what =
                    format!("client {client} at node {node}, key {key}: wrong bytes under {etag}");
                self.wrong.lock().push(what);
            }
            value
        });
        self.history.end(open, ObjectCallResponse::Found(found));
        self.trace.say(format!(
            "client {client} at node {node}: key {key} Read: {found:?}"
        ));
        Some(found)
    }
}
