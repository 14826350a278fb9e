//! Import reporting: live progress, a result for each bucket, and a final list of what was not
//! copied.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};

use super::attributes::Attribute;
use super::listing::Version;
use super::omissions;
use minikv_client::body::ProgressCallback;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

/// Maximum number of uncopied items that are listed again at the end. Each one is also reported
/// when it occurs.
pub const MAX_NAMED: usize = 100;

/// Counts versions of one bucket; delete markers are versions, too.
pub struct Report {
    output: Output,
    bar: ProgressBar,
    bucket: String,
    into: String,
    is_dry_run: bool,
    /// All versions at the source.
    pub listed: Cell<u64>,
    pub copied: Cell<u64>,
    pub bytes: Cell<u64>,
    /// Versions that the destination already had.
    pub present: Cell<u64>,
    /// The subset of `present` whose tags, retention or legal hold were updated.
    pub updated: Cell<u64>,
    /// Keys whose time to live was set.
    pub ttls: Cell<u64>,
    /// Versions and settings that `--delete` removed.
    pub deleted: Cell<u64>,
    pub deleted_settings: RefCell<Vec<&'static str>>,
    /// Missing versions that are older than those at the destination.
    older_missing: Cell<u64>,
    /// Deleted at the source after they were listed.
    pub gone: Cell<u64>,
    /// Indexed by `Attribute`: the number of versions for which the source denied access, and the
    /// first such key.
    unreadable: RefCell<[(u64, String); 4]>,
    /// Likewise for the versions that have an ACL.
    with_acl: RefCell<(u64, String)>,
    warnings: RefCell<Vec<String>>,
    /// What has been said about the settings and about kinds of omission, so that it is said once.
    said: RefCell<BTreeSet<String>>,
    left: NotCopied,
}

/// The items that were not copied.
#[derive(Default)]
pub struct NotCopied {
    /// Settings of buckets.
    settings: Cell<u64>,
    /// Keys that were changed at the destination and are left unchanged.
    kept: Cell<u64>,
    /// Imported versions and settings that the source no longer has.
    leftovers: Cell<u64>,
    /// Other differences that an import cannot resolve.
    conflicts: Cell<u64>,
    failed: Cell<u64>,
    /// The number of kinds of data that the source's access key is not allowed to read.
    denied: Cell<u64>,
    /// Name and reason for the first items.
    named: RefCell<Vec<(String, String)>>,
}

pub fn add(count: &Cell<u64>, more: u64) {
    count.set(count.get() + more);
}

impl NotCopied {
    fn add(&self, count: &Cell<u64>, what: String, why: String) {
        add(count, 1);
        let mut named = self.named.borrow_mut();
        if named.len() < MAX_NAMED {
            named.push((what, why));
        }
    }

    pub(crate) fn deleted_bucket(&self, name: &str) {
        let why =
            "it is no longer at the source, and --delete keeps whole buckets; delete it yourself";
        self.add(&self.leftovers, format!("bucket {name}"), why.to_owned());
    }

    pub(crate) fn add_all(&self, other: &NotCopied) {
        add(&self.settings, other.settings.get());
        add(&self.kept, other.kept.get());
        add(&self.leftovers, other.leftovers.get());
        add(&self.conflicts, other.conflicts.get());
        add(&self.failed, other.failed.get());
        add(&self.denied, other.denied.get());
        let mut named = self.named.borrow_mut();
        let room = MAX_NAMED - named.len();
        named.extend(other.named.borrow().iter().take(room).cloned());
    }

