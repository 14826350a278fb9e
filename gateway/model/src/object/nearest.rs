//! "Did you mean …?": finds the known name nearest to a mistyped one.

/// Returns the known name nearest to `typed`, or `None` if even that one is too different.
pub fn nearest<'a>(typed: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    // Underscores and capitals are the most common mistakes, so they cost nothing.
    let plain = |s: &str| s.to_ascii_lowercase().replace('_', "-");
    let typed = plain(typed);
    known
        .into_iter()
        .map(|name| (strsim::osa_distance(&typed, &plain(name)), name))
        .filter(|(distance, name)| *distance <= 1 + name.len().max(typed.len()) / 3)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

/// Whether one keystroke separates the two. Among a few short names, the nearest is often unrelated.
pub fn is_typo_of(typed: &str, name: &str) -> bool {
    strsim::osa_distance(&typed.to_ascii_lowercase(), name) <= 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nearest_name_is_the_one_that_was_meant() {
        let known = ["data-dir", "s3-addr", "http-addr", "fsync"];
        assert_eq!(nearest("data_dir", known), Some("data-dir"));
        assert_eq!(nearest("htpp-addr", known), Some("http-addr"));
        assert_eq!(nearest("s3addr", known), Some("s3-addr"));
        assert_eq!(nearest("fscyn", known), Some("fsync"));
        assert_eq!(nearest("telemetry-endpoint", known), None);
    }
}
