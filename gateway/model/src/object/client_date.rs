//! Dates as clients write them, which is often not in the format that the header calls for.
//!
//! Always true: a text that could mean several times, such as one without a zone or with `CST`,
//! is not a date. The exception is C's `asctime` format, which HTTP defines as UTC.
//!
//! Elsewhere: the exact formats, and writing dates (`dates`).

use time::{Date, Month};

use super::dates::{self, LAST};

/// Milliseconds since 1970. Earlier times are 0, because SDKs write an unset date as the year 1.
pub fn parse_ms(text: &str) -> Option<u64> {
    if let Some(seconds) = dates::parse_amz_date(text).or_else(|| dates::parse_http_date(text)) {
        return Some(seconds * 1_000);
    }
    // Old browsers append `; length=5`, and JavaScript appends `(Name of the Zone)`.
    let has_zone = text.contains(" GMT");
    let text = text.split(|c| c == ';' || (c == '(' && has_zone)).next()?;
    let text = text.trim().trim_matches('"').to_ascii_uppercase();
    let ms = numeric(&text).or_else(|| with_month_name(&text))?;
    Some(ms.max(0).unsigned_abs()).filter(|ms| ms / 1_000 <= LAST)
}

pub fn parse_seconds(text: &str) -> Option<u64> {
    parse_ms(text).map(|ms| ms / 1_000)
}

/// `2023-05-04T10:00:00.5+02:00`.
fn numeric(text: &str) -> Option<i64> {
    let (date, rest) = text.split_once(['T', ' '])?;
    let [year, month, day] = date.split('-').collect::<Vec<_>>()[..] else {
        return None;
    };
    let (time, zone) = rest.split_at(rest.find(['Z', '+', '-', ' '])?);
    let month = Month::try_from(u8::try_from(number(month, 2)?).ok()?).ok()?;
    let year = Some(year).filter(|year| year.len() == 4)?;
    instant(year, month, day, time, zone.trim())
}

/// `THU, 4 MAY 2023 10:00:00 +0000`, and the orders that C, Java and JavaScript use.
fn with_month_name(text: &str) -> Option<i64> {
    // A dash separates words only before the time. After it, it is the sign of an offset.
    let (date, rest) = text.split_at(text.find(':')?);
    let text = date.replace([',', '-'], " ") + rest;
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    let is_word = |word: &str| word.bytes().all(|byte| byte.is_ascii_alphabetic());
    let words = match &words[..] {
        [weekday, rest @ ..] if is_word(weekday) && month(weekday).is_none() => rest,
        all => all,
    };
    let (year, name, day, time, zone) = match *words {
        [day, name, year, time, zone] if is_word(name) => (year, name, day, time, zone),
        [name, day, time, zone, year] if time.contains(':') => (year, name, day, time, zone),
        [name, day, year, time, zone] => (year, name, day, time, zone),
        [name, day, time, year] => (year, name, day, time, "GMT"),
        _ => return None,
    };
    instant(year, month(name)?, day, time, zone)
}

fn month(name: &str) -> Option<Month> {
    let mut months = (0..12).map(|later| Month::January.nth_next(later));
    months.find(|month| name.len() >= 3 && month.to_string().to_ascii_uppercase().starts_with(name))
}

fn instant(year: &str, month: Month, day: &str, time: &str, zone: &str) -> Option<i64> {
    let year = match (year.len(), number(year, 4)?) {
        (4, year) => year,
        (2, year @ ..70) => 2000 + year,
        (2, year) => 1900 + year,
        _ => return None,
    };
    let day = number(day, 2)?.try_into().ok()?;
    let date = Date::from_calendar_date(year.try_into().ok()?, month, day).ok()?;
    Some(date.midnight().as_utc().unix_timestamp() * 1_000 + time_ms(time)? - offset_ms(zone)?)
}