    /// The final error of an import that did not copy everything.
    pub fn failure(&self, preserves: bool, deletes: bool) -> Option<Failure> {
        let (settings, kept) = (self.settings.get(), self.kept.get());
        let conflicts = kept + self.leftovers.get() + self.conflicts.get();
        let all = settings + conflicts + self.failed.get() + self.denied.get();
        if all == 0 {
            return None;
        }
        let named = self.named.borrow();
        let mut what = format!("{all} not copied:");
        for (name, why) in &*named {
            what.push_str(&format!("\n  {name}: {why}"));
        }
        if all > named.len() as u64 {
            let more = all - named.len() as u64;
            what.push_str(&format!("\n  and {more} more, each reported above"));
        }
        let fixes = [
            (
                self.failed.get(),
                "run the same command again to copy what is missing",
            ),
            (
                self.denied.get(),
                "grant the missing permissions at the source, and run the same command again",
            ),
            (
                if preserves { kept } else { 0 },
                "if a versioned bucket was imported without --preserve before, use --into NAME: --overwrite would store those versions twice",
            ),
            (
                kept,
                "use --overwrite to also replace objects that were changed at the destination",
            ),
            (
                self.leftovers.get(),
                if deletes {
                    "delete what remains at the destination yourself, if it is not needed"
                } else {
                    "add --delete to remove what was deleted at the source"
                },
            ),
            (
                self.conflicts.get(),
                "for an exact copy, import into a new bucket with --into NAME",
            ),
            (
                settings,
                "use --no-settings to copy only objects, once you have configured the destination bucket yourself",
            ),
        ];
        let fixes = fixes.iter().filter(|(count, _)| *count > 0);
        let exit = if conflicts == all {
            Exit::Precondition
        } else {
            Exit::Failure
        };
        let fixes = fixes.map(|(_, fix)| *fix).collect::<Vec<_>>();
        Some(Failure::new(exit, what).fix(fixes.join("\n")))
    }
}

/// The progress bar that the reports of all buckets share.
pub fn progress_bar(output: Output) -> ProgressBar {
    let bar = output.progress_bar(0);
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}, {bytes}, {bytes_per_sec}") {
        bar.set_style(style);
    }
    if !bar.is_hidden() {
        bar.enable_steady_tick(Duration::from_millis(200));
    }
    bar
}

impl Report {
    pub fn new(
        output: Output,
        bar: ProgressBar,
        bucket: &str,
        into: &str,
        is_dry_run: bool,
    ) -> Report {
        Report {
            output,
            bar,
            bucket: bucket.to_owned(),
            into: into.to_owned(),
            is_dry_run,
            listed: Cell::default(),
            copied: Cell::default(),
            bytes: Cell::default(),
            present: Cell::default(),
            updated: Cell::default(),
            unreadable: RefCell::default(),
            warnings: RefCell::default(),
            said: RefCell::default(),
            with_acl: RefCell::default(),
            ttls: Cell::default(),
            deleted: Cell::default(),
            deleted_settings: RefCell::default(),
            older_missing: Cell::default(),
            gone: Cell::default(),
            left: NotCopied::default(),
        }
    }

    /// A callback that counts bytes in transit.
    pub fn progress(&self) -> ProgressCallback {
        let bar = self.bar.clone();
        Arc::new(move |bytes| bar.inc(bytes))
    }

    /// Updates the progress bar. Called after each key.
    pub(crate) fn show_progress(&self) {
        if !self.bar.is_hidden() {
            let (copied, present) = (self.copied.get(), self.present.get());
            let message = format!(
                "{}: {copied} copied, {present} already present",
                self.bucket
            );
            self.bar.set_message(message);
        }
    }

    /// Likewise, during the first pass.
    pub(crate) fn show_survey(&self, listed: u64) {
        if !self.bar.is_hidden() {
            let message = format!("{}: {} compared", self.bucket, versions(listed));
            self.bar.set_message(message);
        }
    }

    fn is_new(&self, topic: String) -> bool {
        self.said.borrow_mut().insert(topic)
    }

    /// Records a setting that is not copied to the destination bucket.
    pub fn setting(&self, name: &str, why: impl Into<String>) {
        let what = format!("{} of bucket {}", name, self.bucket);
        let why = why.into();
        if self.is_new(format!("{what}: {why}")) {
            self.left.add(&self.left.settings, what, why);
        }
    }

    /// Records an imported setting that the source no longer has.
    pub fn leftover_setting(&self, name: &str) {
        let what = format!("{name} of bucket {}", self.into);
        if self.is_new(what.clone()) {
            let why = "removed at the source, but still active at the destination";
            self.left.add(&self.left.leftovers, what, why.to_owned());
        }
    }

    /// Reports something that may be missing but does not fail the import. It is printed to
    /// standard error immediately.
    pub fn warning(&self, text: &str) {
        self.advise(
            text,
            "grant that permission at the source, and run the same command again",
        );
    }

