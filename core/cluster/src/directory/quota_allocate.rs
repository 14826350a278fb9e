//! Drives quota allocation: divides the capacity that remains under a limit among the groups.
//!
//! ```text
//!   read limit, shares, usage ──> another node allocating? wait ──> share missing? deliver it ──> does the write fit now?
//!    ^                                                          nothing was freed, and the limit is reached? full ──────────┤
//!    └── another allocation came first ── Deal ── read their usage ── SetLimited in all data groups <───────────────────────┘
//! ```
//! Always true:
//! * a write is finally rejected only if, at some point after it was requested, it would have
//!   exceeded the limit;
//! * if group 0 or a data group has no quorum, that cannot be determined, and the result is
//!   `Unavailable`. Shares that were already allocated are still delivered;
//! * any node may drive an allocation, concurrently with other nodes, and may stop at any point.
//!
//! Elsewhere: the rules (`state::quota_share`), the size of each share (`state::quota_allocation`), when a write
//! triggers an allocation (`kv::quota`), each group's usage (`quota_usage`).

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all, try_join_all};
use minikv_base::env::{clock, random};
use minikv_base::ids::GroupId;
use minikv_base::types::{AccountId, KvError, Limit, QuotaAmount, Refusal, Usage};
use minikv_proto::{entry as wire, row};
use minikv_state::apply_result::{ApplyResult, Done, TryAgain};
use minikv_state::entry::Body;
use minikv_state::quota_allocation::{ClosedGroupUsage, share_out};
use minikv_state::read;
use minikv_storage::engine::{EngineError, View};
use minikv_storage::log::WriteKind;

use super::quota_usage::{AccountUsageReport, GroupAccountUsage, missing_share, plus};
use crate::group::Group;
use crate::shard::router::Router;
use crate::shard::waiting_writes::WaitingWrite;

/// How many times an allocation is restarted after losing a race to another node.
const MAX_LOST_RACES: usize = 8;
/// Like `MAX_LOST_RACES`, but for a limit change, which must succeed even while writes compete for
/// the last of the quota.
const MAX_LOST_RACES_OF_A_CHANGE: usize = 64;
/// How many times to wait for another node's allocation before assuming that the node is dead.
const MAX_WAITS: usize = 10;
/// The maximum delay between two checks, in milliseconds.
const WAIT_MS: u64 = 40;

impl Router {
    /// Like `set_limit`, with a limit that depends on the current one. A concurrent change is not
    /// lost, because `change` then runs again. It must be idempotent.
    pub(crate) async fn change_limit(
        &self,
        account: AccountId,
        change: &(dyn Fn(Limit) -> Limit + Sync),
    ) -> Result<Limit, KvError> {
        let dealing = self.deal_new_limit(account, change);
        self.waiting.alone(account, dealing).await
    }

