//! A small log on a simulated disk, and a model of what it should hold.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::{ChunkId, GroupId, StageId, VShard};
use minikv_sim::{self as sim, SimDisk};
use parking_lot::Mutex;
use rand::Rng;
use rand::rngs::SmallRng;
use tokio::sync::oneshot;

use crate::log::block_checksums::BLOCK;
use crate::log::{
    Ack, CompleteUpTo, EntryPart, FoundItem, Frame, GroupDamage, Log, LogEntry, LogError, LogId,
    LogItem, LogLocation, LogOptions, Recovered, WrittenItems,
};

/// The log directory in these tests.
pub fn dir() -> &'static Path {
    Path::new("/node/log")
}

/// An empty disk with the node's directory on it.
pub fn disk(seed: u64) -> SimDisk {
    let disk = SimDisk::new(seed);
    disk.plant_dir("/node").unwrap();
    disk
}

/// Segments of 32 KiB, and no timers but those a test waits for.
pub fn small() -> LogOptions {
    LogOptions {
        segment_bytes: Some(32 << 10),
        meta_batch_bytes: 4 << 10,
        blob_batch_bytes: 8 << 10,
        overlay_budget: 0,
        ..LogOptions::default()
    }
}

/// Like `small`, with room for frames of several blocks.
pub fn for_blocks() -> LogOptions {
    LogOptions {
        segment_bytes: Some(256 << 10),
        ..small()
    }
}

/// The result of reading each block of an item alone.
pub async fn blocks_of(log: &Log, FoundItem { item, location }: &FoundItem) -> Vec<Option<Bytes>> {
    let mut blocks = Vec::new();
    for start in (0..location.len).step_by(BLOCK as usize) {
        let wanted = start..location.len.min(start + BLOCK);
        blocks.push(log.read_part(*location, item, wanted).await);
    }
    blocks
}

/// An open log and what recovery reported.
pub struct OpenedLog {
    pub log: Arc<Log>,
    pub recovered: Recovered,
    pub seen: Vec<FoundItem>,
}

pub async fn open_with(
    disk: &SimDisk,
    options: LogOptions,
    complete: CompleteUpTo,
) -> Result<OpenedLog, LogError> {
    let mut seen = Vec::new();
    let (log, recovered) = Log::open(&disk.env(), dir(), options, complete, &mut |one| {
        seen.push(one)
    })
    .await?;
    log.enable_block_checksums();
    Ok(OpenedLog {
        log,
        recovered,
        seen,
    })
}

pub async fn open(disk: &SimDisk) -> OpenedLog {
    open_with(disk, small(), CompleteUpTo::default())
        .await
        .unwrap()
}

/// Opens the log in a simulation of its own, runs `look`, and kills the process.
pub fn reopen<T>(disk: &SimDisk, look: impl AsyncFnOnce(OpenedLog) -> T) -> T {
    sim::run(1, async { look(open(disk).await).await })
}

pub const G1: GroupId = GroupId(1);
pub const G2: GroupId = GroupId(2);

pub fn id(term: u64, index: u64) -> LogId {
    LogId {
        term,
        node: 1,
        index,
    }
}

/// An entry whose bytes show which one it is.
pub fn entry(term: u64, index: u64, head: usize, payload: usize) -> LogEntry {
    let mut bytes = vec![term as u8; head + payload];
    for (at, byte) in bytes.iter_mut().enumerate() {
        *byte ^= (index as usize * 31 + at) as u8;
    }
    LogEntry {
        id: id(term, index),
        bytes: bytes.into(),
        payload_len: payload as u32,
        payload_damaged: false,
    }
}

pub fn chunk(ordinal: u32) -> ChunkId {
    ChunkId {
        vshard: VShard(7),
        stage: StageId {
            group: G1,
            incarnation: 1,
            index: 5,
        },
        ordinal,
    }
}

