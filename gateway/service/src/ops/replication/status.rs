//! The data for `minikv replication status`, available on any node. Pending changes are read from
//! the feed, starting at the last saved position.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::try_join_all;
use minikv_cluster::kv::{ChangeFilter, ChangesError, DirectoryPage, IdentityView, Kv, ListWindow};
use minikv_model::object::dates::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::report::{self, FailedVersion, Report, Resync};
use super::runner::{LinkSpec, wanted};
use super::skipped::SkippedLine;
use super::worker::wants;
use crate::ops::OpContext;
use crate::outbound::progress;
use crate::outbound::watermark::{self, Watermark};
use crate::tenancy::identity::change::ChangeError;
use crate::tenancy::tenant::bucket_for_root;

/// Counting stops at this limit.
const MOST_COUNTED: u64 = 10_000;
/// Each destination reads the feed, and lists its recent failures.
const BUCKETS_PER_PAGE: usize = 50;
const PAGE: usize = 1_000;
/// Each holds a page of the feed.
const CONCURRENT_LINKS: usize = 8;

/// A bucket and the bucket that it is replicated to.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct LinkLine {
    pub bucket: String,
    pub site: String,
    /// The destination bucket at the site.
    pub destination: String,
    /// The rule IDs.
    pub rules: Vec<String>,
    /// The IDs of the rules that are disabled.
    #[serde(default)]
    pub disabled_rules: Vec<String>,
    /// Changes that are not replicated yet, counted up to 10,000. At least 1 until a resync has ended.
    pub waiting: u64,
    /// The time of the oldest pending change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_since: Option<String>,
    /// Why the changes are pending.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Versions that the site permanently rejected, until they are repaired or dismissed.
    pub failed: u64,
    /// As many of them as fit in 32 KiB, oldest first.
    pub failures: Vec<FailedVersion>,
    /// Versions that differ at the destination for another reason, until a resync counts them again or
    /// they are dismissed.
    #[serde(default)]
    pub skipped: u64,
    #[serde(default)]
    pub skip_reasons: Vec<SkippedLine>,
    /// The most recent resync of existing objects.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resync: Option<Resync>,
}

/// A page of `links`.
pub async fn link_page(
    ctx: &OpContext,
    window: &ListWindow,
) -> Result<DirectoryPage<LinkLine>, ChangeError> {
    let window = ListWindow {
        rows: BUCKETS_PER_PAGE,
        ..window.clone()
    };
    let kv = ctx.outbound().kv();
    let watermark = Watermark::read(kv, watermark::LINKS).await?;
    let buckets = crate::outbound::sources::replicated_page(kv, &window).await?;
    let (links, mut lines) = (Vec::from_iter(wanted(buckets.items)), Vec::new());
    for links in links.chunks(CONCURRENT_LINKS) {
        let reads = links
            .iter()
            .map(|(name, wanted)| line(ctx, name, wanted, &watermark));
        lines.append(&mut try_join_all(reads).await?);
    }
    lines.sort_by(|one, other| one.bucket.cmp(&other.bucket));
    Ok(DirectoryPage {
        items: lines,
        next: buckets.next,
    })
}

/// The site and the saved status of each link on the first page, and whether it has rejected or
/// skipped versions. Unlike `link_page`, it reads no changes.
pub async fn first_links(
    ctx: &OpContext,
) -> Result<Vec<(String, progress::DeliveryStatus, bool)>, ChangeError> {
    let window = ListWindow {
        rows: BUCKETS_PER_PAGE,
        ..ListWindow::FIRST
    };
    let kv = ctx.outbound().kv();
    let buckets = crate::outbound::sources::replicated_page(kv, &window).await?;
    let links = wanted(buckets.items);
    if links.is_empty() {
        return Ok(Vec::new());
    }
    let look = |view: &IdentityView<'_>| {
        let mut all = Vec::with_capacity(links.len());
        for (name, wanted) in &links {
            let row = view.shared_row(report::TABLE, name.as_bytes())?;
            let report = row.map(|row| Report::decode(&row));
            let failed = report.is_some_and(|it| it.failed > 0 || it.skipped.has_unwanted());
            all.push((
                wanted.to.site.clone(),
                progress::status(view, name)?,
                failed,
            ));
        }
        Ok(all)
    };
    Ok(kv.identities(look).await?)
}

