//! Copies a bucket's settings, some before the first object and some after the last.
//!
//! ```text
//!   before   tags, CORS rules, default encryption, website
//!   after    default retention, lifecycle rules, notifications, policy
//! ```
//! If applied earlier, default retention would lock objects that are not locked at the source, and
//! lifecycle rules would delete versions while others are still missing. Notification rules would
//! report every copied object as a new one.
//!
//! Always true:
//! * a setting that the destination bucket already has is left unchanged;
//! * a setting that the source has and the destination does not is reported;
//! * a setting that an earlier import may have copied, and that the source lacks, causes a warning.
//!
//! Elsewhere: the bucket itself, its versioning and object lock (`bucket`).

use std::collections::BTreeSet;

use bytes::Bytes;
use http::Method;
use minikv_model::object::name::without_tenant;
use minikv_service::outbound::xml::Element;

use super::report::Report;
use super::transfer::{at_source, is_transient};
use super::{omissions, policy};
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};

/// Name, and sub-resource of the bucket.
pub(super) type Setting = (&'static str, &'static str);

const BEFORE: [Setting; 4] = [
    ("tags", "tagging"),
    ("CORS rules", "cors"),
    ("default encryption", "encryption"),
    ("website", "website"),
];
pub(super) const LIFECYCLE: Setting = ("lifecycle rules", "lifecycle");
pub(super) const LOCK: Setting = ("default retention", "object-lock");
pub(super) const POLICY: Setting = ("policy", "policy");
const ACL: Setting = ("public access", "acl");
/// Settings that are never copied, each with advice.
const NEVER: [(Setting, &str); 2] = [
    (
        ("replication", "replication"),
        "add its sites at the destination (minikv site add), then put the rules again",
    ),
    (
        ("access logs", "logging"),
        "choose a log bucket at the destination: aws s3api put-bucket-logging",
    ),
];

/// Both buckets of a copy.
pub struct Buckets<'a> {
    pub source: &'a CliClient,
    pub here: &'a CliClient,
    pub from: &'a str,
    pub into: &'a str,
    pub is_dry_run: bool,
    pub with_settings: bool,
    /// Preserved versions can be written while versioning is suspended.
    pub preserves: bool,
    /// The prefix of the keys to copy.
    pub prefix: &'a str,
}

impl Buckets<'_> {
    /// Copies the settings that cannot harm the objects copied afterward.
    pub(super) async fn copy_early_settings(&self, report: &Report) -> Result<(), Failure> {
        for setting in BEFORE {
            if let Some(document) = self.read_to_copy(setting, report).await? {
                self.copy(setting, document, report).await?;
            }
        }
        for (setting, why) in NEVER {
            if self.at_source(setting, report).await?.is_some() {
                report.setting(setting.0, why);
            }
        }
        let acl = self.at_source(ACL, report).await?;
        if acl.as_deref().is_some_and(is_public) {
            report.setting(
                ACL.0,
                "use a bucket policy to make the bucket public: aws s3api put-bucket-policy",
            );
        } else if acl.is_some_and(|acl| is_shared(&acl)) {
            report.advise(
                "not copied: the bucket ACL's grants to other accounts",
                omissions::CHECK,
            );
        }
        self.warn_of_omitted_settings(report).await
    }

    /// Copies the settings that must wait until after the last object.
    pub(super) async fn copy_late_settings(
        &self,
        lock: Option<Bytes>,
        report: &Report,
    ) -> Result<(), Failure> {
        if let Some(lock) = lock.filter(|lock| has_rule(lock)) {
            self.copy(LOCK, lock, report).await?;
        }
        if let Some(rules) = self.read_to_copy(LIFECYCLE, report).await? {
            self.copy(LIFECYCLE, rules, report).await?;
        }
        self.copy_notifications(report).await?;
        // Copy the policy last, because it might deny writes.
        match self.read_to_copy(POLICY, report).await? {
            Some(_) if self.from != without_tenant(self.into) => {
                let why = format!(
                    "it refers to bucket {}; put it at the destination with the new bucket name",
                    self.from
                );
                report.setting(POLICY.0, why);
            }
            Some(document) => {
                if let Some(warning) = policy::warning(&document, self.from) {
                    report.advise(&warning, policy::REVIEW);
                }
                self.copy(POLICY, policy::standard(document), report)
                    .await?
            }
            None => {}
        }
        Ok(())
    }

    /// The document of a setting; `None` if it is not set.
    async fn at_source(&self, setting: Setting, report: &Report) -> Result<Option<Bytes>, Failure> {
        document_of(
            setting,
            get(self.source, self.from, setting.1).await,
            report,
        )
    }

    /// Like `at_source`, and warns if only the destination has the setting.
    pub(super) async fn read_to_copy(
        &self,
        setting: Setting,
        report: &Report,
    ) -> Result<Option<Bytes>, Failure> {
        let read = get(self.source, self.from, setting.1).await;
        self.warn_if_removed(setting, &read, report).await?;
        document_of(setting, read, report)
    }

    /// `read` is the source's response to the request for the setting.
    pub(super) async fn warn_if_removed(
        &self,
        (name, resource): Setting,
        read: &Result<Bytes, Failure>,
        report: &Report,
    ) -> Result<(), Failure> {
        let is_unset = match read {
            Ok(document) => !is_set(resource, document),
            Err(failure) => failure.exit == Exit::NotFound,
        };
        if is_unset && self.at_destination(resource).await?.is_some() {
            report.only_at_destination(name);
        }
        Ok(())
    }

    /// The destination's document, for a warning. `None` if it is not set, or not available to this key.
    pub(super) async fn at_destination(&self, resource: &str) -> Result<Option<Bytes>, Failure> {
        match get(self.here, self.into, resource).await {
            Ok(document) => Ok(Some(document).filter(|document| is_set(resource, document))),
            Err(failure)
                if failure.exit == Exit::NotFound
                    || is_denied(&failure)
                    || is_not_offered(&failure) =>
            {
                Ok(None)
            }
            Err(failure) => Err(failure),
        }
    }

    pub(super) async fn copy(
        &self,
        setting: Setting,
        theirs: Bytes,
        report: &Report,
    ) -> Result<(), Failure> {
        let (name, resource) = setting;
        if self.is_dry_run {
            if self
                .at_destination(resource)
                .await?
                .is_some_and(|ours| !is_same(&ours, &theirs))
            {
                report.advise(
                    &format!("the destination keeps its own {name}"),
                    "to copy the source's setting, remove the destination's",
                );
            }
            return Ok(());
        }
        match get(self.here, self.into, resource).await {
            Ok(ours) if is_same(&ours, &theirs) => return Ok(()),
            Ok(ours) if is_set(resource, &ours) => {
                report.setting(name, "the destination bucket already has its own");
                return Ok(());
            }
            Ok(_) => {}
            Err(failure) if failure.exit == Exit::NotFound => {}
            Err(failure) => return Err(failure),
        }
        match put(self.here, self.into, resource, theirs).await {
            Err(failure) if failure.exit == Exit::Failure => {
                report.setting(name, failure.what);
                Ok(())
            }
            done => done,
        }
    }
}

