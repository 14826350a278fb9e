//! One test for each row of the tables in docs/reference/damage-by-file.md. Each flips one bit in one kind of record
//! or file, and checks exactly what is still served, what is rejected with which message, and what
//! `status` reports.
//!
//! Elsewhere: the guarantees for every flipped bit (`bit_flips.rs`).

#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::LazyLock;

use minikv_node::{EngineKind, NodeOptions};
use minikv_sim::{PowerCut, SimDisk};
use minikv_tests::client::SharedOracle;
use minikv_tests::content::Piece;
use minikv_tests::damaged::{
    DamageOutcome, by_kind, bytes_of, run_on_damaged, run_on_damaged_with, some,
};
use minikv_tests::model::{Name, Op};
use minikv_tests::on_disk::{Record, Spot, SpotKind};
use minikv_tests::phases::{self, PreparedStore};
use minikv_tests::world::{World, small_options};

/// The number of spots tried per kind. `MINIKV_FLIPS` overrides it.
fn most() -> usize {
    std::env::var("MINIKV_FLIPS").map_or(4, |most| most.parse().unwrap())
}

/// A store with every kind of record that an undamaged node writes.
static WORN: LazyLock<parking_lot::Mutex<PreparedStore>> =
    LazyLock::new(|| parking_lot::Mutex::new(PreparedStore::aged().unwrap()));

fn worn() -> (SimDisk, SharedOracle) {
    WORN.lock().copy()
}

fn spots(kind: SpotKind) -> Vec<Spot> {
    by_kind(&worn().0).remove(&kind).unwrap_or_default()
}

fn flip(disk: &SimDisk, path: &Path, byte: u64) {
    disk.flip_bit(path, byte, (byte % 8) as u8).unwrap();
}

/// Flips bits in these spots, one at a time, and checks the outcome of each.
fn each(spots: Vec<Spot>, check: impl Fn(&Spot, &DamageOutcome)) -> usize {
    let spots = some(spots, most());
    for spot in &spots {
        for byte in bytes_of(spot) {
            let (disk, ledger) = worn();
            flip(&disk, &spot.path, byte);
            let outcome = run_on_damaged(&disk, &ledger);
            let outcome = outcome.unwrap_or_else(|what| panic!("{spot:?}, byte {byte}: {what}"));
            check(spot, &outcome);
        }
    }
    assert!(!spots.is_empty(), "the disk has no spot of this kind");
    spots.len()
}

/// All reads and writes succeed. `status` reports the damage with this text, or not at all if the
/// bytes are no longer read. At least one spot is reported.
fn harmless(kind: SpotKind, words: &str) {
    harmless_at(spots(kind), words);
}

fn harmless_at(spots: Vec<Spot>, words: &str) {
    let found = std::cell::Cell::new(0);
    each(spots, |spot, outcome| {
        assert!(outcome.serves_everything(), "{spot:?}: {outcome:?}");
        for line in &outcome.damage {
            assert!(line.ends_with(words), "{spot:?}: {line}");
            found.set(found.get() + 1);
        }
    });
    assert!(found.get() > 0, "no damage was reported");
}

/// Messages for an item with a damaged header. If it is not in the location index yet, its location
/// is unknown.
const HEADER: [&str; 2] = ["the record header is corrupt", "is missing on this disk"];
/// Messages for an item with damaged data.
const BYTES: [&str; 1] = ["data checksum mismatch"];

/// At most one object is rejected, only for GET and with one of these messages, and `status` lists
/// it.
fn one_object(kind: SpotKind, words: &[&str]) {
    let refused = std::cell::Cell::new(0);
    each(live(kind), |spot, outcome| {
        assert_eq!(outcome.stopped, None);
        assert!(
            outcome.troubles.is_empty() && outcome.write.is_none(),
            "{spot:?}: {outcome:?}"
        );
        assert!(outcome.found.refused.len() <= 1, "{spot:?}: {outcome:?}");
        for (question, answer) in &outcome.found.refused {
            assert!(question.starts_with("GET "), "{spot:?}: {question}");
            let what = answer.strip_prefix("damaged: ").unwrap();
            assert!(
                words.iter().any(|words| what.ends_with(words)),
                "{spot:?}: {answer}"
            );
            assert!(
                outcome.damage.contains(&what.to_owned()),
                "{spot:?}: {outcome:?}"
            );
            refused.set(refused.get() + 1);
        }
    });
    assert!(
        refused.get() > 0,
        "nothing was rejected: none of these spots is referenced"
    );
}

