//! The second half of a restore with drives: adds the data of all rows, and packs it as it arrives.
//!
//! ```text
//!   all rows are durable ─ a node starts ─ frames ─ a run is complete ─ packed ─ its segments deleted ─ marker removed
//!                                            ^───────────────────────────────────────────┘
//! ```
//! Always true:
//! * the data directory needs space only for rows and the data in progress, so it may be much smaller
//!   than the store. Small objects are packed too if they would crowd it;
//! * the node serves nothing and runs no job that deletes or packs, because most rows have no data yet;
//! * after a failure, the directory and the drives are empty again.
//!
//! Elsewhere: the rows, and the marker that keeps servers out (`restore`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::Env;
use minikv_base::ids::{PayloadId, StageId, VShard};
use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_drives::DriveCommandError;
use minikv_proto::backup::Row;
use minikv_state::read;
use minikv_storage::log::LogItem;

use super::RestoreError;
use super::holds::item_named;
use super::items::{RestoreSizes, inline_of, runs_of};
use super::pieces::PieceRelocation;
use super::restore::{Claim, absent_items, write_items};
use crate::start::{self, StartPurpose};
use crate::{Node, NodeOptions};

const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A store that has all its rows, and is receiving their data. It ends with `finish` or `abandon`.
pub struct RestoreOntoDrives {
    claim: Claim,
    node: Arc<Node>,
    pieces: PieceRelocation,
    arriving: BTreeMap<StageId, ArrivingRun>,
    /// Whether small objects are packed.
    packs_inline: bool,
    /// Those that come next, each with the key of its row and its length.
    arriving_inline: BTreeMap<PayloadId, (Bytes, u64)>,
    /// The keys of the rows whose contents are complete but not packed yet.
    complete: BTreeMap<VShard, Vec<Bytes>>,
    complete_bytes: u64,
}

struct ArrivingRun {
    key: Bytes,
    run: ChunkRun,
    missing_frames: usize,
}

fn failed(error: KvError) -> RestoreError {
    DriveCommandError::from(error).into()
}

impl RestoreOntoDrives {
    pub(super) async fn begin(
        env: Env,
        options: NodeOptions,
        claim: Claim,
        sizes: RestoreSizes,
        pieces: PieceRelocation,
    ) -> Result<RestoreOntoDrives, RestoreError> {
        let (run_bytes, inline_bytes) = (sizes.runs.sum(), sizes.inline.sum());
        let node = match start::start(env, options, StartPurpose::Restore).await {
            Ok(node) => node,
            Err(error) => {
                claim.give_back().await;
                return Err(error.into());
            }
        };
        let drives = &node.options.drives;
        // A mirror shares its drives with the packs, whose overhead is at most about 2.
        let shared = drives
            .mirror
            .as_ref()
            .map_or(0, |_| run_bytes.saturating_mul(2));
        let shared = shared / drives.paths.len().max(1) as u64;
        let spare = node.log.room().spare().saturating_sub(shared);
        let restore = RestoreOntoDrives {
            packs_inline: inline_bytes > spare / 3 * 2,
            arriving_inline: BTreeMap::new(),
            claim,
            node,
            pieces,
            arriving: BTreeMap::new(),
            complete: BTreeMap::new(),
            complete_bytes: 0,
        };
        if let Err(error) = restore.node.drives.prepare_restore(run_bytes).await {
            restore.abandon().await;
            return Err(error.into());
        }
        Ok(restore)
    }

    /// Announces that the items of these rows come next. A run of earlier rows that still lacks frames
    /// is lost, and is not packed.
    pub fn expect(&mut self, rows: &[Row]) -> Result<(), RestoreError> {
        let rows = &self.pieces.rows(rows.to_vec())?;
        self.arriving.clear();
        if self.packs_inline {
            let min_len = self.node.drives.min_packed_len();
            self.arriving_inline = inline_of(rows)?;
            self.arriving_inline
                .retain(|_, (_, len)| *len >= min_len.into());
        }
        for (stage, (key, run)) in runs_of(rows)? {
            let missing_frames = self.node.store.missing(&run)?.len();
            if missing_frames > 0 {
                let arriving = ArrivingRun {
                    key,
                    run,
                    missing_frames,
                };
                self.arriving.insert(stage, arriving);
            }
        }
        Ok(())
    }

