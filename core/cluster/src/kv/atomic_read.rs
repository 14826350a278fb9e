//! Combines views of several groups so that they show every transaction entirely or not at all.
//!
//! ```text
//!   read each group, with its stamp ──> do the stamps agree? ──> read the records of the intents ──> result
//!              ^──────────── no: again, and eventually with a reservation ────────────┘
//! ```
//! Always true:
//! * a result includes every transaction that was committed before the read began;
//! * records are read after all views were taken, so a pending transaction is in none of them;
//! * a read that finds no intent and whose stamps agree sends no further request.
//!
//! Stamps record transactions rather than keys, so a key that was created and deleted again between
//! two views is no exception.
//!
//! Elsewhere: what a stamp is (`state::txn_order`), the reads themselves (`head_many`, `listing`).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::{BucketId, GroupId, TxnId};
use minikv_base::types::{FeedPosition, FeedToken, KvError, Version};
use minikv_proto::entry as wire;
use minikv_proto::listing::TxnStamp;
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::intent::{TxnRef, TxnState};
use minikv_state::read::{self, Candidates};
use minikv_state::transact::MAX_ITEMS;

use super::plan::REPLAN_TIMEOUT;
use crate::shard::router::Router;
use crate::txn::reservation::Contender;
use crate::txn::resolver;

/// What the views of one attempt include.
#[derive(Default)]
pub(super) struct Views {
    /// The last prepare that all views of a group include, and their `TxnStamp::applied`.
    groups: BTreeMap<GroupId, (FeedPosition, u64)>,
    /// Where the transactions that they show were prepared.
    needs: FeedToken,
    /// A transaction was applied between two views of one group.
    is_torn: bool,
    /// The transactions of the intents that were read, and a group that has each.
    intents: BTreeMap<TxnId, (GroupId, TxnRef)>,
    /// The transactions that a view has already chosen to show or to hide.
    chosen: Vec<(TxnId, bool)>,
}

impl Views {
    pub(super) fn add(&mut self, group: GroupId, stamp: &TxnStamp) -> Result<(), KvError> {
        let parse = |row| {
            FeedToken::from_row(row).map_err(|why| KvError::Damaged(format!("{group}: {why}")))
        };
        let prepared = parse(stamp.prepared.as_ref())?.position(group);
        let known = self
            .groups
            .entry(group)
            .or_insert((prepared, stamp.applied));
        known.0 = known.0.min(prepared);
        self.is_torn |= known.1 != stamp.applied;
        for (group, needed) in parse(stamp.needs.as_ref())?.positions() {
            self.needs
                .set(*group, self.needs.position(*group).max(*needed));
        }
        Ok(())
    }

    pub(super) fn add_intent(&mut self, group: GroupId, candidates: &Candidates) {
        if let Some((txn, _)) = candidates.new.as_deref() {
            self.intents
                .entry(txn.id)
                .or_insert_with(|| (group, txn.clone()));
        }
    }

    /// For a listing without the key index, which decides on an intent before the other views are taken.
    pub(super) fn add_chosen(&mut self, group: GroupId, txn: TxnRef, is_shown: bool) {
        self.chosen.push((txn.id, is_shown));
        self.intents.entry(txn.id).or_insert((group, txn));
    }

    /// Whether the views include these prepare entries. They do include those that were `known`
    /// before they were taken, unless a group has lost data. Waiting would not help then.
    fn include(&self, prepared: &FeedToken, known: &FeedToken) -> bool {
        let mut groups = self.groups.iter();
        groups.all(|(id, (last, _))| prepared.position(*id) <= known.position(*id).max(*last))
    }
}

/// For each transaction with an intent, whether the result shows it.
pub(super) struct Shown(BTreeMap<TxnId, Result<bool, KvError>>);

impl Shown {
    pub(super) fn choose(&self, candidates: Candidates) -> Result<Option<Version>, KvError> {
        let Some((txn, new)) = candidates.new.map(|new| *new) else {
            return Ok(candidates.old);
        };
        let is_shown = self.0.get(&txn.id).cloned().unwrap_or(Ok(false))?;
        Ok(if is_shown { new } else { candidates.old })
    }
}

/// The attempts of one read.
pub(super) struct AtomicRead<'a> {
    router: &'a Arc<Router>,
    /// What the views of earlier attempts needed.
    known: FeedToken,
    /// Set after the first failed attempt.
    retries: Option<(Contender, Instant)>,
}

impl<'a> AtomicRead<'a> {
    pub(super) fn new(router: &'a Arc<Router>) -> AtomicRead<'a> {
        AtomicRead {
            router,
            known: FeedToken::default(),
            retries: None,
        }
    }

    pub(super) fn is_retry(&self) -> bool {
        self.retries.is_some()
    }

    /// `None` if the views cannot be combined. Call `prepare_retry` then.
    pub(super) async fn combine(&self, views: &Views) -> Option<Shown> {
        let agree = !views.is_torn && views.include(&views.needs, &self.known);
        if !minikv_base::planted!("views-are-not-compared", true, agree) {
            return None;
        }
        let mut shown = BTreeMap::new();
        if !views.intents.is_empty() {
            let intents = views.intents.values();
            let decided =
                join_all(intents.map(|(group, txn)| self.shows(views, *group, txn))).await;
            for (id, is_shown) in views.intents.keys().zip(decided) {
                shown.insert(*id, is_shown.transpose()?);
            }
        }
        let holds =
            |(id, was_shown): &(TxnId, bool)| matches!(shown[id], Ok(it) if it == *was_shown);
        views.chosen.iter().all(holds).then_some(Shown(shown))
    }

    /// `None` if the transaction has ended meanwhile, and left no record of its outcome.
    fn shows<'b>(
        &'b self,
        views: &'b Views,
        group: GroupId,
        txn: &'b TxnRef,
    ) -> BoxFuture<'b, Result<Option<bool>, KvError>> {
        Box::pin(async move {
            let Some(record) = resolver::read_record(self.router, txn).await? else {
                // A record is dropped only after its intents, so this one has not begun.
                let group = self.router.groups.get(group)?;
                let part = group.query(|view| read::prepared(view, txn.id)).await?;
                return Ok(part.map(|_| false));
            };
            if record.state == TxnState::Pending {
                // This read overlaps a transaction, so a single node now needs the stamps.
                self.router.cluster_cache.may_write(ClusterVersion::V20);
            }
            // If a view lacks one of its parts, it was committed after this read began.
            let is_included = minikv_base::planted!(
                "late-commit-is-shown",
                true,
                views.include(&record.prepared, &self.known)
            );
            Ok(Some(record.state == TxnState::Committed && is_included))
        })
    }

    /// `buckets` are those that are read in each group.
    pub(super) fn prepare_retry(
        &mut self,
        views: Views,
        buckets: Vec<(GroupId, &[BucketId])>,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        let whole = |bucket: &BucketId| wire::Reserve {
            bucket: bucket.0,
            keys: Vec::new(),
        };
        let wanted = buckets.into_iter();
        let wanted = wanted
            .map(|(group, ids)| (group, ids.iter().take(MAX_ITEMS).map(whole).collect()))
            .collect();
        Box::pin(async move {
            self.known = self.known.later(&views.needs);
            let begin = || (Contender::default(), clock::now() + REPLAN_TIMEOUT);
            let (contender, deadline) = self.retries.get_or_insert_with(begin);
            if clock::now() >= *deadline {
                let why = "transactions change the keys faster than they can be read";
                return Err(KvError::Unavailable(why.to_owned()));
            }
            contender.lost(self.router, wanted).await;
            Ok(())
        })
    }
}
