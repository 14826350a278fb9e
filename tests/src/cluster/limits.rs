//! Clients of buckets that are always at or near their quota, while the bucket and tenant quotas
//! change.
//!
//! Always true:
//! * every object has its own key and is written once, so the calls alone give lower and upper
//!   bounds on usage;
//! * sizes and limits are whole units, so the last free capacity fits exactly one more object, and
//!   one too many exceeds the limit;
//! * calls arrive in bursts through all nodes, because a limit can only be exceeded when they
//!   compete for the last capacity;
//! * a call without a response leaves the usage uncertain, so the next burst usually goes to a new
//!   bucket of a new tenant.
//!
//! Elsewhere: the invariants (`invariants::limits`).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::ids::{BucketId, VShard};
use minikv_cluster::kv::{
    AccountId, Bucket, Conditions, CreateBucket, CreateBucketError, Kv, KvError, Limit,
    QuotaAmount, Refusal, VersionSelector, Versioning,
};
use parking_lot::Mutex;

use super::clients::{Clients, REQUEST_TIMEOUT, RequestResult};
use super::history::{NEVER, Value};
use super::nodes::DATA_GROUPS;
use super::objects::put_bytes;
use super::trace::{now, seconds};
use crate::invariants::limits;
use crate::rng::Rng;

/// The size of most objects. The others are a multiple of it.
const UNIT: u64 = 1 << 10;
/// Objects of this size are written under a stage with any inline limit. An open stage reserves quota.
const LARGE: u64 = 9 * UNIT;
/// The number of objects initially written to a new bucket, all of which fit.
const FIRST_OBJECTS: u64 = 4;
const GROUPS: u64 = DATA_GROUPS as u64;
/// The maximum pause between two bursts.
const PAUSE_MS: u64 = 1_000;
/// The calls of a burst begin within this time.
const BURST_MS: u64 = 30;

