//! Writes, looks up and deletes objects, and copies them within a shard.

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::task;
use minikv_base::types::{
    Bucket, Conditions, Deleted, KvError, LockChange, NewContent, NewVersion, Refusal, Version,
    VersionSelector, Written,
};
use minikv_proto::entry as wire;
use minikv_state::apply_result::Done;
use minikv_state::command::Evidence;
use minikv_state::entry::{self, Body};
use minikv_state::lock;
use minikv_state::read::{self, Decisions, Lookup};
use minikv_storage::log::WriteKind;

use super::plan::{CommandOutcome, CommandPlan};
use super::read_fence::needs_fence;
use super::{Kv, SmallPut};
use crate::chunk::put::abandon;
use crate::chunk::{replicate, route};
use crate::shard::put_queue::MAX_QUEUED_BYTES;
use crate::txn::resolver;

impl Kv {
    /// Writes a new version. `new.size` must be the content's length.
    pub fn put<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: Bytes,
        new: NewVersion,
        content: NewContent,
        conditions: Conditions,
    ) -> BoxFuture<'a, Result<Written, KvError>> {
        // On a single node, an entry costs little, and concurrent ones share their fsync anyway.
        if self.inner.is_clustered
            && let NewContent::Inline(value) = &content
            && value.len() <= MAX_QUEUED_BYTES.min(self.inner.inline_bytes)
            && conditions == Conditions::default()
            && new.ttl.is_none()
            && self.preserved.is_none()
        {
            let value = value.clone();
            return Box::pin(self.put_queued(bucket, SmallPut { key, new, value }));
        }
        self.put_alone(bucket, key, new, content, conditions)
    }

    /// Like `put`, with an entry of its own.
    pub(super) fn put_alone<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: Bytes,
        new: NewVersion,
        content: NewContent,
        conditions: Conditions,
    ) -> BoxFuture<'a, Result<Written, KvError>> {
        Box::pin(async move {
            let to_check = minikv_base::planted!(
                "conditions-checked-by-the-gateway",
                self.check_before_write(bucket, &key, conditions).await?,
                conditions
            );
            let conditions = entry::conditions(&to_check);
            let version = entry::new_version(&new);
            let mut claim = ContentClaim::new(self, content)?;
            let mut plan = CommandPlan::new(self, bucket, &key)?;
            let outcome = claim.run(&mut plan, |target, content| {
                Body::Put(wire::Put {
                    target: Some(target),
                    conditions: conditions.clone(),
                    version: version.clone(),
                    content,
                })
            });
            let outcome = outcome.await;
            claim.clean_up(&plan, &outcome);
            match outcome? {
                Done::Written(written) => Ok(written),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Finds a version, which can be a delete marker (the gateway then responds with 404 or 405).
    /// `None` means that the version definitely does not exist.
    pub fn head<'a>(
        &'a self,
        bucket: &'a Bucket,
        key: &'a [u8],
        which: &'a VersionSelector,
    ) -> BoxFuture<'a, Result<Option<Version>, KvError>> {
        Box::pin(async move {
            let key = Bytes::copy_from_slice(key);
            let group = self.router().route(bucket.id, &key)?.group;
            if needs_fence(bucket, &group) {
                self.fence_older_writes(bucket, &group).await?;
            }
            let mut decisions = Decisions::new();
            loop {
                let look =
                    group.query(|view| read::version(view, bucket.id, &key, which, &decisions));
                match look.await? {
                    Lookup::Known(version) => return Ok(version),
                    Lookup::Undecided(txns) => {
                        resolver::learn_decisions(self.router(), &group, &txns, &mut decisions)
                            .await?
                    }
                }
            }
        })
    }

    /// `Current` removes the object or adds a delete marker, depending on the bucket's versioning.
    /// `Null` and `Id` remove that version permanently. Deleting a missing version is not an error
    /// (`existed: false`) unless a condition requires it to exist. `Refused(Locked)`: object lock
    /// protects the version.
    pub async fn delete(
        &self,
        bucket: &Bucket,
        key: Bytes,
        which: VersionSelector,
        conditions: Conditions,
    ) -> Result<Deleted, KvError> {
        self.delete_with_bypass(bucket, key, which, conditions, false)
            .await
    }

    /// Like `delete`. With `bypass_governance`, a retention of mode GOVERNANCE does not protect the version.
    pub async fn delete_with_bypass(
        &self,
        bucket: &Bucket,
        key: Bytes,
        which: VersionSelector,
        conditions: Conditions,
        bypass_governance: bool,
    ) -> Result<Deleted, KvError> {
        let conditions = entry::conditions(&conditions);
        let mut plan = CommandPlan::new(self, bucket, &key)?;
        let version = match &which {
            VersionSelector::Current => None,
            VersionSelector::Null => Some(wire::delete_version::Version::Null(true)),
            VersionSelector::Id(id) => match plan.seq_of(*id).await? {
                Some(seq) => Some(wire::delete_version::Version::Seq(seq)),
                None if conditions.is_some() => return Err(Refusal::NoSuchVersion.into()),
                None => return Ok(Deleted::default()),
            },
        };
        let outcome = plan.run(WriteKind::Releasing, &[], |target| match &version {
            None => Body::Delete(wire::Delete {
                target: Some(target),
                conditions: conditions.clone(),
            }),
            Some(version) => Body::DeleteVersion(wire::DeleteVersion {
                target: Some(target),
                conditions: conditions.clone(),
                version: Some(*version),
                bypass_governance,
            }),
        });
        match outcome.await?.done()? {
            Done::Deleted(deleted) => Ok(deleted),
            other => Err(unexpected(&other)),
        }
    }

    /// Replaces a version's tags without creating a new version.
    /// `Refused(NoSuchKey | NoSuchVersion)`: the version does not exist or is a delete marker.
    pub async fn set_tags(
        &self,
        bucket: &Bucket,
        key: Bytes,
        which: VersionSelector,
        tags: Bytes,
    ) -> Result<Written, KvError> {
        self.change_tags(bucket, key, which, tags, None).await
    }

    /// Like `set_tags`, for callers that change only some tags. `Refused(PreconditionFailed)`: the
    /// tags no longer match those in `version`, and nothing was changed.
    pub async fn replace_tags(
        &self,
        bucket: &Bucket,
        version: &Version,
        tags: Bytes,
    ) -> Result<Written, KvError> {
        let (key, which) = (version.key.clone(), VersionSelector::Id(version.id));
        let old = Some(version.new.tags.clone());
        self.change_tags(bucket, key, which, tags, old).await
    }

    async fn change_tags(
        &self,
        bucket: &Bucket,
        key: Bytes,
        which: VersionSelector,
        tags: Bytes,
        replaces: Option<Bytes>,
    ) -> Result<Written, KvError> {
        let mut plan = CommandPlan::new(self, bucket, &key)?;
        let version = match &which {
            VersionSelector::Current => None,
            VersionSelector::Null => Some(wire::set_tags::Version::Null(true)),
            VersionSelector::Id(id) => {
                let seq = plan.seq_of(*id).await?.ok_or(Refusal::NoSuchVersion)?;
                Some(wire::set_tags::Version::Seq(seq))
            }
        };
        // Removing tags frees space.
        let kind = if tags.is_empty() {
            WriteKind::Releasing
        } else {
            WriteKind::Ordinary
        };
        let outcome = plan.run(kind, &[], |target| {
            Body::SetTags(wire::SetTags {
                target: Some(target),
                version,
                tags: tags.clone(),
                replaces: replaces.clone(),
            })
        });
        match outcome.await?.done()? {
            Done::Written(written) => Ok(written),
            other => Err(unexpected(&other)),
        }
    }

    /// Changes a version's lock without creating a new version. `Refused(Locked)`: the current lock
    /// forbids the change; `NoLock`: the bucket has no object lock; `NoSuchKey | NoSuchVersion`: as
    /// for `set_tags`.
    pub async fn set_lock(
        &self,
        bucket: &Bucket,
        key: Bytes,
        which: VersionSelector,
        change: LockChange,
        bypass_governance: bool,
    ) -> Result<Written, KvError> {
        let mut plan = CommandPlan::new(self, bucket, &key)?;
        let version = match &which {
            VersionSelector::Current => None,
            VersionSelector::Null => Some(wire::set_lock::Version::Null(true)),
            VersionSelector::Id(id) => {
                let seq = plan.seq_of(*id).await?.ok_or(Refusal::NoSuchVersion)?;
                Some(wire::set_lock::Version::Seq(seq))
            }
        };
        let change = match change {
            LockChange::Hold(on) => wire::set_lock::Change::Hold(on),
            LockChange::Retention(new) => wire::set_lock::Change::Retention(lock::retention(new)),
        };
        // On a full disk, a lock may have to be lifted before anything can be deleted.
        let outcome = plan.run(WriteKind::Releasing, &[], |target| {
            Body::SetLock(wire::SetLock {
                target: Some(target),
                version,
                change: Some(change),
                bypass_governance,
            })
        });
        match outcome.await?.done()? {
            Done::Written(written) => Ok(written),
            other => Err(unexpected(&other)),
        }
    }

    /// Copies a version without moving data, if source and target are in the same shard. They
    /// always are when an object is copied onto itself. Otherwise returns `None`, and the gateway
    /// copies the data. `Refused(NoSuchVersion)` means that the source was deleted or replaced
    /// concurrently and must be read again.
    pub async fn copy_within(
        &self,
        source: &Version,
        bucket: &Bucket,
        key: Bytes,
        new: NewVersion,
        conditions: Conditions,
    ) -> Result<Option<Written>, KvError> {
        let mut plan = CommandPlan::new(self, bucket, &key)?;
        let from = self.router().route(source.bucket, &source.key)?;
        if from.vshard != plan.route.vshard {
            return Ok(None);
        }
        let seq = source.id.open(from.vshard).ok_or(Refusal::NoSuchVersion)?;
        let conditions = entry::conditions(&conditions);
        let version = entry::new_version(&new);
        loop {
            let source_epoch = match source.bucket == plan.bucket.id {
                true => plan.bucket.epoch,
                false => {
                    let of = self.router().bucket_by_id(source.bucket).await?;
                    of.ok_or(Refusal::NoSuchBucket)?.epoch
                }
            };
            let body = Body::Copy(wire::Copy {
                target: Some(plan.target()),
                conditions: conditions.clone(),
                version: version.clone(),
                source_bucket: source.bucket.0,
                source_epoch,
                source_key: source.key.clone(),
                source_seq: seq,
            });
            let group = plan.route.group.clone();
            let answer = group.propose(body, &[], WriteKind::Ordinary).await;
            let answer = answer.map_err(|error| self.router().drives.space.explain(error))?;
            match plan.outcome_of(answer).await? {
                Some(CommandOutcome::Done(Done::Written(written))) => return Ok(Some(written)),
                Some(CommandOutcome::SourceChanged) => return Err(Refusal::NoSuchVersion.into()),
                Some(CommandOutcome::Done(other)) => return Err(unexpected(&other)),
                Some(CommandOutcome::PartsChanged | CommandOutcome::StalePlacement) | None => {}
            }
        }
    }
}

