//! Simulated clusters with faults of each kind. `simulate --seeds N` runs more seeds.

use std::process::Command;

/// The tests below pin their seeds, most of which were chosen with the fixed mix.
fn simulate(arguments: &[&str]) -> String {
    simulate_with("fixed", arguments)
}

/// The trace of a seed that passes.
fn trace_of_swarm(arguments: &[&str]) -> String {
    simulate_with("swarm", &[arguments, &["--trace"]].concat())
}

fn simulate_with(mix: &str, arguments: &[&str]) -> String {
    let ran = Command::new(env!("CARGO_BIN_EXE_simulate"))
        .args(["--mix", mix])
        .args(arguments)
        .output();
    let ran = match ran {
        Ok(ran) => ran,
        Err(error) => panic!("simulate failed to start: {error}"),
    };
    let said = String::from_utf8_lossy(&ran.stdout).into_owned();
    assert!(ran.status.success(), "{said}");
    said
}

/// Crashes, partitions, slow disks, lost and late messages, drifting clocks: acknowledged writes survive, keys are linearizable, replicas
/// are equal, and within ten seconds after the faults every node serves.
#[test]
fn cluster_keeps_its_guarantees_under_all_faults() {
    let said = simulate(&["--seeds", "1", "--storm", "12"]);
    assert!(said.contains(" 0 failed"), "{said}");
}

/// Nothing expires or unlocks early if all clocks are ahead, and retentions still end by the floor.
#[test]
fn clocks_that_are_all_ahead_delete_nothing() {
    for nodes in ["1", "3"] {
        let faults = ["--faults", "clocks-ahead,kill", "--clients", "locks"];
        let size = ["--seeds", "1", "--storm", "8", "--nodes", nodes];
        let said = simulate(&[&faults[..], &size].concat());
        assert!(said.contains(" 0 failed"), "{said}");
    }
}

