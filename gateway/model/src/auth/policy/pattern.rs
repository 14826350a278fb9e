//! Patterns with wildcards and variables, which policies match request values against.
//!
//! ```text
//!   home/${aws:username}/*    ${*} ${?} ${$}: these characters    ${aws:username, 'guest'}: with a default
//! ```
//! Always true:
//! * `*` matches any characters, including `/`, and `?` matches one;
//! * a variable's value is matched literally, so a `*` in a user name is not a wildcard;
//! * matching time is at most proportional to the length of the pattern times the length of the
//!   text.

use std::borrow::Cow;

use super::error::{PolicySyntaxError, quoted, refusal};
use super::names::NameKind;
use super::request::Request;
use super::{Syntax, keys};

/// Unicode noncharacters that stand for `*` and `?` while a pattern is folded.
pub(super) const WILDCARD_MARKS: [char; 2] = ['\u{fdd0}', '\u{fdd1}'];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Token {
    Byte(u8),
    /// `?`: one character.
    One,
    /// `*`
    Many,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Part {
    Fixed(Vec<Token>),
    Variable {
        key: String,
        default: Option<String>,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Pattern {
    parts: Vec<Part>,
    /// Matching is case-insensitive.
    ignores_case: bool,
}

/// The result of matching a pattern, or a list of values, against a text.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Match {
    Yes,
    No,
    /// The request has no value for a variable.
    Unknown,
}

impl Match {
    pub fn of(matches: bool) -> Match {
        if matches { Match::Yes } else { Match::No }
    }

    /// Combines several results: whether any of them is a match.
    pub fn any(all: impl Iterator<Item = Match>) -> Match {
        let mut found = Match::No;
        for one in all {
            match one {
                Match::Yes => return Match::Yes,
                Match::Unknown => found = Match::Unknown,
                Match::No => {}
            }
        }
        found
    }
}

impl Pattern {
    /// Parses a pattern with wildcards and, if the policy's version supports them, variables. `at`
    /// is its offset, for errors.
    pub fn read(text: &str, at: usize, syntax: Syntax) -> Result<Pattern, PolicySyntaxError> {
        Pattern::build(text, at, syntax, true)
    }

    /// A text in which `*` and `?` are ordinary characters.
    pub fn read_exact(text: &str, at: usize, syntax: Syntax) -> Result<Pattern, PolicySyntaxError> {
        Pattern::build(text, at, syntax, false)
    }

    fn build(
        text: &str,
        at: usize,
        syntax: Syntax,
        wildcards: bool,
    ) -> Result<Pattern, PolicySyntaxError> {
        let mut parts = Vec::new();
        let mut fixed = Vec::with_capacity(text.len());
        let mut rest = text;
        while let Some(first) = rest.bytes().next() {
            if syntax != Syntax::Plain && rest.starts_with("${") {
                let Some(end) = rest.find('}') else {
                    let advice = format!(
                        "the variable in {} is not terminated; close it with }}, or write ${{$}} for a dollar sign",
                        quoted(text)
                    );
                    return Err(refusal(at, INVALID_VARIABLE, advice));
                };
                match &rest[2..end] {
                    character @ ("*" | "?" | "$") => {
                        fixed.extend(character.bytes().map(Token::Byte));
                    }
                    variable => {
                        parts.push(Part::Fixed(std::mem::take(&mut fixed)));
                        parts.push(read_variable(variable, at, syntax)?);
                    }
                }
                rest = &rest[end + 1..];
                continue;
            }
            match first {
                b'*' if !wildcards => fixed.push(Token::Byte(first)),
                b'?' if !wildcards => fixed.push(Token::Byte(first)),
                // `**` is equivalent to `*`.
                b'*' if fixed.last() == Some(&Token::Many) => {}
                b'*' => fixed.push(Token::Many),
                b'?' => fixed.push(Token::One),
                _ => fixed.push(Token::Byte(first)),
            }
            // Copy the remaining bytes of a multibyte character. None of them can be `*` or `$`.
            let length = rest.chars().next().map_or(1, char::len_utf8);
            let others = rest.bytes().take(length).skip(1);
            fixed.extend(others.map(Token::Byte));
            rest = &rest[length..];
        }
        parts.push(Part::Fixed(fixed));
        Ok(Pattern {
            parts,
            ignores_case: false,
        })
    }

    pub(crate) fn ignoring_case(mut self) -> Pattern {
        self.ignores_case = true;
        for part in &mut self.parts {
            if let Part::Fixed(tokens) = part {
                *tokens = lowered(tokens);
            }
        }
        self
    }

    pub fn matches(&self, text: &str, request: &Request<'_>) -> Match {
        let text = match self.ignores_case {
            true => Cow::Owned(text.to_lowercase()),
            false => Cow::Borrowed(text),
        };
        if let [Part::Fixed(tokens)] = self.parts.as_slice() {
            return Match::of(run(tokens, text.as_bytes()));
        }
        match self.with_values(request) {
            None => Match::Unknown,
            Some(tokens) => Match::of(run(&tokens, text.as_bytes())),
        }
    }

    /// The pattern for folded names, with its variables replaced. `None` if one has no value.
    pub(crate) fn folded(&self, kind: NameKind, request: &Request<'_>) -> Option<Pattern> {
        let [many, one] = WILDCARD_MARKS;
        let original = self.with_values(request)?;
        let mut text = Vec::with_capacity(original.len());
        for token in &original {
            match token {
                Token::Byte(byte) => text.push(*byte),
                Token::Many => text.extend(many.to_string().bytes()),
                Token::One => text.extend(one.to_string().bytes()),
            }
        }
        let mut tokens = Vec::with_capacity(original.len());
        for character in kind.fold(&String::from_utf8_lossy(&text)).chars() {
            if character == many {
                tokens.push(Token::Many);
            } else if character == one {
                tokens.push(Token::One);
            } else {
                tokens.extend(character.encode_utf8(&mut [0; 4]).bytes().map(Token::Byte));
            }
        }
        // A mark in the text itself must not become a wildcard.
        let wildcards = |all: &[Token]| {
            all.iter()
                .filter(|token| !matches!(token, Token::Byte(_)))
                .count()
        };
        (wildcards(&tokens) == wildcards(&original)).then(|| Pattern {
            parts: vec![Part::Fixed(tokens)],
            ignores_case: self.ignores_case,
        })
    }

    /// Whether the pattern matches `text` if its variables can have any value. Needs no request.
    pub(crate) fn matches_text(&self, text: &str) -> bool {
        match self.parts.as_slice() {
            [Part::Fixed(tokens)] => run(tokens, text.as_bytes()),
            _ => run(&self.any_value(), text.as_bytes()),
        }
    }

    /// Whether the pattern certainly matches every text that a result of `example_below` stands
    /// for. A `?` or a variable could match the filler, but not all that the filler replaces.
    pub fn includes(&self, example: &str) -> bool {
        match self.parts.as_slice() {
            [Part::Fixed(tokens)] => {
                !tokens.contains(&Token::One) && run(tokens, example.as_bytes())
            }
            _ => false,
        }
    }

    /// Whether the pattern can match a text that begins with `start` and is longer than `start`.
    /// Variables can have any value.
    pub(crate) fn can_begin(&self, start: &str) -> bool {
        let tokens = self.any_value();
        // The possible positions in the pattern after each byte of `start`.
        let mut places = vec![false; tokens.len() + 1];
        places[0] = true;
        let spread = |places: &mut Vec<bool>| {
            for (at, token) in tokens.iter().enumerate() {
                if places[at] && *token == Token::Many {
                    places[at + 1] = true;
                }
            }
        };
        spread(&mut places);
        for byte in start.bytes() {
            let mut next = vec![false; tokens.len() + 1];
            for (at, token) in tokens.iter().enumerate().filter(|(at, _)| places[*at]) {
                match token {
                    Token::Many => next[at] = true,
                    Token::One => next[at + 1] = true,
                    Token::Byte(wanted) => next[at + 1] |= *wanted == byte,
                }
            }
            places = next;
            spread(&mut places);
        }
        // Nothing more can match at the end of the pattern.
        places[..tokens.len()].contains(&true)
    }

    /// A text that begins with `start` and has `filler` for each wildcard and variable. The pattern
    /// matches it if `can_begin(start)` is true.
    pub(crate) fn example_below(&self, filler: char, start: &str) -> String {
        let tokens = self.any_value();
        // A `*` within the first `start.len()` tokens covers the rest of `start`.
        let head = tokens.iter().take(start.len());
        let skipped = head.take_while(|token| **token != Token::Many).count();
        let mut text = start.as_bytes().to_vec();
        for token in &tokens[skipped..] {
            match token {
                Token::Byte(byte) => text.push(*byte),
                Token::One | Token::Many => text.extend(filler.to_string().bytes()),
            }
        }
        String::from_utf8_lossy(&text).into_owned()
    }

    /// Whether the pattern is exactly `*`.
    pub(crate) fn is_anything(&self) -> bool {
        matches!(&*self.parts, [Part::Fixed(tokens)] if **tokens == [Token::Many])
    }

    /// Whether the pattern is exactly `*/*`.
    pub(crate) fn is_any_object(&self) -> bool {
        let any = [Token::Many, Token::Byte(b'/'), Token::Many];
        matches!(&*self.parts, [Part::Fixed(tokens)] if **tokens == any)
    }

    pub(crate) fn has_wildcards(&self) -> bool {
        let is_wildcard = |token: &Token| !matches!(token, Token::Byte(_));
        self.tokens_with(&[]).iter().any(is_wildcard)
    }

    /// A text that it matches: every wildcard and variable stands for `x`.
    pub fn example(&self) -> Vec<u8> {
        let byte = |token| match token {
            Token::Byte(byte) => byte,
            Token::One | Token::Many => b'x',
        };
        self.tokens_with(&[Token::One])
            .into_iter()
            .map(byte)
            .collect()
    }

    /// A text that it matches in this request, with `*` for each wildcard. `None` if a variable has
    /// no value.
    pub(crate) fn example_for(&self, request: &Request<'_>) -> Option<String> {
        let byte = |token| match token {
            Token::Byte(byte) => byte,
            Token::One | Token::Many => b'*',
        };
        String::from_utf8(self.with_values(request)?.into_iter().map(byte).collect()).ok()
    }

    /// Whether it matches a text if every variable stands for `x`.
    pub(crate) fn matches_example(&self, text: &[u8]) -> bool {
        run(&self.tokens_with(&[Token::Byte(b'x')]), text)
    }

    /// Whether the pattern has neither wildcards nor variables.
    pub fn is_fixed(&self) -> bool {
        self.parts.iter().all(|part| match part {
            Part::Fixed(tokens) => tokens.iter().all(|token| matches!(token, Token::Byte(_))),
            Part::Variable { .. } => false,
        })
    }

    /// The keys of its variables.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Variable { key, .. } => Some(key.as_str()),
            Part::Fixed(_) => None,
        })
    }

    fn any_value(&self) -> Vec<Token> {
        self.tokens_with(&[Token::Many])
    }

    /// Its tokens, with `variable` in place of each variable.
    fn tokens_with(&self, variable: &[Token]) -> Vec<Token> {
        let parts = self.parts.iter().flat_map(|part| match part {
            Part::Fixed(tokens) => tokens.as_slice(),
            Part::Variable { .. } => variable,
        });
        parts.copied().collect()
    }

    fn with_values(&self, request: &Request<'_>) -> Option<Vec<Token>> {
        let mut all = Vec::new();
        for part in &self.parts {
            match part {
                Part::Fixed(tokens) => all.extend_from_slice(tokens),
                Part::Variable { key, default } => {
                    let value = request.variable(key);
                    let value = value.as_deref().or(default.as_deref())?;
                    let value = match self.ignores_case {
                        true => Cow::Owned(value.to_lowercase()),
                        false => Cow::Borrowed(value),
                    };
                    all.extend(value.bytes().map(Token::Byte));
                }
            }
        }
        Some(all)
    }
}

