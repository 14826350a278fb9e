//! Collects each group's quota share and usage for an account that has or had a limit.
//!
//! Always true: each group is queried at a different time, so the results are not a consistent
//! snapshot. `quota_allocate` decides what can be concluded from them.

use std::sync::Arc;

use futures::future::try_join_all;
use minikv_base::types::{AccountId, KvError, Limit, QuotaAmount, Usage};
use minikv_proto::row;
use minikv_state::read;

use crate::group::Group;
use crate::shard::router::Router;
use crate::shard::waiting_writes::WaitingWrite;

/// One group's quota share and usage for an account.
#[derive(Clone, PartialEq, Debug)]
pub(super) struct GroupAccountUsage {
    pub account: row::Account,
    pub used: QuotaAmount,
}

impl GroupAccountUsage {
    pub(super) async fn of(
        group: &Group,
        account: AccountId,
    ) -> Result<GroupAccountUsage, KvError> {
        let found = group.query(|view| read::account(view, account)).await?;
        Ok(GroupAccountUsage {
            account: found.0.unwrap_or_default(),
            used: Usage::of_row(&found.1).counted(),
        })
    }
}

/// An account's state in all groups, each read at a different time.
pub(super) struct AccountUsageReport {
    pub deal: row::Deal,
    pub groups: Vec<(Arc<Group>, GroupAccountUsage)>,
}

impl AccountUsageReport {
    pub(super) fn limit(&self) -> Limit {
        Limit::of_row(&self.deal)
    }

    /// Whether any group is taking part in an allocation that group 0 has not decided yet.
    pub(super) fn is_under_way(&self) -> bool {
        let mut groups = self.groups.iter();
        groups.any(|(_, of)| of.account.epoch > self.deal.epoch)
    }

    /// The epoch of the next allocation. Other nodes may already have started it, but no group has
    /// received its share in it.
    pub(super) fn next_epoch(&self) -> u64 {
        let of_groups = self.groups.iter().map(|(_, of)| &of.account);
        let of_groups = of_groups.map(|account| account.epoch + u64::from(account.open));
        of_groups.fold(self.deal.epoch + 1, u64::max)
    }

    /// The remaining share of a group.
    fn left(&self, group: &Group, account: &row::Account) -> QuotaAmount {
        let of = |limited: bool, left: i64| match limited {
            true => left.max(0) as u64,
            false => u64::MAX,
        };
        match missing_share(&self.deal, group, account) {
            // The undelivered share, minus what the group has used since it closed.
            Some(share) => QuotaAmount {
                bytes: of(
                    self.deal.bytes.is_some(),
                    account.bytes.saturating_add_unsigned(share.bytes),
                ),
                objects: of(
                    self.deal.objects.is_some(),
                    account.objects.saturating_add_unsigned(share.objects),
                ),
            },
            None if !account.open => QuotaAmount::default(),
            None => QuotaAmount {
                bytes: of(account.bytes_limited, account.bytes),
                objects: of(account.objects_limited, account.objects),
            },
        }
    }

    pub(super) fn used(&self) -> QuotaAmount {
        let used = self.groups.iter().map(|(_, of)| of.used);
        used.fold(QuotaAmount::default(), plus)
    }

    /// Whether usage has only grown since the last allocation.
    pub(super) fn nothing_was_freed(&self) -> bool {
        let unchanged = |account: &row::Account| account.epoch == self.deal.epoch && !account.freed;
        self.groups.iter().all(|(_, of)| unchanged(&of.account))
    }

    /// Whether all these writes fit in the current shares.
    pub(super) fn hold(&self, waiting: &[WaitingWrite]) -> bool {
        self.groups.iter().all(|(group, of)| {
            let here = waiting.iter().filter(|(at, _)| *at == group.id);
            let needs = here.fold(QuotaAmount::default(), |sum, (_, needs)| plus(sum, *needs));
            fits(needs, self.left(group, &of.account))
        })
    }
}

/// The share that a group has been allocated but has not received yet.
pub(super) fn missing_share<'a>(
    deal: &'a row::Deal,
    group: &Group,
    account: &row::Account,
) -> Option<&'a row::GroupShare> {
    let waits = account.epoch == deal.epoch && !account.open;
    let mut shares = deal.shares.iter();
    let share = shares.find(|share| share.group == u32::from(group.id.0));
    share.filter(|_| waits)
}

fn fits(needs: QuotaAmount, left: QuotaAmount) -> bool {
    needs.bytes <= left.bytes && needs.objects <= left.objects
}

pub(super) fn plus(one: QuotaAmount, other: QuotaAmount) -> QuotaAmount {
    QuotaAmount {
        bytes: one.bytes.saturating_add(other.bytes),
        objects: one.objects.saturating_add(other.objects),
    }
}

impl Router {
    pub(super) async fn look(&self, account: AccountId) -> Result<AccountUsageReport, KvError> {
        self.look_at(account, self.data_groups()?).await
    }

    pub(super) async fn look_at(
        &self,
        account: AccountId,
        groups: Vec<Arc<Group>>,
    ) -> Result<AccountUsageReport, KvError> {
        let directory = self.directory()?;
        let deal = directory.query(|view| read::deal(view, account)).await?;
        let groups = groups.into_iter().map(|group| async move {
            let standing = GroupAccountUsage::of(&group, account).await?;
            Ok::<_, KvError>((group, standing))
        });
        Ok(AccountUsageReport {
            deal,
            groups: try_join_all(groups).await?,
        })
    }
}