/// The owner of a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LimitOwner {
    Bucket,
    Tenant,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LimitRequest {
    /// A new object of this size, under its value.
    Put(Value, u64),
    Delete(Value),
    SetLimit(LimitOwner, Limit),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LimitResponse {
    /// No response, or one that leaves the outcome unknown.
    Nothing,
    /// It definitely did not happen, for a reason other than the limit.
    NotDone,
    Done,
    /// QuotaExceeded.
    Full,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitCall {
    pub asked: LimitRequest,
    pub called: u64,
    /// `NEVER`: the outcome is unknown.
    pub returned: u64,
    pub told: LimitResponse,
}

impl std::fmt::Display for LimitCall {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let until = match self.returned {
            NEVER => "?".to_owned(),
            at => seconds(at),
        };
        let (from, asked, told) = (seconds(self.called), self.asked, self.told);
        write!(f, "{from:>11} to {until:>11}  {asked:?} -> {told:?}")
    }
}

#[derive(Clone)]
pub struct Limits {
    clients: Clients,
    /// The calls for each bucket, by its number.
    calls: Arc<Mutex<Vec<Vec<LimitCall>>>>,
}

/// A client's view of its bucket.
struct LimitedBucket {
    bucket: usize,
    id: BucketId,
    /// The owner whose limit usually changes.
    whose: LimitOwner,
    /// Objects that may be stored, with their sizes.
    stored: Vec<(Value, u64)>,
    /// Some call got no response.
    is_unsure: bool,
}

/// Calls that are made sequentially.
type RequestSequence = Vec<LimitRequest>;

impl LimitedBucket {
    /// The data group that stores the object with this value.
    fn group_of(&self, value: Value) -> u64 {
        u64::from(VShard::of(self.id, &key_of(value)).0) % GROUPS
    }

    /// Picks up to `count` objects from the selected groups.
    fn some(&self, count: u64, is_meant: impl Fn(u64) -> bool, rng: &mut Rng) -> Vec<(Value, u64)> {
        let stored = self.stored.iter().copied();
        let mut left: Vec<_> = stored
            .filter(|(value, _)| is_meant(self.group_of(*value)))
            .collect();
        let count = count.min(left.len() as u64);
        let mut take = || left.swap_remove(rng.below(left.len() as u64) as usize);
        (0..count).map(|_| take()).collect()
    }
}

/// The name of a bucket and of its tenant.
fn name_of(bucket: usize) -> String {
    format!("limited-{bucket}")
}

fn key_of(value: Value) -> Bytes {
    Bytes::from(format!("limited-{value}"))
}

impl Limits {
    pub fn new(clients: Clients) -> Limits {
        Limits {
            clients,
            calls: Arc::default(),
        }
    }

    /// A limit needs the newest cluster version.
    pub async fn prepare(&self) -> Result<(), String> {
        self.clients.nodes.upgrade().await
    }

    /// Runs until `stop`.
    pub async fn client(self, mut rng: Rng, stop: Arc<AtomicBool>) {
        let mut known = None;
        while !stop.load(Ordering::Relaxed) {
            clock::sleep(Duration::from_millis(rng.below(PAUSE_MS))).await;
            let node = 1 + rng.below(self.clients.nodes.count());
            let is_over = |known: &LimitedBucket| known.is_unsure && rng.percent(80);
            if known.as_ref().is_none_or(is_over) {
                known = self.new_bucket(node, &mut rng).await;
            }
            if let Some(known) = &mut known {
                self.burst(known, &mut rng).await;
            }
        }
    }

    /// Creates a bucket with a limit.
    async fn new_bucket(&self, node: u64, rng: &mut Rng) -> Option<LimitedBucket> {
        let bucket = {
            let mut calls = self.calls.lock();
            calls.push(Vec::new());
            calls.len() - 1
        };
        let made = self
            .clients
            .ask_node(node, REQUEST_TIMEOUT, |kv| async move {
                let create = CreateBucket {
                    name: name_of(bucket),
                    tenant: kv.ensure_tenant(&name_of(bucket)).await?,
                    owner: "owner".to_owned(),
                    versioning: Versioning::Off,
                    lock: false,
                    settings: Bytes::new(),
                };
                match kv.create_bucket(create).await {
                    Ok(bucket) => Ok(bucket.id),
                    Err(CreateBucketError::Exists(bucket)) => Ok(bucket.id),
                    Err(CreateBucketError::Kv(error)) => Err(error),
                }
            });
        let RequestResult::Answered(Ok(id)) = made.await else {
            return None;
        };
        let known = LimitedBucket {
            bucket,
            id,
            whose: match rng.percent(70) {
                true => LimitOwner::Bucket,
                false => LimitOwner::Tenant,
            },
            stored: Vec::new(),
            is_unsure: false,
        };
        let limit = self.new_limit(&known, known.whose, FIRST_OBJECTS as i64, rng);
        let told = self.call(node, bucket, limit).await;
        (told == LimitResponse::Done).then_some(known)
    }

    /// Sends concurrent calls through all nodes.
    async fn burst(&self, known: &mut LimitedBucket, rng: &mut Rng) {
        let lines = if known.stored.is_empty() {
            vec![(0..FIRST_OBJECTS).map(|_| self.object(UNIT)).collect()]
        } else if rng.percent(60) {
            self.moves(known, rng).await
        } else {
            self.races(known, rng)
        };
        let lines = lines.into_iter().map(|line| {
            let node = 1 + rng.below(self.clients.nodes.count());
            let later = Duration::from_millis(rng.below(BURST_MS));
            let bucket = known.bucket;
            async move {
                clock::sleep(later).await;
                let mut told = Vec::new();
                for asked in line {
                    told.push((asked, self.call(node, bucket, asked).await));
                    if !matches!(told[..], [.., (_, LimitResponse::Done)]) {
                        break;
                    }
                }
                told
            }
        });
        let lines: Vec<_> = lines.collect();
        for (asked, told) in join_all(lines).await.concat() {
            known.is_unsure |= told == LimitResponse::Nothing;
            match (asked, told) {
                // Its stage may reserve quota for a while.
                (LimitRequest::Put(_, LARGE..), LimitResponse::NotDone) => known.is_unsure = true,
                (LimitRequest::Put(value, size), LimitResponse::Done | LimitResponse::Nothing) => {
                    known.stored.push((value, size));
                }
                (LimitRequest::Delete(value), LimitResponse::Done) => {
                    known.stored.retain(|(stored, _)| *stored != value);
                }
                _ => {}
            }
        }
    }

    /// Objects move from one group to another while writes wait for quota in the first. The limit
    /// is set so that exactly these objects fit at all times, so counting an object twice causes a
    /// write to be rejected.
    async fn moves(&self, known: &LimitedBucket, rng: &mut Rng) -> Vec<RequestSequence> {
        let (more, from) = (1 + rng.below(2), rng.below(GROUPS));
        let node = 1 + rng.below(self.clients.nodes.count());
        let limit = self.new_limit(known, known.whose, more as i64, rng);
        self.call(node, known.bucket, limit).await;
        let object_in = |is_meant: &dyn Fn(u64) -> bool, size| loop {
            let value = self.clients.value();
            if is_meant(known.group_of(value)) {
                return LimitRequest::Put(value, size);
            }
        };
        let (first, other) = (|group: u64| group == from, |group: u64| group != from);
        let writes = (0..more).map(|_| vec![object_in(&first, UNIT)]);
        let moved = known.some(1 + rng.below(2), first, rng).into_iter();
        let moved =
            moved.map(|(value, size)| vec![LimitRequest::Delete(value), object_in(&other, size)]);
        writes.chain(moved).collect()
    }

    /// Writes and deletes compete, while a limit may change, perhaps to less than what is stored.
    fn races(&self, known: &LimitedBucket, rng: &mut Rng) -> Vec<RequestSequence> {
        let mut lines = Vec::new();
        if rng.percent(60) {
            let whose = match rng.percent(80) {
                true => known.whose,
                false => LimitOwner::Tenant,
            };
            let more = rng.below(7) as i64 - 3;
            lines.push(vec![self.new_limit(known, whose, more, rng)]);
        }
        for _ in 0..1 + rng.below(5) {
            let units = match rng.below(100) {
                0..10 => LARGE / UNIT + rng.below(10),
                10..30 => 2 + rng.below(3),
                _ => 1,
            };
            lines.push(vec![self.object(units * UNIT)]);
        }
        let deleted = known.some(rng.below(4), |_| true, rng).into_iter();
        lines.extend(deleted.map(|(value, _)| vec![LimitRequest::Delete(value)]));
        lines
    }

    fn object(&self, size: u64) -> LimitRequest {
        LimitRequest::Put(self.clients.value(), size)
    }

    /// A limit of `more` units or objects above the current usage. The same limit is never used
    /// twice, because a no-op change would not supersede an earlier change that is still in
    /// progress.
    fn new_limit(
        &self,
        known: &LimitedBucket,
        whose: LimitOwner,
        more: i64,
        rng: &mut Rng,
    ) -> LimitRequest {
        let differs = self.calls.lock()[known.bucket].len() as u64 % UNIT;
        let units: u64 = known.stored.iter().map(|(_, size)| size / UNIT).sum();
        let limit = match rng.percent(50) {
            true => Limit {
                bytes: Some(units.saturating_add_signed(more) * UNIT + differs),
                objects: None,
            },
            false => Limit {
                bytes: Some((1 << 30) + differs),
                objects: Some((known.stored.len() as u64).saturating_add_signed(more)),
            },
        };
        LimitRequest::SetLimit(whose, limit.with_objects())
    }

    async fn call(&self, node: u64, bucket: usize, asked: LimitRequest) -> LimitResponse {
        let at = {
            let calls = &mut self.calls.lock()[bucket];
            calls.push(LimitCall {
                asked,
                called: now(),
                returned: NEVER,
                told: LimitResponse::Nothing,
            });
            calls.len() - 1
        };
        let (told, said) = match self.ask(node, bucket, asked).await {
            RequestResult::Answered(Ok(())) => (LimitResponse::Done, String::new()),
            RequestResult::Answered(Err(error)) => {
                let said = error.to_string();
                (self.meaning_of(asked, error), said)
            }
            RequestResult::NoAnswer(why) => (LimitResponse::Nothing, why.to_owned()),
        };
        let mut calls = self.calls.lock();
        let call = &mut calls[bucket][at];
        call.told = told;
        if told != LimitResponse::Nothing {
            call.returned = now();
        }
        let line = format!("{call} in bucket {bucket} at node {node} {said}");
        drop(calls);
        self.clients.trace.say(line);
        told
    }

    fn meaning_of(&self, asked: LimitRequest, error: KvError) -> LimitResponse {
        match (asked, error) {
            (LimitRequest::Put(..), KvError::Refused(Refusal::QuotaExceeded)) => {
                LimitResponse::Full
            }
            // The gateway was paused for so long that the stage was abandoned.
            (LimitRequest::Put(..), KvError::Refused(Refusal::StageGone)) => LimitResponse::NotDone,
            (_, KvError::Refused(why)) => {
                let what = format!("limits: {asked:?} rejected: {why}");
                self.clients.wrong.lock().push(what);
                LimitResponse::Nothing
            }
            // An earlier attempt of the same call may have changed it.
            (LimitRequest::SetLimit(..), _) => LimitResponse::Nothing,
            (_, KvError::Unavailable(_) | KvError::SlowDown(_) | KvError::NoRoom(_)) => {
                LimitResponse::NotDone
            }
            (_, KvError::Unknown(_) | KvError::Damaged(_)) => LimitResponse::Nothing,
        }
    }

    async fn ask(&self, node: u64, bucket: usize, asked: LimitRequest) -> RequestResult<()> {
        let request = |kv: Kv, bucket: Bucket| async move {
            match asked {
                LimitRequest::Put(value, size) => {
                    let key = key_of(value);
                    kv.check_room(&bucket, &key, QuotaAmount::of_object(Some(size)))
                        .await?;
                    let bytes = Bytes::from(vec![b'x'; size as usize]);
                    put_bytes(&kv, &bucket, key, bytes, &value.to_string()).await
                }
                LimitRequest::Delete(value) => {
                    let (current, any) = (VersionSelector::Current, Conditions::default());
                    let deleted = kv.delete(&bucket, key_of(value), current, any);
                    deleted.await.map(drop)
                }
                LimitRequest::SetLimit(whose, limit) => {
                    let account = match whose {
                        LimitOwner::Bucket => AccountId::Bucket(bucket.id),
                        LimitOwner::Tenant => AccountId::Tenant(bucket.tenant),
                    };
                    kv.set_limit(account, limit).await.map(drop)
                }
            }
        };
        let name = name_of(bucket);
        let asked = self.clients.ask_of(node, &name, REQUEST_TIMEOUT, request);
        asked.await
    }

    /// The names of all buckets.
    pub fn buckets(&self) -> impl Iterator<Item = String> + use<> {
        (0..self.calls.lock().len()).map(name_of)
    }

    /// Reports writes that exceeded a limit, or were rejected although they fit.
    pub fn broken(&self, inline_bytes: usize) -> Vec<String> {
        let calls = self.calls.lock();
        let broken = |(bucket, calls): (usize, &Vec<LimitCall>)| {
            let broken = limits::check(calls, inline_bytes as u64).into_iter();
            broken.map(move |what| format!("{}: {what}", name_of(bucket)))
        };
        calls.iter().enumerate().flat_map(broken).collect()
    }

    /// The number of calls, and of those with an unknown outcome.
    pub fn count(&self) -> (usize, usize) {
        let calls = self.calls.lock();
        let calls = calls.iter().flatten();
        let open = calls.clone().filter(|call| call.returned == NEVER);
        (calls.count(), open.count())
    }
}
