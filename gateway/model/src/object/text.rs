//! Normalizes text saved by editors: byte-order marks, UTF-16, Windows or classic Mac line endings,
//! and curly quotes.
//!
//! ```text
//!   bytes -> encoding -> line endings -> straight quotes for the syntax -> text
//! ```
//! Always true:
//! * text is UTF-8 unless a byte-order mark says that it is UTF-16; no encoding is guessed;
//! * UTF-8 text with straight quotes, as programs generate it, keeps its meaning;
//! * quotes and spaces inside a quoted value, in a comment or between XML tags are preserved;
//! * errors never quote the text, because it may contain a secret.
//!
//! Elsewhere: whether the text is valid (the parser for its syntax).

mod quotes;

use std::borrow::Cow;

use encoding_rs::UTF_8;

/// The syntax of the text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Syntax {
    /// Every character is literal.
    Plain,
    Toml,
    Json,
    Xml,
}

/// Why a text cannot be read. Each message says how to fix it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TextError {
    #[error(
        "line {line} is not in UTF-8, probably because an editor saved it in a Windows code page; save it as UTF-8, or convert it: iconv -f WINDOWS-1252 -t UTF-8 OLD > NEW"
    )]
    NotUtf8 { line: usize },
    #[error(
        "line {line} ends in the middle of a UTF-16 character, so part of the text is missing; save it again as UTF-8"
    )]
    BrokenUtf16 { line: usize },
    #[error(
        "line {line} contains a NUL byte, so the input is binary, UTF-32, or UTF-16 without a byte-order mark; save it as plain text in UTF-8"
    )]
    Binary { line: usize },
    #[error(
        "line {line} has a value with mismatched quotation marks; use straight quotes (\") on both sides"
    )]
    MixedQuotes { line: usize },
}

/// Decodes and normalizes text, regardless of which editor saved it.
pub fn read(bytes: &[u8], syntax: Syntax) -> Result<Cow<'_, str>, TextError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    let line = |at| line_at(text.as_bytes(), at);
    // In XML, a key may contain a NUL byte, but the first tag cannot.
    if let Some(at) = text
        .find('\0')
        .filter(|at| syntax != Syntax::Xml || *at < 2)
    {
        return Err(TextError::Binary { line: line(at) });
    }
    if is_malformed {
        let line = text.find(char::REPLACEMENT_CHARACTER).map_or(1, line);
        return Err(if encoding == UTF_8 {
            TextError::NotUtf8 { line }
        } else {
            TextError::BrokenUtf16 { line }
        });
    }
    // The XML parser handles all line endings.
    if syntax == Syntax::Xml {
        return quotes::straighten(text, syntax);
    }
    quotes::straighten(with_newlines(text), syntax)
}

/// The 1-based line number of a byte offset.
fn line_at(text: &[u8], at: usize) -> usize {
    let before = &text[..at];
    let ends = before.iter().enumerate().filter(|(at, byte)| match byte {
        b'\n' => true,
        b'\r' => text.get(at + 1) != Some(&b'\n'),
        _ => false,
    });
    ends.count() + 1
}

fn with_newlines(text: Cow<'_, str>) -> Cow<'_, str> {
    if text.contains('\r') {
        Cow::Owned(text.replace("\r\n", "\n").replace('\r', "\n"))
    } else {
        text
    }
}

#[cfg(test)]
mod tests;
