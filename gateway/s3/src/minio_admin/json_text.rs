//! Collects a long JSON array or object as text, which takes a tenth of the memory of a `Value`.

use std::fmt::Display;

use serde_json::json;

/// The entries, without the brackets or braces.
#[derive(Default)]
pub struct JsonEntries(String);

impl JsonEntries {
    /// Adds an element, which must be JSON. Returns the number of bytes added.
    pub fn push(&mut self, element: impl Display) -> usize {
        let before = self.0.len();
        self.0.push_str(if before > 0 { "," } else { "" });
        self.0.push_str(&element.to_string());
        self.0.len() - before
    }

    /// Like `push`, for a field.
    pub fn insert(&mut self, name: &str, value: impl Display) -> usize {
        self.push(format_args!("{}:{value}", json!(name)))
    }

    pub(crate) fn into_array(mut self) -> String {
        self.0.insert(0, '[');
        self.0 + "]"
    }

    pub(crate) fn into_object(mut self) -> String {
        self.0.insert(0, '{');
        self.0 + "}"
    }
}

/// The text of an object whose values are JSON.
pub fn object<const N: usize>(fields: [(&str, String); N]) -> String {
    let mut all = JsonEntries::default();
    for (name, value) in fields {
        all.insert(name, "");
        all.0.push_str(&value);
    }
    all.into_object()
}
