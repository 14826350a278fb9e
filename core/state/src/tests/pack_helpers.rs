//! One shard that stores runs in packs, and the invariants of its rows.

use std::collections::{BTreeMap, BTreeSet};

use minikv_base::ids::{BucketId, DriveId, PackId, StageId, VShard};
use minikv_base::types::Versioning;
use minikv_base::types::content::{ChunkRun, Content};
use minikv_proto::entry::change_packs::Change;
use minikv_proto::{entry as wire, row};
use minikv_storage::drive::{FragmentName, PackLayout};
use minikv_storage::engine::View;

use super::world::*;
use crate::apply_result::{ApplyResult, Done, TryAgain};
use crate::entry::Body;
use crate::keys;
use crate::read::{self, FileVerdict, Reference, StoredPack};

/// The shard of `keys_of_one_vshard`.
pub const SHARD: VShard = VShard(77);
pub const OK: ApplyResult = ApplyResult::Done(Done::Nothing);
pub const STALE: ApplyResult = ApplyResult::TryAgain(TryAgain::StalePlacement);
pub const NOT_YET: ApplyResult = ApplyResult::TryAgain(TryAgain::NotYet);
pub const START: Change = Change::StartPacking(wire::Nothing {});
pub const DROP: Change = Change::Drop(wire::Nothing {});

#[derive(Clone)]
pub struct Shard {
    pub w: World,
    pub bucket: BucketId,
    pub keys: Vec<String>,
    /// The zone of each node. By default, every node has its own.
    pub zone_of: fn(u64) -> u64,
}

impl Shard {
    /// A shard as an earlier version left it.
    pub fn before_packing(keys: usize) -> Shard {
        let mut w = World::of(GROUP, vec![SHARD.0.into()]);
        let bucket = w.bucket(1, Versioning::Off);
        Shard {
            keys: keys_of_one_vshard(bucket, keys),
            w,
            bucket,
            zone_of: |node| node,
        }
    }

    pub fn new() -> Shard {
        let mut shard = Shard::before_packing(4);
        assert_eq!(shard.change(None, START), OK);
        shard
    }

    /// Adds members, so that the group is on nodes 1 to `count`.
    pub fn grow_to(&mut self, count: u64) {
        for node in 2..=count {
            self.w.done(Body::Learner(wire::Learner { node }));
            self.w.done(Body::Admit(wire::Admit {
                node,
                retire: 0,
                confirmed_index: self.w.index,
            }));
        }
        self.w.done(Body::Retired(wire::Retired::default()));
    }

    // ---- objects ----

    pub fn run_of(&self, stage: StageId, len: u64) -> ChunkRun {
        ChunkRun {
            vshard: SHARD,
            stage,
            count: len.div_ceil(CHUNK) as u32,
            chunk_size: CHUNK as u32,
            len,
        }
    }

    pub fn put(&mut self, key: usize, len: u64) -> ChunkRun {
        let (w, key) = (&mut self.w, &self.keys[key]);
        let stage = w.open_stage(self.bucket, key, len, None);
        w.done(w.claim_body(self.bucket, key, stage, "e", len));
        self.run_of(stage, len)
    }

    pub fn delete(&mut self, key: usize) {
        self.w.delete(self.bucket, &self.keys[key]);
    }

    /// Does nothing if the source does not exist.
    pub fn copy(&mut self, from: usize, to: usize) {
        let Some(source) = self.w.get(self.bucket, &self.keys[from]) else {
            return;
        };
        self.w.done(Body::Copy(wire::Copy {
            target: self.w.target(self.bucket, &self.keys[to]),
            conditions: None,
            version: sized("copied", source.new.size),
            source_bucket: self.bucket.0,
            source_epoch: self.w.epoch(self.bucket),
            source_key: self.keys[from].clone().into(),
            source_seq: source.id.open(SHARD).unwrap(),
        }));
    }

    // ---- entries about packs ----

    pub fn change(&mut self, pack: Option<PackId>, change: Change) -> ApplyResult {
        self.w.answer(change_packs(SHARD, pack, change))
    }

    #[track_caller]
    pub fn assert_refused(&mut self, pack: Option<PackId>, change: Change) {
        let before = self.w.rows.clone();
        let result = self.change(pack, change);
        assert!(matches!(result, ApplyResult::Refused(_)), "{result:?}");
        assert!(self.w.rows == before);
    }

    /// The drives 10 to 19 are on node 1, 20 to 29 on node 2, and so on.
    pub fn domains(&self, drives: &[u64]) -> Vec<wire::Domains> {
        let domains = drives.iter().map(|drive| wire::Domains {
            drive: *drive,
            node: drive / 10,
            zone: (self.zone_of)(drive / 10).to_string(),
        });
        domains.collect()
    }

    fn members(&self) -> Vec<wire::Domains> {
        self.domains(&[10, 20, 30, 40, 50])
    }

