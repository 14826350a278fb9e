//! State that this node holds for backups: the rows of groups at one point in time, and the
//! locations of their data at that time.
//!
//! Always true:
//! * none of it is stored on disk or in a group's state. A crash ends the backup and leaves nothing
//!   behind;
//! * no segment is deleted while anything is held (`background::compaction`), so data that is
//!   dropped in the meantime stays readable. Likewise, leaders release no packed run. If one
//!   does, the backup fails;
//! * whichever process dies, commands wait at most `MAX_PAUSE`, and an idle backup ends after
//!   `HOLD_FOR`.
//!
//! Elsewhere: when a client renews its hold (`renewal`).

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::ids::{ChunkId, GroupId};
use minikv_base::types::KvError;
use minikv_cluster::chunk::fetch::{self, NotFetched};
use minikv_cluster::group::Group;
use minikv_cluster::group::checkpoint::Pause;
use minikv_cluster::group::leader_memory::LeaderMemory;
use minikv_cluster::pack::all_packed_runs;
use minikv_cluster::replica::AppliedMark;
use minikv_cluster::store::ReadItemError;
use minikv_drives::plan::readable::{Readability, readability};
use minikv_proto::backup::{self as wire, Answer, GroupAt, backup_request::What};
use minikv_proto::control::BackupHold;
use minikv_state::entry::crc64;
use minikv_state::read;
use minikv_storage::engine::location_index::LocationIndexView;
use minikv_storage::engine::location_key::LocationKey;
use minikv_storage::engine::{EngineError, View, unreadable};
use minikv_storage::log::LogItem;
use parking_lot::Mutex;

use super::pieces::PayloadPiece;
use crate::cluster::hosting::GroupHost;

/// The longest time that a backup pauses commands. Shorter than the time that a command waits for
/// its leader.
pub(super) const MAX_PAUSE: Duration = Duration::from_secs(3);
pub(super) const HOLD_FOR: Duration = Duration::from_secs(300);
/// Timeout for a replica to show that it is up to date.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(1);
/// Enough for every standby (64) and backup destination (16) that a store records. Beyond this many
/// backups, the least recently used one is ended.
pub(super) const MAX_HELD: usize = 80;
/// The target size of a response. The row or item that reaches it is the last one included.
pub(super) const ANSWER_BYTES: usize = 1 << 20;
const CONCURRENT_READS: usize = 16;

/// Keyed by backup ID.
#[derive(Default)]
pub(crate) struct Holds(Mutex<BTreeMap<u64, Hold>>);

struct Hold {
    round: u32,
    held: Option<Arc<Held>>,
    pause: Option<Pause>,
    began: Instant,
    /// The last read or renewal.
    last_asked: Instant,
    last_read: Instant,
}

pub(super) struct Held {
    groups: Vec<(GroupAt, Box<dyn View>)>,
    locations: LocationIndexView,
    _packed: Vec<PackedRunsPin>,
}

/// Keeps a group's leader from releasing packed runs, until it is dropped.
struct PackedRunsPin(GroupId, Arc<LeaderMemory>);

impl PackedRunsPin {
    fn new(host: &GroupHost, group: GroupId) -> PackedRunsPin {
        let memory = host.storage.leader_memory(group);
        memory.pin(all_packed_runs(group));
        PackedRunsPin(group, memory)
    }
}

impl Drop for PackedRunsPin {
    fn drop(&mut self) {
        self.1.unpin(all_packed_runs(self.0));
    }
}

impl Held {
    pub(super) fn group(&self, group: u32) -> Result<(&GroupAt, &dyn View), KvError> {
        match self.groups.iter().find(|(at, _)| at.group == group) {
            Some((at, view)) => Ok((at, &**view)),
            None => Err(KvError::Unavailable(format!(
                "group {group} is not held for this backup on this node"
            ))),
        }
    }

    fn marks(&self) -> impl Iterator<Item = &GroupAt> {
        self.groups.iter().map(|(at, _)| at)
    }

    /// Whether the chunk's run was packed at backup time.
    fn was_packed(&self, chunk: &ChunkId) -> Result<bool, KvError> {
        let group = u32::from(chunk.stage.group.0);
        let Some((_, view)) = self.groups.iter().find(|(at, _)| at.group == group) else {
            return Ok(false);
        };
        let extent = read::extent(&**view, chunk.vshard, chunk.stage);
        Ok(extent.map_err(unreadable)?.is_some())
    }
}

