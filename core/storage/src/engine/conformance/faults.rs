//! Crash and corruption tests: an engine recovers the old or the new checkpoint, and errors name
//! the damaged files.

use minikv_sim::{self as sim, Fault, OpKind, PowerCut};

use super::*;
use crate::engine::digest;

/// The checkpoints that the disk may hold from operation `from_op` onward, given the calls that
/// have returned by then.
struct Promise {
    from_op: u64,
    states: Vec<(Option<Bytes>, ExpectedRows)>,
}

/// Runs several checkpoints with merges in between, while the disk records each operation.
async fn workload<S: EngineUnderTest>(disk: &SimDisk, twins: bool) -> Vec<Promise> {
    disk.record_states(true);
    let mut promises = vec![Promise {
        from_op: 0,
        states: vec![(None, ExpectedRows::new())],
    }];
    let engine: S = open(disk, twins).await;
    let mut model = ExpectedRows::new();
    let mut durable = (None, ExpectedRows::new());
    for round in 0..3u32 {
        for n in 0..5u32 {
            let key = format!("k{}", (round * 3 + n) % 8);
            let row = vec![round as u8; if n == 0 { 5000 } else { 30 }];
            engine
                .write(batch(
                    &[(key.as_bytes(), Some(&row))],
                    &format!("{round}.{n}"),
                ))
                .unwrap();
            model.insert(key.into_bytes(), row);
        }
        let gone = format!("k{round}");
        engine
            .write(batch(&[(gone.as_bytes(), None)], &format!("{round}.9")))
            .unwrap();
        model.remove(gone.as_bytes());
        let next = (engine.applied(), model.clone());
        promises.push(Promise {
            from_op: disk.op_count(),
            states: vec![durable.clone(), next.clone()],
        });
        engine.checkpoint(None).await.unwrap();
        promises.push(Promise {
            from_op: disk.op_count(),
            states: vec![next.clone()],
        });
        durable = next;
    }
    engine.store().merge_all(0).await.unwrap();
    promises
}

/// Checks that after a crash the engine has exactly one of the promised checkpoints, and accepts
/// writes.
fn recovered<S: EngineUnderTest>(disk: &SimDisk, twins: bool, promised: &Promise, context: &str) {
    sim::run(8, async {
        let engine: S = open(disk, twins).await;
        let found = (engine.applied(), all(&engine));
        assert!(
            promised.states.contains(&found),
            "{context}: {:?} is not at a promised checkpoint",
            found.0
        );
        assert_eq!(
            digest::recompute(&engine).unwrap(),
            engine.digest(),
            "{context}"
        );
        assert_eq!(engine.damage(), [], "{context}");
        put(&engine, "after", context);
        engine.checkpoint(None).await.unwrap();
        drop(engine);
        let engine: S = open(disk, twins).await;
        assert_eq!(engine.get(b"after").unwrap().unwrap(), context.as_bytes());
        let files = disk.files().len();
        let copies = 1 + usize::from(twins);
        assert_eq!(
            files,
            (engine.store().set().sstables().len() + 2) * copies,
            "{context}: {:?}",
            disk.files()
        );
    });
}

/// Power fails, or the process dies, at every operation of opening, checkpoints and a merge. Any part of the unsynced
/// bytes may survive.
fn crash_anywhere_leaves_the_old_checkpoint_or_the_new_one<S: EngineUnderTest>() {
    for twins in [false, true] {
        let disk = new_disk();
        let promises = sim::run(7, workload::<S>(&disk, twins));
        let mut seen = std::collections::BTreeSet::new();
        for op in 0..disk.op_count() {
            let promised = promises
                .iter()
                .rfind(|promise| promise.from_op <= op)
                .unwrap();
            let killed = disk.state_before(op).unwrap();
            let cuts: Vec<PowerCut> = killed
                .power_cuts()
                .into_iter()
                .chain((0..8).map(PowerCut::Random))
                .collect();
            for cut in &cuts {
                let after = killed.after_power_cut(cut);
                if seen.insert((promised.from_op, after.digest())) {
                    recovered::<S>(
                        &after,
                        twins,
                        promised,
                        &format!("twins {twins}, op {op}, {cut:?}"),
                    );
                }
            }
            recovered::<S>(
                &killed,
                twins,
                promised,
                &format!("twins {twins}, op {op}, killed"),
            );
        }
        assert!(
            seen.len() > 100,
            "{} different crashes are too few to mean anything",
            seen.len()
        );
    }
}

