//! Exports the readers of another store's responses to the fuzz targets.

pub use super::headers::{dated, to_store};
pub use super::listing::{VersionPage, just_before};
