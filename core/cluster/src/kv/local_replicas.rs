//! Lists the replicas of a stopped node that lacks some groups, possibly including group 0.
//!
//! Always true: a transaction whose coordinator is missing counts as aborted, so nothing is listed that
//! may never have been written.
//!
//! Elsewhere: listing a whole bucket (`listing`).

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use minikv_base::ids::{BucketId, GroupId};
use minikv_base::types::{KvError, ListPage, ListRequest};
use minikv_state::intent::TxnState;
use minikv_state::keys;
use minikv_state::list_page::GroupListing;
use minikv_state::read::{Decisions, Lookup};
use minikv_storage::engine::{View, unreadable};

use super::Kv;
use crate::txn::resolver;

impl Kv {
    /// The data groups that have a replica on this node.
    pub fn local_groups(&self) -> Vec<GroupId> {
        self.router().groups.data().map(|group| group.id).collect()
    }

    /// The buckets that those groups have ever known.
    pub fn local_buckets(&self) -> BoxFuture<'_, Result<BTreeSet<BucketId>, KvError>> {
        Box::pin(async move {
            let (mut all, range) = (BTreeSet::new(), keys::buckets());
            for group in self.router().groups.data() {
                let look = |view: &dyn View| -> Result<Vec<_>, _> {
                    let rows = view.scan(&range.from, &range.to);
                    rows.map(|row| row.map(|(key, _)| keys::parse_bucket(&key)))
                        .collect()
                };
                all.extend(group.query(look).await?.into_iter().flatten());
            }
            Ok(all)
        })
    }

    /// One page of the objects that this group has of a bucket.
    pub fn list_local(
        &self,
        group: GroupId,
        bucket: BucketId,
        request: ListRequest,
    ) -> BoxFuture<'_, Result<ListPage, KvError>> {
        Box::pin(async move {
            let router = self.router();
            let mut listing = GroupListing {
                is_atomic: false,
                vshards: router.map().of_group(group).collect(),
                bucket,
                request,
                decisions: Decisions::new(),
            };
            let group = router.groups.get(group)?;
            loop {
                let page = group.query(|view| listing.read_shards(view)).await?;
                let undecided = match listing.parse(page).map_err(unreadable)? {
                    Lookup::Known(page) => return Ok(page),
                    Lookup::Undecided(txns) => txns,
                };
                for txn in undecided {
                    let decisions = &mut listing.decisions;
                    if router.groups.find(txn.id.coordinator).is_some() {
                        resolver::learn_decisions(router, &group, &[txn], decisions).await?;
                    } else {
                        decisions.insert(txn.id, TxnState::Aborted);
                    }
                }
            }
        })
    }
}
