//! A drive: a disk that holds a label, fragment files and perhaps snapshots (docs/internals/formats/drive.md).
//!
//! | file | |
//! |---|---|
//! | `name`, `layout`, `trailer`, `appended` | the format of fragment files (pure) |
//! | `encoder` | turns the bytes of a pack into fragments (pure) |
//! | `label` | identifies a drive, and tells an empty directory from a foreign one |
//! | `queue` | the threads of one drive |
//! | `device` | a drive's state and health |
//! | `read`, `write`, `append` | I/O on fragment files |
//! | `caching` | which reads bypass the page cache (pure) |
//! | `append_queue` | pieces that wait to be appended |
//! | `snapshot_files` | I/O on snapshots of the data directory |
//! | `erase` | empties a drive again |
//!
//! A drive decides nothing. Elsewhere: which files it should hold (`state::packs`), which paths are
//! drives (`minikv-drives`).

mod append;
mod append_queue;
mod appended;
mod caching;
mod device;
mod encoder;
mod erase;
mod error;
mod label;
mod layout;
mod name;
mod queue;
mod read;
mod snapshot_files;
#[cfg(test)]
mod tests;
mod trailer;
mod write;

pub use append::AppendPiece;
pub use appended::AppendedRun;
pub use caching::Caching;
pub use device::{Drive, DriveHealth};
pub use encoder::{CELL_BUFFERS, PackEncoder, SMALL_CELL_BUFFERS, WrongParity, split_off_front};
pub use erase::erase;
pub use error::DriveError;
pub use label::{DATA_DIR_ON_DRIVE, DriveContents};
pub use layout::{
    BLOCK_BYTES, BLOCKS_PER_READ, CELL_BLOCKS, FragmentRange, PAGE_BLOCK_BYTES, PackLayout,
    SlotBlocks,
};
pub use name::FragmentName;
pub use read::READ_BUFFERS;
pub use snapshot_files::{SNAPSHOTS, list_snapshot_files};
pub use trailer::PackTrailer;
pub use write::working_space;
