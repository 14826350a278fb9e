//! Policy parse errors: S3's message, the position, and advice.

use std::borrow::Cow;

use crate::object::text::TextError;

/// Displays as
/// `Policy has invalid action: line 5, column 17: "s3:GetObjekt" is unknown; did you mean s3:GetObject?`
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{message}: line {line}, column {column}: {advice}")]
pub struct PolicyError {
    /// S3's error message.
    pub message: Cow<'static, str>,
    /// 1-based.
    pub line: usize,
    /// 1-based, in characters.
    pub column: usize,
    pub advice: String,
}

impl PolicyError {
    /// S3's error code.
    pub const CODE: &'static str = "MalformedPolicy";
}

pub(super) const INVALID_JSON: &str = "This policy contains invalid Json";

/// An error whose position is still a byte offset into the text.
#[derive(Debug)]
pub(super) struct PolicySyntaxError {
    at: usize,
    message: Cow<'static, str>,
    advice: String,
}

pub(super) fn refusal(
    at: usize,
    message: impl Into<Cow<'static, str>>,
    advice: impl Into<String>,
) -> PolicySyntaxError {
    PolicySyntaxError {
        at,
        message: message.into(),
        advice: advice.into(),
    }
}

impl PolicySyntaxError {
    pub(crate) fn in_text(self, text: &str) -> PolicyError {
        let (line, column) = line_and_column(text, self.at);
        PolicyError {
            message: self.message,
            line,
            column,
            advice: self.advice,
        }
    }
}

impl From<TextError> for PolicyError {
    fn from(error: TextError) -> PolicyError {
        let line = match error {
            TextError::NotUtf8 { line }
            | TextError::BrokenUtf16 { line }
            | TextError::Binary { line }
            | TextError::MixedQuotes { line } => line,
        };
        PolicyError {
            message: INVALID_JSON.into(),
            line,
            column: 1,
            advice: error.to_string(),
        }
    }
}

/// The 1-based line and column of an offset.
pub(super) fn line_and_column(text: &str, at: usize) -> (usize, usize) {
    let before = text.get(..at).unwrap_or(text);
    let line_start = before.rfind('\n').map_or(0, |end| end + 1);
    let line = before.matches('\n').count() + 1;
    (line, before[line_start..].chars().count() + 1)
}

/// Formats part of a policy for an error message: quoted, escaped and truncated.
pub(super) fn quoted(text: &str) -> String {
    match text.char_indices().nth(80) {
        None => format!("{text:?}"),
        Some((end, _)) => format!("{:?}", format!("{}...", &text[..end])),
    }
}
