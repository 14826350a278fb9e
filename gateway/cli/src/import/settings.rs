//! Copies a bucket's settings, some before the first object and some after the last.
//!
//! ```text
//!   before   the bucket itself, versions, object lock, tags, CORS rules, default encryption, website
//!   after    default retention, lifecycle rules, notifications, suspended versions
//! ```
//! If applied earlier, default retention would lock objects that are not locked at the source, and
//! lifecycle rules would delete versions while others are still missing. Notification rules would
//! report every copied object as a new one.
//!
//! Always true:
//! * a setting that the destination bucket already has is left unchanged;
//! * a setting that the source has and the destination does not is reported.
//!
//! Versioning and object lock count as part of the objects, so they are copied even when settings
//! are not.

use bytes::Bytes;
use http::Method;
use minikv_service::outbound::xml::Element;

use super::listing::BucketListing;
use super::policy;
use super::report::Report;
use super::transfer::{at_source, expect, is_transient};
use crate::client::{CliClient, ClientCall};
use crate::exit::{Exit, Failure};

/// Name, and sub-resource of the bucket.
pub(super) type Setting = (&'static str, &'static str);

const BEFORE: [Setting; 4] = [
    ("tags", "tagging"),
    ("CORS rules", "cors"),
    ("default encryption", "encryption"),
    ("website", "website"),
];
const LIFECYCLE: Setting = ("lifecycle rules", "lifecycle");
const LOCK: Setting = ("default retention", "object-lock");
const POLICY: Setting = ("policy", "policy");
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

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Versioning {
    Off,
    Enabled,
    Suspended,
}

impl Versioning {
    async fn read(client: &CliClient, bucket: &str) -> Result<Versioning, Failure> {
        let call = ClientCall::new(Method::GET).bucket(bucket);
        let answer = client.send_xml(call.query("versioning", "")).await?;
        expect(&answer, "VersioningConfiguration")?;
        Ok(match answer.text_of("Status") {
            "Enabled" => Versioning::Enabled,
            "Suspended" => Versioning::Suspended,
            _ => Versioning::Off,
        })
    }

    async fn write(self, client: &CliClient, bucket: &str) -> Result<(), Failure> {
        let status = match self {
            Versioning::Suspended => "Suspended",
            Versioning::Enabled | Versioning::Off => "Enabled",
        };
        let document =
            format!("<VersioningConfiguration><Status>{status}</Status></VersioningConfiguration>");
        put(client, bucket, "versioning", document.into()).await
    }
}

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

pub struct Prepared {
    /// Whether the source bucket has, or ever had, versioning. If not, it is listed without
    /// versions, which every store supports.
    pub source_has_versions: bool,
    /// Whether the destination bucket exists. `false` only in a dry run.
    pub exists: bool,
    lock: Option<Bytes>,
    /// Whether the source bucket might use object lock. This includes a versioned bucket whose lock
    /// configuration the source's access key is not allowed to read.
    pub may_have_lock: bool,
    /// The versioning state to restore after the last object is copied.
    at_the_end: Versioning,
}

impl Prepared {
    pub fn has_lock(&self) -> bool {
        self.lock.is_some()
    }
}