    pub fn opening(&self, scheme: &str, len: u64, drives: &[u64]) -> wire::OpenPack {
        let layout = PackLayout::new(scheme.parse().unwrap(), len, 64, 4).unwrap();
        wire::OpenPack {
            layout: Some(layout.to_row()),
            nonce: 1000 + self.w.index,
            drives: self.domains(drives),
            members: self.members(),
        }
    }

    pub fn open(&mut self, scheme: &str, len: u64, drives: &[u64]) -> PackId {
        match self.change(None, Change::Open(self.opening(scheme, len, drives))) {
            ApplyResult::Done(Done::Stage(entry)) => PackId(entry),
            other => panic!("{other:?}"),
        }
    }

    pub fn sealing(&self, pack: PackId) -> wire::SealPack {
        let slots = (0..).zip(self.pack(pack).row.slots);
        wire::SealPack {
            acks: slots.map(|(at, slot)| ack(at, slot.current)).collect(),
            trailer_len: 99,
        }
    }

    pub fn sealed(&mut self, scheme: &str, len: u64, drives: &[u64]) -> PackId {
        let pack = self.open(scheme, len, drives);
        assert_eq!(
            self.change(Some(pack), Change::Seal(self.sealing(pack))),
            OK
        );
        pack
    }

    /// Returns the number of runs that were attached.
    pub fn attach(&mut self, pack: PackId, runs: &[&ChunkRun], from: Option<PackId>) -> u64 {
        match self.change(Some(pack), attaching(runs, from)) {
            ApplyResult::Done(Done::Number(count)) => count,
            other => panic!("{other:?}"),
        }
    }

    /// Moves runs into a new pack on node 1.
    pub fn pack_runs(&mut self, runs: &[&ChunkRun], from: Option<PackId>) -> PackId {
        let pack = self.sealed("2+1", runs.iter().map(|run| run.len).sum(), &[11, 12, 13]);
        assert_eq!(self.attach(pack, runs, from), runs.len() as u64);
        pack
    }

    pub fn placing(&self, pack: PackId, moves: &[(u32, u64)]) -> wire::PlaceFragments {
        let moves = moves.iter().map(|(slot, drive)| wire::FragmentMove {
            slot: *slot,
            to: self.domains(&[*drive]).pop(),
        });
        wire::PlaceFragments {
            nonce: 1000 + self.w.index,
            moves: moves.collect(),
            drives: self.domains(&self.drives_of(pack)),
            members: self.members(),
        }
    }

    pub fn place(&mut self, pack: PackId, moves: &[(u32, u64)]) -> ApplyResult {
        self.change(Some(pack), Change::Place(self.placing(pack, moves)))
    }

    /// Acknowledges all pending placements.
    pub fn finishing(&self, pack: PackId) -> wire::FragmentsDone {
        let slots = (0..).zip(self.pack(pack).row.slots);
        let pending = slots.filter(|(_, slot)| slot.pending.is_some());
        wire::FragmentsDone {
            acks: pending.map(|(at, slot)| ack(at, slot.pending)).collect(),
        }
    }

    #[track_caller]
    pub fn move_slots(&mut self, pack: PackId, moves: &[(u32, u64)]) {
        let placed = self.place(pack, moves);
        assert!(matches!(placed, ApplyResult::Done(_)), "{placed:?}");
        assert_eq!(
            self.change(Some(pack), Change::Done(self.finishing(pack))),
            OK
        );
    }

    pub fn releasing(&self) -> Body {
        let all = read::superseded(&self.w.rows, 0).map(Result::unwrap);
        let items = all.map(|old| wire::FreeItem {
            index: old.index,
            ordinal: old.ordinal,
        });
        Body::ReleaseSuperseded(wire::ReleaseSuperseded {
            items: items.take(crate::packs::MAX_RELEASED_PACKED).collect(),
        })
    }

    pub fn release_superseded(&mut self) {
        self.w.done(self.releasing());
    }

    /// Names every row of the shard's objects.
    pub fn backfilling(&self) -> Change {
        let range = keys::object_rows(SHARD);
        let rows = self.w.rows.scan(&range.from, &range.to);
        Change::Backfill(wire::Backfill {
            rows: rows.map(|row| row.unwrap().0).collect(),
            complete: false,
        })
    }

    // ---- reading ----

    pub fn packs(&self) -> Vec<StoredPack> {
        read::packs(&self.w.rows, SHARD)
            .map(Result::unwrap)
            .collect()
    }

    pub fn pack(&self, id: PackId) -> StoredPack {
        read::pack(&self.w.rows, SHARD, id).unwrap().unwrap()
    }

    pub fn drives_of(&self, pack: PackId) -> Vec<u64> {
        let slots = self.pack(pack).row.slots.into_iter();
        slots
            .map(|slot| slot.current.map_or(0, |at| at.drive))
            .collect()
    }

