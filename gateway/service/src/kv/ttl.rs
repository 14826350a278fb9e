//! Parses and validates times to live (`30s`, `7d`, `never`).

use std::time::Duration;

use minikv_model::object::span;

use super::KvCallError;

/// A hundred years.
const MOST: Duration = Duration::from_secs(100 * 365 * 86_400);

/// Rejects zero and huge values, so that a client's miscalculation does not create a key that never
/// expires.
pub fn ttl_of_ms(ms: u64) -> Result<Duration, KvCallError> {
    let ttl = Duration::from_millis(ms);
    match is_ttl(ttl) {
        true => Ok(ttl),
        false => Err(KvCallError::invalid(format!(
            "a time to live must be between 1 ms and 100 years, but is {ms} ms"
        ))),
    }
}

fn is_ttl(ttl: Duration) -> bool {
    !ttl.is_zero() && ttl <= MOST
}

/// Parses a time to live. Returns `None` for `never`.
pub fn parse_ttl(text: &str) -> Result<Option<Duration>, KvCallError> {
    if text == "never" {
        return Ok(None);
    }
    match span::parse(text).filter(|ttl| is_ttl(*ttl)) {
        Some(ttl) => Ok(Some(ttl)),
        None => {
            let what = format!(
                "`{}` is not a valid time to live: use a whole number with ms, s, m, h, d, w or y, or `never`",
                text.escape_debug()
            );
            Err(KvCallError::invalid(what).fix("ttl=30s"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_is_a_duration_or_never() {
        assert_eq!(parse_ttl("30s"), Ok(Some(Duration::from_secs(30))));
        assert_eq!(parse_ttl("never"), Ok(None));
        for text in ["", "30", "0s", "999999999999d"] {
            assert!(parse_ttl(text).is_err(), "{text}");
        }
        assert_eq!(ttl_of_ms(250), Ok(Duration::from_millis(250)));
        assert!(ttl_of_ms(0).is_err() && ttl_of_ms(u64::MAX).is_err());
    }
}