impl Buckets<'_> {
    /// Prepares the destination bucket for the first object.
    pub async fn prepare(&self, report: &Report) -> Result<Prepared, Failure> {
        let (read, is_inferred) = match Versioning::read(self.source, self.from).await {
            Err(failure) if is_denied(&failure) => (self.infer_versioning(report).await, true),
            read => (read, false),
        };
        let mut wanted = match read {
            Ok(versioning) => versioning,
            // Some stores have no versions at all.
            Err(failure) if is_not_offered(&failure) => Versioning::Off,
            Err(failure) if failure.code.as_deref() == Some("NoSuchBucket") => {
                let what = format!("the source has no bucket {}", self.from);
                return Err(
                    Failure::new(Exit::NotFound, what).fix("omit --bucket to copy all buckets")
                );
            }
            Err(failure) => return Err(at_source(failure)),
        };
        let (lock, may_have_lock) = match get(self.source, self.from, LOCK.1).await {
            // Object lock requires versioning, so this unversioned bucket cannot have it.
            Err(failure) if is_denied(&failure) && wanted == Versioning::Off && !is_inferred => {
                (None, false)
            }
            Err(failure) if is_denied(&failure) => {
                let why = "access denied; the source's access key needs s3:GetBucketObjectLockConfiguration";
                report.denied("object lock", why.to_owned(), self.with_settings);
                (None, true)
            }
            read => {
                let lock = document_of(LOCK, read, report)?;
                (lock.clone(), lock.is_some())
            }
        };
        if is_inferred && lock.is_some() {
            wanted = Versioning::Enabled;
        }
        let here = match Versioning::read(self.here, self.into).await {
            Ok(versioning) => Some(versioning),
            Err(failure) if failure.code.as_deref() == Some("NoSuchBucket") => None,
            Err(failure) if is_denied(&failure) => {
                let what = format!(
                    "bucket {} belongs to another owner at the destination",
                    self.into
                );
                return Err(Failure::new(Exit::Denied, what).fix(self.other_name()));
            }
            // Other stores allow names that S3 does not, such as `my_bucket`.
            Err(failure) if failure.code.as_deref() == Some("InvalidBucketName") => {
                return Err(failure.fix(self.other_name()));
            }
            Err(failure) => return Err(failure),
        };
        let at_the_end = match here {
            None | Some(Versioning::Off) => wanted,
            Some(here) => here,
        };
        if wanted == Versioning::Suspended && at_the_end == Versioning::Enabled {
            // Versioning at the destination was enabled either deliberately or by an interrupted
            // import.
            report.setting(
                "suspended versioning",
                "versioning is enabled at the destination",
            );
        }
        match here {
            None if self.is_dry_run => {}
            None => self.create(wanted, lock.is_some()).await?,
            Some(here) => self.adapt(here, wanted, lock.is_some()).await?,
        }
        if self.with_settings {
            self.settings(report).await?;
        }
        Ok(Prepared {
            source_has_versions: wanted != Versioning::Off,
            exists: here.is_some() || !self.is_dry_run,
            lock,
            may_have_lock,
            at_the_end,
        })
    }

    /// Infers the versioning state for an access key without `s3:GetBucketVersioning`, by listing
    /// until a version has an ID. Suspended versioning is indistinguishable from enabled
    /// versioning.
    async fn infer_versioning(&self, report: &Report) -> Result<Versioning, Failure> {
        let listing = |has_versions| BucketListing {
            client: self.source,
            bucket: self.from,
            prefix: self.prefix,
            has_versions,
            with_imports: false,
        };
        let mut keys = listing(true).keys();
        let (versioning, evidence) = loop {
            match keys.next().await {
                Ok(Some(key)) => {
                    if key
                        .versions
                        .iter()
                        .any(|version| version.is_marker || !version.is_null())
                    {
                        break (
                            Versioning::Enabled,
                            "it has versions, so versioning is assumed to be enabled",
                        );
                    }
                }
                Ok(None) => {
                    break (
                        Versioning::Off,
                        "it has no versions, so versioning is assumed to be off",
                    );
                }
                Err(failure) if is_denied(&failure) => {
                    // If the access key cannot list objects either, fail here, before a bucket is
                    // created.
                    listing(false).keys().next().await?;
                    let why = "access denied; the source's access key needs s3:ListBucketVersions";
                    report.denied("older versions", why.to_owned(), self.with_settings);
                    return Ok(Versioning::Off);
                }
                Err(failure) => return Err(failure),
            }
        };
        report.warning(&format!(
            "the bucket's versioning cannot be read without s3:GetBucketVersioning; {evidence}"
        ));
        Ok(versioning)
    }

    async fn create(&self, versioning: Versioning, has_lock: bool) -> Result<(), Failure> {
        let create = ClientCall::new(Method::PUT).bucket(self.into);
        let create = match has_lock {
            true => create.header("x-amz-bucket-object-lock-enabled", "true"),
            false => create,
        };
        match self.here.send(create).await {
            // The response to an earlier attempt was lost.
            Err(failure) if failure.code.as_deref() == Some("BucketAlreadyOwnedByYou") => {}
            created => drop(created.map_err(|failure| failure.fix(self.other_name()))?),
        }
        match versioning {
            Versioning::Off => Ok(()),
            _ if self.preserves => versioning.write(self.here, self.into).await,
            _ => Versioning::Enabled.write(self.here, self.into).await,
        }
    }

    /// Copies the settings that cannot harm the objects copied afterward.
    async fn settings(&self, report: &Report) -> Result<(), Failure> {
        for setting in BEFORE {
            if let Some(document) = self.at_source(setting, report).await? {
                self.copy(setting, document, report).await?;
            }
        }
        for (setting, why) in NEVER {
            if self.at_source(setting, report).await?.is_some() {
                report.setting(setting.0, why);
            }
        }
        let acl = self.at_source(ACL, report).await?;
        if acl.is_some_and(|acl| is_public(&acl)) {
            report.setting(
                ACL.0,
                "use a bucket policy to make the bucket public: aws s3api put-bucket-policy",
            );
        }
        Ok(())
    }

    /// Copies the settings that must wait until after the last object.
    pub async fn finish(&self, prepared: &Prepared, report: &Report) -> Result<(), Failure> {
        if self.with_settings {
            if let Some(lock) = prepared.lock.clone().filter(|lock| has_rule(lock)) {
                self.copy(LOCK, lock, report).await?;
            }
            if let Some(rules) = self.at_source(LIFECYCLE, report).await? {
                self.copy(LIFECYCLE, rules, report).await?;
            }
            self.copy_notifications(report).await?;
            // Copy the policy last, because it might deny writes.
            match self.at_source(POLICY, report).await? {
                Some(_) if self.from != self.into => {
                    let why = format!(
                        "it refers to bucket {}; put it at the destination with the new bucket name",
                        self.from
                    );
                    report.setting(POLICY.0, why);
                }
                Some(document) => {
                    if let Some(warning) = policy::warning(&document, self.into) {
                        report.advise(&warning, policy::REVIEW);
                    }
                    self.copy(POLICY, policy::standard(document), report)
                        .await?
                }
                None => {}
            }
        }
        match prepared.at_the_end {
            Versioning::Suspended if !self.is_dry_run => {
                Versioning::Suspended.write(self.here, self.into).await
            }
            _ => Ok(()),
        }
    }

    /// Enables versioning and object lock on an existing bucket only if it is empty, because
    /// neither can be undone.
    async fn adapt(
        &self,
        here: Versioning,
        wanted: Versioning,
        wants_lock: bool,
    ) -> Result<(), Failure> {
        let is_ready =
            here == Versioning::Enabled || (self.preserves && here == Versioning::Suspended);
        let needs_versions = wanted != Versioning::Off && !is_ready;
        let needs_lock = wants_lock && !self.has_lock_here().await?;
        if !needs_versions && !needs_lock {
            return Ok(());
        }
        if here == Versioning::Off || needs_lock {
            let call = ClientCall::new(Method::GET).bucket(self.into);
            let call = call.query("versions", "").query("max-keys", "1");
            let first = self.here.send_xml(call).await?;
            let is_empty = !["Version", "DeleteMarker"]
                .iter()
                .any(|name| first.all(name).next().is_some());
            if !is_empty {
                let what = if needs_lock {
                    "object lock"
                } else {
                    "versioning"
                };
                let what = format!(
                    "bucket {} already exists at the destination without {what}, which the source has",
                    self.into
                );
                return Err(Failure::new(Exit::Precondition, what).fix(self.other_name()));
            }
        }
        if self.is_dry_run {
            return Ok(());
        }
        Versioning::Enabled.write(self.here, self.into).await?;
        if needs_lock {
            let document = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";
            put(self.here, self.into, LOCK.1, document.into()).await?;
        }
        Ok(())
    }

    async fn has_lock_here(&self) -> Result<bool, Failure> {
        match get(self.here, self.into, LOCK.1).await {
            Ok(_) => Ok(true),
            Err(failure) if failure.exit == Exit::NotFound => Ok(false),
            Err(failure) => Err(failure),
        }
    }

    fn other_name(&self) -> String {
        format!(
            "copy it into another bucket: minikv import --bucket {} --into NAME",
            self.from
        )
    }

    /// The document of a setting; `None` if it is not set.
    pub(super) async fn at_source(
        &self,
        setting: Setting,
        report: &Report,
    ) -> Result<Option<Bytes>, Failure> {
        document_of(
            setting,
            get(self.source, self.from, setting.1).await,
            report,
        )
    }

    pub(super) async fn copy(
        &self,
        setting: Setting,
        theirs: Bytes,
        report: &Report,
    ) -> Result<(), Failure> {
        if self.is_dry_run {
            return Ok(());
        }
        let (name, resource) = setting;
        match get(self.here, self.into, resource).await {
            Ok(ours) if is_same(&ours, &theirs) => return Ok(()),
            // Object lock without a default retention does not count as an existing setting.
            Ok(ours) if says_something(&ours) && (resource != LOCK.1 || has_rule(&ours)) => {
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
fn document_of(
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
    Ok(client.send(call).await?.1)
}

async fn put(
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
pub fn is_not_offered(failure: &Failure) -> bool {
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

/// Whether two documents are equivalent, ignoring element order and whitespace.
fn is_same(one: &[u8], other: &[u8]) -> bool {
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
    fn documents_are_compared_by_meaning() {
        let one = b"<A xmlns=\"x\"><B>1</B><C> 2 </C></A>";
        assert!(is_same(one, b"<A>\n <C>2</C>\n <B>1</B>\n</A>"));
        assert!(!is_same(one, b"<A><B>2</B><C>2</C></A>"));
        assert!(is_same(b"{\"a\": 1}", b"{ \"a\":1 }"));
        assert!(!is_same(b"{\"a\": 1}", b"{\"a\": 2}"));
    }
}
