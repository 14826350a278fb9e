//! Why an operation on a drive failed.

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DriveError {
    /// The drive works, but the file is missing or corrupt.
    #[error("{0}")]
    Damaged(String),
    /// The drive cannot serve the request now. This says nothing about the file.
    #[error("{0}")]
    Unavailable(String),
}
