//! Transactions over several keys, possibly in several buckets. Either every check holds and every
//! write happens, or nothing changes.
//!
//! ```text
//!   look up each bucket once ── authorize each item ── stage the values ── one commit
//! ```
//! Always true:
//! * nothing is stored until every item is authorized;
//! * puts behave like PutObject, deletes like DeleteObject, and renewals like `renew_object`;
//! * values that are not committed are abandoned immediately.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::name::ObjectKey;

use crate::ops::authorize::{self, AuthorizedBucket, ResolvedBucket};
use crate::ops::new_object::{self, NewObject};
use crate::ops::object_lock::check_lock;
use crate::ops::put_object::{self, PutObject, StoredObject};
use crate::ops::renew_object::actions as renew_actions;
use crate::ops::{OpContext, OpError, RenewObject};
use crate::store::{
    Bucket, BucketId, Check, Conditions, GatewayStore, IdempotentRequest, KeyCondition, KvError,
    MAX_INLINE_TOGETHER, NewContent, Refusal, Revision, TransactChange, TransactWrite,
    VersionSelector,
};
use crate::tenancy::bucket::BucketRef;

/// The limit on checks and writes combined.
pub const MAX_ITEMS: usize = 64;

#[derive(Default)]
pub struct Transact {
    pub checks: Vec<KeyCheck>,
    pub writes: Vec<KeyWrite>,
    /// The request that this is an attempt of.
    pub request: Option<IdempotentRequest>,
    /// Set if the writes are up to `MAX_SEQUENCE` small puts and deletes of one key, without checks.
    pub is_sequence: bool,
}

/// A condition that must hold for a key when the transaction commits.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyCheck {
    pub bucket: BucketRef,
    pub key: String,
    pub must: KeyMust,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum KeyMust {
    BePresent,
    BeAbsent,
    HaveRevision(Revision),
}

pub enum KeyWrite {
    /// The put's own conditions are ignored; use the transaction's checks instead.
    Put(Box<PutObject>),
    Delete {
        bucket: BucketRef,
        key: String,
    },
    /// Its own conditions are ignored too. If its key does not exist, a check fails: after the
    /// transaction's own checks, each renewal has one.
    Renew(RenewObject),
}

impl KeyCheck {
    fn of(self, bucket: Bucket) -> Check {
        let key = bytes::Bytes::from(self.key);
        Check {
            must: match self.must {
                KeyMust::BePresent => KeyCondition::BePresent,
                KeyMust::BeAbsent => KeyCondition::BeAbsent,
                KeyMust::HaveRevision(revision) => {
                    KeyCondition::HaveVersion(revision.version_of(bucket.id, &key))
                }
            },
            bucket,
            key,
        }
    }
}

impl KeyWrite {
    fn bucket(&self) -> &BucketRef {
        match self {
            KeyWrite::Put(put) => &put.bucket,
            KeyWrite::Delete { bucket, .. } | KeyWrite::Renew(RenewObject { bucket, .. }) => bucket,
        }
    }

    fn key(&self) -> &str {
        match self {
            KeyWrite::Put(put) => &put.key,
            KeyWrite::Delete { key, .. } | KeyWrite::Renew(RenewObject { key, .. }) => key,
        }
    }
}

/// An item of a transaction, identified by its index in the request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactItem {
    Check(usize),
    Write(usize),
}

/// Why the transaction did not commit. After `OpError::Unknown`, it may or may not have committed.
#[derive(Debug)]
pub struct TransactError {
    /// `None` if no single item caused the error. A failed check is `OpError::Precondition`.
    pub item: Option<TransactItem>,
    pub error: OpError,
}

impl TransactError {
    pub(crate) fn whole(error: OpError) -> TransactError {
        TransactError { item: None, error }
    }
}

fn blame<E: Into<OpError>>(item: TransactItem) -> impl Fn(E) -> TransactError {
    move |error| TransactError {
        item: Some(item),
        error: error.into(),
    }
}

/// An authorized write.
enum AuthorizedWrite<'a> {
    Put(NewObject<'a>, Box<PutObject>),
    /// A delete or a renewal.
    Other(AuthorizedBucket<'a>, ObjectKey, TransactChange),
}

impl<'a> AuthorizedWrite<'a> {
    fn bucket(&self) -> &AuthorizedBucket<'a> {
        match self {
            AuthorizedWrite::Put(object, _) => &object.bucket,
            AuthorizedWrite::Other(bucket, ..) => bucket,
        }
    }
}

