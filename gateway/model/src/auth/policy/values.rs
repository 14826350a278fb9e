//! Non-string condition values: numbers, times and ARNs.

use std::cmp::Ordering;

use super::Syntax;
use super::error::PolicySyntaxError;
use super::names::NameKind;
use super::pattern::{Match, Pattern};
use super::request::Request;
use crate::object::dates;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Comparison {
    Equals,
    LessThan,
    LessThanEquals,
    GreaterThan,
    GreaterThanEquals,
}

impl Comparison {
    pub fn holds(self, ordering: Ordering) -> bool {
        match self {
            Comparison::Equals => ordering.is_eq(),
            Comparison::LessThan => ordering.is_lt(),
            Comparison::LessThanEquals => ordering.is_le(),
            Comparison::GreaterThan => ordering.is_gt(),
            Comparison::GreaterThanEquals => ordering.is_ge(),
        }
    }
}

/// A decimal number.
pub(super) fn read_number(text: &str) -> Option<f64> {
    // Stricter than Rust's parser: `inf` and `1e3` are not numbers here.
    let is_decimal = text
        .bytes()
        .all(|b| b.is_ascii_digit() || b"+-.".contains(&b));
    text.parse().ok().filter(|_| is_decimal)
}

/// Parses a W3C date or a count of seconds into milliseconds since 1970.
pub(super) fn read_time(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if is_number && text.len() != 4 {
        return text.parse::<u64>().ok()?.checked_mul(1_000);
    }
    let whole = match (text.len(), text.get(..16), text.get(16..)) {
        (4, ..) => format!("{text}-01-01T00:00:00Z"),
        (7, ..) => format!("{text}-01T00:00:00Z"),
        (10, ..) => format!("{text}T00:00:00Z"),
        // Without seconds.
        (_, Some(minute), Some(zone)) if !zone.starts_with(':') => format!("{minute}:00{zone}"),
        _ => text.to_owned(),
    };
    dates::parse_rfc3339(&whole)
}

pub(super) fn read_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" => Some(true),
        "false" => Some(false),
        _ => None,
    }
}

/// Six colon-separated patterns. A `*` does not match across parts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Arn(Vec<Pattern>);

impl Arn {
    /// Returns `None` if the text is not an ARN.
    pub fn read(text: &str, at: usize, syntax: Syntax) -> Result<Option<Arn>, PolicySyntaxError> {
        let mut parts = Vec::new();
        let (mut start, mut in_variable) = (0, false);
        for (end, character) in text.char_indices() {
            match character {
                '{' if text[..end].ends_with('$') => in_variable = syntax != Syntax::Plain,
                '}' => in_variable = false,
                // Everything after the fifth colon is one part, including further colons.
                ':' if !in_variable && parts.len() < 5 => {
                    parts.push(&text[start..end]);
                    start = end + 1;
                }
                _ => {}
            }
        }
        parts.push(&text[start..]);
        if text == "*" {
            parts = vec!["*"; 6];
        }
        if parts.len() != 6 {
            return Ok(None);
        }
        let parts = parts.into_iter();
        let patterns: Result<_, _> = parts.map(|part| Pattern::read(part, at, syntax)).collect();
        patterns.map(|patterns| Some(Arn(patterns)))
    }

    pub fn matches(&self, arn: &str, request: &Request<'_>) -> Match {
        let parts: Vec<&str> = arn.splitn(6, ':').collect();
        if parts.len() != self.0.len() {
            return Match::No;
        }
        let mut all = Match::Yes;
        for (pattern, part) in self.0.iter().zip(parts) {
            match pattern.matches(part, request) {
                Match::No => return Match::No,
                Match::Unknown => all = Match::Unknown,
                Match::Yes => {}
            }
        }
        all
    }

    /// The ARN for folded user names.
    pub(crate) fn folded(&self, kind: NameKind, request: &Request<'_>) -> Option<Arn> {
        let mut parts = self.0.clone();
        let name = parts.last_mut()?;
        *name = name.folded(kind, request)?;
        Some(Arn(parts))
    }

    pub fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.0.iter()
    }
}
