//! Copies the missing versions of a key, oldest first, and retries after a failure.
//!
//! Always true: each attempt plans from a new listing, so a lost response causes no duplicate.

use http::Method;
use minikv_service::outbound::retry::Transient;
use tokio::sync::Semaphore;

use super::details::ListingEvidence;
use super::history::HistoryPlan;
use super::join::Entry;
use super::listing::{BucketListing, Key, Version, VersionLookup};
use super::plan::{self, ByDate, Dated, ImportPlan};
use super::product::Product;
use super::refresh::Refresh;
use super::report::{Report, add};
use super::transfer::{Copied, Current, VersionCopier, at_source, is_from_source, is_transient};
use super::{ImportArgs, headers};
use minikv_client::exit::{Exit, Failure, FailureKind};
use minikv_client::{CliClient, ClientCall};

/// Maximum attempts for a key that another client keeps writing.
const MAX_CONFLICTS: u32 = 4;

/// Where the copying of a key resumes.
struct Resume {
    /// The index of the first version to copy, counted from the oldest.
    first: usize,
    /// How many of the versions before it the destination has.
    present: usize,
}

/// Copies the keys of one bucket.
pub(crate) struct OneBucket<'a> {
    pub transfer: VersionCopier<'a>,
    pub source: BucketListing<'a>,
    pub here: BucketListing<'a>,
    pub evidence: ListingEvidence,
    pub report: &'a Report,
    pub args: &'a ImportArgs,
    pub product: Product,
    /// Whether the destination bucket exists.
    pub exists: bool,
    /// Whether `--allow-expiry` applies, so that older versions may be missing.
    pub may_expire: bool,
    /// One permit for each key of any bucket that is being handled.
    pub turns: &'a Semaphore,
}