    pub fn loose(&self) -> Vec<ChunkRun> {
        read::loose_runs(&self.w.rows, SHARD)
            .map(Result::unwrap)
            .collect()
    }

    pub fn location(&self, run: &ChunkRun) -> Option<(PackId, u64)> {
        let extent = read::extent(&self.w.rows, SHARD, run.stage).unwrap();
        extent.map(|extent| (extent.pack, extent.offset))
    }

    pub fn verdict(&self, (drive, name): (DriveId, FragmentName)) -> FileVerdict {
        read::file_verdict(&self.w.rows, drive, &name).unwrap()
    }

    /// What a member keeps frames for, other than stages.
    pub fn references(&self) -> Vec<Reference> {
        let mut found = Vec::new();
        read::references_of_all_vshards(&self.w.rows, &mut |one| found.push(one)).unwrap();
        read::references_of_free_list(&self.w.rows, &mut |one| found.push(one)).unwrap();
        found.retain(|one| !matches!(one, Reference::Stage(..)));
        found
    }

    /// The runs of all versions and parts.
    pub fn stored_runs(&self) -> BTreeSet<StageId> {
        let range = keys::object_rows(SHARD);
        let rows = self.w.rows.scan(&range.from, &range.to).map(Result::unwrap);
        let runs =
            rows.filter_map(
                |(key, row)| match read::final_content_of_row(&key, row).unwrap() {
                    Some(Content::Chunks(run)) => Some(run.stage),
                    _ => None,
                },
            );
        runs.collect()
    }

    /// Checks the invariants in the headers of `packs`.
    pub fn check(&self) {
        self.w.check();
        let (rows, loose, stored) = (&self.w.rows, self.loose(), self.stored_runs());
        let packing = read::packing(rows, SHARD).unwrap().unwrap_or_default();
        assert_eq!(packing.loose_runs, loose.len() as u64);
        assert_eq!(
            packing.loose_bytes,
            loose.iter().map(|run| run.len).sum::<u64>()
        );
        for run in &loose {
            assert!(
                stored.contains(&run.stage) && self.location(run).is_none(),
                "{run:?}"
            );
        }

        let mut counted: BTreeMap<PackId, (u64, u64)> = BTreeMap::new();
        for extent in read::extents(rows, SHARD).map(Result::unwrap) {
            let is_free =
                |item: read::FreeItem| item.content == Content::Chunks(extent.run.clone());
            assert!(
                stored.contains(&extent.run.stage)
                    || read::free_list(rows, 0).map(Result::unwrap).any(is_free),
                "an extent without an owner: {extent:?}"
            );
            counted.entry(extent.pack).or_default().0 += extent.run.len;
        }
        for old in read::superseded(rows, 0).map(Result::unwrap) {
            if let Some(pack) = old.pack {
                let (live, moved) = counted.entry(pack).or_default();
                (*live, *moved) = (*live + old.run.len, *moved + old.run.len);
            }
        }
        let mut files = BTreeSet::new();
        for pack in self.packs() {
            let expected = counted.remove(&pack.id).unwrap_or_default();
            assert_eq!((pack.row.live, pack.row.moved), expected, "{}", pack.id);
            let current = (0..pack.row.slots.len()).filter_map(|slot| pack.file(slot));
            let current = current.filter(|_| pack.row.sealed);
            files.extend(current.map(|(drive, name)| (drive, name, pack.file_len())));
        }
        assert!(
            counted.is_empty(),
            "live bytes in dropped packs: {counted:?}"
        );
        let indexed = (10..60).map(DriveId).flat_map(|drive| {
            let found = read::fragments_on(rows, SHARD, drive).map(Result::unwrap);
            found.map(move |(name, len)| (drive, name, len))
        });
        assert_eq!(indexed.collect::<BTreeSet<_>>(), files);
    }
}

pub fn change_packs(vshard: VShard, pack: Option<PackId>, change: Change) -> Body {
    Body::ChangePacks(wire::ChangePacks {
        vshard: vshard.0.into(),
        pack: pack.map(PackId::to_row),
        change: Some(change),
    })
}

pub fn ack(slot: u32, placement: Option<row::FragmentPlacement>) -> wire::SlotPlacement {
    wire::SlotPlacement {
        slot,
        placement,
        crc64: 0xC0 + u64::from(slot),
    }
}

/// Lays the runs end to end.
pub fn attaching(runs: &[&ChunkRun], from: Option<PackId>) -> Change {
    let mut end = 0;
    let runs = runs.iter().map(|run| {
        end += run.len;
        wire::AttachRun {
            run: Some(run.to_row()),
            offset: end - run.len,
            from: from.map(PackId::to_row),
        }
    });
    Change::Attach(wire::Attach {
        runs: runs.collect(),
    })
}
