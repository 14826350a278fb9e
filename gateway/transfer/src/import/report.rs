//! Import reporting: live progress, a result for each bucket, and a final list of what was not
//! copied.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};

use super::attributes::Attribute;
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
    /// Missing versions that are older than those at the destination.
    older_missing: Cell<u64>,
    /// Deleted at the source after they were listed.
    pub gone: Cell<u64>,
    /// Indexed by `Attribute`: the number of versions for which the source denied access, and the
    /// first such key.
    unreadable: RefCell<[(u64, String); 3]>,
    warnings: RefCell<Vec<String>>,
    /// The kinds of omission that have had their warning.
    omitted: RefCell<BTreeSet<&'static str>>,
    left: NotCopied,
}

/// The items that were not copied.
#[derive(Default)]
pub struct NotCopied {
    /// Settings of buckets.
    settings: Cell<u64>,
    /// Keys that were changed at the destination and are left unchanged.
    kept: Cell<u64>,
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

    pub(crate) fn add_all(&self, other: &NotCopied) {
        add(&self.settings, other.settings.get());
        add(&self.kept, other.kept.get());
        add(&self.failed, other.failed.get());
        add(&self.denied, other.denied.get());
        let mut named = self.named.borrow_mut();
        let room = MAX_NAMED - named.len();
        named.extend(other.named.borrow().iter().take(room).cloned());
    }

    /// The final error of an import that did not copy everything.
    pub fn failure(&self, preserves: bool) -> Option<Failure> {
        let (settings, kept) = (self.settings.get(), self.kept.get());
        let all = settings + kept + self.failed.get() + self.denied.get();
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
                settings,
                "use --no-settings to copy only objects, once you have configured the destination bucket yourself",
            ),
        ];
        let fixes = fixes.iter().filter(|(count, _)| *count > 0);
        let exit = match kept == all {
            true => Exit::Precondition,
            false => Exit::Failure,
        };
        let fixes = fixes.map(|(_, fix)| *fix).collect::<Vec<_>>();
        Some(Failure::new(exit, what).fix(fixes.join("\n")))
    }
}

impl Report {
    pub fn new(output: Output, bucket: &str, into: &str, is_dry_run: bool) -> Report {
        let bar = output.progress_bar(0);
        let words = "{spinner} {prefix}: {msg}{bytes}, {bytes_per_sec}";
        if let Ok(style) = ProgressStyle::with_template(words) {
            bar.set_style(style);
        }
        bar.set_prefix(bucket.to_owned());
        if !bar.is_hidden() {
            bar.enable_steady_tick(Duration::from_millis(200));
        }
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
            omitted: RefCell::default(),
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
            let message = format!("{copied} copied, {present} already present, ");
            self.bar.set_message(message);
        }
    }

    /// Records a setting that is not copied to the destination bucket.
    pub fn setting(&self, name: &str, why: impl Into<String>) {
        let what = format!("{} of bucket {}", name, self.bucket);
        self.left.add(&self.left.settings, what, why.into());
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
        self.bar.suspend(|| self.output.hint(&text, advice));
        let mut warnings = self.warnings.borrow_mut();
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
            if self.omitted.borrow_mut().insert(what) {
                self.advise(
                    &format!("not copied: {what} of some objects, such as {key}"),
                    omissions::CHECK,
                );
            }
        }
    }

    /// Warns of a setting that the source lacks. An import cannot tell whether it was removed there
    /// or added at the destination.
    pub(crate) fn only_at_destination(&self, name: &str) {
        self.advise(
            &format!("not set at the source, but still active at the destination: {name}"),
            "if the source has removed this setting, remove it at the destination too; an import deletes nothing",
        );
    }

    /// Counts versions that can no longer be inserted, and warns of the first key that has any.
    pub(crate) fn note_older_missing(&self, key: &str, count: u64) {
        if count > 0 && self.older_missing.get() == 0 {
            self.advise(
                &format!("the destination lacks older versions of some keys, such as {key}"),
                "unless they expired or were deleted there, import into a new bucket with --into NAME before you retire the source",
            );
        }
        add(&self.older_missing, count);
    }

    /// Counts a version whose attribute the source's access key may not read.
    pub fn unreadable(&self, attribute: Attribute, key: &str) {
        let (count, first) = &mut self.unreadable.borrow_mut()[attribute as usize];
        if *count == 0 {
            key.clone_into(first);
        }
        *count += 1;
    }

    /// Reports what `unreadable` has counted, in one line for each attribute.
    pub(crate) fn name_unreadable(&self, is_required: impl Fn(Attribute) -> bool) {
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

    /// Reports a key that was changed at the destination. It is printed to standard error
    /// immediately.
    pub fn kept(&self, key: &str) {
        let name = format!("{}/{key}", self.into);
        let why = "it was changed at the destination and was not overwritten";
        let failure = Failure::new(Exit::Precondition, format!("{name}: {why}"));
        self.bar.suspend(|| self.output.warn(&failure));
        self.left.add(&self.left.kept, name, why.to_owned());
    }

    /// Prints the result for a finished bucket.
    pub fn print(&self) -> Result<&NotCopied, Failure> {
        self.bar.finish_and_clear();
        self.output.answer(|| self.text(), || self.json())?;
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
        for (count, what) in [
            (&self.updated, updated),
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

pub fn versions(count: u64) -> String {
    match count {
        1 => "1 version".to_owned(),
        count => format!("{count} versions"),
    }
}