/// Seed 8004099: the process dies between writing the two copies of CURRENT, and again during
/// startup. Then the newer copy is corrupted.
fn one_copy_of_current_is_enough_after_two_crashes<S: EngineUnderTest>() {
    let disk = new_disk();
    let promises = sim::run(7, workload::<S>(&disk, true));
    let (current, twin) = (format!("{DIR}/CURRENT"), format!("{DIR}/CURRENT.twin"));
    let mut tried = 0;
    for op in promises[1].from_op..disk.op_count() {
        let killed = disk.state_before(op).unwrap();
        if killed.contents(&current).unwrap() == killed.contents(&twin).unwrap() {
            continue;
        }
        let promised = promises.iter().rfind(|promise| promise.from_op <= op);
        killed.record_states(true);
        let begun = killed.op_count();
        sim::run(8, async { drop(open::<S>(&killed, true).await) });
        for again in begun..killed.op_count() {
            let rotten = killed.state_before(again).unwrap();
            rotten.flip_bit(&current, 17, 0).unwrap();
            let context = format!("op {op}, then op {again}");
            recovered::<S>(&rotten, true, promised.unwrap(), &context);
            tried += 1;
        }
    }
    assert!(tried > 100, "{tried}");
}

/// Power fails, or the process dies, at every operation of installing another replica's checkpoint.
/// Afterward the engine has the complete old state or the complete new one, and always the new one
/// once the call has returned.
fn crash_anywhere_in_an_install_leaves_the_old_state_or_the_new_one<S: EngineUnderTest>() {
    for twins in [false, true] {
        let (disk, source_disk) = (new_disk(), new_disk());
        let (begun, old, new) = sim::run(7, async {
            let (source, mut model): (S, _) =
                (open(&source_disk, twins).await, ExpectedRows::new());
            for round in 0..2 {
                fill(&source, &mut model, round * 20, 30);
                source.checkpoint(None).await.unwrap();
            }
            let target: S = open(&disk, twins).await;
            let mut own = ExpectedRows::new();
            fill(&target, &mut own, 500, 20);
            target.checkpoint(None).await.unwrap();
            let old = (target.applied(), own);
            put(&target, "overlay", "is in the log only");
            disk.record_states(true);
            let begun = disk.op_count();
            super::behavior::install(&source.export(), &disk, &target).await;
            (begun, old, (source.applied(), model))
        });
        assert_ne!(old.0, new.0);
        let promise = |states: &[&(Option<Bytes>, ExpectedRows)]| Promise {
            from_op: begun,
            states: states.iter().map(|state| (*state).clone()).collect(),
        };
        let mut seen = std::collections::BTreeSet::new();
        let mut judge = |after: SimDisk, promised: &Promise, context: String| {
            // As at startup, delete a received checkpoint that was not installed.
            let on = after.env().disk;
            for left in on.list(ARRIVALS.as_ref()).unwrap_or_default() {
                on.remove(&left.path).unwrap();
            }
            if seen.insert((promised.states.len(), after.digest())) {
                recovered::<S>(&after, twins, promised, &context);
            }
        };
        let either = promise(&[&old, &new]);
        for op in begun..disk.op_count() {
            let killed = disk.state_before(op).unwrap();
            let cuts = killed.power_cuts().into_iter();
            for cut in cuts.chain((0..8).map(PowerCut::Random)) {
                let context = format!("twins {twins}, op {op}, {cut:?}");
                judge(killed.after_power_cut(&cut), &either, context);
            }
            judge(killed, &either, format!("twins {twins}, op {op}, killed"));
        }
        let done = promise(&[&new]);
        for cut in disk.power_cuts() {
            let context = format!("twins {twins}, done, {cut:?}");
            judge(disk.after_power_cut(&cut), &done, context);
        }
        assert!(
            seen.len() > 20,
            "{} different crashes are too few",
            seen.len()
        );
    }
}

