//! Deletes moved keys from the source.
//!
//! Always true:
//! * versions are deleted by their IDs, and only while minikv has its full redundancy;
//! * the newest version of a key is deleted last.

use std::collections::BTreeMap;
use std::time::Duration;

use http::Method;
use minikv_admin::drives::ErasureResponse;
use minikv_base::env::clock;
use minikv_client::ClientCall;
use minikv_client::exit::{Exit, Failure};
use minikv_service::outbound::copy::legal_hold_xml;
use minikv_service::outbound::xml::escaped;
use tokio::sync::mpsc;

use super::check::lock_of;
use super::key::BYPASS;
use super::{Mover, MovingBucket};
use crate::import::listing::{Key, Version};
use crate::import::settings::{LOCK, get};
use crate::import::space::admin_call;
use crate::import::transfer::{at_source, expect, is_transient};

const MAX_DELETES: usize = 1_000;
const EARLY_INTERVAL: Duration = Duration::from_millis(200);

impl<'a> Mover<'a> {
    /// Fails if the store can lose a write that it has acknowledged when one disk fails, although it has drives.
    pub(super) async fn check_layout(&self) -> Result<(), Failure> {
        if !self.args.delete_source {
            return Ok(());
        }
        let erasure: ErasureResponse = self.admin.send_json(admin_call("erasure")).await?;
        if erasure.data_dir_unprotected || erasure.snapshots.is_some() {
            let what = "minikv's data directory is not mirrored on its drives, so --delete-source would leave new copies on one disk";
            let fix = "start minikv with drives only, and no --data-dir";
            return Err(Failure::new(Exit::Precondition, what).fix(fix));
        }
        Ok(())
    }

    async fn check_redundancy(&self) -> Result<(), Failure> {
        let groups = self
            .cluster()
            .await?
            .map(|it| it.groups)
            .unwrap_or_default();
        let erasure: ErasureResponse = self.admin.send_json(admin_call("erasure")).await?;
        let (health, packs) = (self.summary().await?.health, erasure.report);
        let mut drives = packs.drives.iter();
        let why = if health.nodes_down + health.nodes_lagging > 0 {
            "a node is down or behind"
        } else if drives.any(|drive| !["online", "drained"].contains(&drive.state.as_str())) {
            "a drive is not online"
        } else if packs.degraded_bytes + packs.unreadable_bytes > 0
            || !packs.missing_groups.is_empty()
            || groups.iter().any(|group| {
                group.missing_copies_unknown.is_some()
                    || group.missing_copies.values().any(|count| *count > 0)
            })
        {
            "some data lacks a replica or fragment"
        } else {
            return Ok(());
        };
        let what = format!("nothing is deleted from MinIO while {why}");
        Err(Failure::new(Exit::Unavailable, what).fix("see `minikv status`"))
    }

    async fn may_have_locks(&self, bucket: &MovingBucket<'a>) -> Result<bool, Failure> {
        match get(self.import.source, bucket.name, LOCK.1).await {
            Err(failure) if is_transient(&failure) => Err(at_source(failure)),
            lock => Ok(lock.is_ok()),
        }
    }

    /// Returns the keys that the source has kept, each with the reason.
    pub(super) async fn remove(
        &self,
        bucket: &MovingBucket<'a>,
        keys: &[Key],
    ) -> Result<BTreeMap<String, String>, Failure> {
        let mut kept = BTreeMap::new();
        if keys.is_empty() {
            return Ok(kept);
        }
        self.check_redundancy().await?;
        self.confirm_source(bucket).await?;
        let mut refusals = 0;
        let mut keep = |key: &str, why: &str| {
            refusals += 1;
            kept.insert(
                key.to_owned(),
                format!("moved, but MinIO does not delete it: {why}"),
            );
        };
        let call = |method| {
            ClientCall::new(method)
                .bucket(bucket.name)
                .header(BYPASS, "true")
        };
        let mut batch: Vec<(&str, &Version)> = Vec::new();
        for Key { name, versions } in keys {
            for version in versions.iter().rev() {
                let call = |method| call(method).key(name).version(Some(&version.id));
                let mut calls = Vec::new();
                if lock_of(version).hold == Some(Some(true)) {
                    let release = call(Method::PUT).query("legal-hold", "");
                    calls.push(release.document(legal_hold_xml(false).into()));
                }
                // XML cannot hold such a key.
                if name.contains(|c: char| c.is_control() || ('\u{FFFE}'..='\u{FFFF}').contains(&c))
                {
                    calls.push(call(Method::DELETE));
                } else {
                    batch.push((name, version));
                }
                for call in calls {
                    match self.import.source.send(call).await {
                        Err(failure) if is_transient(&failure) => return Err(at_source(failure)),
                        Err(failure) if failure.exit != Exit::NotFound => keep(name, &failure.what),
                        _ => {}
                    }
                }
            }
        }
        for some in batch.chunks(MAX_DELETES) {
            let objects = String::from_iter(some.iter().map(|(key, version)| {
                let (key, id) = (escaped(key), escaped(&version.id));
                format!("<Object><Key>{key}</Key><VersionId>{id}</VersionId></Object>")
            }));
            let document = format!("<Delete><Quiet>true</Quiet>{objects}</Delete>");
            let delete = call(Method::POST)
                .query("delete", "")
                .document(document.into());
            let result = self
                .import
                .source
                .send_xml(delete)
                .await
                .map_err(at_source)?;
            expect(&result, "DeleteResult")?;
            for error in result.all("Error") {
                keep(error.text_of("Key"), error.text_of("Message"));
            }
        }
        if refusals < keys.iter().map(|key| key.versions.len()).sum::<usize>() {
            bucket.has_shrunk.set(true);
            self.room.wait_again();
        }
        Ok(kept)
    }

    /// Frees the space of the keys that requests have moved. The sweep retries and reports what fails here.
    pub(super) async fn remove_early(&self, mut moved: mpsc::Receiver<(&'a str, Key)>) {
        let mut batch = Vec::new();
        while moved.recv_many(&mut batch, MAX_DELETES).await > 0 {
            let mut by_bucket = BTreeMap::<_, Vec<_>>::new();
            for (bucket, key) in batch.drain(..) {
                by_bucket.entry(bucket).or_default().push(key);
            }
            for (name, keys) in by_bucket {
                let bucket = &self.buckets[name];
                // Only the sweep knows the keys' locks.
                if self.may_have_locks(bucket).await.is_ok_and(|may| !may) {
                    drop(self.remove(bucket, &keys).await);
                }
            }
            clock::sleep(EARLY_INTERVAL).await;
        }
    }
}
