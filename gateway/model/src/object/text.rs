//! Normalizes text saved by editors: byte-order marks, UTF-16, Windows or classic Mac line endings,
//! and curly quotes.
//!
//! ```text
//!   bytes -> encoding -> line endings -> straight quotes for the syntax -> text
//! ```
//! Always true:
//! * UTF-8 text with straight quotes, as programs generate it, keeps its meaning;
//! * quotes and spaces inside a quoted value, in a comment or between XML tags are preserved;
//! * errors never quote the text, because it may contain a secret.
//!
//! Elsewhere: whether the text is valid (the parser for its syntax).

mod quotes;

use std::borrow::Cow;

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
        "the text is in UTF-32; save it as UTF-8, or convert it: iconv -f UTF-32 -t UTF-8 OLD > NEW"
    )]
    Utf32,
    #[error(
        "line {line} contains a NUL byte, so the input is not text; provide plain text saved as UTF-8"
    )]
    Binary { line: usize },
    #[error(
        "line {line} has a value with mismatched quotation marks; use straight quotes (\") on both sides"
    )]
    MixedQuotes { line: usize },
}

/// Decodes and normalizes text, regardless of which editor saved it.
pub fn read(bytes: &[u8], syntax: Syntax) -> Result<Cow<'_, str>, TextError> {
    let text = decode(bytes)?;
    if syntax == Syntax::Xml {
        // The XML parser handles all line endings, and a key may contain a NUL byte.
        return quotes::straighten(text, syntax);
    }
    if let Some(at) = text.find('\0') {
        let line = line_at(text.as_bytes(), at);
        return Err(TextError::Binary { line });
    }
    quotes::straighten(with_newlines(text), syntax)
}

fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let bytes = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextError::Utf32),
        [0xff, 0xfe, rest @ ..] => return utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => return utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] => rest,
        // Some programs omit the byte-order mark. UTF-8 text never starts like this.
        [first, 0, ..] if *first != 0 => return utf16(bytes, u16::from_le_bytes),
        [0, second, ..] if *second != 0 => return utf16(bytes, u16::from_be_bytes),
        _ => bytes,
    };
    std::str::from_utf8(bytes)
        .map(Cow::Borrowed)
        .map_err(|error| TextError::NotUtf8 {
            line: line_at(bytes, error.valid_up_to()),
        })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<Cow<'_, str>, TextError> {
    let (pairs, half) = bytes.as_chunks();
    let units = pairs.iter().copied().map(unit);
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(units) {
        let Ok(character) = decoded else {
            return Err(broken_after(&text));
        };
        text.push(character);
    }
    if half.is_empty() {
        Ok(Cow::Owned(text))
    } else {
        Err(broken_after(&text))
    }
}

fn broken_after(text: &str) -> TextError {
    TextError::BrokenUtf16 {
        line: line_at(text.as_bytes(), text.len()),
    }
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