pub fn frame(ordinal: u32, len: usize) -> Frame {
    Frame {
        chunk: chunk(ordinal),
        frame: 0,
        bytes: vec![(ordinal as u8).wrapping_add(1); len].into(),
    }
}

pub fn frame_item(ordinal: u32) -> LogItem {
    LogItem::Frame {
        chunk: chunk(ordinal),
        frame: 0,
    }
}

/// The sender for an ack, and the future that waits for it.
pub fn ack() -> (Ack, oneshot::Receiver<Result<(), LogError>>) {
    let (sender, receiver) = oneshot::channel();
    (Box::new(move |result| drop(sender.send(result))), receiver)
}

/// Calls that wait for their acks.
pub trait Waiting {
    async fn appended(&self, group: GroupId, entries: Vec<LogEntry>) -> Result<(), LogError>;
    async fn voted(&self, group: GroupId, vote: &'static [u8]) -> Result<(), LogError>;
    async fn truncated(&self, group: GroupId, after: Option<u64>) -> Result<(), LogError>;
    async fn purged(&self, group: GroupId, id: LogId) -> Result<(), LogError>;
    async fn all(&self, group: GroupId) -> Result<Vec<LogEntry>, LogError>;
    async fn framed(&self, ordinal: u32, len: usize) -> Result<LogLocation, LogError>;
}

impl Waiting for Log {
    async fn appended(&self, group: GroupId, entries: Vec<LogEntry>) -> Result<(), LogError> {
        let (ack, done) = ack();
        self.append(group, entries, ack)?;
        done.await.unwrap()
    }
    async fn voted(&self, group: GroupId, vote: &'static [u8]) -> Result<(), LogError> {
        let (ack, done) = ack();
        self.save_vote(group, Bytes::from_static(vote), ack)?;
        done.await.unwrap()
    }
    async fn truncated(&self, group: GroupId, after: Option<u64>) -> Result<(), LogError> {
        let (ack, done) = ack();
        self.truncate_after(group, after, ack)?;
        done.await.unwrap()
    }
    async fn purged(&self, group: GroupId, id: LogId) -> Result<(), LogError> {
        let (ack, done) = ack();
        self.purge(group, id, ack)?;
        done.await.unwrap()
    }
    async fn all(&self, group: GroupId) -> Result<Vec<LogEntry>, LogError> {
        self.entries(group, 0..u64::MAX, usize::MAX, EntryPart::Whole)
            .await
    }
    async fn framed(&self, ordinal: u32, len: usize) -> Result<LogLocation, LogError> {
        let written: WrittenItems = self.append_frames(vec![frame(ordinal, len)]).await?;
        Ok(written.locations[0])
    }
}

/// One operation on a log.
#[derive(Clone, Debug)]
pub enum LogOperation {
    Append(GroupId, Vec<LogEntry>),
    Vote(GroupId, &'static [u8]),
    Truncate(GroupId, Option<u64>),
    Purge(GroupId, LogId),
    Remove(GroupId),
    Frames(Vec<Frame>),
}

/// The expected contents of a group's log.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct GroupLogModel {
    pub vote: Option<Bytes>,
    pub purged: Option<LogId>,
    pub entries: BTreeMap<u64, LogEntry>,
}

impl GroupLogModel {
    pub fn apply(&mut self, step: &LogOperation) {
        match step {
            LogOperation::Append(_, entries) => {
                self.entries
                    .extend(entries.iter().map(|entry| (entry.id.index, entry.clone())));
            }
            LogOperation::Vote(_, vote) => self.vote = Some(Bytes::from_static(vote)),
            LogOperation::Truncate(_, after) => {
                let from = after.map_or(0, |after| after + 1);
                self.entries.split_off(&from);
            }
            LogOperation::Purge(_, id) => {
                self.entries = self.entries.split_off(&(id.index + 1));
                self.purged = Some(*id);
            }
            LogOperation::Remove(_) => *self = GroupLogModel::default(),
            LogOperation::Frames(_) => {}
        }
    }

