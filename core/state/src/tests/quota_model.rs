//! Random schedules of quota allocations: concurrent drivers, some of which stop; lost, duplicated
//! and late messages; changing quotas. After every entry, the stored data is within the quota.

use minikv_base::ids::{BucketId, GroupId, TenantId};
use minikv_base::types::{AccountId, Conditions, Limit, QuotaAmount, Usage, Versioning};
use minikv_proto::{entry as wire, row};

use super::delete_bucket::BucketFixture;
use super::world::*;
use crate::apply_result::{ApplyResult, Done};
use crate::entry::Body;
use crate::quota_allocation::{ClosedGroupUsage, share_out};
use crate::read;

const ACCOUNT: AccountId = AccountId::Tenant(TenantId(TENANT));
const GROUPS: usize = 3;
const KEYS: u64 = 12;

/// A node that drives an allocation. It may take its next step at any time, or never.
struct Driver {
    /// The epoch of the row that it read.
    after: u64,
    epoch: u64,
    limit: Limit,
    /// The groups that have said that they are closed.
    closed: [bool; GROUPS],
    /// The usage that they reported after all had closed.
    used: [Option<ClosedGroupUsage>; GROUPS],
    waiting: Vec<(GroupId, QuotaAmount)>,
}

struct Cluster {
    directory: World,
    groups: Vec<World>,
    bucket: BucketId,
    drivers: Vec<Driver>,
    /// Every share that was ever sent. It may arrive again at any time.
    credits: Vec<(usize, wire::Credit)>,
    accepted: u64,
}

impl Cluster {
    fn new() -> Cluster {
        let groups = (1..=GROUPS as u16).map(|group| {
            let mut world = World::of(GroupId(group), (0..=255).collect());
            world.twice = false;
            world.bucket(1, Versioning::Enabled);
            world
        });
        Cluster {
            directory: BucketFixture::new().directory,
            groups: groups.collect(),
            bucket: BucketId(1),
            drivers: Vec::new(),
            credits: Vec::new(),
            accepted: 0,
        }
    }

    fn deal(&self) -> row::Deal {
        read::deal(&self.directory.rows, ACCOUNT).unwrap()
    }

    fn account(&self, group: usize) -> row::Account {
        let found = read::account(&self.groups[group].rows, ACCOUNT).unwrap();
        found.0.unwrap_or_default()
    }

    fn begin(&mut self, limit: Option<Limit>, waiting: Vec<(GroupId, QuotaAmount)>) {
        let deal = self.deal();
        let of_groups = (0..GROUPS).map(|group| self.account(group));
        let of_groups = of_groups.map(|account| account.epoch + u64::from(account.open));
        self.drivers.push(Driver {
            after: deal.epoch,
            epoch: of_groups.fold(deal.epoch + 1, u64::max),
            limit: limit.unwrap_or(Limit::of_row(&deal)),
            closed: [false; GROUPS],
            used: [None; GROUPS],
            waiting,
        });
    }

    /// Sends a message to one group. The response may be lost.
    fn ask(&mut self, driver: usize, group: usize, heard: bool) {
        if heard && self.drivers[driver].closed == [true; GROUPS] {
            let usage = read::tenant_usage(&self.groups[group].rows, TenantId(TENANT)).unwrap();
            let (id, used) = (GroupId(group as u16 + 1), Usage::of_row(&usage).counted());
            let closed = ClosedGroupUsage::new(id, &self.account(group), used);
            self.drivers[driver].used[group] = Some(closed);
            return;
        }
        let body = Body::SetLimited(wire::SetLimited {
            account: Some(ACCOUNT.to_wire()),
            epoch: self.drivers[driver].epoch,
        });
        match self.groups[group].answer(body) {
            ApplyResult::Done(Done::Usage(_)) if heard => self.drivers[driver].closed[group] = true,
            ApplyResult::Done(_) => {}
            _ => _ = self.drivers.swap_remove(driver),
        }
    }

    /// If all groups have responded, commits the allocation and sends its shares.
    fn decide(&mut self, driver: usize) {
        let known = &self.drivers[driver];
        let used: Option<Vec<ClosedGroupUsage>> = known.used.into_iter().collect();
        let Some(used) = used else { return };
        let driver = self.drivers.swap_remove(driver);
        let plan = share_out(driver.limit, &used, &driver.waiting);
        let deal = wire::Deal {
            account: Some(ACCOUNT.to_wire()),
            epoch: driver.epoch,
            after: driver.after,
            bytes: driver.limit.bytes,
            objects: driver.limit.objects,
            used_bytes: plan.used.bytes,
            used_objects: plan.used.objects,
            shares: plan.shares,
        };
        if matches!(
            self.directory.answer(Body::Deal(deal)),
            ApplyResult::Done(_)
        ) {
            self.send_shares();
        }
    }

    /// The leader of group 0 does this periodically.
    fn send_shares(&mut self) {
        let deal = self.deal();
        for share in &deal.shares {
            let credit = wire::Credit {
                account: Some(ACCOUNT.to_wire()),
                epoch: deal.epoch,
                bytes_limited: deal.bytes.is_some(),
                objects_limited: deal.objects.is_some(),
                bytes: share.bytes,
                objects: share.objects,
            };
            self.credits.push((share.group as usize - 1, credit));
        }
    }

