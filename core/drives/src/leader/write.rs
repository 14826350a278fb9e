//! Writes one pack, from loose runs, small objects or other packs.
//!
//! ```text
//!   choose drives ── open ── read, encode and write each stripe ── trailers ── seal ── attach the runs
//! ```
//! Always true:
//! * memory does not depend on the size of the pack: one stripe is written while the next is encoded;
//! * after any failure the runs are still where they were.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{try_join, try_join_all};
use futures::stream::BoxStream;
use minikv_base::env::{memory, task};
use minikv_base::ids::{DriveId, PackId, VShard};
use minikv_base::types::KvError;
use minikv_base::types::content::ChunkRun;
use minikv_cluster::chunk::get::{self, Extent};
use minikv_cluster::group::Group;
use minikv_cluster::store::{ReadItemError, ReadSource};
use minikv_proto::entry::{self as wire, change_packs::Change};
use minikv_proto::row::DriveState;
use minikv_state::apply_result::Done;
use minikv_state::packs::MAX_ATTACHED;
use minikv_storage::drive::{FragmentName, PackEncoder, PackLayout, PackTrailer};

use super::{FRESH, Packer, Writing, members_and_tolerance};
use crate::node::{change_packs, drive_failed};
use crate::plan::outlook;
use crate::plan::space::PackRequest;

/// The most bytes in one write.
const PIECE: usize = 1 << 20;

/// The bytes of a pack's runs, end to end.
type PackContent = BoxStream<'static, Result<Bytes, ReadItemError>>;

pub(super) struct PackSource {
    pub run: ChunkRun,
    /// The pack that it is in. `None` if it is loose.
    pub from: Option<PackId>,
}

/// The budget in MiB for the buffers of all packs that this node writes.
pub(super) fn memory_mib() -> u32 {
    (memory::budget() >> 20)
        .div_ceil(32)
        .clamp(memory::scaled(192) as u64, 2048) as u32
}

/// A pack whose files an entry has named.
struct OpenedPack {
    id: PackId,
    layout: PackLayout,
    files: Vec<(DriveId, FragmentName)>,
}

impl Packer {
    pub(super) async fn write_pack(
        &self,
        group: &Arc<Group>,
        vshard: VShard,
        sources: Vec<PackSource>,
        request: PackRequest,
    ) -> Result<(), KvError> {
        let writing = self.begin_writing();
        let runs: Vec<ChunkRun> = sources.iter().map(|source| source.run.clone()).collect();
        let extents = runs.iter().map(|run| Extent::Chunks {
            run: run.clone(),
            wanted: 0..run.len,
        });
        let drives = self.node.drives().clone();
        let content = get::content(drives, group.clone(), extents.collect(), ReadSource::Once);
        let written = self.write_sealed(group, &writing, &runs, content.boxed(), request);
        let (pack, mut offset) = (written.await?, 0);
        let runs = sources.iter().map(|source| {
            offset += source.run.len;
            wire::AttachRun {
                run: Some(source.run.to_row()),
                offset: offset - source.run.len,
                from: source.from.map(PackId::to_row),
            }
        });
        let runs: Vec<wire::AttachRun> = runs.collect();
        for some in runs.chunks(8 * MAX_ATTACHED) {
            let entries = some.chunks(MAX_ATTACHED).map(|runs| {
                let runs = runs.to_vec();
                change_packs(
                    group,
                    vshard,
                    Some(pack),
                    Change::Attach(wire::Attach { runs }),
                )
            });
            try_join_all(entries).await?;
        }
        Ok(())
    }

    /// Writes and seals a pack of these runs of one shard. Hold `writing` until they are attached.
    pub(super) async fn write_sealed(
        &self,
        group: &Group,
        writing: &Writing<'_>,
        runs: &[ChunkRun],
        content: PackContent,
        request: PackRequest,
    ) -> Result<PackId, KvError> {
        let no_runs = || KvError::Unavailable("a pack needs at least one run".to_owned());
        let vshard = runs.first().ok_or_else(no_runs)?.vshard;
        let len = runs.iter().map(|run| run.len).sum();
        let pack = self
            .open_pack(group, vshard, len, &request, writing.nonce)
            .await?;
        let change = |change| change_packs(group, vshard, Some(pack.id), change);
        let sealed = async {
            self.node.sync_log().await?;
            let seal = self.write_fragments(&pack, runs, content).await?;
            let map = self.node.drives().refresh_map().await?;
            let is_removed = |drive| {
                map.drives
                    .get(drive)
                    .is_none_or(|row| row.state() == DriveState::Removed)
            };
            if pack.files.iter().any(|(drive, _)| is_removed(drive)) {
                return Err(KvError::Unavailable(
                    "a drive was removed while a pack was written".to_owned(),
                ));
            }
            change(Change::Seal(seal)).await
        };
        if let Err(error) = sealed.await {
            // If this fails too, the next round of maintenance drops the pack.
            if change(Change::Drop(wire::Nothing {})).await.is_ok() {
                self.node.drives().suggest_check(pack.files).await;
            }
            return Err(error);
        }
        Ok(pack.id)
    }

