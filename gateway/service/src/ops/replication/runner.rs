//! Runs replication for the whole cluster on the leader of group 0.
//!
//! ```text
//!   group 0 may have changed ── sites, rules of all buckets ── a link for each bucket and destination: its queue, and a resync if due
//! ```
//! Always true:
//! * without sites, this only reads two empty tables when group 0 changes;
//! * after a leadership change, two nodes may briefly replicate at once. The new leader checks the
//!   destination before it sends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::task::JoinHandle;
use minikv_base::env::{clock, task};
use minikv_cluster::kv::{Bucket, KvError, SharedTable};
use minikv_model::object::etag::hex;
use minikv_model::object::replica::ReplicaSource;
use minikv_model::object::replication::{BucketReplicationRule, Destination, Replication};

use super::link::{ReplicationLink, beginning};
use super::report::{self, Report};
use crate::ops::OpContext;
use crate::outbound::delivery_queue::{DeliveryCounts, DeliveryQueue};
use crate::outbound::progress::{self, DeliveryProgress};
use crate::tenancy::identity::change::ChangeError;

/// The maximum delay before a change made on another node is noticed. Nothing is lost, because each
/// rule records its start position.
const LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// A bucket that is to be replicated to one destination.
pub struct LinkSpec {
    pub bucket: Bucket,
    pub to: Destination,
    pub rules: Vec<BucketReplicationRule>,
}

struct Running {
    /// The site's row when the link was started.
    site: Bytes,
    link: Arc<ReplicationLink>,
    lane: Arc<DeliveryQueue>,
    work: JoinHandle<()>,
    /// The running resync, identified by its start time.
    walk: Option<(u64, JoinHandle<()>)>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.work.abort();
        if let Some((_, walk)) = &self.walk {
            walk.abort();
        }
    }
}

type Links = BTreeMap<String, Running>;

/// Returns the configured links, keyed by row name.
pub fn wanted(buckets: Vec<Bucket>) -> BTreeMap<String, LinkSpec> {
    let mut links: BTreeMap<String, LinkSpec> = BTreeMap::new();
    for bucket in buckets {
        let rules = match Replication::of_settings(&bucket.settings) {
            Ok(rules) => rules.unwrap_or_default().rules,
            Err(error) => {
                tracing::error!(bucket = %bucket.name, %error, "cannot read a bucket's replication rules; the bucket is not replicated");
                continue;
            }
        };
        for rule in rules {
            let Ok(to) = rule.destination() else { continue };
            let name = format!("{:x}/{}/{}", bucket.id.0, to.site, to.bucket);
            let link = links.entry(name).or_insert_with(|| LinkSpec {
                bucket: bucket.clone(),
                to,
                rules: Vec::new(),
            });
            link.rules.push(rule);
        }
    }
    links
}

/// The rules that replicate existing objects, identified by ID and start position.
fn with_existing(rules: &[BucketReplicationRule]) -> Vec<String> {
    let wants = |rule: &&BucketReplicationRule| rule.is_enabled && rule.has_existing == Some(true);
    let name =
        |rule: &BucketReplicationRule| format!("{} {}", rule.id, hex(&rule.since.to_bytes()));
    rules.iter().filter(wants).map(name).collect()
}

/// Replicates while this node leads group 0, until `Replications::stop`.
pub fn run(ctx: OpContext) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (mut links, mut seen) = (Links::new(), None);
        let state = ctx.replications();
        let job = ctx.outbound().kv().jobs().register("replication");
        while !state.is_stopping.load(Ordering::Acquire) {
            let arranged = match ctx.outbound().kv().led_directory() {
                None => {
                    end(&ctx, &mut links, |_| false);
                    Ok(None)
                }
                led if led == seen => Ok(led),
                led => arrange(&ctx, &mut links).await.map(|()| led),
            };
            seen = job.report(arranged).unwrap_or(seen);
            // A timeout and a wakeup both trigger another check.
            _ = clock::timeout(LOOK_INTERVAL, state.wake.notified()).await;
        }
        for (name, running) in &links {
            running.work.abort();
            if let Err(error) = running.lane.save().await {
                tracing::debug!(link = %name, %error, "cannot save the replication position; some versions will be checked again");
            }
        }
    })
}

fn end(ctx: &OpContext, links: &mut Links, stays: impl Fn(&String) -> bool) {
    links.retain(|name, _| stays(name));
    ctx.replications()
        .lanes
        .lock()
        .retain(|name, _| stays(name));
}

