//! Exports the readers of backups to the fuzz targets.

pub use super::bucket::BackupBucketArgs;
pub use super::encryption::BackupDestination;
pub use super::manifest::{Manifest, compress};
pub use super::page::{items as read_items, read as read_page, sha256};
pub use super::reader::BackupReader;
pub use super::source::{check_store, decode as decode_answer};
pub use super::stored::StoredItems;
