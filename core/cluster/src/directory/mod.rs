//! Buckets, tenants and credentials in group 0, and the propagation of bucket state to every group.
//!
//! ```text
//!   CreateBucket committed in group 0 ──> state pushed to all data groups ──> each push confirmed in group 0 ──> response
//! ```
//! Always true:
//! * "No such bucket" is returned only after a linearizable read of group 0.
//! * A change is acknowledged after all groups have confirmed it. If that takes too long, the
//!   response is a 503 (`Unknown`, since the change is committed). The change is never rolled back:
//!   group 0 keeps the list of unfinished pushes, and its leader finishes them.
//! * Bucket state is pushed in full, and a group accepts only a higher epoch.

pub mod identity;
pub(crate) mod lookup;
pub(crate) mod pages;
mod quota_allocate;
mod quota_usage;
mod rates;
pub mod secrets;
pub(crate) mod snapshot_creation;
mod snapshots;
pub mod tables;

use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use minikv_base::ids::{BucketId, GroupId, TenantId};
use minikv_base::types::{
    Bucket, BucketLock, CreateBucket, CreateBucketError, Credentials, KvError, Refusal,
};
use minikv_proto::entry as wire;
use minikv_proto::row;
use minikv_state::apply_result::{ApplyResult, Done, TryAgain, versioning_to_row};
use minikv_state::entry::Body;
use minikv_state::lock::default_retention;
use minikv_state::read;
use minikv_storage::engine::View;
use minikv_storage::log::WriteKind;

use crate::group::Group;
use crate::shard::router::Router;
use crate::txn::resolver;

/// How many times a command is replanned after a concurrent change.
const MAX_REPLANS: usize = 16;
/// Buckets per read of group 0.
const BUCKET_PAGE: usize = 256;

impl Router {
    pub fn bucket<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Bucket>, KvError>> {
        Box::pin(async move {
            self.directory()?
                .query(|view| read::bucket_by_name(view, name))
                .await
        })
    }