/// After a process kill the last renames may be in the page cache only. Power fails at every operation of the next
/// open: the store has a promised checkpoint, none of its files is missing, and no old name has replaced a newer one.
fn power_cut_while_opening_after_a_kill_loses_no_checkpoint<S: EngineUnderTest>() {
    for twins in [false, true] {
        let disk = new_disk();
        let promises = sim::run(7, workload::<S>(&disk, twins));
        let history = disk.history();
        let mut seen = std::collections::BTreeSet::new();
        // A rename becomes durable with the next directory sync.
        let renamed = history.iter().filter(|op| op.kind == OpKind::SyncDir);
        for op in renamed.map(|op| op.number) {
            let promised = promises.iter().rfind(|promise| promise.from_op <= op);
            let promised = promised.unwrap();
            let killed = disk.state_before(op).unwrap();
            let from = killed.op_count();
            killed.record_states(true);
            sim::run(8, async { drop(open::<S>(&killed, twins).await) });
            for later in from..killed.op_count() {
                let state = killed.state_before(later).unwrap();
                for cut in state.power_cuts() {
                    let after = state.after_power_cut(&cut);
                    if seen.insert((promised.from_op, after.digest())) {
                        let context = format!("twins {twins}, op {op}, then {later}, {cut:?}");
                        recovered::<S>(&after, twins, promised, &context);
                    }
                }
            }
        }
        assert!(seen.len() > 10, "{} different crashes", seen.len());
    }
}

/// Creates a store with two SSTables and closes it.
async fn two_sstables<S: EngineUnderTest>(disk: &SimDisk, twins: bool) -> ExpectedRows {
    let (engine, mut model): (S, _) = (open(disk, twins).await, ExpectedRows::new());
    fill(&engine, &mut model, 0, 150);
    engine.checkpoint(None).await.unwrap();
    fill(&engine, &mut model, 100, 150);
    engine.checkpoint(None).await.unwrap();
    model
}

fn files(disk: &SimDisk, part: &str) -> Vec<(PathBuf, u64)> {
    disk.files()
        .into_iter()
        .filter(|(path, _)| path.to_string_lossy().contains(part))
        .collect()
}

/// Reads everything and fails the test on a wrong row. Returns `None` if a read reported damage.
async fn read_all<S: EngineUnderTest>(
    disk: &SimDisk,
    twins: bool,
    model: &ExpectedRows,
) -> Result<Option<S>, EngineError> {
    let mut options = options(disk, twins);
    options.if_missing = IfMissing::Fail;
    let engine = S::open(options).await?;
    let mut whole = true;
    for (key, row) in model {
        match engine.get(key) {
            Ok(found) => assert_eq!(
                found.as_deref(),
                Some(&row[..]),
                "never absent, never another row"
            ),
            Err(error) => {
                assert!(error.is_damage(), "{error}");
                whole = false;
            }
        }
    }
    let (mut expected, mut scan) = (model.iter(), engine.scan(b"", b""));
    loop {
        match scan.next() {
            Some(Ok((key, row))) => {
                assert_eq!(expected.next(), Some((&key.to_vec(), &row.to_vec())))
            }
            Some(Err(error)) => {
                assert!(error.is_damage(), "{error}");
                whole = false;
                break;
            }
            None => {
                assert!(
                    expected.next().is_none(),
                    "rows are missing, but no error was returned"
                );
                break;
            }
        }
    }
    drop(scan);
    Ok(whole.then_some(engine))
}

/// One bit flips in a store without mirror copies. Reads return the correct rows or an error that
/// names the file.
fn flipped_bit_without_a_mirror_never_returns_a_wrong_row<S: EngineUnderTest>() {
    sim::run(1, async {
        let disk = new_disk();
        let model = two_sstables::<S>(&disk, false).await;
        for (path, len) in disk.files() {
            let name = path.file_name().unwrap().to_str().unwrap();
            let step = if len > 1000 { 331 } else { 5 };
            for byte in (0..len).step_by(step).chain([len - 1]) {
                let bad = disk.after_kill();
                bad.flip_bit(&path, byte, (byte % 8) as u8).unwrap();
                match read_all::<S>(&bad, false, &model).await {
                    Err(error) => {
                        assert!(error.to_string().contains(name), "{name} {byte}: {error}")
                    }
                    Ok(Some(_)) => assert!(name.ends_with(".run"), "{name} {byte}: not detected"),
                    Ok(None) => {
                        // A scrub finds the same damage as the reads.
                        let (engine, mut position) = (
                            S::open(options(&bad, false)).await.unwrap(),
                            Default::default(),
                        );
                        while engine.scrub_next(&mut position).is_some() {}
                        assert!(
                            engine
                                .damage()
                                .iter()
                                .any(|damage| damage.file == name && !damage.repairable)
                        );
                    }
                }
            }
        }
    });
}