impl Holds {
    pub(crate) fn any(&self) -> bool {
        self.0.lock().values().any(|hold| hold.held.is_some())
    }

    /// The holds that keep this node from reclaiming space.
    pub(crate) fn list(&self) -> Vec<BackupHold> {
        let holds = self.0.lock();
        let held = holds.iter().filter(|(_, hold)| hold.held.is_some());
        held.map(|(id, hold)| BackupHold {
            id: *id,
            age_seconds: hold.began.elapsed().as_secs(),
            idle_seconds: hold.last_read.elapsed().as_secs(),
        })
        .collect()
    }

    pub(crate) fn end_all(&self) {
        self.0.lock().clear();
    }

    /// Pauses commands, unless this backup has already done so.
    fn begin(self: &Arc<Self>, id: u64, pause: Pause) {
        let mut holds = self.0.lock();
        if holds.contains_key(&id) {
            return;
        }
        let oldest = holds.iter().min_by_key(|(_, hold)| hold.last_asked);
        if let Some((&oldest, _)) = oldest.filter(|_| holds.len() >= MAX_HELD) {
            holds.remove(&oldest);
        }
        let hold = Hold {
            round: 0,
            held: None,
            pause: Some(pause),
            began: clock::now(),
            last_asked: clock::now(),
            last_read: clock::now(),
        };
        holds.insert(id, hold);
        task::spawn(end_in_time(Arc::downgrade(self), id));
    }

    fn renew(&self, id: u64) {
        if let Some(hold) = self.0.lock().get_mut(&id) {
            hold.pause = None;
            hold.last_asked = clock::now();
        }
    }

    /// Renews the hold for a read.
    pub(super) fn keep(&self, id: u64) -> Option<Arc<Held>> {
        let mut holds = self.0.lock();
        let hold = holds.get_mut(&id)?;
        hold.pause = None;
        hold.last_asked = clock::now();
        hold.last_read = hold.last_asked;
        hold.held.clone()
    }

    /// Ends the pause, and returns the time until the backup expires. Ends the backup if it has
    /// expired. Returns `None` if the backup has ended.
    fn time_left(&self, id: u64) -> Option<Duration> {
        let mut holds = self.0.lock();
        let hold = holds.get_mut(&id)?;
        hold.pause = None;
        let left = HOLD_FOR.saturating_sub(hold.last_asked.elapsed());
        if left.is_zero() {
            holds.remove(&id);
            return None;
        }
        Some(left)
    }
}

async fn end_in_time(holds: Weak<Holds>, id: u64) {
    let mut left = Some(MAX_PAUSE);
    while let Some(time) = left {
        clock::sleep(time).await;
        left = holds.upgrade().and_then(|holds| holds.time_left(id));
    }
}

/// Part of the error of a node that has lost its hold. Clients recognize it, so it never changes.
pub const HOLD_ENDED: &str = "does not hold this backup any more";

pub(super) fn ended(host: &GroupHost) -> KvError {
    KvError::Unavailable(format!(
        "node {} {HOLD_ENDED}: the node restarted, its disk is full, or the backup made no progress for five minutes",
        host.identity.node.0
    ))
}

/// Handles a request from the node that coordinates a backup, which may be this one.
pub(crate) async fn answer(
    host: &GroupHost,
    asked: wire::BackupRequest,
) -> Result<Answer, KvError> {
    let mut answer = Answer::default();
    match asked.what {
        Some(What::Survey(_)) => answer.groups = survey(host).await,
        Some(What::Hold(wanted)) => answer.groups = hold(host, asked.id, wanted).await?,
        Some(What::Keep(_)) => host.holds.renew(asked.id),
        Some(What::Release(_)) => _ = host.holds.0.lock().remove(&asked.id),
        Some(What::Read(read)) => {
            let held = host.holds.keep(asked.id).ok_or_else(|| ended(host))?;
            if read.items.is_empty() {
                return task::blocking(move || rows(&held, &read)).await;
            }
            answer.items = items(host, &held, read.items).await?;
            // If the backup ended in the meantime, missing items may have been removed by
            // compaction.
            host.holds.keep(asked.id).ok_or_else(|| ended(host))?;
        }
        None => return Err(KvError::Unavailable("not known here".to_owned())),
    }
    Ok(answer)
}

