//! Tests of the location index on the simulated disk.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use minikv_base::ids::{ChunkId, GroupId, PayloadId, StageId, VShard};
use minikv_sim::{self as sim, Fault, OpKind, PowerCut, SimDisk};
use proptest::prelude::*;

use super::EngineError;
use super::block_cache::BlockCache;
use super::budget::OverlayBudget;
use super::location_index::LocationIndex;
use super::location_ledger::LiveBytes;
use super::merge::Merger;
use super::sstable_store::{IfMissing, StoreOptions};
use crate::log::{CompleteUpTo, LogItem, LogLocation, Position, Stream};

type Model = BTreeMap<LogItem, LogLocation>;

fn new_disk() -> SimDisk {
    let disk = SimDisk::new(1);
    disk.plant_dir("/data").unwrap();
    disk
}

async fn open(disk: &SimDisk, twins: bool) -> LocationIndex {
    let options = StoreOptions {
        disk: disk.env().disk,
        dir: PathBuf::from("/data/places"),
        twins,
        if_missing: IfMissing::Create,
        cache: Arc::new(BlockCache::new(1 << 20)),
    };
    LocationIndex::open(options, OverlayBudget::new(64 << 20), Merger::new(0))
        .await
        .unwrap()
}

fn payload(index: u64) -> LogItem {
    LogItem::Payload(PayloadId {
        group: GroupId(1 + (index % 3) as u16),
        index,
        term: 2,
    })
}

fn stage(number: u64) -> (VShard, StageId) {
    (
        VShard(number as u8),
        StageId {
            group: GroupId(1),
            incarnation: 1,
            index: number,
        },
    )
}

fn frame(number: u64, ordinal: u32, frame: u32) -> LogItem {
    let (vshard, stage) = stage(number);
    LogItem::Frame {
        chunk: ChunkId {
            vshard,
            stage,
            ordinal,
        },
        frame,
    }
}

fn location(stream: Stream, segment: u32, offset: u32) -> LogLocation {
    LogLocation {
        stream,
        position: Position::new(segment, offset),
        len: offset % 1000,
    }
}

fn complete(meta: u64, blob: u64) -> CompleteUpTo {
    CompleteUpTo {
        meta: Position(meta),
        blob: Position(blob),
    }
}

/// Checks that rows, lookups and per-segment statistics match the model.
fn same(locations: &LocationIndex, model: &Model) {
    let mut live: BTreeMap<(Stream, u32), LiveBytes> = BTreeMap::new();
    let mut inside: BTreeMap<(Stream, u32), Model> = BTreeMap::new();
    for (item, location) in model {
        assert_eq!(locations.get(item).unwrap(), Some(*location));
        let key = (location.stream, location.position.segment());
        let figures = live.entry(key).or_default();
        figures.bytes += u64::from(location.len);
        figures.items += 1;
        inside.entry(key).or_default().insert(*item, *location);
    }
    let expected: Vec<_> = live
        .into_iter()
        .map(|((stream, segment), live)| (stream, segment, live))
        .collect();
    assert_eq!(locations.segments(), expected);
    for ((stream, segment), items) in inside {
        assert_eq!(
            Model::from_iter(
                locations
                    .items_in(&[(stream, segment)])
                    .unwrap()
                    .into_values()
                    .flatten()
            ),
            items
        );
        assert!(locations.references(stream, segment));
    }
}

