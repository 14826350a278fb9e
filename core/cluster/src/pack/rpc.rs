//! Requests to a drive: directly if it is on this node, and otherwise through its node.
//!
//! Always true:
//! * bytes that cross the network are verified by their receiver;
//! * every request may be sent twice.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use minikv_base::buffers::Buffer;
use minikv_base::env::clock;
use minikv_base::ids::{DriveId, GroupId, NodeId, StageId, VShard};
use minikv_base::types::content::vshard_of;
use minikv_proto::append::{FileLength, Piece};
use minikv_proto::control::{request, response};
use minikv_proto::drive::{self as wire, drive_request::What};
use minikv_proto::peer::{peer_request, reply};
use minikv_state::entry::crc64;
use minikv_state::read::StoredPack;
use minikv_storage::drive::{
    AppendPiece, Caching, Drive, DriveError, FragmentName, PAGE_BLOCK_BYTES, PackLayout,
    PackTrailer, SlotBlocks,
};

use super::{Drives, FragmentError};
use crate::replica::peers::{PeerError, Peers};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
/// A lost message is sent again, for about as long as a slow drive may take.
const READ_ATTEMPTS: u32 = 4;
const WRITE_ATTEMPTS: u32 = 9;

enum Route {
    Local(Arc<Drive>),
    Remote(NodeId),
}

fn unavailable(why: impl ToString) -> DriveError {
    DriveError::Unavailable(why.to_string())
}

fn file_to_wire(drive: DriveId, name: &FragmentName) -> wire::FragmentFile {
    wire::FragmentFile {
        drive: drive.0,
        vshard: u32::from(name.vshard.0),
        name: name.to_string(),
    }
}

fn file_from_wire(file: Option<wire::FragmentFile>) -> Result<(DriveId, FragmentName), DriveError> {
    let file = file.unwrap_or_default();
    let name = FragmentName::parse(vshard_of(file.vshard).map_err(unavailable)?, &file.name);
    let name = name.ok_or_else(|| unavailable("invalid name of a fragment"))?;
    Ok((DriveId(file.drive), name))
}

/// Decodes a piece, and verifies its blocks.
pub fn piece_from_wire(piece: Piece) -> Result<(DriveId, AppendPiece), DriveError> {
    let (drive, name) = file_from_wire(piece.file)?;
    let checksums = SlotBlocks {
        pack: name.pack,
        slot: name.slot,
        block_bytes: PAGE_BLOCK_BYTES,
    };
    let fits = piece.offset < u64::MAX / 2;
    if !fits || checksums.verify(piece.offset, &piece.bytes).is_err() {
        return Err(unavailable("blocks were corrupted in transit"));
    }
    let piece = AppendPiece {
        name,
        stage: StageId::of_row(piece.stage.as_ref()).map_err(unavailable)?,
        start: piece.start,
        offset: piece.offset,
        expected_end: piece.expected_end,
        is_last: piece.last,
        bytes: piece.bytes,
    };
    Ok((drive, piece))
}

/// Sends a request again if it has timed out.
async fn repeat<T>(
    attempts: u32,
    timeout: Duration,
    send: impl Fn() -> BoxFuture<'static, Result<T, PeerError>>,
) -> Result<T, FragmentError> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        let began = clock::now();
        match send().await {
            Err(_) if attempt < attempts && began.elapsed() >= timeout => {}
            outcome => return Ok(outcome?),
        }
    }
}

fn outcome_from_wire(error: String, is_damaged: bool) -> Result<(), DriveError> {
    if error.is_empty() {
        Ok(())
    } else if is_damaged {
        Err(DriveError::Damaged(error))
    } else {
        Err(DriveError::Unavailable(error))
    }
}

fn unexpected(node: NodeId) -> DriveError {
    unavailable(format!("node {} sent an unexpected response", node.0))
}

/// The response that carries an error.
pub fn error_answer(error: &DriveError) -> wire::Answer {
    wire::Answer {
        error: error.to_string(),
        damaged: matches!(error, DriveError::Damaged(_)),
        ..wire::Answer::default()
    }
}

impl Drives {
    async fn route(&self, drive: DriveId) -> Result<Route, DriveError> {
        if self.map().node_of(drive).is_none() {
            self.reload_map().await.map_err(unavailable)?;
        }
        if let Some(local) = self.local(drive) {
            return Ok(Route::Local(local));
        }
        match (self.map().node_of(drive), self.link.get()) {
            (Some(node), Some(link)) if node != link.node => Ok(Route::Remote(node)),
            (Some(_), _) => Err(self.offline_here(drive)),
            (None, _) => Err(unavailable("it is not part of this cluster")),
        }
    }