const INVALID_VARIABLE: &str = "Policy has an invalid variable";

/// Parses the text between `${` and `}`.
fn read_variable(text: &str, at: usize, syntax: Syntax) -> Result<Part, PolicySyntaxError> {
    let (name, default) = match text.split_once(',') {
        None => (text, None),
        Some((name, default)) => {
            let quoted_default = default.trim();
            let default = quoted_default.strip_prefix('\'');
            let Some(default) = default.and_then(|rest| rest.strip_suffix('\'')) else {
                let advice = format!(
                    "write the default value in single quotes: ${{{}, 'value'}}",
                    name.trim()
                );
                return Err(refusal(at, INVALID_VARIABLE, advice));
            };
            (name, Some(default.to_owned()))
        }
    };
    let key =
        keys::read(name.trim(), syntax).map_err(|advice| refusal(at, INVALID_VARIABLE, advice))?;
    Ok(Part::Variable { key, default })
}

/// Lowercases `tokens`, including non-ASCII letters.
fn lowered(tokens: &[Token]) -> Vec<Token> {
    let mut all = Vec::with_capacity(tokens.len());
    let byte_of = |token: &Token| match token {
        Token::Byte(byte) => Some(*byte),
        Token::One | Token::Many => None,
    };
    for piece in tokens.chunk_by(|a, b| byte_of(a).is_some() && byte_of(b).is_some()) {
        let bytes: Vec<u8> = piece.iter().filter_map(byte_of).collect();
        match bytes.is_empty() {
            true => all.extend_from_slice(piece),
            false => {
                let text = String::from_utf8_lossy(&bytes).to_lowercase();
                all.extend(text.bytes().map(Token::Byte));
            }
        }
    }
    all
}

