//! Whenever a crash occurs, and whatever survives a power failure, the log recovers a prefix of its
//! history that includes everything acknowledged. Recovery itself may crash at any operation.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use minikv_sim::{self as sim, Fault, OpKind, PowerCut, SimDisk};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::harness::*;
use crate::log::*;

/// The disk just before an operation, and the steps acknowledged by then.
pub struct CrashPoint {
    pub disk: SimDisk,
    pub acked: Vec<bool>,
}

/// Runs a history once, on `disk`, and keeps the disk as it was before every operation.
pub fn moments(
    disk: &SimDisk,
    options: &LogOptions,
    history: &[Vec<LogOperation>],
) -> Vec<CrashPoint> {
    let acked = Acked::default();
    let moments: Arc<Mutex<Vec<CrashPoint>>> = Arc::default();
    let keep = |moments: &Arc<Mutex<Vec<CrashPoint>>>, acked: &Acked, disk: &SimDisk| {
        moments.lock().push(CrashPoint {
            disk: disk.after_kill(),
            acked: acked.now(),
        });
    };
    let (to, noted) = (Arc::clone(&moments), acked.clone());
    disk.on_op(move |disk, _| keep(&to, &noted, disk));
    sim::run(2, async {
        let opened = open_with(disk, options.clone(), CompleteUpTo::default())
            .await
            .unwrap();
        perform(&opened.log, history, &acked).await.unwrap();
        keep(&moments, &acked, disk);
    });
    std::mem::take(&mut *moments.lock())
}

/// Recovers from every crash that `moment` can end in, and from a crash at every operation of some recoveries.
fn survive(
    moment: &CrashPoint,
    history: &[Vec<LogOperation>],
    deep: bool,
    done: &mut HashSet<(u128, Vec<bool>)>,
) -> usize {
    let mut cuts: Vec<Option<PowerCut>> = vec![None];
    cuts.extend(moment.disk.power_cuts().into_iter().map(Some));
    cuts.extend((0..3).map(|seed| Some(PowerCut::Random(seed))));
    let mut recovered = 0;
    for cut in cuts {
        let disk = match &cut {
            None => moment.disk.after_kill(),
            Some(cut) => moment.disk.after_power_cut(cut),
        };
        if !done.insert((disk.digest(), moment.acked.clone())) {
            continue;
        }
        recovered += 1;
        let shallow = disk.after_kill();
        let told = reopen(&shallow, async |opened| {
            check(&opened, &Base::default(), history, &moment.acked).await
        });
        // The node may have served or applied the recovered entries, so a power failure right
        // afterward must not lose them.
        let later = shallow.after_power_cut(&PowerCut::None);
        reopen(&later, async |opened| check(&opened, &told, &[], &[]).await);
        if !deep {
            continue;
        }
        let again: Vec<CrashPoint> = moments(&disk, &small(), &[]);
        for inner in again {
            let inner = CrashPoint {
                acked: moment.acked.clone(),
                ..inner
            };
            recovered += survive(&inner, history, false, done);
        }
    }
    recovered
}

fn enumerate(history: &[Vec<LogOperation>], deep: bool) -> usize {
    let mut done = HashSet::new();
    let moments = moments(&disk(1), &small(), history);
    moments
        .iter()
        .map(|moment| survive(moment, history, deep, &mut done))
        .sum()
}

fn append(
    group: minikv_base::ids::GroupId,
    term: u64,
    from: u64,
    count: u64,
    len: usize,
) -> LogOperation {
    LogOperation::Append(
        group,
        (from..from + count)
            .map(|i| entry(term, i, 40, len))
            .collect(),
    )
}

