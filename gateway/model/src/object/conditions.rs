//! `If-Match`, `If-None-Match`, `If-Modified-Since`, `If-Unmodified-Since`.
//!
//! Conditions of reads are checked here. Those of writes are only parsed here; the core checks them when it applies the write.
//!
//! Always true: a date condition is ignored if an ETag condition is present (RFC 9110, section
//! 13.2.2).

use super::client_date;

/// The ETags of one header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EtagList {
    any: bool,
    tags: Vec<Tag>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Tag {
    value: String,
    weak: bool,
}

impl EtagList {
    /// Parses `*`, or ETags separated by commas. SDKs send them with no quotes, or quote a value
    /// that already has them. `""` is an ETag that no object has.
    pub fn parse(text: &str) -> Option<EtagList> {
        let mut in_quotes = false;
        let items = text.split(move |c| {
            in_quotes ^= c == '"';
            c == ',' && !in_quotes
        });
        let mut list = None;
        for item in items.map(str::trim).filter(|item| !item.is_empty()) {
            let weak = item.starts_with("W/");
            let tag = item.strip_prefix("W/").unwrap_or(item);
            let value = tag.trim_matches('"');
            let is_closed = tag.len() > 1 && tag.ends_with('"');
            if value.contains('"') || (!is_closed && (value.is_empty() || value.contains(','))) {
                return None;
            }
            let list = list.get_or_insert(EtagList {
                any: false,
                tags: Vec::new(),
            });
            match value {
                "" => {}
                "*" if !weak => list.any = true,
                _ => list.tags.push(Tag {
                    value: value.to_owned(),
                    weak,
                }),
            }
        }
        list
    }

    /// The comparison for `If-Match`: a weak ETag never matches.
    fn matches_strongly(&self, etag: &str) -> bool {
        self.any || self.tags.iter().any(|tag| !tag.weak && tag.value == etag)
    }

    /// The comparison for `If-None-Match`.
    fn matches_weakly(&self, etag: &str) -> bool {
        self.any || self.tags.iter().any(|tag| tag.value == etag)
    }

    /// The ETags that the core checks for a write's `If-Match`. Weak ETags are omitted.
    pub fn strong_values(self) -> Vec<String> {
        if self.any {
            return vec!["*".to_owned()];
        }
        self.tags
            .into_iter()
            .filter(|tag| !tag.weak)
            .map(|tag| tag.value)
            .collect()
    }

    /// The ETags that the core checks for a write's `If-None-Match`.
    pub fn values(self) -> Vec<String> {
        if self.any {
            return vec!["*".to_owned()];
        }
        self.tags.into_iter().map(|tag| tag.value).collect()
    }
}

/// The conditions of a read, or of a copy on its source.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReadConditions {
    /// `If-Match`.
    pub if_match: Option<EtagList>,
    /// `If-None-Match`.
    pub if_none_match: Option<EtagList>,
    /// `If-Modified-Since`, seconds since 1970.
    pub if_modified_since: Option<u64>,
    /// `If-Unmodified-Since`, seconds since 1970.
    pub if_unmodified_since: Option<u64>,
}

/// `If-Range`: whether a resumed download continues with the version that it started with (RFC
/// 9110, section 13.1.5).
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum IfRange {
    Etag(String),
    /// Seconds since 1970.
    Modified(u64),
    /// A weak ETag or an invalid value. The whole object is sent.
    Never,
}

impl IfRange {
    pub fn parse(text: &str) -> IfRange {
        let text = text.trim();
        if let Some(seconds) = client_date::parse_seconds(text) {
            return IfRange::Modified(seconds);
        }
        // Accept unquoted ETags too, because SDKs return them that way.
        let value = match text.strip_prefix('"') {
            Some(rest) => rest.strip_suffix('"'),
            None => Some(text),
        };
        match value {
            Some(value) if !value.contains('"') => IfRange::Etag(value.to_owned()),
            _ => IfRange::Never,
        }
    }