    pub fn bucket_by_id(&self, id: BucketId) -> BoxFuture<'_, Result<Option<Bucket>, KvError>> {
        Box::pin(async move {
            self.directory()?
                .query(|view| read::bucket_by_id(view, id))
                .await
        })
    }

    /// All buckets of a tenant, sorted by name.
    pub async fn buckets(&self, tenant: TenantId) -> Result<Vec<Bucket>, KvError> {
        self.select_buckets(tenant, lookup::BucketSelection::ALL)
            .await
    }

    /// The buckets of all tenants, sorted by name. They are read in pages because a read through
    /// another node is limited in size.
    pub(crate) fn all_buckets(&self) -> BoxFuture<'_, Result<Vec<Bucket>, KvError>> {
        Box::pin(async move {
            let mut all: Vec<Bucket> = Vec::new();
            loop {
                let after = all.last().map_or("", |bucket| &bucket.name);
                let look = |view: &dyn View| read::buckets(view, after).take(BUCKET_PAGE).collect();
                let page: Vec<Bucket> = self.directory()?.query(look).await?;
                let is_last = page.len() < BUCKET_PAGE;
                all.extend(page);
                if is_last {
                    return Ok(all);
                }
            }
        })
    }

    pub fn create_bucket(
        self: &Arc<Self>,
        create: CreateBucket,
    ) -> BoxFuture<'_, Result<Bucket, CreateBucketError>> {
        Box::pin(async move {
            let body = Body::CreateBucket(wire::CreateBucket {
                name: create.name.clone(),
                tenant: create.tenant.0,
                owner: create.owner,
                versioning: versioning_to_row(create.versioning) as i32,
                settings: create.settings,
                lock: create.lock,
            });
            for _ in 0..MAX_REPLANS {
                match self
                    .directory_command(body.clone(), WriteKind::Ordinary)
                    .await
                {
                    Ok(Outcome::Done(Done::Bucket(bucket))) => {
                        self.push_facts_to_all(bucket.id)
                            .await
                            .map_err(committed_but)?;
                        return Ok(bucket);
                    }
                    Ok(other) => return Err(unexpected(&other).into()),
                    Err(KvError::Refused(Refusal::BucketExists)) => {
                        // `None` means that the bucket was deleted in the meantime, so try again.
                        if let Some(bucket) = self.bucket(&create.name).await? {
                            return Err(CreateBucketError::Exists(Box::new(bucket)));
                        }
                    }
                    Err(error) => return Err(error.into()),
                }
            }
            Err(KvError::Unavailable(
                "the bucket is being created and deleted concurrently".to_owned(),
            )
            .into())
        })
    }

    pub async fn change_bucket(
        self: &Arc<Self>,
        name: &str,
        may: Option<&(dyn Fn(&Bucket) -> bool + Send + Sync)>,
        change: impl Fn(&mut Bucket),
    ) -> Result<Bucket, KvError> {
        for _ in 0..MAX_REPLANS {
            let Some(old) = self.bucket(name).await? else {
                return Err(Refusal::NoSuchBucket.into());
            };
            if may.is_some_and(|may| !may(&old)) {
                return Err(Refusal::Forbidden.into());
            }
            let mut new = old.clone();
            change(&mut new);
            let versioning = (new.versioning != old.versioning)
                .then(|| versioning_to_row(new.versioning) as i32);
            let settings = (new.settings != old.settings).then_some(new.settings);
            let owner = (new.owner != old.owner).then_some(new.owner);
            let lock = new.lock.is_some() && old.lock.is_none();
            let default = |lock: Option<BucketLock>| lock.and_then(|lock| lock.default);
            let retention = (default(new.lock) != default(old.lock))
                .then(|| default_retention(default(new.lock)));
            let same = versioning.is_none() && settings.is_none() && owner.is_none();
            if same && !lock && retention.is_none() {
                // An earlier call may have ended before every group had the bucket state.
                self.push_facts_to_all(old.id).await?;
                return Ok(old);
            }
            let body = Body::ChangeBucket(wire::ChangeBucket {
                bucket: old.id.0,
                epoch: old.epoch,
                versioning,
                settings,
                owner,
                lock,
                retention,
            });
            match self.directory_command(body, WriteKind::Releasing).await {
                Ok(Outcome::Done(Done::Bucket(bucket))) => {
                    self.push_facts_to_all(bucket.id)
                        .await
                        .map_err(committed_but)?;
                    return Ok(bucket);
                }
                Ok(Outcome::Stale) => {}
                Ok(other) => return Err(unexpected(&other)),
                Err(error) => return Err(error),
            }
        }
        Err(KvError::Unavailable(
            "too many concurrent changes to the bucket".to_owned(),
        ))
    }

    /// Proposes a command to group 0. Only transactions and other changes can block it.
    fn directory_command(
        self: &Arc<Self>,
        body: Body,
        kind: WriteKind,
    ) -> BoxFuture<'_, Result<Outcome, KvError>> {
        Box::pin(async move {
            let directory = self.directory()?;
            for _ in 0..MAX_REPLANS {
                match directory.propose(body.clone(), &[], kind).await? {
                    ApplyResult::Done(done) => return Ok(Outcome::Done(done)),
                    ApplyResult::Refused(refusal) => return Err(refusal.into()),
                    ApplyResult::TryAgain(TryAgain::Blocked(txn)) => {
                        resolver::resolve_after_wait(self, &directory, &txn).await?;
                    }
                    ApplyResult::TryAgain(TryAgain::StaleEpoch(_)) => return Ok(Outcome::Stale),
                    ApplyResult::TryAgain(again) => {
                        return Err(KvError::Unavailable(format!("group 0: {again}")));
                    }
                }
            }
            Err(KvError::Unavailable(
                "the bucket is locked by transactions".to_owned(),
            ))
        })
    }

    // ---- bucket state ----

    /// Pushes a bucket's state to a group that lacks it.
    pub(crate) async fn push_facts(&self, id: BucketId, group: &Group) -> Result<(), KvError> {
        let facts = self
            .directory()?
            .query(|view| read::facts_to_push(view, id))
            .await?;
        let Some(facts) = facts else {
            return Err(Refusal::NoSuchBucket.into());
        };
        self.push(facts, group).await
    }

    async fn push(&self, facts: row::Facts, group: &Group) -> Result<(), KvError> {
        for _ in 0..MAX_REPLANS {
            let body = Body::SetFacts(wire::SetFacts { facts: Some(facts) });
            match group.propose_idempotent(body).await? {
                ApplyResult::Done(_) => return Ok(()),
                ApplyResult::Refused(refusal) => return Err(refusal.into()),
                ApplyResult::TryAgain(TryAgain::Blocked(txn)) => {
                    resolver::resolve_after_wait(self, group, &txn).await?
                }
                ApplyResult::TryAgain(again) => {
                    return Err(KvError::Unavailable(format!("{}: {again}", group.id)));
                }
            }
        }
        Err(KvError::Unavailable(format!(
            "{}: the bucket is locked by transactions",
            group.id
        )))
    }

    /// Pushes a bucket's state to every group and confirms each push in group 0.
    pub(crate) fn push_facts_to_all(&self, id: BucketId) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let facts = self
                .directory()?
                .query(|view| read::facts_to_push(view, id))
                .await?;
            // The bucket was deleted in the meantime, and the deletion reaches all groups separately.
            let Some(facts) = facts else {
                return Ok(());
            };
            let groups = self.data_groups()?;
            let pushes = groups
                .iter()
                .map(|group| self.push_and_confirm(facts, group));
            join_all(pushes).await.into_iter().collect()
        })
    }

    async fn push_and_confirm(&self, facts: row::Facts, group: &Group) -> Result<(), KvError> {
        self.push(facts, group).await?;
        self.confirm(BucketId(facts.bucket), facts.epoch, group.id)
            .await
    }

    async fn confirm(&self, bucket: BucketId, epoch: u64, group: GroupId) -> Result<(), KvError> {
        let body = Body::FactsConfirmed(wire::FactsConfirmed {
            bucket: bucket.0,
            epoch,
            group: u32::from(group.0),
        });
        match self.directory()?.propose_idempotent(body).await? {
            ApplyResult::Done(_) => Ok(()),
            other => Err(KvError::Unavailable(format!("group 0: {other}"))),
        }
    }

    /// Finishes incomplete pushes.
    pub(crate) async fn finish_pushes(&self) -> Result<(), KvError> {
        let pushes = self.directory()?.query(read::pushes).await?;
        for (bucket, ..) in pushes {
            self.push_facts_to_all(bucket).await?;
        }
        Ok(())
    }

    // ---- tenants, credentials ----

    async fn tenant_id(&self, name: &str) -> Result<Option<TenantId>, KvError> {
        self.directory()?
            .query(|view| lookup::tenant_id(view, name))
            .await
    }

    /// The tenant with this name, which is created if it does not exist.
    pub(crate) async fn ensure_tenant(self: &Arc<Self>, name: &str) -> Result<TenantId, KvError> {
        for _ in 0..MAX_REPLANS {
            if let Some(id) = self.tenant_id(name).await? {
                return Ok(id);
            }
            let tenant = row::DirectoryTenant {
                name: name.to_owned(),
                ..row::DirectoryTenant::default()
            };
            let body = Body::PutTenant(wire::PutTenant {
                tenant: Some(tenant),
                delete: None,
            });
            match self.directory_command(body, WriteKind::Ordinary).await {
                Ok(Outcome::Done(Done::Number(id))) => return Ok(TenantId(id)),
                Ok(other) => return Err(unexpected(&other)),
                // The tenant was created concurrently.
                Err(KvError::Refused(Refusal::Unsupported(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Err(KvError::Unavailable(
            "the tenant is being created and deleted concurrently".to_owned(),
        ))
    }

    pub(crate) async fn root_credentials(&self) -> Result<Credentials, KvError> {
        let all = self.directory()?.query(read::credentials).await?;
        let root = all.into_iter().find(|(_, credential)| credential.root);
        let (access_key, credential) =
            root.ok_or_else(|| KvError::Unavailable("no root credentials are set".to_owned()))?;
        Ok(Credentials {
            access_key,
            secret_key: credential.secret,
        })
    }

    /// Sets the root credentials and deletes older ones.
    pub async fn set_root_credentials(self: &Arc<Self>, root: &Credentials) -> Result<(), KvError> {
        for _ in 0..MAX_REPLANS {
            let look = |view: &dyn View| Ok((read::credentials(view)?, read::identity(view)?));
            let (all, revision) = self.directory()?.query(look).await?;
            let is_same = |(key, found): &(String, row::Credential)| {
                *key == root.access_key && found.root && found.secret == root.secret_key
            };
            let old = |(key, old): &(String, row::Credential)| old.root && *key != root.access_key;
            let (key, credential) = if !all.iter().any(is_same) {
                let credential = row::Credential {
                    secret: root.secret_key.clone(),
                    root: true,
                    tenant: 1,
                    created_ms: minikv_base::env::clock::cluster_ms(),
                    settings: Default::default(),
                };
                (root.access_key.clone(), Some(credential))
            } else if let Some((key, _)) = all.into_iter().find(old) {
                (key, None)
            } else {
                return Ok(());
            };
            self.put_credential(key, credential, revision).await?;
        }
        Err(KvError::Unavailable(
            "too many concurrent changes to the root credentials".to_owned(),
        ))
    }

    /// Does nothing if users, keys or root's credentials have changed since this identity revision.
    async fn put_credential(
        self: &Arc<Self>,
        access_key: String,
        credential: Option<row::Credential>,
        revision: u64,
    ) -> Result<(), KvError> {
        let body = Body::PutCredential(wire::PutCredential {
            access_key,
            credential,
            identity: Some(revision),
        });
        self.directory_command(body, WriteKind::Releasing)
            .await
            .map(drop)
    }
}

/// The result of a group 0 command.
#[derive(Debug)]
enum Outcome {
    Done(Done),
    /// Nothing happened: the bucket has changed since the command was planned.
    Stale,
}

/// Converts an error that occurred after the change was committed, so that it does not read as
/// "nothing was changed".
fn committed_but(error: KvError) -> KvError {
    match error {
        KvError::Unavailable(why) | KvError::NoRoom(why) => KvError::Unknown(format!(
            "the change is committed but has not reached every group yet: {why}"
        )),
        other => other,
    }
}

fn unexpected(outcome: &Outcome) -> KvError {
    let what = match outcome {
        Outcome::Done(_) => "the result has the wrong type",
        Outcome::Stale => "a concurrent change came first",
    };
    KvError::Unknown(format!("unexpected response from group 0: {what}"))
}