/// Whether `pattern` matches all of `text`, which is UTF-8.
fn run(pattern: &[Token], text: &[u8]) -> bool {
    let (mut in_pattern, mut in_text) = (0, 0);
    // The pattern position after the last `*`, and the end of the text that this `*` matches. There
    // is no need to backtrack to an earlier `*`, because the last one can match anything that an
    // earlier one could.
    let mut last_many = None;
    loop {
        let is_match = match (pattern.get(in_pattern), text.get(in_text)) {
            (None, None) => return true,
            (Some(Token::Many), _) if in_pattern + 1 == pattern.len() => return true,
            (Some(Token::Many), _) => {
                last_many = Some((in_pattern + 1, in_text));
                in_pattern += 1;
                continue;
            }
            (Some(Token::Byte(wanted)), Some(byte)) if wanted == byte => {
                in_text += 1;
                true
            }
            (Some(Token::One), Some(_)) => {
                in_text = next_character(text, in_text);
                true
            }
            _ => false,
        };
        if is_match {
            in_pattern += 1;
            continue;
        }
        match last_many {
            Some((behind, end)) if end < text.len() => {
                let end = next_character(text, end);
                last_many = Some((behind, end));
                (in_pattern, in_text) = (behind, end);
            }
            _ => return false,
        }
    }
}

fn next_character(text: &[u8], at: usize) -> usize {
    let more = text[at + 1..].iter();
    at + 1 + more.take_while(|byte| *byte & 0xc0 == 0x80).count()
}
