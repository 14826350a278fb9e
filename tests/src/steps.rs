//! Steps that one node can run in any order, and the store that they start from. `crash` enumerates
//! the crashes of short sequences of them.
//!
//! All steps that change a key change the same one, "k", so that any two of them interact. Client
//! steps are recorded. The node's own steps (roll, compaction, checkpoint, release) must be
//! invisible.
//!
//! Ten steps involve one group. The others need a store with two data groups: two-phase commits
//! between groups of one node (pending, prepare, commit, abort, finish and drop, each a separate
//! entry), and an abandoned stage.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::VShard;
use minikv_cluster::kv::{
    Check, Conditions, KeyCondition, KvError, NewContent, NewVersion, Refusal, TransactChange,
    TransactWrite,
};
use minikv_sim::SimDisk;

use crate::client::RecordingClient;
use crate::content::Piece;
use crate::model::{Name, Op};
use crate::world::{INLINE, SEGMENT, World};

/// The variant names are part of the crash state names, and so determine which states are sampled.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum CrashStep {
    PutInline,
    PutChunked,
    Overwrite,
    Delete,
    Complete,
    Abort,
    Roll,
    Compaction,
    Checkpoint,
    Release,
    /// A transaction writes a key of each group.
    Transact,
    /// One of the two is large: the prepare holds its stage, and the commit claims it.
    TransactChunked,
    /// One group rejects, so the other aborts what it prepared.
    TransactRefused,
    /// A bucket with an open upload is deleted: prepared in the directory and in every group.
    DropBucket,
    /// A stage with a body is abandoned.
    Abandon,
}

/// The store that a sequence of steps needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shape {
    /// Data groups.
    pub groups: u16,
    /// The longest sequence.
    pub locations: usize,
}

impl Shape {
    /// For sequences of one and two steps in one group.
    pub const ONE_GROUP: Shape = Shape {
        groups: 1,
        locations: 2,
    };
    /// For the other sequences of one and two steps.
    pub const TWO_GROUPS: Shape = Shape {
        groups: 2,
        locations: 2,
    };
    /// For all sequences of three steps.
    pub const THREE_STEPS: Shape = Shape {
        groups: 2,
        locations: 3,
    };
}

impl CrashStep {
    pub const OF_ONE_GROUP: [CrashStep; 10] = [
        CrashStep::PutInline,
        CrashStep::PutChunked,
        CrashStep::Overwrite,
        CrashStep::Delete,
        CrashStep::Complete,
        CrashStep::Abort,
        CrashStep::Roll,
        CrashStep::Compaction,
        CrashStep::Checkpoint,
        CrashStep::Release,
    ];

    pub const OF_TWO_GROUPS: [CrashStep; 5] = [
        CrashStep::Transact,
        CrashStep::TransactChunked,
        CrashStep::TransactRefused,
        CrashStep::DropBucket,
        CrashStep::Abandon,
    ];

    pub fn all() -> impl Iterator<Item = CrashStep> + Clone {
        CrashStep::OF_ONE_GROUP
            .into_iter()
            .chain(CrashStep::OF_TWO_GROUPS)
    }

    /// All sequences of one and two steps in one group.
    pub fn sequences() -> Vec<Vec<CrashStep>> {
        one_and_two(CrashStep::OF_ONE_GROUP.into_iter()).collect()
    }

    /// All sequences of one and two steps that need two groups.
    pub fn sequences_of_two_groups() -> Vec<Vec<CrashStep>> {
        let needs_two = |step: &CrashStep| CrashStep::OF_TWO_GROUPS.contains(step);
        one_and_two(CrashStep::all())
            .filter(|steps| steps.iter().any(needs_two))
            .collect()
    }

    /// All sequences of three steps.
    pub fn sequences_of_three() -> Vec<Vec<CrashStep>> {
        let two = one_and_two(CrashStep::all()).filter(|steps| steps.len() == 2);
        two.flat_map(|two| CrashStep::all().map(move |third| vec![two[0], two[1], third]))
            .collect()
    }

