//! What happens between MinIO's restart and the first request. Clients wait meanwhile.
//!
//! Always true:
//! * a bucket's move begins only after its objects have been checked;
//! * after a dry run, the time does not depend on the number of objects;
//! * a move that has begun starts again without the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use http::Method;
use minikv_base::env::clock::timeout;
use minikv_client::ClientCall;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::note;
use minikv_model::object::moving::MovePhase;
use minikv_state::cluster_version::ClusterVersion;

use super::ledger::{BucketRecord, HIDDEN_RECORDS, KeySums, Stage};
use super::unlisted::can_search;
use super::{Mover, MovingBucket};
use crate::import::bucket::Inspected;
use crate::import::listing::BucketListing;
use crate::import::minio;
use crate::import::passes::Import;
use crate::import::report::NotCopied;
use crate::import::transfer::{VersionCopier, at_source};

/// After this time, a restart continues without the source, and a check explains why clients wait.
const PATIENCE: Duration = Duration::from_secs(2);
const AT_ONCE: usize = 8;

/// The buckets whose move has begun, and those that the command selects.
pub async fn bucket_names(
    import: &Import<'_>,
    records: &BTreeMap<String, BucketRecord>,
) -> Result<Vec<String>, Failure> {
    let args = &import.args.moving;
    let mut names = if records.is_empty() {
        let names = import.source_buckets().await;
        names.map_err(|failure| match failure.exit {
            Exit::Denied => failure.fix("use MinIO's root key, and check that MinIO was restarted with its root user and password"),
            _ => failure,
        })?
    } else {
        // If the source is down, `ending` names the buckets that this omits.
        let names = timeout(PATIENCE, import.source_buckets()).await;
        names.ok().and_then(Result::ok).unwrap_or_default()
    };
    let is_known = |name: &str| names.iter().chain(records.keys()).any(|it| it == name);
    let mut excluded = args.exclude.iter();
    if let Some(unknown) = excluded.find(|it| !is_known(it.split('/').next().unwrap_or(it)))
        && records.is_empty()
    {
        let what = format!("--exclude {unknown} names no bucket that is being moved");
        return Err(Failure::new(Exit::Usage, what).fix("write it as BUCKET or BUCKET/PREFIX"));
    }
    names.retain(|name| !args.excludes(name, ""));
    let names = BTreeSet::from_iter(names.into_iter().chain(records.keys().cloned()));
    Ok(Vec::from_iter(names))
}

impl<'a> Mover<'a> {
    /// Sets up the buckets whose move has not begun. Returns whether it has checked all objects itself.
    pub(super) async fn start(
        &self,
        identities: impl AsyncFnOnce() -> Result<(), Failure>,
    ) -> Result<bool, Failure> {
        let is_dry_run = self.import.args.dry_run;
        if is_dry_run {
            self.forget_dry_run().await?;
        }
        let new = self.buckets.values().filter(|it| it.stage.get().is_none());
        let new = Vec::from_iter(new);
        let is_first = new.len() == self.buckets.len();
        let mut inspected = Vec::new();
        if !new.is_empty() {
            self.check_version().await?;
            let deployment = self.deployment().await?;
            for some in new.chunks(AT_ONCE) {
                let some = some.iter().map(|bucket| self.inspect(bucket, &deployment));
                inspected.extend(futures::future::try_join_all(some).await?);
            }
            if !can_search(&self.source_info().await?) {
                self.import.output.hint(
                    "this command cannot read MinIO's drives, so it finds an object such as a/b only after --delete-source has deleted the object a",
                    "run it on MinIO's machine as MinIO's user, or search for such objects (docs/guides/import.md#hidden-objects)",
                );
            }
            minio::warn_of_leading_slashes(self.import.output);
        }
        if is_first || is_dry_run {
            self.check_layout().await?;
        }
        let mut is_checked = false;
        if is_dry_run {
            self.check(&self.unfinished()).await?;
        } else if let unchecked = self.without_dry_run(&new).await?
            && !unchecked.is_empty()
        {
            self.check_while_clients_wait(&unchecked).await?;
            is_checked = unchecked.len() == self.buckets.len();
        }
        if is_first {
            identities().await?;
        }

        let left = NotCopied::default();
        let set_up = async |(bucket, inspected): (&&MovingBucket<'a>, &Inspected)| {
            bucket.settings.prepare(inspected, bucket.report).await?;
            bucket.settings.finish(inspected, bucket.report).await?;
            left.add_all(bucket.report.not_copied());
            Ok::<_, Failure>(())
        };
        let pairs = stream::iter(new.iter().zip(&inspected)).map(Ok);
        pairs.try_for_each_concurrent(AT_ONCE, set_up).await?;
        if let Some(failure) = left.failure(true, false) {
            return Err(failure);
        }
        if is_dry_run {
            self.record_dry_run(&new).await?;
            note("The move can start, within 24 hours and with the same options.");
            return Ok(true);
        }

        self.ledger.take_over().await?;
        // An earlier command may have finished a bucket, and deleted its keys' records, since they were read.
        for (name, record) in self.ledger.buckets().await? {
            if let Some(bucket) = self.buckets.get(name.as_str()) {
                bucket.stage.set(Some(record.stage));
                bucket.deployment.replace(record.deployment);
                bucket.sums.replace(record.sums);
            }
        }
        self.report(false).await?;
        let begin = |bucket| self.set_stage(bucket, Stage::Started, Some(MovePhase::Moving));
        let new = new.into_iter().filter(|it| it.stage.get().is_none());
        let new = stream::iter(new).map(Ok);
        new.try_for_each_concurrent(AT_ONCE, begin).await?;
        for path in self.ledger.all(HIDDEN_RECORDS).await?.into_values() {
            let (bucket, key) = path.split_once('/').unwrap_or_default();
            if self.ledger.verified(bucket, key).await?.is_none() {
                self.hidden.add(path);
            }
        }
        Ok(is_checked)
    }

