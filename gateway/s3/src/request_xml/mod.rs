//! Normalizes request XML for s3s. On its own, s3s stops parsing a number at the first unexpected
//! character, and does not support CDATA, namespaces or most character references.
//!
//! ```text
//!   bytes -> text, in whatever encoding it was saved -> tree -> normalized values -> plain XML for s3s
//! ```
//! Always true:
//! * `<Days>3O</Days>` is rejected with its line number, not read as 3 days;
//! * `<Filter>logs/</Filter>` is rejected, not read as an empty filter;
//! * keys, tags and prefixes reach s3s exactly as they were sent.

mod elements;
mod explain;
mod redundant;
mod schema;
mod structure;
mod tree;

use bytes::Bytes;
use minikv_model::object::text::{self, Syntax};
use quick_xml::escape::partial_escape;
pub use tree::Element;

use super::call::S3Call;
use super::error::WireError;
use super::route_table::SUB_RESOURCES;

/// A MalformedXML error with the reason appended to S3's message.
pub fn malformed(why: &str) -> WireError {
    let mut error = WireError::malformed_xml();
    error.message.push_str(": ");
    error.message.push_str(why);
    error
}

/// The error for a document that s3s or its operation could not use.
pub fn refused(xml: &[u8]) -> WireError {
    explain::explain(xml).map_or_else(WireError::malformed_xml, |why| malformed(&why))
}

/// Rejects every unknown, misplaced or repeated element, for a document that s3s sees only in part.
pub(crate) fn check_strictly(xml: &[u8]) -> Result<(), WireError> {
    explain::explain(xml).map_or(Ok(()), |why| Err(malformed(&why)))
}

/// Like `refused`, for a document that must have this root element.
pub(crate) fn refused_as(xml: &[u8], root: &str) -> WireError {
    let text = String::from_utf8_lossy(xml);
    let why = match tree::parse(&text) {
        Ok(tree) if schema::canonical(tree.name) != root => {
            let why = format!("the root element must be <{root}>, not <{}>", tree.name);
            tree.wrong(&text, &why)
        }
        Ok(_) => explain::explain(xml).unwrap_or_else(|| format!("expected a valid <{root}>")),
        Err(why) => format!(
            "{}; expected <{root}>",
            explain::explain(xml).unwrap_or(why)
        ),
    };
    malformed(&why)
}

/// Like `refused`, for the document of an S3 request.
pub(crate) fn refused_call(call: &S3Call) -> WireError {
    let of_resource = SUB_RESOURCES
        .iter()
        .filter(|resource| call.parameter(resource.name).is_some())
        .find_map(|resource| resource.xml);
    let root = match (call.operation(), of_resource) {
        (_, Some((root, _))) => root,
        ("CompleteMultipartUpload", _) => "CompleteMultipartUpload",
        ("CreateBucket", _) => "CreateBucketConfiguration",
        _ => return refused(&call.document),
    };
    refused_as(&call.document, root)
}

/// Reads a document that `plain` returned, to extract elements that s3s's types lack.
pub fn read<T>(
    xml: &[u8],
    read: impl FnOnce(&Element<'_>) -> Result<T, WireError>,
) -> Result<T, WireError> {
    let text = String::from_utf8_lossy(xml);
    let tree = tree::parse(&text).map_err(|why| malformed(&why))?;
    read(&tree)
}

/// Removes the elements with this name from a document that `plain` returned. In such a document,
/// text is escaped and all elements have end tags.
pub fn without(xml: &[u8], name: &str) -> Bytes {
    let (text, start, end) = (
        String::from_utf8_lossy(xml),
        format!("<{name}"),
        format!("</{name}>"),
    );
    let (mut kept, mut rest) = (String::new(), &*text);
    while let Some((before, element)) = rest.split_once(&start)
        && let Some((_, after)) = element.split_once(&end)
    {
        kept.push_str(before);
        rest = after;
    }
    (kept + rest).into()
}

/// Returns the normalized document to pass to s3s.
pub fn plain(bytes: Bytes) -> Result<Bytes, WireError> {
    let text = text::read(&bytes, Syntax::Xml).map_err(|error| malformed(&error.to_string()))?;
    // One byte-order mark was already removed. The reader below would skip a second one without
    // counting it in its offsets.
    let text = text.trim_start_matches('\u{feff}');
    // Policies are JSON. s3s rejects other bodies that should be XML but are not.
    if !text.trim_start().starts_with('<') {
        return Ok(Bytes::copy_from_slice(text.as_bytes()));
    }
    let mut tree = tree::parse(text).map_err(|why| malformed(&why))?;
    redundant::remove(&mut tree);
    structure::check(&tree, text).map_err(|why| malformed(&why))?;
    let mut plain = Plain::of(text);
    plain
        .write(&tree, tree.name)
        .map_err(|why| malformed(&why))?;
    Ok(plain.out.into())
}

/// Writes normalized XML. Elements stay on their original lines, so that later errors report the
/// right line.
struct Plain<'a> {
    text: &'a str,
    /// The position reached in `text`, in bytes and lines.
    read: (usize, usize),
    out: String,
    /// Lines in `out`.
    lines: usize,
}

fn lines(text: &str) -> usize {
    text.bytes().filter(|byte| *byte == b'\n').count()
}

impl<'a> Plain<'a> {
    fn of(text: &'a str) -> Plain<'a> {
        Plain {
            text,
            read: (0, 0),
            out: String::with_capacity(text.len()),
            lines: 0,
        }
    }

    fn push(&mut self, part: &str) {
        self.lines += lines(part);
        self.out.push_str(part);
    }

    /// `root`: the name of the outermost element.
    fn write(&mut self, element: &Element<'_>, root: &str) -> Result<(), String> {
        let name = element.name;
        let (at, line) = self.read;
        self.read = (element.at, line + lines(&self.text[at..element.at]));
        let tag = lines(element.attributes);
        while self.lines + tag < self.read.1 {
            self.push("\n");
        }
        for part in ["<", name, element.attributes, ">"] {
            self.push(part);
        }
        if element.children.is_empty() {
            let kind = elements::kind(root, name);
            let meant = kind.read(&element.value).map_err(|what| {
                let value = shown(&element.value);
                element.wrong(
                    self.text,
                    &format!("<{name}> must be {what}, not `{value}`"),
                )
            })?;
            self.push(&partial_escape(meant));
        }
        for child in &element.children {
            self.write(child, root)?;
        }
        for part in ["</", name, ">"] {
            self.push(part);
        }
        Ok(())
    }
}

/// Formats a value for an error message: short and on one line.
fn shown(value: &str) -> String {
    let end = value
        .char_indices()
        .nth(40)
        .map_or(value.len(), |(at, _)| at);
    value[..end].escape_debug().to_string()
}

#[cfg(test)]
mod tests;