    /// Runs the step. `place` is its position in the sequence.
    pub async fn run(self, world: &World, place: usize, shape: Shape) -> Result<(), KvError> {
        let client = &world.client;
        let seed = 1000 + place as u64;
        match self {
            CrashStep::PutInline => client.run(&key("new"), Op::Put(inline(seed).into())).await,
            CrashStep::PutChunked => client.run(&key("k"), Op::Put(chunked(seed).into())).await,
            CrashStep::Overwrite => client.run(&key("k"), Op::Put(inline(seed).into())).await,
            CrashStep::Delete => client.run(&key("k"), Op::Delete).await,
            CrashStep::Complete => {
                client
                    .run(&key("k"), Op::Complete(upload(place), vec![1, 2]))
                    .await
            }
            CrashStep::Abort => {
                let upload = upload(shape.locations + place);
                client.run(&key("k"), Op::Abort(upload)).await
            }
            CrashStep::Roll => roll(client, &world.disk, seed).await,
            CrashStep::Compaction => world.node.compact_now().await,
            CrashStep::Checkpoint => world.node.checkpoint_now().await,
            CrashStep::Release => world.node.sweep_now().await,
            CrashStep::Transact => {
                let other = other(client).await?;
                let puts = [("k", inline(seed)), (&other, inline(seed + 500))];
                client.transact("b", &puts).await
            }
            CrashStep::TransactChunked => {
                let other = other(client).await?;
                let puts = [("k", chunked(seed)), (&other, inline(seed + 500))];
                client.transact("b", &puts).await
            }
            CrashStep::TransactRefused => refused(client, seed).await,
            CrashStep::DropBucket => client.delete_bucket(&empty_bucket(place)).await,
            CrashStep::Abandon => {
                let bucket = client.bucket("b").await?;
                let bytes = chunked(seed).bytes();
                let (any, declared) = (Conditions::default(), Some(bytes.len() as u64));
                let stage = client.kv().open_stage(&bucket, "k".into(), declared, &any);
                let mut stage = stage.await?;
                // One chunk, and a little of the next one.
                stage.write(bytes.slice(..70_000)).await?;
                stage.abandon().await;
                Ok(())
            }
        }
    }
}

/// All sequences of one and two of these steps.
fn one_and_two(
    steps: impl Iterator<Item = CrashStep> + Clone,
) -> impl Iterator<Item = Vec<CrashStep>> {
    let one = steps.clone().map(|first| vec![first]);
    let two = steps
        .clone()
        .flat_map(move |first| steps.clone().map(move |second| vec![first, second]));
    one.chain(two)
}

/// A key in another group than "k".
async fn other(client: &RecordingClient) -> Result<String, KvError> {
    let bucket = client.bucket("b").await?;
    let group = |key: &str| VShard::of(bucket.id, key.as_bytes()).0 % 2;
    let mut names = (0..).map(|number| format!("other-{number}"));
    let other = names.find(|name| group(name) != group("k"));
    Ok(other.unwrap_or_default())
}

/// Each position in a sequence has its own empty bucket to delete.
fn empty_bucket(place: usize) -> String {
    format!("empty-{place}")
}

/// A transaction that is always rejected, after one of its two groups has prepared it. None of it
/// may ever be visible.
async fn refused(client: &RecordingClient, seed: u64) -> Result<(), KvError> {
    let bucket = client.bucket("b").await?;
    let other = other(client).await?;
    let writes = ["k", &other].map(|key| TransactWrite {
        bucket: bucket.clone(),
        key: Bytes::copy_from_slice(key.as_bytes()),
        change: TransactChange::Put(
            NewVersion {
                etag: "refused".to_owned(),
                size: 300,
                ..NewVersion::default()
            },
            NewContent::Inline(inline(seed).bytes()),
        ),
    });
    let check = Check {
        bucket: bucket.clone(),
        key: "kept".into(),
        must: KeyCondition::BeAbsent,
    };
    match client.kv().transact(vec![check], Vec::from(writes)).await {
        Err(KvError::Refused(Refusal::CheckFailed(0))) => Ok(()),
        Err(error) => Err(error),
        Ok(_) => panic!("a transaction went past a check that does not hold"),
    }
}

fn key(key: &str) -> Name {
    Name::new("b", key)
}

/// Each position in a sequence has one upload to complete and one to abort.
fn upload(number: usize) -> String {
    format!("upload-{number}")
}