    fn offline_here(&self, drive: DriveId) -> DriveError {
        let local = self.local.read();
        let mut healths = local.iter().map(|local| local.health());
        let why = healths
            .find(|health| health.id == Some(drive))
            .and_then(|health| health.offline);
        unavailable(why.unwrap_or_else(|| "it is offline".to_owned()))
    }

    /// Sends a request to another node, once.
    pub async fn ask(
        &self,
        node: NodeId,
        what: What,
        timeout: Duration,
    ) -> Result<wire::Answer, DriveError> {
        Ok(self.ask_repeatedly(node, what, timeout, 1).await?)
    }

    async fn ask_repeatedly(
        &self,
        node: NodeId,
        what: What,
        timeout: Duration,
        attempts: u32,
    ) -> Result<wire::Answer, FragmentError> {
        let peers = self.peers_for(node)?;
        let request = peer_request::What::Drive(wire::DriveRequest { what: Some(what) });
        let send = || peers.ask(node, GroupId::DIRECTORY, request.clone(), timeout);
        let reply::What::Drive(mut answer) = repeat(attempts, timeout, send).await? else {
            return Err(unexpected(node).into());
        };
        outcome_from_wire(std::mem::take(&mut answer.error), answer.damaged)?;
        Ok(answer)
    }

    /// Returns a function that says by how much the link to a slot's drive can have delayed a request
    /// that begins now.
    pub(super) fn link_delay(
        &self,
        pack: &StoredPack,
        slot: usize,
    ) -> impl Fn() -> Duration + use<'_> {
        let peers = self.link.get().and_then(|link| link.peers.as_deref());
        let link = peers.and_then(|peers| {
            let node = self.map().node_of(pack.file(slot)?.0)?;
            Some((peers, node, peers.transit(node)))
        });
        move || {
            link.map_or(Duration::ZERO, |(peers, node, earlier)| {
                peers.transit(node).delay_since(earlier)
            })
        }
    }

    fn peers_for(&self, node: NodeId) -> Result<&dyn Peers, DriveError> {
        let peers = self.link.get().and_then(|link| link.peers.as_deref());
        peers.ok_or_else(|| unavailable(format!("node {} is not running", node.0)))
    }

    fn name_of(&self, drive: DriveId) -> String {
        match self.map().drives.get(&drive) {
            Some(row) => format!("drive {}", row.number),
            None => format!("drive {:016x}", drive.0),
        }
    }

    /// Names the drive in an error.
    pub(super) fn of_drive(&self, drive: DriveId, error: DriveError) -> DriveError {
        FragmentError::from(error)
            .prefixed(&self.name_of(drive))
            .into()
    }

    /// Reads verified blocks of one file, including their checksums.
    pub(super) fn read_file<'a>(
        &'a self,
        (drive, name): (DriveId, FragmentName),
        layout: &'a PackLayout,
        blocks: &'a Range<u64>,
        caching: Caching,
    ) -> BoxFuture<'a, Result<Buffer, FragmentError>> {
        Box::pin(async move {
            let (range, block_bytes) = (layout.file_range(blocks), layout.block_bytes());
            let read = async {
                let node = match self.route(drive).await? {
                    Route::Local(local) => {
                        return Ok(local
                            .read_blocks_with(name, block_bytes, range, caching)
                            .await?);
                    }
                    Route::Remote(node) => node,
                };
                let len = range.end - range.start;
                let what = What::Read(wire::ReadBlocks {
                    file: Some(file_to_wire(drive, &name)),
                    block_bytes,
                    offset: range.start,
                    len: len as u32,
                });
                let asked = self.ask_repeatedly(node, what, ATTEMPT_TIMEOUT, READ_ATTEMPTS);
                let bytes = asked.await?.bytes;
                let (pack, slot) = (name.pack, name.slot);
                let checksums = SlotBlocks {
                    pack,
                    slot,
                    block_bytes,
                };
                if bytes.len() as u64 != len || checksums.verify(range.start, &bytes).is_err() {
                    return Err(unavailable("blocks were corrupted in transit").into());
                }
                Ok(Vec::from(bytes).into())
            };
            read.await
                .map_err(|error: FragmentError| error.prefixed(&self.name_of(drive)))
        })
    }

    /// Reads a file's trailer, and returns it both decoded and as it is stored.
    pub async fn read_trailer(
        &self,
        drive: DriveId,
        name: FragmentName,
    ) -> Result<(PackTrailer, Bytes), DriveError> {
        let read = async {
            let bytes = match self.route(drive).await? {
                Route::Local(local) => local.read_trailer(name).await?,
                Route::Remote(node) => {
                    let what = What::ReadTrailer(file_to_wire(drive, &name));
                    self.ask_repeatedly(node, what, ATTEMPT_TIMEOUT, READ_ATTEMPTS)
                        .await?
                        .bytes
                }
            };
            Ok((PackTrailer::decode(&bytes).map_err(unavailable)?, bytes))
        };
        read.await.map_err(|error| self.of_drive(drive, error))
    }

    /// Writes the next piece of a file. After the last piece, the file is durable.
    pub async fn write(
        &self,
        (drive, name): (DriveId, FragmentName),
        file_len: u64,
        offset: u64,
        bytes: Bytes,
    ) -> Result<(), DriveError> {
        let write = async {
            let node = match self.route(drive).await? {
                Route::Local(local) => return local.write(name, file_len, offset, bytes).await,
                Route::Remote(node) => node,
            };
            let what = What::Write(wire::WriteFragment {
                file: Some(file_to_wire(drive, &name)),
                file_len,
                offset,
                crc64: crc64(&bytes),
                bytes,
            });
            self.ask_repeatedly(node, what, ATTEMPT_TIMEOUT, WRITE_ATTEMPTS)
                .await?;
            Ok(())
        };
        write.await.map_err(|error| self.of_drive(drive, error))
    }

    /// Writes the next piece of a run. After the last piece, the run is durable.
    pub(super) async fn append(
        &self,
        drive: DriveId,
        piece: AppendPiece,
    ) -> Result<(), DriveError> {
        let append = async {
            let node = match self.route(drive).await? {
                Route::Local(local) => return local.append(piece).await,
                Route::Remote(node) => node,
            };
            let peers = self.peers_for(node)?;
            let request = request::What::Append(Piece {
                file: Some(file_to_wire(drive, &piece.name)),
                stage: Some(piece.stage.to_row()),
                start: piece.start,
                offset: piece.offset,
                expected_end: piece.expected_end,
                last: piece.is_last,
                bytes: piece.bytes,
            });
            let send = || peers.control(node, request.clone(), ATTEMPT_TIMEOUT);
            match repeat(WRITE_ATTEMPTS, ATTEMPT_TIMEOUT, send).await? {
                response::What::Appended(outcome) => {
                    outcome_from_wire(outcome.error, outcome.damaged)
                }
                _ => Err(unexpected(node)),
            }
        };
        append.await.map_err(|error| self.of_drive(drive, error))
    }

    /// The length of a file, or `None` if the drive does not have it.
    pub async fn file_len(
        &self,
        (drive, name): (DriveId, FragmentName),
    ) -> Result<Option<u64>, DriveError> {
        let read = async {
            let node = match self.route(drive).await? {
                Route::Local(local) => return local.file_len(name).await,
                Route::Remote(node) => node,
            };
            let request = request::What::ReadLength(file_to_wire(drive, &name));
            let asked = self
                .peers_for(node)?
                .control(node, request, ATTEMPT_TIMEOUT);
            match asked.await.map_err(unavailable)? {
                response::What::Length(length) => Ok(length.len),
                _ => Err(unexpected(node)),
            }
        };
        read.await.map_err(|error| self.of_drive(drive, error))
    }

    /// Whether a file that is appended to has an intact block at this offset.
    pub async fn has_block_at(
        &self,
        (drive, name): (DriveId, FragmentName),
        offset: u64,
    ) -> Result<bool, DriveError> {
        let node = match self.route(drive).await? {
            Route::Local(local) => return local.has_block_at(name, offset).await,
            Route::Remote(node) => node,
        };
        let what = What::Read(wire::ReadBlocks {
            file: Some(file_to_wire(drive, &name)),
            block_bytes: PAGE_BLOCK_BYTES,
            offset,
            len: PAGE_BLOCK_BYTES,
        });
        match self.ask(node, what, ATTEMPT_TIMEOUT).await {
            Ok(_) => Ok(true),
            Err(DriveError::Damaged(_)) => Ok(false),
            Err(error) => Err(self.of_drive(drive, error)),
        }
    }

    /// Serves another node's `file_len`.
    pub async fn serve_length(&self, file: wire::FragmentFile) -> Result<FileLength, DriveError> {
        let (drive, name) = self.local_file(Some(file)).await?;
        let len = drive.file_len(name).await?;
        Ok(FileLength { len })
    }

    /// The files of a shard on a drive.
    pub async fn list(
        &self,
        drive: DriveId,
        vshard: VShard,
    ) -> Result<Vec<FragmentName>, DriveError> {
        let list = async {
            match self.route(drive).await? {
                Route::Local(local) => Ok(local
                    .list(vshard)
                    .await?
                    .into_iter()
                    .map(|(name, _)| name)
                    .collect()),
                Route::Remote(node) => {
                    let what = What::List(wire::FragmentFile {
                        drive: drive.0,
                        vshard: u32::from(vshard.0),
                        name: String::new(),
                    });
                    let names = self
                        .ask_repeatedly(node, what, ATTEMPT_TIMEOUT, READ_ATTEMPTS)
                        .await?
                        .names;
                    Ok(names
                        .iter()
                        .filter_map(|name| FragmentName::parse(vshard, name))
                        .collect())
                }
            }
        };
        list.await.map_err(|error| self.of_drive(drive, error))
    }

    /// Tells drives that these files are probably garbage now. A drive that misses this finds them
    /// in its daily check.
    pub async fn suggest_check(&self, files: Vec<(DriveId, FragmentName)>) {
        let mut by_node: BTreeMap<NodeId, Vec<wire::FragmentFile>> = BTreeMap::new();
        for (drive, name) in files {
            match self.route(drive).await {
                Ok(Route::Local(local)) => local.suspect(name),
                Ok(Route::Remote(node)) => by_node
                    .entry(node)
                    .or_default()
                    .push(file_to_wire(drive, &name)),
                // The drive checks all of its files when it returns.
                Err(_) => {}
            }
        }
        by_node.retain(|node, _| !self.cluster_cache.with(|known| known.is_gone(*node)));
        let asked = by_node.into_iter().map(|(node, files)| {
            self.ask(
                node,
                What::Check(wire::CheckFragments { files }),
                Duration::from_secs(1),
            )
        });
        for error in join_all(asked).await.into_iter().filter_map(Result::err) {
            tracing::debug!(%error, "could not report unused fragments to a node");
        }
    }

    /// Serves another node's request for a local drive.
    pub async fn serve(&self, what: What) -> Result<wire::Answer, DriveError> {
        let mut answer = wire::Answer::default();
        match what {
            What::Read(read) => {
                let (drive, name) = self.local_file(read.file).await?;
                let range = read.offset..read.offset.saturating_add(u64::from(read.len));
                answer.bytes = drive
                    .read_blocks(name, read.block_bytes, range)
                    .await?
                    .into();
            }
            What::ReadTrailer(file) => {
                let (drive, name) = self.local_file(Some(file)).await?;
                answer.bytes = drive.read_trailer(name).await?;
            }
            What::Write(piece) => {
                let (drive, name) = self.local_file(piece.file).await?;
                if crc64(&piece.bytes) != piece.crc64 {
                    return Err(unavailable(
                        "a piece of a fragment was corrupted in transit",
                    ));
                }
                drive
                    .write(name, piece.file_len, piece.offset, piece.bytes)
                    .await?;
            }
            What::Check(check) => {
                for file in check.files {
                    // An offline drive checks all of its files when it returns.
                    if let Ok((drive, name)) = self.local_file(Some(file)).await {
                        drive.suspect(name);
                    }
                }
            }
            What::List(shard) => {
                let drive = self.require_local(DriveId(shard.drive)).await?;
                let files = drive
                    .list(vshard_of(shard.vshard).map_err(unavailable)?)
                    .await?;
                answer.names = files.iter().map(|(name, _)| name.to_string()).collect();
            }
            _ => return Err(unavailable("this request is not for a drive")),
        }
        Ok(answer)
    }

    /// The drive, if it is online on this node.
    pub async fn require_local(&self, drive: DriveId) -> Result<Arc<Drive>, DriveError> {
        match self.route(drive).await? {
            Route::Local(local) => Ok(local),
            Route::Remote(node) => Err(unavailable(format!("it has moved to node {}", node.0))),
        }
    }

    async fn local_file(
        &self,
        file: Option<wire::FragmentFile>,
    ) -> Result<(Arc<Drive>, FragmentName), DriveError> {
        let (drive, name) = file_from_wire(file)?;
        Ok((self.require_local(drive).await?, name))
    }
}