async fn survey(host: &GroupHost) -> Vec<GroupAt> {
    let members = host.router.groups.all();
    let members = members.filter(|group| group.floor() == 0 && !group.has_unreadable_rows());
    let found = members.map(|group| async move {
        let read = clock::timeout(SURVEY_TIMEOUT, now(&group)).await;
        Some(read.ok()?.ok()?.0)
    });
    join_all(found).await.into_iter().flatten().collect()
}

/// A view that includes everything acknowledged before this call, and its log position.
async fn now(group: &Group) -> Result<(GroupAt, Box<dyn View>), KvError> {
    group.read().await?;
    let engine = &group.replica.engine;
    loop {
        let (applied, view, digest) = (engine.applied(), engine.view(), engine.digest());
        // The mark only moves forward. If it is the same before and after reading the view and the
        // digest, both belong to that mark.
        if engine.applied() != applied {
            continue;
        }
        let mark = AppliedMark::decode(applied.as_ref())
            .ok()
            .and_then(|mark| mark.at);
        let mark = mark.ok_or_else(|| KvError::Unavailable(format!("{} is empty", group.id)))?;
        let at = GroupAt {
            group: u32::from(group.id.0),
            node: group.replica.node.0,
            term: mark.term,
            index: mark.index,
            digest: Bytes::copy_from_slice(&digest.to_le_bytes()),
        };
        return Ok((at, view));
    }
}

async fn hold(host: &GroupHost, id: u64, wanted: wire::Hold) -> Result<Vec<GroupAt>, KvError> {
    host.holds.begin(id, host.pressure.pause());
    let members = host.router.groups.all();
    let members = members.filter(|group| wanted.groups.contains(&u32::from(group.id.0)));
    let groups = try_join_all(members.map(|group| async move { now(&group).await })).await?;
    // Locations are captured under this lock, so compaction either sees the hold or has already
    // emptied its segment.
    let mut holds = host.holds.0.lock();
    let hold = holds.get_mut(&id).ok_or_else(|| ended(host))?;
    let is_same = |held: &Arc<Held>| held.marks().eq(groups.iter().map(|(at, _)| at));
    if wanted.round > hold.round && !hold.held.as_ref().is_some_and(is_same) {
        hold.held = (!groups.is_empty()).then(|| {
            let locations = host.storage.store.locations.view();
            let ids = groups.iter().map(|(at, _)| GroupId(at.group as u16));
            let pins = ids
                .filter(|id| *id != GroupId::DIRECTORY)
                .map(|id| PackedRunsPin::new(host, id));
            let _packed = pins.collect();
            Arc::new(Held {
                groups,
                locations,
                _packed,
            })
        });
    }
    hold.round = hold.round.max(wanted.round);
    let marks = hold.held.iter().flat_map(|held| held.marks());
    Ok(marks.cloned().collect())
}

fn rows(held: &Held, read: &wire::Read) -> Result<Answer, KvError> {
    let (_, view) = held.group(read.group)?;
    let (mut answer, mut bytes) = (Answer::default(), 0);
    for found in view.scan(&read.from, &read.to) {
        if bytes >= ANSWER_BYTES {
            answer.more_rows = true;
            break;
        }
        let (key, row) = found.map_err(unreadable)?;
        bytes += key.len() + row.len();
        answer.rows.push(wire::Row { key, row });
    }
    Ok(answer)
}

async fn items(
    host: &GroupHost,
    held: &Held,
    names: Vec<Bytes>,
) -> Result<Vec<wire::Item>, KvError> {
    let (mut items, mut len) = (Vec::new(), 0);
    while items.len() < names.len() && len < ANSWER_BYTES {
        // Each small object in a pack costs a seek, so read about as many at once as will fit.
        let fitting = (ANSWER_BYTES - len) * items.len() / len.max(1);
        let names = names[items.len()..]
            .iter()
            .take(fitting.clamp(1, CONCURRENT_READS));
        let reads = names.map(|name| async move {
            let bytes = match PayloadPiece::parse(name) {
                Some(wanted) => piece(host, held, wanted).await?,
                None => item(host, held, item_named(name).map_err(unreadable)?).await?,
            };
            let (name, crc64) = (name.clone(), bytes.as_deref().map_or(0, crc64));
            Ok::<_, KvError>(wire::Item { name, bytes, crc64 })
        });
        for item in try_join_all(reads).await? {
            if len < ANSWER_BYTES {
                len += item.name.len() + item.bytes.as_ref().map_or(0, Bytes::len);
                items.push(item);
            }
        }
    }
    Ok(items)
}