/// Extracts a setting from the source's response. An unreadable setting is reported.
pub(super) fn document_of(
    setting: Setting,
    read: Result<Bytes, Failure>,
    report: &Report,
) -> Result<Option<Bytes>, Failure> {
    match read {
        Ok(document) => Ok(Some(document).filter(|document| says_something(document))),
        Err(failure) if failure.exit == Exit::NotFound || is_not_offered(&failure) => Ok(None),
        Err(failure) if is_transient(&failure) => Err(at_source(failure)),
        Err(failure) => {
            report.setting(setting.0, format!("the source returned: {}", failure.what));
            Ok(None)
        }
    }
}

pub(super) async fn get(
    client: &CliClient,
    bucket: &str,
    resource: &str,
) -> Result<Bytes, Failure> {
    let call = ClientCall::new(Method::GET)
        .bucket(bucket)
        .query(resource, "");
    let document = client.send(call).await?.1;
    // A store that ignores the sub-resource lists the bucket instead.
    if parsed(&document).is_some_and(|root| root.name == "ListBucketResult") {
        let what = format!("the store does not support ?{resource}");
        return Err(Failure {
            code: Some("NotImplemented".to_owned()),
            ..Failure::new(Exit::Failure, what)
        });
    }
    Ok(document)
}

pub(super) async fn put(
    client: &CliClient,
    bucket: &str,
    resource: &str,
    document: Bytes,
) -> Result<(), Failure> {
    let call = ClientCall::new(Method::PUT)
        .bucket(bucket)
        .query(resource, "");
    client.send(call.document(document)).await.map(drop)
}

/// Whether the failure means that the access key is valid but lacks a permission.
pub fn is_denied(failure: &Failure) -> bool {
    failure.exit == Exit::Denied && failure.fix.is_none()
}

/// Whether the store does not support the call.
pub(crate) fn is_not_offered(failure: &Failure) -> bool {
    let codes = [
        "NotImplemented",
        "MethodNotAllowed",
        "InvalidRequest",
        "InvalidArgument",
    ];
    failure
        .code
        .as_deref()
        .is_some_and(|code| codes.contains(&code))
}

pub(super) fn parsed(document: &[u8]) -> Option<Element> {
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
fn is_set(resource: &str, document: &[u8]) -> bool {
    says_something(document) && (resource != LOCK.1 || has_rule(document))
}

fn has_rule(document: &[u8]) -> bool {
    parsed(document).is_some_and(|root| root.all("Rule").next().is_some())
}

/// Whether an ACL grants access to anonymous users or to any authenticated user.
fn is_public(acl: &[u8]) -> bool {
    let text = String::from_utf8_lossy(acl);
    ["AllUsers", "AuthenticatedUsers"]
        .iter()
        .any(|group| text.contains(&format!("/groups/global/{group}")))
}

/// Whether an ACL has a grantee other than the owner.
fn is_shared(acl: &[u8]) -> bool {
    let acl = parsed(acl).unwrap_or_default();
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
    others.len() > usize::from(owner.is_empty())
}

/// Whether two documents are equivalent, ignoring element order and whitespace.
pub(super) fn is_same(one: &[u8], other: &[u8]) -> bool {
    fn sorted(mut element: Element) -> Element {
        element.text = element.text.trim().to_owned();
        element.children = element.children.into_iter().map(sorted).collect();
        // minikv shows this default, and MinIO omits it.
        element
            .children
            .retain(|child| child.name != "BucketKeyEnabled" || child.text != "false");
        element
            .children
            .sort_by_cached_key(|child| format!("{child:?}"));
        element
    }
    match (parsed(one), parsed(other)) {
        (Some(one), Some(other)) => sorted(one) == sorted(other),
        (None, None) => policy::is_same(one, other),
        _ => false,
    }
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
            assert_eq!(is_shared(acl.as_bytes()), expected, "{acl}");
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
