//! Clients that create and change buckets and delete them when empty, while others write to them
//! and leave uploads open.
//!
//! Always true: a bucket's settings record which bucket of that name it is (the *incarnation*) and
//! its last change, so a client knows which bucket and settings it saw.
//!
//! Elsewhere: the invariants (`invariants::bucket_incarnations`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_cluster::kv::{
    Bucket, Conditions, CreateBucket, CreateBucketError, KvError, Refusal, VersionSelector,
    Versioning,
};
use parking_lot::Mutex;

use super::clients::{Clients, REQUEST_TIMEOUT, RequestResult};
use super::history::{NEVER, Value};
use super::objects::{content, leave_upload, put_if, put_in_parts, read_all};
use super::trace::{now, seconds};
use crate::client::TENANT;
use crate::invariants::bucket_incarnations;
use crate::invariants::order::OrderSearchResult;
use crate::rng::Rng;

/// Few names, so that clients contend.
const NAMES: u64 = 2;
/// Keys per bucket. They are spread over more than one group.
pub const KEYS: u64 = 3;
/// The number of clients.
pub const COUNT: u64 = 2;

/// Identifies one of the buckets that have had a name. It is written to the settings at creation.
pub type Incarnation = Value;

/// A request for one bucket name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BucketRequest {
    Create,
    Drop,
    Change,
    Find,
    Put(u64),
    Delete(u64),
    Read(u64),
}

/// A response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BucketResponse {
    /// No response, or "outcome unknown".
    Nothing,
    Done,
    NoBucket,
    NotEmpty,
    Exists(Incarnation),
    /// The bucket, and the last change of its settings.
    Facts(Incarnation, Value),
    /// The object under the key.
    Found(Option<Value>),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BucketCall {
    pub client: u64,
    pub name: u64,
    pub asked: BucketRequest,
    /// Identifies the value that the call writes.
    pub mark: Value,
    /// The bucket that the client had looked up.
    pub incarnation: Option<Incarnation>,
    pub called: u64,
    /// `NEVER`: the outcome is unknown.
    pub returned: u64,
    pub told: BucketResponse,
}

impl std::fmt::Display for BucketCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let until = match self.returned {
            NEVER => "?".to_owned(),
            at => seconds(at),
        };
        let (client, name, from) = (self.client, self.name, seconds(self.called));
        write!(
            f,
            "{from:>11} to {until:>11}  client {client}, bucket {name}: {:?} {} (life {:?}) -> {:?}",
            self.asked, self.mark, self.incarnation, self.told
        )
    }
}

#[derive(Clone)]
pub struct Buckets {
    clients: Clients,
    calls: Arc<Mutex<Vec<Option<BucketCall>>>>,
}

fn name_of(name: u64) -> String {
    format!("bucket-{name}")
}

fn key_of(key: u64) -> Bytes {
    Bytes::from(format!("key-{key}"))
}

/// Parses a bucket's incarnation and last change from its settings.
fn facts(bucket: &Bucket) -> (Incarnation, Value) {
    let text = std::str::from_utf8(&bucket.settings).unwrap_or_default();
    let (incarnation, change) = text.split_once('.').unwrap_or_default();
    (
        incarnation.parse().unwrap_or(0),
        change.parse().unwrap_or(0),
    )
}

impl Buckets {
    pub fn new(clients: Clients) -> Buckets {
        Buckets {
            clients,
            calls: Arc::default(),
        }
    }

    /// Runs one client until `stop`.
    pub async fn client(self, number: u64, mut rng: Rng, stop: Arc<AtomicBool>) {
        let count = self.clients.nodes.count();
        let mut node = 1 + rng.below(count);
        while !stop.load(Ordering::Relaxed) {
            clock::sleep(Duration::from_millis(20 + rng.below(250))).await;
            let (name, key) = (rng.below(NAMES), rng.below(KEYS));
            let asked = match rng.below(100) {
                0..16 => BucketRequest::Create,
                16..34 => BucketRequest::Drop,
                34..40 => BucketRequest::Change,
                40..46 => BucketRequest::Find,
                46..64 => BucketRequest::Put(key),
                64..86 => BucketRequest::Delete(key),
                _ => BucketRequest::Read(key),
            };
            let fine = self.call(number, node, name, asked).await;
            if !fine || rng.percent(15) {
                node = 1 + rng.below(count);
            }
        }
    }