pub(crate) fn item_named(name: &[u8]) -> Result<LogItem, EngineError> {
    LocationKey::read(name)?.item()
}

/// Reads the rest of the payload only if the local copy of the piece is unusable.
async fn piece(
    host: &GroupHost,
    held: &Held,
    piece: PayloadPiece,
) -> Result<Option<Bytes>, KvError> {
    let (whole, log) = (LogItem::Payload(piece.payload), &host.storage.store.log);
    let is_intact = |bytes: &[u8]| crc64(bytes) == piece.crc64;
    if let Ok(Some(location)) = held.locations.get(&whole)
        && let Some(bytes) = log
            .read_slice(location, (piece.offset, piece.len), is_intact)
            .await
    {
        return Ok(Some(bytes));
    }
    let payload = item(host, held, whole).await?;
    Ok(payload.and_then(|payload| piece.copy_from(&payload)))
}

/// Reads an item from its location at backup time, falling back to its current location, its pack
/// and then another replica. `None`: no copy is intact.
async fn item(host: &GroupHost, held: &Held, item: LogItem) -> Result<Option<Bytes>, KvError> {
    let store = &host.storage.store;
    if let Ok(Some(location)) = held.locations.get(&item)
        && let Ok(bytes) = store.log.read(location, &item).await
    {
        return Ok(Some(bytes));
    }
    match store.read_item(item).await {
        Ok(bytes) => return Ok(Some(bytes)),
        Err(ReadItemError::Absent(_) | ReadItemError::Other(KvError::Damaged(_))) => {}
        Err(ReadItemError::Other(error)) => return Err(error),
    }
    let group = host.router.groups.get(item.group())?;
    if host.router.drives.exist()
        && let FromPack::Packed(bytes) = packed(host, held, &group, item).await?
    {
        return Ok(bytes);
    }
    match fetch::item(&group, item).await {
        Ok(bytes) => Ok(Some(bytes)),
        // The run may have been packed in the meantime.
        Err(NotFetched::NobodyHasThem) => match packed(host, held, &group, item).await? {
            FromPack::Packed(bytes) => Ok(bytes),
            FromPack::NotPacked => Ok(None),
        },
        Err(NotFetched::NotAnswered) => Err(KvError::Unavailable(format!(
            "{item} is not on this node, and a node that may have it is not responding"
        ))),
    }
}

enum FromPack {
    /// `None`: too few of the pack's fragments are online and intact.
    Packed(Option<Bytes>),
    NotPacked,
}

/// Reads a frame from the pack that its run is in now.
async fn packed(
    host: &GroupHost,
    held: &Held,
    group: &Group,
    item: LogItem,
) -> Result<FromPack, KvError> {
    let LogItem::Frame { chunk, frame } = item else {
        return Ok(FromPack::NotPacked);
    };
    match host.router.drives.read_frame(group, &chunk, frame).await {
        Ok(Some(bytes)) => Ok(FromPack::Packed(Some(bytes))),
        Ok(None) | Err(ReadItemError::Absent(_)) if held.was_packed(&chunk)? => {
            Err(KvError::Unavailable(format!(
                "the leader of {} lost contact with this backup, and released data that was deleted after the backup began",
                group.id
            )))
        }
        Ok(None) | Err(ReadItemError::Absent(_)) => Ok(FromPack::NotPacked),
        Err(ReadItemError::Other(KvError::Damaged(_))) => Ok(FromPack::Packed(None)),
        // A store that has lost drives needs a backup of its other objects more than ever.
        Err(ReadItemError::Other(_)) if lacks_fragments(host, group, &chunk).await? => {
            Ok(FromPack::Packed(None))
        }
        Err(ReadItemError::Other(error)) => Err(error),
    }
}

async fn lacks_fragments(
    host: &GroupHost,
    group: &Group,
    chunk: &ChunkId,
) -> Result<bool, KvError> {
    let at = group.query(|view| read::packed_run(view, chunk.vshard, chunk.stage));
    let (Some(at), Some(drives)) = (at.await?, host.drives.get()) else {
        return Ok(false);
    };
    let topology = drives.topology(Duration::from_secs(1)).await?;
    Ok(readability(&at, |drive| topology.is_online(drive)) != Readability::Readable)
}
