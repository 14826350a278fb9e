//! Copies a bucket's settings, some before the first object and some after the last.
//!
//! ```text
//!   before   public access block, tags, CORS rules, default encryption, website
//!   after    default retention, lifecycle rules, notifications, policy
//! ```
//! If applied earlier, default retention would lock objects that are not locked at the source, and
//! lifecycle rules would delete versions while others are still missing. Notification rules would
//! report every copied object as a new one.
//!
//! With each setting, an import stores a digest of its document in the destination bucket. A later
//! import recognizes its own settings by it.
//!
//! Always true:
//! * a setting that an import did not write, or that was changed since, is left unchanged;
//! * a setting is removed only if `--delete` is given;
//! * a setting that differs afterward is reported.
//!
//! Elsewhere: the bucket itself, its versioning and object lock (`bucket`), public access (`access`).

use std::cell::RefCell;
use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::{try_join, try_join_all};
use http::Method;
use minikv_model::object::import::{SETTINGS_HEADER, setting_digests};
use minikv_model::object::import_source::SourceBucket;
use minikv_model::object::moving::{self, MovePhase};
use minikv_service::kv::headers::DETAILS;

use super::documents::{canonical, is_same, is_set, parsed, with_filters};
use super::headers;
use super::report::Report;
use super::transfer::{at_source, is_transient};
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
const LIFECYCLE: Setting = ("lifecycle rules", "lifecycle");
pub(super) const LOCK: Setting = ("default retention", "object-lock");
pub(super) const BLOCK: Setting = ("public access block", "publicAccessBlock");
pub(super) const NOTIFICATIONS: Setting = ("notifications", "notification");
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
pub(super) const LOCK_WITHOUT_RULE: &str = "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled></ObjectLockConfiguration>";

/// Both buckets of a copy.
pub struct Buckets<'a> {
    pub source: &'a CliClient,
    pub here: &'a CliClient,
    pub from: &'a str,
    pub into: &'a str,
    pub origin: SourceBucket,
    pub is_dry_run: bool,
    pub with_settings: bool,
    pub deletes: bool,
    /// Preserved versions can be written while versioning is suspended.
    pub preserves: bool,
    /// The prefix of the keys to copy.
    pub prefix: &'a str,
    /// The digest of each setting that an import has written, by sub-resource.
    pub written: RefCell<BTreeMap<String, String>>,
}

/// A setting at the source.
#[derive(Clone, PartialEq)]
pub(super) enum Wanted {
    Set(Bytes),
    Unset,
    /// It cannot be read or copied, which has been reported.
    Unknown,
}

/// A setting on both sides.
#[derive(Clone)]
pub(super) struct Sides {
    pub setting: Setting,
    pub theirs: Wanted,
    pub ours: Option<Bytes>,
}

impl Sides {
    pub fn wanted(&self) -> Option<&Bytes> {
        match &self.theirs {
            Wanted::Set(document) => Some(document),
            Wanted::Unset | Wanted::Unknown => None,
        }
    }

    pub fn are_equal(&self) -> bool {
        match (&self.theirs, &self.ours) {
            (Wanted::Set(theirs), Some(ours)) => is_same(theirs, ours),
            (theirs, ours) => *theirs == Wanted::Unset && ours.is_none(),
        }
    }
}