    /// Whether an item of the expected rows was already added for another row.
    pub fn has_item(&self, name: &Bytes) -> Result<bool, RestoreError> {
        let item = item_named(&self.pieces.new_name(name))?;
        Ok(self.node.store.locations.get(&item)?.is_some() || self.is_packed(item)?)
    }

    fn is_packed(&self, item: LogItem) -> Result<bool, RestoreError> {
        let LogItem::Frame { chunk, .. } = item else {
            return Ok(false);
        };
        let group = self.node.router.groups.get(item.group()).map_err(failed)?;
        let extent = read::extent(&*group.replica.view(), chunk.vshard, chunk.stage)?;
        Ok(extent.is_some())
    }

    /// Adds items as (name, data) pairs. Skips items that are already present or packed, because
    /// several rows may reference the same one.
    pub async fn add_items(&mut self, items: Vec<(Bytes, Bytes)>) -> Result<(), RestoreError> {
        let storage = self.node.host.storage.clone();
        let incoming: u64 = items.iter().map(|(_, bytes)| bytes.len() as u64).sum();
        let spare = storage.log.measure_room()?.spare();
        let limit = (self.node.options.limits.packs.pack_bytes / 2).min(spare / 2);
        if self.complete_bytes + incoming > limit {
            self.pack().await?;
        }
        let (mut new, mut stages) = (BTreeMap::new(), Vec::new());
        for (item, bytes) in absent_items(&storage, self.pieces.items(items))? {
            if self.is_packed(item)? {
                continue;
            }
            if let LogItem::Frame { chunk, .. } = item {
                stages.push(chunk.stage);
            }
            new.insert(item, bytes);
        }
        let inline = new.keys().filter_map(|item| match item {
            LogItem::Payload(payload) => self.arriving_inline.remove(payload),
            LogItem::Frame { .. } => None,
        });
        let inline: Vec<_> = inline.collect();
        write_items(&storage, &self.claim.dir, new).await?;
        for (key, len) in inline {
            // An object's row begins with its shard, as two bytes.
            self.complete.entry(VShard(key[1])).or_default().push(key);
            self.complete_bytes += len;
        }
        stages.into_iter().for_each(|stage| self.count_frame(stage));
        if storage.budget.is_over() {
            storage.store.checkpoint_places().await?;
        }
        Ok(())
    }

    fn count_frame(&mut self, stage: StageId) {
        let Some(arriving) = self.arriving.get_mut(&stage) else {
            // The run belongs to a prepared transaction, and stays in the data directory for now.
            return;
        };
        arriving.missing_frames -= 1;
        if arriving.missing_frames == 0
            && let Some(ArrivingRun { key, run, .. }) = self.arriving.remove(&stage)
        {
            self.complete.entry(run.vshard).or_default().push(key);
            self.complete_bytes += run.len;
        }
    }

    /// Packs the complete contents, and reclaims their space in the log.
    async fn pack(&mut self) -> Result<(), RestoreError> {
        if self.complete.is_empty() {
            return Ok(());
        }
        let rows = std::mem::take(&mut self.complete);
        self.complete_bytes = 0;
        self.node.drives.pack_rows(rows).await.map_err(failed)?;
        self.node.compact_now().await.map_err(failed)
    }

    /// Turns the directory and the drives into a usable store. After an error, they are empty again.
    pub async fn finish(mut self) -> Result<(), RestoreError> {
        if let Err(error) = self.make_durable().await {
            self.abandon().await;
            return Err(error);
        }
        self.node.shutdown(CLOSE_TIMEOUT).await;
        self.claim.complete().await
    }

    async fn make_durable(&mut self) -> Result<(), RestoreError> {
        self.pack().await?;
        self.node.log.sync().await?;
        self.node.checkpoint_now().await.map_err(failed)?;
        Ok(self.node.store.checkpoint_places().await?)
    }

    /// Removes everything that was written.
    pub async fn abandon(self) {
        self.node.shutdown(CLOSE_TIMEOUT).await;
        self.claim.give_back().await;
    }
}
