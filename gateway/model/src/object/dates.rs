//! S3's date formats. Everywhere else, a date is seconds or milliseconds since 1970.
//!
//! ```text
//!   HTTP          Wed, 21 Oct 2015 07:28:00 GMT      headers (Last-Modified, If-Modified-Since, Date)
//!   basic ISO     20151021T072800Z                   SigV4 (x-amz-date)
//!   RFC 3339      2015-10-21T07:28:00.000Z           XML bodies, x-amz-object-lock-retain-until-date
//!   log           21/Oct/2015:07:28:00 +0000         lines of access logs; 2015-10-21-07-28-00 in the names of their objects
//! ```
//! Always true: a date formatted here parses back to the same second; years outside 1970..=9999 are
//! rejected.

use std::ops::Range;
use std::str::FromStr;
use std::time::{Duration, UNIX_EPOCH};

use time::format_description::BorrowedFormatItem;
use time::format_description::well_known::Rfc3339;
use time::macros::format_description;
use time::{Date, Month, OffsetDateTime, UtcDateTime};

const MONTHS: [&str; 12] = [
    "Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec",
];
/// 9999-12-31T23:59:59Z. Later times are formatted as this one.
pub(super) const LAST: u64 = 253_402_300_799;

fn utc(seconds: u64) -> UtcDateTime {
    UtcDateTime::from_unix_timestamp(seconds.min(LAST) as i64).unwrap_or(UtcDateTime::MAX)
}

fn format(seconds: u64, description: &[BorrowedFormatItem<'_>]) -> String {
    let text = utc(seconds).format(description);
    text.expect("a date and time in UTC has every component")
}

/// Converts to seconds since 1970. Returns `None` if the date or time is invalid or before 1970.
fn unix(year: i32, month: u8, day: u8, [hour, minute, second]: [u8; 3]) -> Option<u64> {
    let date = Date::from_calendar_date(year, Month::try_from(month).ok()?, day).ok()?;
    let at = date.with_hms(hour, minute, second).ok()?;
    at.as_utc().unix_timestamp().try_into().ok()
}

/// Appends a zero-padded number.
fn digits(out: &mut String, value: u32, width: u32) {
    for position in (0..width).rev() {
        out.push((b'0' + (value / 10_u32.pow(position) % 10) as u8) as char);
    }
}

fn number<T: FromStr>(text: &str, range: Range<usize>) -> Option<T> {
    let part = text.get(range)?;
    if part.bytes().all(|b| b.is_ascii_digit()) {
        part.parse().ok()
    } else {
        None
    }
}

/// Year, month and day.
pub fn civil_date(seconds: u64) -> (i32, u8, u8) {
    let (year, month, day) = utc(seconds).to_calendar_date();
    (year, month.into(), day)
}

/// `Wed, 21 Oct 2015 07:28:00 GMT`.
pub fn http_date(seconds: u64) -> String {
    // `httpdate` panics after the year 9999.
    httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_secs(seconds.min(LAST)))
}

/// Parses the three forms of RFC 9110, two of which only old clients write. The weekday is
/// ignored. `httpdate`'s parser is not used because it rejects a wrong weekday.
pub fn parse_http_date(text: &str) -> Option<u64> {
    parse_fixdate(text).or_else(|| parse_fixdate(&as_fixdate(text)?))
}

/// Converts the forms `Sunday, 06-Nov-94 08:49:37 GMT` and `Sun Nov  6 08:49:37 1994` to the
/// standard HTTP date format.
fn as_fixdate(text: &str) -> Option<String> {
    let words: Vec<&str> = text.split_ascii_whitespace().collect();
    match words[..] {
        [_, date, time, "GMT"] => {
            let (day, rest) = date.split_once('-')?;
            let (month, year) = rest.split_once('-')?;
            // No date in this protocol is earlier than 1970.
            let short_year: u8 = number(year, 0..2)?;
            let century = if short_year < 70 { "20" } else { "19" };
            Some(format!("---, {day} {month} {century}{year} {time} GMT"))
        }
        [_, month, day, time, year] => Some(format!("---, {day:0>2} {month} {year} {time} GMT")),
        _ => None,
    }
}

