//! One run of `minikv backup`: check the destination, copy, verify if that is due, and prune.
//!
//! Always true:
//! * nothing is pruned after a backup that is known to be incomplete, damaged or archived;
//! * once damage is recorded, every run verifies its backup and copies the damaged files again.
//!
//! Elsewhere: when runs happen (`schedule`), which destinations are refused (`preflight`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use indicatif::BinaryBytes;
use minikv_admin::backup_record::{
    BackupEvent, BackupReport, DestinationRecord, RecordedBackup, age_ms, encryption_text,
};
use minikv_base::env::clock;
use minikv_service::tenancy::bandwidth::TenantBandwidth;

use super::catalog::{self, BackupCatalog, ListedBackup};
use super::destination::{BackupDestination, BackupStorage, is_damage, is_unusable};
use super::manifest::{self, FINISHED, Manifest};
use super::take::{self, BackupPlan, FinishedBackup};
use super::unreadable::RETRIEVE;
use super::{BackupArgs, history, preflight, prune, verify};
use minikv_client::CliClient;
use minikv_client::connection::ServerConnection;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

pub struct BackupJob<'a> {
    args: &'a BackupArgs,
    destination: &'a BackupDestination,
    output: Output,
    /// The server's record, or what this process has seen if the server has none.
    known: DestinationRecord,
    /// What the last verification found.
    damaged_files: BTreeSet<String>,
    /// The report of a backup that counts only once its verification has a result.
    unreported: Option<BackupEvent>,
    /// The limit for a directory. A bucket's connection has its own.
    bandwidth: TenantBandwidth,
    /// Whether the last run reached the server.
    pub has_begun: bool,
    /// Whether the last run added a backup, even if it then failed.
    pub has_copied: bool,
}

impl<'a> BackupJob<'a> {
    pub fn new(args: &'a BackupArgs, destination: &'a BackupDestination, output: Output) -> Self {
        BackupJob {
            args,
            destination,
            output,
            known: DestinationRecord::default(),
            damaged_files: BTreeSet::new(),
            unreported: None,
            bandwidth: TenantBandwidth::default(),
            has_begun: false,
            has_copied: false,
        }
    }

    /// Limits the transfers to and from a bucket. For a directory, it limits the reads from the
    /// server, and those of a verification.
    pub fn limit_bandwidth(&self, bytes_per_second: u64) {
        if let BackupStorage::Bucket(bucket) = self.destination.storage() {
            bucket.connection.bandwidth.set(bytes_per_second);
        } else {
            self.bandwidth.set(bytes_per_second);
        }
    }

    pub async fn run(&mut self) -> Result<(), Failure> {
        (self.has_begun, self.has_copied) = (false, false);
        // A restarted server may have new ports or keys.
        let server = self.args.target.connection()?;
        preflight::check_location(self.destination, &server)?;
        let has_record = match self.read_record(&server).await {
            // The request for the backup is denied too, with a more useful message.
            Err(failure) if self.args.every.is_none() && failure.exit == Exit::Denied => false,
            read => read?,
        };
        self.has_begun = true;
        if let Some(every_seconds) = self.args.every {
            self.report(None, BackupEvent::Scheduled { every_seconds })
                .await;
            if let BackupStorage::Bucket(bucket) = self.destination.storage() {
                // The keys of the first run were read a moment ago.
                bucket.connection.renew_keys(Duration::from_secs(1)).await?;
            }
        }
        if let Err(failure) = self.destination.prepare(self.output).await {
            self.record_unreadable_backup(&failure).await;
            return Err(failure);
        }
        let (args, destination, last) = (self.args, self.destination, self.known.backup.as_ref());
        let is_new =
            preflight::check_contents(args, destination, last, has_record, self.output).await?;
        preflight::warn_about_shared_disk(destination, &server, self.output).await;
        let mut taken = self.take(&server, self.args.full, is_new).await?;
        let mut verified = false;
        if taken.is_restorable() && self.is_verification_due() {
            match self.verify(&taken.manifest).await {
                Err(failure) if is_unusable(&failure) => {
                    self.output
                        .hint(&failure.what, "the data is being copied again now");
                    let is_full = self.damaged_files.is_empty();
                    taken = self.take(&server, is_full, false).await?;
                    self.verify(&taken.manifest).await?;
                }
                result => result?,
            }
            verified = true;
        }
        self.prune_and_print(&taken, verified).await
    }

