//! Serves the writers that append runs to packs, on this node and on others.
//!
//! Always true: a gateway can begin a run only where a stage holds the lease.

use futures::future::BoxFuture;
use minikv_base::ids::DriveId;
use minikv_base::types::KvError;
use minikv_cluster::pack::{AppendService, DirectWriteCounts, piece_from_wire};
use minikv_proto::append::{ChoosePack, FileLength, Offer, Piece, PieceWritten};
use minikv_proto::drive::FragmentFile;
use minikv_state::read;
use minikv_storage::drive::{AppendPiece, DriveError, PAGE_BLOCK_BYTES};

use super::DriveManager;

impl AppendService for DriveManager {
    fn choose_pack(&self, request: ChoosePack) -> BoxFuture<'_, Result<Offer, KvError>> {
        Box::pin(self.packer.choose_pack(request))
    }

    fn sync_log(&self) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(self.node.sync_log())
    }
}

impl DriveManager {
    pub fn direct_write_counts(&self) -> DirectWriteCounts {
        self.node.drives().direct_write_counts()
    }

    /// Writes a piece that another node or a gateway has sent.
    pub fn append(&self, piece: Piece, is_from_gateway: bool) -> BoxFuture<'_, PieceWritten> {
        Box::pin(async move {
            let written = async {
                let (drive, piece) = piece_from_wire(piece)?;
                // The drive accepts the other pieces only after this one.
                if is_from_gateway && piece.offset == piece.start {
                    self.require_lease(drive, &piece).await?;
                }
                let drive = self.node.drives().require_local(drive).await?;
                drive.append(piece).await
            };
            let error = written.await.err();
            PieceWritten {
                damaged: matches!(error, Some(DriveError::Damaged(_))),
                error: error.map(|error| error.to_string()).unwrap_or_default(),
            }
        })
    }

    /// Tells another node the length of a file.
    pub fn file_len(&self, file: FragmentFile) -> BoxFuture<'_, Result<FileLength, DriveError>> {
        Box::pin(self.node.drives().serve_length(file))
    }

    async fn require_lease(&self, drive: DriveId, piece: &AppendPiece) -> Result<(), DriveError> {
        let (name, stage) = (piece.name, piece.stage);
        let leased = async {
            let group = self.node.group_of(name.vshard)?;
            let pack = group.query(|view| read::leased_pack(view, name.vshard, stage));
            pack.await
        };
        // Neither error is a fault of the drive.
        let pack = leased.await;
        let pack = pack.map_err(|error| DriveError::Damaged(error.to_string()))?;
        let is_leased = pack.is_some_and(|pack| {
            pack.file(name.slot.into()) == Some((drive, name))
                && pack.committed_blocks() * u64::from(PAGE_BLOCK_BYTES) == piece.start
        });
        if !is_leased {
            return Err(DriveError::Damaged(
                "the stage holds no lease for this fragment".to_owned(),
            ));
        }
        Ok(())
    }
}