/// Maximum attempts to claim content while the group's membership keeps changing.
const MAX_CLAIMS: usize = 4;

/// The content of a new version or part, as an entry carries it.
pub(super) struct ContentClaim {
    pub payload: Bytes,
    pub content: Option<wire::NewContent>,
    staged: Option<minikv_base::types::Staged>,
}

impl ContentClaim {
    pub(super) fn new(kv: &Kv, content: NewContent) -> Result<ContentClaim, KvError> {
        let claim = ContentClaim::of(content);
        claim.check_inline(kv)?;
        Ok(claim)
    }

    /// Creates a claim without checking the size of inline content. The caller must still call
    /// `check_inline`.
    pub(super) fn of(content: NewContent) -> ContentClaim {
        match content {
            NewContent::Inline(payload) => ContentClaim {
                content: entry::inline(&payload),
                payload,
                staged: None,
            },
            // The body was empty, so the stage is not needed.
            NewContent::Staged(staged) if staged.run.len == 0 => ContentClaim {
                payload: Bytes::new(),
                content: None,
                staged: Some(staged),
            },
            NewContent::Staged(staged) => ContentClaim {
                payload: Bytes::new(),
                content: entry::staged(&staged),
                staged: Some(staged),
            },
        }
    }

    pub(super) fn check_inline(&self, kv: &Kv) -> Result<(), KvError> {
        match self.payload.len() > kv.inner.inline_bytes {
            true => {
                let what = "inline data exceeds the size limit".to_owned();
                Err(Refusal::Unsupported(what).into())
            }
            false => Ok(()),
        }
    }

