//! Diagnoses a document that was rejected without a reason.

use minikv_model::config::nearest::nearest;
use minikv_model::object::dates;

use super::elements::{self, XmlValueKind};
use super::shown;
use super::tree::{self, Element};

/// Describes the problem and its line. Returns `None` if all elements are known and complete.
pub fn explain(xml: &[u8]) -> Option<String> {
    let text = std::str::from_utf8(xml).ok()?;
    if text.trim().is_empty() {
        return Some("the request has no XML body".to_owned());
    }
    match tree::parse(text) {
        Ok(tree) => {
            let (element, why) = find(&tree, tree.name)?;
            Some(element.wrong(text, &why))
        }
        Err(why) => Some(why),
    }
}

/// The first invalid element, and the reason.
fn find<'e, 'a>(element: &'e Element<'a>, root: &str) -> Option<(&'e Element<'a>, String)> {
    let name = element.name;
    let value = shown(&element.value);
    let why = match elements::kind(root, name) {
        _ if !elements::is_known(name) => {
            let near = nearest(name, elements::names());
            let near = near.map_or_else(String::new, |near| format!("; did you mean <{near}>?"));
            Some(format!("<{name}> is not known here{near}"))
        }
        XmlValueKind::Word(words) if !words.contains(&element.value.as_str()) => {
            let words = words.join(" or ");
            Some(format!("<{name}> must be {words}, not `{value}`"))
        }
        XmlValueKind::Date if dates::parse_rfc3339(&element.value).is_none() => Some(format!(
            "<{name}> must be a time like 2026-12-31T00:00:00Z, not `{value}`"
        )),
        _ => elements::required(root, name)
            .iter()
            .find(|child| element.all(child).next().is_none())
            .map(|missing| format!("<{name}> needs <{missing}>")),
    };
    match why {
        Some(why) => Some((element, why)),
        None => element.children.iter().find_map(|child| find(child, root)),
    }
}
