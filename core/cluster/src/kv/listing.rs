//! Lists a bucket: each group lists its own shards, and the pages are merged.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryFutureExt;
use futures::future::{BoxFuture, try_join_all};
use minikv_base::ids::{GroupId, VShard};
use minikv_base::types::{
    Bucket, KvError, ListItem, ListPage, ListPoint, ListRequest, UploadsItem, UploadsPage,
    UploadsRequest, Version,
};
use minikv_proto::listing::TxnStamp;
use minikv_state::intent::{TxnRef, TxnState};
use minikv_state::list_merge::{Merge, MergeStep, PageLimits, covers_all};
use minikv_state::list_page::{GroupListing, point_after};
use minikv_state::list_uploads;
use minikv_state::read::{self, Candidates, Decisions, Lookup};
use minikv_storage::engine::unreadable;

use super::Kv;
use super::atomic_read::{AtomicRead, Views};
use super::read_fence::needs_fence;
use crate::group::Group;
use crate::txn::resolver;

/// Maximum attempts to read a page while the shard map is changing and the groups do not cover all
/// shards.
const MAX_READS: usize = 8;
/// Extra items requested from each group beyond its even share, in standard deviations of that
/// share. With this margin, 90% of pages need only one round.
const EXTRA_DEVIATIONS: f64 = 2.5;
/// The same on a single node, where another round takes no messages and costs less than unused items.
const EXTRA_DEVIATIONS_LOCAL: f64 = 0.5;
/// The same after transactions have spoiled an attempt, because they can do so between any two rounds.
const EXTRA_DEVIATIONS_RETRY: f64 = 4.0;

/// What an atomic listing has read besides its page.
#[derive(Default)]
struct AtomicAttempt {
    is_retry: bool,
    views: Views,
    /// The keys that are not on the page because a transaction is about to change them.
    intents: BTreeMap<Bytes, (GroupId, Candidates)>,
}

struct GroupPage {
    page: ListPage,
    stamp: Option<TxnStamp>,
    intents: Vec<(Bytes, Candidates)>,
    /// The transactions that were looked up for this page, and whether it shows them.
    chosen: Vec<(TxnRef, bool)>,
}

impl Kv {
    /// One page of a bucket's keys or versions, in key order (versions of a key newest first).
    pub async fn list(&self, bucket: &Bucket, request: ListRequest) -> Result<ListPage, KvError> {
        self.list_within(bucket, &request, PageLimits::NONE, None)
            .await
    }

    /// Like `list`, but bounded in bytes and rows, so a truncated page may be short or empty.
    pub async fn list_bounded(
        &self,
        bucket: &Bucket,
        request: ListRequest,
    ) -> Result<ListPage, KvError> {
        self.list_within(bucket, &request, PageLimits::CLIENT, None)
            .await
    }

    /// Like `list_bounded`, for a page that never shows part of a transaction. It lists the current
    /// versions of at most `max` keys that have this prefix and follow `after`.
    pub async fn list_atomically(
        &self,
        bucket: &Bucket,
        prefix: Bytes,
        after: Bytes,
        max: u32,
    ) -> Result<ListPage, KvError> {
        let max = max.clamp(1, 1000);
        let request = ListRequest {
            prefix,
            after,
            max,
            ..ListRequest::default()
        };
        let mut read = AtomicRead::new(self.router());
        loop {
            let mut attempt = AtomicAttempt {
                is_retry: read.is_retry(),
                ..AtomicAttempt::default()
            };
            let page = self
                .list_within(bucket, &request, PageLimits::CLIENT, Some(&mut attempt))
                .await?;
            let AtomicAttempt {
                mut views,
                mut intents,
                ..
            } = attempt;
            intents.retain(|key, _| page.resume.as_ref().is_none_or(|end| *key <= end.after));
            for (group, candidates) in intents.values() {
                views.add_intent(*group, candidates);
            }
            if let Some(shown) = read.combine(&views).await {
                let decided = intents
                    .into_values()
                    .map(|(_, candidates)| shown.choose(candidates));
                return Ok(add_to_page(
                    page,
                    decided.collect::<Result<_, _>>()?,
                    max as usize,
                ));
            }
            if !self.router().confirm_orders_transactions().await? {
                // No reservation could make another attempt succeed.
                return Box::pin(self.list_bounded(bucket, request)).await;
            }
            let ids = [bucket.id];
            let buckets = self
                .router()
                .map()
                .groups()
                .map(|group| (group, &ids[..]))
                .collect();
            read.prepare_retry(views, buckets).await?;
        }
    }

