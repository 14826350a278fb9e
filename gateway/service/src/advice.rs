//! Errors whose advice names commands or flags. The console shows its own advice for their kind instead.

use serde::Serialize;

#[derive(Clone, Debug, thiserror::Error)]
#[error("{cause}; {advice}")]
pub struct Advised {
    pub kind: ErrorKind,
    pub cause: String,
    advice: String,
}

/// `gateway/console/lib/advice.js` branches on these names.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub enum ErrorKind {
    Missing,
    NameTaken,
    OtherTenant,
    TenantNotEmpty,
    TenantNotSuspended,
    GroupNotEmpty,
    PolicyAttached,
    GrantEdited,
    TargetInUse,
    TargetMissing,
    TargetRestricted,
    SiteInUse,
    SiteMissing,
    SiteRestricted,
    SiteFailed,
    SnapshotMissing,
    NeedsVersioning,
    HasSnapshots,
}

impl ErrorKind {
    pub(crate) fn advised(self, cause: impl Into<String>, advice: impl Into<String>) -> Advised {
        Advised {
            kind: self,
            cause: cause.into(),
            advice: advice.into(),
        }
    }
}

impl Advised {
    /// Puts `text` before the cause.
    pub(crate) fn after(mut self, text: &str) -> Advised {
        self.cause.insert_str(0, text);
        self
    }
}