    /// The staged value, if any. Includes an empty value, whose stage is not needed.
    pub(super) fn staged(&self) -> Option<&minikv_base::types::Staged> {
        self.staged.as_ref()
    }

    /// Replaces the staged value with the same chunks on more replicas.
    pub(super) fn replace(&mut self, staged: minikv_base::types::Staged) {
        self.content = entry::staged(&staged);
        self.staged = Some(staged);
    }

    /// Proposes the command that `make` builds from the target and content, and retries until there
    /// is a final result. If replicas without the chunks have joined in the meantime, sends them
    /// the chunks and claims again. A run whose pack was closed moves to the log first.
    pub(super) async fn run(
        &mut self,
        plan: &mut CommandPlan<'_>,
        make: impl Fn(wire::Target, Option<wire::NewContent>) -> Body,
    ) -> Result<Done, KvError> {
        for _ in 0..MAX_CLAIMS {
            let content = &self.content;
            let outcome = plan.run(WriteKind::Ordinary, &self.payload, |target| {
                make(target, content.clone())
            });
            let outcome = outcome.await?;
            let (CommandOutcome::StalePlacement, Some(staged)) = (&outcome, &mut self.staged)
            else {
                return outcome.done();
            };
            let group = &plan.route.group;
            match Evidence::from_copies(std::mem::take(&mut staged.copies)) {
                Evidence::Drives(_) => {
                    let drives = &plan.kv.router().drives;
                    let moved = Box::pin(route::move_to_log(drives, group, staged)).await;
                    *staged = moved.map_err(|error| drives.space.explain(error))?;
                    plan.restart_timeout();
                }
                Evidence::Replicas(copies) => {
                    // This node must first learn the membership that caused the claim to be rejected.
                    Box::pin(group.query(read::members)).await?;
                    staged.copies =
                        Box::pin(replicate::complete(group, &staged.run, copies)).await?;
                }
            }
            self.content = entry::staged(staged);
        }
        Err(KvError::Unavailable(
            "the Raft group's membership is changing too quickly".to_owned(),
        ))
    }