/// Starts and stops links to match the sites and rules.
async fn arrange(ctx: &OpContext, links: &mut Links) -> Result<(), KvError> {
    let kv = ctx.outbound().kv();
    let sites: BTreeMap<Bytes, Bytes> = kv
        .shared_rows(SharedTable::Sites)
        .await?
        .into_iter()
        .collect();
    let reports = kv.shared_rows(report::TABLE).await?;
    if sites.is_empty() && reports.is_empty() {
        end(ctx, links, |_| false);
        return Ok(());
    }
    let wanted = wanted(kv.all_buckets().await?);
    let site_of = |link: &LinkSpec| sites.get(link.to.site.as_bytes());
    let mut ended = Vec::new();
    for (name, running) in links.iter() {
        let now = wanted.get(name);
        let is_same = now.is_some_and(|now| {
            let (old, new) = (&running.link.bucket, &now.bucket);
            site_of(now) == Some(&running.site)
                && old.name == new.name
                && old.owner == new.owner
                && old.tenant == new.tenant
        });
        if !is_same {
            // The link that replaces this one resumes from the saved position.
            running.work.abort();
            if now.is_some() {
                running.lane.save().await?;
            }
            ended.push(name.clone());
        }
    }
    end(ctx, links, |name| !ended.contains(name));
    for (name, _) in reports {
        let name = String::from_utf8_lossy(&name).into_owned();
        if !wanted.contains_key(&name) {
            forget(ctx, &name).await?;
        }
    }
    for (name, link) in wanted {
        let Some(site) = site_of(&link) else { continue };
        if !links.contains_key(&name) {
            match start(ctx, &name, &link, site).await {
                Ok(running) => drop(links.insert(name.clone(), running)),
                Err(ChangeError::Kv(error)) => return Err(error),
                Err(error) => {
                    // `minikv replication status` shows this error.
                    tracing::debug!(link = %name, %error, "a site cannot be used");
                    continue;
                }
            }
        }
        if let Some(running) = links.get_mut(&name) {
            running.keep_up(ctx, &name, link.rules).await?;
        }
    }
    Ok(())
}

/// Deletes the stored state of a link whose rules were removed.
async fn forget(ctx: &OpContext, name: &str) -> Result<(), KvError> {
    let kv = ctx.outbound().kv();
    for table in [SharedTable::Deliveries, report::TABLE] {
        if let Some(row) = kv.shared_row(table, name.as_bytes()).await? {
            let key = Bytes::copy_from_slice(name.as_bytes());
            kv.put_shared_row(table, key, row.revision, None).await?;
        }
    }
    Ok(())
}

async fn start(
    ctx: &OpContext,
    name: &str,
    wanted: &LinkSpec,
    row: &Bytes,
) -> Result<Running, ChangeError> {
    let kv = ctx.outbound().kv();
    let (store, site) = ctx
        .outbound()
        .site_for(&wanted.to.site, wanted.bucket.tenant)
        .await?;
    if site != *row {
        let why = "the site was just redefined".to_owned();
        return Err(KvError::Unavailable(why).into());
    }
    let (kept, revision) = progress::read(kv, name).await?;
    let kept = kept.unwrap_or_default();
    let origin = ReplicaSource::new(&kv.store_id().await?, wanted.bucket.id);
    let to = (wanted.to.clone(), store);
    let link = Arc::new(ReplicationLink::new(
        ctx,
        name,
        wanted.bucket.clone(),
        to,
        origin,
    ));
    link.set_rules(wanted.rules.clone());
    // Do this before the queue starts, so that it does not write newer versions above older ones
    // that are still to be sent.
    if let Some(resync) = tell(ctx, name, &wanted.rules, kept.told.gaps)
        .await?
        .running()
    {
        link.begin_resync(resync.is_asked);
    }
    // A rule that was deleted and recreated starts no earlier than its recreation.
    let now = DeliveryProgress {
        token: kept.token.later(&beginning(&wanted.rules)),
        told: kept.told,
    };
    let counts = Arc::new(DeliveryCounts::default());
    let lane = DeliveryQueue::new(
        kv.clone(),
        name,
        link.clone(),
        counts.clone(),
        (now, revision),
    );
    let lane = Arc::new(lane);
    let state = ctx.replications();
    state
        .lanes
        .lock()
        .insert(name.to_owned(), (wanted.to.site.clone(), counts));
    Ok(Running {
        site,
        link,
        work: task::spawn(lane.clone().follow()),
        lane,
        walk: None,
    })
}

/// Starts a resync in the link's row if existing objects still need to be scanned, or if the queue
/// has missed changes.
async fn tell(
    ctx: &OpContext,
    name: &str,
    rules: &[BucketReplicationRule],
    gaps: u64,
) -> Result<Report, KvError> {
    let existing = with_existing(rules);
    let now_ms = ctx.now_ms();
    Report::change(ctx.outbound().kv(), name, |report| {
        let is_new = existing.iter().any(|rule| !report.existing.contains(rule));
        if gaps > report.gaps {
            report.begin_resync(now_ms, true);
        } else if is_new {
            // If an explicitly requested resync is running, it must still cover all rules. It
            // restarts because it has skipped keys that only the new rule matches.
            let is_asked = report.running().is_some_and(|running| running.is_asked);
            report.begin_resync(now_ms, is_asked);
        }
        report.gaps = report.gaps.max(gaps);
        report.existing.clone_from(&existing);
    })
    .await
}

impl Running {
    async fn keep_up(
        &mut self,
        ctx: &OpContext,
        name: &str,
        rules: Vec<BucketReplicationRule>,
    ) -> Result<(), KvError> {
        let (kept, _) = progress::read(ctx.outbound().kv(), name).await?;
        let gaps = kept.map_or(0, |kept| kept.told.gaps);
        let report = tell(ctx, name, &rules, gaps).await?;
        self.link.set_rules(rules);
        let Some(resync) = report.running() else {
            return Ok(());
        };
        if self
            .walk
            .as_ref()
            .is_some_and(|(begun, _)| *begun == resync.begun_ms)
        {
            return Ok(());
        }
        if let Some((_, old)) = self.walk.take() {
            old.abort();
        }
        self.link.begin_resync(resync.is_asked);
        let (link, from) = (self.link.clone(), resync.clone());
        let walk = task::spawn(async move { link.walk(from).await });
        self.walk = Some((resync.begun_ms, walk));
        Ok(())
    }
}