/// Returns the revision of each write, in request order, or `None` for a delete that created no
/// delete marker.
pub async fn transact(
    ctx: &OpContext,
    caller: &Caller,
    request: Transact,
) -> Result<Vec<Option<Revision>>, TransactError> {
    let Transact {
        checks,
        writes,
        request,
        is_sequence,
    } = request;
    if !is_sequence {
        check_shape(&checks, &writes)?;
    }
    let buckets = find_buckets(ctx, caller, buckets_of(&checks, &writes)).await?;
    let mut stores = Vec::with_capacity(checks.len() + writes.len());
    let mut decided_checks = Vec::with_capacity(checks.len());
    for (number, check) in checks.into_iter().enumerate() {
        let visit = visit(&buckets, &check.bucket).map_err(blame(TransactItem::Check(number)))?;
        let opened = decide_check(visit, &check.key).await;
        let opened = opened.map_err(blame(TransactItem::Check(number)))?;
        stores.push((opened.id, opened.store().clone()));
        decided_checks.push(check.of(opened.into_facts()));
    }
    let mut decided_writes = Vec::with_capacity(writes.len());
    for (number, write) in writes.into_iter().enumerate() {
        let visit = visit(&buckets, write.bucket()).map_err(blame(TransactItem::Write(number)))?;
        let decided = decide_write(caller, visit, write);
        let decided = decided.map_err(blame(TransactItem::Write(number)))?;
        let bucket = decided.bucket();
        stores.push((bucket.id, bucket.store().clone()));
        decided_writes.push(decided);
    }
    let Some(store) = together(stores) else {
        return Ok(Vec::new());
    };
    let writes = store_values(ctx, &store, decided_writes).await?;
    let kv = store.kv().clone().with_request(request);
    let written = kv.transact(decided_checks, writes).await;
    let written = written.map_err(|error| match error {
        KvError::Refused(Refusal::CheckFailed(number)) => TransactError {
            item: Some(TransactItem::Check(number as usize)),
            error: OpError::Precondition {
                condition: "a check of the transaction",
            },
        },
        error => TransactError::whole(OpError::kv(error, "", "")),
    })?;
    let revisions = written.iter().map(|made| Some(made.as_ref()?.revision()));
    Ok(revisions.collect())
}

fn check_shape(checks: &[KeyCheck], writes: &[KeyWrite]) -> Result<(), TransactError> {
    let items = checks.len() + writes.len();
    if items > MAX_ITEMS {
        let what = format!(
            "a transaction can have at most {MAX_ITEMS} checks and writes, but this one has {items}"
        );
        return Err(TransactError::whole(OpError::Request(what)));
    }
    let mut seen = BTreeSet::new();
    for (number, write) in writes.iter().enumerate() {
        if !seen.insert((&write.bucket().name, write.key())) {
            let what = "the transaction writes this key twice".to_owned();
            return Err(blame(TransactItem::Write(number))(OpError::Request(what)));
        }
    }
    Ok(())
}

type Buckets<'a> = Vec<(BucketRef, ResolvedBucket<'a>)>;

fn visit<'a>(buckets: &Buckets<'a>, asked: &BucketRef) -> Result<ResolvedBucket<'a>, OpError> {
    let found = buckets.iter().find(|(known, _)| known == asked);
    found
        .map(|(_, visit)| visit.clone())
        .ok_or_else(|| OpError::NoSuchBucket {
            bucket: asked.name.clone(),
        })
}

/// The buckets, each with the first item that names it.
fn buckets_of(checks: &[KeyCheck], writes: &[KeyWrite]) -> Vec<(TransactItem, BucketRef)> {
    let of_checks = checks.iter().map(|check| &check.bucket).enumerate();
    let of_checks = of_checks.map(|(number, bucket)| (TransactItem::Check(number), bucket));
    let of_writes = writes.iter().map(KeyWrite::bucket).enumerate();
    let of_writes = of_writes.map(|(number, bucket)| (TransactItem::Write(number), bucket));
    let mut named: Vec<(TransactItem, BucketRef)> = Vec::new();
    for (item, bucket) in of_checks.chain(of_writes) {
        if named.iter().all(|(_, known)| known != bucket) {
            named.push((item, bucket.clone()));
        }
    }
    named
}