/// Each kind of record alone, and together with others in one batch.
#[test]
fn crash_at_any_point_keeps_acknowledged_writes() {
    let history = vec![
        vec![
            LogOperation::Vote(G1, b"one"),
            append(G1, 1, 0, 2, 300),
            append(G2, 1, 0, 1, 0),
        ],
        vec![
            append(G1, 1, 2, 2, 2500),
            LogOperation::Frames(vec![frame(1, 3000), frame(2, 100)]),
        ],
        vec![
            LogOperation::Truncate(G1, Some(2)),
            append(G1, 2, 3, 2, 10),
            LogOperation::Vote(G1, b"two"),
        ],
        vec![LogOperation::Purge(G1, id(1, 1)), append(G2, 1, 1, 3, 700)],
        vec![LogOperation::Remove(G2)],
    ];
    let recovered = enumerate(&history, false);
    assert!(recovered > 70, "only {recovered} states");
}

/// A frame is recovered with its block checksums or not at all.
#[test]
fn crash_leaves_no_frame_with_torn_block_checksums() {
    // The head of the first frame crosses into a page of its own.
    let history = vec![
        vec![LogOperation::Frames(vec![frame(1, (36 << 10) - 236)])],
        vec![LogOperation::Frames(vec![frame(2, 32 << 10)])],
    ];
    let mut done = HashSet::new();
    let moments = moments(&disk(1), &for_blocks(), &history);
    let survived = moments
        .iter()
        .map(|at| survive(at, &history, false, &mut done));
    let recovered: usize = survived.sum();
    assert!(recovered > 10, "only {recovered} states");
}

/// Segments are sealed; the next ones begin with standing records.
#[test]
fn crash_during_a_segment_roll_loses_nothing() {
    let history: Vec<Vec<LogOperation>> = (0..6)
        .map(|n| {
            vec![
                append(G1, 1, 3 * n, 3, 2600),
                LogOperation::Frames(vec![frame(n as u32, 7000)]),
            ]
        })
        .collect();
    let recovered = enumerate(&history, false);
    assert!(recovered > 200, "only {recovered} states");
}

/// Kills a process at each fsync of the log's directory. The next process fills some segments and
/// loses power at any point.
fn power_cuts_after_a_restart(end_at: impl Fn(&SimDisk, u64)) {
    let rolling = |group: minikv_base::ids::GroupId| -> Vec<Vec<LogOperation>> {
        let steps = |n: u64| {
            let frames = vec![frame(100 * u32::from(group.0) + n as u32, 7000)];
            vec![
                append(group, 1, 3 * n, 3, 2600),
                LogOperation::Frames(frames),
            ]
        };
        (0..6).map(steps).collect()
    };
    let (before, after) = (rolling(G1), rolling(G2));
    let undisturbed = disk(1);
    moments(&undisturbed, &small(), &before);
    let mut fsyncs = undisturbed.history();
    fsyncs.retain(|op| op.kind == OpKind::SyncDir && *op.path == *dir());
    assert!(fsyncs.len() >= 6, "no segment was rolled");
    for fsync in fsyncs {
        let (disk, acked) = (disk(1), Acked::default());
        end_at(&disk, fsync.number);
        sim::run(2, async {
            if let Ok(opened) = open_with(&disk, small(), CompleteUpTo::default()).await {
                // `acked` records the steps acknowledged before the failure.
                let _ = perform(&opened.log, &before, &acked).await;
            }
        });
        let base = reopen(&disk.after_kill(), async |opened| {
            check(&opened, &Base::default(), &before, &acked.now()).await
        });
        // Without this delay, the next spare's fsync would happen to arrive in time.
        let (slow, late) = (disk.after_kill(), Fault::Delay(Duration::from_secs(1)));
        slow.fail_rate(OpKind::SyncDir, 1_000_000, late);
        let moments = moments(&slow, &small(), &after);
        for moment in moments.iter().filter(|moment| !moment.acked.is_empty()) {
            let cut = moment.disk.after_power_cut(&PowerCut::None);
            reopen(&cut, async |opened| {
                check(&opened, &base, &after, &moment.acked).await
            });
        }
    }
}

/// The next startup must not assume that the segment's name is durable, or a power failure loses
/// the whole segment (seed 8007264).
#[test]
fn segment_with_failed_directory_fsync_survives_a_later_power_cut() {
    power_cuts_after_a_restart(|disk, op| disk.fail_at(op, Fault::Eio));
}