/// `9:05`, `09:05:00` or `09:05:00.123456`.
fn time_ms(time: &str) -> Option<i64> {
    let (hour, rest) = time.split_once(':')?;
    let (minute, rest) = rest.split_once(':').unwrap_or((rest, "0"));
    let (second, fraction) = rest.split_once(['.', ',']).unwrap_or((rest, "0"));
    let (hour, minute, second) = (number(hour, 2)?, number(minute, 2)?, number(second, 2)?);
    let ms = number(fraction, 12)? * 1_000 / 10_i64.pow(fraction.len() as u32);
    (hour < 24 && minute < 60 && second < 60)
        .then_some(((hour * 60 + minute) * 60 + second) * 1_000 + ms)
}

/// `GMT`, `+0200` or `GMT+02:00`.
fn offset_ms(zone: &str) -> Option<i64> {
    let unnamed = ["GMT", "UTC", "UT", "Z"]
        .iter()
        .find_map(|name| zone.strip_prefix(name));
    if unnamed == Some("") {
        return Some(0);
    }
    let zone = unnamed.unwrap_or(zone);
    let digits = zone.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(both) => both,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "0"),
    };
    let (hours, minutes) = (number(hours, 2)?, number(minutes, 2)?);
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    (hours < 24 && minutes < 60).then_some(sign * (hours * 60 + minutes) * 60_000)
}

fn number(text: &str, max_digits: usize) -> Option<i64> {
    let is_plain = text.len() <= max_digits && text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|_| is_plain)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn dates_of_common_libraries_are_understood() {
        for text in [
            "Thu, 4 May 2023 09:00:00 GMT",
            "Thu,  4 May 2023 9:00:00.000 UTC",
            "thu,04 may 23 09:00 z",
            "4 May 2023 04:30:00 -0430",
            "Thursday, 4-May-2023 09:00:00 GMT",
            "Thu, 04 May 2023 09:00:00 GMT; length=5",
            "\"Thu, 04 May 2023 09:00:00 GMT+00:00\"",
            "Thu May 4 9:00:00 2023",
            "Thu May 04 09:00:00 UTC 2023",
            "Thu May 04 2023 11:00:00 GMT+0200 (Central European Summer Time)",
            "2023-05-04T09:00:00.0000000Z",
            "2023-05-04 11:00:00+02",
            "20230504T090000Z",
        ] {
            assert_eq!(parse_ms(text), Some(1_683_190_800_000), "{text}");
        }
        assert_eq!(parse_ms("Mon, 01 Jan 0001 00:00:00 GMT"), Some(0));
    }

    #[test]
    fn ambiguous_and_impossible_dates_are_rejected() {
        for text in [
            "",
            "1683190800",
            "Thu May 4 09:00:00 2023 (PST)",
            "2023-05-04T09:00:00",
            "04-05-23 09:00:00Z",
            "Thu, 4 May 2023 09:00:00",
            "Thu, 4 May 2023 09:00:00 CST",
            "May 4, 2023 09:00:00 PM",
            "Thu, 4 Ma 2023 09:00:00 GMT",
            "Thu, 31 Apr 2023 09:00:00 GMT",
            "Thu, 4 May 2023 24:00:00 GMT",
            "Thu, 4 May 2023 09:00:00 +100",
            "9999-12-31T23:59:59-01:00",
        ] {
            assert_eq!(parse_ms(text), None, "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(2_000) })]

        #[test]
        fn every_offset_gives_the_same_time(ms in 86_400_000..(LAST - 86_400) * 1_000, minutes in -1_439_i64..1_440) {
            let local = ms.saturating_add_signed(minutes * 60_000);
            let sign = if minutes < 0 { '-' } else { '+' };
            let zone = format!("{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60);
            prop_assert_eq!(parse_ms(&dates::rfc3339(local).replace('Z', &zone)), Some(ms));
            let http = dates::http_date(local / 1_000).replace(" 0", " ");
            prop_assert_eq!(parse_seconds(&http.replace("GMT", &zone.replace(':', ""))), Some(ms / 1_000));
        }

        #[test]
        fn damaged_date_is_rejected_or_in_range(seconds in 0..=LAST, at in 0_usize..24, damage in "[-+:., 0-9TZé]{0,14}") {
            for mut text in [dates::http_date(seconds), dates::rfc3339(seconds * 1_000)] {
                text.replace_range(at..=at, &damage);
                prop_assert!(parse_seconds(&text).is_none_or(|seconds| seconds <= LAST));
            }
        }
    }
}
