//! Writes a merged page into the server's response to the same request, which has no entries. No I/O.

use std::fmt::Write;

use minikv_model::auth::canonical;
use minikv_model::object::listing::Naming;
use minikv_model::object::moving::{DetailRights, ListedVersion, ListingKind, MergedListing};
use minikv_model::object::token::{ListingScope, TokenKey};
use minikv_service::outbound::xml::Element;

/// Limits the header in which the command asks for `DetailRights`.
const MAX_LISTED_BYTES: usize = 8 << 10;
const LISTED_OVERHEAD: usize = 40;
/// The beginnings of the names in `UserMetadata`. MinIO also lists locks, which need other permissions.
const OF_METADATA: [&str; 4] = ["cache-control", "content-", "expires", "x-amz-meta-"];

pub struct MergedPage {
    pub listing: MergedListing,
    /// Each name with its line in the listing of either store. A common prefix has none.
    pub entries: Vec<(String, Option<Element>)>,
    pub is_truncated: bool,
    /// Those of the first entries. The others show no details.
    pub rights: Vec<DetailRights>,
}

fn element(name: &str, text: impl Into<String>, children: Vec<Element>) -> Element {
    let (name, text) = (name.to_owned(), text.into());
    Element {
        name,
        text,
        children,
    }
}

fn set(parent: &mut Element, name: &str, text: impl Into<String>) {
    let new = element(name, text, Vec::new());
    match parent.children.iter_mut().find(|child| child.name == name) {
        Some(old) => *old = new,
        None => parent.children.push(new),
    }
}

/// The tags as minikv writes them.
fn tags_of(line: &Element) -> String {
    let pairs = canonical::query_pairs(line.text_of("UserTags"));
    canonical::query(&pairs.unwrap_or_default(), "")
}

/// Leaves the details that minikv would show to this client.
fn limit_details(line: &mut Element, rights: DetailRights) {
    let tags = tags_of(line);
    line.children.retain_mut(|child| match child.name.as_str() {
        "UserMetadata" => {
            child.children.retain(|entry| {
                let name = entry.name.to_ascii_lowercase();
                OF_METADATA.iter().any(|start| name.starts_with(start))
            });
            rights.metadata
        }
        "UserTags" | "Internal" => false,
        _ => true,
    });
    if rights.tags && !tags.is_empty() {
        set(line, "UserTags", tags);
    }
}

impl MergedPage {
    /// The next entries whose `rights` the server must decide.
    pub fn undecided(&self) -> Vec<ListedVersion> {
        let (mut listed, mut bytes) = (Vec::new(), 0);
        for (name, line) in self.entries.iter().skip(self.rights.len()) {
            if !self.listing.with_details || bytes > MAX_LISTED_BYTES {
                break;
            }
            let version = ListedVersion {
                key: canonical::encode(name, true),
                is_latest: line
                    .as_ref()
                    .is_none_or(|it| it.text_of("IsLatest") != "false"),
                tags: line.as_ref().map(tags_of).unwrap_or_default(),
            };
            bytes += version.key.len() + version.tags.len() + LISTED_OVERHEAD;
            listed.push(version);
        }
        listed
    }

    pub fn write(self, mut page: Element, asks_owner: bool, tokens: &TokenKey) -> String {
        let MergedPage {
            listing,
            entries,
            is_truncated,
            rights,
        } = self;
        let naming = match page.text_of("EncodingType") {
            "url" => Naming::Url,
            _ => Naming::Plain,
        };
        set(&mut page, "IsTruncated", is_truncated.to_string());
        if listing.kind == ListingKind::ObjectsV2 {
            set(&mut page, "KeyCount", entries.len().to_string());
        }
        match (listing.kind, entries.last().filter(|_| is_truncated)) {
            (ListingKind::Objects, Some((last, _))) if !listing.delimiter.is_empty() => {
                set(&mut page, "NextMarker", naming.write(last));
            }
            (ListingKind::ObjectsV2, Some((last, _))) => {
                let scope = ListingScope {
                    purpose: "objects",
                    bucket: listing.bucket_id,
                    prefix: &listing.prefix,
                    delimiter: &listing.delimiter,
                };
                set(
                    &mut page,
                    "NextContinuationToken",
                    tokens.seal(scope, last.as_bytes()),
                );
            }
            (ListingKind::Versions, Some((last, line))) => {
                set(&mut page, "NextKeyMarker", naming.write(last));
                if let Some(line) = line {
                    set(&mut page, "NextVersionIdMarker", line.text_of("VersionId"));
                }
            }
            _ => {}
        }
        let mut prefixes = Vec::new();
        for (index, (name, line)) in entries.into_iter().enumerate() {
            let Some(mut line) = line else {
                let prefix = element("Prefix", naming.write(&name), Vec::new());
                prefixes.push(element("CommonPrefixes", "", vec![prefix]));
                continue;
            };
            set(&mut line, "Key", naming.write(&name));
            // MinIO gives a delete marker these elements too.
            let is_marker = line.name == "DeleteMarker";
            let rights = rights.get(index).filter(|_| !is_marker);
            limit_details(&mut line, rights.copied().unwrap_or_default());
            let is_of_object = |name: &str| ["ETag", "Size", "StorageClass"].contains(&name);
            line.children
                .retain(|it| it.name != "Owner" && !(is_marker && is_of_object(&it.name)));
            if asks_owner || listing.kind != ListingKind::ObjectsV2 {
                let id = element("ID", listing.owner.clone(), Vec::new());
                line.children.push(element("Owner", "", vec![id]));
            }
            page.children.push(line);
        }
        let root = &page.name;
        let mut text = format!(
            r#"<?xml version="1.0" encoding="UTF-8"?><{root} xmlns="http://s3.amazonaws.com/doc/2006-03-01/">"#
        );
        let content = String::from_iter(page.children.iter().chain(&prefixes).map(Element::to_xml));
        for character in content.chars() {
            if character < ' ' {
                write!(text, "&#{};", u32::from(character)).expect("a string can grow");
            } else {
                text.push(character);
            }
        }
        format!("{text}</{root}>")
    }
}