    async fn list_within(
        &self,
        bucket: &Bucket,
        request: &ListRequest,
        limits: PageLimits,
        mut atomic: Option<&mut AtomicAttempt>,
    ) -> Result<ListPage, KvError> {
        self.inner.store.repair_budget.note_request();
        let pressure = self.router().directory()?.pressure.clone();
        let _turn = pressure.listings.begin_listing().await?;
        for _ in 0..MAX_READS {
            let (groups, map) = (self.router().data_groups()?, self.router().map());
            let mapped = groups.iter().map(|group| map.of_group(group.id).collect());
            let mapped: Vec<Vec<VShard>> = mapped.collect();
            if covers_all(&mapped)
                && let Some(page) = self
                    .list_once(
                        &groups,
                        &mapped,
                        bucket,
                        request,
                        limits,
                        atomic.as_deref_mut(),
                    )
                    .await?
            {
                return Ok(page);
            }
            self.router().reload_map().await?;
        }
        Err(KvError::Unavailable(
            "the shard map is changing too quickly".to_owned(),
        ))
    }

    /// `None` if a group does not own the shards that are `mapped` to it.
    fn list_once<'a>(
        &'a self,
        groups: &'a [Arc<Group>],
        mapped: &'a [Vec<VShard>],
        bucket: &'a Bucket,
        request: &'a ListRequest,
        limits: PageLimits,
        mut atomic: Option<&'a mut AtomicAttempt>,
    ) -> BoxFuture<'a, Result<Option<ListPage>, KvError>> {
        Box::pin(async move {
            let max = request.max.clamp(1, 1000) as usize;
            let from = ListPoint {
                after: request.after.clone(),
                after_version: request.after_version,
                after_hidden: request.after_hidden,
            };
            let mut merge = Merge::new(groups.len(), from, max, request.versions).within(limits);
            let deviations = if atomic.as_ref().is_some_and(|attempt| attempt.is_retry) {
                EXTRA_DEVIATIONS_RETRY
            } else if groups.iter().all(|group| group.others().is_none()) {
                EXTRA_DEVIATIONS_LOCAL
            } else {
                EXTRA_DEVIATIONS
            };
            let mut received = 0;
            loop {
                let asks = match merge.step() {
                    MergeStep::Page(page) => return Ok(Some(page)),
                    MergeStep::Ask(asks) => asks,
                };
                let share = share_of(max - merge.item_count(), groups.len(), deviations);
                // A prefix appears in many groups, so each must supply more than its share.
                let share = share * (received / merge.item_count().max(1)).clamp(1, groups.len());
                let mut pages = Vec::with_capacity(asks.len());
                for (at, from) in asks {
                    let listing = GroupListing {
                        vshards: mapped[at].clone(),
                        bucket: bucket.id,
                        request: ListRequest {
                            after: from.after,
                            after_version: from.after_version,
                            after_hidden: from.after_hidden,
                            max: share.min(max + 1) as u32,
                            ..request.clone()
                        },
                        decisions: Decisions::new(),
                        is_atomic: atomic.is_some(),
                    };
                    let page = self.list_group(&groups[at], bucket, listing);
                    pages.push(page.map_ok(move |page| (at, page)));
                }
                for (at, page) in try_join_all(pages).await? {
                    let Some(GroupPage {
                        page,
                        stamp,
                        intents,
                        chosen,
                    }) = page
                    else {
                        return Ok(None);
                    };
                    if let (Some(attempt), Some(stamp)) = (&mut atomic, stamp) {
                        let group = groups[at].id;
                        attempt.views.add(group, &stamp)?;
                        for (txn, is_shown) in chosen {
                            attempt.views.add_chosen(group, txn, is_shown);
                        }
                        attempt.intents.extend(
                            intents
                                .into_iter()
                                .map(|(key, found)| (key, (group, found))),
                        );
                    }
                    received += page.items.len();
                    merge.feed(at, page);
                }
            }
        })
    }

    /// `None` if the group owns other shards.
    async fn list_group(
        &self,
        group: &Group,
        bucket: &Bucket,
        mut listing: GroupListing,
    ) -> Result<Option<GroupPage>, KvError> {
        if needs_fence(bucket, group) {
            self.fence_older_writes(bucket, group).await?;
        }
        let mut chosen = Vec::new();
        loop {
            let mut page = group.list(&listing).await?;
            if page.other_shards {
                return Ok(None);
            }
            let (stamp, intents) = (
                page.stamp.take(),
                listing.take_intents(&mut page).map_err(unreadable)?,
            );
            match listing.parse(page).map_err(unreadable)? {
                Lookup::Known(page) => {
                    return Ok(Some(GroupPage {
                        page,
                        stamp,
                        intents,
                        chosen,
                    }));
                }
                Lookup::Undecided(txns) => {
                    let decisions = &mut listing.decisions;
                    resolver::learn_decisions(self.router(), group, &txns, decisions).await?;
                    chosen.extend(txns.into_iter().filter_map(|txn| {
                        let is_shown = *decisions.get(&txn.id)? == TxnState::Committed;
                        Some((txn, is_shown))
                    }));
                }
            }
        }
    }

    /// Open uploads of a bucket.
    pub async fn uploads(
        &self,
        bucket: &Bucket,
        request: UploadsRequest,
    ) -> Result<UploadsPage, KvError> {
        let (groups, request) = (self.router().data_groups()?, &request);
        let mut pages = Vec::with_capacity(groups.len());
        for group in &groups {
            pages.push(group.query(move |view| {
                let vshards: Vec<_> = read::vshards(view)?
                    .iter()
                    .map(|owned| owned.vshard)
                    .collect();
                list_uploads::page(view, &vshards, bucket.id, request)
            }));
        }
        let pages = try_join_all(pages).await?;
        Ok(merge_uploads(pages, request.max.clamp(1, 1000) as usize))
    }
}