async fn find_buckets<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    named: Vec<(TransactItem, BucketRef)>,
) -> Result<Buckets<'a>, TransactError> {
    let mut found: Buckets<'a> = Vec::with_capacity(named.len());
    for (item, bucket) in named {
        let visit = authorize::find(ctx, caller, &bucket).await;
        let visit = visit.map_err(blame(item))?;
        // `check_shape` compares names to find keys that are written twice.
        if found
            .iter()
            .any(|(known, other)| other.id == visit.id && known.name != bucket.name)
        {
            let what = "the transaction uses two names for this bucket".to_owned();
            return Err(blame(item)(OpError::Request(what)));
        }
        found.push((bucket, visit));
    }
    Ok(found)
}

/// Authorizes a check, which reveals the key's state to the caller.
async fn decide_check<'a>(
    visit: ResolvedBucket<'a>,
    key: &str,
) -> Result<AuthorizedBucket<'a>, OpError> {
    let name = ObjectKey::new(key)?.to_bytes();
    let bucket = visit.open_version(Action::GetObject.into(), key)?;
    if bucket.is_undecided() {
        let current = VersionSelector::Current;
        let found = bucket.store().version(&bucket, &name, &current).await;
        let found = found.map_err(|error| OpError::kv(error, &bucket.name, key))?;
        bucket.settle(key, found.as_ref())?;
    }
    Ok(bucket)
}

fn decide_write<'a>(
    caller: &Caller,
    visit: ResolvedBucket<'a>,
    write: KeyWrite,
) -> Result<AuthorizedWrite<'a>, OpError> {
    Ok(match write {
        KeyWrite::Put(put) => {
            ObjectKey::new(put.key.as_str())?;
            let object = new_object::open_in(visit, caller, put.wanted())?;
            check_lock(&object.bucket, &put.lock)?;
            AuthorizedWrite::Put(object, put)
        }
        KeyWrite::Delete { key, .. } => {
            let bucket = visit.open(Action::DeleteObject, Some(&key))?;
            AuthorizedWrite::Other(bucket, ObjectKey::new(key)?, TransactChange::Delete)
        }
        KeyWrite::Renew(RenewObject { key, ttl, .. }) => {
            let bucket = visit.open(renew_actions(ttl), Some(&key))?;
            AuthorizedWrite::Other(bucket, ObjectKey::new(key)?, TransactChange::Renew(ttl))
        }
    })
}

/// Returns one store for all items. If a bucket changes before the commit, each item in it is
/// reauthorized.
fn together(stores: Vec<(BucketId, GatewayStore)>) -> Option<GatewayStore> {
    // Writes follow the checks, and only their stores record the requester.
    let (_, last) = stores.last()?.clone();
    let still_may = move |changed: &Bucket| {
        let mut in_it = stores.iter().filter(|(bucket, _)| *bucket == changed.id);
        in_it.all(|(_, store)| store.kv().still_may(changed))
    };
    Some(last.with_recheck(Arc::new(still_may)))
}

/// Stores the values without making them visible. On error, all of them are abandoned.
async fn store_values(
    ctx: &OpContext,
    store: &GatewayStore,
    decided: Vec<AuthorizedWrite<'_>>,
) -> Result<Vec<TransactWrite>, TransactError> {
    let values = decided.into_iter().map(|write| store_value(ctx, write));
    // Wait for all of them, even after an error, so that every stored value can be abandoned.
    let stored = join_all(values).await;
    let (mut writes, mut failed) = (Vec::with_capacity(stored.len()), None);
    for (number, stored) in stored.into_iter().enumerate() {
        match stored {
            Ok(write) => writes.push(write),
            Err(error) => _ = failed.get_or_insert(blame(TransactItem::Write(number))(error)),
        }
    }
    if failed.is_none() {
        let sent = send_ahead(store, &mut writes).await;
        failed = sent
            .err()
            .map(|error| TransactError::whole(OpError::kv(error, "", "")));
    }
    let Some(failed) = failed else {
        return Ok(writes);
    };
    for write in writes {
        if let TransactChange::Put(_, content) = write.change {
            store.kv().abandon(content).await;
        }
    }
    Err(failed)
}