/// With mirror copies, one damaged copy is harmless: every read succeeds, the damage is reported,
/// and repair removes it.
fn flipped_bit_with_a_mirror_is_masked_and_repaired<S: EngineUnderTest>() {
    sim::run(1, async {
        let disk = new_disk();
        let model = two_sstables::<S>(&disk, true).await;
        for (path, len) in disk.files() {
            let name = path.file_name().unwrap().to_str().unwrap().to_owned();
            let step = if len > 1000 { 977 } else { 11 };
            for byte in (0..len).step_by(step).chain([len - 1]) {
                let bad = disk.after_kill();
                bad.flip_bit(&path, byte, 3).unwrap();
                let engine = read_all::<S>(&bad, true, &model)
                    .await
                    .unwrap()
                    .expect("the mirror copy is intact");
                let mut position = Default::default();
                while engine.scrub_next(&mut position).is_some() {}
                engine.repair().await.unwrap();
                let repaired = engine.store().repaired();
                assert!(
                    repaired.iter().any(|repaired| repaired.file == name),
                    "{name} {byte}: {repaired:?}"
                );
                assert_eq!(engine.damage(), []);
                drop(engine);
                let again = read_all::<S>(&bad, true, &model)
                    .await
                    .unwrap()
                    .expect("repaired");
                let mut position = Default::default();
                while again.scrub_next(&mut position).is_some() {}
                assert_eq!(again.damage(), [], "{name} {byte}");
            }
        }
    });
}

/// Both copies of a file are damaged. If the damage is in different blocks, each block still has
/// one intact copy. If it is in the same block, the error names the file.
fn damaged_copies_repair_each_other_unless_the_same_block_is_hit<S: EngineUnderTest>() {
    sim::run(1, async {
        let disk = new_disk();
        let model = two_sstables::<S>(&disk, true).await;
        let twin = files(&disk, ".run.twin")[0].0.clone();
        let sstable = twin.with_extension("");
        let bad = disk.after_kill();
        bad.flip_bit(&sstable, 100, 0).unwrap();
        bad.flip_bit(&twin, 9000, 0).unwrap();
        let engine = read_all::<S>(&bad, true, &model)
            .await
            .unwrap()
            .expect("each block has a good copy");
        let mut position = Default::default();
        while engine.scrub_next(&mut position).is_some() {}
        assert_eq!(engine.repair().await.unwrap().len(), 2);
        assert_eq!(
            bad.contents(&sstable).unwrap(),
            disk.contents(&sstable).unwrap()
        );
        assert_eq!(
            bad.contents(&twin).unwrap(),
            disk.contents(&sstable).unwrap()
        );

        let bad = disk.after_kill();
        bad.flip_bit(&sstable, 100, 0).unwrap();
        bad.flip_bit(&twin, 101, 0).unwrap();
        let name = sstable.file_name().unwrap().to_str().unwrap();
        match read_all::<S>(&bad, true, &model).await {
            Err(error) => assert!(error.to_string().contains(name), "{error}"),
            Ok(engine) => assert!(engine.is_none(), "both copies of a block are bad"),
        }
    });
}

/// Repeating a failed directory fsync would not recover the entry that it lost.
fn store_whose_directory_failed_to_sync_is_durable_at_the_next_attempt<S: EngineUnderTest>() {
    sim::run(1, async {
        let disk = new_disk();
        disk.fail_next(OpKind::SyncDir, Fault::Eio);
        assert!(S::open(options(&disk, true)).await.is_err());
        let model = two_sstables::<S>(&disk, true).await;
        let engine: S = open(&disk.after_power_cut(&PowerCut::None), true).await;
        assert_eq!(all(&engine), model);
    });
}