/// The spots of a kind that a request needs.
fn live(kind: SpotKind) -> Vec<Spot> {
    let all = spots(kind);
    let (disk, ledger) = worn();
    let baseline = run_on_damaged(&disk, &ledger).unwrap().found.refused.len();
    let matters = |spot: &Spot| {
        let (disk, ledger) = worn();
        flip(&disk, &spot.path, spot.at + spot.len / 2);
        let outcome = run_on_damaged(&disk, &ledger).unwrap();
        outcome.found.refused.len() > baseline
    };
    let mut some = some(all, 24);
    some.retain(matters);
    some
}

// ---- log framing ----

/// The header page holds two copies of the header.
#[test]
#[ignore = "slow"]
fn segment_header_is_read_from_its_second_copy_and_repaired() {
    each(spots(SpotKind::SegmentHeader), |spot, outcome| {
        assert!(outcome.serves_everything(), "{spot:?}: {outcome:?}");
        let [line] = &outcome.damage[..] else {
            panic!("{outcome:?}")
        };
        assert!(line.ends_with(": the header page of a segment"), "{line}");
    });
    let (disk, ledger) = worn();
    let spot = &spots(SpotKind::SegmentHeader)[0];
    flip(&disk, &spot.path, spot.at);
    run_on_damaged(&disk, &ledger).unwrap();
    let next = run_on_damaged(&disk.after_power_cut(&PowerCut::None), &ledger).unwrap();
    assert_eq!(next.damage, Vec::<String>::new(), "it was not repaired");
}

#[test]
#[ignore = "slow"]
fn damaged_batch_header_hides_no_record() {
    harmless(SpotKind::BatchHeader, ": a batch header");
}

/// The seal is last in its segment, so only batch numbers show that it was empty.
#[test]
#[ignore = "slow"]
fn damaged_seal_hides_no_record() {
    const FLAGS: usize = 6;
    const SEALED: u8 = 1;
    let (disk, mut seals) = (worn().0, spots(SpotKind::BatchHeader));
    seals.retain(|spot| disk.contents(&spot.path).unwrap()[spot.at as usize + FLAGS] & SEALED != 0);
    harmless_at(seals, ": a batch header");
}

#[test]
#[ignore = "slow"]
fn damaged_batch_table_hides_no_record() {
    harmless(SpotKind::BatchTable, ": the table of a batch");
}

// ---- records of groups ----

#[test]
#[ignore = "slow"]
fn damaged_standing_record_is_harmless() {
    harmless(
        SpotKind::RecordHeader(Record::Standing),
        ": a standing record",
    );
    harmless(
        SpotKind::RecordHead(Record::Standing),
        ": a standing record",
    );
}

#[test]
#[ignore = "slow"]
fn damaged_purge_is_read_from_its_batch_table() {
    harmless(SpotKind::RecordHeader(Record::Purge), ": a purge");
}

#[test]
fn only_damage_to_the_latest_vote_makes_a_group_read_only() {
    for kind in [
        SpotKind::RecordHeader(Record::Vote),
        SpotKind::RecordHead(Record::Vote),
    ] {
        let votes = spots(kind);
        let newest = |group| votes.iter().rposition(|spot| spot.group == group).unwrap();
        let newest = [newest(0), newest(1)];
        for (at, vote) in votes.iter().enumerate() {
            let (disk, ledger) = worn();
            flip(&disk, &vote.path, vote.at + vote.len / 2);
            let outcome = run_on_damaged(&disk, &ledger).unwrap();
            assert!(outcome.found.refused.is_empty(), "{vote:?}: {outcome:?}");
            let of_group = newest.iter().position(|newest| *newest == at);
            let Some(group) = of_group else {
                assert!(outcome.serves_everything(), "{vote:?}: {outcome:?}");
                continue;
            };
            let says = format!(
                "read-only: its vote is lost; stop the server and run `minikv recover --group {group}` to see what would be lost"
            );
            assert_eq!(outcome.troubles, std::slice::from_ref(&says));
            assert!(
                outcome.damage.contains(&format!("g{group}: {says}")),
                "{outcome:?}"
            );
            assert!(outcome.damage.iter().any(|line| line.ends_with(": a vote")));
            if group == 1 {
                assert_eq!(outcome.write, Some(format!("damaged: {says}")));
            }
        }
    }
}

