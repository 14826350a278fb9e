//! Days and months in UTC.

use std::fmt;
use std::str::FromStr;

use minikv_model::object::dates;

/// Days since 1970.
pub(super) type Day = u64;

pub(super) const DAY_SECONDS: u64 = 86_400;

/// `2027-01-31`.
pub(super) fn format_day(day: Day) -> String {
    let (year, month, day) = dates::civil_date(day * DAY_SECONDS);
    format!("{year}-{month:02}-{day:02}")
}

pub(super) fn parse_day(text: &str) -> Option<Day> {
    dates::parse_rfc3339(&format!("{text}T00:00:00Z")).map(|ms| ms / 1_000 / DAY_SECONDS)
}

/// A calendar month, written as `2027-01`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Month {
    pub(super) first_day: Day,
}

#[derive(Debug, thiserror::Error)]
#[error("a month must have the form 2027-01")]
pub struct InvalidMonth;

impl Month {
    pub(super) fn containing(day: Day) -> Month {
        let (_, _, of_month) = dates::civil_date(day * DAY_SECONDS);
        Month {
            first_day: day + 1 - u64::from(of_month),
        }
    }

    /// The first day of the next month.
    pub(super) fn end(self) -> Day {
        Month::containing(self.first_day + 31).first_day
    }

    pub(super) fn minus(self, months: usize) -> Month {
        (0..months).fold(self, |month, _| {
            Month::containing(month.first_day.saturating_sub(1))
        })
    }
}

impl FromStr for Month {
    type Err = InvalidMonth;

    fn from_str(text: &str) -> Result<Month, InvalidMonth> {
        let first_day = parse_day(&format!("{text}-01")).ok_or(InvalidMonth)?;
        Ok(Month { first_day })
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_day(self.first_day)[.."2027-01".len()])
    }
}