    /// A warning with its own advice.
    pub(crate) fn advise(&self, text: &str, advice: &str) {
        let text = format!("{}: {text}", self.bucket);
        let mut warnings = self.warnings.borrow_mut();
        if warnings.contains(&text) {
            return;
        }
        self.bar.suspend(|| self.output.hint(&text, advice));
        if warnings.len() < MAX_NAMED {
            warnings.push(text);
        }
    }

    /// Reports something that the source's access key is not allowed to read. This is only a
    /// warning unless `is_required` is set.
    pub fn denied(&self, name: &str, why: String, is_required: bool) {
        if is_required {
            let what = format!("{name} of bucket {}", self.bucket);
            self.left.add(&self.left.denied, what, why);
        } else {
            self.warning(&format!("{name} not copied: {why}"));
        }
    }

    /// Warns of what the copy of an object with these headers lacks, once for each kind.
    pub(crate) fn note_omissions(&self, key: &str, source: &HeaderMap) {
        for what in omissions::in_headers(source) {
            if self.is_new(what.to_owned()) {
                self.advise(
                    &format!("not copied: {what} of some objects, such as {key}"),
                    omissions::CHECK,
                );
            }
        }
    }

    /// Warns of a setting that the source lacks, and that is not recorded as imported.
    pub(crate) fn only_at_destination(&self, name: &str) {
        self.advise(
            &format!("not set at the source, but still active at the destination: {name}"),
            "if the source has removed this setting, remove it at the destination too",
        );
    }

    /// Reports versions that can no longer be inserted. If they `may_expire`, that is only a warning.
    pub(crate) fn older_missing(&self, key: &str, count: u64, may_expire: bool) {
        if count > 0 && !may_expire {
            let why = format!(
                "the destination lacks {}, which cannot be inserted before newer ones",
                versions(count)
            );
            self.conflict(key, &why);
        } else if count > 0 && self.older_missing.get() == 0 {
            self.advise(
                &format!("the destination lacks older versions of some keys, such as {key}"),
                "unless they expired there, import into a new bucket with --into NAME before you retire the source",
            );
        }
        add(&self.older_missing, count);
    }

    /// Counts a version whose attribute the source's access key may not read.
    pub fn unreadable(&self, attribute: Attribute, key: &str) {
        tally(&mut self.unreadable.borrow_mut()[attribute as usize], key);
    }

    /// Counts a version whose ACL grants access to others.
    pub fn has_acl(&self, key: &str) {
        tally(&mut self.with_acl.borrow_mut(), key);
    }

    /// Reports what `unreadable` and `has_acl` have counted, in one line for each attribute.
    pub(crate) fn name_omitted(&self, is_required: impl Fn(Attribute) -> bool) {
        if let (count @ 1.., first) = self.with_acl.take() {
            let why = format!("the grants on {}, such as {first}", versions(count));
            let fix = "grant that access with a bucket policy";
            if is_required(Attribute::Acl) {
                self.setting(Attribute::Acl.name(), format!("{why}; {fix}"));
            } else {
                self.advise(&format!("not copied: object ACLs: {why}"), fix);
            }
        }
        for (attribute, (count, first)) in Attribute::ALL.into_iter().zip(self.unreadable.take()) {
            if count > 0 {
                let why = format!(
                    "access denied for {}, such as {first}; the source's access key needs {}",
                    versions(count),
                    attribute.permission()
                );
                self.denied(attribute.name(), why, is_required(attribute));
            }
        }
    }

    /// Reports a bucket (if `key` is empty), key or version that was not copied. It is printed to
    /// standard error immediately.
    pub fn failure(&self, key: &str, mut failure: Failure) {
        let name = [self.bucket.as_str(), key].join(if key.is_empty() { "" } else { "/" });
        let why = failure.what.clone();
        failure.what = format!("{name}: {why}");
        self.bar.suspend(|| self.output.warn(&failure));
        self.left.add(&self.left.failed, name, why);
    }

    /// Reports a key that was changed at the destination.
    pub fn kept(&self, key: &str) {
        let why = "it was changed at the destination and was not overwritten";
        self.differs(&self.left.kept, key, why.to_owned());
    }

    pub fn conflict(&self, key: &str, why: &str) {
        self.differs(&self.left.conflicts, key, why.to_owned());
    }