impl Buckets<'_> {
    /// Copies the settings that cannot harm the objects copied afterward.
    pub(super) async fn copy_early_settings(&self, report: &Report) -> Result<(), Failure> {
        let early = try_join_all(BEFORE.map(|setting| self.read_both(setting, report)));
        let never = try_join_all(NEVER.map(async |(setting, why)| {
            let read = get(self.source, self.from, setting.1).await;
            if let Wanted::Set(_) = wanted(setting, read, Some(report))? {
                report.setting(setting.0, why);
            }
            Ok(())
        }));
        let others = try_join(never, self.warn_of_omitted_settings(report));
        for mut sides in try_join(early, others).await?.0 {
            self.follow(&mut sides, report).await?;
        }
        Ok(())
    }

    /// Copies the settings that must wait until after the last object.
    pub(super) async fn copy_late_settings(
        &self,
        lock: &Wanted,
        report: &Report,
    ) -> Result<(), Failure> {
        let late = try_join(self.read_both(LIFECYCLE, report), self.read_access(report));
        let ((mut lifecycle, access), notifications) =
            try_join(late, self.read_notifications(report)).await?;
        if let Wanted::Set(rules) = &mut lifecycle.theirs {
            *rules = with_filters(rules.clone());
        }
        if self.with_settings {
            self.follow_lock(lock, report).await?;
        }
        for mut sides in [lifecycle].into_iter().chain(notifications) {
            self.follow(&mut sides, report).await?;
        }
        // Copy the policy last, because it might deny writes.
        self.copy_access(access, report).await.map(drop)
    }

    /// Returns whether the destination has a default retention afterward.
    pub(super) async fn follow_lock(
        &self,
        lock: &Wanted,
        report: &Report,
    ) -> Result<bool, Failure> {
        let ours = get(self.here, self.into, LOCK.1).await;
        let mut sides = self.sides(LOCK, lock.clone(), ours, report)?;
        self.follow(&mut sides, report).await?;
        Ok(sides.ours.is_some())
    }

    pub(super) async fn read_both(
        &self,
        setting: Setting,
        report: &Report,
    ) -> Result<Sides, Failure> {
        let (name, resource) = setting;
        let (read, ours) = futures::join!(
            get(self.source, self.from, resource),
            get(self.here, self.into, resource)
        );
        let doubt = read
            .as_ref()
            .err()
            .filter(|failure| !says_unset(failure))
            .cloned();
        // `access` reports an unreadable block where it matters.
        let is_required = self.with_settings && setting != BLOCK;
        let theirs = wanted(setting, read, is_required.then_some(report))?;
        let mut sides = self.sides(setting, theirs, ours, report)?;
        // The source has had this setting, so a vague refusal does not show that it was removed.
        if let (Some(doubt), Wanted::Unset, Some(ours)) = (doubt, &sides.theirs, &sides.ours)
            && self.has_written(resource, ours)
        {
            report.setting(name, format!("the source returned: {}", doubt.what));
            sides.theirs = Wanted::Unknown;
        }
        Ok(sides)
    }

    /// `ours` is the destination's response.
    fn sides(
        &self,
        setting: Setting,
        mut theirs: Wanted,
        ours: Result<Bytes, Failure>,
        report: &Report,
    ) -> Result<Sides, Failure> {
        if let Some(denied) = ours.as_ref().err().filter(|failure| is_denied(failure)) {
            if self.with_settings && matches!(theirs, Wanted::Set(_)) {
                report.setting(
                    setting.0,
                    format!("the destination returned: {}", denied.what),
                );
            }
            theirs = Wanted::Unknown;
        }
        let ours = if_set(setting.1, ours)?;
        Ok(Sides {
            setting,
            theirs,
            ours,
        })
    }

    /// The destination's document. `None` if it is not set, or not available to this key.
    pub(super) async fn at_destination(&self, resource: &str) -> Result<Option<Bytes>, Failure> {
        if_set(resource, get(self.here, self.into, resource).await)
    }

    /// Gives the destination the source's setting, or reports why not. A dry run changes only `sides`.
    pub(super) async fn follow(&self, sides: &mut Sides, report: &Report) -> Result<(), Failure> {
        let (name, resource) = sides.setting;
        if sides.theirs == Wanted::Unknown || sides.are_equal() {
            return Ok(());
        }
        let wanted = sides.wanted().cloned();
        let is_imported = (sides.ours.as_ref()).map(|ours| self.has_written(resource, ours));
        match (&wanted, is_imported) {
            (None, Some(false)) => report.only_at_destination(name),
            (None, _) if !self.deletes => report.leftover_setting(name),
            (Some(_), Some(true)) if !self.with_settings => {
                report.setting(name, "it has changed at the source since it was imported");
            }
            (Some(_), _) if !self.with_settings => {}
            (Some(_), Some(false)) => {
                report.setting(name, "the destination bucket already has its own");
            }
            _ => match self.write(resource, wanted.clone()).await {
                Ok(()) => {
                    if wanted.is_none() {
                        report.deleted_settings.borrow_mut().push(name);
                    }
                    sides.ours = wanted;
                }
                Err(failure) if is_transient(&failure) => return Err(failure),
                Err(failure) => report.setting(name, failure.what),
            },
        }
        Ok(())
    }

    /// Reads which settings earlier imports have written.
    pub(super) async fn read_written(&self) -> Result<(), Failure> {
        let call = ClientCall::new(Method::HEAD).bucket(self.into);
        let (head, _) = self.here.send(call.header(DETAILS, "true")).await?;
        let phase = headers::text(&head, moving::HEADER).and_then(|text| text.parse().ok());
        if self.deletes && phase.map(MovePhase::of_number).unwrap_or_default() != MovePhase::Never {
            let what = format!(
                "bucket {} was moved here, so its source no longer shows what to delete",
                self.into
            );
            return Err(Failure::new(Exit::Precondition, what).fix("omit --delete"));
        }
        let record = headers::text(&head, SETTINGS_HEADER).unwrap_or_default();
        let entries = setting_digests(record)
            .map(|(resource, digest)| (resource.to_owned(), digest.to_owned()));
        self.written.replace(entries.collect());
        Ok(())
    }

    fn digest(&self, document: &[u8]) -> String {
        format!("{:08x}", self.origin.digest(&canonical(document)))
    }

    /// Whether an import from this source has written the destination's `document`.
    pub(super) fn has_written(&self, resource: &str, document: &[u8]) -> bool {
        self.written.borrow().get(resource) == Some(&self.digest(document))
    }

    /// Sets or removes a setting, and records that.
    pub(super) async fn write(&self, resource: &str, new: Option<Bytes>) -> Result<(), Failure> {
        let new = new.or(match resource {
            _ if resource == LOCK.1 => Some(LOCK_WITHOUT_RULE.into()),
            _ if resource == NOTIFICATIONS.1 => Some("<NotificationConfiguration/>".into()),
            _ => None,
        });
        let digest = self.digest(new.as_deref().unwrap_or_default());
        let call = match new {
            Some(document) => ClientCall::new(Method::PUT).document(document),
            None => ClientCall::new(Method::DELETE),
        };
        if !self.is_dry_run {
            let call = call.bucket(self.into).query(resource, "");
            self.here
                .send(call.header(SETTINGS_HEADER, &digest))
                .await?;
        }
        self.written
            .borrow_mut()
            .insert(resource.to_owned(), digest);
        Ok(())
    }
}

fn if_set(resource: &str, read: Result<Bytes, Failure>) -> Result<Option<Bytes>, Failure> {
    match read {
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

/// Whether the error is one of S3's for a setting that is not set, such as `NoSuchBucketPolicy`.
fn says_unset(failure: &Failure) -> bool {
    let code = failure.code.as_deref().unwrap_or_default();
    (code.starts_with("NoSuch") && code != "NoSuchBucket") || code.ends_with("NotFoundError")
}

/// Extracts a setting from the source's response. If it is unreadable, that is added to `report`.
pub(super) fn wanted(
    (name, resource): Setting,
    read: Result<Bytes, Failure>,
    report: Option<&Report>,
) -> Result<Wanted, Failure> {
    match read {
        Ok(document) if is_set(resource, &document) => Ok(Wanted::Set(document)),
        Ok(_) => Ok(Wanted::Unset),
        Err(failure) if failure.exit == Exit::NotFound || is_not_offered(&failure) => {
            Ok(Wanted::Unset)
        }
        Err(failure) if is_transient(&failure) => Err(at_source(failure)),
        Err(failure) => {
            if let Some(report) = report {
                report.setting(name, format!("the source returned: {}", failure.what));
            }
            Ok(Wanted::Unknown)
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
