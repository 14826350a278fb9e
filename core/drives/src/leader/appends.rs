//! Offers appendable packs to writers, and closes them for maintenance.
//!
//! Always true: an offer is only a hint. The entry that leases a pack decides, so a former leader or
//! a late writer costs a retry and nothing else.
//!
//! Elsewhere: which pack is best (`plan::appends`), the writer (`cluster::pack::append`).

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{DriveId, PackId, VShard};
use minikv_base::types::KvError;
use minikv_base::types::content::{ChunkRun, Malformed, vshard_of};
use minikv_cluster::group::Group;
use minikv_proto::append::{self, ChoosePack, Offer, command::What};
use minikv_proto::entry::{Nothing, OpenPack, change_packs::Change};
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::command;
use minikv_state::read::{self, AppendState, StoredPack};
use minikv_storage::drive::{AppendedRun, FragmentRange, PAGE_BLOCK_BYTES};
use minikv_storage::engine::unreadable;

use super::{Packer, members_and_tolerance};
use crate::node::{change_packs, commit, drive_failed};
use crate::plan::appends::{PackChoice, RunRequest, choose};
use crate::plan::tasks::SlotMoves;

/// A pack that was offered is kept for that writer this long.
const OFFERED_FOR: Duration = Duration::from_secs(3);

/// The packs that were recently offered: when, and with how many committed blocks.
#[derive(Default)]
pub(super) struct Offers(BTreeMap<PackId, (Instant, u64)>);

impl Offers {
    fn add(&mut self, pack: &StoredPack) -> Offer {
        self.0.retain(|_, (at, _)| at.elapsed() < OFFERED_FOR);
        self.0
            .insert(pack.id, (clock::now(), pack.committed_blocks()));
        Offer {
            pack: Some(pack.id.to_row()),
            row: Some(pack.row.clone()),
            all_leased: false,
        }
    }

    /// A pack that has grown since its offer is free again.
    fn contains(&self, pack: &StoredPack) -> bool {
        self.0.get(&pack.id).is_some_and(|(at, blocks)| {
            at.elapsed() < OFFERED_FOR && *blocks >= pack.committed_blocks()
        })
    }
}

fn unavailable(why: impl ToString) -> KvError {
    KvError::Unavailable(why.to_string())
}

impl Packer {
    /// Whether this process is writing the pack, or a writer is about to lease it.
    pub(super) fn is_about_to_grow(&self, pack: &StoredPack) -> bool {
        self.is_writing(pack) || self.offers.lock().contains(pack)
    }

    fn is_writing(&self, pack: &StoredPack) -> bool {
        let writing = self.writing.lock();
        let mut files = pack.live_files();
        files.any(|(_, name)| writing.contains(&name.nonce))
    }

    pub(crate) async fn choose_pack(&self, request: ChoosePack) -> Result<Offer, KvError> {
        let vshard = vshard_of(request.vshard).map_err(unavailable)?;
        let group = self.node.group_of(vshard)?;
        if !group.leads() || group.has_unreadable_rows() {
            return Err(unavailable(format!("this node does not lead {}", group.id)));
        }
        let packing = read::packing(&*group.replica.view(), vshard).map_err(unreadable)?;
        if packing.is_none() {
            change_packs(&group, vshard, None, Change::StartPacking(Nothing {})).await?;
        }
        let mut topology = self.node.latest_topology().await?;
        for drive in request.avoid {
            if let Some(drive) = topology.drives.get_mut(&DriveId(drive)) {
                drive.is_writable = false;
            }
        }
        let (members, needed) = members_and_tolerance(&group, &topology)?;
        let (space, writing) = (self.node.space_of(topology), self.begin_writing());
        let run = RunRequest {
            len: request.len.min(u64::MAX / 2),
            needed,
            seed: writing.nonce,
        };
        self.node.reclaim.lock().note_run(run.len);
        let packs = read::appendable_packs(&*group.replica.view(), vshard).map_err(unreadable)?;
        let (choice, offer) = {
            let mut offers = self.offers.lock();
            let is_offered = |pack: &StoredPack| offers.contains(pack) || self.is_writing(pack);
            let choice = choose(&space, &packs, is_offered, &run);
            match choice {
                Some(PackChoice::Idle(pack)) => (choice, offers.add(pack)),
                _ => (choice, Offer::default()),
            }
        };
        let (scheme, drives) = match choice {
            None => {
                // The writer is about to decide whether to wait for space.
                self.node.reclaim.lock().note_short();
                self.node.track_reclaiming(&space)?;
                self.wake.maintain.notify_one();
                return Ok(offer);
            }
            Some(PackChoice::Idle(pack)) => {
                self.check_for_lost_runs(&group, pack).await?;
                return Ok(offer);
            }
            Some(PackChoice::AllLeased) => {
                return Ok(Offer {
                    all_leased: true,
                    ..offer
                });
            }
            Some(PackChoice::New(scheme, drives)) => (scheme, drives),
        };
        let layout = AppendedRun::first_layout(scheme, self.node.appended_cell_blocks());
        let drives = drives.into_iter();
        let open = OpenPack {
            layout: layout.map(|layout| layout.to_row()),
            nonce: writing.nonce,
            drives: drives
                .map(|drive| space.topology.domains(Some(drive)))
                .collect(),
            members,
        };
        let pack = self.open_appendable(&group, vshard, open).await?;
        Ok(self.offers.lock().add(&pack))
    }

