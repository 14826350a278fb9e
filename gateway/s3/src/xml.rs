//! Writes response XML. s3s is not used for this, because some clients rely on S3's element order
//! and listing pages are written into a single buffer.
//!
//! Always true: names and values are escaped, so they cannot add elements.

use bytes::Bytes;
use minikv_model::object::checksum::Checksum;
use minikv_model::object::dates;
use minikv_service::ops::OpContext;

pub struct Document {
    text: String,
    root: &'static str,
}

impl Document {
    /// `root` is in S3's namespace.
    pub fn new(root: &'static str) -> Document {
        Document::with_capacity(root, 1024)
    }

    pub fn with_capacity(root: &'static str, bytes: usize) -> Document {
        let mut text = String::with_capacity(bytes);
        text.push_str("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<");
        text.push_str(root);
        text.push_str(" xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">");
        Document { text, root }
    }

    /// Adds text directly to the root element.
    pub fn text(&mut self, value: &str) {
        escape(&mut self.text, value, Controls::Replace);
    }

    /// An element with text.
    pub fn element(&mut self, name: &str, value: impl AsRef<str>) {
        element(&mut self.text, name, value.as_ref());
    }

    /// An element with a listed key, prefix or marker. As in S3, a control
    /// character becomes a reference, which many parsers reject. A substitute would name another key.
    pub fn key(&mut self, name: &str, value: impl AsRef<str>) {
        open(&mut self.text, name);
        escape(&mut self.text, value.as_ref(), Controls::Reference);
        close(&mut self.text, name);
    }

    /// Like `key`, but omitted if the value is `None`.
    pub(crate) fn maybe_key(&mut self, name: &str, value: Option<impl AsRef<str>>) {
        if let Some(value) = value {
            self.key(name, value);
        }
    }

    /// Like `element`, for a constant that needs no escaping.
    #[inline(always)]
    pub(crate) fn constant(&mut self, name: &str, value: &'static str) {
        open(&mut self.text, name);
        self.text.push_str(value);
        close(&mut self.text, name);
    }

    /// An element with text, omitted if the value is `None`.
    pub fn maybe(&mut self, name: &str, value: Option<impl AsRef<str>>) {
        if let Some(value) = value {
            self.element(name, value);
        }
    }

    /// `true` or `false`.
    pub fn flag(&mut self, name: &str, value: bool) {
        self.element(name, if value { "true" } else { "false" });
    }

    pub fn number(&mut self, name: &str, value: u64) {
        open(&mut self.text, name);
        number(&mut self.text, value);
        close(&mut self.text, name);
    }

    /// An element with a timestamp. `ms` is in milliseconds since 1970.
    pub fn timestamp(&mut self, name: &str, ms: u64) {
        open(&mut self.text, name);
        dates::write_rfc3339(&mut self.text, ms);
        close(&mut self.text, name);
    }

    /// An ETag, with its quotes.
    pub fn etag(&mut self, etag: &str) {
        self.text.push_str("<ETag>&quot;");
        escape(&mut self.text, etag, Controls::Replace);
        self.text.push_str("&quot;</ETag>");
    }

    /// A checksum under the name of its algorithm.
    pub fn checksum(&mut self, checksum: &Checksum) {
        let name = format!("Checksum{}", checksum.algorithm.name());
        self.element(&name, checksum.text());
    }

    /// An `Owner` or `Initiator`, with id and display name.
    pub(crate) fn identity_element(&mut self, ctx: &OpContext, name: &str, id: &str) {
        self.inside(name, |inner| inner.identity(ctx, id));
    }

    /// `ID` and `DisplayName`.
    pub fn identity(&mut self, ctx: &OpContext, id: &str) {
        self.element("ID", id);
        self.maybe("DisplayName", ctx.keys().name_of(id));
    }

    /// Appends XML that `part` returned.
    pub fn again(&mut self, written: &str) {
        self.text.push_str(written);
    }

    /// Returns the XML that `fill` writes, so that `again` can append it later.
    pub fn part(fill: impl FnOnce(&mut Document)) -> String {
        let mut part = Document {
            text: String::new(),
            root: "",
        };
        fill(&mut part);
        part.text
    }

    /// An element with child elements.
    pub fn inside(&mut self, name: &str, fill: impl FnOnce(&mut Document)) {
        open(&mut self.text, name);
        fill(self);
        close(&mut self.text, name);
    }

    /// An element with attributes and child elements.
    pub(crate) fn inside_with(
        &mut self,
        name: &str,
        attributes: &str,
        fill: impl FnOnce(&mut Document),
    ) {
        self.text.push('<');
        self.text.push_str(name);
        self.text.push(' ');
        self.text.push_str(attributes);
        self.text.push('>');
        fill(self);
        close(&mut self.text, name);
    }

    pub fn finish(mut self) -> Bytes {
        self.text.push_str("</");
        self.text.push_str(self.root);
        self.text.push('>');
        self.text.into()
    }
}

// With a constant name, the copies become a few stores.
#[inline(always)]
fn open(xml: &mut String, name: &str) {
    xml.push('<');
    xml.push_str(name);
    xml.push('>');
}

#[inline(always)]
fn close(xml: &mut String, name: &str) {
    xml.push_str("</");
    xml.push_str(name);
    xml.push('>');
}

fn number(xml: &mut String, mut value: u64) {
    let mut digits = [0; 20];
    let mut at = digits.len();
    loop {
        at -= 1;
        digits[at] = b'0' + (value % 10) as u8;
        value /= 10;
        if value == 0 {
            break;
        }
    }
    xml.push_str(std::str::from_utf8(&digits[at..]).unwrap_or("0"));
}

/// Writes an element with text.
pub fn element(xml: &mut String, name: &str, value: &str) {
    open(xml, name);
    escape(xml, value, Controls::Replace);
    close(xml, name);
}

/// How to write the control characters that XML does not allow.
#[derive(Clone, Copy)]
enum Controls {
    Replace,
    Reference,
}

/// Writes escaped text. Usually nothing needs escaping.
fn escape(xml: &mut String, value: &str, controls: Controls) {
    let special = |byte: u8| byte < b' ' || matches!(byte, b'&' | b'<' | b'>' | b'"');
    // Without an early exit, the compiler vectorizes this loop.
    if !value.bytes().fold(false, |any, byte| any | special(byte)) {
        return xml.push_str(value);
    }
    let mut rest = value;
    while let Some(at) = rest.bytes().position(special) {
        xml.push_str(&rest[..at]);
        match rest.as_bytes()[at] {
            b'&' => xml.push_str("&amp;"),
            b'<' => xml.push_str("&lt;"),
            b'>' => xml.push_str("&gt;"),
            b'"' => xml.push_str("&quot;"),
            b'\r' => xml.push_str("&#13;"),
            byte @ (b'\n' | b'\t') => xml.push(char::from(byte)),
            byte => match controls {
                Controls::Replace => xml.push('\u{fffd}'),
                Controls::Reference => *xml += &format!("&#x{byte:x};"),
            },
        }
        rest = &rest[at + 1..];
    }
    xml.push_str(rest);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn values_cannot_inject_elements() {
        let mut document = Document::new("Root");
        document.element("A", "</A><B>&\"\r\u{1}");
        document.maybe("None", None::<&str>);
        document.inside_with("C", "kind=\"c\"", |c| c.element("D", ""));
        document.etag("e\"");
        document.timestamp("M", 1_445_412_480_000);
        document.again(&Document::part(|part| part.number("N", u64::MAX)));
        document.number("Zero", 0);
        document.flag("Flag", true);
        let text = String::from_utf8(document.finish().to_vec()).unwrap();
        insta::assert_snapshot!(text, @r#"
        <?xml version="1.0" encoding="UTF-8"?>
        <Root xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><A>&lt;/A&gt;&lt;B&gt;&amp;&quot;&#13;�</A><C kind="c"><D></D></C><ETag>&quot;e&quot;&quot;</ETag><M>2015-10-21T07:28:00.000Z</M><N>18446744073709551615</N><Zero>0</Zero><Flag>true</Flag></Root>
        "#);
    }
}