fn parse_fixdate(text: &str) -> Option<u64> {
    if text.len() != 29 || !text.is_ascii() || &text[3..5] != ", " || &text[25..] != " GMT" {
        return None;
    }
    let separators = [(7, ' '), (11, ' '), (16, ' '), (19, ':'), (22, ':')];
    if separators
        .iter()
        .any(|(at, what)| text.as_bytes()[*at] != *what as u8)
    {
        return None;
    }
    let month = MONTHS.iter().position(|name| *name == &text[8..11])?;
    let (year, day) = (number(text, 12..16)?, number(text, 5..7)?);
    let [hour, minute, second] = [17, 20, 23].map(|at| number(text, at..at + 2));
    unix(year, month as u8 + 1, day, [hour?, minute?, second?])
}

/// `20151021T072800Z`.
pub fn amz_date(seconds: u64) -> String {
    format(
        seconds,
        format_description!("[year][month][day]T[hour][minute][second]Z"),
    )
}

/// Parses `20151021T072800Z`.
pub fn parse_amz_date(text: &str) -> Option<u64> {
    let bytes = text.as_bytes();
    if bytes.len() != 16 || bytes[8] != b'T' || bytes[15] != b'Z' {
        return None;
    }
    let [month, day, hour, minute, second] = [4, 6, 9, 11, 13].map(|at| number(text, at..at + 2));
    unix(number(text, 0..4)?, month?, day?, [hour?, minute?, second?])
}

/// `2015-10-21-07-28-00`, as used in the names of log objects.
pub fn dashed(seconds: u64) -> String {
    format(
        seconds,
        format_description!("[year]-[month]-[day]-[hour]-[minute]-[second]"),
    )
}

/// `21/Oct/2015:07:28:00 +0000`, as used in access log lines.
pub fn log_date(seconds: u64) -> String {
    format(
        seconds,
        format_description!("[day]/[month repr:short]/[year]:[hour]:[minute]:[second] +0000"),
    )
}

/// Formats milliseconds as `2015-10-21T07:28:00.123Z`.
pub fn rfc3339(ms: u64) -> String {
    let mut out = String::with_capacity(24);
    write_rfc3339(&mut out, ms);
    out
}

/// Like `rfc3339`, but appends to `out`. A listing calls it for each key, so it does not interpret
/// a format description or allocate.
pub fn write_rfc3339(out: &mut String, ms: u64) {
    let at = utc(ms / 1_000);
    let ((year, month, day), (hour, minute, second)) = (at.to_calendar_date(), at.as_hms());
    digits(out, year as u32, 4);
    for (before, value) in [
        ('-', u8::from(month)),
        ('-', day),
        ('T', hour),
        (':', minute),
        (':', second),
    ] {
        out.push(before);
        digits(out, value.into(), 2);
    }
    out.push('.');
    digits(out, (ms % 1_000) as u32, 3);
    out.push('Z');
}