/// An applied entry is in the checkpoint, so at most the inline content after a damaged header is
/// lost.
fn entry(kind: SpotKind, words: &str) {
    let checkpoints = run_on_damaged(&worn().0, &worn().1).unwrap().checkpoints;
    let (applied, unapplied): (Vec<Spot>, Vec<Spot>) = spots(kind)
        .into_iter()
        .partition(|spot| spot.index <= checkpoints[&spot.group]);
    each(applied, |spot, outcome| {
        assert!(
            outcome.troubles.is_empty() && outcome.write.is_none(),
            "{spot:?}: {outcome:?}"
        );
        for (question, answer) in &outcome.found.refused {
            assert!(question.starts_with("GET "), "{question}");
            assert!(answer.ends_with("the record header is corrupt"), "{answer}");
        }
    });
    let data: Vec<Spot> = unapplied
        .into_iter()
        .filter(|spot| spot.group == 1)
        .collect();
    each(data, |spot, outcome| {
        let says = format!(
            "neither reads nor writes: entry {}, which was not applied, is damaged; stop the server and run `minikv recover --group 1` to see what would be lost",
            spot.index
        );
        assert_eq!(outcome.troubles, std::slice::from_ref(&says), "{spot:?}");
        assert_eq!(outcome.found.right, 0, "it served a request: {outcome:?}");
        assert!(!outcome.found.refused.is_empty());
        for (question, answer) in &outcome.found.refused {
            assert_eq!(*answer, format!("damaged: {says}"), "{question}");
        }
        assert_eq!(outcome.write, Some(format!("damaged: {says}")));
        assert!(
            outcome.damage.contains(&format!("g1: {says}")),
            "{outcome:?}"
        );
        assert!(
            outcome.damage.iter().any(|line| line.ends_with(words)),
            "{outcome:?}"
        );
    });
}

#[test]
#[ignore = "slow"]
fn damaged_entry_header_loses_its_payload_or_stops_the_group() {
    entry(
        SpotKind::RecordHeader(Record::Entry),
        ": the header of an entry",
    );
}

#[test]
#[ignore = "slow"]
fn damaged_command_stops_the_group_only_if_not_yet_applied() {
    entry(
        SpotKind::RecordHead(Record::Entry),
        ": the command of an entry",
    );
}

#[test]
#[ignore = "slow"]
fn damaged_inline_payload_affects_one_object() {
    one_object(SpotKind::RecordPayload(Record::Entry), &BYTES);
}

/// On a single node, a truncation only results from an accepted loss. Its batch table holds a copy
/// of it.
#[test]
fn damaged_truncation_is_read_from_its_batch_table() {
    let (disk, _) = worn();
    let heads = spots(SpotKind::RecordHead(Record::Entry));
    let last = heads.iter().rfind(|spot| spot.group == 1).unwrap();
    flip(&disk, &last.path, last.at);
    phases::simulate(9, async {
        let group = minikv_base::ids::GroupId(1);
        let done = minikv_node::recover(disk.env(), small_options(), group, true).await;
        assert!(done.unwrap().accepted);
        Ok(())
    })
    .unwrap();
    let before = run_on_damaged(&disk.after_kill(), &SharedOracle::default()).unwrap();
    assert_eq!((before.troubles.len(), before.stopped.clone()), (0, None));
    let truncations = by_kind(&disk)
        .remove(&SpotKind::RecordHeader(Record::Truncate))
        .unwrap();
    for spot in &truncations {
        for byte in bytes_of(spot) {
            let disk = disk.after_kill();
            flip(&disk, &spot.path, byte);
            let outcome = run_on_damaged(&disk, &SharedOracle::default()).unwrap();
            assert_eq!(outcome.troubles, before.troubles);
            assert_eq!(outcome.checkpoints, before.checkpoints);
            assert!(
                outcome
                    .damage
                    .iter()
                    .any(|line| line.ends_with(": a truncation")),
                "{outcome:?}"
            );
        }
    }
}

