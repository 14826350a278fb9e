//! Diagnoses a document that was rejected without a reason.

use std::collections::BTreeSet;

use minikv_config::nearest::nearest;
use minikv_model::object::checksum::Algorithm;
use minikv_model::object::dates;

use super::elements::{self, XmlValueKind};
use super::tree::{self, Element};
use super::{schema, shown};

/// Describes the problem and its line. Returns `None` if all elements are known and complete.
pub fn explain(xml: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(xml).ok()?;
    if text.trim().is_empty() {
        return Some("the request has no XML body".to_owned());
    }
    match tree::parse(text) {
        Ok(tree) => {
            let (element, why) = find(
                &tree,
                schema::canonical(tree.name),
                schema::children_of_root(tree.name),
            )?;
            Some(element.wrong(text, &why))
        }
        Err(why) => Some(why),
    }
}

/// The first invalid element, and the reason. `allowed` is `None` if unknown children are skipped.
fn find<'e, 'a>(
    element: &'e Element<'a>,
    root: &str,
    allowed: Option<&'static [&'static str]>,
) -> Option<(&'e Element<'a>, String)> {
    if let Some(why) = invalid_value(element, root).or_else(|| missing_child(element, root)) {
        return Some((element, why));
    }
    let name = schema::canonical(element.name);
    let mut seen = BTreeSet::new();
    for child in &element.children {
        if let Some(why) = allowed.and_then(|allowed| unknown_child(name, child.name, allowed)) {
            return Some((child, why));
        }
        if !seen.insert(child.name) && !schema::repeats(name, child.name) {
            return Some((
                child,
                format!("<{name}> can have only one <{}>", child.name),
            ));
        }
        if let Some(found) = find(child, root, Some(schema::children(root, child.name))) {
            return Some(found);
        }
    }
    invalid_choice(element, root).map(|why| (element, why))
}

fn invalid_value(element: &Element<'_>, root: &str) -> Option<String> {
    let (name, value) = (element.name, element.value.as_str());
    let expected = match (elements::kind(root, name), name) {
        (XmlValueKind::Word(words), _) if !words.contains(&value) => words.join(" or "),
        (XmlValueKind::Date, _) if dates::parse_rfc3339(value).is_none() => {
            "a time like 2026-12-31T00:00:00Z".to_owned()
        }
        (XmlValueKind::Number, _) => {
            let max = if name.contains("Size") {
                i64::MAX
            } else {
                i64::from(i32::MAX)
            };
            if value
                .parse::<i64>()
                .is_ok_and(|number| (0..=max).contains(&number))
            {
                return None;
            }
            format!("between 0 and {max}")
        }
        (XmlValueKind::HttpDate, _) if dates::parse_http_date(value).is_none() => {
            "a time like Thu, 31 Dec 2026 00:00:00 GMT".to_owned()
        }
        (_, "Key") if root == schema::LIFECYCLE && value.is_empty() => "a tag key".to_owned(),
        (_, "Grantee") if !element.attributes.contains("xsi:type") => {
            return Some("<Grantee> needs the attribute xsi:type".to_owned());
        }
        _ => return None,
    };
    Some(format!(
        "<{name}> must be {expected}, not `{}`",
        shown(value)
    ))
}

fn missing_child(element: &Element<'_>, root: &str) -> Option<String> {
    schema::required(root, schema::canonical(element.name))
        .iter()
        .find(|child| element.all(child).next().is_none())
        .map(|missing| format!("<{}> needs <{missing}>", element.name))
}

/// Describes a child that is not allowed in its parent.
pub(crate) fn unknown_child(parent: &str, name: &str, allowed: &[&'static str]) -> Option<String> {
    let checksum = name.strip_prefix("Checksum").and_then(Algorithm::by_name);
    if allowed.contains(&name) || (parent == "Part" && checksum.is_some()) {
        return None;
    }
    let hint = nearest(name, allowed.iter().copied())
        .map_or_else(String::new, |near| format!("; did you mean <{near}>?"));
    Some(format!("<{name}> is not known here{hint}"))
}

fn invalid_choice(element: &Element<'_>, root: &str) -> Option<String> {
    let name = element.name;
    let present = |names: &[&'static str]| -> Vec<&'static str> {
        let names = names.iter().copied();
        names
            .filter(|child| element.all(child).next().is_some())
            .collect()
    };
    if let [first, second, ..] = present(schema::exclusive(root, name)).as_slice() {
        let hint = if name == "Filter" {
            "; combine conditions in <And>"
        } else {
            ""
        };
        return Some(format!(
            "<{name}> cannot have both <{first}> and <{second}>{hint}"
        ));
    }
    let choices = schema::any_of(root, name);
    (!choices.is_empty() && present(choices).is_empty())
        .then(|| format!("<{name}> needs <{}>", choices.join("> or <")))
}
