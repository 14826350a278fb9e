//! Parses the XML responses of S3 stores (errors, listings, upload IDs) into a small tree.
//!
//! Do not use it for request bodies (`request_xml` in the S3 crate). It ignores a DOCTYPE, all
//! attributes, and any text outside the root. If there are several roots, it returns the last. It
//! does not limit the number of elements.
//!
//! A conforming tree parser such as `roxmltree` cannot do this job: it rejects the references to
//! control characters with which S3 and minikv list some keys.

use minikv_model::auth::canonical::decode;
use quick_xml::Reader;
use quick_xml::escape::{partial_escape, resolve_predefined_entity};
use quick_xml::events::Event;

/// S3 responses are never deeper than this. Without a limit, a hostile server could exhaust the
/// stack.
const MAX_DEPTH: usize = 16;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Element {
    pub name: String,
    /// Text directly inside.
    pub text: String,
    /// Elements directly inside.
    pub children: Vec<Element>,
}

impl Element {
    /// `None` when the document is not well-formed.
    pub fn parse(xml: &str) -> Option<Element> {
        let mut reader = Reader::from_str(xml);
        reader.config_mut().expand_empty_elements = true;
        let mut open = vec![Element::default()];
        loop {
            match reader.read_event().ok()? {
                Event::Start(_) if open.len() > MAX_DEPTH => return None,
                Event::Start(tag) => open.push(Element {
                    name: tag.local_name().as_ref().to_owned(),
                    ..Element::default()
                }),
                Event::End(_) => {
                    let done = open.pop()?;
                    open.last_mut()?.children.push(done);
                }
                Event::Text(text) => open.last_mut()?.text.push_str(&text),
                Event::CData(text) => open.last_mut()?.text.push_str(&text),
                Event::GeneralRef(entity) => {
                    let text = &mut open.last_mut()?.text;
                    match entity.resolve_char_ref().ok()? {
                        Some(char) => text.push(char),
                        None => text.push_str(resolve_predefined_entity(&entity)?),
                    }
                }
                Event::Eof => break,
                _ => {}
            }
        }
        let mut document = open.pop().filter(|_| open.is_empty())?;
        document.children.pop()
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Element> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The text of the first child with this name, or an empty string.
    pub fn text_of<'a>(&'a self, name: &'a str) -> &'a str {
        self.all(name)
            .next()
            .map_or("", |child| child.text.as_str())
    }

    /// The element as a document. Attributes, and the text between children, are omitted.
    pub fn to_xml(&self) -> String {
        let content = if self.children.is_empty() {
            escaped(&self.text)
        } else {
            self.children.iter().map(Element::to_xml).collect()
        };
        format!("<{0}>{content}</{0}>", self.name)
    }
}

/// Escapes text for use between tags.
pub fn escaped(text: &str) -> String {
    partial_escape(text).into_owned()
}

/// Decodes `encoding-type=url`: `%XX`, and `+` for a space. Text that cannot be decoded is returned
/// unchanged.
pub fn url_decoded(text: &str) -> String {
    decode(text, true).unwrap_or_else(|_| text.to_owned())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn parses_escaped_keys_and_rejects_malformed_documents() {
        let xml = "<?xml version=\"1.0\"?><List xmlns=\"http://s3\"><Item><Key>a&amp;b&#x20;&lt;c</Key></Item>\
                   <Item><Key>d&#x1;</Key></Item><More/></List>";
        let root = Element::parse(xml).unwrap();
        assert_eq!(root.name, "List");
        let keys: Vec<&str> = root.all("Item").map(|item| item.text_of("Key")).collect();
        assert_eq!(keys, ["a&b <c", "d\u{1}"]);
        assert_eq!(root.all("More").count(), 1);
        assert_eq!(root.text_of("Absent"), "");
        assert_eq!(Element::parse("<a><b></a>"), None);
        assert_eq!(Element::parse(&"<a>".repeat(100)), None);
    }

    #[test]
    fn content_around_the_root_is_skipped_but_custom_entities_are_rejected() {
        for xml in [
            "\u{feff}<a>x</a>",
            "<!DOCTYPE a><a>x</a>",
            "text<a>x</a>text",
            "<b/><a>x</a>",
        ] {
            let root = Element::parse(xml).unwrap();
            assert_eq!((&*root.name, &*root.text), ("a", "x"), "{xml}");
        }
        let xml = "<!DOCTYPE a [<!ENTITY e \"x\">]><a>&e;</a>";
        assert_eq!(Element::parse(xml), None);
    }

    #[test]
    fn url_encoded_keys_are_decoded() {
        assert_eq!(url_decoded("a%20b+c%2Bd%C3%A4"), "a b c+dä");
        assert_eq!(url_decoded("100%"), "100%");
    }
}