// ---- items ----

#[test]
#[ignore = "slow"]
fn damaged_frame_affects_one_object() {
    one_object(SpotKind::RecordHeader(Record::Frame), &HEADER);
    one_object(SpotKind::RecordPayload(Record::Frame), &BYTES);
}

#[test]
#[ignore = "slow"]
fn damaged_record_moved_by_compaction_affects_one_object() {
    one_object(SpotKind::RecordHeader(Record::MovedPayload), &HEADER);
    one_object(SpotKind::RecordPayload(Record::MovedPayload), &BYTES);
    one_object(SpotKind::RecordHeader(Record::MovedFrame), &HEADER);
    one_object(SpotKind::RecordPayload(Record::MovedFrame), &BYTES);
}

// ---- SSTables, manifests, CURRENT ----

/// A read takes the block from the mirror copy, and the damaged file is repaired a few seconds
/// later. A bit flipped afterwards in the same block of the mirror copy is therefore harmless too.
#[test]
#[ignore = "slow"]
fn sstable_is_served_and_repaired_from_its_mirror_copy() {
    let repaired = std::cell::Cell::new(0);
    for spot in spots(SpotKind::Run) {
        for byte in bytes_of(&spot) {
            let (disk, ledger) = worn();
            flip(&disk, &spot.path, byte);
            let outcome = run_on_damaged(&disk, &ledger).unwrap();
            assert!(outcome.serves_everything(), "{spot:?}: {outcome:?}");
            assert_eq!(
                outcome.damage,
                Vec::<String>::new(),
                "{spot:?}, byte {byte}"
            );
            let name = spot
                .path
                .file_name()
                .unwrap()
                .to_string_lossy()
                .into_owned();
            let [line] = &outcome.repaired[..] else {
                // No request read that block.
                assert_eq!(outcome.repaired, Vec::<String>::new());
                continue;
            };
            assert!(
                line.contains(&name) && line.ends_with("; restored from its mirror copy"),
                "{line}"
            );
            repaired.set(repaired.get() + 1);
            let disk = disk.after_power_cut(&PowerCut::None);
            let twin = spot.path.with_file_name(format!("{name}.twin"));
            // A merge or a checkpoint may have replaced the SSTable in the meantime.
            if disk
                .contents(&twin)
                .is_ok_and(|bytes| bytes.len() as u64 == spot.len)
            {
                flip(&disk, &twin, byte);
                let next = run_on_damaged(&disk, &ledger).unwrap();
                assert!(
                    next.serves_everything() && next.damage.is_empty(),
                    "{spot:?}: {next:?}"
                );
            }
        }
    }
    assert!(repaired.get() > 0, "nothing was repaired");
}

/// The mirror copy is only read when the first copy is damaged.
#[test]
#[ignore = "slow"]
fn damaged_mirror_copy_of_an_sstable_is_harmless() {
    each(spots(SpotKind::RunTwin), |spot, outcome| {
        assert!(outcome.serves_everything(), "{spot:?}: {outcome:?}");
        assert_eq!(outcome.damage, Vec::<String>::new());
    });
}

#[test]
#[ignore = "slow"]
fn manifest_or_current_is_repaired_at_startup() {
    for kind in [
        SpotKind::Manifest,
        SpotKind::ManifestTwin,
        SpotKind::Current,
        SpotKind::CurrentTwin,
    ] {
        each(spots(kind), |spot, outcome| {
            assert!(outcome.serves_everything(), "{spot:?}: {outcome:?}");
            assert_eq!(outcome.damage, Vec::<String>::new());
            let [line] = &outcome.repaired[..] else {
                panic!("{spot:?}: {outcome:?}")
            };
            let name = spot
                .path
                .file_name()
                .unwrap()
                .to_string_lossy()
                .into_owned();
            assert!(line.contains(&name), "{line}");
        });
    }
}

