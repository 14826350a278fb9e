//! A link's persistent state apart from its queue position. It is a row in group 0, so any node can
//! resume the link and report on it.

use bytes::Bytes;
use minikv_cluster::kv::{Kv, KvError, SharedTable};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const TABLE: SharedTable = SharedTable::Replications;
const MAX_TRIES: usize = 16;
/// The number of failed versions that are listed individually. All are counted.
const MOST_LISTED: usize = 20;

/// A version that the destination rejected.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FailedVersion {
    pub key: String,
    pub version: String,
    pub error: String,
    pub time: String,
}

/// A scan of all versions in a bucket.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Resync {
    /// In ms since 1970.
    pub begun_ms: u64,
    /// 0 while it is running.
    #[serde(default)]
    pub ended_ms: u64,
    /// If it was requested explicitly, all rules apply. Otherwise only rules that replicate
    /// existing objects apply.
    #[serde(default)]
    pub is_asked: bool,
    /// All keys up to this one have been checked.
    #[serde(default)]
    pub after: String,
    /// The number of keys checked.
    #[serde(default)]
    pub keys: u64,
    /// Versions and delete markers that the destination was missing.
    #[serde(default)]
    pub sent: u64,
    /// Why it is currently stalled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    /// The number of abandoned versions.
    #[serde(default)]
    pub failed: u64,
    /// The most recent failures.
    #[serde(default)]
    pub failures: Vec<FailedVersion>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resync: Option<Resync>,
    /// The number of delivery queue gaps for which a resync was started.
    #[serde(default)]
    pub gaps: u64,
    /// Rules whose existing objects have been scanned.
    #[serde(default)]
    pub existing: Vec<String>,
}

impl Report {
    pub fn fail(&mut self, failed: FailedVersion) {
        self.failed += 1;
        self.failures.push(failed);
        let over = self.failures.len().saturating_sub(MOST_LISTED);
        self.failures.drain(..over);
    }

    /// Also retries the abandoned versions.
    pub fn begin_resync(&mut self, now_ms: u64, is_asked: bool) {
        self.failed = 0;
        self.failures.clear();
        self.resync = Some(Resync {
            begun_ms: now_ms,
            is_asked,
            ..Resync::default()
        });
    }

    pub fn running(&self) -> Option<&Resync> {
        self.resync.as_ref().filter(|resync| resync.ended_ms == 0)
    }

    /// An unreadable row yields an empty report.
    pub fn decode(row: &[u8]) -> Report {
        serde_json::from_slice(row).unwrap_or_default()
    }

    /// Returns the updated report.
    pub async fn change(
        kv: &Kv,
        link: &str,
        how: impl Fn(&mut Report) + Send + Sync,
    ) -> Result<Report, KvError> {
        for _ in 0..MAX_TRIES {
            let row = kv.shared_row(TABLE, link.as_bytes()).await?;
            let revision = row.as_ref().map_or(0, |row| row.revision);
            let old = row.map(|row| Report::decode(&row.value));
            let mut new = old.clone().unwrap_or_default();
            how(&mut new);
            if old.as_ref() == Some(&new) {
                return Ok(new);
            }
            let text = serde_json::to_vec(&new).unwrap_or_default();
            let key = Bytes::copy_from_slice(link.as_bytes());
            if kv
                .put_shared_row(TABLE, key, revision, Some(text.into()))
                .await?
            {
                return Ok(new);
            }
        }
        Err(KvError::Unavailable(
            "too many concurrent updates to the replication status".to_owned(),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_failures_are_counted_and_the_last_ones_listed() {
        let mut report = Report::default();
        for number in 0..50 {
            report.fail(FailedVersion {
                key: number.to_string(),
                version: String::new(),
                error: String::new(),
                time: String::new(),
            });
        }
        assert_eq!((report.failed, report.failures.len()), (50, MOST_LISTED));
        assert_eq!(
            report.failures.last().map(|failed| &*failed.key),
            Some("49")
        );
        report.begin_resync(5, true);
        assert_eq!((report.failed, report.failures.len()), (0, 0));
        assert!(report.running().is_some());
        let text = serde_json::to_vec(&report).unwrap_or_default();
        assert_eq!(Report::decode(&text), report);
    }
}
