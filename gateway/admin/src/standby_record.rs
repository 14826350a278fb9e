//! The store's record of its standbys: a counter for each, and the age of its copy. Pure.
//!
//! A follower advances its counter in every round, and remembers the result. If the store has a lower
//! value, it was started from an old data directory.
//!
//! Always true:
//! * the record has a bounded size, and only a forgotten standby can lose its counter;
//! * its times come from the server's clock;
//! * it describes one store. A promoted or restored store starts with an empty record.
//!
//! Elsewhere: storing and serving it (`standbys`).

use std::time::Duration;

use minikv_model::object::span;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const MAX_STANDBYS: usize = 64;
pub const MAX_LAG_SECONDS: u64 = 600;
pub const NAME_RULE: &str = "a standby's name has 1 to 64 letters, digits, dots, hyphens or underscores, and starts with a letter or digit";

/// A valid name needs no escaping in a URL, a shell or a metric's label.
pub fn is_valid_name(name: &str) -> bool {
    name.len() <= 64
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name
            .chars()
            .all(|one| one.is_ascii_alphanumeric() || "._-".contains(one))
}

pub fn age_text(seconds: u64) -> String {
    match seconds {
        0..=1 => format!("{seconds}s"),
        _ => span::text(Duration::from_secs(seconds)),
    }
}

#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StandbyReport {
    /// Identifies the standby's directory.
    pub id: String,
    pub name: String,
    /// If set, a store with another cluster ID rejects the report.
    pub store: Option<String>,
    /// The last counter that the standby has saved, or 0.
    pub counter: u64,
    /// Whether to increment the counter.
    pub advance: bool,
    /// Null until the first copy is complete.
    pub copy_age_ms: Option<u64>,
    /// Pieces of object data that the copy lacks.
    pub missing_items: u64,
    /// The newest cluster version that the standby reads. A lower one postpones an automatic upgrade.
    #[serde(default)]
    pub supported_version: u32,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StandbyCounter {
    pub counter: u64,
}

#[derive(PartialEq, Debug)]
pub(super) enum RecordError {
    InvalidName,
    OtherStore,
    RolledBack,
    TooMany,
    NotFound,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct StandbyLag {
    pub name: String,
    /// The age of its copy or, without one, the time since it began to follow.
    pub lag_seconds: u64,
    pub has_copy: bool,
    /// Whether the lag exceeds ten minutes.
    pub lagging: bool,
    /// Pieces of object data that the copy lacks.
    pub missing_items: u64,
    pub text: String,
}

impl StandbyLag {
    /// What to do, if there is a problem.
    pub fn fix(&self) -> Option<String> {
        if self.lagging {
            Some(format!(
                "run `minikv status --data-dir DIR` on the standby or, if it is retired or replaced, `minikv restore --forget {}` here",
                self.name
            ))
        } else {
            (self.missing_items > 0).then(|| {
                "`minikv status --data-dir DIR` on the standby names the objects; check them here with `minikv verify --deep`"
                    .to_owned()
            })
        }
    }
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct StandbyList {
    pub standbys: Vec<StandbyLag>,
}

#[derive(Serialize, Deserialize)]
struct RecordedStandby {
    id: String,
    name: String,
    counter: u64,
    since_ms: u64,
    copy_ms: Option<u64>,
    missing_items: u64,
    forgotten: bool,
}

impl RecordedStandby {
    fn lag(&self, now_ms: u64) -> StandbyLag {
        // A time in the future, from a wrong clock, must not silence the alert until then.
        let lag_seconds = now_ms.abs_diff(self.copy_ms.unwrap_or(self.since_ms)) / 1000;
        let (name, age) = (self.name.clone(), age_text(lag_seconds));
        let text = match (self.copy_ms, self.missing_items) {
            (None, _) => format!("{name} has no complete copy after {age}"),
            (_, 0) => format!("{name} is {age} behind"),
            _ => format!("{name} is {age} behind, and lacks the data of some objects"),
        };
        StandbyLag {
            name,
            lag_seconds,
            has_copy: self.copy_ms.is_some(),
            lagging: lag_seconds > MAX_LAG_SECONDS,
            missing_items: self.missing_items,
            text,
        }
    }
}

/// The stored row.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct StandbyRecord {
    store: String,
    /// The one that reported most recently is last.
    standbys: Vec<RecordedStandby>,
}

impl StandbyRecord {
    pub(crate) fn for_store(mut self, store: String) -> StandbyRecord {
        if self.store != store {
            self.standbys.clear();
        }
        StandbyRecord { store, ..self }
    }