/// Parses `2015-10-21T07:28:00Z` to milliseconds, with or without a fraction, with `Z` or an offset
/// like `+02:00`.
pub fn parse_rfc3339(text: &str) -> Option<u64> {
    // `time` would also accept any separator, a leap second and a lowercase `z`.
    if text.get(10..11)? != "T" || text.get(17..19)? == "60" || text.ends_with('z') {
        return None;
    }
    let at = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    let seconds = u64::try_from(at.unix_timestamp()).ok()?;
    (at.year() >= 1970 && seconds <= LAST).then(|| seconds * 1_000 + u64::from(at.millisecond()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn dates_are_formatted_in_every_wire_format() {
        let seconds = 1_445_412_480;
        assert_eq!(http_date(seconds), "Wed, 21 Oct 2015 07:28:00 GMT");
        assert_eq!(amz_date(seconds), "20151021T072800Z");
        assert_eq!(rfc3339(seconds * 1_000 + 7), "2015-10-21T07:28:00.007Z");
        assert_eq!(dashed(86_461), "1970-01-02-00-01-01");
        assert_eq!(log_date(86_461), "02/Jan/1970:00:01:01 +0000");
        assert_eq!(http_date(0), "Thu, 01 Jan 1970 00:00:00 GMT");
    }

    #[test]
    fn times_after_the_year_9999_are_clamped() {
        assert_eq!(http_date(u64::MAX), "Fri, 31 Dec 9999 23:59:59 GMT");
        assert_eq!(amz_date(u64::MAX), "99991231T235959Z");
    }

    #[test]
    fn wrong_weekday_is_ignored() {
        let parsed = parse_http_date("Mon, 21 Oct 2015 07:28:00 GMT");
        assert_eq!(parsed, Some(1_445_412_480));
    }

    #[test]
    fn invalid_dates_are_rejected() {
        for bad in [
            "20150230T000000Z",
            "20151301T000000Z",
            "20151021T240000Z",
            "20151021T072800",
            "19691231T235959Z",
            "2015102+T072800Z",
            "20151021t072800z",
            "",
        ] {
            assert_eq!(parse_amz_date(bad), None, "{bad}");
        }
        for bad in [
            "Wed, 31 Feb 2015 07:28:00 GMT",
            "Wednesday, 31-Feb-15 07:28:00 GMT",
            "Wednesday, 21-Oct-2015 07:28:00 GMT",
            "Wed Feb 31 07:28:00 2015",
            "Wed Oct 21 07:28:00 15",
            "Wed Oct 121 07:28:00 2015",
        ] {
            assert_eq!(parse_http_date(bad), None, "{bad}");
        }
        assert_eq!(parse_http_date("2015-10-21T07:28:00Z"), None);
        assert_eq!(parse_http_date("Wed, 21 Oct 2015 07:28:00 ÄT"), None);
        assert!(parse_amz_date("20160229T000000Z").is_some());
    }

    #[test]
    fn obsolete_http_date_formats_are_parsed() {
        for text in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
        ] {
            assert_eq!(parse_http_date(text), Some(784_111_777), "{text}");
        }
        assert_eq!(
            parse_http_date("Wednesday, 21-Oct-15 07:28:00 GMT"),
            Some(1_445_412_480)
        );
    }

    #[test]
    fn rfc3339_dates_are_parsed_with_any_offset() {
        let at = 1_445_412_480_000;
        for (text, ms) in [
            ("2015-10-21T07:28:00Z", at),
            ("2015-10-21T07:28:00.1Z", at + 100),
            ("2015-10-21T07:28:00.123456789Z", at + 123),
            ("2015-10-21T09:28:00+02:00", at),
            ("2015-10-21T02:58:00.5-04:30", at + 500),
        ] {
            assert_eq!(parse_rfc3339(text), Some(ms), "{text}");
        }
        for bad in [
            "",
            "2015-10-21",
            "2015-10-21T07:28:00",
            "2015-10-21T07:28:00.Z",
            "2015-10-21T07:28:00.5",
            "2015-10-21 07:28:00Z",
            "2015-02-30T07:28:00Z",
            "2015-10-21T07:28:00+2:00",
            "2015-10-21T07:28:00+24:00",
            "1970-01-01T00:00:00+00:01",
            "2015-10-21T07:28:00Zz",
            "2015-10-21T07:28:00z",
            "2015-10-21t07:28:00Z",
            "2016-12-31T23:59:60Z",
            "2015-10-21T07:28:00+00:60",
            "1969-12-31T23:59:59-01:00",
            "9999-12-31T23:59:59-00:01",
            "2015-10-21Ä7:28:00Z",
        ] {
            assert_eq!(parse_rfc3339(bad), None, "{bad}");
        }
    }

    proptest! {
        #[test]
        fn every_second_round_trips(seconds in 0..=LAST) {
            prop_assert_eq!(parse_amz_date(&amz_date(seconds)), Some(seconds));
            prop_assert_eq!(parse_http_date(&http_date(seconds)), Some(seconds));
            prop_assert_eq!(parse_rfc3339(&rfc3339(seconds * 1_000 + 7)), Some(seconds * 1_000 + 7));
        }
    }
}