#[derive(Clone, Debug)]
enum Step {
    Insert(LogItem, LogLocation),
    Remove(LogItem),
    Move(LogItem, bool, LogLocation),
    RemoveStage(u64, u32, u32),
    Checkpoint,
    Merge,
    Reopen,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let item = || {
        prop_oneof![
            (0u64..40).prop_map(payload),
            (0u64..3, 0u32..6, 0u32..4)
                .prop_map(|(number, ordinal, part)| frame(number, ordinal, part)),
        ]
    };
    let location = || {
        (any::<bool>(), 1u32..4, 0u32..5000).prop_map(|(blob, segment, offset)| {
            location(
                if blob { Stream::Blob } else { Stream::Meta },
                segment,
                offset,
            )
        })
    };
    proptest::collection::vec(
        prop_oneof![
            10 => (item(), location()).prop_map(|(item, location)| Step::Insert(item, location)),
            4 => item().prop_map(Step::Remove),
            4 => (item(), any::<bool>(), location()).prop_map(|(item, right, to)| Step::Move(item, right, to)),
            1 => (0u64..3, 0u32..6, 0u32..6).prop_map(|(number, from, to)| Step::RemoveStage(number, from, to)),
            1 => Just(Step::Checkpoint),
            1 => Just(Step::Merge),
            1 => Just(Step::Reopen),
        ],
        0..120,
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, failure_persistence: None, ..ProptestConfig::default() })]
    #[test]
    fn index_and_segment_statistics_match_a_model(steps in steps()) {
        sim::run(1, async {
            let disk = new_disk();
            let mut locations = open(&disk, true).await;
            let (mut model, mut durable) = (Model::new(), Model::new());
            for step in steps {
                match step {
                    Step::Insert(item, location) => assert_eq!(locations.insert(&item, location).unwrap(), model.insert(item, location)),
                    Step::Remove(item) => assert_eq!(locations.remove(&item).unwrap(), model.remove(&item)),
                    Step::Move(item, right, to) => {
                        let from = if right { model.get(&item).copied() } else { None };
                        let from = from.unwrap_or(location(Stream::Meta, 9, 9));
                        let moves = model.get(&item) == Some(&from);
                        assert_eq!(locations.replace_if(&item, from, to).unwrap(), moves);
                        if moves {
                            model.insert(item, to);
                        }
                    }
                    Step::RemoveStage(number, from, to) => {
                        let inside = |item: &LogItem| matches!(item, LogItem::Frame { chunk, .. }
                            if chunk.stage == stage(number).1 && (from..to).contains(&chunk.ordinal));
                        let expected: Vec<_> = model.iter().filter(|(item, _)| inside(item)).map(|(i, p)| (*i, *p)).collect();
                        let (vshard, id) = stage(number);
                        assert_eq!(locations.stage_frames(vshard, id, from..to).unwrap(), expected);
                        assert_eq!(locations.remove_stage(vshard, id, from..to).unwrap(), expected.len() as u64);
                        model.retain(|item, _| !inside(item));
                    }
                    Step::Checkpoint => {
                        locations.checkpoint(CompleteUpTo::default()).await.unwrap();
                        durable = model.clone();
                    }
                    Step::Merge => while locations.store().merge_once(0).await.unwrap() {},
                    Step::Reopen => {
                        locations = open(&disk, true).await;
                        model = durable.clone();
                    }
                }
            }
            same(&locations, &model);
        });
    }
}

/// Recovery reinserts items that the checkpoint may already have. Nothing is counted twice.
#[test]
fn reinserting_a_location_changes_nothing() {
    sim::run(1, async {
        let disk = new_disk();
        let locations = open(&disk, false).await;
        let spot = location(Stream::Meta, 1, 700);
        locations
            .change((0..100).map(|n| (payload(n), Some(spot))))
            .unwrap();
        locations.checkpoint(complete(500, 0)).await.unwrap();
        let locations = open(&disk, false).await;
        assert_eq!(locations.complete(), complete(500, 0));
        locations
            .change((50..150).map(|n| (payload(n), Some(spot))))
            .unwrap();
        assert_eq!(
            locations.live(Stream::Meta, 1),
            LiveBytes {
                bytes: 150 * 700,
                items: 150
            }
        );
        locations
            .change((0..150).chain(0..150).map(|n| (payload(n), None)))
            .unwrap();
        assert_eq!(locations.live(Stream::Meta, 1), LiveBytes::default());
    });
}

/// A segment may be deleted only when neither the index nor its durable checkpoint references an
/// item in it.
#[test]
fn segment_stays_referenced_until_a_checkpoint_is_durable() {
    sim::run(1, async {
        let disk = new_disk();
        let locations = open(&disk, false).await;
        let (old, new) = (
            location(Stream::Meta, 1, 700),
            location(Stream::Blob, 5, 700),
        );
        locations.insert(&payload(1), old).unwrap();
        locations.checkpoint(CompleteUpTo::default()).await.unwrap();
        assert!(locations.replace_if(&payload(1), old, new).unwrap());
        assert_eq!(locations.live(Stream::Meta, 1).items, 0);
        assert!(
            locations.references(Stream::Meta, 1),
            "a crash now would look for it there"
        );
        locations.checkpoint(CompleteUpTo::default()).await.unwrap();
        assert!(!locations.references(Stream::Meta, 1) && locations.references(Stream::Blob, 5));
    });
}