/// Without them, the set of SSTables is unknown. The node fails to start rather than guess.
#[test]
fn damage_to_both_manifests_or_both_currents_prevents_startup() {
    for (kind, twin) in [
        (SpotKind::Manifest, SpotKind::ManifestTwin),
        (SpotKind::Current, SpotKind::CurrentTwin),
    ] {
        for (spot, twin) in spots(kind).iter().zip(spots(twin)) {
            let (disk, ledger) = worn();
            flip(&disk, &spot.path, spot.len / 2);
            flip(&disk, &twin.path, spot.len / 2);
            let stopped = run_on_damaged(&disk, &ledger).unwrap().stopped.unwrap();
            assert!(
                stopped.starts_with("the state cannot be read: "),
                "{stopped}"
            );
            assert!(stopped.contains("is damaged"), "{stopped}");
        }
    }
}

/// A group with enough rows for several blocks, all of them in a checkpoint.
fn many_rows() -> PreparedStore {
    let (disk, ledger) = PreparedStore::new().unwrap().copy();
    phases::simulate(7, async {
        let world = World::start(&disk, &small_options(), ledger.clone())
            .await
            .unwrap();
        for number in 0..400u64 {
            let name = Name::new("b", format!("row-{number:03}"));
            let put = Op::Put(Piece::new(70_000 + number, 40).into());
            world.client.run(&name, put).await.unwrap();
        }
        world.node.checkpoint_now().await.unwrap();
        world
            .node
            .shutdown(std::time::Duration::from_secs(30))
            .await;
        Ok(())
    })
    .unwrap();
    PreparedStore::of(&disk, &ledger)
}

/// The same block is damaged in both copies of a group's SSTable. Reads of its keys and listings
/// across them fail with an error that names the SSTable, never with "not found". The group's other
/// keys are served.
#[test]
#[ignore = "slow"]
fn sstable_damaged_in_both_copies_is_named_in_read_errors() {
    let whole = many_rows();
    let kinds = by_kind(&whole.copy().0);
    let of_group = |spot: &&Spot| spot.path.to_string_lossy().contains("/g1/");
    let run = kinds[&SpotKind::Run]
        .iter()
        .filter(of_group)
        .max_by_key(|spot| spot.len)
        .unwrap();
    let name = run.path.file_name().unwrap().to_string_lossy().into_owned();
    let (mut some_refused, mut some_served) = (0, 0);
    for part in 1..8 {
        let (disk, ledger) = whole.copy();
        let byte = run.len * part / 8;
        flip(&disk, &run.path, byte);
        flip(
            &disk,
            &run.path.with_file_name(format!("{name}.twin")),
            byte,
        );
        let outcome = run_on_damaged(&disk, &ledger).unwrap();
        assert_eq!(outcome.stopped, None);
        let refused = &outcome.found.refused;
        if refused.is_empty() {
            continue; // No request read these rows (releases, sessions).
        }
        some_refused += 1;
        some_served += usize::from(outcome.found.right > 0);
        for (question, answer) in refused {
            assert!(
                answer.starts_with("damaged: ") && answer.contains(&name),
                "{question}: {answer}"
            );
        }
        let gets = refused
            .keys()
            .filter(|question| question.starts_with("GET row-"))
            .count();
        if gets > 0 {
            assert!(gets < 400, "one block is not the whole run");
            assert!(
                refused.contains_key("LIST b"),
                "a list across the hole: {refused:?}"
            );
        }
        assert!(
            outcome.damage.iter().any(|line| line.contains(&name)),
            "{outcome:?}"
        );
        assert!(outcome.repaired.is_empty());
    }
    assert!(
        some_refused > 1 && some_served > 0,
        "{some_refused} refused, {some_served} served"
    );
}

