//! Parses a request body into a tree that borrows from it and keeps positions for error messages.
//!
//! Elsewhere: responses of other stores (`outbound::xml`), whose parser accepts documents that this
//! one must reject.

use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesRef, Event};

/// S3's documents need a depth of 6.
const MAX_DEPTH: usize = 32;
/// A list of 10,000 parts has 50,000 elements.
const MAX_ELEMENTS: usize = 100_000;

#[derive(Debug)]
pub struct Element<'a> {
    /// Without its namespace: some clients write `<ns0:Key>`.
    pub name: &'a str,
    /// The raw attributes, including the leading space.
    pub attributes: &'a str,
    /// The element's decoded text. If the element has children, this is the text between them.
    pub value: String,
    pub children: Vec<Element<'a>>,
    /// The offset just after the start tag.
    pub(super) at: usize,
}

impl Element<'_> {
    /// The children of this name.
    pub fn all<'e>(&'e self, name: &'e str) -> impl Iterator<Item = &'e Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// How many elements of this name it contains, at any depth.
    pub(crate) fn count_descendants(&self, name: &str) -> usize {
        let count = |child: &Self| usize::from(child.name == name) + child.count_descendants(name);
        self.children.iter().map(count).sum()
    }

    /// An error about this element, with its line.
    pub fn wrong(&self, text: &str, why: &str) -> String {
        at_line(text, self.at, why)
    }
}

fn at_line(text: &str, at: usize, why: &str) -> String {
    let before = text.as_bytes().iter().take(at);
    let line = 1 + before.filter(|byte| **byte == b'\n').count();
    format!("line {line}: {why}")
}

/// Returns the root element. Errors include the line number.
pub fn parse(text: &str) -> Result<Element<'_>, String> {
    let mut reader = Reader::from_str(text);
    let mut open: Vec<Element<'_>> = Vec::new();
    let mut whole = None;
    let mut elements = 0;
    loop {
        let event = reader.read_event().map_err(|error| {
            let at = usize::try_from(reader.error_position()).unwrap_or(text.len());
            let cause = std::error::Error::source(&error).unwrap_or(&error);
            at_line(text, at, &cause.to_string())
        })?;
        let at = usize::try_from(reader.buffer_position()).unwrap_or(text.len());
        let wrong = |why: &str| at_line(text, at, why);
        let (closed, value) = match event {
            Event::Start(tag) | Event::Empty(tag) if whole.is_some() => {
                let name = tag.name().as_ref().to_owned();
                return Err(wrong(&format!("<{name}> follows the end of the document")));
            }
            Event::Start(_) | Event::Empty(_)
                if open.len() == MAX_DEPTH || elements == MAX_ELEMENTS =>
            {
                return Err(wrong("there are too many elements"));
            }
            Event::Start(tag) => {
                elements += 1;
                // The tag's text ends just before the `>`.
                let tag = &text[at - 1 - tag.len()..at - 1];
                open.push(element(tag, at));
                continue;
            }
            Event::Empty(tag) => {
                elements += 1;
                // The tag's text ends just before the `/>`.
                let tag = &text[at - 2 - tag.len()..at - 2];
                (Some(element(tag, at)), None)
            }
            Event::End(_) => (open.pop(), None),
            Event::Text(part) => (None, Some(part.into_inner())),
            Event::CData(part) => (None, Some(part.into_inner())),
            Event::GeneralRef(reference) => {
                let resolved = resolve(&reference).ok_or_else(|| {
                    let name = &*reference;
                    wrong(&format!(
                        "unknown XML entity &{name};; use the character itself"
                    ))
                })?;
                (None, Some(resolved.into()))
            }
            // A name alone declares no entities.
            Event::DocType(name) if name.bytes().all(|byte| byte.is_ascii_alphanumeric()) => {
                continue;
            }
            Event::DocType(_) => return Err(wrong("a DOCTYPE is not allowed")),
            Event::Eof => break,
            Event::Comment(_) | Event::Decl(_) | Event::PI(_) => continue,
        };
        let parent = open.last_mut();
        match (closed, value, parent) {
            (Some(closed), _, Some(parent)) => parent.children.push(closed),
            (Some(closed), _, None) => whole = Some(closed),
            (None, Some(value), Some(parent)) => parent.value.push_str(&value),
            (None, Some(value), None) => {
                // Some programs end a body with NUL or Ctrl-Z.
                let has_text = value.chars().any(|c| !c.is_whitespace() && !c.is_control());
                if has_text && text.contains('<') {
                    return Err(wrong("there is text outside the root element"));
                }
            }
            (None, None, _) => {}
        }
    }
    if let Some(open) = open.last() {
        return Err(open.wrong(text, &format!("<{}> has no end tag", open.name)));
    }
    whole.ok_or_else(|| at_line(text, 0, "there is no XML element"))
}

/// `tag` is the text between `<` and `>`.
fn element(tag: &str, at: usize) -> Element<'_> {
    let end = tag.find(|c: char| c.is_ascii_whitespace());
    let (name, attributes) = tag.split_at(end.unwrap_or(tag.len()));
    Element {
        name: name.rsplit(':').next().unwrap_or(name),
        attributes,
        value: String::new(),
        children: Vec::new(),
        at,
    }
}

fn resolve(reference: &BytesRef<'_>) -> Option<String> {
    if let Some(character) = reference.resolve_char_ref().ok()? {
        return Some(character.to_string());
    }
    resolve_xml_entity(reference).map(str::to_owned)
}
