//! The store's record of its backups, and the rule for when one is overdue. Pure.
//!
//! The server never sees a destination, so `minikv backup` reports what happened there.
//!
//! Always true:
//! * the record has a bounded size, and holds no credentials or error messages;
//! * its times come from the server's clock;
//! * it describes one store. A restored store has a new ID, and so starts with an empty record.
//!
//! Elsewhere: storing and serving it (`backup_history`).

use std::time::Duration;

use minikv_model::object::span;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const MAX_DESTINATIONS: usize = 16;
const MAX_TEXT_BYTES: usize = 1024;
const DAY_MS: u64 = 86_400_000;
/// The age limit in a store without schedules. A weekly script stays within it.
const UNSCHEDULED_LIMIT_MS: u64 = 8 * DAY_MS;
/// A time that is further in the future came from a wrong clock.
pub const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// `None` if the time is in the future, so that the age is unknown.
pub fn age_ms(time_ms: u64, now_ms: u64) -> Option<u64> {
    (time_ms.saturating_sub(now_ms) <= CLOCK_TOLERANCE_MS).then(|| now_ms.saturating_sub(time_ms))
}

pub fn encryption_text(is_encrypted: bool) -> &'static str {
    if is_encrypted {
        "encrypted"
    } else {
        "not encrypted"
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BackupReport {
    /// A path or a URL, without credentials.
    pub destination: String,
    /// If set, a store with another cluster ID rejects the report.
    pub store: Option<String>,
    pub event: BackupEvent,
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum BackupEvent {
    /// A scheduled run has begun.
    Scheduled {
        every_seconds: u64,
    },
    /// A scheduled run has failed.
    Failed,
    /// A backup has copied every object.
    Finished {
        name: String,
        duration_ms: u64,
        bytes: u64,
        encrypted: Option<bool>,
        /// Tells apart disks that are mounted at one path.
        series: Option<String>,
    },
    Verified {
        name: String,
        intact: bool,
    },
    /// The destination is no longer used.
    Forgotten,
}

impl BackupReport {
    pub(super) fn is_valid(&self) -> bool {
        let is_text = |text: &str| {
            (1..=MAX_TEXT_BYTES).contains(&text.len()) && !text.contains(char::is_control)
        };
        is_text(&self.destination)
            && match &self.event {
                BackupEvent::Finished { name, series, .. } => {
                    is_text(name) && series.as_deref().is_none_or(is_text)
                }
                BackupEvent::Verified { name, .. } => is_text(name),
                BackupEvent::Scheduled { every_seconds } => *every_seconds > 0,
                BackupEvent::Failed | BackupEvent::Forgotten => true,
            }
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordedBackup {
    pub name: String,
    pub finished_ms: u64,
    pub duration_ms: u64,
    pub bytes: u64,
    /// Null if release 0.6 or earlier took or recorded the backup.
    pub encrypted: Option<bool>,
    /// Tells apart disks that are mounted at one path.
    pub series: Option<String>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct RecordedVerification {
    /// The backup that was read.
    pub name: String,
    pub finished_ms: u64,
    pub intact: bool,
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct DestinationRecord {
    pub destination: String,
    /// When it was first reported.
    pub since_ms: u64,
    /// Null if it has no schedule.
    pub every_seconds: Option<u64>,
    /// Whether a scheduled run has failed since the last backup.
    pub failed: bool,
    pub backup: Option<RecordedBackup>,
    pub verification: Option<RecordedVerification>,
}

impl DestinationRecord {
    pub fn apply(&mut self, event: BackupEvent, now_ms: u64) {
        match event {
            BackupEvent::Scheduled { every_seconds } => self.every_seconds = Some(every_seconds),
            BackupEvent::Failed => self.failed = true,
            BackupEvent::Finished {
                name,
                duration_ms,
                bytes,
                encrypted,
                series,
            } => {
                self.failed = false;
                self.backup = Some(RecordedBackup {
                    name,
                    finished_ms: now_ms,
                    duration_ms,
                    bytes,
                    encrypted,
                    series,
                });
            }
            BackupEvent::Verified { name, intact } => {
                // The result for an old backup must not hide that for a newer one. A name may have a
                // wrong date, so only the last backup can clear its own damage.
                let is_last = |name: &str| self.backup.iter().any(|last| last.name == name);
                let replaces = |known: &RecordedVerification| {
                    known.name <= name && (known.intact || !is_last(&known.name))
                };
                if is_last(&name) || self.verification.as_ref().is_none_or(replaces) {
                    self.verification = Some(RecordedVerification {
                        name,
                        finished_ms: now_ms,
                        intact,
                    });
                }
            }
            BackupEvent::Forgotten => {}
        }
    }

    pub fn is_damaged(&self) -> bool {
        self.verification.as_ref().is_some_and(|last| !last.intact)
    }

    fn finished_ms(&self) -> Option<u64> {
        self.backup.as_ref().map(|backup| backup.finished_ms)
    }

    /// A schedule may miss one run, and a backup may take longer than the interval.
    fn is_overdue(&self, now_ms: u64) -> bool {
        let duration_ms = self.backup.as_ref().map_or(0, |last| last.duration_ms);
        let limit_ms = self.every_seconds.map_or(UNSCHEDULED_LIMIT_MS, |seconds| {
            seconds.saturating_mul(2 * 1000).saturating_add(duration_ms)
        });
        // A time in the future, from a wrong clock, must not silence the alert until then.
        age_ms(self.finished_ms().unwrap_or(self.since_ms), now_ms).is_none_or(|age| age > limit_ms)
    }

    pub fn text(&self, now_ms: u64) -> String {
        let ago = |ms: u64| match age_ms(ms, now_ms).map(|age| age / 1000) {
            None => "at an unknown time (a clock was wrong)".to_owned(),
            Some(seconds @ 0..=1) => format!("{seconds}s ago"),
            Some(seconds) => format!("{} ago", span::text(Duration::from_secs(seconds))),
        };
        let verified = match &self.verification {
            Some(last) if last.intact => format!("verified {}", ago(last.finished_ms)),
            Some(last) => format!("damage found {}", ago(last.finished_ms)),
            None => "never verified".to_owned(),
        };
        let when = self.finished_ms().map_or("none yet".to_owned(), ago);
        let mut text = format!("{when} to {}, {verified}", self.destination);
        if let Some(is_encrypted) = self.is_encrypted() {
            text = format!("{text}, {}", encryption_text(is_encrypted));
        }
        text
    }

    fn is_encrypted(&self) -> Option<bool> {
        self.backup.as_ref()?.encrypted
    }

    /// Release 0.6 encrypts without reporting it. That matters only for a bucket, because an
    /// encrypted directory stops older releases by itself.
    pub(super) fn may_be_encrypted(&self) -> bool {
        self.is_encrypted()
            .unwrap_or_else(|| self.destination.contains("://"))
    }
}

/// The stored row.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct BackupRecord {
    pub store: String,
    /// The most recently reported one is last.
    destinations: Vec<DestinationRecord>,
}

impl BackupRecord {
    pub(crate) fn for_store(mut self, store: String) -> BackupRecord {
        if self.store != store {
            self.destinations.clear();
        }
        BackupRecord { store, ..self }
    }

    pub fn apply(&mut self, report: BackupReport, now_ms: u64) {
        let all = &mut self.destinations;
        let known = all
            .extract_if(.., |known| known.destination == report.destination)
            .next();
        if matches!(report.event, BackupEvent::Forgotten) {
            return;
        }
        let mut record = known.unwrap_or(DestinationRecord {
            destination: report.destination,
            since_ms: now_ms,
            ..DestinationRecord::default()
        });
        if matches!(report.event, BackupEvent::Finished { .. }) {
            // A backup that was recorded while the clock was ahead must not stay the newest.
            for earlier in all.iter_mut().filter_map(|one| one.backup.as_mut()) {
                earlier.finished_ms = earlier.finished_ms.min(now_ms.saturating_sub(1));
            }
        }
        record.apply(report.event, now_ms);
        if all.len() >= MAX_DESTINATIONS {
            // A script that uses a new directory each day must not displace a schedule.
            let unscheduled = all.iter().position(|known| known.every_seconds.is_none());
            all.remove(unscheduled.unwrap_or(0));
        }
        all.push(record);
    }

    /// Every schedule can be overdue. In a store without one, only the newest backup can.
    pub fn status(&self, now_ms: u64) -> BackupStatus {
        let all = &self.destinations;
        let has_schedule = all.iter().any(|one| one.every_seconds.is_some());
        let backups = all.iter().filter_map(|one| one.backup.as_ref());
        let last_backup = backups.max_by_key(|one| one.finished_ms).cloned();
        let verifications = all.iter().filter_map(|one| one.verification.as_ref());
        let status = |record: &DestinationRecord| {
            let is_newest = record.backup.is_some() && record.backup == last_backup;
            let is_watched = record.every_seconds.is_some() || (is_newest && !has_schedule);
            DestinationStatus {
                overdue: is_watched && record.is_overdue(now_ms),
                record: record.clone(),
            }
        };
        let destinations: Vec<_> = all.iter().map(status).collect();
        BackupStatus {
            now_ms,
            last_backup,
            last_verification: verifications.max_by_key(|one| one.finished_ms).cloned(),
            overdue: destinations.iter().any(|one| one.overdue),
            damaged: all.iter().any(DestinationRecord::is_damaged),
            destinations,
        }
    }
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DestinationStatus {
    #[serde(flatten)]
    pub record: DestinationRecord,
    pub overdue: bool,
}

impl DestinationStatus {
    pub fn problem(&self) -> Option<&'static str> {
        let damaged = self.record.is_damaged().then_some("damaged");
        damaged
            .or(self.overdue.then_some("overdue"))
            .or(self.record.failed.then_some("last run failed"))
    }
}

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct BackupStatus {
    /// The server's time. All times are in ms since 1970.
    pub now_ms: u64,
    /// The newest complete backup.
    pub last_backup: Option<RecordedBackup>,
    pub last_verification: Option<RecordedVerification>,
    /// Whether any destination is overdue.
    pub overdue: bool,
    /// Whether the last verification of any destination found damage.
    pub damaged: bool,
    pub destinations: Vec<DestinationStatus>,
}

impl BackupStatus {
    /// The newest backup and all problems, on one line.
    pub fn text(&self) -> String {
        let records = self.destinations.iter().map(|one| &one.record);
        let newest = records.max_by_key(|record| record.finished_ms());
        let mut text = newest.map_or("none recorded".to_owned(), |record| {
            record.text(self.now_ms)
        });
        text.extend(
            self.destinations.iter().filter_map(|one| {
                Some(format!("; {}: {}", one.problem()?, one.record.destination))
            }),
        );
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAILY: BackupEvent = BackupEvent::Scheduled {
        every_seconds: 86_400,
    };

    fn finished(days: u64) -> BackupEvent {
        BackupEvent::Finished {
            name: "2".into(),
            duration_ms: days * DAY_MS,
            bytes: 7,
            encrypted: Some(false),
            series: None,
        }
    }

    fn report(record: &mut BackupRecord, day: u64, destination: &str, event: BackupEvent) {
        let destination = destination.to_owned();
        record.apply(
            BackupReport {
                destination,
                store: None,
                event,
            },
            day * DAY_MS,
        );
    }

    fn first_overdue_day(record: &BackupRecord, from: u64) -> Option<u64> {
        (from..999).find(|day| record.status(day * DAY_MS).overdue)
    }

    #[test]
    fn schedule_is_overdue_after_two_intervals_whatever_other_destinations_do() {
        let mut record = BackupRecord::default();
        report(&mut record, 10, "/a", DAILY);
        report(&mut record, 12, "/a", DAILY);
        report(&mut record, 12, "/b", finished(0));
        assert_eq!(first_overdue_day(&record, 12), Some(13));
        report(&mut record, 30, "/a", finished(3));
        assert_eq!(first_overdue_day(&record, 30), Some(36));
        assert_eq!(
            first_overdue_day(&record, 1),
            Some(1),
            "the clock was wrong"
        );
    }

    #[test]
    fn without_a_schedule_only_the_newest_backup_can_be_overdue() {
        let mut record = BackupRecord::default();
        assert_eq!(first_overdue_day(&record, 0), None);
        report(&mut record, 1, "/a", finished(0));
        report(&mut record, 20, "/b", finished(0));
        report(&mut record, 20, "/c", DAILY);
        report(&mut record, 20, "/c", BackupEvent::Forgotten);
        assert_eq!(first_overdue_day(&record, 20), Some(29));
    }

    #[test]
    fn record_is_bounded_and_keeps_its_schedules() {
        let mut record = BackupRecord::default();
        report(&mut record, 0, "/a", DAILY);
        (0..99).for_each(|day| report(&mut record, day, &format!("/{day}"), finished(0)));
        assert_eq!(record.destinations.len(), MAX_DESTINATIONS);
        assert_eq!(
            record.status(100 * DAY_MS).text(),
            "2d ago to /98, never verified, not encrypted; overdue: /a"
        );
    }

    #[test]
    fn intact_old_backup_does_not_hide_damage_in_a_newer_one() {
        let mut record = BackupRecord::default();
        for (name, intact, damaged) in [("2", false, true), ("1", true, true), ("3", true, false)] {
            let name = name.to_owned();
            report(&mut record, 0, "/a", BackupEvent::Verified { name, intact });
            assert_eq!(record.status(0).damaged, damaged);
        }
    }

    #[test]
    fn intact_backup_with_a_later_date_does_not_hide_damage_in_the_last_one() {
        let mut record = BackupRecord::default();
        report(&mut record, 0, "/a", finished(0));
        for (name, intact) in [("2", false), ("9", true)] {
            let name = name.to_owned();
            report(&mut record, 0, "/a", BackupEvent::Verified { name, intact });
        }
        assert!(record.status(0).damaged);
    }

    #[test]
    fn backup_recorded_with_a_clock_that_was_ahead_is_neither_fresh_nor_the_newest() {
        let mut record = BackupRecord::default();
        report(&mut record, 12, "/a", finished(0));
        let status = record.status(10 * DAY_MS);
        assert!(status.overdue && status.text().starts_with("at an unknown time"));
        report(&mut record, 10, "/b", finished(0));
        assert!(
            record
                .status(13 * DAY_MS)
                .text()
                .starts_with("3d ago to /b")
        );
    }

    #[test]
    fn stored_record_stays_readable_but_only_by_its_store() {
        let row = include_str!("golden/backup_record.json");
        let record: BackupRecord = serde_json::from_str(row).unwrap();
        let record = record.for_store("0f".into());
        assert_eq!(record.status(9000).text(), "7s ago to /a, verified 6s ago");
        let newer = include_str!("golden/backup_record_encrypted.json");
        let newer: BackupRecord = serde_json::from_str(newer).unwrap();
        assert!(newer.status(9000).text().ends_with("6s ago, encrypted"));
        assert_eq!(
            record.for_store("1f".into()).status(0),
            BackupStatus::default()
        );
    }
}
