//! Fetches payloads and frames from the primary, and stores them under the primary's names.
//!
//! Always true: an item is stored only if it matches its checksum, and at most a few responses are in
//! memory.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::try_join_all;
use minikv_base::env::clock;
use minikv_base::ids::PayloadId;
use minikv_cluster::store::items_of;
use minikv_proto::backup::Read;
use minikv_state::entry::crc64;
use minikv_state::read;
use minikv_storage::engine::View;
use minikv_storage::engine::location_key::LocationKey;
use minikv_storage::log::LogItem;
use prost::Message;

use super::primary::HeldGroup;
use super::read_window::MAX_READS;
use super::{PrimaryError, RoundReport, Standby, StandbyError};
use crate::backup::{PayloadPiece, write_items};

/// Limits the data that recovery scans after a crash.
const CHECKPOINT_BYTES: u64 = 256 << 20;

impl Standby {
    /// Stores these items, replacing any damaged copies. Returns those that the primary cannot read.
    pub(super) async fn fetch(
        &self,
        held: &HeldGroup<'_>,
        items: &[LogItem],
        report: &mut RoundReport,
    ) -> Result<Vec<LogItem>, StandbyError> {
        let shares = items.chunks(items.len().div_ceil(MAX_READS).max(1));
        let fetches: Vec<_> = shares
            .map(|share| self.fetch_in_order(held, share))
            .collect();
        let mut unreadable = Vec::new();
        for (bytes, failed) in try_join_all(fetches).await? {
            report.bytes += bytes;
            unreadable.extend(failed);
        }
        report.items += (items.len() - unreadable.len()) as u64;
        let store = &self.storage.store;
        if store
            .locations
            .wait_for_blob_bytes(CHECKPOINT_BYTES)
            .now_or_never()
            .is_some()
        {
            store.checkpoint_places().await?;
        }
        Ok(unreadable)
    }

    /// Like `fetch`, for items of any of these groups. Also returns those of other groups.
    pub(super) async fn fetch_from(
        &self,
        groups: &[HeldGroup<'_>],
        mut items: Vec<LogItem>,
        report: &mut RoundReport,
    ) -> Result<Vec<LogItem>, StandbyError> {
        for held in groups {
            let wanted: Vec<_> = items
                .extract_if(.., |item| u32::from(item.group().0) == held.at.group)
                .collect();
            items.extend(self.fetch(held, &wanted, report).await?);
        }
        Ok(items)
    }

    /// Returns the stored bytes and the unreadable items.
    async fn fetch_in_order(
        &self,
        held: &HeldGroup<'_>,
        mut wanted: &[LogItem],
    ) -> Result<(u64, Vec<LogItem>), StandbyError> {
        let (mut stored, mut unreadable) = (0, Vec::new());
        while !wanted.is_empty() {
            let items = wanted.iter().map(name_of).collect();
            // Held until the response is stored, so that a failure of the next read cannot discard it.
            let slot = self.window.begin().await?;
            let began = clock::now();
            let response = held
                .read(Read {
                    items,
                    ..Read::default()
                })
                .await?;
            let (size, took) = (response.encoded_len(), began.elapsed());
            let received = response.items;
            let split = wanted
                .split_at_checked(received.len())
                .filter(|_| !received.is_empty());
            let (asked, rest) = split.ok_or_else(PrimaryError::corrupt)?;
            let mut intact = BTreeMap::new();
            for (item, mut found) in asked.iter().zip(received) {
                if found.name != name_of(item)
                    || found.bytes.as_deref().map_or(0, crc64) != found.crc64
                {
                    return Err(PrimaryError::corrupt().into());
                }
                if found.bytes.is_none() {
                    found.bytes = self.moved_inline(item).await?;
                }
                match found.bytes {
                    Some(bytes) => {
                        stored += bytes.len() as u64;
                        intact.insert(*item, bytes);
                    }
                    None => unreadable.push(*item),
                }
            }
            if !intact.is_empty() {
                write_items(&self.storage, self.dir(), intact).await?;
            }
            self.window.end(slot, size, took);
            wanted = rest;
        }
        Ok((stored, unreadable))
    }

    /// A small object that moves to the primary's drives turns from a payload into a frame. If those
    /// drives fail before the next round, the standby's payload is the only copy of that frame.
    async fn moved_inline(&self, frame: &LogItem) -> Result<Option<Bytes>, StandbyError> {
        let LogItem::Frame { chunk, .. } = frame else {
            return Ok(None);
        };
        let (store, stage) = (&self.storage.store, chunk.stage);
        let before = LogItem::Payload(PayloadId {
            group: stage.group,
            index: stage.index,
            term: 0,
        });
        if let [item @ LogItem::Payload(payload)] = store.locations.items(Some(&before), 1)?[..]
            && let Some(key) = self.references.row_of(&item)?
            && let Some(row) = self.groups[usize::from(payload.group.0)].get(&key)?
            && let Some(content) = read::inline_of_row(&key, row)?
            && let Ok(run) = read::run_of_inline(chunk.vshard, stage.incarnation, &content)
            && items_of(&run).eq([*frame])
        {
            let piece = PayloadPiece {
                payload,
                offset: content.offset,
                len: content.len,
                crc64: content.crc64,
            };
            return Ok(self
                .read_intact(item)
                .await?
                .and_then(|bytes| piece.copy_from(&bytes)));
        }
        Ok(None)
    }
}

fn name_of(item: &LogItem) -> Bytes {
    Bytes::copy_from_slice(LocationKey::of(item).bytes())
}
