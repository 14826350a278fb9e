//! Quota shares: the remaining quota, divided among the groups.
//!
//! Groups always count usage. For a bucket or tenant with a quota, each group also holds a share of
//! the remainder, and a write draws on its group's share within its own entry. When a share is too
//! small for a write, or the quota changes, a new quota allocation starts a new *epoch*:
//!
//! ```text
//!   SetLimited(epoch)  every data group   stops drawing, and reports its usage
//!   Deal(epoch)        group 0            limit and shares; the first one of an epoch wins
//!   Credit(epoch)      every data group   draws on its new share
//! ```
//! Always true:
//! * The usage of versions and uploads never exceeds the quota that applied when they were written.
//!   Only delete markers that hide an object may exceed it, at most one per object.
//! * Between SetLimited and Credit nothing is drawn, and quota freed by deletes waits for the next
//!   allocation. Otherwise it would count twice, because a repeated SetLimited reports the reduced
//!   usage.
//! * If usage exceeds the quota, no shares are allocated, and deletes pay off the excess first.
//! * The node that drives an allocation may stop at any point, and several may drive one at once.
//!   Messages may be lost, delayed or duplicated.
//!
//! Elsewhere: share sizes (`quota_allocation`), a write's cost (`usage`), driving an allocation
//! (`directory::quota_allocate`).

use minikv_base::types::content::{Malformed, group_of};
use minikv_base::types::{AccountId, QuotaAmount, Refusal};
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop};
use super::apply_result::{Done, TryAgain};
use super::keys;
use super::usage::Delta;

impl ApplyContext<'_> {
    /// Stops drawing on the account until its share arrives, and returns the current usage. Fails
    /// with `StaleEpoch` if the group is in a later epoch, or already has its share for this epoch.
    pub(crate) fn set_limited(&mut self, set: &wire::SetLimited) -> Result<Done, Stop> {
        self.with_account(set.account.as_ref(), |account, usage| {
            if set.epoch < account.epoch || (set.epoch == account.epoch && account.open) {
                return Err(TryAgain::StaleEpoch(account.epoch).into());
            }
            if set.epoch > account.epoch {
                *account = row::Account {
                    epoch: set.epoch,
                    ..row::Account::default()
                };
            }
            Ok(Done::Usage(usage))
        })
    }

    /// Records the quota and the shares in group 0. Fails with `StaleEpoch` if another allocation
    /// came first.
    pub fn deal(&mut self, deal: &wire::Deal) -> Result<Done, Stop> {
        let account = AccountId::of_wire(deal.account.as_ref())?;
        match account {
            AccountId::Bucket(id) => _ = self.directory_bucket(id)?,
            AccountId::Tenant(id) => {
                let tenant = self.ledger.get(&keys::directory_tenant(id))?;
                tenant.ok_or(Refusal::NoSuchTenant)?;
            }
        }
        let key = keys::deal(account);
        let known: row::Deal = self.ledger.row(&key)?.unwrap_or_default();
        if deal.after != known.epoch || deal.epoch <= known.epoch {
            return Err(TryAgain::StaleEpoch(known.epoch).into());
        }
        check_shares(deal)?;
        let row = row::Deal {
            epoch: deal.epoch,
            bytes: deal.bytes,
            objects: deal.objects,
            shares: deal.shares.clone(),
        };
        self.ledger.put_row(key, &row)?;
        Ok(Done::Nothing)
    }

    /// Gives this group its quota share. A late or repeated credit changes nothing.
    pub fn credit(&mut self, credit: &wire::Credit) -> Result<Done, Stop> {
        let (bytes, objects) = (i64::try_from(credit.bytes), i64::try_from(credit.objects));
        let (Ok(bytes), Ok(objects)) = (bytes, objects) else {
            return Err(Malformed("share").into());
        };
        self.with_account(credit.account.as_ref(), |account, _| {
            if credit.epoch == account.epoch && !account.open {
                account.open = true;
                account.bytes_limited = credit.bytes_limited;
                account.objects_limited = credit.objects_limited;
                account.bytes = account.bytes.saturating_add(bytes);
                account.objects = account.objects.saturating_add(objects);
            }
            Ok(Done::Nothing)
        })
    }

    fn with_account(
        &mut self,
        name: Option<&wire::AccountName>,
        change: impl FnOnce(&mut row::Account, row::Usage) -> Result<Done, Stop>,
    ) -> Result<Done, Stop> {
        match AccountId::of_wire(name)? {
            AccountId::Bucket(id) => {
                let row = self.bucket_or_new(id)?;
                let usage = row.usage.unwrap_or_default();
                change(row.account.get_or_insert_default(), usage)
            }
            AccountId::Tenant(id) => {
                let key = keys::tenant(id);
                let mut row: row::Tenant = self.ledger.row(&key)?.unwrap_or_default();
                let usage = row.usage.unwrap_or_default();
                let done = change(row.account.get_or_insert_default(), usage)?;
                self.ledger.put_row(key, &row)?;
                Ok(done)
            }
        }
    }
}

/// Checks that the shares do not exceed the remaining quota, regardless of who planned them.
fn check_shares(deal: &wire::Deal) -> Result<(), Stop> {
    let mut sum = (u128::from(deal.used_bytes), u128::from(deal.used_objects));
    let mut last = 0;
    for share in &deal.shares {
        group_of(share.group)?;
        if share.group <= last {
            return Err(Malformed("shares").into());
        }
        last = share.group;
        sum.0 += u128::from(share.bytes);
        sum.1 += u128::from(share.objects);
    }
    let fits = |limit: Option<u64>, sum| limit.is_none_or(|limit| sum <= u128::from(limit));
    let dealt = !deal.shares.is_empty();
    if dealt && !(fits(deal.bytes, sum.0) && fits(deal.objects, sum.1)) {
        return Err(Malformed("shares above the limit").into());
    }
    Ok(())
}

/// Charges an entry's usage to the account, or credits the amount that it frees. With `must_fit`,
/// the entry can no longer be rejected.
pub(super) fn take(
    account: &mut row::Account,
    delta: &Delta,
    whose: AccountId,
    must_fit: bool,
) -> Result<(), Stop> {
    let (bytes, objects) = delta.takes();
    // A delete marker that hides an object needs no quota. Otherwise a full bucket could not be
    // emptied.
    let needs = (bytes, objects - delta.hiding_markers);
    if !must_fit {
        let lacks = |limited: bool, left: i64, needs: i64| {
            needs > 0 && (!account.open || (limited && left < needs))
        };
        if lacks(account.bytes_limited, account.bytes, needs.0)
            || lacks(account.objects_limited, account.objects, needs.1)
        {
            let room = QuotaAmount {
                bytes: needs.0.max(0) as u64,
                objects: needs.1.max(0) as u64,
            };
            return Err(TryAgain::NeedsAllowance(whose, room).into());
        }
    }
    account.freed |= bytes < 0 || objects < 0;
    for (left, taken) in [(&mut account.bytes, bytes), (&mut account.objects, objects)] {
        if taken > 0 || account.open {
            *left = left.saturating_sub(taken);
        }
    }
    Ok(())
}
