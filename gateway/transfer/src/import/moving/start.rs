//! What happens between MinIO's restart and the first request. Clients wait meanwhile.
//!
//! Always true:
//! * its time does not depend on the number of objects;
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
use serde_json::Value;

use super::ledger::{BucketRecord, HIDDEN_RECORDS, Stage};
use super::{Mover, MovingBucket};
use crate::import::bucket::Inspected;
use crate::import::listing::BucketListing;
use crate::import::minio::{self, admin_call};
use crate::import::passes::Import;
use crate::import::report::NotCopied;
use crate::import::settings::{NOTIFICATIONS, get};
use crate::import::transfer::{VersionCopier, at_source, is_transient};

/// How long clients wait for the check of the source's objects. A longer one runs while they are served.
const CHECK_TIME: Duration = Duration::from_secs(2);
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
        let names = timeout(CHECK_TIME, import.source_buckets()).await;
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
    /// Sets up the buckets whose move has not begun. Returns whether their objects have been checked.
    pub(super) async fn start(
        &self,
        identities: impl AsyncFnOnce() -> Result<(), Failure>,
    ) -> Result<bool, Failure> {
        let is_dry_run = self.import.args.dry_run;
        let new = self.buckets.values().filter(|it| it.stage.get().is_none());
        let new = Vec::from_iter(new);
        let is_first = new.len() == self.buckets.len();
        let mut inspected = Vec::new();
        if !new.is_empty() {
            let deployment = self.deployment().await?;
            for some in new.chunks(AT_ONCE) {
                let some = some.iter().map(|bucket| self.inspect(bucket, &deployment));
                inspected.extend(futures::future::try_join_all(some).await?);
            }
            minio::warn_of_hidden_objects(self.import.output);
            minio::warn_of_leading_slashes(self.import.output);
        }
        if is_first || is_dry_run {
            self.check_layout().await?;
        }
        let mut is_checked = false;
        if is_dry_run {
            self.check().await?;
        } else if is_first && let Ok(checked) = timeout(CHECK_TIME, self.check()).await {
            is_checked = checked.map(|()| true)?;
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
            note("The move can start. Nothing was changed.");
            return Ok(true);
        }

        self.ledger.take_over().await?;
        let begin = |bucket| self.set_stage(bucket, Stage::Started, Some(MovePhase::Moving));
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

    pub(super) async fn set_stage(
        &self,
        bucket: &MovingBucket<'a>,
        stage: Stage,
        phase: Option<MovePhase>,
    ) -> Result<(), Failure> {
        let deployment = bucket.deployment.borrow().clone();
        let record = BucketRecord { deployment, stage };
        self.ledger
            .record_bucket(bucket.name, &record, phase)
            .await?;
        bucket.stage.set(Some(stage));
        Ok(())
    }

    pub(super) async fn source_info(&self) -> Result<Value, Failure> {
        let info = self
            .import
            .source
            .send_json(admin_call("info").once())
            .await;
        info.map_err(|failure| match at_source(failure) {
            failure if is_transient(&failure) => failure,
            failure => failure.fix("--move needs a MinIO server, and its root key"),
        })
    }

    async fn deployment(&self) -> Result<String, Failure> {
        let info = self.source_info().await?;
        let id = info["deploymentID"].as_str().filter(|id| !id.is_empty());
        let unknown = || Failure::new(Exit::Unavailable, "it does not report its deployment ID");
        Ok(id.ok_or_else(|| at_source(unknown()))?.to_owned())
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

    /// MinIO would send the deletions of `--delete-source` on to its replica.
    async fn check_replication(&self, bucket: &str) -> Result<(), Failure> {
        if !self.args.delete_source {
            return Ok(());
        }
        match get(self.import.source, bucket, "replication").await {
            Err(failure) if failure.exit == Exit::NotFound => Ok(()),
            Err(failure) => Err(at_source(failure)),
            Ok(_) => {
                let what = format!(
                    "MinIO replicates bucket {bucket}, so --delete-source could empty the replica too"
                );
                let fix = "remove the rules first: mc replicate rm --all --force ALIAS/BUCKET";
                Err(Failure::new(Exit::Precondition, what).fix(fix))
            }
        }
    }

    /// Confirms that the source is the same as before, and stops it from expiring objects or reporting deletions.
    pub(super) async fn prepare_source(&self, bucket: &MovingBucket<'a>) -> Result<(), Failure> {
        let prepare = async || {
            let (name, source) = (bucket.name, self.import.source);
            if self.deployment().await? != *bucket.deployment.borrow() {
                let what = format!("the move of bucket {name} began with another MinIO server");
                let fix = "check --from, and that MinIO's drives are mounted";
                return Err(Failure::new(Exit::Precondition, what).fix(fix));
            }
            self.check_replication(name).await?;
            let put = async |resource, document: String| {
                let call = ClientCall::new(Method::PUT)
                    .bucket(name)
                    .query(resource, "");
                let sent = source.send(call.document(document.into())).await;
                sent.map(drop).map_err(at_source)
            };
            match get(source, name, "lifecycle").await {
                Ok(rules) => {
                    let rules = String::from_utf8_lossy(&rules);
                    put(
                        "lifecycle",
                        rules.replace("<Status>Enabled<", "<Status>Disabled<"),
                    )
                    .await?;
                }
                Err(failure) if failure.exit == Exit::NotFound => {}
                Err(failure) => return Err(at_source(failure)),
            }
            if self.args.delete_source {
                put(NOTIFICATIONS.1, "<NotificationConfiguration/>".to_owned()).await?;
            }
            Ok(())
        };
        let prepared = bucket
            .is_source_ready
            .get_or_try_init(|| Box::pin(prepare()));
        prepared.await.copied()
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
