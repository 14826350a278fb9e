//! `minikv compact`: reclaims all garbage now, and reports what it freed and what still waits for the release delay.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use minikv_base::env::{clock, task};
use minikv_base::types::KvError;
use minikv_state::read;
use minikv_storage::engine::unreadable;
use minikv_storage::log::Stream;

use super::{Phase, UpkeepProgress};
use crate::Node;
use crate::background::Goal;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

impl Node {
    pub(super) async fn compact_for_operator(&self, run: &UpkeepProgress) -> Result<(), KvError> {
        if self.has_unreadable_rows() {
            let why = "rows are damaged and may reference data that looks like garbage; run `minikv repair` for details";
            return Err(KvError::Damaged(why.to_owned()));
        }
        if self.waits_for_backup() {
            let why = "a backup is reading from this node; try again when it has finished";
            return Err(KvError::Unavailable(why.to_owned()));
        }
        self.release_due().await?;
        let before = self.sealed_segments();
        let moved_before = self.compaction_moved.load(Ordering::Relaxed);
        let segments = self.log.segments().into_iter();
        let sealed = segments.filter(|segment| !segment.open);
        let unused: u64 = sealed
            .map(|segment| u64::from(segment.length).saturating_sub(self.live_in(&segment)))
            .sum();
        // Writes continue meanwhile, so the log size alone does not show progress.
        let note = || {
            let left = self.sealed_segments();
            let deleted = before.iter().filter(|(name, _)| !left.contains_key(name));
            let deleted: u64 = deleted.map(|(_, length)| length).sum();
            let moved = self.compaction_moved.load(Ordering::Relaxed) - moved_before;
            let freed = deleted.saturating_sub(moved);
            run.progress(Phase::Compacting, freed, unused);
            run.note(|report| report.freed_bytes = freed);
        };
        let mut work = std::pin::pin!(self.compact_on_request(Goal::Everything));
        let done = loop {
            note();
            if let Ok(done) = clock::timeout(PROGRESS_INTERVAL, &mut work).await {
                break done;
            }
        };
        note();
        done?;
        let unreleased = self.unreleased_bytes().await?;
        run.note(|report| report.unreleased_bytes = unreleased);
        Ok(())
    }

    /// Releases now the data that background jobs would release in their next rounds.
    async fn release_due(&self) -> Result<(), KvError> {
        // If the sweep fails, the remainder is reported as unreleased.
        if let Err(error) = self.sweep_now().await {
            tracing::warn!(%error, "could not release all unreferenced data before compaction");
        }
        let groups = self.router.groups.all();
        if let Some(due) = groups.filter_map(|it| it.replica.all_forgotten_at()).max() {
            clock::sleep_until(due).await;
        }
        self.forget_due()
    }

    async fn unreleased_bytes(&self) -> Result<u64, KvError> {
        let mut bytes = 0;
        for group in self.router.groups.all() {
            let count = move || read::unreleased_bytes(&*group.replica.engine.view());
            bytes += task::blocking(count).await.map_err(unreadable)?;
        }
        Ok(bytes)
    }

    /// The length of each sealed segment.
    fn sealed_segments(&self) -> BTreeMap<(Stream, u32), u64> {
        let segments = self.log.segments().into_iter();
        let sealed = segments.filter(|segment| !segment.open);
        sealed
            .map(|segment| ((segment.stream, segment.number), u64::from(segment.length)))
            .collect()
    }
}