    /// Returns the standby's counter.
    pub fn apply(&mut self, report: &StandbyReport, now_ms: u64) -> Result<u64, RecordError> {
        if !is_valid_name(&report.id) || !is_valid_name(&report.name) {
            return Err(RecordError::InvalidName);
        }
        if report.store.as_ref().is_some_and(|id| *id != self.store) {
            return Err(RecordError::OtherStore);
        }
        let all = &mut self.standbys;
        let known = all.iter().position(|one| one.id == report.id);
        let (counter, since_ms) =
            known.map_or((0, now_ms), |at| (all[at].counter, all[at].since_ms));
        if counter < report.counter {
            return Err(RecordError::RolledBack);
        }
        if known.is_some() || all.len() >= MAX_STANDBYS {
            let replaced = known.or(all.iter().position(|one| one.forgotten));
            all.remove(replaced.ok_or(RecordError::TooMany)?);
        }
        let counter = counter + u64::from(report.advance);
        all.push(RecordedStandby {
            id: report.id.clone(),
            name: report.name.clone(),
            counter,
            since_ms,
            copy_ms: report.copy_age_ms.map(|age| now_ms.saturating_sub(age)),
            missing_items: report.missing_items,
            forgotten: false,
        });
        Ok(counter)
    }

    /// Hides the standby until its next report. If several have this name, because a directory was
    /// replaced, it hides the one that has been silent longest.
    pub fn forget(&mut self, name: &str) -> Result<(), RecordError> {
        let found = self
            .standbys
            .iter_mut()
            .find(|one| one.name == name && !one.forgotten);
        found.ok_or(RecordError::NotFound)?.forgotten = true;
        Ok(())
    }

    /// In name order.
    pub fn lags(&self, now_ms: u64) -> Vec<StandbyLag> {
        let monitored = self.standbys.iter().filter(|one| !one.forgotten);
        let mut lags: Vec<_> = monitored.map(|one| one.lag(now_ms)).collect();
        lags.sort_by(|a, b| a.name.cmp(&b.name));
        lags
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> StandbyRecord {
        serde_json::from_str(include_str!("golden/standby_record.json")).unwrap()
    }

    fn round(id: usize, counter: u64) -> StandbyReport {
        StandbyReport {
            id: id.to_string(),
            name: "west".into(),
            store: Some("0f".into()),
            counter,
            advance: true,
            copy_age_ms: None,
            missing_items: 0,
            supported_version: 0,
        }
    }

    #[test]
    fn retries_never_let_an_old_counter_catch_up() {
        let mut record = stored();
        for _ in 0..3 {
            assert_eq!(record.apply(&round(7, 4), 0), Err(RecordError::RolledBack));
        }
        assert_eq!(record.apply(&round(8, 1), 0), Err(RecordError::RolledBack));
        assert_eq!(record.apply(&round(7, 3), 0), Ok(4));
        assert_eq!(record.apply(&round(7, 3), 0), Ok(5), "a response was lost");
    }

    #[test]
    fn silent_standby_lags_until_it_is_forgotten_even_if_another_has_its_name() {
        let mut record = stored();
        assert_eq!(record.lags(9000)[0].text, "west is 7s behind");
        assert_eq!(record.lags(602_000)[0].fix(), None);
        record.apply(&round(8, 0), 603_000).unwrap();
        assert!(
            record.lags(603_000)[0]
                .fix()
                .unwrap()
                .contains("--forget west")
        );
        record.forget("west").unwrap();
        assert_eq!(
            record.lags(603_000)[0].text,
            "west has no complete copy after 0s"
        );
        assert!(record.lags(0)[0].lagging, "the clock was wrong");
    }

    #[test]
    fn only_a_forgotten_standby_is_displaced() {
        let mut record = stored();
        for id in 0..MAX_STANDBYS {
            record.apply(&round(id, 0), 0).unwrap();
        }
        assert_eq!(record.apply(&round(99, 0), 0), Err(RecordError::TooMany));
        record.forget("west").unwrap();
        assert_eq!(record.apply(&round(99, 0), 0), Ok(1));
        assert_eq!(record.standbys.len(), MAX_STANDBYS);
    }

    #[test]
    fn record_belongs_to_one_store() {
        let mut record = stored().for_store("1f".into());
        assert_eq!(record.apply(&round(7, 0), 0), Err(RecordError::OtherStore));
        assert!(record.lags(0).is_empty());
    }
}