/// Inserts the objects among `versions`, whose keys are within the page.
fn add_to_page(mut page: ListPage, versions: Vec<Option<Version>>, max: usize) -> ListPage {
    for version in versions
        .into_iter()
        .flatten()
        .filter(|version| !version.is_delete_marker)
    {
        let is_before =
            |item: &ListItem| matches!(item, ListItem::Version(other) if other.key < version.key);
        let at = page.items.partition_point(is_before);
        page.items.insert(at, ListItem::Version(Box::new(version)));
    }
    if page.items.len() > max {
        page.items.truncate(max);
        page.truncated = true;
        page.resume = page.items.last().map(|last| point_after(last, false));
    }
    page
}

/// The number of items to request from each group to get `max` in total. Keys are hashed across the
/// groups, so the standard deviation of a group's share is about the square root of the even share.
fn share_of(max: usize, groups: usize, deviations: f64) -> usize {
    let even = max as f64 / groups as f64;
    (even + deviations * even.sqrt()).ceil() as usize + 1
}

/// The first `max` items across all pages. The result stops at the end of any truncated page,
/// because that group may have more items immediately after it.
fn merge_uploads(pages: Vec<UploadsPage>, max: usize) -> UploadsPage {
    let name = |item: &UploadsItem| match item {
        UploadsItem::Upload(upload) => upload.key.clone(),
        UploadsItem::Prefix(prefix) => prefix.clone(),
    };
    let known_up_to: Option<Bytes> = pages
        .iter()
        .filter(|page| page.truncated)
        .filter_map(|page| page.items.last().map(name))
        .min();
    // All uploads of a key are in one group, already sorted. A prefix may appear in several groups.
    let mut lines: BTreeMap<Bytes, Vec<UploadsItem>> = BTreeMap::new();
    let mut truncated = known_up_to.is_some();
    for item in pages.into_iter().flat_map(|page| page.items) {
        let key = name(&item);
        if known_up_to.as_ref().is_some_and(|end| key > *end) {
            continue;
        }
        let line = lines.entry(key).or_default();
        let is_listed = matches!(item, UploadsItem::Prefix(_)) && !line.is_empty();
        if !is_listed {
            line.push(item);
        }
    }
    let mut items: Vec<UploadsItem> = lines.into_values().flatten().collect();
    if items.len() > max {
        items.truncate(max);
        truncated = true;
    }
    UploadsPage { items, truncated }
}
