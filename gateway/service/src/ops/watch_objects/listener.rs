//! The events of one bucket or of all buckets, for MinIO's clients. A listener is a watch that cannot
//! resume, and whose changes come with their objects' details.
//!
//! Always true:
//! * a bucket's events are authorized with each page, and only go to a caller that may list it;
//! * "all buckets" are those of the caller's tenant. Changes in other buckets do not affect when a
//!   page is returned.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use minikv_base::env::clock;
use minikv_cluster::kv::BucketSelection;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::condition_values::ObjectContext;
use minikv_model::auth::permit::{AccessTarget, Action, Decision, Reason, decide};
use minikv_model::auth::policy::MinioAction;
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::auth::suspension::AccessKind;
use minikv_model::object::event_object::{EventObject, lacks_record};

use super::early::watch_without_bucket;
use super::{
    ObjectWatch, TOKEN_INTERVAL, WatchObjects, hide_details, open_for_watching, retrying,
    watch_objects,
};
use crate::ops::authorize::{self, AuthorizedBucket};
use crate::ops::bucket_settings::change_settings;
use crate::ops::{OpContext, OpError, VersionName};
use crate::store::{Bucket, BucketId, ChangeKind, Followed, KeyChange, Lock, event_object};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::tenant::own_name;

/// How many buckets a listener to all of them prepares at its start. The others are prepared after
/// their first change.
const PREPARED_AT_START: usize = 32;
/// How long events wait for their bucket to be prepared.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(5);
const CACHED_NAMES: usize = 1024;

/// A page's changes in one bucket.
pub struct BucketEvents {
    /// The name that the caller knows.
    pub bucket: String,
    /// Whether these are the first events of a bucket that is newer than the listener.
    pub is_new: bool,
    /// Each with the client-visible ID of its version.
    pub events: Vec<(KeyChange, Option<VersionName>, EventObject)>,
}

pub struct Listener {
    watch: ObjectWatch,
    started_ms: u64,
    /// Cleared after a failure, so that events wait for at most one.
    prepares_buckets: bool,
    /// `None` for a bucket of another tenant, or one that was deleted.
    names: BTreeMap<BucketId, Option<BucketRef>>,
    announced: BTreeSet<BucketId>,
}

/// Starts a listener for the keys with this prefix. Without a bucket, it covers all that the caller
/// may list.
pub async fn listen(
    ctx: &OpContext,
    caller: &Caller,
    bucket: Option<BucketRef>,
    prefix: &str,
) -> Result<Listener, OpError> {
    // The request's own parameter may have wildcards, which a policy would take literally.
    let sent = caller.parameter("prefix").map(|_| prefix.to_owned());
    let caller = &caller
        .overriding([("prefix", sent)])
        .with_minio_action(MinioAction::ListenBucketNotification);
    let request = WatchObjects {
        bucket: bucket.clone().unwrap_or_else(|| BucketRef::named("")),
        prefix: prefix.to_owned(),
        after: None,
    };
    let started_ms = ctx.now_ms();
    let (buckets, watch) = match bucket {
        Some(bucket) => (vec![bucket], watch_objects(ctx, caller, request).await?),
        None => (
            open_all(ctx, caller).await?,
            watch_without_bucket(ctx, caller, request, None).await?,
        ),
    };
    let mut prepares_buckets = true;
    for asked in &buckets {
        // Each page is authorized again, which reports an error that lasts.
        if prepares_buckets && let Ok(bucket) = open_for_watching(ctx, &caller.again(), asked).await
        {
            prepares_buckets = prepare(&bucket).await;
        }
    }
    Ok(Listener {
        watch,
        started_ms,
        prepares_buckets,
        names: BTreeMap::new(),
        announced: BTreeSet::new(),
    })
}

/// Authorizes listening to all buckets, and returns the first of them. Unless a policy denies the
/// call, it is enough that the caller may list one.
async fn open_all(ctx: &OpContext, caller: &Caller) -> Result<Vec<BucketRef>, OpError> {
    if caller.role == PrincipalRole::Nobody {
        return Err(OpError::Denied);
    }
    let (service, _) = authorize::open_browsing(ctx, caller).await?;
    let selection = BucketSelection {
        filter: &|bucket: &Bucket| service.may(Action::ListBucket, bucket),
        max: PREPARED_AT_START,
        ..BucketSelection::ALL
    };
    let found = service
        .store()
        .kv()
        .select_buckets(caller.tenant, selection)
        .await;
    let found = found.map_err(|error| OpError::kv(error, "", ""))?;
    match decide_all(service.caller()) {
        Decision::Denied(Reason::UserPolicy(..)) => Err(OpError::Denied),
        Decision::Denied(_) if found.is_empty() => Err(OpError::Denied),
        _ => Ok(found.iter().map(reference).collect()),
    }
}

fn decide_all(caller: &Caller) -> Decision {
    let caller = caller.with_minio_action(MinioAction::ListenNotification);
    let target = AccessTarget::Service { bucket: None };
    decide(
        &caller,
        Action::ListAllMyBuckets,
        &target,
        ObjectContext::default(),
    )
}

fn reference(bucket: &Bucket) -> BucketRef {
    BucketRef::named(own_name(&bucket.name))
}

