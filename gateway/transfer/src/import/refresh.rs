//! Updates previously copied versions, since metadata, tags, retention and legal holds can change
//! under the same ETag.
//!
//! Always true: a difference that is found is either applied or reported.
//!
//! Elsewhere: what counts as a change, and which side wins (`changes`).

use futures::stream::{self, StreamExt, TryStreamExt};
use http::{HeaderMap, Method};
use minikv_base::env::clock;
use minikv_base::env::task::read_ahead_unordered;
use minikv_model::object::import::{self, ImportRequest};
use minikv_service::outbound::copy::{TAG_COUNT, legal_hold_xml, retention_xml, tagging_xml};

use super::attributes::{Attribute, Attributes, tag_set};
use super::changes::{Compared, Update, pairs};
use super::details::ListingEvidence;
use super::listing::{BucketListing, Key, Version};
use super::report::{Report, add};
use super::transfer::{ImportedVersion, VersionCopier, at_source, is_transient};
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall};

/// Versions of one key that are compared at the same time.
const PARALLEL_VERSIONS: usize = 8;

pub(crate) struct Refresh<'a> {
    pub transfer: &'a VersionCopier<'a>,
    pub source: &'a BucketListing<'a>,
    pub evidence: ListingEvidence,
    pub report: &'a Report,
    pub is_dry_run: bool,
    pub overwrites: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Done,
    /// The version must be copied again, because metadata cannot be changed in place.
    CopyAgain,
}

impl Refresh<'_> {
    /// Compares the newest already copied version with its copy, if that copy is the destination's
    /// newest version. `present` is the number of source versions, counted from the oldest, that
    /// were already copied. Returns `present`, or one less if the version must be copied again.
    pub async fn newest(
        &self,
        key: &Key,
        here: &[Version],
        present: usize,
    ) -> Result<usize, Failure> {
        let source = &key.versions[key.versions.len() - present..];
        let Some(pair) = newest_pair(source, here) else {
            return Ok(present);
        };
        Ok(match self.reported(&key.name, here, pair, true).await? {
            Outcome::Done => present,
            Outcome::CopyAgain => present - 1,
        })
    }

    /// Like `newest`, for a known pair. Returns whether the version must be copied again.
    pub async fn is_outdated(
        &self,
        key: &str,
        pair: (&Version, &Version),
    ) -> Result<bool, Failure> {
        Ok(self.reported(key, &[], pair, true).await? == Outcome::CopyAgain)
    }

    /// Compares the already copied versions that `newest` does not cover. `present` is the number
    /// of copied versions, counted from the oldest. `is_replaced` is true if `newest` found the
    /// destination's newest version to be outdated.
    pub async fn older(
        &self,
        key: &Key,
        here: &[Version],
        present: usize,
        is_replaced: bool,
    ) -> Result<(), Failure> {
        let source = &key.versions[key.versions.len() - present..];
        let done = usize::from(!is_replaced && newest_pair(source, here).is_some());
        let pairs = pairs(source, here).into_iter().skip(done);
        self.in_place(&key.name, here, pairs).await
    }

    /// Compares versions with copies that cannot be replaced.
    pub async fn in_place(
        &self,
        key: &str,
        here: &[Version],
        pairs: impl IntoIterator<Item = (&Version, &Version)>,
    ) -> Result<(), Failure> {
        let compared = stream::iter(pairs).map(|pair| self.reported(key, here, pair, false));
        read_ahead_unordered(compared, PARALLEL_VERSIONS, |compared| {
            compared.map_ok(drop).try_collect()
        })
        .await
    }

    /// Calls `compare`. A failure that affects only this version is reported, and does not stop the
    /// other versions.
    async fn reported(
        &self,
        key: &str,
        here: &[Version],
        pair: (&Version, &Version),
        is_newest: bool,
    ) -> Result<Outcome, Failure> {
        if self.is_unchanged(key, pair).await {
            return Ok(Outcome::Done);
        }
        // If the copy identifies its source, there are no other candidates.
        let here = if self.transfer.preserves || pair.1.is_recorded_copy_of(pair.0) {
            std::slice::from_ref(pair.1)
        } else {
            here
        };
        match Box::pin(self.compare(key, here, pair, is_newest)).await {
            Err(failure) if self.source.was_deleted(key, pair.0, &failure).await => {
                Ok(Outcome::Done)
            }
            Err(mut failure) if !is_transient(&failure) => {
                failure.what =
                    format!("cannot update its metadata, tags or lock: {}", failure.what);
                self.report.failure(key, failure);
                Ok(Outcome::Done)
            }
            outcome => outcome,
        }
    }

    /// Whether the listings, and at most a request for the tags, show that there is nothing to update.
    async fn is_unchanged(&self, key: &str, (version, copy): (&Version, &Version)) -> bool {
        let (transfer, now_ms) = (self.transfer, clock::wall_ms());
        if self.evidence.is_unchanged(version, copy, now_ms) {
            return true;
        }
        let if_untagged = ListingEvidence {
            source_shows_all_tags: true,
            ..self.evidence
        };
        if !if_untagged.is_unchanged(version, copy, now_ms) {
            return false;
        }
        let _permit = transfer.permits.acquire().await;
        let call = transfer.read(Method::GET, ImportedVersion { key, version });
        // After a failure, `compare` repeats the request and reports the result.
        let call = call.query(Attribute::Tags.resource(), "").once();
        let tagging = Box::pin(transfer.source.send_xml(call)).await;
        tagging.is_ok_and(|tagging| tag_set(&tagging).is_empty())
    }

    fn of_copy(&self, method: Method, key: &str, copy: &Version) -> ClientCall {
        let call = ClientCall::new(method).bucket(self.transfer.into).key(key);
        call.query("versionId", &copy.id)
    }

    /// Finds the copy of a version, with its headers. Several destination versions may have its
    /// ETag, so if `paired` is the copy of a later write, older ones are checked.
    async fn find_copy<'v>(
        &self,
        key: &str,
        source: (&Version, &HeaderMap),
        here: &'v [Version],
        paired: &Version,
    ) -> Result<Option<(&'v Version, HeaderMap, Compared)>, Failure> {
        let candidates = here.iter().skip_while(|copy| !std::ptr::eq(*copy, paired));
        let mut first = None;
        for copy in candidates.filter(|copy| copy.etag == paired.etag) {
            let call = self
                .of_copy(Method::HEAD, key, copy)
                .header(import::HEADER, ImportRequest::Copy.to_string());
            let Some(ours) = head(self.transfer.here, call).await? else {
                continue;
            };
            let compared = Compared::new(source, (copy, &ours));
            if !compared.is_of_later_write {
                return Ok(Some((copy, ours, compared)));
            }
            first.get_or_insert((copy, ours, compared));
        }
        Ok(first)
    }

    async fn compare(
        &self,
        key: &str,
        here: &[Version],
        (version, paired): (&Version, &Version),
        is_newest: bool,
    ) -> Result<Outcome, Failure> {
        let transfer = self.transfer;
        let _permit = transfer.permits.acquire().await;
        let imported = ImportedVersion { key, version };
        let call = transfer.read(Method::HEAD, imported);
        let theirs = match transfer.open_stored(call, version.size).await {
            Err(failure) if failure.exit == Exit::NotFound => return Ok(Outcome::Done),
            response => response.map_err(at_source)?.1,
        };
        let Some((copy, ours, compared)) = self
            .find_copy(key, (version, &theirs), here, paired)
            .await?
        else {
            return Ok(Outcome::Done);
        };
        let of_copy = |method| self.of_copy(method, key, copy);
        // The next run copies a null version that was replaced after it was listed.
        let is_replaced = transfer.preserves && version.is_null() && compared.is_outdated;
        if !compared.is_copy || is_replaced {
            return Ok(Outcome::Done);
        }
        if compared.headers_differ {
            if is_newest && (compared.is_outdated || self.overwrites) {
                return Ok(Outcome::CopyAgain);
            }
            if !is_newest {
                let why = if transfer.preserves {
                    "it has the same version ID"
                } else {
                    "newer versions exist"
                };
                let what = format!(
                    "version {}: its copy has different metadata, and cannot be replaced because {why}",
                    version.id
                );
                let fix = "copy all versions into a new bucket: --into NAME";
                self.report
                    .failure(key, Failure::new(Exit::Failure, what).fix(fix));
                return Ok(Outcome::Done);
            }
            self.report.kept(key);
        }
        let mut stored = Attributes::of_headers(&ours, clock::wall_ms())?;
        if stored.tags.is_none() && ours.contains_key(TAG_COUNT) {
            let tagging = of_copy(Method::GET).query(Attribute::Tags.resource(), "");
            stored.tags = Some(tag_set(&transfer.here.send_xml(tagging).await?));
        }
        let (mut is_updated, mut is_kept) = (false, false);
        let wanted = transfer.attributes(imported, &theirs).await?;
        for (update, undoes) in Update::all(wanted, &stored, ours.contains_key(import::TAGS_HEADER))
        {
            if (undoes || compared.is_foreign) && !self.overwrites {
                is_kept = true;
                continue;
            }
            if !self.is_dry_run {
                transfer
                    .here
                    .send(request(of_copy(Method::PUT), &update, self.overwrites))
                    .await?;
            }
            is_updated = true;
        }
        add(&self.report.updated, is_updated.into());
        if is_kept && !compared.headers_differ {
            self.report.kept(key);
        }
        Ok(Outcome::Done)
    }
}

