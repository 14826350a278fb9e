//! Reads the attributes of a version that can change without affecting its ETag or date: tags,
//! retention and legal hold. It also looks for an ACL, which is reported instead of copied.
//!
//! S3 omits their headers if the access key may not read them, so a missing header proves nothing.
//! Permissions can differ by prefix, so any attribute that a version's headers do not show is
//! requested separately.
//!
//! Always true: an attribute that could not be read is `None`, never empty, and is counted in the
//! report.

use std::cell::Cell;

use http::{HeaderMap, Method};
use minikv_model::object::{dates, replica};
use minikv_service::outbound::copy::{
    LEGAL_HOLD, LOCK_MODE, LOCK_UNTIL, TAG_COUNT, put_attributes,
};
use minikv_service::outbound::xml::Element;

use super::bucket::Inspected;
use super::documents::is_shared;
use super::headers;
use super::report::Report;
use super::settings::{is_denied, is_not_offered};
use super::transfer::at_source;
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall, TOO_LARGE};

const MAX_DOCUMENT_BYTES: usize = 64 << 10;
/// Root elements of the responses. Their names vary between stores.
const DOCUMENTS: [&str; 6] = [
    "AccessControlPolicy",
    "Tagging",
    "Retention",
    "ObjectLockRetention",
    "LegalHold",
    "ObjectLockLegalHold",
];

/// Sorted by key.
pub type TagSet = Vec<(String, String)>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Attribute {
    Tags,
    Retention,
    LegalHold,
    Acl,
}

impl Attribute {
    pub const ALL: [Attribute; 4] = [
        Attribute::Tags,
        Attribute::Retention,
        Attribute::LegalHold,
        Attribute::Acl,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Attribute::Tags => "tags",
            Attribute::Retention => "retention",
            Attribute::LegalHold => "legal holds",
            Attribute::Acl => "object ACLs",
        }
    }

    pub fn resource(self) -> &'static str {
        match self {
            Attribute::Tags => "tagging",
            Attribute::Retention => "retention",
            Attribute::LegalHold => "legal-hold",
            Attribute::Acl => "acl",
        }
    }

    pub fn permission(self) -> &'static str {
        match self {
            Attribute::Tags => "s3:GetObjectTagging and s3:GetObjectVersionTagging",
            Attribute::Retention => "s3:GetObjectRetention",
            Attribute::LegalHold => "s3:GetObjectLegalHold",
            Attribute::Acl => "s3:GetObjectAcl and s3:GetObjectVersionAcl",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Retention {
    pub mode: String,
    pub until_ms: u64,
}

/// The tags, retention and legal hold of a version. An outer `None` means that the attribute is
/// unknown.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Attributes {
    pub tags: Option<TagSet>,
    /// An expired retention counts as no retention.
    pub retention: Option<Option<Retention>>,
    /// The legal hold. An inner `None` means that a hold was never set, and `Some(false)` that it
    /// was released.
    pub hold: Option<Option<bool>>,
}

impl Attributes {
    /// Adds the headers that set these attributes in a write.
    pub fn add_to(&self, out: &mut HeaderMap) {
        let tags = self.tags.iter().flatten();
        let retention = self.retention.as_ref().and_then(Option::as_ref);
        put_attributes(
            out,
            tags.map(|(key, value)| (key.as_str(), value.as_str())),
            retention.map(|retention| (retention.mode.as_str(), retention.until_ms)),
            self.hold == Some(Some(true)),
        );
    }

    /// The lock that the headers of a GET or HEAD show. Attributes without a header stay unknown.
    pub fn of_headers(head: &HeaderMap, now_ms: u64) -> Result<Attributes, Failure> {
        let text = |name| headers::text(head, name).filter(|text| !text.is_empty());
        let shown = text(LOCK_MODE).zip(text(LOCK_UNTIL));
        Ok(Attributes {
            tags: (headers::text(head, TAG_COUNT) == Some("0")).then(Vec::new),
            retention: shown
                .map(|(mode, until)| retention(mode, until, now_ms))
                .transpose()?,
            hold: text(LEGAL_HOLD).map(hold),
        })
    }
}

fn retention(mode: &str, until: &str, now_ms: u64) -> Result<Option<Retention>, Failure> {
    if mode.is_empty() {
        return Ok(None);
    }
    if mode.contains(char::is_control) {
        let what = format!(
            "its retention has the invalid mode `{}`",
            mode.escape_debug()
        );
        return Err(Failure::new(Exit::Failure, what));
    }
    let invalid = || {
        Failure::new(
            Exit::Failure,
            format!("its retention has the invalid date `{until}`"),
        )
    };
    let until_ms = dates::parse_rfc3339(until).ok_or_else(invalid)?;
    let mode = mode.to_ascii_uppercase();
    Ok((until_ms > now_ms).then_some(Retention { mode, until_ms }))
}