/// A missing file is damage, never an empty store. If it has a mirror copy, it is restored.
fn missing_file_is_damage_or_repaired<S: EngineUnderTest>() {
    sim::run(1, async {
        for twins in [false, true] {
            let disk = new_disk();
            let model = two_sstables::<S>(&disk, twins).await;
            for (path, _) in disk.files() {
                let bad = disk.after_kill();
                bad.env().disk.remove(&path).unwrap();
                bad.env().disk.sync_dir(DIR.as_ref()).await.unwrap();
                match read_all::<S>(&bad, twins, &model).await {
                    Ok(None) => assert!(!twins),
                    Err(error) => assert!(!twins && error.is_damage(), "{error}"),
                    Ok(Some(engine)) => {
                        assert!(twins, "{path:?} is missing but that was not detected");
                        engine.repair().await.unwrap();
                        drop(engine);
                        // The repair started a new generation; the SSTables are the same files as
                        // before.
                        assert_eq!(bad.files().len(), disk.files().len());
                        let again = read_all::<S>(&bad, twins, &model)
                            .await
                            .unwrap()
                            .expect("repaired");
                        assert_eq!(again.damage(), []);
                    }
                }
            }
        }
    });
}

/// All files of a group are gone. This can be told apart from a new store only if the caller knows
/// that the store must exist.
fn lost_directory_is_not_a_new_store<S: EngineUnderTest>() {
    sim::run(1, async {
        let mut options = options(&new_disk(), false);
        options.if_missing = IfMissing::Fail;
        assert!(S::open(options).await.is_err_and(|error| error.is_damage()));
        // SSTables without CURRENT mean a lost store, even if creating a new store is allowed.
        let disk = new_disk();
        two_sstables::<S>(&disk, true).await;
        for (path, _) in files(&disk, "CURRENT") {
            disk.env().disk.remove(&path).unwrap();
        }
        assert!(
            S::open(super::options(&disk, true))
                .await
                .is_err_and(|error| error.is_damage())
        );
        assert!(!files(&disk, ".run").is_empty(), "nothing was removed");
    });
}

/// A group grows from one voter to three and shrinks again, so mirror copies are removed and added.
fn mirror_copies_can_be_switched_on_and_off<S: EngineUnderTest>() {
    sim::run(1, async {
        let disk = new_disk();
        let model = two_sstables::<S>(&disk, false).await;
        for twins in [true, false, true] {
            let engine: S = open(&disk, twins).await;
            engine.repair().await.unwrap();
            same(&engine, &model);
            drop(engine);
            assert_eq!(files(&disk, ".twin").is_empty(), !twins);
            let engine: S = open(&disk, twins).await;
            assert_eq!(engine.damage(), []);
        }
    });
}

/// A disk that returns bytes from the wrong offset, or fails the read, causes the same errors as
/// corrupt bytes.
fn misdirected_and_failing_reads_are_detected<S: EngineUnderTest>() {
    sim::run(1, async {
        for (fault, twins) in [
            (Fault::Misdirect(8192), true),
            (Fault::Eio, true),
            (Fault::FlipBit(77, 1), true),
            (Fault::Eio, false),
        ] {
            let disk = new_disk();
            let model = two_sstables::<S>(&disk, twins).await;
            disk.count_reads(true);
            for nth in 0..40 {
                let bad = disk.after_kill();
                bad.count_reads(true);
                let mut left = nth;
                bad.on_op(move |disk, op| {
                    if op.kind == OpKind::Read && !op.path.to_string_lossy().contains("twin") {
                        if left == 0 {
                            disk.fail_at(op.number, fault);
                        }
                        left -= 1;
                    }
                });
                match read_all::<S>(&bad, twins, &model).await {
                    Ok(Some(_)) => {}
                    Ok(None) => assert!(!twins),
                    Err(error) => assert!(!twins, "{error}"),
                }
            }
        }
    });
}

on_every_engine![
    crash_anywhere_leaves_the_old_checkpoint_or_the_new_one,
    one_copy_of_current_is_enough_after_two_crashes,
    crash_anywhere_in_an_install_leaves_the_old_state_or_the_new_one,
    power_cut_while_opening_after_a_kill_loses_no_checkpoint,
    flipped_bit_without_a_mirror_never_returns_a_wrong_row,
    flipped_bit_with_a_mirror_is_masked_and_repaired,
    damaged_copies_repair_each_other_unless_the_same_block_is_hit,
    missing_file_is_damage_or_repaired,
    lost_directory_is_not_a_new_store,
    store_whose_directory_failed_to_sync_is_durable_at_the_next_attempt,
    mirror_copies_can_be_switched_on_and_off,
    misdirected_and_failing_reads_are_detected,
];