    /// Sends a call and records the outcome. Returns whether it got a response.
    async fn call(&self, client: u64, node: u64, name: u64, asked: BucketRequest) -> bool {
        let mark = self.clients.value();
        let call = BucketCall {
            client,
            name,
            asked,
            mark,
            incarnation: None,
            called: now(),
            returned: NEVER,
            told: BucketResponse::Nothing,
        };
        let at = {
            let mut calls = self.calls.lock();
            calls.push(Some(call));
            calls.len() - 1
        };
        let (incarnation, ended) = self.ask(node, name, asked, mark).await;
        let mut call = BucketCall {
            incarnation,
            ..call
        };
        let refused = |why: &Refusal| match (asked, why) {
            (BucketRequest::Create | BucketRequest::Find, _) => None,
            (_, Refusal::NoSuchBucket) => Some(BucketResponse::NoBucket),
            // No other client ends this upload, so it was removed with its bucket.
            (BucketRequest::Put(_), Refusal::NoSuchUpload) => Some(BucketResponse::NoBucket),
            (BucketRequest::Drop, Refusal::BucketNotEmpty) => Some(BucketResponse::NotEmpty),
            _ => None,
        };
        let mut happened = true;
        let said = match ended {
            RequestResult::Answered(Ok(told)) => {
                call.told = told;
                String::new()
            }
            RequestResult::Answered(Err(KvError::Refused(Refusal::StageGone))) => {
                happened = false;
                "its stage is gone".to_owned()
            }
            RequestResult::Answered(Err(KvError::Refused(why))) => {
                match refused(&why) {
                    Some(told) => call.told = told,
                    None => {
                        happened = false;
                        self.wrong(format!("{call}: rejected: {why}"));
                    }
                }
                String::new()
            }
            RequestResult::Answered(Err(KvError::Unavailable(why) | KvError::NoRoom(why))) => {
                happened = false;
                why
            }
            // A damaged replica returns an explicit error for corrupt rows until they are repaired.
            RequestResult::Answered(Err(KvError::Damaged(why)))
                if matches!(asked, BucketRequest::Read(_) | BucketRequest::Find)
                    && !self.clients.nodes.may_report_damage(node) =>
            {
                self.wrong(format!("{call}: damaged: {why}"));
                why
            }
            RequestResult::Answered(Err(error)) => error.to_string(),
            RequestResult::NoAnswer(why) => why.to_owned(),
        };
        let fine = call.told != BucketResponse::Nothing;
        if fine {
            call.returned = now();
        }
        self.calls.lock()[at] = happened.then_some(call);
        let node = format!("at node {node}");
        self.clients.trace.say(match happened {
            true => format!("{call} {node} {said}"),
            false => format!("{call} {node} not done: {said}"),
        });
        fine
    }

    fn wrong(&self, what: String) {
        self.clients.wrong.lock().push(what);
    }