    pub async fn of(log: &Log, group: GroupId) -> GroupLogModel {
        let state = log.log_state(group);
        let entries = log.all(group).await.unwrap();
        GroupLogModel {
            vote: state.vote,
            purged: state.purged,
            entries: entries
                .into_iter()
                .map(|entry| (entry.id.index, entry))
                .collect(),
        }
    }
}

impl LogOperation {
    pub fn group(&self) -> Option<GroupId> {
        match self {
            LogOperation::Append(group, _)
            | LogOperation::Vote(group, _)
            | LogOperation::Truncate(group, _)
            | LogOperation::Purge(group, _)
            | LogOperation::Remove(group) => Some(*group),
            LogOperation::Frames(_) => None,
        }
    }
}

/// How far each list of steps has come.
#[derive(Clone, Default)]
pub struct Acked(Arc<Mutex<Vec<bool>>>);

impl Acked {
    pub fn now(&self) -> Vec<bool> {
        self.0.lock().clone()
    }

    fn add(&self) -> usize {
        let mut all = self.0.lock();
        all.push(false);
        all.len() - 1
    }

    fn set(&self, at: usize) {
        self.0.lock()[at] = true;
    }
}

/// Some steps that are possible for a group whose log is `model`.
pub fn random_steps(
    rng: &mut SmallRng,
    base: &Base,
    ordinal: &mut u32,
    lists: usize,
) -> Vec<Vec<LogOperation>> {
    let mut models = base.groups.clone();
    let votes: [&'static [u8]; 3] = [b"left", b"right", b"neither of the two"];
    let mut history = Vec::new();
    for _ in 0..lists {
        let mut together = Vec::new();
        for _ in 0..1 + rng.next_u32() % 4 {
            let group = if rng.next_u32().is_multiple_of(3) {
                G2
            } else {
                G1
            };
            let model = models.entry(group).or_default();
            let first = model.entries.keys().next().copied();
            let last = model
                .entries
                .keys()
                .last()
                .copied()
                .or(model.purged.map(|id| id.index));
            let step = match rng.next_u32() % 12 {
                0..=4 => {
                    let from = last.map_or(0, |last| last + 1);
                    let term = u64::from(rng.next_u32() % 3);
                    // Use few sizes, so that old and new records often have the same positions.
                    let len = [0, 8, 1000, 2500][rng.next_u32() as usize % 4];
                    let count = 1 + u64::from(rng.next_u32() % 3);
                    let entries = (from..from + count)
                        .map(|i| entry(term, i, 32, len))
                        .collect();
                    LogOperation::Append(group, entries)
                }
                5 | 6 => LogOperation::Vote(group, votes[rng.next_u32() as usize % 3]),
                7 => match (first, last) {
                    (Some(first), Some(last)) => {
                        let from = first + u64::from(rng.next_u32()) % (last - first + 1);
                        LogOperation::Truncate(group, from.checked_sub(1))
                    }
                    _ => continue,
                },
                8 => match (first, last) {
                    (Some(first), Some(last)) => {
                        let upto = first + u64::from(rng.next_u32()) % (last - first + 1);
                        LogOperation::Purge(group, model.entries[&upto].id)
                    }
                    (None, Some(last)) => LogOperation::Purge(group, id(7, last + 3)),
                    _ => continue,
                },
                9 if rng.next_u32().is_multiple_of(4) => LogOperation::Remove(group),
                _ => {
                    *ordinal += 1;
                    let len = [100, 1000, 6000][rng.next_u32() as usize % 3];
                    LogOperation::Frames(vec![frame(*ordinal, len)])
                }
            };
            if let Some(group) = step.group() {
                models.entry(group).or_default().apply(&step);
            }
            together.push(step);
        }
        history.push(together);
    }
    history
}

/// Runs each inner list of steps concurrently, one list after the other.
pub async fn perform(
    log: &Log,
    history: &[Vec<LogOperation>],
    acked: &Acked,
) -> Result<(), LogError> {
    for together in history {
        let mut waits = Vec::new();
        let mut frames = Vec::new();
        for step in together {
            let at = acked.add();
            let note = acked.clone();
            let (ack, done) = ack();
            let ack: Ack = Box::new(move |result| {
                if result.is_ok() {
                    note.set(at);
                }
                ack(result);
            });
            match step.clone() {
                LogOperation::Append(group, entries) => log.append(group, entries, ack)?,
                LogOperation::Vote(group, vote) => {
                    log.save_vote(group, Bytes::from_static(vote), ack)?
                }
                LogOperation::Truncate(group, after) => {
                    drop(log.truncate_after(group, after, ack)?)
                }
                LogOperation::Purge(group, id) => log.purge(group, id, ack)?,
                LogOperation::Remove(group) => log.remove_group(group, ack)?,
                LogOperation::Frames(list) => {
                    frames.push((log.append_frames(list), ack));
                }
            }
            waits.push(done);
        }
        for (written, ack) in frames {
            ack(written.await.map(|_| ()));
        }
        for done in waits {
            done.await.unwrap()?;
        }
    }
    Ok(())
}

/// The state known to be durable before a history begins.
#[derive(Clone, Default)]
pub struct Base {
    pub groups: BTreeMap<GroupId, GroupLogModel>,
    pub frames: Vec<Frame>,
}

/// Checks that a recovered log is the history, from `base` up to some point, with everything acknowledged in it.
/// Returns the recovered state.
pub async fn check(
    opened: &OpenedLog,
    base: &Base,
    history: &[Vec<LogOperation>],
    acked: &[bool],
) -> Base {
    let steps: Vec<&LogOperation> = history.iter().flatten().collect();
    assert!(
        opened.recovered.damage.is_empty(),
        "{:?}",
        opened.recovered.damage
    );
    let is_acked = |at: usize| acked.get(at) == Some(&true);
    let mut now = Base::default();
    for group in [G1, G2] {
        assert_eq!(opened.log.group_damage(group), GroupDamage::default());
        let found = GroupLogModel::of(&opened.log, group).await;
        let mut model = base.groups.get(&group).cloned().unwrap_or_default();
        let mut allowed = vec![model.clone()];
        for (at, step) in steps.iter().enumerate() {
            if step.group() != Some(group) {
                continue;
            }
            if is_acked(at) {
                allowed.clear();
            }
            match step {
                // A torn append may leave some of its entries.
                LogOperation::Append(group, entries) => {
                    for entry in entries {
                        if !is_acked(at) {
                            allowed.push(model.clone());
                        }
                        model.apply(&LogOperation::Append(*group, vec![entry.clone()]));
                    }
                }
                step => model.apply(step),
            }
            allowed.push(model.clone());
        }
        assert!(
            allowed.contains(&found),
            "{group} is {found:#?}\nand may be {allowed:#?}"
        );
        now.groups.insert(group, found);
    }
    // Every recovered entry must be readable, because it may be served.
    for seen in &opened.seen {
        let whole = opened.log.read(seen.location, &seen.item).await.unwrap();
        if whole.len() >= 2 * BLOCK as usize {
            let blocks = blocks_of(&opened.log, seen).await;
            let expected = whole.chunks(BLOCK as usize).map(Some);
            assert!(blocks.iter().map(Option::as_deref).eq(expected));
        }
    }
    let frames = steps
        .iter()
        .enumerate()
        .filter_map(|(at, step)| match step {
            LogOperation::Frames(frames) if is_acked(at) => Some(frames),
            _ => None,
        });
    for frame in frames.flatten().chain(&base.frames) {
        let item = LogItem::Frame {
            chunk: frame.chunk,
            frame: frame.frame,
        };
        let seen = opened.seen.iter().rfind(|seen| seen.item == item);
        let location = seen.expect("an acknowledged frame was not seen").location;
        assert_eq!(opened.log.read(location, &item).await.unwrap(), frame.bytes);
        now.frames.push(frame.clone());
    }
    now
}
