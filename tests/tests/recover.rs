//! `minikv recover`: a single voter that lost an acknowledged entry reports what would be lost, and
//! serves again once the loss is accepted. Later entries are never confused with lost ones.

#![allow(clippy::unwrap_used)]

use minikv_base::ids::GroupId;
use minikv_cluster::kv::KvError;
use minikv_node::{Recovery, recover};
use minikv_sim::{PowerCut, SimDisk};
use minikv_tests::client::SharedOracle;
use minikv_tests::content::{Piece, TestContent};
use minikv_tests::damaged::by_kind;
use minikv_tests::model::{Name, Op};
use minikv_tests::observe;
use minikv_tests::on_disk::{Record, Spot, SpotKind};
use minikv_tests::phases::{self, PreparedStore};
use minikv_tests::world::{World, small_options};

const GROUP: GroupId = GroupId(1);

/// Runs the command on a disk.
fn run(disk: &SimDisk, accept: bool) -> Result<Recovery, String> {
    let mut found = None;
    phases::simulate(9, async {
        let done = recover(disk.env(), small_options(), GROUP, accept).await;
        found = Some(done.map_err(|error| error.to_string())?);
        Ok(())
    })?;
    found.ok_or("it returned no result".to_owned())
}

/// The group's entries after its checkpoint.
fn unapplied(disk: &SimDisk) -> Vec<Spot> {
    let kept = run(&disk.after_kill(), false).unwrap();
    assert_eq!(kept.trouble, None, "nothing was damaged yet");
    let kinds = by_kind(disk);
    let of_group = |spot: &&Spot| spot.group == GROUP.0;
    let heads = kinds[&SpotKind::RecordHead(Record::Entry)].iter();
    let heads: Vec<Spot> = heads.filter(of_group).cloned().collect();
    let checkpoint = checkpoint_of(disk);
    heads
        .into_iter()
        .filter(|spot| spot.index > checkpoint)
        .collect()
}

fn checkpoint_of(disk: &SimDisk) -> u64 {
    let mut index = 0;
    phases::simulate(8, async {
        let world = World::start(
            &disk.after_kill(),
            &small_options(),
            SharedOracle::default(),
        )
        .await;
        let status = world.unwrap().node.status().await;
        index = status.groups[usize::from(GROUP.0)].checkpoint;
        Ok(())
    })
    .unwrap();
    index
}

fn flip(disk: &SimDisk, spot: &Spot) {
    let byte = spot.at + spot.len / 2;
    disk.flip_bit(&spot.path, byte, 3).unwrap();
}

/// Reads a key of bucket "b".
#[allow(clippy::result_large_err, reason = "the test ends with it")]
async fn get(world: &World, key: &str) -> Result<Option<TestContent>, observe::ObserveError> {
    let bucket = world.client.kv().bucket("b").await.unwrap().unwrap();
    observe::key(world.client.kv(), &bucket, key).await
}

async fn put(world: &World, key: &str, piece: Piece) {
    let name = Name::new("b", key);
    world
        .client
        .run(&name, Op::Put(piece.into()))
        .await
        .unwrap();
    assert_eq!(get(world, key).await.unwrap(), Some(piece.into()), "{key}");
}

/// The group serves what was written before the damage, and accepts new writes, large ones too.
fn serves(disk: &SimDisk) -> Result<(), String> {
    phases::simulate(10, async {
        // The earlier history no longer applies.
        let world = World::start(disk, &small_options(), SharedOracle::default()).await;
        let world = world.map_err(|error| error.to_string())?;
        world.client.create_bucket("b", false).await.ok();
        world.node.ready()?;
        assert_eq!(
            get(&world, "kept").await.unwrap(),
            Some(Piece::new(1, 300).into())
        );
        assert_eq!(
            get(&world, "kept-chunked").await.unwrap(),
            Some(Piece::new(2, 90_000).into())
        );
        // More entries than were lost, so that each of their indexes is used again.
        for number in 0..40 {
            put(
                &world,
                &format!("new-{}", number % 5),
                Piece::new(60_000 + number, 70_000),
            )
            .await;
        }
        for number in 35..40 {
            let new = Piece::new(60_000 + number, 70_000);
            assert_eq!(
                get(&world, &format!("new-{}", number % 5)).await.unwrap(),
                Some(new.into())
            );
        }
        world.node.sweep_now().await.unwrap();
        world.node.checkpoint_now().await.unwrap();
        world.node.compact_now().await.unwrap();
        Ok(())
    })
}

