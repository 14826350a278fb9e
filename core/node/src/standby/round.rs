//! A round, and the loop that repeats it.
//!
//! ```text
//!   hold ─ check the lineage ─ key ring ─ fetch rows and data ─ commit the journal ─ fetch damaged data ─ release ─ free ─ compact
//! ```
//! Always true:
//! * unless the disk is full, nothing is freed while an item is missing, and an interrupted round
//!   leaves its data for the next one;
//! * a pause follows each round, because the primary reclaims no space during a hold.

use std::convert::Infallible;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Either};
use minikv_base::env::clock;
use minikv_base::env::task::race;
use minikv_proto::standby::{Compare, Round, Track, compare::Method};

use super::journal::Journal;
use super::marker::shortened;
use super::primary::{HeldGroup, in_time};
use super::read_window::ReadWindow;
use super::{Primary, Standby, StandbyError, StandbyStatus};
use crate::backup::{BackupPoint, HoldRenewal};

pub(super) const MIN_PAUSE: Duration = Duration::from_secs(60);
/// Otherwise days of lag would follow a first copy that takes days.
const MAX_PAUSE: Duration = Duration::from_secs(15 * 60);
/// Compaction may take this long, or as long as the rest of its round.
const COMPACTION_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Default)]
pub struct RoundReport {
    /// Rows that changed.
    pub rows: u64,
    /// Payloads and frames that were fetched, and their size.
    pub items: u64,
    pub bytes: u64,
    pub freed_items: u64,
    /// Groups whose rows were all compared, because the primary did not know their changes.
    pub scanned_groups: u32,
    pub took: Duration,
}

type OnRound<'a> = dyn FnMut(Result<&RoundReport, &StandbyError>, &StandbyStatus) + Send + 'a;

impl Standby {
    /// Runs rounds until an error is fatal.
    pub async fn follow(
        &mut self,
        primary: &dyn Primary,
        on_round: &mut OnRound<'_>,
    ) -> StandbyError {
        loop {
            let began = clock::now();
            match self.round(primary).await {
                Err(error) if error.is_fatal() => return error,
                outcome => on_round(outcome.as_ref(), &self.status()),
            }
            let next = clock::now() + began.elapsed().min(MAX_PAUSE).max(self.min_pause);
            match self.verify().await {
                Err(error) if error.is_fatal() => return error,
                Err(error) => on_round(Err(&error), &self.status()),
                Ok(()) => {}
            }
            clock::sleep_until(next).await;
        }
    }