/// A node that was offline for longer than the others keep their log installs a snapshot, and has
/// the same rows afterwards.
#[test]
#[ignore = "slow"]
fn node_that_was_offline_for_long_installs_a_snapshot() {
    let said = simulate(&[
        "--seeds",
        "2",
        "--from",
        "20",
        "--storm",
        "12",
        "--faults",
        "kill,power,isolate",
        "--jobs",
        "2",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
    assert!(!said.contains(" 0 snapshots"), "{said}");
}

/// A node whose disk was restored from an old copy or wiped no longer participates.
#[test]
#[ignore = "slow"]
fn node_that_lost_its_disk_is_rejected() {
    let said = simulate(&[
        "--seeds",
        "2",
        "--from",
        "30",
        "--storm",
        "12",
        "--faults",
        "rollback,wipe,kill",
        "--jobs",
        "2",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
    assert!(!said.contains(" 0 lost disks"), "{said}");
}

/// Nodes join, drain, are removed and replaced while others crash and are cut off.
#[test]
#[ignore = "slow"]
fn nodes_join_and_leave_under_faults() {
    let said = simulate(&[
        "--seeds",
        "4",
        "--from",
        "40",
        "--storm",
        "12",
        "--faults",
        "membership,kill,power,isolate,wipe",
        "--jobs",
        "2",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
    assert!(!said.contains(" 0 nodes removed"), "{said}");
}

#[test]
#[ignore = "slow"]
fn one_node_grows_to_three_under_faults() {
    let said = simulate(&[
        "--seeds",
        "2",
        "--from",
        "50",
        "--nodes",
        "1",
        "--storm",
        "12",
        "--faults",
        "membership,kill,slow-disk,delay",
        "--jobs",
        "2",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
}

/// Without faults there is no election, and every request gets a response.
#[test]
#[ignore = "slow"]
fn cluster_without_faults_holds_no_election() {
    let said = simulate(&["--seeds", "1", "--storm", "15", "--faults", "none"]);
    assert!(said.contains("(0 of unknown outcome)"), "{said}");
}

/// The same seed gives the same run, step by step, in two processes.
#[test]
#[ignore = "slow"]
fn seed_is_reproducible() {
    let said = simulate(&["--seeds", "1", "--from", "7", "--storm", "6", "--twice"]);
    assert!(said.contains(" 0 differ"), "{said}");
}

/// A minority of five nodes may fail.
#[test]
#[ignore = "slow"]
fn five_nodes_keep_the_same_guarantees() {
    let said = simulate(&[
        "--seeds", "1", "--from", "5", "--nodes", "5", "--storm", "8",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
}

/// The driver of a transaction or an upload crashes or pauses between two steps, gets responses
/// late or never, and encounters a new leader. Transactions stay atomic, and nothing is left
/// behind.
#[test]
#[ignore = "slow"]
fn transaction_driver_may_crash_at_any_step() {
    let aimed = "driver-death,driver-delay,gateway-death,gateway-delay,leader-moves,kill-then-power,frames-lost,late-replies";
    let said = simulate(&[
        "--seeds", "2", "--from", "40", "--storm", "12", "--faults", aimed, "--jobs", "2",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
}

/// Versions and buckets are linearizable, even while versioning changes and buckets are created and
/// deleted.
#[test]
#[ignore = "slow"]
fn versions_and_buckets_are_linearizable() {
    let said = simulate(&[
        "--seeds",
        "2",
        "--from",
        "50",
        "--storm",
        "12",
        "--faults",
        "kill,power,partition,wall-jump",
        "--clients",
        "versions,buckets",
        "--jobs",
        "2",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
    assert!(said.contains(" 0 keys undecided"), "{said}");
}

/// A lock holder never sees its lock expire early, even though clocks jump and leaders move. A lock
/// that is not renewed expires.
#[test]
#[ignore = "slow"]
fn locks_last_for_their_ttl_despite_wrong_clocks() {
    let said = simulate(&[
        "--seeds",
        "4",
        "--storm",
        "20",
        "--faults",
        "wall-jump,drift,kill,pause,isolate,delay",
        "--clients",
        "locks",
        "--jobs",
        "2",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
}

/// A watcher misses no change, even while nodes crash or lose their leaders.
#[test]
#[ignore = "slow"]
fn watchers_see_every_change_under_faults() {
    let said = simulate(&[
        "--seeds",
        "4",
        "--storm",
        "20",
        "--faults",
        "all,membership",
        "--clients",
        "objects,versions,watchers",
        "--jobs",
        "2",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
}

/// Drives fail, hang, fill up and lose data, in addition to all other faults. Afterwards the files on
/// the drives match the rows.
#[test]
#[ignore = "slow"]
fn packs_survive_all_faults() {
    let said = simulate(&[
        "--seeds",
        "4",
        "--drives",
        "2",
        "--twice-every",
        "4",
        "--jobs",
        "2",
    ]);
    assert!(said.contains(" 0 failed"), "{said}");
}

#[test]
#[ignore = "slow"]
fn single_node_reports_a_misdirected_read() {
    let said = simulate(&[
        "--seeds=1",
        "--from=18",
        "--nodes=1",
        "--drives=6",
        "--faults=misdirected",
        "--clients=objects",
        "--storm=8",
        "--trace",
    ]);
    assert!(said.contains("Read: damaged: frame"), "{said}");
}

/// The status names the fixed scheme that blocks the drain, and the drain ends once it is changed.
#[test]
#[ignore = "slow"]
fn node_is_drained_after_its_scheme_is_narrowed() {
    let said = simulate(&[
        "--seeds=1",
        "--from=1044",
        "--nodes=3",
        "--drives=2",
        "--faults=membership",
        "--clients=locks",
        "--storm=40",
        "--trace",
    ]);
    assert!(said.contains("reset the scheme through"), "{said}");
}

#[test]
#[ignore = "slow"]
fn growing_cluster_loses_only_disks_that_it_can_spare() {
    let said = trace_of_swarm(&["--seeds=1", "--from=16411810", "--nodes=1", "--drives=6"]);
    assert!(said.contains("a group may lack replicas"), "{said}");
    let said = simulate(&[
        "--seeds=1",
        "--from=3",
        "--nodes=1",
        "--faults=membership,wipe",
        "--clients=objects",
        "--trace",
    ]);
    assert!(said.contains("the sole founder keeps its disk"), "{said}");
}

#[test]
#[ignore = "slow"]
fn growing_cluster_has_only_one_wrong_clock() {
    let said = trace_of_swarm(&["--seeds=1", "--from=16621846", "--nodes=1", "--drives=6"]);
    let changes = |node| said.matches(&format!("{node}'s clock is off by")).count();
    assert!(
        said.contains("node 3 joins") && changes("node 1") > 1,
        "{said}"
    );
    assert_eq!(changes("node 1"), changes(""), "{said}");
}

#[test]
#[ignore = "slow"]
fn download_of_a_deleted_object_ends_with_its_last_replica() {
    let said = simulate(&[
        "--seeds=1",
        "--from=3",
        "--nodes=1",
        "--faults=membership,eio,isolate",
        "--clients=objects,downloads",
        "--storm=8",
        "--trace",
    ]);
    assert!(said.contains("has outlived all replicas"), "{said}");
}

#[test]
#[ignore = "slow"]
fn node_is_drained_after_another_node_has_a_usable_drive_again() {
    let said = trace_of_swarm(&["--seeds=1", "--from=16621755", "--drives=2"]);
    assert!(said.contains("restore the drives of node 2"), "{said}");
}
