//! The types that all parts of the core share: requests, results and errors.
//!
//! Always true: this module imports no other part of the core (except `ids`), and decides nothing.

mod bucket;
mod changes;
pub mod content;
mod credentials;
mod error;
pub mod lifecycle;
mod listing;
mod lock;
pub mod preserved;
mod quota;
mod receipt;
mod revision;
mod shared_row;
mod transaction;
mod upload;
mod version;

pub use bucket::*;
pub use changes::*;
pub use credentials::*;
pub use error::*;
pub use listing::*;
pub use lock::*;
pub use quota::*;
pub use receipt::*;
pub use revision::*;
pub use shared_row::*;
pub use transaction::*;
pub use upload::*;
pub use version::*;

pub use crate::ids::{UploadId, VersionId};