    /// The rest of the interval, if this schedule was healthy before a restart. In any other case a
    /// run is due, and reports what is wrong.
    pub(crate) async fn time_until_due(&mut self) -> Option<Duration> {
        let server = self.args.target.connection().ok()?;
        self.read_record(&server).await.ok()?;
        let last = self.known.backup.as_ref()?;
        let names = manifest::names(self.destination, FINISHED).await.ok()?;
        let is_healthy =
            names.contains(&last.name) && !self.known.failed && !self.known.is_damaged();
        if !is_healthy || self.known.every_seconds != self.args.every {
            return None;
        }
        let age = Duration::from_millis(age_ms(last.finished_ms, clock::wall_ms())?);
        Duration::from_secs(self.args.every?).checked_sub(age)
    }

    /// Returns whether the server keeps a record.
    async fn read_record(&mut self, server: &ServerConnection) -> Result<bool, Failure> {
        let Some(status) = history::read(server).await? else {
            return Ok(false);
        };
        let label = self.destination.label();
        let mut records = status.destinations.into_iter().map(|one| one.record);
        match records.find(|one| one.destination == label && one.backup.is_some()) {
            Some(record) => self.known = record,
            None => self.known.verification = None,
        }
        Ok(true)
    }

    pub async fn report(&mut self, backup: Option<&Manifest>, event: BackupEvent) {
        self.known.apply(event.clone(), clock::wall_ms());
        // A verification needs no server.
        if let Ok(server) = self.args.target.connection()
            && server.keys.is_some()
        {
            let store = backup.map(|backup| backup.store.cluster.clone());
            let report = BackupReport {
                destination: self.destination.label(),
                store,
                event,
            };
            history::report(&server, &report, self.output).await;
        }
    }

    async fn take(
        &mut self,
        server: &ServerConnection,
        full: bool,
        is_new: bool,
    ) -> Result<FinishedBackup, Failure> {
        let (client, began) = (CliClient::admin(server.clone())?, Instant::now());
        let recorded = self.known.backup.as_ref().map(|last| last.name.as_str());
        let taken = Box::pin(take::run(
            client,
            self.bandwidth.download.clone(),
            self.destination,
            &self.damaged_files,
            BackupPlan {
                full,
                is_new,
                recorded,
            },
            self.output,
        ))
        .await?;
        self.has_copied = true;
        let backup = &taken.manifest;
        if taken.is_restorable() {
            let event = BackupEvent::Finished {
                name: backup.name.clone(),
                duration_ms: began.elapsed().as_millis() as u64,
                bytes: backup.bytes(),
                encrypted: Some(self.destination.is_encrypted()),
                series: backup.series.clone(),
            };
            // A schedule whose verification keeps failing must become overdue.
            if self.known.failed && self.is_verification_due() {
                self.unreported = Some(event);
            } else {
                self.unreported = None;
                self.report(Some(backup), event).await;
            }
        }
        Ok(taken)
    }

    fn is_verification_due(&self) -> bool {
        let is_old = self.known.verification.as_ref().is_none_or(|last| {
            age_ms(last.finished_ms, clock::wall_ms())
                .is_none_or(|age| age / 1000 >= self.args.verify_every)
        });
        self.known.is_damaged() || (self.args.every.is_some() && is_old)
    }

    pub(crate) async fn backup_to_verify(&mut self) -> Result<Manifest, Failure> {
        let chosen = self.choose_backup().await;
        if let Err(failure) = &chosen {
            self.record_unreadable_backup(failure).await;
        }
        chosen
    }

    /// Without a name, fails unless the destination still has its newest backup.
    async fn choose_backup(&self) -> Result<Manifest, Failure> {
        let (destination, wanted) = (self.destination, self.args.name.as_deref());
        // Before the listing, which must not be older than the record.
        let records = self.records_if_reachable().await;
        let mut names = manifest::finished(destination).await?;
        names.retain(|name| name.starts_with(wanted.unwrap_or_default()));
        let catalog = BackupCatalog::read(destination, names).await?;
        let mut newest = catalog.newest(destination, wanted.unwrap_or_default())?;
        if wanted.is_none() {
            newest = newest_by_record(destination, &catalog, newest, records)?;
            let complete =
                catalog.check_for_lost_manifest(destination, &newest.name, "", self.output);
            complete.await?;
            // A restore only warns of this damage.
            manifest::newest(destination).await?;
        }
        Manifest::read(destination, FINISHED, &newest.name).await
    }

    /// A verification needs no server. Its report warns if one could not be reached.
    async fn records_if_reachable(&self) -> Vec<DestinationRecord> {
        if let Ok(server) = self.args.target.connection()
            && server.keys.is_some()
            && let Ok(Some(status)) = history::read(&server).await
        {
            return Vec::from_iter(status.destinations.into_iter().map(|one| one.record));
        }
        Vec::new()
    }

