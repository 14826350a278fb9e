//! Rejects parts of a document that s3s would skip.
//!
//! s3s ignores attributes, unknown children of the root, and text between elements. Skipping a
//! filter, part or retention would change what a request does. Always true: content that s3s would
//! ignore is rejected as MalformedXML, with its line number.

use minikv_model::config::nearest::nearest;
use quick_xml::events::attributes::Attributes;

use super::tree::Element;
use super::{elements, shown};
use crate::route_table::SUB_RESOURCES;

/// The allowed children of each root element. CreateBucketConfiguration is not checked, because
/// skipping one of its elements cannot cause a loss.
fn children_of_root(root: &str) -> Option<&'static [&'static str]> {
    let root = match root {
        "CompleteMultipartUpload" => return Some(&["Part"]),
        "TagResourceRequest" => return Some(&["Tags"]),
        // Alternative names of a sub-resource's root.
        "BucketLifecycleConfiguration" => "LifecycleConfiguration",
        "ObjectLockLegalHold" => "LegalHold",
        "ObjectLockRetention" => "Retention",
        root => root,
    };
    let mut documents = SUB_RESOURCES.iter().filter_map(|resource| resource.xml);
    documents.find_map(|(name, children)| (name == root).then_some(children))
}

/// `text`: the document that `root` was parsed from.
pub fn check(root: &Element<'_>, text: &str) -> Result<(), String> {
    let known = children_of_root(root.name);
    if let Some(known) = known
        && let Some(child) = root
            .children
            .iter()
            .find(|child| !known.contains(&child.name))
    {
        let near = nearest(child.name, known.iter().copied());
        let near = near.map_or_else(String::new, |near| format!("; did you mean <{near}>?"));
        return Err(child.wrong(text, &format!("<{}> is not known here{near}", child.name)));
    }
    check_content(root, known.is_some(), text)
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
            let name = String::from_utf8_lossy(attribute.key.as_ref());
            let is_known = name == "xmlns" || name.contains(':') || element.name == "Grantee";
            (!is_known).then(|| name.into_owned())
        })
}