async fn store_value(
    ctx: &OpContext,
    write: AuthorizedWrite<'_>,
) -> Result<TransactWrite, OpError> {
    Ok(match write {
        AuthorizedWrite::Put(object, put) => {
            let StoredObject {
                key, new, content, ..
            } = put_object::store(ctx, &object, *put).await?;
            TransactWrite {
                bucket: object.bucket.into_facts(),
                key: key.to_bytes(),
                change: TransactChange::Put(new, content),
            }
        }
        AuthorizedWrite::Other(bucket, key, change) => TransactWrite {
            bucket: bucket.into_facts(),
            key: key.to_bytes(),
            change,
        },
    })
}

/// Stages the largest values in their groups until the rest fit in the transaction's entries.
async fn send_ahead(store: &GatewayStore, writes: &mut [TransactWrite]) -> Result<(), KvError> {
    let inline = |write: &TransactWrite| match &write.change {
        TransactChange::Put(_, NewContent::Inline(bytes)) => bytes.len(),
        _ => 0,
    };
    let mut together: usize = writes.iter().map(inline).sum();
    while together > MAX_INLINE_TOGETHER {
        let longest = writes.iter_mut().max_by_key(|write| inline(write));
        let Some(TransactWrite {
            bucket,
            key,
            change: TransactChange::Put(_, content),
        }) = longest
        else {
            break;
        };
        let NewContent::Inline(bytes) = content else {
            break;
        };
        together -= bytes.len();
        let (declared, always) = (Some(bytes.len() as u64), Conditions::default());
        let stage = store
            .kv()
            .open_stage(bucket, key.clone(), declared, &always);
        let mut stage = stage.await?;
        stage.write(bytes.clone()).await?;
        *content = NewContent::Staged(stage.finish().await?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_model::object::checksum::Algorithm;

    use super::*;
    use crate::ops::lookup_count_tests::{World, put};

    fn write(bucket: &str, key: &str, len: usize) -> KeyWrite {
        KeyWrite::Put(Box::new(put(bucket, key, len)))
    }

    fn check(bucket: &str, key: &str, must: KeyMust) -> KeyCheck {
        KeyCheck {
            bucket: BucketRef::named(bucket),
            key: key.to_owned(),
            must,
        }
    }

    /// A bucket lookup is a linearizable read of group 0, so it must not be repeated for every key.
    #[tokio::test(flavor = "multi_thread")]
    async fn each_bucket_is_looked_up_once() {
        let world = World::start().await;
        world.ctx.take_lookups();
        let request = Transact {
            checks: vec![check("other", "a", KeyMust::BeAbsent)],
            writes: vec![
                write("other", "a", 10),
                write("other", "b", 10),
                write("locked", "a", 10),
            ],
            ..Transact::default()
        };
        let written = transact(&world.ctx, &world.who, request).await.unwrap();
        assert!(written.iter().all(Option::is_some));
        let looked = world.ctx.take_lookups();
        assert_eq!((looked.buckets, looked.versions), (2, 0));
        let never_there = Revision(written[1].unwrap().0 + 1);
        let held = KeyMust::HaveRevision(never_there);
        let request = Transact {
            checks: vec![check("other", "b", held)],
            writes: vec![write("other", "a", 10)],
            ..Transact::default()
        };
        let failed = transact(&world.ctx, &world.who, request).await.unwrap_err();
        assert_eq!(failed.item, Some(TransactItem::Check(0)));
    }

    /// The large value is already on disk when the small one fails its checksum.
    #[tokio::test(flavor = "multi_thread")]
    async fn one_invalid_value_abandons_all_other_values() {
        let world = World::start().await;
        let mut wrong = put("other", "b", 10);
        let crc = (Algorithm::Crc32, Algorithm::Crc32.of(b"other bytes"));
        wrong.payload.claims.checksum = Some(crc);
        let request = Transact {
            writes: vec![write("other", "a", 300_000), KeyWrite::Put(Box::new(wrong))],
            ..Transact::default()
        };
        let failed = transact(&world.ctx, &world.who, request).await.unwrap_err();
        assert_eq!(failed.item, Some(TransactItem::Write(1)));
        let tenants = world.node.kv().usage_of_all().await.unwrap();
        let all = tenants.iter().flat_map(|tenant| &tenant.buckets);
        let kept = all.map(|bucket| bucket.usage.reserved + bucket.usage.bytes);
        assert_eq!(kept.sum::<u64>(), 0);
    }
}
