//! Parses sizes such as `500GB` and `10TiB`.

const UNITS: [(&str, u64); 11] = [
    ("kib", 1 << 10),
    ("mib", 1 << 20),
    ("gib", 1 << 30),
    ("tib", 1 << 40),
    ("pib", 1 << 50),
    ("kb", 1_000),
    ("mb", 1_000_000),
    ("gb", 1_000_000_000),
    ("tb", 1_000_000_000_000),
    ("pb", 1_000_000_000_000_000),
    ("b", 1),
];

pub fn parse_size(text: &str) -> Result<u64, String> {
    let lower = text.trim().to_lowercase();
    let unit = UNITS.iter().find(|(unit, _)| lower.ends_with(unit));
    let (unit, factor) = unit.copied().unwrap_or(("", 1));
    let number = lower.strip_suffix(unit).unwrap_or(&lower).trim_end();
    multiply(number, factor).ok_or_else(|| {
        "expected a number of bytes, or a number with a unit, such as 500GB or 1.5TiB".to_owned()
    })
}

/// Exact, except that a fraction of a byte is dropped.
fn multiply(number: &str, factor: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if !fraction
        .bytes()
        .all(|digit| digit.is_ascii_digit() && factor > 1)
    {
        return None;
    }
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    let scale = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(factor.into())? / scale).try_into().ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::parse_size;

    #[test]
    fn sizes_accept_decimal_and_binary_units() {
        for (text, bytes) in [
            ("0", 0),
            ("1048576", 1 << 20),
            ("1MiB", 1 << 20),
            ("10 TiB", 10 << 40),
            ("500GB", 500_000_000_000),
            ("7b", 7),
            ("1.5TB", 1_500_000_000_000),
            ("0.1KiB", 102),
        ] {
            assert_eq!(parse_size(text).unwrap(), bytes, "{text}");
        }
        for text in [
            "",
            "MiB",
            "1.5",
            "1,5GB",
            "1.2.3GB",
            ".GB",
            "-1",
            "10T",
            "99999999PiB",
        ] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }
}