fn inline(seed: u64) -> Piece {
    Piece::new(seed, 300)
}

/// Two chunks, the second one short.
fn chunked(seed: u64) -> Piece {
    Piece::new(seed, 90_000)
}

/// Writes until the log begins a new segment.
async fn roll(client: &RecordingClient, disk: &SimDisk, seed: u64) -> Result<(), KvError> {
    let before = newest_segment(disk);
    for round in 0..4 * u64::from(SEGMENT) / INLINE {
        let filler = Piece::new(seed + 10_000 * (round + 1), INLINE);
        client.run(&key("filler"), Op::Put(filler.into())).await?;
        if newest_segment(disk) > before {
            return Ok(());
        }
    }
    panic!("no segment was rolled by writing four times its size");
}

/// The newest meta segment. It is a spare, and another is created when the log starts writing to
/// it.
fn newest_segment(disk: &SimDisk) -> Option<PathBuf> {
    let files = disk.files().into_iter().map(|(path, _)| path);
    let is_meta = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with("meta-"))
    };
    files.filter(is_meta).max()
}

/// Fills a new store: contents for each step, and contents that no step touches.
pub async fn prepare(world: &World, shape: Shape) -> Result<(), KvError> {
    let client = &world.client;
    client.create_bucket("b", false).await?;
    client.run(&key("kept"), Op::Put(inline(1).into())).await?;
    client
        .run(&key("kept-chunked"), Op::Put(chunked(2).into()))
        .await?;
    // Garbage for compaction and release, both before and after a checkpoint.
    client.run(&key("k"), Op::Put(chunked(3).into())).await?;
    client.run(&key("k"), Op::Put(chunked(4).into())).await?;
    roll(client, &world.disk, 5).await?;
    world.node.checkpoint_now().await?;
    client.run(&key("k"), Op::Put(chunked(6).into())).await?;
    for number in 0..2 * shape.locations {
        let label = upload(number);
        let seed = 10 * (number as u64 + 1);
        client
            .run(&key("k"), Op::CreateUpload(label.clone()))
            .await?;
        client
            .run(&key("k"), Op::Part(label.clone(), 1, chunked(seed)))
            .await?;
        client
            .run(&key("k"), Op::Part(label, 2, inline(seed + 1)))
            .await?;
    }
    client.run(&key("k"), Op::Put(chunked(7).into())).await?;
    if shape.groups > 1 {
        let other = key(&other(client).await?);
        client.run(&other, Op::Put(inline(8).into())).await?;
        for place in 0..shape.locations {
            let bucket = empty_bucket(place);
            client.create_bucket(&bucket, false).await?;
            let (left, label) = (Name::new(bucket, "left"), upload(place));
            client.run(&left, Op::CreateUpload(label.clone())).await?;
            let seed = 10_000 + 10 * place as u64;
            client
                .run(&left, Op::Part(label.clone(), 1, chunked(seed)))
                .await?;
            client
                .run(&left, Op::Part(label, 2, inline(seed + 1)))
                .await?;
        }
    }
    clock::sleep(Duration::from_secs(2)).await;
    Ok(())
}

/// Overwrites objects until compaction moves the live ones, takes a checkpoint, and writes a little
/// after it.
pub async fn age(world: &World) -> Result<(), KvError> {
    let client = &world.client;
    for round in 1..5 {
        client
            .run(&key("k"), Op::Put(chunked(50_000 + round).into()))
            .await?;
        roll(client, &world.disk, 50_000 + 100 * round).await?;
    }
    world.node.checkpoint_now().await?;
    world.node.sweep_now().await?;
    world.node.compact_now().await?;
    write_behind_checkpoint(world, 800).await
}

/// Writes a small and a large object that no checkpoint holds yet.
pub async fn write_behind_checkpoint(world: &World, seed: u64) -> Result<(), KvError> {
    let client = &world.client;
    client
        .run(&key("behind"), Op::Put(inline(seed).into()))
        .await?;
    client
        .run(&key("behind-chunked"), Op::Put(chunked(seed + 1).into()))
        .await?;
    clock::sleep(Duration::from_secs(2)).await;
    Ok(())
}