    async fn open_appendable(
        &self,
        group: &Group,
        vshard: VShard,
        pack: OpenPack,
    ) -> Result<StoredPack, KvError> {
        let open = What::Open(append::Open {
            pack: Some(pack),
            full_len: self.node.limits.pack_bytes,
        });
        let Done::Stage(entry) = commit(group, command::append(vshard, open)).await? else {
            return Err(unavailable("opening a pack returned no ID"));
        };
        let pack = read::pack(&*group.replica.view(), vshard, PackId(entry)).map_err(unreadable)?;
        pack.ok_or_else(|| unavailable("another node has become leader"))
    }

    /// Returns the pack with its final length. `None` if it is gone, or if it is leased and `revoke`
    /// is not set.
    pub(super) async fn close_pack(
        &self,
        group: &Group,
        pack: &StoredPack,
        revoke: bool,
    ) -> Result<Option<StoredPack>, KvError> {
        if !pack.is_appended() {
            return Ok(Some(pack.clone()));
        }
        let (vshard, id) = (pack.vshard, pack.id);
        let appendable = group.query(|view| read::appendable_pack(view, vshard, id));
        if let Some(found) = appendable.await? {
            self.check_for_lost_runs(group, &found.pack).await?;
            let pack = Some(id.to_row());
            let close = command::append(vshard, What::Close(append::Close { pack, revoke }));
            match group.propose_idempotent(close).await? {
                ApplyResult::Done(_) => {}
                ApplyResult::TryAgain(TryAgain::NotYet) => return Ok(None),
                other => return Err(unavailable(format!("{}: {other}", group.id))),
            }
            if found.state == AppendState::Closed {
                // The drives remove what the last writer left behind.
                let files = found.pack.live_files().collect();
                self.node.drives().suggest_check(files).await;
            }
        }
        group.query(|view| read::pack(view, vshard, id)).await
    }

    /// Whether these moves would leave the holder of a lease with fewer than k files to read its run
    /// back from. Copies have only the committed blocks.
    pub(super) fn strands_writer(
        group: &Group,
        pack: &StoredPack,
        moves: &SlotMoves,
    ) -> Result<bool, KvError> {
        let found = read::appendable_pack(&*group.replica.view(), pack.vshard, pack.id);
        let is_leased = found
            .map_err(unreadable)?
            .is_some_and(|one| one.lease.is_some());
        let scheme = pack.layout.scheme;
        let is_lost =
            |slot: &usize| pack.has_moved(*slot) || moves.iter().any(|one| one.0 == *slot);
        Ok(is_leased && (0..scheme.width()).filter(is_lost).count() > scheme.parity())
    }

    /// The runs of a pack that was appended to, from their footers.
    pub(super) async fn appended_runs(&self, pack: &StoredPack) -> Result<Vec<ChunkRun>, KvError> {
        let (mut end, mut runs) = (pack.committed_blocks(), Vec::new());
        while end > 0 {
            let last_block = FragmentRange {
                slot: pack.layout.scheme.data() - 1,
                blocks: end - 1..end,
                wanted: 0..PAGE_BLOCK_BYTES as usize - size_of::<u32>(),
            };
            let payload = self.node.drives().read_part(pack, last_block).await;
            let footer =
                AppendedRun::from_footer(&pack.layout, end, &payload.map_err(drive_failed)?);
            let damaged = |what: Malformed| KvError::Damaged(format!("{}: {what}", pack.id));
            let (run, appended) = footer.map_err(damaged)?;
            end = appended.blocks().start;
            runs.push(run);
        }
        runs.reverse();
        Ok(runs)
    }
}