    /// Also returns the incarnation that was looked up.
    async fn ask(
        &self,
        node: u64,
        name: u64,
        asked: BucketRequest,
        mark: Value,
    ) -> (Option<Incarnation>, RequestResult<BucketResponse>) {
        let incarnation = Arc::new(Mutex::new(None));
        let (looked_up, clients) = (incarnation.clone(), self.clients.clone());
        let ended = match asked {
            BucketRequest::Create => {
                let made = clients.ask_node(node, REQUEST_TIMEOUT, |kv| async move {
                    let create = CreateBucket {
                        name: name_of(name),
                        tenant: TENANT,
                        owner: "owner".to_owned(),
                        versioning: Versioning::Off,
                        lock: false,
                        settings: Bytes::from(format!("{mark}.0")),
                    };
                    match kv.create_bucket(create).await {
                        Ok(_) => Ok(BucketResponse::Done),
                        Err(CreateBucketError::Exists(bucket)) => {
                            Ok(BucketResponse::Exists(facts(&bucket).0))
                        }
                        Err(CreateBucketError::Kv(error)) => Err(error),
                    }
                });
                made.await
            }
            BucketRequest::Drop => {
                let dropped = clients.ask_node(node, REQUEST_TIMEOUT, |kv| async move {
                    kv.delete_bucket(&name_of(name))
                        .await
                        .map(|()| BucketResponse::Done)
                });
                dropped.await
            }
            BucketRequest::Change => {
                let changed = clients.ask_node(node, REQUEST_TIMEOUT, |kv| async move {
                    let change = move |bucket: &mut Bucket| {
                        let incarnation = facts(bucket).0;
                        bucket.settings = Bytes::from(format!("{incarnation}.{mark}"));
                    };
                    let changed = kv.change_bucket(&name_of(name), change).await?;
                    *looked_up.lock() = Some(facts(&changed).0);
                    Ok(BucketResponse::Done)
                });
                changed.await
            }
            BucketRequest::Find => {
                let found = clients.ask_node(node, REQUEST_TIMEOUT, |kv| async move {
                    let found = kv.bucket(&name_of(name)).await?;
                    Ok(found.map_or(BucketResponse::NoBucket, |bucket| {
                        let (incarnation, change) = facts(&bucket);
                        BucketResponse::Facts(incarnation, change)
                    }))
                });
                found.await
            }
            BucketRequest::Put(key) => {
                let bucket = name_of(name);
                let put = clients.ask_of(node, &bucket, REQUEST_TIMEOUT, |kv, bucket| async move {
                    *looked_up.lock() = Some(facts(&bucket).0);
                    let (key, bytes, etag) = (key_of(key), content(mark), mark.to_string());
                    match mark % 4 {
                        0 => put_in_parts(&kv, &bucket, key, bytes, &etag).await?,
                        left => {
                            // An open upload does not block deletion of the bucket.
                            if left == 1 {
                                leave_upload(&kv, &bucket, key.clone(), bytes.clone()).await?;
                            }
                            let any = Conditions::default();
                            put_if(&kv, &bucket, key, bytes, &etag, any).await?;
                        }
                    }
                    Ok(BucketResponse::Done)
                });
                put.await
            }
            BucketRequest::Delete(key) => {
                let bucket = name_of(name);
                let deleted =
                    clients.ask_of(node, &bucket, REQUEST_TIMEOUT, |kv, bucket| async move {
                        *looked_up.lock() = Some(facts(&bucket).0);
                        let (any, current) = (Conditions::default(), VersionSelector::Current);
                        kv.delete(&bucket, key_of(key), current, any).await?;
                        Ok(BucketResponse::Done)
                    });
                deleted.await
            }
            BucketRequest::Read(key) => {
                let bucket = name_of(name);
                let wrong = self.clients.wrong.clone();
                let read =
                    clients.ask_of(node, &bucket, REQUEST_TIMEOUT, |kv, bucket| async move {
                        *looked_up.lock() = Some(facts(&bucket).0);
                        let current = VersionSelector::Current;
                        let Some(version) = kv.head(&bucket, &key_of(key), &current).await? else {
                            return Ok(BucketResponse::Found(None));
                        };
                        let value = version.new.etag.parse().unwrap_or(0);
                        let bytes = read_all(&kv, &version, false).await?;
                        if bytes.is_some_and(|bytes| bytes != content(value)) {
                            let what =
                                format!("bucket {name}, key {key}: wrong bytes under {value}");
                            wrong.lock().push(what);
                        }
                        Ok(BucketResponse::Found(Some(value)))
                    });
                read.await
            }
        };
        let incarnation = *incarnation.lock();
        (incarnation, ended)
    }

    /// Reads everything through one node, after the clients have stopped.
    pub async fn audit(&self, node: u64) -> Result<(), String> {
        for name in 0..NAMES {
            let looks = (0..KEYS)
                .map(BucketRequest::Read)
                .chain([BucketRequest::Find]);
            for asked in looks {
                if !self.call(100 + node, node, name, asked).await {
                    return Err(format!("audit: node {node} does not respond to {asked:?}"));
                }
            }
        }
        Ok(())
    }

    pub fn names(&self) -> Vec<String> {
        (0..NAMES).map(name_of).collect()
    }

    /// Returns the bucket names whose histories are not linearizable, and the number of names whose
    /// check did not finish in time.
    pub fn broken(&self) -> (Vec<String>, usize) {
        let (mut broken, mut undecided) = (Vec::new(), 0);
        for name in 0..NAMES {
            let calls = self.calls.lock();
            let of_name = calls.iter().flatten().filter(|call| call.name == name);
            let mut of_name: Vec<BucketCall> = of_name.copied().collect();
            drop(calls);
            of_name.sort_by_key(|call| call.called);
            match bucket_incarnations::check(&of_name) {
                OrderSearchResult::Order => {}
                OrderSearchResult::Undecided => undecided += 1,
                OrderSearchResult::NoOrder => {
                    let lines: Vec<String> =
                        of_name.iter().map(|call| format!("    {call}")).collect();
                    broken.push(format!(
                        "bucket {name}: no order of its calls explains the responses\n{}",
                        lines.join("\n")
                    ));
                }
            }
        }
        (broken, undecided)
    }

    /// The number of calls, and of those with an unknown outcome.
    pub fn count(&self) -> (usize, usize) {
        let calls = self.calls.lock();
        let all = calls.iter().flatten();
        let open = all.clone().filter(|call| call.returned == NEVER);
        (all.clone().count(), open.count())
    }
}