/// An acknowledged entry after the checkpoint is damaged, and the group serves nothing. The command
/// reports what would be lost without changing anything. Once the loss is accepted, the group
/// serves the earlier data, and stage IDs do not collide.
#[test]
fn lost_entry_is_reported_and_never_confused_with_later_ones() {
    let (disk, ledger) = PreparedStore::aged().unwrap().copy();
    let entries = unapplied(&disk);
    assert!(entries.len() >= 3, "{} entries", entries.len());
    let bad = &entries[1];
    flip(&disk, bad);

    phases::simulate(5, async {
        let world = World::start(&disk, &small_options(), ledger.clone())
            .await
            .unwrap();
        let refused = get(&world, "kept").await.unwrap_err();
        let says = refused.to_string();
        assert!(says.contains("neither reads nor writes"), "{says}");
        assert!(says.contains("minikv recover --group 1"), "{says}");
        assert!(world.node.ready().is_err());
        Ok(())
    })
    .unwrap();

    let told = run(&disk, false).unwrap();
    assert!(
        told.trouble
            .as_ref()
            .unwrap()
            .contains(&format!("entry {}", bad.index))
    );
    assert_eq!(told.kept, bad.index - 1);
    assert_eq!((told.accepted, told.incarnation), (false, 1));
    let lost: Vec<u64> = told.lost.iter().map(|entry| entry.index).collect();
    let last = entries.last().unwrap().index;
    assert_eq!(lost, (bad.index..=last).collect::<Vec<_>>());
    assert_eq!(told.lost[0].what, None, "it cannot be read");
    let known = told.lost.iter().filter_map(|entry| entry.what.as_deref());
    let known: Vec<&str> = known.collect();
    assert!(known.contains(&"put b/behind-chunked"), "{known:?}");
    assert_eq!(
        run(&disk, false).unwrap(),
        told,
        "the dry run changed something"
    );

    let done = run(&disk, true).unwrap();
    assert_eq!((done.accepted, done.incarnation), (true, 2));
    assert_eq!(done.lost, told.lost);
    let after = run(&disk, true).unwrap();
    assert_eq!(
        (after.trouble, after.accepted, after.incarnation),
        (None, false, 2)
    );
    serves(&disk).unwrap();
    // The same holds after a crash, with everything that was written since.
    let again = run(&disk.after_power_cut(&PowerCut::None), false).unwrap();
    assert_eq!((again.trouble, again.incarnation), (None, 2));
}

/// No entry is lost. The group is read-only until the command gives it a vote in a new term.
#[test]
fn lost_vote_is_replaced_by_a_vote_in_an_unused_term() {
    let (disk, ledger) = PreparedStore::aged().unwrap().copy();
    let votes = by_kind(&disk)
        .remove(&SpotKind::RecordHead(Record::Vote))
        .unwrap();
    let newest = votes.iter().rfind(|spot| spot.group == GROUP.0).unwrap();
    flip(&disk, newest);
    phases::simulate(5, async {
        let world = World::start(&disk, &small_options(), ledger.clone())
            .await
            .unwrap();
        assert_eq!(
            get(&world, "kept").await.unwrap(),
            Some(Piece::new(1, 300).into())
        );
        let put = Op::Put(Piece::new(9, 90).into());
        let refused = world
            .client
            .run(&Name::new("b", "x"), put)
            .await
            .unwrap_err();
        assert!(
            matches!(&refused, KvError::Damaged(why) if why.contains("its vote is lost")),
            "{refused}"
        );
        Ok(())
    })
    .unwrap();
    let told = run(&disk, false).unwrap();
    assert!(
        told.trouble.is_some() && told.lost.is_empty() && !told.more_may_be_lost,
        "{told:?}"
    );
    assert!(run(&disk, true).unwrap().accepted);
    serves(&disk).unwrap();
}

/// After a kill or a power cut at any disk operation, rerunning the command resumes it. The group
/// never serves while partly recovered.
#[test]
#[ignore = "slow"]
fn accepting_a_loss_may_crash_anywhere_and_be_repeated() {
    let (disk, _) = PreparedStore::aged().unwrap().copy();
    let entries = unapplied(&disk);
    flip(&disk, &entries[1]);
    let before = disk.op_count();
    let whole = disk.after_kill();
    whole.record_states(true);
    run(&whole, true).unwrap();
    let operations = whole.op_count();
    let stride = std::env::var("MINIKV_CRASH_STRIDE").map_or(3, |stride| stride.parse().unwrap());
    let mut finished = 0;
    for op in (before.min(operations)..operations).step_by(stride) {
        let Some(state) = whole.state_before(op) else {
            continue;
        };
        for disk in [state.after_kill(), state.after_power_cut(&PowerCut::None)] {
            let found = run(&disk, false).unwrap_or_else(|what| panic!("op {op}: {what}"));
            match found.trouble {
                // The recovery had finished.
                None => assert_eq!(found.incarnation, 2, "op {op}"),
                Some(_) => {
                    let done = run(&disk, true).unwrap_or_else(|what| panic!("op {op}: {what}"));
                    assert!(done.accepted && done.incarnation >= 2, "op {op}: {done:?}");
                }
            }
            finished += 1;
            if op % 9 == 0 {
                serves(&disk).unwrap_or_else(|what| panic!("op {op}: {what}"));
            }
        }
    }
    assert!(finished > 20, "{finished} states");
}

/// Nothing is created in that case.
#[test]
fn missing_directory_or_group_is_reported() {
    let disk = SimDisk::new(1);
    assert!(
        run(&disk, true)
            .unwrap_err()
            .contains("is not a minikv data directory")
    );
    assert_eq!(disk.files().len(), 0);
    let (disk, _) = PreparedStore::new().unwrap().copy();
    phases::simulate(9, async {
        let done = recover(disk.env(), small_options(), GroupId(7), true).await;
        let says = done.unwrap_err().to_string();
        assert_eq!(
            says,
            "group g7 does not exist: this directory has groups 0 to 1"
        );
        Ok(())
    })
    .unwrap();
}
