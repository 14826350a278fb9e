//! Computes each group's share in a quota allocation.
//!
//! Always true: shares plus usage equal the quota, and never exceed it. Waiting writes are served
//! first, in sequence.
//!
//! Elsewhere: the protocol, and how a group uses its share (`quota_share`).

use minikv_base::ids::GroupId;
use minikv_base::types::{Limit, QuotaAmount};
use minikv_proto::row;

/// A group's usage report while its account is closed. A closed account draws no quota until its
/// share arrives.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct ClosedGroupUsage {
    pub group: GroupId,
    pub used: QuotaAmount,
    /// The part of `used` that was added after the account was closed: delete markers that hide
    /// objects. The group's account is already charged for them.
    pub taken: QuotaAmount,
}

impl ClosedGroupUsage {
    pub fn new(group: GroupId, account: &row::Account, used: QuotaAmount) -> ClosedGroupUsage {
        // Delete markers that have since been removed are no longer in `used`, but stay charged
        // until the next allocation.
        let taken = QuotaAmount {
            bytes: account.bytes.min(0).unsigned_abs().min(used.bytes),
            objects: account.objects.min(0).unsigned_abs().min(used.objects),
        };
        ClosedGroupUsage { group, used, taken }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub struct Shares {
    /// One for each group, ascending. Empty if usage exceeds the quota.
    pub shares: Vec<row::GroupShare>,
    /// For each waiting write, whether it fits in its group's share.
    pub fits: Vec<bool>,
    /// The usage that no share covers.
    pub used: QuotaAmount,
}

/// Divides the remaining quota. `closed` is sorted by group. `waiting` has the group and the needs
/// of each waiting write.
pub fn share_out(
    limit: Limit,
    closed: &[ClosedGroupUsage],
    waiting: &[(GroupId, QuotaAmount)],
) -> Shares {
    let sum = |of: fn(&ClosedGroupUsage) -> u64| closed.iter().map(of).fold(0, u64::saturating_add);
    let left = |limit: Option<u64>, used| limit.map_or(Some(u64::MAX), |all| all.checked_sub(used));
    let bytes = left(limit.bytes, sum(|group| group.used.bytes));
    let objects = left(limit.objects, sum(|group| group.used.objects));
    let (Some(mut bytes), Some(mut objects)) = (bytes, objects) else {
        return Shares {
            shares: Vec::new(),
            fits: vec![false; waiting.len()],
            used: QuotaAmount {
                bytes: sum(|group| group.used.bytes),
                objects: sum(|group| group.used.objects),
            },
        };
    };
    let mut shares = empty(closed);
    let mut fits = Vec::with_capacity(waiting.len());
    for (group, needs) in waiting {
        let share = shares
            .iter_mut()
            .find(|share| share.group == u32::from(group.0));
        let share = share.filter(|_| needs.bytes <= bytes && needs.objects <= objects);
        fits.push(share.is_some());
        if let Some(share) = share {
            (bytes, objects) = (bytes - needs.bytes, objects - needs.objects);
            share.bytes += needs.bytes;
            share.objects += needs.objects;
        }
    }
    let count = shares.len().max(1) as u64;
    for (number, (share, group)) in (0..).zip(shares.iter_mut().zip(closed)) {
        share.bytes += bytes / count + u64::from(number < bytes % count);
        share.objects += objects / count + u64::from(number < objects % count);
        // Without a limit, no share is needed.
        let with = |limit: Option<u64>, share, taken| limit.map_or(0, |_| share + taken);
        share.bytes = with(limit.bytes, share.bytes, group.taken.bytes);
        share.objects = with(limit.objects, share.objects, group.taken.objects);
    }
    Shares {
        shares,
        fits,
        used: QuotaAmount {
            bytes: sum(|group| group.used.bytes - group.taken.bytes),
            objects: sum(|group| group.used.objects - group.taken.objects),
        },
    }
}

fn empty(closed: &[ClosedGroupUsage]) -> Vec<row::GroupShare> {
    let shares = closed.iter().map(|closed| row::GroupShare {
        group: u32::from(closed.group.0),
        ..row::GroupShare::default()
    });
    shares.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn room(bytes: u64, objects: u64) -> QuotaAmount {
        QuotaAmount { bytes, objects }
    }

    fn limit(bytes: u64, objects: u64) -> Limit {
        Limit {
            bytes: Some(bytes),
            objects: Some(objects),
        }
    }

    fn closed(group: u16, used: QuotaAmount) -> ClosedGroupUsage {
        ClosedGroupUsage::new(GroupId(group), &row::Account::default(), used)
    }

    /// Three groups.
    fn used() -> [ClosedGroupUsage; 3] {
        [
            closed(1, room(10, 1)),
            closed(2, room(0, 0)),
            closed(3, room(30, 2)),
        ]
    }

    fn dealt(shares: &Shares) -> Vec<(u64, u64)> {
        let shares = shares.shares.iter();
        shares.map(|share| (share.bytes, share.objects)).collect()
    }

    /// The shares never exceed the quota, and nothing is held back.
    #[test]
    fn remaining_quota_is_allocated_to_the_last_byte() {
        let all = share_out(limit(100, 10), &used(), &[]);
        assert_eq!(dealt(&all), [(20, 3), (20, 2), (20, 2)]);
        let all = share_out(limit(41, 3), &used(), &[]);
        assert_eq!(dealt(&all), [(1, 0), (0, 0), (0, 0)]);
    }

    /// A write that just fits must succeed, even though its group's even share would be smaller.
    #[test]
    fn waiting_write_is_served_first() {
        let waiting = [
            (GroupId(2), room(50, 1)),
            (GroupId(3), room(11, 1)),
            (GroupId(3), room(10, 1)),
        ];
        let all = share_out(limit(100, 100), &used(), &waiting);
        assert_eq!(all.fits, [true, false, true]);
        let bytes: Vec<u64> = dealt(&all).iter().map(|(bytes, _)| *bytes).collect();
        assert_eq!(bytes, [0, 50, 10]);
    }

    /// The group was charged while it had no share. Usage plus the available shares must equal the
    /// quota, not one less.
    #[test]
    fn delete_marker_written_while_closed_is_charged_once() {
        let mut groups = used();
        let account = row::Account {
            objects: -1,
            ..row::Account::default()
        };
        groups[2] = ClosedGroupUsage::new(GroupId(3), &account, groups[2].used);
        let all = share_out(limit(40, 4), &groups, &[(GroupId(1), room(0, 1))]);
        assert_eq!(dealt(&all), [(0, 1), (0, 0), (0, 1)]);
        assert_eq!((all.fits, all.used), (vec![true], room(40, 2)));
    }

    /// An operator lowered the quota: no write succeeds until enough is deleted.
    #[test]
    fn quota_below_the_usage_allocates_nothing() {
        for limit in [limit(39, 100), limit(100, 2)] {
            let all = share_out(limit, &used(), &[(GroupId(1), room(0, 1))]);
            assert_eq!((all.shares.len(), all.fits), (0, vec![false]));
        }
    }

    #[test]
    fn without_a_limit_everything_fits() {
        let waiting = [(GroupId(1), room(1 << 40, 1))];
        let all = share_out(Limit::NONE, &used(), &waiting);
        assert_eq!(dealt(&all), [(0, 0); 3]);
        assert_eq!(all.fits, [true]);
    }
}
