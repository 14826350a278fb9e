//! Finds the standby's missing and damaged data, and repairs it: items from the primary, and files
//! of rows from their mirror copies.
//!
//! Always true: an unreadable item keeps its location until an intact copy is stored, because the
//! fault may pass.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::ids::VShard;
use minikv_base::types::KvError;
use minikv_cluster::store::ReadItemError;
use minikv_state::read;
use minikv_storage::engine::repair::ScrubPosition;
use minikv_storage::engine::{Engine, EngineError, View};
use minikv_storage::log::{LogItem, SegmentFault};

use super::marker::shortened;
use super::primary::HeldGroup;
use super::references::{MISSING, REFERENCED, cursor_after};
use super::{RoundReport, Standby, StandbyError};

/// With one step a minute, everything is verified about once a week, if the disk is fast enough.
const STEPS_PER_PASS: u64 = 10_000;
const MIN_STEP_BYTES: u64 = 4 << 20;
/// Reading an item costs this many bytes more than its length.
const ITEM_COST: u64 = 4 << 10;
const MAX_STEP_TIME: Duration = Duration::from_secs(30);
const MAX_NAMED_OBJECTS: usize = 10;

#[derive(Clone, Copy, Debug, Default)]
pub struct VerifyReport {
    /// Objects and upload parts.
    pub objects: u64,
    pub read_bytes: u64,
}

fn step_bytes(total: u64) -> u64 {
    (total / STEPS_PER_PASS).max(MIN_STEP_BYTES)
}

