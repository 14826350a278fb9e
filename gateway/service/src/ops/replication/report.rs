//! A link's persistent state apart from its queue position. It is a row in group 0, so any node can
//! resume the link and report on it.

use bytes::Bytes;
use minikv_cluster::kv::{Kv, KvError, SharedTable};
use minikv_model::object::etag::hex;
use minikv_model::object::json;
use minikv_model::object::replication::BucketReplicationRule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::skipped::{SkipReason, Skipped};

pub const TABLE: SharedTable = SharedTable::Replications;
const MAX_TRIES: usize = 16;
/// Failures are listed until their JSON exceeds this size. Later ones are only counted.
const LIST_BYTES: usize = 32 << 10;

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
    /// If it was requested explicitly, it also sends versions that are older than their rule.
    #[serde(default)]
    pub is_asked: bool,
    /// Whether it is the scan of a new destination, which is not asked about versions that no rule sends.
    #[serde(default)]
    pub is_initial: bool,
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
    /// The number of abandoned versions that are neither repaired nor dismissed.
    #[serde(default)]
    pub failed: u64,
    /// As many of them as fit, oldest first.
    #[serde(default)]
    pub failures: Vec<FailedVersion>,
    /// How many unlisted failures the running resync may meet again without counting them twice.
    #[serde(default)]
    pub recounted: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resync: Option<Resync>,
    /// The number of delivery queue gaps for which a resync was started.
    #[serde(default)]
    pub gaps: u64,
    /// Rules whose existing objects have been scanned.
    #[serde(default)]
    pub existing: Vec<String>,
    /// A hash of what each enabled rule selects, as of the last scan. `None` until release 0.7 has run the link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selections: Option<Vec<u64>>,
    #[serde(default, skip_serializing_if = "Skipped::is_empty")]
    pub skipped: Skipped,
}

/// Changes whenever the rule may select more than before, or its site is replaced.
fn selection(rule: &BucketReplicationRule, all: &[BucketReplicationRule], endpoint: &str) -> u64 {
    let withholds_markers = |other: &&BucketReplicationRule| {
        rule.has_markers && other.is_enabled && !other.has_markers && other.priority > rule.priority
    };
    let exceptions = Vec::from_iter(
        all.iter()
            .filter(withholds_markers)
            .map(|it| it.key_prefix()),
    );
    let filter = (rule.key_prefix(), &rule.tags, rule.has_markers, exceptions);
    xxh3_64(json::encode(&(endpoint, &rule.id, rule.since_ms, filter)).as_bytes())
}

impl Report {
    /// Begins a resync if the rules select versions that the queue has not seen, or if the queue has
    /// had more `gaps`.
    pub fn plan_resync(
        &mut self,
        rules: &[BucketReplicationRule],
        endpoint: &str,
        gaps: u64,
        now_ms: u64,
    ) {
        let enabled = || rules.iter().filter(|rule| rule.is_enabled);
        let existing = enabled().filter(|rule| rule.has_existing == Some(true));
        let existing = existing.map(|rule| format!("{} {}", rule.id, hex(&rule.since.to_bytes())));
        let existing = Vec::from_iter(existing);
        let selections = Vec::from_iter(enabled().map(|rule| selection(rule, rules, endpoint)));
        let selects_more = match &self.selections {
            Some(known) => selections.iter().any(|one| !known.contains(one)),
            // An upgrade alone does not start a scan, whose requests can be costly.
            None => enabled().any(|rule| rule.since_ms > 0),
        };
        if gaps > self.gaps {
            self.begin_resync(now_ms, true);
            let may_have_missed = rules.iter().any(|rule| rule.has_deletes);
            self.skipped
                .add(SkipReason::Removal, "", may_have_missed.into());
        } else if selects_more || existing.iter().any(|rule| !self.existing.contains(rule)) {
            let is_initial = self.resync.is_none() && self.selections.is_none();
            self.restart_resync(now_ms);
            self.resync
                .iter_mut()
                .for_each(|it| it.is_initial = is_initial);
        }
        self.gaps = self.gaps.max(gaps);
        (self.existing, self.selections) = (existing, Some(selections));
    }

    /// Begins a resync that was not requested. If a requested one is running, it must still send everything.
    pub fn restart_resync(&mut self, now_ms: u64) {
        self.begin_resync(
            now_ms,
            self.running().is_some_and(|running| running.is_asked),
        );
    }

    pub fn fail(&mut self, failed: FailedVersion, is_of_resync: bool) {
        let is_same =
            |known: &&mut FailedVersion| known.key == failed.key && known.version == failed.version;
        if let Some(known) = self.failures.iter_mut().find(is_same) {
            *known = failed;
        } else if serde_json::to_vec(&self.failures).is_ok_and(|text| text.len() < LIST_BYTES) {
            self.failed += 1;
            self.failures.push(failed);
        } else if is_of_resync && self.recounted > 0 {
            self.recounted -= 1;
        } else {
            self.failed += 1;
        }
    }

    pub fn repair(&mut self, key: &str, version: &str) {
        self.remove(|failed| failed.key == key && failed.version == version);
    }

    /// Removes the listed failures of a key, or all failures and skipped versions. Returns how many.
    pub fn dismiss(&mut self, key: Option<&str>) -> u64 {
        if let Some(key) = key {
            return self.remove(|failed| failed.key == key);
        }
        self.failures.clear();
        self.recounted = 0;
        std::mem::take(&mut self.failed) + std::mem::take(&mut self.skipped).total()
    }

    fn remove(&mut self, is_meant: impl Fn(&FailedVersion) -> bool) -> u64 {
        let removed = self
            .failures
            .extract_if(.., |failed| is_meant(failed))
            .count() as u64;
        self.failed = self.failed.saturating_sub(removed);
        removed
    }

    /// Also retries the abandoned versions, which stay listed until that succeeds.
    pub(crate) fn begin_resync(&mut self, now_ms: u64, is_asked: bool) {
        self.recounted = self.failed.saturating_sub(self.failures.len() as u64);
        self.skipped.reset();
        let earlier = self.resync.as_ref().map_or(0, |earlier| earlier.begun_ms);
        self.resync = Some(Resync {
            // The time identifies the resync.
            begun_ms: now_ms.max(earlier + 1),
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
            let text = json::encode(&new);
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
    fn failures_stay_until_repaired_or_dismissed_in_bounded_space() {
        let mut report = Report::default();
        for round in 1..=3 {
            for number in 0..50 {
                report.fail(
                    FailedVersion {
                        key: number.to_string(),
                        version: "v".to_owned(),
                        error: "x".repeat(1_000),
                        time: String::new(),
                    },
                    round > 1,
                );
            }
            report.begin_resync(round, true);
            assert_eq!((report.failed, &*report.failures[0].key), (50, "0"));
        }
        let text = json::encode(&report);
        assert!(text.len() < LIST_BYTES + 2_000);
        assert_eq!(Report::decode(text.as_bytes()), report);
        report.repair("0", "v");
        report.repair("1", "another");
        assert_eq!(report.dismiss(Some("1")), 1);
        assert_eq!(report.dismiss(None), 48);
        assert_eq!((report.failed, report.failures.len()), (0, 0));
    }
}