    pub fn holds(&self, etag: &str, modified_ms: u64) -> bool {
        match self {
            IfRange::Etag(value) => value == etag,
            IfRange::Modified(seconds) => *seconds == modified_ms / 1_000,
            IfRange::Never => false,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConditionResult {
    /// All conditions hold.
    Proceed,
    /// 304: the client has this version.
    NotModified,
    /// 412.
    PreconditionFailed,
}

impl ReadConditions {
    /// Whether there are no conditions.
    pub fn is_empty(&self) -> bool {
        *self == ReadConditions::default()
    }

    /// Evaluates the conditions against a version. HTTP dates have whole seconds, so the version's
    /// date is rounded down.
    pub fn check(&self, etag: &str, modified_ms: u64) -> ConditionResult {
        let modified = modified_ms / 1_000;
        let unchanged = match (&self.if_match, self.if_unmodified_since) {
            (Some(tags), _) => tags.matches_strongly(etag),
            (None, Some(since)) => modified <= since,
            (None, None) => true,
        };
        if !unchanged {
            return ConditionResult::PreconditionFailed;
        }
        let changed = match (&self.if_none_match, self.if_modified_since) {
            (Some(tags), _) => !tags.matches_weakly(etag),
            (None, Some(since)) => modified > since,
            (None, None) => true,
        };
        if changed {
            ConditionResult::Proceed
        } else {
            ConditionResult::NotModified
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn if_range_matches_only_the_same_version() {
        let holds = |text: &str| IfRange::parse(text).holds("abc-2", 784_111_777_999);
        for same in ["\"abc-2\"", "abc-2", "Sun, 06 Nov 1994 08:49:37 GMT"] {
            assert!(holds(same), "{same}");
        }
        for other in [
            "\"abc\"",
            "W/\"abc-2\"",
            "\"abc-2",
            "*",
            "\"x\", \"abc-2\"",
            "Sun, 06 Nov 1994 08:49:38 GMT",
            "Sun, 06 Nov 1994 08:49:36 GMT",
        ] {
            assert!(!holds(other), "{other}");
        }
    }

    fn tags(text: &str) -> Option<EtagList> {
        Some(EtagList::parse(text).unwrap())
    }

    #[test]
    fn etag_lists_are_parsed_in_all_forms_that_clients_send() {
        for (text, values) in [
            ("\"abc\"", vec!["abc"]),
            ("abc", vec!["abc"]),
            ("abc-12", vec!["abc-12"]),
            ("\"a\", \"b\"", vec!["a", "b"]),
            ("a,b", vec!["a", "b"]),
            ("W/\"a\" ,\"b\"", vec!["a", "b"]),
            ("\"a,b\"", vec!["a,b"]),
            ("*", vec!["*"]),
            ("\"*\"", vec!["*"]),
            ("\"\"", vec![]),
            ("W/\"\"", vec![]),
            ("\"\", a,", vec!["a"]),
            ("\"\"a\"\"", vec!["a"]),
            ("\"a", vec!["a"]),
        ] {
            assert_eq!(EtagList::parse(text).unwrap().values(), values, "{text}");
        }
        for bad in ["", "\"", "\"a, b", "a\"b", "W/", "\"a\" \"b\"", ","] {
            assert_eq!(EtagList::parse(bad), None, "{bad}");
        }
        assert_eq!(
            EtagList::parse("W/\"a\", b").unwrap().strong_values(),
            ["b"]
        );
    }

    /// Covers the table in the S3 user guide: both outcomes of both header pairs.
    #[test]
    fn etag_conditions_take_precedence_over_dates() {
        let (etag, modified_ms) = ("e", 1_000_999);
        let same = 1_000;
        for (conditions, verdict) in [
            (ReadConditions::default(), ConditionResult::Proceed),
            (
                ReadConditions {
                    if_match: tags("e"),
                    ..Default::default()
                },
                ConditionResult::Proceed,
            ),
            (
                ReadConditions {
                    if_match: tags("x"),
                    ..Default::default()
                },
                ConditionResult::PreconditionFailed,
            ),
            (
                ReadConditions {
                    if_match: tags("W/\"e\""),
                    ..Default::default()
                },
                ConditionResult::PreconditionFailed,
            ),
            (
                ReadConditions {
                    if_match: tags("*"),
                    ..Default::default()
                },
                ConditionResult::Proceed,
            ),
            (
                ReadConditions {
                    if_match: tags("e"),
                    if_unmodified_since: Some(same - 1),
                    ..Default::default()
                },
                ConditionResult::Proceed,
            ),
            (
                ReadConditions {
                    if_unmodified_since: Some(same),
                    ..Default::default()
                },
                ConditionResult::Proceed,
            ),
            (
                ReadConditions {
                    if_unmodified_since: Some(same - 1),
                    ..Default::default()
                },
                ConditionResult::PreconditionFailed,
            ),
            (
                ReadConditions {
                    if_none_match: tags("e"),
                    ..Default::default()
                },
                ConditionResult::NotModified,
            ),
            (
                ReadConditions {
                    if_none_match: tags("W/\"e\""),
                    ..Default::default()
                },
                ConditionResult::NotModified,
            ),
            (
                ReadConditions {
                    if_none_match: tags("x"),
                    ..Default::default()
                },
                ConditionResult::Proceed,
            ),
            (
                ReadConditions {
                    if_none_match: tags("e"),
                    if_modified_since: Some(same - 1),
                    ..Default::default()
                },
                ConditionResult::NotModified,
            ),
            (
                ReadConditions {
                    if_none_match: tags("x"),
                    if_modified_since: Some(same),
                    ..Default::default()
                },
                ConditionResult::Proceed,
            ),
            (
                ReadConditions {
                    if_modified_since: Some(same),
                    ..Default::default()
                },
                ConditionResult::NotModified,
            ),
            (
                ReadConditions {
                    if_modified_since: Some(same - 1),
                    ..Default::default()
                },
                ConditionResult::Proceed,
            ),
            (
                ReadConditions {
                    if_match: tags("x"),
                    if_none_match: tags("e"),
                    ..Default::default()
                },
                ConditionResult::PreconditionFailed,
            ),
        ] {
            assert_eq!(
                conditions.check(etag, modified_ms),
                verdict,
                "{conditions:?}"
            );
        }
    }
}
