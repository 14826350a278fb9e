//! Parses a point in time on the command line, in any format that minikv prints.
//!
//! Always true: a time without a zone is UTC, as in the output of every command. The console shows
//! local times, so its format needs a zone.

use minikv_base::env::clock;
use minikv_model::object::{dates, span};

/// Returns milliseconds since 1970.
pub fn parse(text: &str) -> Result<u64, &'static str> {
    parse_at(text.trim(), clock::wall_ms()).ok_or(
        "expected a value such as 1h30m, 7d, 2026-12-24, '2026-12-24 10:00:00' (UTC) or 2026-12-24T10:00:00+01:00",
    )
}

fn parse_at(text: &str, now_ms: u64) -> Option<u64> {
    let ago = duration_ms(text).map(|ago| now_ms.saturating_sub(ago));
    ago.or_else(|| Some(dates::parse_http_date(text)? * 1_000))
        .or_else(|| compact(text))
        .or_else(|| numeric(text))
        .or_else(|| with_month_name(text))
}

/// `1h30m`, `40 s`, `5 min ago`, `3 days`.
fn duration_ms(text: &str) -> Option<u64> {
    let text = text.strip_suffix(" ago").unwrap_or(text);
    span::parse(text)?.as_millis().try_into().ok()
}

/// `20261224T100000Z`. The name of a backup adds a dash, the milliseconds and five more characters.
fn compact(text: &str) -> Option<u64> {
    let (time, ms) = match text.split_once('-') {
        Some((time, rest)) if rest.len() == 8 => (time, rest.get(..3)?.parse::<u64>().ok()?),
        _ => (text, 0),
    };
    Some(dates::parse_amz_date(time)? * 1_000 + ms)
}

/// `2026-12-24`, optionally with a time. The names of log objects have `2026-12-24-10-00-00`.
fn numeric(text: &str) -> Option<u64> {
    let (date, rest) = text.split_at_checked(10)?;
    match rest.strip_prefix('-') {
        Some(time) if time.len() == 8 => on_date(date, &time.replace('-', ":")),
        _ if rest.is_empty() => on_date(date, "00:00"),
        _ => on_date(date, rest.strip_prefix(['T', 't', ' '])?),
    }
}

/// `[24/Dec/2026:10:00:00 +0000]` in access logs, and `Dec 24, 2026, 11:00:00 GMT+1` in the console.
fn with_month_name(text: &str) -> Option<u64> {
    let text = text.trim_matches(['[', ']']);
    let text = text.replace(',', "").replace(" at ", " ");
    let fields: Vec<&str> = text.splitn(4, ['/', ':', ' ']).collect();
    let (day, month, year, time) = match fields[..] {
        [day, month, year, time] if text.contains('/') => (day, month, year, time),
        [month, day, year, time] if time.contains(' ') => (day, month, year, time),
        _ => return None,
    };
    let midnight = dates::parse_http_date(&format!("---, {day:0>2} {month} {year} 00:00:00 GMT"))?;
    on_date(dates::rfc3339(midnight * 1_000).get(..10)?, time)
}

/// `time` has hours and minutes, and optionally seconds, a fraction and a zone.
fn on_date(date: &str, time: &str) -> Option<u64> {
    let zone = time.trim_start_matches(|c: char| c.is_ascii_digit() || c == ':' || c == '.');
    let time = time.strip_suffix(zone)?;
    let seconds = if time.len() == 5 { ":00" } else { "" };
    dates::parse_rfc3339(&format!("{date}T{time}{seconds}{}", offset(zone.trim())?))
}

/// Converts a zone to the form that RFC 3339 requires.
fn offset(zone: &str) -> Option<String> {
    let unnamed = zone.strip_prefix("UTC").or(zone.strip_prefix("GMT"));
    let zone = unnamed.unwrap_or(zone);
    if ["", "Z", "z"].contains(&zone) {
        return Some("Z".to_owned());
    }
    let digits = zone.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(both) => both,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "00"),
    };
    (!hours.is_empty()).then(|| format!("{}{hours:0>2}:{minutes}", &zone[..1]))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2015-10-21T07:28:00Z.
    const SECONDS: u64 = 1_445_412_480;
    const MS: u64 = SECONDS * 1_000;

    #[test]
    fn every_printed_time_is_accepted() {
        let logged = dates::log_date(SECONDS);
        for text in [
            dates::rfc3339(MS),
            minikv_client::output::to_the_second(&dates::rfc3339(MS)),
            dates::http_date(SECONDS),
            dates::amz_date(SECONDS),
            dates::dashed(SECONDS),
            format!("[{logged}]"),
        ] {
            assert_eq!(parse_at(&text, 0), Some(MS), "{text}");
        }
        assert_eq!(parse_at("20151021T072800Z-123abcde", 0), Some(MS + 123));
    }

    #[test]
    fn zones_dates_and_durations_are_accepted() {
        for text in [
            "2015-10-21 07:28",
            "2015-10-21 07:28:00 UTC",
            "2015-10-21T08:28:00+0100",
            "2015-10-21 02:28:00.000 -05",
            "Oct 21, 2015, 12:58:00 GMT+5:30",
            "1h30m",
            "90 min ago",
        ] {
            assert_eq!(parse_at(text, MS + 5_400_000), Some(MS), "{text}");
        }
        assert_eq!(parse_at("1970-01-02", 0), Some(86_400_000));
    }

    #[test]
    fn ambiguous_times_are_rejected() {
        for text in [
            "",
            "5M",
            "1 2h",
            "2015-10-2ü",
            "2015-10-21-05:00",
            "2015-10-21 07:28 PM",
            "2015-10-21 07:28:00 CST",
            "2015-10-21T07:28:00+",
            "2015-10-21T07:28:00+100",
            "Oct 21, 2015, 07:28:00",
        ] {
            assert_eq!(parse_at(text, MS), None, "{text}");
        }
    }
}