/// Nine groups checkpoint at the same time. Each waits for a checkpoint that includes its changes,
/// and only a few are written.
#[test]
fn concurrent_checkpoints_are_written_together() {
    sim::run(1, async {
        let disk = new_disk();
        let locations = open(&disk, false).await;
        let before = locations.store().set().info().generation;
        let calls: Vec<_> = (0..9)
            .map(|n| {
                locations
                    .insert(&payload(n), location(Stream::Meta, 1, 8))
                    .unwrap();
                let (locations, disk) = (locations.clone(), disk.clone());
                let call = locations.checkpoint(complete(n, 0));
                minikv_base::env::task::spawn(async move {
                    call.await.unwrap();
                    let after = disk.after_power_cut(&PowerCut::None);
                    let reopened = open(&after, false).await;
                    assert!(
                        reopened.get(&payload(n)).unwrap().is_some(),
                        "changes made before the call are durable"
                    );
                    assert!(reopened.complete().meta >= Position(n));
                })
            })
            .collect();
        for call in calls {
            call.await.unwrap();
        }
        let made = locations.store().set().info().generation - before;
        assert!(made <= 2, "{made} checkpoints were written");
        locations.checkpoint(complete(3, 0)).await.unwrap();
        assert_eq!(
            locations.store().set().info().generation - before,
            made,
            "nothing is new"
        );
    });
}

/// A failed checkpoint loses nothing. The next one has the changes of both.
#[test]
fn next_checkpoint_includes_the_changes_of_a_failed_one() {
    sim::run(1, async {
        for kind in [
            OpKind::Create,
            OpKind::Write,
            OpKind::Sync,
            OpKind::SyncDir,
            OpKind::Rename,
        ] {
            let disk = new_disk();
            let locations = open(&disk, false).await;
            let mut model = Model::new();
            for round in 0..3u32 {
                for n in 0..50u64 {
                    let spot = location(Stream::Blob, round + 1, n as u32);
                    let item = payload(n * u64::from(round + 1));
                    locations.insert(&item, spot).unwrap();
                    model.insert(item, spot);
                }
                if round < 2 {
                    disk.fail_next(kind, Fault::Eio);
                    let failed: Result<(), EngineError> =
                        locations.checkpoint(CompleteUpTo::default()).await;
                    assert!(failed.is_err(), "{kind:?}");
                    same(&locations, &model);
                }
            }
            locations.checkpoint(CompleteUpTo::default()).await.unwrap();
            same(&locations, &model);
            same(&open(&disk, false).await, &model);
        }
    });
}

/// Power fails at every operation. The index has the old checkpoint or the new one, with statistics
/// that match its rows.
#[test]
fn crash_anywhere_leaves_the_old_index_or_the_new_one() {
    for twins in [false, true] {
        let disk = new_disk();
        let mut promises: Vec<(u64, Vec<(Model, CompleteUpTo)>)> =
            vec![(0, vec![Default::default()])];
        sim::run(1, async {
            disk.record_states(true);
            let locations = open(&disk, twins).await;
            let (mut model, mut durable) = (Model::new(), (Model::new(), CompleteUpTo::default()));
            for round in 0..3u64 {
                for n in round * 5..round * 5 + 10 {
                    let spot = location(Stream::Meta, 1 + round as u32, n as u32);
                    locations.insert(&payload(n), spot).unwrap();
                    model.insert(payload(n), spot);
                }
                locations.remove(&payload(round)).unwrap();
                model.remove(&payload(round));
                let next = (model.clone(), complete(round + 1, 0));
                promises.push((disk.op_count(), vec![durable, next.clone()]));
                locations.checkpoint(next.1).await.unwrap();
                promises.push((disk.op_count(), vec![next.clone()]));
                durable = next;
            }
            locations.store().merge_all(0).await.unwrap();
        });
        let mut seen = BTreeSet::new();
        for op in 0..disk.op_count() {
            let (from, promised) = promises.iter().rfind(|(from, _)| *from <= op).unwrap();
            let killed = disk.state_before(op).unwrap();
            for cut in killed.power_cuts() {
                let after = killed.after_power_cut(&cut);
                if seen.insert((*from, after.digest())) {
                    sim::run(2, async {
                        let locations = open(&after, twins).await;
                        let found = promised.iter().find(|(model, complete)| {
                            locations.complete() == *complete
                                && model.iter().all(|(item, location)| {
                                    locations.get(item).unwrap() == Some(*location)
                                })
                        });
                        let (model, _) =
                            found.unwrap_or_else(|| panic!("op {op}, {cut:?}: no promised table"));
                        same(&locations, model);
                    });
                }
            }
        }
        assert!(seen.len() > 50);
    }
}