/// Makes the bucket's changes record their user agent, and returns whether they do. Events are still
/// useful without it.
async fn prepare(bucket: &AuthorizedBucket<'_>) -> bool {
    if bucket.rules().has_listeners {
        return true;
    }
    let change = change_settings(bucket, |settings| settings.had_listener = true);
    let error = match clock::timeout(PREPARE_TIMEOUT, change).await {
        Ok(Ok(())) => return true,
        Ok(Err(error)) => error.to_string(),
        Err(_) => "timed out".to_owned(),
    };
    tracing::info!(bucket = %bucket.name, error, "a listener's events may lack their user agent until it reconnects");
    false
}

impl Listener {
    /// Returns the first page immediately, and later ones when there are events or after
    /// `TOKEN_INTERVAL`. `None` means that the listener has ended.
    pub async fn next(&mut self, ctx: &OpContext) -> Result<Option<Vec<BucketEvents>>, OpError> {
        let is_first = self.watch.first.is_some();
        let due = clock::now() + TOKEN_INTERVAL;
        loop {
            let page = match clock::timeout_at(due, self.watch.next_page(ctx, true)).await {
                Ok(Ok(Some(page))) => page,
                Ok(Ok(None)) => return Ok(None),
                Ok(Err(error)) => return Err(error),
                Err(_) if self.watch.has_expired(ctx) => return Ok(None),
                Err(_) => Vec::new(),
            };
            let caller = self.watch.caller.again();
            if !self.watch.is_early() {
                let bucket = self.watch.open(ctx, &caller).await?;
                return Ok(Some(vec![events_of(&bucket, page).await]));
            }
            let found = self.events_of_all(ctx, &caller, page).await?;
            if !found.is_empty() || is_first || clock::now() >= due {
                let caller =
                    retrying(|| authorize::confirm_caller(ctx, &caller, AccessKind::Read)).await?;
                let is_denied = matches!(
                    decide_all(&caller),
                    Decision::Denied(Reason::UserPolicy(..))
                );
                return Ok((!is_denied).then_some(found));
            }
        }
    }

    async fn events_of_all(
        &mut self,
        ctx: &OpContext,
        caller: &Caller,
        page: Vec<Followed>,
    ) -> Result<Vec<BucketEvents>, OpError> {
        let mut by_bucket = BTreeMap::<_, Vec<_>>::new();
        for followed in page {
            by_bucket
                .entry(followed.change.bucket)
                .or_default()
                .push(followed);
        }
        let mut found = Vec::new();
        for (id, page) in by_bucket {
            let Some(asked) = self.name_of(ctx, id).await? else {
                continue;
            };
            let bucket = match open_for_watching(ctx, caller, &asked).await {
                Ok(bucket) if bucket.id == id => bucket,
                Ok(_) | Err(OpError::Denied | OpError::NoSuchBucket { .. }) => continue,
                Err(error) => return Err(error),
            };
            self.prepares_buckets = self.prepares_buckets && prepare(&bucket).await;
            let is_new = bucket.created_ms >= self.started_ms && self.announced.insert(id);
            found.push(BucketEvents {
                is_new,
                ..events_of(&bucket, page).await
            });
        }
        Ok(found)
    }

    /// A bucket's name and tenant never change.
    async fn name_of(
        &mut self,
        ctx: &OpContext,
        id: BucketId,
    ) -> Result<Option<BucketRef>, OpError> {
        if let Some(known) = self.names.get(&id) {
            return Ok(known.clone());
        }
        let bucket = retrying(|| ctx.inner.vault.bucket_by_id(id)).await?;
        let own = bucket.filter(|bucket| bucket.tenant == self.watch.caller.tenant);
        if self.names.len() >= CACHED_NAMES {
            self.names.pop_first();
        }
        Ok(self
            .names
            .entry(id)
            .or_insert(own.as_ref().map(reference))
            .clone())
    }
}

async fn events_of(bucket: &AuthorizedBucket<'_>, page: Vec<Followed>) -> BucketEvents {
    let shows_requesters = bucket.may(Action::GetBucketNotification, None);
    let mut events = Vec::with_capacity(page.len());
    for Followed { mut change, .. } in page {
        let object = visible_object(bucket, &change).await;
        hide_details(bucket, &mut change, shows_requesters);
        let version = VersionName::shown(bucket, change.version, change.is_null);
        events.push((change, version, object));
    }
    BucketEvents {
        bucket: bucket.name.clone(),
        is_new: false,
        events,
    }
}

/// A listing reveals the size. Metadata and locks need the permissions to read them.
async fn visible_object(bucket: &AuthorizedBucket<'_>, change: &KeyChange) -> EventObject {
    let may_be_locked = bucket.lock.is_some() && change.kind == ChangeKind::Put;
    let object = if may_be_locked || lacks_record(change) {
        let read = event_object::read(bucket.store().kv(), bucket, change).await;
        // A listener cannot resume, so an error would lose its events.
        read.unwrap_or_else(|error| {
            tracing::debug!(%error, "an event is streamed without its object's details");
            event_object::without_version(change)
        })
    } else {
        EventObject::from_change(change)
    };
    let read = if change.after == Some(change.revision) {
        Action::GetObject
    } else {
        Action::GetObjectVersion
    };
    let key = String::from_utf8_lossy(&change.key);
    let may = |action| bucket.may(action, Some(&key));
    EventObject {
        size: object.size,
        record: object.record.filter(|_| may(read)),
        lock: Lock {
            retention: object
                .lock
                .retention
                .filter(|_| may(Action::GetObjectRetention)),
            hold: object.lock.hold.filter(|_| may(Action::GetObjectLegalHold)),
        },
    }
}