async fn line(
    ctx: &OpContext,
    name: &str,
    wanted: &LinkSpec,
    watermark: &Watermark,
) -> Result<LinkLine, ChangeError> {
    let kv = ctx.outbound().kv();
    // The position comes first, because it passes a change only after the report has it.
    let (progress, _) = watermark.resume(kv, name).await?;
    let (waiting, since_ms) = waiting(kv, wanted, &progress).await?;
    let row = kv.shared_row(report::TABLE, name.as_bytes()).await?;
    let mut report = row
        .map(|row| Report::decode(&row.value))
        .unwrap_or_default();
    // An unusable site has no delivery queue to report the error.
    let error = match ctx
        .outbound()
        .site_for(&wanted.to.site, wanted.bucket.tenant)
        .await
    {
        Ok((_, site)) => {
            // The leader may not have started a resync that is due.
            report.plan_resync(
                &wanted.rules,
                &site.endpoint,
                progress.status.gaps,
                ctx.now_ms(),
            );
            progress.status.error.filter(|_| waiting > 0)
        }
        Err(error) => Some(error.to_string()),
    };
    let disabled = wanted.rules.iter().filter(|rule| !rule.is_enabled);
    Ok(LinkLine {
        bucket: wanted.bucket.name.clone(),
        site: wanted.to.site.clone(),
        destination: wanted.to.bucket.clone(),
        rules: wanted.rules.iter().map(|rule| rule.id.clone()).collect(),
        disabled_rules: disabled.map(|rule| rule.id.clone()).collect(),
        waiting: waiting.max(report.running().is_some().into()),
        waiting_since: since_ms.map(rfc3339),
        error,
        failed: report.failed,
        failures: report.failures,
        skipped: report.skipped.total(),
        skip_reasons: report.skipped.lines(),
        resync: report.resync,
    })
}

/// Returns the number of pending changes and the time of the oldest.
async fn waiting(
    kv: &Kv,
    wanted: &LinkSpec,
    progress: &progress::DeliveryProgress,
) -> Result<(u64, Option<u64>), ChangeError> {
    let filter = ChangeFilter {
        bucket: Some(wanted.bucket.id),
        ..ChangeFilter::default()
    };
    let mut after = progress.token.later(&super::link::beginning(&wanted.rules));
    let (mut count, mut since_ms) = (0, None);
    // While all rules are disabled, their changes wait.
    let mut rules = wanted.rules.clone();
    if !rules.iter().any(|rule| rule.is_enabled) {
        rules.iter_mut().for_each(|rule| rule.is_enabled = true);
    }
    loop {
        let page = match kv.changes(&after, &filter, PAGE).await {
            Ok(page) => page,
            // The delivery queue will start a resync.
            Err(ChangesError::TooOld) => return Ok((count.max(1), since_ms)),
            Err(ChangesError::Kv(error)) => return Err(error.into()),
        };
        for change in page.changes.iter().filter(|change| wants(&rules, change)) {
            count += 1;
            since_ms =
                Some(since_ms.map_or(change.time_ms, |since: u64| since.min(change.time_ms)));
        }
        if !page.more || count >= MOST_COUNTED {
            return Ok((count.min(MOST_COUNTED), since_ms));
        }
        after = page.next;
    }
}

/// The links of a bucket, given root's name for it.
async fn link_names(kv: &Kv, bucket: &str) -> Result<Vec<String>, ChangeError> {
    let found = kv.identities(|view| bucket_for_root(view, bucket)).await?;
    let links = wanted(found.into_iter().collect());
    if links.is_empty() {
        return Err(ChangeError::NotFound(format!(
            "no bucket {bucket} is replicated; list replicated buckets with minikv replication status, or add rules with PutBucketReplication"
        )));
    }
    Ok(links.into_keys().collect())
}

/// Stops reporting the failures and skipped versions of a bucket, or the failures of one key. Returns how many there were.
pub async fn dismiss_failures(
    ctx: &OpContext,
    bucket: &str,
    key: Option<&str>,
) -> Result<u64, ChangeError> {
    let kv = ctx.outbound().kv();
    let mut total = 0;
    for name in link_names(kv, bucket).await? {
        let count = AtomicU64::new(0);
        Report::change(kv, &name, |report| {
            count.store(report.dismiss(key), Ordering::Relaxed)
        })
        .await?;
        total += count.into_inner();
    }
    Ok(total)
}

/// Starts a resync of a whole bucket, given root's name for it. Returns the number of
/// destinations.
pub async fn start_resync(ctx: &OpContext, bucket: &str) -> Result<usize, ChangeError> {
    let kv = ctx.outbound().kv();
    let links = link_names(kv, bucket).await?;
    let now_ms = ctx.now_ms();
    for name in &links {
        Report::change(kv, name, |report| report.begin_resync(now_ms, true)).await?;
    }
    ctx.replications().look();
    Ok(links.len())
}
