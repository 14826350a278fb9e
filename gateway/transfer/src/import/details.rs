//! Recognizes an unchanged version from two listings with metadata, which saves three or more
//! requests for it. No I/O.
//!
//! Always true: a version that differs, or of which a listing may omit something, does not count as
//! unchanged.
//!
//! Elsewhere: comparing and updating those versions (`refresh`).

use http::header::EXPIRES;
use http::{HeaderMap, HeaderName, HeaderValue};
use minikv_model::auth::canonical::query_pairs;
use minikv_model::object::import::{LOCK_ELEMENT, TTL_ELEMENT};
use minikv_service::outbound::xml::Element;

use super::attributes::{Attributes, TagSet};
use super::changes::{Compared, Update};
use super::listing::Version;

/// What `metadata=true` adds to a listed version.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Details {
    pub headers: HeaderMap,
    tags: TagSet,
    /// Whether the store lists both tags and locks. Older versions of MinIO and minikv do not.
    is_complete: bool,
    /// `None` unless the store is minikv, and shows the version's metadata and tags.
    pub has_ttl: Option<bool>,
}

impl Details {
    /// `None` if the entry has no details, or invalid ones.
    pub fn parse(line: &Element) -> Option<Box<Details>> {
        let metadata = line.all("UserMetadata").next()?;
        let lock = line.all(LOCK_ELEMENT).next();
        let mut headers = HeaderMap::new();
        for entry in lock
            .into_iter()
            .chain([metadata])
            .flat_map(|list| &list.children)
        {
            let name = HeaderName::try_from(&entry.name).ok()?;
            headers
                .try_append(name, HeaderValue::from_bytes(entry.text.as_bytes()).ok()?)
                .ok()?;
        }
        let mut tags = query_pairs(line.text_of("UserTags")).ok()?;
        tags.sort_unstable();
        // MinIO gained `Internal` after `UserTags`.
        let is_complete = lock.or(line.all("Internal").next()).is_some();
        Some(Box::new(Details {
            headers,
            tags,
            is_complete,
            has_ttl: line.all(TTL_ELEMENT).next().map(|ttl| ttl.text != "0"),
        }))
    }

    pub fn lacks_tags(&self) -> bool {
        self.is_complete && self.tags.is_empty()
    }

    fn attributes(&self, now_ms: u64) -> Option<Attributes> {
        let shown = Attributes::of_headers(&self.headers, now_ms).ok()?;
        Some(Attributes {
            tags: Some(self.tags.clone()),
            retention: Some(shown.retention.flatten()),
            hold: Some(shown.hold.flatten()),
        })
    }
}

/// What is known about the attributes that the listings of a bucket do not show.
#[derive(Clone, Copy, Default)]
pub(crate) struct ListingEvidence {
    /// MinIO omits tags that the access key may not read.
    pub source_shows_all_tags: bool,
    pub source_has_no_lock: bool,
    pub destination_has_no_lock: bool,
    /// No listing shows ACLs.
    pub source_may_have_acls: bool,
}

impl ListingEvidence {
    pub fn is_unchanged(self, version: &Version, copy: &Version, now_ms: u64) -> bool {
        let (Some(theirs), Some(ours)) = (&version.details, &copy.details) else {
            return false;
        };
        let shows_tags = theirs.has_ttl.is_some();
        let is_all_shown = !self.source_may_have_acls
            && (theirs.is_complete || (shows_tags && self.source_has_no_lock))
            && (shows_tags || self.source_shows_all_tags || !theirs.tags.is_empty())
            && (ours.is_complete || self.destination_has_no_lock);
        // MinIO does not list `Expires`. Only a write can change it: at the source, that gives the
        // version a new time, and at the destination, it removes the mark of the import.
        let mut stored = ours.headers.clone();
        if !theirs.headers.contains_key(EXPIRES) {
            stored.remove(EXPIRES);
        }
        let compared = Compared::new((version, &theirs.headers), (copy, &stored));
        let is_same_write =
            copy.has_imported_tags && !compared.is_outdated && !compared.is_of_later_write;
        let attributes = theirs.attributes(now_ms).zip(ours.attributes(now_ms));
        is_all_shown
            && is_same_write
            && !compared.headers_differ
            && attributes.is_some_and(|(theirs, ours)| Update::all(theirs, &ours, true).is_empty())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const TAGS: &str = "<UserTags>k=v</UserTags>";
    const HOLD: &str = "<x-amz-object-lock-legal-hold>ON</x-amz-object-lock-legal-hold>";

    fn listed(xml: &str) -> Version {
        Version {
            details: Details::parse(&Element::parse(&format!("<Version>{xml}</Version>")).unwrap()),
            preserved_ms: Some(0),
            has_imported_tags: true,
            ..Version::default()
        }
    }

    #[test]
    fn version_is_unchanged_only_if_the_listings_prove_it() {
        let start = format!("{TAGS}<UserMetadata><X-Amz-Meta-A>red</X-Amz-Meta-A>");
        let theirs = format!("{start}{HOLD}</UserMetadata><Internal/>");
        let ours =
            format!("{start}<expires>0</expires></UserMetadata><ObjectLock>{HOLD}</ObjectLock>");
        let mut evidence = ListingEvidence::default();
        assert!(evidence.is_unchanged(&listed(&theirs), &listed(&ours), 0));
        for (old, new) in [
            ("red", "blue"),
            ("k=v", "k=w"),
            ("ON", "OFF"),
            (HOLD, ""),
            ("<Internal/>", ""),
        ] {
            let changed = listed(&theirs.replace(old, new));
            assert!(!evidence.is_unchanged(&changed, &listed(&ours), 0), "{old}");
        }
        let rewritten = Version {
            modified_ms: 1,
            ..listed(&theirs)
        };
        assert!(!evidence.is_unchanged(&rewritten, &listed(&ours), 0));

        let [theirs, ours] = [theirs, ours].map(|xml| listed(&xml.replace(TAGS, "")));
        assert!(!evidence.is_unchanged(&theirs, &ours, 0));
        evidence.source_shows_all_tags = true;
        assert!(evidence.is_unchanged(&theirs, &ours, 0));
    }
}
