//! Rejects parts of a document that s3s would skip.
//!
//! s3s ignores attributes, unknown children of the root or of a list, and text between elements.
//! Skipping a filter, part or retention would change what a request does.
//!
//! Always true: content that s3s would ignore is rejected as MalformedXML, with its line number.

use quick_xml::events::attributes::Attributes;

use super::explain::unknown_child;
use super::schema::{self, children_of_root};
use super::tree::Element;
use super::{elements, shown};

/// `text`: the document that `root` was parsed from.
pub fn check(root: &Element<'_>, text: &str) -> Result<(), String> {
    let known = children_of_root(root.name);
    if let Some(known) = known {
        check_children(root, known, text)?;
    }
    check_content(root, known.is_some(), text)
}

fn check_children(parent: &Element<'_>, known: &[&'static str], text: &str) -> Result<(), String> {
    for child in &parent.children {
        if let Some(why) = unknown_child(parent.name, child.name, known) {
            return Err(child.wrong(text, &why));
        }
    }
    Ok(())
}

fn check_content(element: &Element<'_>, is_root: bool, text: &str) -> Result<(), String> {
    let name = element.name;
    if let Some(attribute) = ignored_attribute(element) {
        let why = format!(
            "<{name}> has no attribute `{}`; use an element",
            shown(&attribute)
        );
        return Err(element.wrong(text, &why));
    }
    let value = element.value.trim();
    if !value.is_empty()
        && (is_root || !element.children.is_empty() || elements::is_container(name))
    {
        let why = format!(
            "<{name}> must contain only elements, not the text `{}`",
            shown(value)
        );
        return Err(element.wrong(text, &why));
    }
    if matches!(
        name,
        "AccessControlList" | "RoutingRules" | "TagSet" | "Tags"
    ) {
        check_children(element, schema::children("", name), text)?;
    }
    let mut children = element.children.iter();
    children.try_for_each(|child| check_content(child, false, text))
}

/// Finds an attribute that would be ignored. S3's only attributes are namespaces and the type of a
/// grantee.
fn ignored_attribute(element: &Element<'_>) -> Option<String> {
    Attributes::new(element.attributes, 0)
        .with_checks(false)
        .find_map(|attribute| {
            let Ok(attribute) = attribute else {
                return Some(element.attributes.trim().to_owned());
            };
            let name = attribute.key.as_ref();
            let is_known = name == "xmlns" || name.contains(':') || element.name == "Grantee";
            (!is_known).then(|| name.to_owned())
        })
}