    /// Reports an imported version that the source no longer has. `obstacle` is why it cannot be deleted.
    pub fn leftover(&self, key: &str, copy: &Version, obstacle: Option<&str>) {
        let what = match (copy.is_marker, copy.is_null()) {
            (true, _) => format!("delete marker {}", copy.id),
            (false, false) => format!("version {}", copy.id),
            (false, true) => "it".to_owned(),
        };
        let obstacle = obstacle.map(|why| format!(", and --delete keeps it: {why}"));
        let why = format!(
            "{what} is no longer at the source{}",
            obstacle.unwrap_or_default()
        );
        self.differs(&self.left.leftovers, key, why);
    }

    /// Prints a conflict to standard error immediately, and counts it.
    fn differs(&self, count: &Cell<u64>, key: &str, why: String) {
        let name = [self.into.as_str(), key].join(if key.is_empty() { "" } else { "/" });
        let failure = Failure::new(Exit::Precondition, format!("{name}: {why}"));
        self.bar.suspend(|| self.output.warn(&failure));
        self.left.add(count, name, why);
    }

    pub fn not_copied(&self) -> &NotCopied {
        &self.left
    }

    /// Prints the result for a finished bucket.
    pub fn print(&self) -> Result<&NotCopied, Failure> {
        self.bar
            .suspend(|| self.output.answer(|| self.text(), || self.json()))?;
        Ok(&self.left)
    }

    fn text(&self) -> String {
        let name = match self.bucket == self.into {
            true => self.bucket.clone(),
            false => format!("{} -> {}", self.bucket, self.into),
        };
        let done = if self.is_dry_run { "to copy" } else { "copied" };
        let mut text = format!(
            "{name}: {} at the source, {} {done} ({}), {} already present",
            versions(self.listed.get()),
            self.copied.get(),
            HumanBytes(self.bytes.get()),
            self.present.get(),
        );
        let updated = if self.is_dry_run {
            "of them to update"
        } else {
            "of them updated"
        };
        let (ttls, deleted) = if self.is_dry_run {
            ("TTLs to set", "to delete")
        } else {
            ("TTLs set", "deleted")
        };
        for (count, what) in [
            (&self.updated, updated),
            (&self.ttls, ttls),
            (&self.deleted, deleted),
            (&self.left.leftovers, "no longer at the source"),
            (
                &self.older_missing,
                "older ones no longer at the destination",
            ),
            (&self.gone, "deleted during the import"),
            (&self.left.kept, "changed at the destination"),
            (&self.left.failed, "not copied"),
            (&self.left.settings, "settings not copied"),
        ] {
            if count.get() > 0 {
                text.push_str(&format!(", {} {what}", count.get()));
            }
        }
        for name in &*self.deleted_settings.borrow() {
            text.push_str(&format!(", {name} {deleted}"));
        }
        text
    }

    fn json(&self) -> serde_json::Value {
        let named = self.left.named.borrow();
        let not_copied = named
            .iter()
            .map(|(what, why)| serde_json::json!({ "what": what, "why": why }));
        serde_json::json!({
            "type": "bucket",
            "bucket": self.bucket,
            "into": self.into,
            "dry_run": self.is_dry_run,
            "listed": self.listed.get(),
            "copied": self.copied.get(),
            "bytes": self.bytes.get(),
            "present": self.present.get(),
            "updated": self.updated.get(),
            "ttls": self.ttls.get(),
            "deleted": self.deleted.get(),
            "deleted_settings": *self.deleted_settings.borrow(),
            "only_at_destination": self.left.leftovers.get(),
            "warnings": *self.warnings.borrow(),
            "older_missing": self.older_missing.get(),
            "gone": self.gone.get(),
            "kept": self.left.kept.get(),
            "failed": self.left.failed.get(),
            "settings_left": self.left.settings.get(),
            "not_copied": not_copied.collect::<Vec<_>>(),
        })
    }
}

/// Adds to a count of versions, which comes with the first of their keys.
fn tally((count, first): &mut (u64, String), key: &str) {
    if *count == 0 {
        key.clone_into(first);
    }
    *count += 1;
}

pub fn versions(count: u64) -> String {
    match count {
        1 => "1 version".to_owned(),
        count => format!("{count} versions"),
    }
}