fn hold(status: &str) -> Option<bool> {
    (!status.is_empty()).then(|| status.eq_ignore_ascii_case("ON"))
}

/// Parses a GetObjectTagging response. The replica marker is omitted, because the copy is an
/// independent object.
pub fn tag_set(tagging: &Element) -> TagSet {
    let tags = tagging.all("TagSet").flat_map(|set| set.all("Tag"));
    let tags = tags.filter(|tag| tag.text_of("Key") != replica::NAME);
    let mut tags: TagSet = tags
        .map(|tag| {
            (
                tag.text_of("Key").to_owned(),
                tag.text_of("Value").to_owned(),
            )
        })
        .collect();
    tags.sort_unstable();
    tags
}

/// Reads the attributes of versions in one bucket of the source.
pub struct SourceAttributes<'a> {
    source: &'a CliClient,
    report: &'a Report,
    /// Whether the bucket can have each attribute, indexed by `Attribute`. An attribute that it
    /// cannot have is never requested.
    possible: [Cell<bool>; 4],
}

impl<'a> SourceAttributes<'a> {
    pub fn new(source: &'a CliClient, report: &'a Report, bucket: &Inspected) -> Self {
        let lock = bucket.may_have_lock;
        SourceAttributes {
            source,
            report,
            possible: [true, lock, lock, bucket.may_have_acls].map(Cell::new),
        }
    }

    /// Reads the attributes of one version. `version` builds a request for that version, and `head`
    /// holds its headers.
    pub async fn read(
        &self,
        key: &str,
        version: impl Fn(Method) -> ClientCall,
        head: &HeaderMap,
        now_ms: u64,
    ) -> Result<Attributes, Failure> {
        self.report.note_omissions(key, head);
        let mut found = Attributes::of_headers(head, now_ms).map_err(at_source)?;
        let get = |attribute| self.get(attribute, key, version(Method::GET));
        if found.tags.is_none() {
            let has_tags = head.contains_key(TAG_COUNT);
            let tagging = get(Attribute::Tags).await?;
            if has_tags
                && tagging
                    .as_ref()
                    .is_none_or(|tagging| tagging.name.is_empty())
            {
                // This fails if the version has just been deleted.
                self.source
                    .send(version(Method::HEAD))
                    .await
                    .map_err(at_source)?;
                let what = "it has tags, but the source does not return them; they were not copied";
                self.report.failure(key, Failure::new(Exit::Failure, what));
            } else {
                found.tags = tagging.as_ref().map(tag_set);
            }
        }
        if found.retention.is_none() {
            let read = |xml: Element| {
                retention(xml.text_of("Mode"), xml.text_of("RetainUntilDate"), now_ms)
            };
            found.retention = get(Attribute::Retention)
                .await?
                .map(read)
                .transpose()
                .map_err(at_source)?;
        }
        if found.hold.is_none() {
            found.hold = get(Attribute::LegalHold)
                .await?
                .map(|xml| hold(xml.text_of("Status")));
        }
        let acl = get(Attribute::Acl).await?;
        if acl.is_some_and(|acl| is_shared(&acl)) {
            self.report.has_acl(key);
        }
        Ok(found)
    }

    /// Requests one attribute. Returns an empty element if the version does not have it, and `None`
    /// if access is denied.
    async fn get(
        &self,
        attribute: Attribute,
        key: &str,
        call: ClientCall,
    ) -> Result<Option<Element>, Failure> {
        let possible = &self.possible[attribute as usize];
        if !possible.get() {
            return Ok(Some(Element::default()));
        }
        let call = call.query(attribute.resource(), "");
        let mut failure = match self.source.download(call, MAX_DOCUMENT_BYTES).await {
            Ok(body) => {
                let xml = std::str::from_utf8(&body).ok().and_then(Element::parse);
                // A store that ignores the sub-resource sends the object instead.
                let xml = xml.filter(|xml| DOCUMENTS.contains(&xml.name.as_str()));
                return Ok(Some(xml.unwrap_or_default()));
            }
            Err(failure) => failure,
        };
        match failure.code.as_deref() {
            _ if is_denied(&failure) => {
                self.report.unreadable(attribute, key);
                return Ok(None);
            }
            Some("NotImplemented" | TOO_LARGE) => possible.set(false),
            // MinIO sends this code with status 400.
            Some("NoSuchObjectLockConfiguration") => {}
            _ if failure.exit == Exit::NotFound || is_not_offered(&failure) => {}
            _ => {
                failure.what = format!("cannot read its {}: {}", attribute.name(), failure.what);
                return Err(at_source(failure));
            }
        }
        Ok(Some(Element::default()))
    }
}