impl Standby {
    /// Verifies the next part of the directory. The next round fetches what is damaged.
    pub fn verify(&mut self) -> BoxFuture<'_, Result<(), StandbyError>> {
        Box::pin(async move {
            let verified = async {
                self.apply_journal().await?;
                self.verify_rows(step_bytes).await?;
                self.verify_segments().await?;
                self.verify_items().await?;
                self.checkpoint_missing().await
            };
            let outcome = verified.await;
            self.record(outcome).await
        })
    }

    /// Lists all missing data, for the next round to fetch. `deep` also reads every byte.
    /// `on_progress` receives the totals so far.
    pub fn verify_all<'a>(
        &'a mut self,
        deep: bool,
        on_progress: &'a (dyn Fn(VerifyReport) + Sync),
    ) -> BoxFuture<'a, Result<VerifyReport, StandbyError>> {
        Box::pin(async move {
            if self.marker.round.is_none() {
                return Err(StandbyError::NoCompleteRound);
            }
            let mut report = VerifyReport::default();
            if deep {
                self.scrub_positions.clear();
                self.verify_rows(|_| u64::MAX).await?;
            }
            for rows in &self.groups {
                for found in rows.scan(&[], &[]) {
                    let (key, row) = found?;
                    report.objects += read::contents_of_row(&key, row)?.len() as u64;
                }
                on_progress(report);
            }
            let mut cursor = Bytes::new();
            while deep && let Some(items) = self.references.page(REFERENCED, &mut cursor)? {
                for item in items {
                    match self.read_intact(item).await? {
                        Some(bytes) => report.read_bytes += bytes.len() as u64,
                        None => self.references.set_missing(&item, true)?,
                    }
                }
                on_progress(report);
                self.end_page().await?;
            }
            self.repair_missing(&[], &mut RoundReport::default())
                .await?;
            self.find_missing().await?;
            self.save().await?;
            Ok(report)
        })
    }

    /// `budget` gives the bytes to read from a store of some size.
    async fn verify_rows(&mut self, budget: fn(u64) -> u64) -> Result<(), StandbyError> {
        let mut stores = vec![
            self.storage.store.locations.store(),
            self.references.0.store(),
        ];
        stores.extend(self.groups.iter().map(|rows| rows.store()));
        self.scrub_positions
            .resize(stores.len(), ScrubPosition::default());
        for (store, position) in stores.into_iter().zip(&mut self.scrub_positions) {
            store.check_files();
            let mut left = budget(2 * store.set().info().bytes);
            while left > 0 {
                let Some(bytes) = store.scrub_next(position) else {
                    *position = ScrubPosition::default();
                    break;
                };
                left = left.saturating_sub(bytes);
            }
            if !store.damage().is_empty() {
                store.repair().await?;
            }
            if let Some(lost) = store.damage().into_iter().find(|file| !file.repairable) {
                return Err(StandbyError::Damaged(format!(
                    "{}: {}",
                    lost.file, lost.what
                )));
            }
        }
        Ok(())
    }

    async fn verify_segments(&mut self) -> Result<(), StandbyError> {
        // Reads would not notice that an open file was deleted.
        self.storage.log.check_files(0).await?;
        let losses = self.storage.store.lost_segments();
        if losses.is_empty() || self.marker.missing_items > 0 {
            return Ok(());
        }
        self.find_missing().await?;
        let is_repaired = self.marker.missing_items == 0 && !self.marker.has_garbage;
        for lost in losses {
            if is_repaired && matches!(lost.fault, SegmentFault::Truncated { .. }) {
                self.storage
                    .log
                    .pad_segment(lost.stream, lost.number)
                    .await?;
            }
        }
        Ok(())
    }

    async fn verify_items(&mut self) -> Result<(), StandbyError> {
        let segments = self.storage.store.locations.segments().into_iter();
        let mut left = step_bytes(
            segments
                .map(|(_, _, live)| live.bytes + live.items * ITEM_COST)
                .sum(),
        );
        let (began, mut cursor) = (clock::now(), self.marker.verify_from.clone());
        while let Some(items) = self.references.page(REFERENCED, &mut cursor)? {
            for item in items {
                let bytes = self.read_intact(item).await?;
                if bytes.is_none() {
                    self.references.set_missing(&item, true)?;
                }
                left = left.saturating_sub(ITEM_COST + bytes.map_or(0, |bytes| bytes.len() as u64));
                if left == 0 || began.elapsed() >= MAX_STEP_TIME {
                    self.marker.verify_from = cursor_after(REFERENCED, &item);
                    return Ok(());
                }
            }
            self.end_page().await?;
        }
        self.marker.verify_from.clear();
        Ok(())
    }

    /// Reads an item from the device. `None` if it is missing or damaged.
    pub(super) async fn read_intact(&self, item: LogItem) -> Result<Option<Bytes>, StandbyError> {
        if !self.is_stored(&item)? {
            return Ok(None);
        }
        match self.storage.store.scrub_item(item).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(ReadItemError::Absent(_) | ReadItemError::Other(KvError::Damaged(_))) => Ok(None),
            Err(ReadItemError::Other(error)) => Err(error.into()),
        }
    }

    pub(super) fn is_stored(&self, item: &LogItem) -> Result<bool, EngineError> {
        Ok(matches!(self.storage.store.locate(item)?, Some((_, None))))
    }

    /// Lists all needed items that have no location or are in a lost file. It reads no data.
    pub(super) async fn find_missing(&mut self) -> Result<(), StandbyError> {
        let mut cursor = Bytes::new();
        while let Some(items) = self.references.page(REFERENCED, &mut cursor)? {
            for item in items {
                if !self.is_stored(&item)? {
                    self.references.set_missing(&item, true)?;
                }
            }
            self.end_page().await?;
        }
        self.checkpoint_missing().await
    }

    /// Takes the items off the missing list that are unneeded, readable again, or can be fetched
    /// from `groups`.
    pub(super) async fn repair_missing(
        &mut self,
        groups: &[HeldGroup<'_>],
        report: &mut RoundReport,
    ) -> Result<(), StandbyError> {
        let mut cursor = Bytes::new();
        while let Some(items) = self.references.page(MISSING, &mut cursor)? {
            let mut lacking = Vec::new();
            for item in &items {
                if self.references.row_of(item)?.is_some()
                    && self.read_intact(*item).await?.is_none()
                {
                    lacking.push(*item);
                }
            }
            let mut lacking = self.fetch_from(groups, lacking, report).await?;
            lacking.sort_unstable();
            for item in items
                .iter()
                .filter(|item| lacking.binary_search(item).is_err())
            {
                self.references.set_missing(item, false)?;
            }
            self.end_page().await?;
        }
        self.checkpoint_missing().await
    }

    /// Makes the missing list durable, and updates its summary.
    pub(super) async fn checkpoint_missing(&mut self) -> Result<(), StandbyError> {
        self.count_missing()?;
        if self.references.0.overlay_bytes() > 0 {
            self.checkpoint().await?;
        }
        Ok(())
    }

    pub(super) fn count_missing(&mut self) -> Result<(), EngineError> {
        let (mut count, mut objects, mut cursor) = (0, Vec::new(), Bytes::new());
        while let Some(items) = self.references.page(MISSING, &mut cursor)? {
            for item in items {
                let Some(key) = self.references.row_of(&item)? else {
                    continue;
                };
                count += 1;
                if objects.len() < MAX_NAMED_OBJECTS
                    && let Some(name) = self.object_name(&item, &key)?
                    && !objects.contains(&name)
                {
                    objects.push(name);
                }
            }
        }
        (self.marker.missing_items, self.marker.missing_objects) = (count, objects);
        Ok(())
    }

    fn object_name(&self, item: &LogItem, row_key: &Bytes) -> Result<Option<String>, EngineError> {
        let rows = &self.groups[usize::from(item.group().0)];
        let Some((bucket, key)) = read::object_of_row(rows, VShard(row_key[1]), row_key)? else {
            return Ok(None);
        };
        let bucket = read::bucket_by_id(&self.groups[0], bucket)?;
        Ok(bucket.map(|bucket| {
            shortened(&format!(
                "{}/{}",
                bucket.name,
                String::from_utf8_lossy(&key)
            ))
        }))
    }
}