impl OneBucket<'_> {
    /// A returned error ends the whole import. Errors that affect only this key are added to the
    /// report.
    pub async fn handle(&self, entry: Entry) -> Result<(), Failure> {
        let _turn = self.turns.acquire().await;
        let (key, here) = match entry {
            Entry::Listed(key, here) => (key, here),
            Entry::Missed(name, current) => match self.look_up_missed(name, current).await? {
                Some(both) => both,
                None => return Ok(()),
            },
        };
        let is_copied = key.versions.is_empty() || self.copy(&key, here.clone()).await?;
        let mut done = Ok(());
        if is_copied {
            done = Box::pin(self.handle_leftovers(&key, &here)).await;
        }
        if is_copied && done.is_ok() && self.may_have_ttl(&key, &here) {
            done = Box::pin(self.copy_ttl(&key)).await.map_err(|mut failure| {
                failure.what = format!("cannot copy its time to live (TTL): {}", failure.what);
                failure
            });
        }
        match done {
            Err(failure) if is_transient(&failure) && !self.do_both_answer().await => {
                return Err(failure);
            }
            Err(failure) => self.report.failure(&key.name, failure),
            Ok(()) => {}
        }
        self.report.show_progress();
        Ok(())
    }

    /// Returns `false` if the key was reported as failed or as a conflict.
    async fn copy(&self, key: &Key, mut here: Vec<Version>) -> Result<bool, Failure> {
        add(&self.report.listed, key.versions.len() as u64);
        if !key.is_in_order() {
            let what = "its latest version is not listed first";
            self.report
                .failure(&key.name, at_source(Failure::new(Exit::Failure, what)));
            return Ok(false);
        }
        self.warn_of_listed(key);
        let (mut backoff, mut conflicts, mut counted) = (self.transfer.source.backoff(), 0, None);
        loop {
            if !self.args.preserve {
                // Without --preserve, a copy is recognized by its record, or its content and `mtime`.
                for copy in &mut here {
                    copy.preserved_ms = None;
                }
            }
            let before = counted;
            let failure = match self.try_copy(key, &here, &mut counted).await {
                Ok(()) => return Ok(counted.is_some()),
                Err(failure) if blocks_all_keys(&failure) => {
                    let fix =
                        "resolve this, and run the same command again to copy what is missing";
                    return Err(failure.fix(fix));
                }
                Err(failure) => failure,
            };
            // Reset the backoff for each version.
            if counted != before {
                backoff = self.transfer.source.backoff();
            }
            let is_conflict = failure.exit == Exit::Precondition;
            conflicts += u32::from(is_conflict);
            let conflict =
                (is_conflict && conflicts < MAX_CONFLICTS).then_some(Transient::Interrupted);
            match failure.retry.or(conflict) {
                Some(cause) if backoff.retry(cause).await => {}
                _ if is_transient(&failure) && !self.do_both_answer().await => return Err(failure),
                _ => {
                    self.report.failure(&key.name, failure);
                    return Ok(false);
                }
            }
            // The last write may have succeeded even though its response was lost.
            here = self.versions_here(&key.name).await?;
        }
    }

    async fn versions_here(&self, key: &str) -> Result<Vec<Version>, Failure> {
        let mut listing = self.here.clone();
        listing.prefix = key;
        VersionLookup::new(listing).versions(key).await
    }

    /// Both sides of a key that the version listing has omitted. `current` is from the object listing.
    async fn look_up_missed(
        &self,
        name: String,
        current: Version,
    ) -> Result<Option<(Key, Vec<Version>)>, Failure> {
        let versions = match self.missed_versions(&name, current).await {
            Ok(versions) if versions.is_empty() => return Ok(None),
            Ok(versions) => versions,
            Err(failure) if is_transient(&failure) => return Err(at_source(failure)),
            Err(failure) => {
                self.report.failure(&name, at_source(failure));
                return Ok(None);
            }
        };
        let here = if self.exists {
            self.versions_here(&name).await?
        } else {
            Vec::new()
        };
        Ok(Some((Key { name, versions }, here)))
    }

    /// Empty if the key has been deleted.
    async fn missed_versions(&self, key: &str, current: Version) -> Result<Vec<Version>, Failure> {
        let versions = self.source.versions_of(key).await?;
        if !versions.is_empty() {
            return Ok(versions);
        }
        let call = ClientCall::new(Method::HEAD).bucket(self.transfer.from);
        match self.transfer.source.send(call.key(key)).await {
            Err(failure) if failure.exit == Exit::NotFound => return Ok(versions),
            response => response?,
        };
        let what =
            "it does not list the versions of this object, so only the current one can be copied";
        let failure = Failure::new(Exit::Failure, what)
            .fix("check whether the object has older versions before you retire the source");
        self.report.failure(key, at_source(failure));
        Ok(vec![current])
    }

    pub fn warn_of_listed(&self, key: &Key) {
        if key.versions.first().is_some_and(|newest| !newest.is_latest) {
            self.report.advise(
                &format!("the source does not list the latest version of {}, so the previous one takes its place", key.name),
                "check that the version was deleted; MinIO lists a key in this way until it has replicated the deletion",
            );
        }
        for details in key
            .versions
            .iter()
            .filter_map(|version| version.details.as_ref())
        {
            self.report.note_omissions(&key.name, &details.headers);
        }
    }

    /// Whether both servers respond. If so, the problem is specific to this object.
    async fn do_both_answer(&self) -> bool {
        let VersionCopier {
            source,
            here,
            from,
            into,
            ..
        } = &self.transfer;
        for (client, bucket) in [(source, from), (here, into)] {
            let call = ClientCall::new(Method::HEAD).bucket(bucket);
            let answer = client.send(call).await;
            if answer.is_err_and(|failure| is_transient(&failure)) {
                return false;
            }
        }
        true
    }

    /// `counted` is the number of versions, from the oldest, that are already in the report. They
    /// are not retried.
    async fn try_copy(
        &self,
        key: &Key,
        here: &[Version],
        counted: &mut Option<usize>,
    ) -> Result<(), Failure> {
        let report = self.report;
        let all = key.versions.len();
        let resume = match self.history(key, here) {
            Some(plan) => {
                self.compare_by_id(key, here, plan, counted.is_none())
                    .await?
            }
            None => {
                self.compare_by_content(key, here, counted.is_none())
                    .await?
            }
        };
        let Some(Resume { first, present }) = resume else {
            return Ok(());
        };
        match *counted {
            None => {
                add(&report.present, present as u64);
                // These older versions expired or were deleted at the destination, or were rejected
                // in an earlier import. They cannot be inserted before newer versions.
                report.older_missing(&key.name, (first - present) as u64, self.may_expire);
            }
            // These versions were written by the previous attempt, whose response was lost.
            Some(counted) => add(&report.copied, first.saturating_sub(counted) as u64),
        }
        let first = first.max(counted.unwrap_or_default());
        *counted = Some(first);
        let mut current = match here.first().filter(|newest| !newest.is_marker) {
            None => Current::Nothing,
            Some(newest) => Current::Object {
                etag: newest.etag.clone(),
            },
        };
        for version in key.versions.iter().rev().skip(first) {
            if self.args.dry_run {
                add(&report.copied, 1);
                add(&report.bytes, version.size);
                continue;
            }
            match self.copy_version(&key.name, version, &current).await {
                Ok(Copied::Gone) => add(&report.gone, 1),
                Ok(Copied::Marker) => {
                    add(&report.copied, 1);
                    current = Current::Nothing;
                }
                Ok(Copied::Object { etag, bytes }) => {
                    add(&report.copied, 1);
                    add(&report.bytes, bytes);
                    current = Current::Object { etag };
                }
                Err(failure) if is_transient(&failure) || failure.exit == Exit::Precondition => {
                    return Err(failure);
                }
                Err(failure) if is_denied_by_source(&failure) && !self.args.skip_denied => {
                    return Err(note_waiting_versions(failure, key, version));
                }
                // A later version or delete marker might succeed, and this one could then never be
                // inserted.
                Err(failure) if may_succeed_later(&failure) && !is_denied_by_source(&failure) => {
                    return Err(failure);
                }
                // Report the failure and continue, because the later versions are still worth
                // copying.
                Err(mut failure) if all > 1 => {
                    failure.what = format!("version {}: {}", version.id, failure.what);
                    report.failure(&key.name, failure);
                }
                Err(failure) => return Err(failure),
            }
            *counted = counted.map(|counted| counted + 1);
        }
        Ok(())
    }

    /// A version counts as deleted only if the source no longer lists it. A 404 can also come from a
    /// proxy, or from a source that has lost the data.
    async fn copy_version(
        &self,
        key: &str,
        version: &Version,
        current: &Current,
    ) -> Result<Copied, Failure> {
        let copied = match self.transfer.copy(key, version, current).await {
            Err(failure) if self.source.was_deleted(key, version, &failure).await => {
                if is_transient(&failure) {
                    self.report.advise(&format!("skipped version {} of {key}, which is no longer listed: {}", version.id, failure.what),
 "check that it was deleted; a source with offline drives can respond in the same way");
                }
                return Ok(Copied::Gone);
            }
            copied => copied?,
        };
        if let Copied::Gone = copied {
            let listed = self.source.find(key, version).await.map_err(at_source)?;
            // A null version may have been written again since.
            if listed.is_some_and(|now| {
                now.modified_ms == version.modified_ms && now.etag == version.etag
            }) {
                let what = "it lists this version, but returns 404 for it";
                return Err(at_source(Failure::new(Exit::Failure, what)));
            }
        }
        Ok(copied)
    }

    fn refresh(&self) -> Refresh<'_> {
        Refresh {
            transfer: &self.transfer,
            source: &self.source,
            evidence: self.evidence,
            report: self.report,
            is_dry_run: self.args.dry_run,
            overwrites: self.args.overwrite,
        }
    }

    /// `None` if the copies do not identify their source.
    pub fn history<'v>(&self, key: &'v Key, here: &'v [Version]) -> Option<HistoryPlan<'v>> {
        if self.args.preserve {
            return Some(HistoryPlan::preserving(&key.versions, here));
        }
        HistoryPlan::recorded(&key.versions, here, self.transfer.origin)
    }

    /// Updates the versions that were already copied. `None` if the key was reported as kept.
    async fn compare_by_id(
        &self,
        key: &Key,
        here: &[Version],
        plan: HistoryPlan<'_>,
        is_first_attempt: bool,
    ) -> Result<Option<Resume>, Failure> {
        if plan.has_conflict && !self.args.overwrite {
            self.report.kept(&key.name);
            return Ok(None);
        }
        let (mut first, mut present, refresh) = (plan.first, plan.present, self.refresh());
        let objects = plan.pairs.iter().filter(|(version, _)| !version.is_marker);
        let mut objects = objects.copied().peekable();
        // A copy with a new ID can be replaced if it is the newest on both sides.
        let is_replaceable = |(version, copy): &(&Version, &Version)| {
            !self.args.preserve && **version == key.versions[0] && **copy == here[0]
        };
        if let Some(pair) = objects.next_if(is_replaceable)
            && refresh.is_outdated(&key.name, pair).await?
        {
            (first, present) = (first - 1, present - 1);
        }
        if is_first_attempt {
            refresh.in_place(&key.name, here, objects).await?;
        }
        Ok(Some(Resume { first, present }))
    }

    /// Like `compare_by_id`, for copies that do not identify their source.
    async fn compare_by_content(
        &self,
        key: &Key,
        here: &[Version],
        is_first_attempt: bool,
    ) -> Result<Option<Resume>, Failure> {
        let Some(present) = self.missing(key, here).await? else {
            return Ok(None);
        };
        let refresh = self.refresh();
        let first = refresh.newest(key, here, present).await?;
        if is_first_attempt {
            refresh.older(key, here, first, first < present).await?;
        }
        Ok(Some(Resume {
            first,
            present: first.min(here.len()),
        }))
    }

    /// The index of the first version to copy, counted from the oldest. `None` if the key was
    /// reported as kept and stays unchanged.
    async fn missing(&self, key: &Key, here: &[Version]) -> Result<Option<usize>, Failure> {
        let all = key.versions.len();
        let found = match plan::plan(&key.versions, here) {
            ImportPlan::Complete => return Ok(Some(all)),
            ImportPlan::CopyFrom(first) => return Ok(Some(first)),
            ImportPlan::Ask { found } => found,
        };
        let newest = (
            self.dated(
                self.transfer.source,
                self.transfer.from,
                &key.name,
                key.versions.first(),
            ),
            self.dated(
                self.transfer.here,
                self.transfer.into,
                &key.name,
                here.first(),
            ),
        );
        let theirs = match (newest.0.await.map_err(at_source), key.versions.first()) {
            (Err(failure), Some(version))
                if self.source.was_deleted(&key.name, version, &failure).await =>
            {
                Dated::default()
            }
            (dated, _) => dated?,
        };
        let newest = (theirs, newest.1.await?);
        let first = match plan::by_date(&key.versions, here, found, newest) {
            ByDate::Complete => all,
            ByDate::CopyFrom(first) => first,
            ByDate::Keep if self.args.overwrite => found.min(all - 1),
            ByDate::Keep => {
                self.report.kept(&key.name);
                return Ok(None);
            }
        };
        Ok(Some(first))
    }

    async fn dated(
        &self,
        client: &CliClient,
        bucket: &str,
        key: &str,
        version: Option<&Version>,
    ) -> Result<Dated, Failure> {
        let Some(version) = version.filter(|version| !version.is_marker) else {
            return Ok(Dated::default());
        };
        let mut call = ClientCall::new(Method::HEAD).bucket(bucket).key(key);
        if !version.id.is_empty() {
            call = call.query("versionId", &version.id);
        }
        match client.send(call).await {
            Ok((answer, _)) => Ok(headers::dated(&answer)),
            // It was deleted after it was listed.
            Err(failure) if failure.exit == Exit::NotFound => Ok(Dated::default()),
            Err(failure) => Err(failure),
        }
    }
}

/// Whether the destination is full, or cannot use its encryption keys.
pub(crate) fn blocks_all_keys(failure: &Failure) -> bool {
    let is_full =
        failure.code.as_deref() == Some("InsufficientStorage") && !is_from_source(failure);
    is_full || failure.kind == FailureKind::KeysLocked
}

/// Whether the same version can be copied once there is space, permission or a valid access key.
fn may_succeed_later(failure: &Failure) -> bool {
    match failure.code.as_deref() {
        // S3 responds with 403 for an archived version, and with 400 for an expired session.
        Some("InvalidObjectState") => false,
        Some("QuotaExceeded" | "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired") => true,
        _ => blocks_all_keys(failure) || failure.exit == Exit::Denied,
    }
}

/// Whether the source accepts the access key, but not for this version.
fn is_denied_by_source(failure: &Failure) -> bool {
    is_from_source(failure) && failure.code.as_deref() == Some("AccessDenied")
}

fn note_waiting_versions(mut failure: Failure, key: &Key, denied: &Version) -> Failure {
    if key.versions.first() != Some(denied) {
        failure.what = format!(
            "{}; version {} and all later ones were not copied: grant access to it, or use --skip-denied to omit it permanently",
            failure.what, denied.id
        );
    }
    failure
}
