//! Human-readable durations: `250ms`, `30s`, `30min`, `12h`, `3 days`, `2w`, `1y`, `1h30m`.

use std::time::Duration;

const DAY_MS: u64 = 86_400_000;

/// Milliseconds per unit. Durations are formatted only in these units, which every release parses.
const UNITS: [(&str, u64); 6] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", DAY_MS),
    ("w", 7 * DAY_MS),
];

fn ms_per_unit(name: &str) -> Option<u64> {
    let short = match name {
        "sec" | "secs" | "second" | "seconds" => "s",
        "min" | "mins" | "minute" | "minutes" => "m",
        "hr" | "hrs" | "hour" | "hours" => "h",
        "day" | "days" => "d",
        "week" | "weeks" => "w",
        "y" | "year" | "years" => return Some(365 * DAY_MS),
        short => short,
    };
    let (_, ms) = UNITS.iter().find(|(unit, _)| *unit == short)?;
    Some(*ms)
}

/// Returns `None` unless the text consists of whole numbers with units, from larger to smaller.
pub fn parse(text: &str) -> Option<Duration> {
    let (mut rest, mut total, mut previous) = (text, 0_u64, u64::MAX);
    loop {
        let (number, tail) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit())?);
        rest = tail.trim_start_matches(|c: char| !c.is_ascii_digit());
        let name = tail.strip_suffix(rest)?.trim_matches(' ');
        let ms = ms_per_unit(name).filter(|ms| *ms < previous)?;
        total = total.checked_add(number.parse::<u64>().ok()?.checked_mul(ms)?)?;
        if rest.is_empty() {
            return Some(Duration::from_millis(total));
        }
        previous = ms;
    }
}

/// Like [`parse`], but a number without a unit means seconds.
pub fn parse_or_seconds(text: &str) -> Option<Duration> {
    let seconds = text.parse().ok().map(Duration::from_secs);
    seconds.or_else(|| parse(text))
}

/// Formats the duration, rounded down, in the largest unit that gives a value of at least two.
pub fn text(span: Duration) -> String {
    let ms = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let mut units = UNITS.iter().rev();
    let (unit, of) = units.find(|(_, of)| ms / of >= 2).unwrap_or(&UNITS[0]);
    format!("{}{unit}", ms / of)
}

/// Formats the duration in the largest unit that divides it, so that `parse` returns it unchanged.
pub fn exact_text(span: Duration) -> String {
    let ms = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
    let mut units = UNITS.iter().rev();
    let (unit, of) = units
        .find(|(_, of)| ms.is_multiple_of(*of))
        .unwrap_or(&UNITS[0]);
    format!("{}{unit}", ms / of)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_formatted_with_few_digits() {
        for (seconds, said) in [
            (0, "0ms"),
            (1, "1000ms"),
            (90, "90s"),
            (7_199, "119m"),
            (7_200, "2h"),
            (40 * 86_400, "5w"),
        ] {
            assert_eq!(text(Duration::from_secs(seconds)), said);
        }
    }

    #[test]
    fn duration_is_parsed_from_a_number_and_a_unit() {
        for (text, ms) in [
            ("250ms", 250),
            ("30s", 30_000),
            ("5m", 300_000),
            ("12h", 43_200_000),
            ("7d", 604_800_000),
            ("1w", 604_800_000),
            ("0m", 0),
            ("1h30m", 5_400_000),
            ("1m5ms", 60_005),
            ("30min", 1_800_000),
            ("1 hour 30 mins", 5_400_000),
            ("1y", 31_536_000_000),
        ] {
            assert_eq!(parse(text), Some(Duration::from_millis(ms)), "{text}");
        }
        for text in [
            "",
            "30",
            "-1s",
            "+1s",
            "1.5h",
            "1h30",
            "1m2d",
            "1h1h",
            "s",
            "1m1min",
            "1M",
            "1 2h",
            "ü",
            "99999999999999999d",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
