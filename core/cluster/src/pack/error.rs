//! Why a fragment could not be read, from a drive of any node.

use minikv_storage::drive::DriveError;

use crate::replica::peers::PeerError;

#[derive(Clone, Debug, thiserror::Error)]
pub enum FragmentError {
    /// The drive works, but the file is missing or corrupt.
    #[error("{0}")]
    Damaged(String),
    /// The drive cannot serve the request now. This says nothing about the file.
    #[error("{0}")]
    Unavailable(String),
    /// The drive's node responded, but only to say that it has too many requests.
    #[error("{0}")]
    Busy(String),
}

impl FragmentError {
    /// The error of two failed attempts. Data is lost only if every fragment that failed is known to
    /// be damaged.
    pub(super) fn combine(self, second: FragmentError) -> FragmentError {
        use FragmentError::{Busy, Damaged, Unavailable};
        let both = format!("{self}; {second}");
        match (self, second) {
            (Damaged(_), Damaged(_)) => Damaged(both),
            (Busy(_), _) | (_, Busy(_)) => Busy(both),
            _ => Unavailable(both),
        }
    }

    pub(super) fn prefixed(mut self, drive: &str) -> FragmentError {
        use FragmentError::{Busy, Damaged, Unavailable};
        let (Damaged(text) | Unavailable(text) | Busy(text)) = &mut self;
        *text = format!("{drive}: {text}");
        self
    }
}

impl From<DriveError> for FragmentError {
    fn from(error: DriveError) -> FragmentError {
        match error {
            DriveError::Damaged(what) => FragmentError::Damaged(what),
            DriveError::Unavailable(why) => FragmentError::Unavailable(why),
        }
    }
}

impl From<FragmentError> for DriveError {
    fn from(error: FragmentError) -> DriveError {
        match error {
            FragmentError::Damaged(what) => DriveError::Damaged(what),
            FragmentError::Unavailable(why) | FragmentError::Busy(why) => {
                DriveError::Unavailable(why)
            }
        }
    }
}

impl From<PeerError> for FragmentError {
    fn from(error: PeerError) -> FragmentError {
        if error.is_busy() {
            FragmentError::Busy(error.to_string())
        } else {
            FragmentError::Unavailable(error.to_string())
        }
    }
}