#[test]
fn segment_renamed_just_before_a_kill_survives_a_later_power_cut() {
    power_cuts_after_a_restart(SimDisk::crash_at);
}

/// Without an fsync per batch, the unsynced tail is long and spans a segment roll. Whatever a power
/// failure preserves on either side, even during recovery, a prefix is recovered.
#[test]
#[ignore = "slow"]
fn torn_tail_spanning_a_segment_roll_leaves_a_prefix() {
    let options = LogOptions {
        fsync: FsyncPolicy::Never,
        ..small()
    };
    let history: Vec<Vec<LogOperation>> = (0..5)
        .map(|n| {
            vec![
                append(G1, 1, 3 * n, 3, 2600),
                LogOperation::Frames(vec![frame(n as u32, 7000)]),
            ]
        })
        .collect();
    let disk = disk(1);
    let (mut done, mut recovered) = (HashSet::new(), 0);
    for (number, moment) in moments(&disk, &options, &history).into_iter().enumerate() {
        let moment = CrashPoint {
            // Nothing here was acknowledged as durable.
            acked: vec![false; moment.acked.len()],
            ..moment
        };
        recovered += survive(&moment, &history, number % 8 == 0, &mut done);
    }
    let files = disk.files().into_iter();
    let rolled = files.filter(|(path, _)| path.to_string_lossy().contains("meta-"));
    assert!(rolled.count() >= 3, "no segment was rolled");
    assert!(recovered > 200, "only {recovered} states");
}

/// Data that survives a kill is used only after it has been made durable, even if that takes
/// several attempts.
#[test]
fn power_cut_at_any_point_of_recovery_loses_nothing() {
    let history = vec![
        vec![
            append(G1, 1, 0, 3, 900),
            LogOperation::Vote(G2, b"v"),
            LogOperation::Frames(vec![frame(1, 5000)]),
        ],
        vec![
            LogOperation::Truncate(G1, Some(1)),
            append(G1, 2, 2, 2, 100),
        ],
    ];
    let recovered = enumerate(&history, true);
    assert!(recovered > 100, "only {recovered} states");
}

/// Repeated crashes on the same disk: records that an earlier recovery truncated must never be
/// mistaken for new ones. With `interval` and `never`, acknowledged records may be lost, but only
/// from the end; votes survive.
#[test]
#[ignore = "slow"]
fn repeated_crashes_always_leave_a_prefix() {
    let policies = [
        FsyncPolicy::Always,
        FsyncPolicy::Interval(Duration::from_millis(5)),
        FsyncPolicy::Never,
    ];
    for seed in 0..90 {
        let policy = policies[seed as usize % 3];
        let options = LogOptions {
            fsync: policy,
            ..small()
        };
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut disk = disk(seed);
        let mut base = Base::default();
        let mut ordinal = 0;
        for generation in 0..8 {
            let lists = 1 + rng.next_u32() as usize % 6;
            let history = random_steps(&mut rng, &base, &mut ordinal, lists);
            let mut moments = moments(&disk, &options, &history);
            // Later moments are more interesting. Half of the time it is the very end.
            let at = match rng.next_u32() % 2 {
                0 => moments.len() - 1,
                _ => rng.next_u32() as usize % moments.len(),
            };
            let mut moment = moments.swap_remove(at);
            if policy != FsyncPolicy::Always {
                let steps = history.iter().flatten().zip(&mut moment.acked);
                steps.for_each(|(step, acked)| *acked &= matches!(step, LogOperation::Vote(..)));
            }
            let after = match rng.next_u32() % 4 {
                0 => moment.disk.after_kill(),
                1 => moment.disk.after_power_cut(&PowerCut::None),
                _ => moment
                    .disk
                    .after_power_cut(&PowerCut::Random(u64::from(rng.next_u32()))),
            };
            println!(
                "seed {seed} generation {generation}: {} moments",
                moments.len()
            );
            base = reopen(&after, async |opened| {
                check(&opened, &base, &history, &moment.acked).await
            });
            // Everything recovered is durable now.
            disk = after.after_kill();
        }
    }
}