    async fn check_while_clients_wait(&self, buckets: &[&MovingBucket<'a>]) -> Result<(), Failure> {
        let mut check = Box::pin(self.check(buckets));
        if let Ok(checked) = timeout(PATIENCE, &mut check).await {
            return checked;
        }
        let what = "clients have no service until the objects are checked, because no --dry-run with these options has passed in the last 24 hours";
        let instead = if self.buckets.values().all(|it| it.stage.get().is_none()) {
            "stop this command, restart MinIO on its old address, and do a dry run first"
        } else {
            "run the move with its earlier options again, and do the dry run beside it"
        };
        let Import { bar, output, .. } = self.import;
        bar.suspend(|| output.hint(what, instead));
        check.await
    }

    pub(super) async fn set_stage(
        &self,
        bucket: &MovingBucket<'a>,
        stage: Stage,
        phase: Option<MovePhase>,
    ) -> Result<(), Failure> {
        let sums = bucket.sums.borrow().clone();
        self.save(bucket, stage, sums, phase).await
    }

    pub(super) async fn save(
        &self,
        bucket: &MovingBucket<'a>,
        stage: Stage,
        sums: KeySums,
        phase: Option<MovePhase>,
    ) -> Result<(), Failure> {
        let deployment = bucket.deployment.borrow().clone();
        let record = BucketRecord {
            deployment,
            stage,
            sums,
        };
        self.ledger
            .record_bucket(bucket.name, &record, phase)
            .await?;
        bucket.stage.set(Some(stage));
        bucket.sums.replace(record.sums);
        Ok(())
    }

    /// A single node raises its version by itself.
    async fn check_version(&self) -> Result<(), Failure> {
        let cluster = self.cluster().await?.filter(|it| it.nodes.len() > 1);
        if cluster
            .and_then(|it| it.cluster_version)
            .is_some_and(|it| it.current < ClusterVersion::V20.0)
        {
            let what = "a move needs cluster version 20, because older nodes would show its buckets as complete";
            let fix = "when all nodes run this release, run `minikv cluster upgrade`";
            return Err(Failure::new(Exit::Precondition, what).fix(fix));
        }
        Ok(())
    }

    async fn inspect(
        &self,
        bucket: &MovingBucket<'a>,
        deployment: &str,
    ) -> Result<Inspected, Failure> {
        bucket.deployment.replace(deployment.to_owned());
        let (name, source) = (bucket.name, self.import.source);
        let refuse = |what: String, fix| Err(Failure::new(Exit::Precondition, what).fix(fix));
        let inspected = bucket.settings.inspect(bucket.report).await?;
        let here = BucketListing {
            client: self.import.here,
            ..self.source_listing(name)
        };
        if inspected.exists() && !here.page(None).await?.lines.is_empty() {
            let what = format!("bucket {name} already has objects in minikv");
            return refuse(
                what,
                "delete it from minikv, or leave it in MinIO with --exclude",
            );
        }
        self.check_replication(name).await?;
        let call = ClientCall::new(Method::GET)
            .bucket(name)
            .query("uploads", "");
        let uploads = source.send_xml(call).await.map_err(at_source)?;
        let mut keys = uploads.all("Upload").map(|upload| upload.text_of("Key"));
        if let Some(key) = keys.find(|key| !self.args.excludes(name, key))
            && !self.args.exclude_uploads
        {
            let what = format!("open multipart uploads cannot be moved, such as {name}/{key}");
            return refuse(what, "let them finish, or add --exclude-uploads");
        }
        Ok(inspected)
    }

    pub(super) async fn copier<'b>(
        &self,
        bucket: &'b MovingBucket<'a>,
    ) -> Result<&'b VersionCopier<'a>, Failure> {
        let create = async || {
            let inspected = bucket.settings.inspect(bucket.report).await?;
            Ok(VersionCopier {
                is_of_move: true,
                locks_by_default: inspected.has_lock_here,
                ..self
                    .import
                    .copier(bucket.settings, bucket.report, &inspected)
            })
        };
        bucket.copier.get_or_try_init(|| Box::pin(create())).await
    }
}
