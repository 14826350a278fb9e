//! Makes younger transactions wait for a request that they keep overtaking: a writer of a key that is
//! always being checked, or a reader of a bucket that is always changing.
//!
//! Always true:
//! * a reservation is a transaction that is aborted when its owner is done, and after
//!   `DECISION_TIMEOUT` at the latest. If its node dies, any waiter aborts it;
//! * a transaction waits only for older reservations and keeps its age, so it is not starved in turn;
//! * no result depends on a reservation, so failing to make one is no error.
//!
//! Elsewhere: its effect on a group (`state::txn_order`).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use minikv_base::env::{clock, task};
use minikv_base::ids::{GroupId, TxnId};
use minikv_base::types::KvError;
use minikv_proto::entry as wire;
use minikv_state::entry::Body;
use minikv_state::intent::TxnRef;
use minikv_storage::log::WriteKind;
use tokio::sync::oneshot;

use super::resolver::{self, DECISION_TIMEOUT};
use crate::group::Group;
use crate::shard::router::Router;

/// A reservation costs four entries per group, so a request first tries this often without one.
const LOSSES_BEFORE_RESERVING: u32 = 3;
const KIND: WriteKind = WriteKind::Releasing;

/// What to reserve in each group.
pub(crate) type Wanted = BTreeMap<GroupId, Vec<wire::Reserve>>;

/// A request that competes with transactions. Its reservations end when this is dropped.
pub(crate) struct Contender {
    pub age_ms: u64,
    losses: u32,
    reservations: Vec<(Wanted, oneshot::Sender<()>)>,
}

impl Default for Contender {
    fn default() -> Contender {
        Contender {
            // In an entry, 0 means no age.
            age_ms: clock::cluster_ms().max(1),
            losses: 0,
            reservations: Vec::new(),
        }
    }
}

impl Contender {
    /// The value for `TxnPart::age_ms`.
    pub(crate) async fn age_in_entries(&self, router: &Router) -> Result<u64, KvError> {
        let is_recorded = router.confirm_orders_transactions().await?;
        Ok(if is_recorded { self.age_ms } else { 0 })
    }

    /// Waits until `blocker` has left the group. `keys` are those that the request needs there.
    pub(crate) async fn wait_for(
        &mut self,
        router: &Arc<Router>,
        group: &Group,
        blocker: &TxnRef,
        keys: Vec<wire::Reserve>,
    ) -> Result<(), KvError> {
        self.lost(router, Wanted::from([(group.id, keys)])).await;
        resolver::resolve_after_wait(router, group, blocker).await
    }

    /// Counts an attempt that failed because of transactions, and reserves if there were several.
    pub(crate) async fn lost(&mut self, router: &Arc<Router>, wanted: Wanted) {
        self.losses += 1;
        minikv_base::planted!("contender-never-reserves" => return);
        if self.losses >= LOSSES_BEFORE_RESERVING {
            self.reserve(router, wanted).await;
        }
    }

    pub(crate) async fn reserve(&mut self, router: &Arc<Router>, mut wanted: Wanted) {
        wanted.retain(|_, reserve| !reserve.is_empty());
        self.reservations.retain(|(_, end)| !end.is_closed());
        let has_it = self.reservations.iter().any(|(had, _)| *had == wanted);
        if has_it || !router.orders_transactions() {
            return;
        }
        let ((is_made, made), (end, ended)) = (oneshot::channel(), oneshot::channel());
        self.reservations.push((wanted.clone(), end));
        let (router, age_ms) = (router.clone(), self.age_ms);
        router.background.begin();
        task::spawn(async move {
            if let Err(error) = hold(&router, age_ms, wanted, is_made, ended).await {
                tracing::debug!(%error, "a reservation failed; leaving it to the sweeper");
            }
            router.background.end();
        });
        // An unavailable group must not delay the request for longer than a reservation lasts.
        _ = clock::timeout(DECISION_TIMEOUT, made).await;
    }
}

/// Drops `is_made` once the reservation is in effect.
fn hold(
    router: &Router,
    age_ms: u64,
    wanted: Wanted,
    is_made: oneshot::Sender<()>,
    ended: oneshot::Receiver<()>,
) -> BoxFuture<'_, Result<(), KvError>> {
    Box::pin(async move {
        let participants = wanted.keys().copied().collect();
        let part = |reserve| {
            Some(wire::TxnPart {
                reserve,
                ..wire::TxnPart::default()
            })
        };
        let mut parts = wanted.into_iter();
        let Some((coordinator, own)) = parts.next() else {
            return Ok(());
        };
        let group = router.groups.get(coordinator)?;
        let ticket = group.ticket().await?;
        let id = TxnId {
            coordinator,
            session: ticket.session(),
            sequence: ticket.number(),
        };
        let txn = TxnRef {
            id,
            age_ms,
            participants,
        };
        let pending = Body::Pending(wire::Pending {
            txn: Some(txn.to_row()),
            deadline_ms: clock::cluster_ms() + DECISION_TIMEOUT.as_millis() as u64,
            own: part(own),
        });
        // The record comes first, because a waiter aborts a transaction that has none.
        group
            .propose_with_ticket(&ticket, pending, &[], KIND)
            .await?;
        drop(ticket);
        let prepares = parts.map(|(group, reserve)| {
            let body = Body::Prepare(wire::Prepare {
                txn: Some(txn.to_row()),
                part: part(reserve),
            });
            async move { router.groups.get(group)?.propose(body, &[], KIND).await }
        });
        let prepared = join_all(prepares).await;
        drop(is_made);
        _ = clock::timeout(DECISION_TIMEOUT, ended).await;
        let state = resolver::abort(router, &txn).await?;
        resolver::finish_everywhere(router, &txn, state).await?;
        prepared.into_iter().try_for_each(|result| result.map(drop))
    })
}
