//! Reads, compares and adapts the documents of bucket settings. No I/O.

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_s3::parse_lifecycle;
use minikv_service::outbound::xml::Element;

use super::notifications::NotificationRules;
use super::policy;

pub fn parsed(document: &[u8]) -> Option<Element> {
    std::str::from_utf8(document).ok().and_then(Element::parse)
}

/// Whether the document has any content. For some settings, an empty document means that they are
/// not set. A policy is JSON, not XML.
fn says_something(document: &[u8]) -> bool {
    match parsed(document) {
        Some(root) => !root.children.is_empty(),
        None => !document.trim_ascii().is_empty(),
    }
}

/// Object lock without a default retention does not count as a setting.
pub fn is_set(resource: &str, document: &[u8]) -> bool {
    says_something(document) && (resource != "object-lock" || has_rule(document))
}

pub fn has_rule(document: &[u8]) -> bool {
    parsed(document).is_some_and(|root| root.all("Rule").next().is_some())
}

/// Whether an ACL grants access to anonymous users or to any authenticated user.
pub fn is_public(acl: &[u8]) -> bool {
    let text = String::from_utf8_lossy(acl);
    ["AllUsers", "AuthenticatedUsers"]
        .iter()
        .any(|group| text.contains(&format!("/groups/global/{group}")))
}

/// Whether an ACL has a grantee other than the owner.
pub fn is_shared(acl: &Element) -> bool {
    let owner = acl
        .all("Owner")
        .next()
        .map_or("", |owner| owner.text_of("ID"));
    let grants = acl
        .all("AccessControlList")
        .flat_map(|list| list.all("Grant"));
    let others: BTreeSet<_> = grants
        .flat_map(|grant| grant.all("Grantee"))
        .filter(|grantee| grantee.text_of("ID") != owner || owner.is_empty())
        .map(|grantee| grantee.text_of("ID"))
        .collect();
    // Garage names no owner, and lists the caller as the only grantee.
    others.len() > usize::from(owner.is_empty()) || is_public(acl.to_xml().as_bytes())
}

/// A text that is equal for equivalent documents, whatever their element order and whitespace.
pub fn canonical(document: &[u8]) -> String {
    fn sorted(mut element: Element) -> Element {
        element.text = element.text.trim().to_owned();
        element.children = element.children.into_iter().map(sorted).collect();
        // minikv shows these defaults, and other stores omit them.
        element.children.retain(|child| {
            let has_default = child.name == "BucketKeyEnabled"
                || element.name == "PublicAccessBlockConfiguration";
            !has_default || child.text != "false"
        });
        element.children.sort_by_cached_key(Element::to_xml);
        element
    }
    match parsed(document) {
        Some(root) if root.name == "NotificationConfiguration" => {
            NotificationRules::new(&root).canonical()
        }
        Some(root) => sorted(root).to_xml(),
        None => policy::canonical(document),
    }
}

pub fn is_same(one: &[u8], other: &[u8]) -> bool {
    canonical(one) == canonical(other)
}

/// Moves the prefixes of lifecycle rules into filters, if minikv rejects them otherwise. Like S3, it
/// does not allow overlapping prefixes in the older form, but MinIO does.
pub fn with_filters(rules: Bytes) -> Bytes {
    let Some(mut root) = parsed(&rules).filter(|_| parse_lifecycle(rules.clone()).is_none()) else {
        return rules;
    };
    for rule in &mut root.children {
        let is_empty = |child: &Element| child.name == "Filter" && child.children.is_empty();
        if rule.all("Prefix").next().is_some() {
            rule.children.retain(|child| !is_empty(child));
        }
        for prefix in rule.children.iter_mut().filter(|it| it.name == "Prefix") {
            *prefix = Element {
                name: "Filter".to_owned(),
                text: String::new(),
                children: vec![prefix.clone()],
            };
        }
    }
    root.to_xml().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_document_counts_as_unset() {
        assert!(!says_something(b"<NotificationConfiguration xmlns=\"x\"/>"));
        assert!(says_something(b"{\"Statement\": []}"));
        assert!(says_something(b"<Tagging><TagSet/></Tagging>"));
    }

    #[test]
    fn only_grantee_of_an_acl_without_an_owner_is_not_another_account() {
        for (owner, grantees, expected) in [
            ("a", "a", false),
            ("a", "b", true),
            ("", "a a", false),
            ("", "a b", true),
        ] {
            let grant = |id: &str| format!("<Grant><Grantee><ID>{id}</ID></Grantee></Grant>");
            let grants = grantees.split(' ').map(grant).collect::<Vec<_>>().concat();
            let acl = format!(
                "<A><Owner><ID>{owner}</ID></Owner><AccessControlList>{grants}</AccessControlList></A>"
            );
            assert_eq!(is_shared(&Element::parse(&acl).unwrap()), expected, "{acl}");
        }
    }

    #[test]
    fn documents_are_compared_by_meaning() {
        let one = b"<A xmlns=\"x\"><B>1</B><C> 2 </C></A>";
        assert!(is_same(one, b"<A>\n <C>2</C>\n <B>1</B>\n</A>"));
        assert!(!is_same(one, b"<A><B>2</B><C>2</C></A>"));
        assert!(is_same(b"{\"a\": 1}", b"{ \"a\":1 }"));
        assert!(!is_same(b"{\"a\": 1}", b"{\"a\": 2}"));
    }
}