    /// Brings the standby up to date, and records the outcome here and on the primary.
    pub fn round<'a>(
        &'a mut self,
        primary: &'a dyn Primary,
    ) -> BoxFuture<'a, Result<RoundReport, StandbyError>> {
        Box::pin(async move {
            let counter = self.marker.counter;
            let outcome = self.update(primary).await;
            let cleaned = self
                .clean_up(outcome.as_ref().is_err_and(StandbyError::is_full))
                .await;
            self.marker.last_error = None;
            self.marker.attempted =
                Some(shortened(&primary.address())).filter(|at| *at != self.marker.primary);
            let outcome = self.record(cleaned.and(outcome)).await;
            if self.marker.counter > counter
                && let Err(error) = in_time(primary.report(&self.status())).await
            {
                tracing::warn!(%error, "cannot report the standby's state to the primary");
            }
            outcome
        })
    }

    /// A round and a step of verification, for a follower that then exits. A second round fetches
    /// what is damaged, so that the status tells whether the standby can be promoted.
    pub async fn last_round(&mut self, primary: &dyn Primary) -> Result<RoundReport, StandbyError> {
        let (began, mut report) = (clock::now(), self.round(primary).await?);
        self.verify().await?;
        if self.marker.missing_items > 0 {
            let repair = self.round(primary).await?;
            report.rows += repair.rows;
            report.items += repair.items;
            report.bytes += repair.bytes;
            report.freed_items += repair.freed_items;
            report.scanned_groups += repair.scanned_groups;
            report.took = began.elapsed();
        }
        Ok(report)
    }

    /// Saves the marker, with the error if there is one.
    pub(super) async fn record<T>(
        &mut self,
        outcome: Result<T, StandbyError>,
    ) -> Result<T, StandbyError> {
        if let Err(error) = &outcome {
            self.marker.last_error = Some(shortened(&error.to_string()));
        }
        let saved = self.save().await;
        match outcome {
            Err(error) if error.is_fatal() => Err(error),
            outcome => saved.and(outcome),
        }
    }

    async fn update(&mut self, primary: &dyn Primary) -> Result<RoundReport, StandbyError> {
        if let Some(why) = &self.marker.stopped
            && self.marker.stopped_permanently
        {
            return Err(StandbyError::Stopped(why.clone()));
        }
        // A full disk may have interrupted it.
        self.apply_journal().await?;
        let (began, had_garbage) = (clock::now(), self.marker.has_garbage);
        let mut report = RoundReport::default();
        let journal = self.hold_and_copy(primary, &mut report).await?;
        if self.marker.missing_items == 0 {
            report.freed_items = self.free((!had_garbage).then_some(&journal)).await?;
        }
        self.compact(began.elapsed()).await?;
        report.took = began.elapsed();
        Ok(report)
    }

    async fn hold_and_copy(
        &mut self,
        primary: &dyn Primary,
        report: &mut RoundReport,
    ) -> Result<Journal, StandbyError> {
        let method = Some(Method::Track(Track {}));
        in_time(primary.compare(Compare {
            method,
            ..Compare::default()
        }))
        .await?;
        let began_ms = clock::wall_ms();
        let point = in_time(primary.hold()).await?;
        let copied = {
            let renewal = HoldRenewal::default();
            let (copy, keep) = (
                renewal.watch(self.copy(primary, &point, began_ms, report).boxed()),
                keep_hold(primary, point.id, &renewal),
            );
            let Either::Left(copied) = race(copy, keep).await;
            copied
        };
        if let Err(error) = in_time(primary.release(point.id)).await {
            tracing::debug!(%error, "cannot release the hold; it expires in five minutes");
        }
        copied
    }

    async fn copy(
        &mut self,
        primary: &dyn Primary,
        point: &BackupPoint,
        began_ms: u64,
        report: &mut RoundReport,
    ) -> Result<Journal, StandbyError> {
        self.check_lineage(primary, point).await?;
        self.storage.use_formats_of(point.version);
        self.marker.has_garbage = true;
        self.save().await?;
        in_time(primary.save_keyring()).await?;
        self.open_groups().await?;
        self.window = ReadWindow::new();
        let groups = HeldGroup::all(primary, point);
        if self.marker.round.is_none() {
            self.first_copy(&groups, report).await?;
        }
        let mut journal = self.begin_journal()?;
        for held in &groups {
            self.copy_group(held, &mut journal, report).await?;
        }
        let round = Round {
            number: self.status().rounds + 1,
            began_ms,
            cluster_version: point.version.0,
            groups: point.groups.clone(),
            floor_ms: point.floor_ms,
        };
        self.commit(&journal, Some(round), None).await?;
        self.repair_missing(&groups, report).await?;
        Ok(journal)
    }

    async fn clean_up(&mut self, is_full: bool) -> Result<(), StandbyError> {
        self.remove_unneeded_journal()?;
        // If unreferenced data stayed, no later round might fit, whatever the primary deletes.
        if is_full && self.marker.journal_len.is_none() {
            self.free(None).await?;
            self.compact(Duration::ZERO).await?;
        }
        Ok(())
    }

    pub(super) async fn compact(&mut self, round_time: Duration) -> Result<(), StandbyError> {
        let deadline = clock::now() + round_time.max(COMPACTION_TIME);
        for damaged in self
            .compaction
            .run_offline(&self.storage.store, deadline)
            .await?
        {
            self.references.set_missing(&damaged, true)?;
        }
        self.checkpoint_missing().await
    }
}

async fn keep_hold(primary: &dyn Primary, hold: u64, renewal: &HoldRenewal) -> Infallible {
    loop {
        renewal.due().await;
        if let Err(error) = in_time(primary.keep(hold)).await {
            tracing::debug!(%error, "cannot renew the hold; the round fails if it expires");
        }
    }
}