/// The first versions of both lists, if they are a pair.
fn newest_pair<'a>(
    source: &'a [Version],
    here: &'a [Version],
) -> Option<(&'a Version, &'a Version)> {
    let (version, copy) = *pairs(source, here).first()?;
    (std::ptr::eq(version, source.first()?) && std::ptr::eq(copy, here.first()?))
        .then_some((version, copy))
}

/// Sends a HEAD request. Returns `None` if the version was deleted after it was listed.
pub async fn head(client: &CliClient, call: ClientCall) -> Result<Option<HeaderMap>, Failure> {
    match client.send(call).await {
        Ok((headers, _)) => Ok(Some(headers)),
        Err(failure) if failure.exit == Exit::NotFound => Ok(None),
        Err(failure) => Err(failure),
    }
}

fn request(mut put: ClientCall, update: &Update, overwrites: bool) -> ClientCall {
    let (attribute, document) = match update {
        Update::Tags(tags) => {
            // The server checks again, because a client may be setting tags right now.
            let request = if overwrites {
                ImportRequest::Overwrite
            } else {
                ImportRequest::Copy
            };
            put = put.header(import::HEADER, request.to_string());
            let tags = tags.iter().map(|(key, value)| (&**key, &**value));
            (Attribute::Tags, tagging_xml(tags))
        }
        Update::Hold(on) => (Attribute::LegalHold, legal_hold_xml(*on)),
        Update::Retention { to, weakens } => {
            if *weakens {
                put = put.header("x-amz-bypass-governance-retention", "true");
            }
            let to = to.as_ref().map(|to| (to.mode.as_str(), to.until_ms));
            (Attribute::Retention, retention_xml(to))
        }
    };
    put.query(attribute.resource(), "")
        .document(document.into())
}
