//! JSON values with source positions, for error messages.
//!
//! Always true: no object has duplicate names, and nesting is no deeper than a policy needs.
//!
//! serde_json checks the syntax and decodes strings. This module only tracks where each value
//! begins.

use serde::de::IgnoredAny;

use super::error::{INVALID_JSON, PolicySyntaxError, quoted, refusal};

/// A policy needs six levels: policy, statements, statement, Condition, operator, values.
const DEEPEST: usize = 8;

#[derive(Debug)]
pub(super) struct Value {
    /// Offset in the text.
    pub at: usize,
    pub content: JsonContent,
}

#[derive(Debug)]
pub(super) enum JsonContent {
    Object(Vec<JsonMember>),
    Array(Vec<Value>),
    Text(String),
    /// A number, `true` or `false`, as it is written.
    Plain(String),
    Null,
}

#[derive(Debug)]
pub(super) struct JsonMember {
    pub at: usize,
    pub name: String,
    pub value: Value,
}

impl Value {
    /// A string or a non-empty list of strings, each with its offset. Anything else fails with
    /// `message` and `advice`.
    pub fn texts(
        &self,
        message: &'static str,
        advice: &'static str,
    ) -> Result<Vec<(usize, &str)>, PolicySyntaxError> {
        fn one(value: &Value) -> Option<(usize, &str)> {
            match &value.content {
                JsonContent::Text(text) => Some((value.at, text.as_str())),
                _ => None,
            }
        }
        let texts = match &self.content {
            JsonContent::Array(all) if !all.is_empty() => {
                let wrong = all.iter().find(|value| one(value).is_none());
                if let Some(wrong) = wrong {
                    return Err(refusal(wrong.at, message, advice));
                }
                Some(all.iter().filter_map(one).collect())
            }
            _ => one(self).map(|one| vec![one]),
        };
        texts.ok_or_else(|| refusal(self.at, message, advice))
    }
}

pub(super) fn read(text: &str) -> Result<Value, PolicySyntaxError> {
    if let Err(error) = serde_json::from_str::<IgnoredAny>(text) {
        let lines = text.split_inclusive('\n').take(error.line().max(1) - 1);
        let line_start: usize = lines.map(str::len).sum();
        let mut at = (line_start + error.column().max(1) - 1).min(text.len());
        while !text.is_char_boundary(at) {
            at -= 1;
        }
        if let Some(before) = text[..at].trim_end().strip_suffix(',')
            && text[at..].starts_with(['}', ']'])
            && error.is_syntax()
        {
            return Err(refusal(
                before.len(),
                INVALID_JSON,
                "remove this trailing comma",
            ));
        }
        let what = error.to_string();
        let what = what.split(" at line ").next().unwrap_or_default();
        return Err(refusal(at, INVALID_JSON, what));
    }
    Reader { text, at: 0 }.value(0)
}

/// Walks text that is known to be valid JSON.
struct Reader<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Value, PolicySyntaxError> {
        let first = self.next_byte();
        let at = self.at;
        if depth > DEEPEST {
            return Err(refusal(
                at,
                INVALID_JSON,
                "it is nested deeper than a policy can be",
            ));
        }
        let content = match first {
            Some(b'{') => JsonContent::Object(self.members(depth)?),
            Some(b'[') => JsonContent::Array(self.items(depth)?),
            Some(b'"') => JsonContent::Text(self.text()?),
            _ => match self.plain()? {
                "null" => JsonContent::Null,
                plain => JsonContent::Plain(plain.to_owned()),
            },
        };
        Ok(Value { at, content })
    }

    fn members(&mut self, depth: usize) -> Result<Vec<JsonMember>, PolicySyntaxError> {
        self.at += 1;
        let mut members: Vec<JsonMember> = Vec::new();
        loop {
            match self.next_byte() {
                Some(b'}') => break,
                Some(b',') => self.at += 1,
                _ => {
                    let at = self.at;
                    let name = self.text()?;
                    if members.iter().any(|member| member.name == name) {
                        let twice = format!(
                            "{} appears more than once; write it once, with a list of values",
                            quoted(&name)
                        );
                        return Err(refusal(at, INVALID_JSON, twice));
                    }
                    if self.next_byte() != Some(b':') {
                        return Err(self.broken());
                    }
                    self.at += 1;
                    let value = self.value(depth + 1)?;
                    members.push(JsonMember { at, name, value });
                }
            }
        }
        self.at += 1;
        Ok(members)
    }

    fn items(&mut self, depth: usize) -> Result<Vec<Value>, PolicySyntaxError> {
        self.at += 1;
        let mut items = Vec::new();
        loop {
            match self.next_byte() {
                Some(b']') => break,
                Some(b',') => self.at += 1,
                _ => items.push(self.value(depth + 1)?),
            }
        }
        self.at += 1;
        Ok(items)
    }

    fn text(&mut self) -> Result<String, PolicySyntaxError> {
        let rest = self.rest();
        let mut end = 1;
        loop {
            match rest.get(end) {
                Some(b'"') => break,
                Some(b'\\') => end += 2,
                Some(_) => end += 1,
                None => return Err(self.broken()),
            }
        }
        let written = self.text.get(self.at..=self.at + end);
        let decoded = serde_json::from_str(written.unwrap_or_default());
        // Decoding can still fail, for example on an unpaired surrogate.
        let decoded = decoded.map_err(|_| self.broken())?;
        self.at += end + 1;
        Ok(decoded)
    }

    fn plain(&mut self) -> Result<&'a str, PolicySyntaxError> {
        let is_end = |byte: &u8| b",]} \t\r\n".contains(byte);
        let rest = self.rest();
        let length = rest.iter().position(is_end).unwrap_or(rest.len());
        let start = self.at;
        match self.text.get(start..start + length) {
            None | Some("") => Err(self.broken()),
            Some(plain) => {
                self.at += length;
                Ok(plain)
            }
        }
    }

    /// Skips whitespace and returns the next byte without consuming it.
    fn next_byte(&mut self) -> Option<u8> {
        let is_space = |byte: &&u8| b" \t\r\n".contains(byte);
        self.at += self.rest().iter().take_while(is_space).count();
        self.rest().first().copied()
    }

    fn rest(&self) -> &[u8] {
        self.text.as_bytes().get(self.at..).unwrap_or_default()
    }

    fn broken(&self) -> PolicySyntaxError {
        refusal(self.at, INVALID_JSON, "this is not a valid JSON value")
    }
}