    /// After damage to a manifest or to the destination's key, records whether that has made the
    /// server's last backup unreadable.
    async fn record_unreadable_backup(&mut self, cause: &Failure) {
        if is_damage(cause)
            && let Ok(server) = self.args.target.connection()
            && self.read_record(&server).await.is_ok()
            && let Some(last) = self.known.backup.clone()
            && let Err(failure) = Manifest::read(self.destination, FINISHED, &last.name).await
            && is_damage(&failure)
        {
            let (name, intact) = (last.name, false);
            self.report(None, BackupEvent::Verified { name, intact })
                .await;
        }
    }

    /// Records the result, unless the destination could not be read.
    pub async fn verify(&mut self, backup: &Manifest) -> Result<(), Failure> {
        self.damaged_files.clear();
        let (bandwidth, found) = (&self.bandwidth.download, &mut self.damaged_files);
        let result = verify::run(self.destination, backup, bandwidth, found, self.output).await;
        if result.as_ref().err().is_none_or(is_damage) {
            if let Some(finished) = self.unreported.take() {
                self.report(Some(backup), finished).await;
            }
            let (name, intact) = (backup.name.clone(), result.is_ok());
            self.report(Some(backup), BackupEvent::Verified { name, intact })
                .await;
        }
        result
    }

    async fn prune_and_print(&self, taken: &FinishedBackup, verified: bool) -> Result<(), Failure> {
        let BackupJob {
            args,
            destination,
            output,
            ..
        } = *self;
        let backup = &taken.manifest;
        // Do not prune if this backup is missing data, because older backups may still contain it.
        let keep = args.keep.filter(|_| taken.is_restorable());
        let pruned = prune::run(destination, backup, keep, output).await;
        if keep.is_some()
            && let BackupStorage::Bucket(bucket) = destination.storage()
        {
            bucket.versions.warn_if_kept(output);
        }
        let deleted = pruned.as_deref().unwrap_or_default();
        let mut json = destination.with_encryption(backup.json());
        json["written_bytes"] = taken.written.into();
        json["paused_ms"] = taken.paused_ms.into();
        json["deleted"] = deleted.into();
        json["verified"] = verified.into();
        let mut text = format!(
            "backup {} is in {destination}: {} of data, {} newly written, {}",
            backup.name,
            BinaryBytes(backup.bytes()),
            BinaryBytes(taken.written),
            encryption_text(destination.is_encrypted())
        );
        text.extend(verified.then_some(", verified"));
        text.extend(deleted.iter().map(|name| format!("\ndeleted {name}")));
        output.answer(|| text, || json)?;
        pruned?;
        if let Some(why) = &taken.missing_key {
            let what = format!("the backup was written, but its key ring is incomplete: {why}");
            return Err(Failure::new(Exit::Failure, what));
        }
        match backup.lost() {
            0 if taken.archived > 0 => {
                let what = format!(
                    "the backup was written, but {} of its files are already archived, so it cannot be restored now",
                    taken.archived
                );
                Err(Failure::new(Exit::Failure, what).fix(RETRIEVE))
            }
            0 => Ok(()),
            lost => {
                let what = format!(
                    "the backup is missing {lost} pieces of object data that no node could read"
                );
                Err(Failure::new(Exit::Failure, what)
                    .fix("minikv verify --deep lists the affected objects"))
            }
        }
    }
}

/// Checks `newest` against the last backup that the server has recorded for this destination. Fails
/// if that is missing, and returns it instead if its manifest does not show its position.
fn newest_by_record<'a>(
    destination: &BackupDestination,
    catalog: &'a BackupCatalog,
    newest: &'a ListedBackup,
    records: Vec<DestinationRecord>,
) -> Result<&'a ListedBackup, Failure> {
    let label = destination.label();
    // The same directory may also be known by another path.
    let recorded = records.into_iter().filter_map(|record| {
        let is_here = |last: &RecordedBackup| catalog.find(&last.name).is_some();
        let is_named = record.destination == label;
        record.backup.filter(|last| is_named || is_here(last))
    });
    let Some(last) = recorded.max_by_key(|last| last.finished_ms) else {
        return Ok(newest);
    };
    if let Some(listed) = catalog.find(&last.name) {
        let is_unplaced = listed.outline.is_err() || listed.may_follow(newest);
        return Ok(if is_unplaced { listed } else { newest });
    }
    let series = &newest.outline.as_ref().map_err(Failure::clone)?.series;
    let is_other_disk = series.is_some() && last.series.is_some() && *series != last.series;
    if is_other_disk {
        return Ok(newest);
    }
    Err(catalog::missing(destination, &last.name, &newest.name))
}