/// The index was complete up to a point past the end of the log. After a crash, recovery must read
/// what has been written there since.
#[test]
fn complete_point_rewinds_durably_to_the_end_of_the_log() {
    sim::run(1, async {
        let disk = new_disk();
        let locations = open(&disk, true).await;
        locations
            .insert(&payload(1), location(Stream::Meta, 1, 0))
            .unwrap();
        locations.checkpoint(complete(70, 90)).await.unwrap();
        locations.rewind(complete(80, 95)).await.unwrap();
        assert_eq!(
            locations.complete(),
            complete(70, 90),
            "the log has all of it"
        );
        locations.rewind(complete(80, 50)).await.unwrap();
        assert_eq!(locations.complete(), complete(70, 50));
        let again = open(&disk.after_power_cut(&PowerCut::None), true).await;
        assert_eq!(again.complete(), complete(70, 50), "not durable");
        again.checkpoint(complete(71, 60)).await.unwrap();
        assert_eq!(again.complete(), complete(71, 60));
        assert_eq!(
            again.get(&payload(1)).unwrap(),
            Some(location(Stream::Meta, 1, 0))
        );
    });
}

/// The location of a dropped record is void. If the log loses that record, another one may be
/// written at the same location.
#[test]
fn record_written_over_a_lost_void_record_is_recovered() {
    sim::run(1, async {
        let disk = new_disk();
        let locations = open(&disk, true).await;
        let there = location(Stream::Blob, 1, 100);
        locations.insert(&payload(1), there).unwrap();
        locations.remove(&payload(1)).unwrap();
        locations.checkpoint(complete(70, 50)).await.unwrap();
        let disk = disk.after_kill();
        let again = open(&disk, true).await;
        again.insert_recovered(&payload(1), there).unwrap();
        assert_eq!(again.get(&payload(1)).unwrap(), None, "it was dropped");
        again
            .rewind(CompleteUpTo {
                meta: Position(70),
                blob: there.position,
            })
            .await
            .unwrap();
        let again = open(&disk.after_power_cut(&PowerCut::None), true).await;
        again.insert_recovered(&payload(2), there).unwrap();
        assert_eq!(again.get(&payload(2)).unwrap(), Some(there));
    });
}

#[test]
fn recovered_items_stay_unchecked_across_restarts_until_they_are_checked() {
    sim::run(1, async {
        let disk = new_disk();
        let locations = open(&disk, true).await;
        let at = |offset| location(Stream::Blob, 1, offset);
        locations.insert(&payload(1), at(100)).unwrap();
        for (item, there) in [
            (payload(1), at(200)),
            (payload(2), at(300)),
            (payload(3), location(Stream::Meta, 1, 100)),
            (frame(4, 1, 2), at(400)),
            (frame(4, 1, 3), at(500)),
        ] {
            locations.insert_recovered(&item, there).unwrap();
        }
        locations.checkpoint(complete(70, 50)).await.unwrap();

        let disk = disk.after_power_cut(&PowerCut::None);
        let again = open(&disk, true).await;
        let unchecked = BTreeSet::from([payload(2), frame(4, 0, 0)]);
        assert_eq!(again.unchecked(|_| true), unchecked);
        again.mark_checked(|item| *item == payload(2));
        again.checkpoint(complete(70, 50)).await.unwrap();

        let again = open(&disk.after_power_cut(&PowerCut::None), true).await;
        assert_eq!(again.unchecked(|_| true), BTreeSet::from([frame(4, 0, 0)]));
        assert_eq!(again.get(&payload(2)).unwrap(), Some(at(300)));
    });
}

/// The other change runs inside the disk's read, and would deadlock if a lock were held.
#[test]
fn change_that_reads_the_disk_blocks_no_other_and_sees_its_result() {
    sim::run(1, async {
        let disk = new_disk();
        let index = open(&disk, false).await;
        let at = |offset| LogLocation {
            stream: Stream::Meta,
            position: Position::new(1, offset),
            len: 100,
        };
        index.insert(&payload(1), at(4096)).unwrap();
        index.checkpoint(CompleteUpTo::default()).await.unwrap();
        let mut other = Some(index.clone());
        disk.count_reads(true);
        disk.on_op(move |_, _| {
            if let Some(index) = other.take() {
                assert!(index.replace_if(&payload(1), at(4096), at(8192)).unwrap());
            }
        });
        assert_eq!(index.remove(&payload(1)).unwrap(), Some(at(8192)));
        assert_eq!(index.live(Stream::Meta, 1), LiveBytes::default());
    });
}