    fn deal_new_limit<'a>(
        &'a self,
        account: AccountId,
        change: &'a (dyn Fn(Limit) -> Limit + Sync),
    ) -> BoxFuture<'a, Result<Limit, KvError>> {
        Box::pin(async move {
            for _ in 0..MAX_LOST_RACES_OF_A_CHANGE {
                let look = self.look(account).await?;
                let limit = change(look.limit());
                let is_dealt = look.deal.epoch > 0 || limit == Limit::NONE;
                if is_dealt && look.limit() == limit && !look.is_under_way() {
                    return Ok(limit);
                }
                if self.deal(account, &look, limit, &[]).await?.is_some() {
                    return Ok(limit);
                }
                pause().await;
            }
            Err(changes_too_fast())
        })
    }

    /// Obtains quota for a write whose group's share is too small. On return the group has the
    /// quota, but other writes might use it first. Returns `Refused(QuotaExceeded)` if the quota is
    /// exhausted.
    pub(crate) fn make_room(
        &self,
        account: AccountId,
        group: GroupId,
        needs: QuotaAmount,
    ) -> BoxFuture<'_, Result<(), KvError>> {
        Box::pin(async move {
            let find =
                |waiting: Vec<WaitingWrite>| async move { self.find_room(account, &waiting).await };
            match self.waiting.wait(account, (group, needs), find).await? {
                true => Ok(()),
                false => Err(Refusal::QuotaExceeded.into()),
            }
        })
    }

    /// Returns, for each write, whether it fits in the quota.
    async fn find_room(
        &self,
        account: AccountId,
        waiting: &[WaitingWrite],
    ) -> Result<Vec<bool>, KvError> {
        let (mut waits, mut races) = (0, 0);
        loop {
            // Often the share has arrived by now, in which case other groups need not have a
            // quorum.
            let here = self.data_groups()?.into_iter();
            let here = here.filter(|group| waiting.iter().any(|(at, _)| *at == group.id));
            let look = self.look_at(account, here.collect()).await?;
            if !look.is_under_way() && look.hold(waiting) {
                // If a share is not delivered, the write will find its share too small again.
                let _ = self.bring_shares(account, &look).await;
                return Ok(vec![true; waiting.len()]);
            }
            let look = self.look(account).await?;
            if look.is_under_way() && waits < MAX_WAITS {
                waits += 1;
                pause().await;
                continue;
            }
            if self.is_full(account, &look, waiting).await? {
                return Ok(vec![false; waiting.len()]);
            }
            if let Some(fits) = self.deal(account, &look, look.limit(), waiting).await? {
                return Ok(fits);
            }
            races += 1;
            if races > MAX_LOST_RACES {
                return Err(changes_too_fast());
            }
            pause().await;
        }
    }

    /// Whether each of these writes would exceed the limit. Detects a full bucket without running
    /// an allocation.
    ///
    /// The groups are queried one by one. Meanwhile an object can be deleted in one group and
    /// another written elsewhere, and the responses would count both. The groups are therefore
    /// queried in two rounds. If the second round shows that nothing was freed, then usage between
    /// the rounds was at least what the first round reported.
    async fn is_full(
        &self,
        account: AccountId,
        first: &AccountUsageReport,
        waiting: &[WaitingWrite],
    ) -> Result<bool, KvError> {
        let (limit, used) = (first.limit(), first.used());
        let has_room = |(_, needs): &WaitingWrite| {
            let with_it = plus(used, *needs);
            let holds = |limit: Option<u64>, sum| limit.is_none_or(|limit| sum <= limit);
            holds(limit.bytes, with_it.bytes) && holds(limit.objects, with_it.objects)
        };
        if !first.nothing_was_freed() || waiting.iter().any(has_room) {
            return Ok(false);
        }
        let second = self.look(account).await?;
        Ok(second.deal.epoch == first.deal.epoch && second.nothing_was_freed())
    }

    /// Delivers shares that were allocated but never delivered. Called by the leader of group 0.
    ///
    /// It checks only the allocations made since its last call, so it costs nothing while there are
    /// no allocations, regardless of the number of limits. A group without a quorum does not delay
    /// the other groups' shares.
    pub async fn finish_deals(&self) -> Result<(), KvError> {
        let directory = self.directory()?;
        let (dealt, memory) = (&directory.replica.dealt, &directory.memory);
        let groups = self.data_groups()?;
        let mut first_error = None;
        if !memory.knows_waiting_groups() {
            // Once per term, query all groups for the accounts whose shares they are waiting for.
            // Later allocations are recorded when they are applied.
            dealt.lock().clear();
            // Without limits, no group can be waiting.
            if directory.query(read::has_deals).await? {
                let waiting = groups
                    .iter()
                    .map(|group| group.query(read::closed_accounts));
                for waiting in join_all(waiting).await {
                    match waiting {
                        Ok(accounts) => dealt.lock().extend(accounts),
                        Err(error) => _ = first_error.get_or_insert(error),
                    }
                }
            }
            if first_error.is_none() {
                memory.note_waiting_groups();
            }
        }
        let due = std::mem::take(&mut *dealt.lock());
        let look = |view: &dyn View| -> Result<Vec<(AccountId, row::Deal)>, EngineError> {
            let deals = due.iter();
            deals.map(|of| Ok((*of, read::deal(view, *of)?))).collect()
        };
        let brought = match due.is_empty() {
            true => Ok(()),
            false => match directory.query(look).await {
                Ok(deals) => bring_all_shares(&groups, &deals).await,
                Err(error) => Err(error),
            },
        };
        if let Err(error) = brought {
            // The next sweep retries them.
            dealt.lock().extend(due);
            first_error.get_or_insert(error);
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Allocates an account's remaining quota. Returns which of the waiting writes fit, or `None`
    /// if another allocation came first.
    async fn deal(
        &self,
        account: AccountId,
        look: &AccountUsageReport,
        limit: Limit,
        waiting: &[WaitingWrite],
    ) -> Result<Option<Vec<bool>>, KvError> {
        let epoch = look.next_epoch();
        let Some(mut closed) = close(account, epoch, look).await? else {
            return Ok(None);
        };
        // Read the usage again, because the first responses can overcount. While the groups were
        // closing, an object may have been deleted in a group that had already responded, and
        // another written in one that had not. Usage can no longer grow now, so a second reading
        // does not overestimate it.
        let looks_again = minikv_base::planted!("refused-while-room-moves", false, true);
        if looks_again {
            let closed = closed.iter_mut().zip(&look.groups);
            let again = closed.map(|(closed, (group, _))| async move {
                let of = GroupAccountUsage::of(group, account).await?;
                *closed = ClosedGroupUsage::new(group.id, &of.account, of.used);
                Ok::<_, KvError>(())
            });
            try_join_all(again).await?;
        }
        let plan = share_out(limit, &closed, waiting);
        let deal = wire::Deal {
            account: Some(account.to_wire()),
            epoch,
            after: look.deal.epoch,
            bytes: limit.bytes,
            objects: limit.objects,
            used_bytes: plan.used.bytes,
            used_objects: plan.used.objects,
            shares: plan.shares.clone(),
        };
        let directory = self.directory()?;
        let dealt = directory.propose(Body::Deal(deal), &[], WriteKind::Releasing);
        match dealt.await {
            Ok(ApplyResult::Done(_)) => {}
            Ok(ApplyResult::TryAgain(TryAgain::StaleEpoch(_))) => return Ok(None),
            Ok(ApplyResult::Refused(refusal)) => return Err(refusal.into()),
            Ok(other) => return Err(KvError::Unavailable(format!("group 0: {other}"))),
            // The next check shows whether the allocation was committed.
            Err(KvError::Unknown(_)) => return Ok(None),
            Err(error) => return Err(error),
        }
        let groups = look.groups.iter().map(|(group, _)| group);
        let shares = groups.zip(&plan.shares);
        let credits = shares.map(|(group, share)| credit(group, account, epoch, limit, share));
        // Failed deliveries are retried later, by the leader of group 0 or for the next write.
        join_all(credits).await;
        Ok(Some(plan.fits))
    }

    async fn bring_shares(
        &self,
        account: AccountId,
        look: &AccountUsageReport,
    ) -> Result<(), KvError> {
        let missing = look.groups.iter().filter_map(|(group, of)| {
            let share = missing_share(&look.deal, group, &of.account)?;
            Some(credit(group, account, look.deal.epoch, look.limit(), share))
        });
        join_all(missing).await.into_iter().collect()
    }
}

/// Stops every group from using quota in this epoch until its share arrives. Returns each group's
/// usage, or `None` if another allocation came first.
async fn close(
    account: AccountId,
    epoch: u64,
    look: &AccountUsageReport,
) -> Result<Option<Vec<ClosedGroupUsage>>, KvError> {
    let closing = look.groups.iter().map(|(group, _)| async move {
        let body = Body::SetLimited(wire::SetLimited {
            account: Some(account.to_wire()),
            epoch,
        });
        let used = match group.propose_idempotent(body).await? {
            ApplyResult::Done(Done::Usage(used)) => Usage::of_row(&used).counted(),
            ApplyResult::TryAgain(TryAgain::StaleEpoch(_)) => return Ok(None),
            other => return Err(KvError::Unavailable(format!("{}: {other}", group.id))),
        };
        Ok(Some(ClosedGroupUsage::new(
            group.id,
            &row::Account::default(),
            used,
        )))
    });
    // Wait for all of them even if one fails, so that an error leaves no messages in flight.
    let closed: Result<Vec<_>, KvError> = join_all(closing).await.into_iter().collect();
    Ok(closed.map_err(not_written)?.into_iter().collect())
}

/// Delivers all pending shares. An unresponsive group does not delay the others.
async fn bring_all_shares(
    groups: &[Arc<Group>],
    deals: &[(AccountId, row::Deal)],
) -> Result<(), KvError> {
    let brought = groups.iter().map(|group| async move {
        for (account, deal) in deals {
            let of = GroupAccountUsage::of(group, *account).await?;
            if let Some(share) = missing_share(deal, group, &of.account) {
                credit(group, *account, deal.epoch, Limit::of_row(deal), share).await?;
            }
        }
        Ok::<_, KvError>(())
    });
    join_all(brought).await.into_iter().collect()
}

/// Delivers a share to a group.
async fn credit(
    group: &Arc<Group>,
    account: AccountId,
    epoch: u64,
    limit: Limit,
    share: &row::GroupShare,
) -> Result<(), KvError> {
    let body = Body::Credit(wire::Credit {
        account: Some(account.to_wire()),
        epoch,
        bytes_limited: limit.bytes.is_some(),
        objects_limited: limit.objects.is_some(),
        bytes: share.bytes,
        objects: share.objects,
    });
    let brought = group.propose_idempotent(body).await.map(drop);
    brought.inspect_err(
        |error| tracing::debug!(%error, group = %group.id, "could not deliver a quota share yet"),
    )
}

async fn pause() {
    clock::sleep(Duration::from_millis(1 + random::below(WAIT_MS))).await;
}

/// Converts `Unknown` to `Unavailable`. Even if the allocation's outcome is unknown, the write that
/// waits for it was certainly not applied.
fn not_written(error: KvError) -> KvError {
    match error {
        KvError::Unknown(why) => KvError::Unavailable(why),
        other => other,
    }
}

fn changes_too_fast() -> KvError {
    KvError::SlowDown("too many writes are competing for the remaining quota".to_owned())
}
