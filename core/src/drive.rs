//! One drive and its files.

pub use minikv_storage::drive::{
    BLOCK_BYTES, BLOCKS_PER_READ, CELL_BLOCKS, CELL_BUFFERS, DATA_DIR_ON_DRIVE, Drive,
    DriveContents, DriveError, DriveHealth, FragmentName, FragmentRange, PackEncoder, PackLayout,
    PackTrailer, READ_BUFFERS, SlotBlocks, WrongParity, erase,
};