/// The locations in that block are lost. Startup fails if it needs them. Otherwise, reads of those
/// objects fail.
#[test]
#[ignore = "slow"]
fn location_index_damaged_in_both_copies_is_named_in_errors() {
    let whole = many_rows();
    let kinds = by_kind(&whole.copy().0);
    let of_places = |spot: &&Spot| spot.path.to_string_lossy().contains("/places/");
    let run = kinds[&SpotKind::Run]
        .iter()
        .filter(of_places)
        .max_by_key(|spot| spot.len)
        .unwrap();
    let name = run.path.file_name().unwrap().to_string_lossy().into_owned();
    for part in 1..4 {
        let (disk, ledger) = whole.copy();
        let byte = run.len * part / 4;
        flip(&disk, &run.path, byte);
        flip(
            &disk,
            &run.path.with_file_name(format!("{name}.twin")),
            byte,
        );
        let outcome = run_on_damaged(&disk, &ledger).unwrap();
        match &outcome.stopped {
            Some(stopped) => assert!(stopped.contains(&name), "{stopped}"),
            None => {
                assert!(!outcome.found.refused.is_empty());
                for (question, answer) in &outcome.found.refused {
                    assert!(question.starts_with("GET "), "{question}: {answer}");
                    assert!(answer.contains(&name), "{question}: {answer}");
                }
                assert!(
                    outcome.damage.iter().any(|line| line.contains(&name)),
                    "{outcome:?}"
                );
            }
        }
    }
}

// ---- small files ----

#[test]
#[ignore = "slow"]
fn identity_and_boot_number_are_repaired_from_mirror_copies() {
    for (kind, file) in [
        (SpotKind::Identity, "identity"),
        (SpotKind::IdentityTwin, "identity"),
        (SpotKind::Boot, "boot"),
        (SpotKind::BootTwin, "boot"),
    ] {
        each(spots(kind), |spot, outcome| {
            assert!(outcome.serves_everything(), "{spot:?}: {outcome:?}");
            assert_eq!(outcome.damage, Vec::<String>::new());
            let [line] = &outcome.repaired[..] else {
                panic!("{spot:?}: {outcome:?}")
            };
            assert!(line.starts_with(&format!("{file}: /data/{file}")), "{line}");
            assert!(line.ends_with("; restored from its mirror copy"), "{line}");
        });
    }
}

#[test]
fn damage_to_both_copies_of_a_small_file_prevents_startup() {
    for file in ["identity", "boot"] {
        let (disk, ledger) = worn();
        flip(&disk, Path::new(&format!("/data/{file}")), 20);
        flip(&disk, Path::new(&format!("/data/{file}.twin")), 20);
        let stopped = run_on_damaged(&disk, &ledger).unwrap().stopped.unwrap();
        assert!(
            stopped.starts_with(&format!("/data: both copies of `{file}` are damaged")),
            "{stopped}"
        );
        assert!(stopped.contains("restore"), "{stopped}");
    }
}

// ---- in-memory state ----

/// They are lost whenever the process exits. The log and the SSTables have everything.
#[test]
fn memtable_and_block_cache_are_rebuilt_from_log_and_sstables() {
    let (disk, ledger) = worn();
    let outcome = run_on_damaged(&disk.after_power_cut(&PowerCut::None), &ledger).unwrap();
    assert!(outcome.serves_everything(), "{outcome:?}");
    assert!(outcome.replayed > 0, "the memtable was not empty");
    assert_eq!((outcome.damage.len(), outcome.repaired.len()), (0, 0));
}

fn in_memory() -> NodeOptions {
    NodeOptions {
        engine: EngineKind::Memory,
        ..small_options()
    }
}

/// It is rebuilt from the checkpoint and the log, including after a switch to or from another
/// engine.
#[test]
fn memory_engine_is_rebuilt() {
    let (disk, ledger) = worn();
    let outcome = run_on_damaged_with(&disk, &ledger, &in_memory()).unwrap();
    assert!(outcome.serves_everything(), "{outcome:?}");
    assert_eq!((outcome.damage.len(), outcome.repaired.len()), (0, 0));
    let disk = disk.after_power_cut(&PowerCut::None);
    let again = run_on_damaged_with(&disk, &ledger, &in_memory()).unwrap();
    assert!(again.serves_everything(), "{again:?}");
    let back = run_on_damaged(&disk.after_kill(), &ledger).unwrap();
    assert!(back.serves_everything(), "{back:?}");
}