    fn write(&mut self, dice: &mut Dice) {
        let group = dice.below(GROUPS as u64) as usize;
        let (w, bucket) = (&mut self.groups[group], self.bucket);
        let key = format!("k{}", dice.below(KEYS));
        let before = read::tenant_usage(&w.rows, TenantId(TENANT)).unwrap();
        let data = "x".repeat(dice.below(60) as usize);
        let body = match dice.below(10) {
            0..6 => w.put_body(bucket, &key, &data, &Conditions::default()),
            6 => w.delete_body(bucket, &key),
            _ => {
                // Permanently delete the newest version or marker.
                let Some(found) = w.get(bucket, &key) else {
                    return;
                };
                let vshard = minikv_base::ids::VShard::of(bucket, key.as_bytes());
                let seq = found.id.open(vshard).unwrap();
                Body::DeleteVersion(wire::DeleteVersion {
                    target: w.target(bucket, &key),
                    conditions: None,
                    version: Some(wire::delete_version::Version::Seq(seq)),
                    bypass_governance: false,
                })
            }
        };
        let payload = match body {
            Body::Put(_) => data.as_bytes(),
            _ => b"",
        };
        w.propose(body, payload);
        let after = read::tenant_usage(&w.rows, TenantId(TENANT)).unwrap();
        if after.bytes > before.bytes || after.versions > before.versions {
            self.accepted += 1;
            self.check();
        }
    }

    /// Checks the quota after a write that increased usage.
    fn check(&self) {
        let mut sum = Usage::default();
        for group in &self.groups {
            let usage = read::tenant_usage(&group.rows, TenantId(TENANT)).unwrap();
            sum.add(&Usage::of_row(&usage));
        }
        let limit = Limit::of_row(&self.deal());
        let holds = |limit: Option<u64>, used| limit.is_none_or(|limit| used <= limit);
        assert!(holds(limit.bytes, sum.bytes), "{sum:?} {limit:?}");
        assert!(holds(limit.objects, sum.versions), "{sum:?} {limit:?}");
    }

    fn step(&mut self, dice: &mut Dice) {
        let drivers = self.drivers.len() as u64;
        match dice.below(20) {
            0..9 => self.write(dice),
            9 if drivers < 3 => {
                let limit = Limit {
                    bytes: Some(dice.below(1_500)),
                    objects: (dice.below(2) == 0).then(|| dice.below(40)),
                };
                self.begin(Some(limit), Vec::new());
            }
            10 if drivers < 3 => {
                let group = GroupId(1 + dice.below(GROUPS as u64) as u16);
                let needs = QuotaAmount {
                    bytes: dice.below(60),
                    objects: 1,
                };
                self.begin(None, vec![(group, needs)]);
            }
            11 if drivers > 0 && dice.below(4) == 0 => {
                self.drivers.swap_remove(dice.below(drivers) as usize);
            }
            12..16 if drivers > 0 => {
                let driver = dice.below(drivers) as usize;
                let group = dice.below(GROUPS as u64) as usize;
                self.ask(driver, group, dice.below(4) != 0);
            }
            16 if drivers > 0 => self.decide(dice.below(drivers) as usize),
            17 if dice.below(10) == 0 => self.send_shares(),
            _ if !self.credits.is_empty() => {
                // Mostly a recent one.
                let count = self.credits.len() as u64;
                let back = match dice.below(4) {
                    0 => dice.below(count),
                    _ => dice.below(count.min(GROUPS as u64)),
                };
                let (group, credit) = self.credits[(count - 1 - back) as usize];
                self.groups[group].done(Body::Credit(credit));
            }
            _ => {}
        }
    }

    /// One allocation without faults. Afterward, the groups hold exactly the remaining quota.
    fn settle(&mut self, limit: Limit) {
        self.drivers.clear();
        self.begin(Some(limit), Vec::new());
        for group in (0..GROUPS).chain(0..GROUPS) {
            self.ask(0, group, true);
        }
        let used = self.drivers[0].used.iter();
        let used: u64 = used.map(|of| of.unwrap().used.bytes).sum();
        self.credits.clear();
        self.decide(0);
        for (group, credit) in std::mem::take(&mut self.credits) {
            self.groups[group].done(Body::Credit(credit));
        }
        let left: i64 = (0..GROUPS).map(|group| self.account(group).bytes).sum();
        assert_eq!(left as u64 + used, limit.bytes.unwrap());
    }
}

/// The quota is never exceeded, whatever happens to the messages.
#[test]
#[ignore = "slow"]
fn random_allocations_never_exceed_the_quota() {
    let mut accepted = 0;
    for seed in 0..150 {
        let (mut cluster, mut dice) = (Cluster::new(), Dice::new(seed));
        for _ in 0..400 {
            cluster.step(&mut dice);
        }
        accepted += cluster.accepted;
        cluster.settle(Limit {
            bytes: Some(1 << 20),
            objects: None,
        });
        cluster.groups.iter().for_each(World::check);
    }
    assert!(accepted > 1_000, "{accepted} writes were accepted");
}
