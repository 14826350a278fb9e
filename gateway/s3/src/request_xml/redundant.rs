//! Removes what serializers add to a document without changing its meaning, and corrects the name
//! of its root.
//!
//! Always true: unknown content is removed only from tags and part lists, and only from an element
//! that has all of its children. Anywhere else, it could be a misspelled filter, version or
//! protection, so `structure` or s3s rejects it.

use super::schema;
use super::tree::Element;

const PART_LIST: &str = "CompleteMultipartUpload";
/// The search for repeated values is quadratic, and only lists have more children than this.
const MAX_FIELDS: usize = 16;

pub fn remove(root: &mut Element<'_>) {
    let name = root_name(root);
    root.name = name;
    prune(root, name);
}

/// Some SDKs name the root after their own type.
fn root_name<'a>(root: &Element<'a>) -> &'a str {
    let is_unknown = schema::children_of_root(root.name).is_none();
    if is_unknown && has(root, "Part") {
        PART_LIST
    } else if is_unknown && has(root, "Object") {
        "Delete"
    } else {
        schema::canonical(root.name)
    }
}

fn has(element: &Element<'_>, name: &str) -> bool {
    element.all(name).next().is_some()
}

fn prune(element: &mut Element<'_>, root: &str) {
    let name = element.name;
    if is_complete(element, root) {
        if !is_significant(element.attributes) {
            element.attributes = "";
        }
        element
            .children
            .retain(|child| !is_plain_value(child) || is_significant(child.name));
    }
    element.children.retain(|child| !is_unset(child));
    for at in (1..element.children.len().min(MAX_FIELDS)).rev() {
        let (earlier, child) = (&element.children[..at], &element.children[at]);
        let is_copy = earlier
            .iter()
            .any(|first| first.name == child.name && first.value == child.value);
        if is_copy
            && is_plain_value(child)
            && !child.value.is_empty()
            && !schema::repeats(name, child.name)
        {
            element.children.remove(at);
        }
    }
    for child in &mut element.children {
        prune(child, root);
    }
}

fn is_complete(element: &Element<'_>, root: &str) -> bool {
    match (root, element.name) {
        (PART_LIST, PART_LIST) => has(element, "Part"),
        (PART_LIST, "Part") => has(element, "PartNumber") && has(element, "ETag"),
        ("Tagging", "Tagging") => element.count_descendants("Tag") > 0,
        ("Tagging", "TagSet") => has(element, "Tag"),
        ("Tagging", "Tag") => has(element, "Key") && has(element, "Value"),
        _ => false,
    }
}

fn is_plain_value(element: &Element<'_>) -> bool {
    element.children.is_empty() && element.attributes.trim().is_empty()
}

/// Whether this could name a part, a tag, a checksum or a condition. The `<Size>` that a client
/// copies from ListParts does not.
fn is_significant(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let words = [
        "part",
        "tag",
        "key",
        "value",
        "sum",
        "crc",
        "sha",
        "md5",
        "hash",
        "objectsize",
        "match",
    ];
    words.iter().any(|word| name.contains(word))
}

/// An optional element that is empty, and whose absence widens nothing.
fn is_unset(element: &Element<'_>) -> bool {
    let is_optional = matches!(
        element.name,
        "Quiet" | "MfaDelete" | "MFADelete" | "BucketKeyEnabled"
    ) || element.name.starts_with("Checksum");
    is_optional && is_plain_value(element) && element.value.trim().is_empty()
}