/// Startup fails without a checkpoint, or with an SSTable that is damaged in both copies.
#[test]
fn memory_engine_never_starts_empty() {
    for engine in [small_options(), in_memory()] {
        let (disk, ledger) = worn();
        for (path, _) in disk.files() {
            if path.to_string_lossy().contains("/groups/g1/") {
                disk.env().disk.remove(&path).unwrap();
            }
        }
        let stopped = run_on_damaged_with(&disk, &ledger, &engine)
            .unwrap()
            .stopped
            .unwrap();
        assert_eq!(
            stopped,
            "the state cannot be read: g1: CURRENT is damaged: is missing: the store is lost"
        );
    }
    let (disk, ledger) = worn();
    for kind in [SpotKind::Run, SpotKind::RunTwin] {
        for spot in spots(kind) {
            if spot.path.to_string_lossy().contains("/groups/g1/") {
                flip(&disk, &spot.path, 40);
            }
        }
    }
    let stopped = run_on_damaged_with(&disk, &ledger, &in_memory())
        .unwrap()
        .stopped
        .unwrap();
    assert!(
        stopped.starts_with("the state cannot be read: g1: ")
            && stopped.contains(".run is damaged"),
        "{stopped}"
    );
}

// ---- the end of a stream ----

/// Damage hides the end of the blob stream, and the durable location index refers to items there.
/// Reads of those items fail. New items are written over them, and a crash must not lose these,
/// even though they precede the point up to which the index was complete.
#[test]
fn writes_after_a_lost_tail_survive_the_next_crash() {
    let (disk, ledger) = worn();
    phases::simulate(6, async {
        let world = World::start(&disk, &small_options(), ledger.clone())
            .await
            .unwrap();
        for number in 0..3 {
            let put = Op::Put(Piece::new(91_000 + number, 60_000).into());
            world
                .client
                .run(&Name::new("b", format!("lost-{number}")), put)
                .await
                .unwrap();
        }
        world.node.checkpoint_now().await.unwrap();
        Ok(())
    })
    .unwrap();
    let disk = disk.after_kill();
    // The batches starting at the first of the three objects.
    let blob = |spot: &&Spot| spot.path.to_string_lossy().contains("/blob-");
    let kinds = by_kind(&disk);
    let frames: Vec<&Spot> = kinds[&SpotKind::RecordHeader(Record::Frame)]
        .iter()
        .filter(blob)
        .collect();
    let first = frames[frames.len() - 3];
    let behind = |spot: &&Spot| (&spot.path, spot.at) > (&first.path, first.at.saturating_sub(200));
    for kind in [SpotKind::BatchHeader, SpotKind::RecordHeader(Record::Frame)] {
        for spot in kinds[&kind].iter().filter(blob).filter(behind) {
            flip(&disk, &spot.path, spot.at);
        }
    }
    phases::simulate(7, async {
        let world = World::start(&disk, &small_options(), SharedOracle::default())
            .await
            .unwrap();
        let damage = world.node.status().await.damage;
        assert!(
            damage
                .iter()
                .any(|line| line.contains("the stream ends before")),
            "{damage:?}"
        );
        let bucket = world.client.kv().bucket("b").await.unwrap().unwrap();
        let lost = minikv_tests::observe::key(world.client.kv(), &bucket, "lost-2").await;
        assert!(lost.is_err(), "{lost:?}");
        let put = Op::Put(Piece::new(92_000, 40_000).into());
        world
            .client
            .run(&Name::new("b", "fresh"), put)
            .await
            .unwrap();
        Ok(())
    })
    .unwrap();
    for disk in [disk.after_kill(), disk.after_power_cut(&PowerCut::None)] {
        phases::simulate(8, async {
            let world = World::start(&disk, &small_options(), SharedOracle::default())
                .await
                .unwrap();
            let bucket = world.client.kv().bucket("b").await.unwrap().unwrap();
            let fresh = minikv_tests::observe::key(world.client.kv(), &bucket, "fresh").await;
            assert_eq!(fresh.unwrap(), Some(Piece::new(92_000, 40_000).into()));
            Ok(())
        })
        .unwrap();
    }
}