    async fn open_pack(
        &self,
        group: &Group,
        vshard: VShard,
        len: u64,
        request: &PackRequest,
        nonce: u64,
    ) -> Result<OpenedPack, KvError> {
        let (space, limits) = (self.node.space(FRESH).await?, &self.node.limits);
        let topology = &space.topology;
        let (members, needed) = members_and_tolerance(group, topology)?;
        let placed = space
            .place(request, needed, nonce)
            .and_then(|(scheme, drives)| {
                let layout = PackLayout::new(scheme, len, limits.block_bytes, limits.cell_blocks)?;
                Some((layout, drives))
            });
        let (layout, drives) =
            placed.ok_or_else(|| KvError::Unavailable(outlook::why_not_placed(topology)))?;
        let open = wire::OpenPack {
            layout: Some(layout.to_row()),
            nonce,
            drives: drives
                .iter()
                .map(|drive| topology.domains(Some(*drive)))
                .collect(),
            members,
        };
        let Done::Stage(entry) = change_packs(group, vshard, None, Change::Open(open)).await?
        else {
            return Err(KvError::Unavailable(
                "opening a pack returned no ID".to_owned(),
            ));
        };
        let id = PackId(entry);
        let files = drives.iter().enumerate().map(|(slot, drive)| {
            (
                *drive,
                FragmentName::new(vshard, id, slot, &placement_of(entry, *drive, nonce)),
            )
        });
        let files = files.collect();
        Ok(OpenedPack { id, layout, files })
    }

    async fn write_fragments(
        &self,
        pack: &OpenedPack,
        runs: &[ChunkRun],
        content: PackContent,
    ) -> Result<wire::SealPack, KvError> {
        let (layout, drives) = (pack.layout, self.node.drives());
        let in_flight =
            layout.len.min(2 * layout.full_stripe()) as f64 * (layout.scheme.overhead() + 0.5);
        let mib = ((in_flight as u64 >> 20) as u32).clamp(1, self.memory_mib);
        let _memory = self.memory.acquire_many(mib).await;

        let mut trailer = PackTrailer {
            pack: pack.id,
            layout,
            crc64: vec![0; pack.files.len()],
            runs: runs.to_vec(),
        };
        let trailer_len = trailer.encode().len();
        let file_len = layout.body_len() + trailer_len as u64;
        let write_all = |offset: u64, cells: Vec<Bytes>| {
            let writes = pack
                .files
                .iter()
                .zip(cells)
                .map(move |(file, cell)| async move {
                    for start in (0..cell.len()).step_by(PIECE) {
                        let piece = cell.slice(start..cell.len().min(start + PIECE));
                        let written = drives
                            .write(*file, file_len, offset + start as u64, piece)
                            .await;
                        written.map_err(drive_failed)?;
                    }
                    Ok::<(), KvError>(())
                });
            try_join_all(writes)
        };

        let mut reader = StripeReader {
            content,
            buffered: VecDeque::new(),
            read: 0,
        };
        let mut encoder = PackEncoder::new(pack.id, layout);
        let mut previous = (0, Vec::new());
        for stripe in 0..layout.stripes() {
            // Without the memory for two stripes, one is written before the next is read.
            if mib == self.memory_mib {
                write_all(previous.0, std::mem::take(&mut previous.1)).await?;
            }
            let encoded = async {
                let end = stripe * layout.full_stripe() + layout.stripe_len(stripe);
                if let Err(fault) = reader.read_until(end).await {
                    return Err(self.source_failed(&trailer, reader.read, fault));
                }
                let mut source = std::mem::take(&mut reader.buffered);
                let (encoder, rest, cells) = task::blocking(move || {
                    let cells = encoder.encode_stripe(&mut source);
                    (encoder, source, cells)
                })
                .await;
                reader.buffered = rest;
                Ok((
                    encoder,
                    cells.map_err(|error| KvError::Damaged(error.to_string()))?,
                ))
            };
            let ((next, cells), _) = try_join(encoded, write_all(previous.0, previous.1)).await?;
            (encoder, previous) = (next, (layout.cell_offset(stripe), cells));
        }
        write_all(previous.0, previous.1).await?;
        trailer.crc64 = encoder.crc64();
        let trailers = minikv_base::planted!("sealed-without-all-fragments", 1, pack.files.len());
        write_all(layout.body_len(), vec![trailer.encode(); trailers]).await?;

        let acks = pack
            .files
            .iter()
            .zip(&trailer.crc64)
            .map(|((drive, name), crc64)| wire::SlotPlacement {
                slot: u32::from(name.slot),
                placement: Some(placement_of(pack.id.0, *drive, name.nonce)),
                crc64: *crc64,
            });
        Ok(wire::SealPack {
            acks: acks.collect(),
            trailer_len: trailer_len as u32,
        })
    }

    /// Records that the run at this offset could not be read, so that the next pack leaves it out.
    fn source_failed(&self, trailer: &PackTrailer, offset: u64, fault: ReadItemError) -> KvError {
        let why = format!("cannot read data that is to be packed: {fault}; run `minikv verify`");
        if let Some((run, _)) = trailer
            .offsets()
            .find(|(run, start)| offset < start + run.len)
        {
            self.note_unreadable(run.stage, why.clone());
        }
        KvError::Unavailable(why)
    }
}

pub(super) fn placement_of(
    entry: minikv_base::ids::StageId,
    drive: DriveId,
    nonce: u64,
) -> minikv_proto::row::FragmentPlacement {
    minikv_proto::row::FragmentPlacement {
        drive: drive.0,
        incarnation: entry.incarnation,
        index: entry.index,
        nonce,
    }
}

struct StripeReader {
    content: PackContent,
    buffered: VecDeque<Bytes>,
    /// Bytes taken from `content` so far.
    read: u64,
}

impl StripeReader {
    async fn read_until(&mut self, end: u64) -> Result<(), ReadItemError> {
        while self.read < end {
            let short = || KvError::Damaged("a run is shorter than its row says".to_owned());
            let bytes = self.content.next().await.ok_or_else(short)??;
            self.read += bytes.len() as u64;
            self.buffered.push_back(bytes);
        }
        Ok(())
    }
}