    /// Abandons the stage if the command did not claim it. If the outcome is unknown, the sweeper
    /// handles it.
    pub(super) fn clean_up<T>(self, plan: &CommandPlan<'_>, outcome: &Result<T, KvError>) {
        let Some(staged) = self.staged else {
            return;
        };
        let claimed = self.content.is_some();
        let group = plan.route.group.clone();
        match outcome {
            Ok(_) if claimed => group.memory.forget(staged.stage),
            // A final rejection has already ended the stage.
            Err(KvError::Refused(_)) if claimed => group.memory.forget(staged.stage),
            Err(KvError::Unknown(_)) => {}
            _ => {
                task::spawn(async move {
                    abandon(&group, staged.run.vshard, staged.stage).await;
                });
            }
        }
    }
}

pub(super) fn unexpected(done: &Done) -> KvError {
    // Report only the result's type: the result itself can hold a bucket's settings, and this text
    // can reach a client.
    let kind = match done {
        Done::Nothing => "empty",
        Done::Written(_) => "write",
        Done::Deleted(_) => "delete",
        Done::Stage(_) => "stage",
        Done::Upload(_) => "upload",
        Done::PartCounter(_) => "part counter",
        Done::Completed(_) => "completed upload",
        Done::Session(_) => "session",
        Done::Bucket(_) => "bucket",
        Done::More(_) => "progress",
        Done::Txn(_) => "transaction state",
        Done::Transacted(_) | Done::Prepared(..) => "transaction writes",
        Done::Usage(_) => "usage",
        Done::Number(_) => "number",
        Done::Each(_) => "results of items",
    };
    KvError::Unknown(format!("unexpected result type: {kind}"))
}

#[cfg(feature = "planted")]
impl Kv {
    /// The planted bug: checks the conditions first, then writes without any.
    async fn check_before_write(
        &self,
        bucket: &Bucket,
        key: &[u8],
        conditions: Conditions,
    ) -> Result<Conditions, KvError> {
        let there = self.head(bucket, key, &VersionSelector::Current).await?;
        let etag = there.map(|version| version.new.etag);
        let holds = match (&conditions.if_match, &conditions.if_none_match) {
            (Some(wanted), _) => etag.is_some_and(|etag| wanted.contains(&etag)),
            (None, Some(_)) => etag.is_none(),
            (None, None) => true,
        };
        match holds {
            true => Ok(Conditions::default()),
            false => Err(Refusal::PreconditionFailed.into()),
        }
    }
}
