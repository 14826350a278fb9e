//! One node under a random mix of requests, drive faults, operator commands and crashes.
//!
//! Each round may destroy the data of m drives, which every pack must survive, and may interrupt any
//! number of drives. Afterwards an operator replaces the destroyed ones, the disks are compared with
//! the rows, and everything is read without m other drives.
//!
//! `MINIKV_DRIVE_SEEDS=FROM..TO` selects the seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_node::NodeOptions;
use minikv_node::drives::{DriveCondition, FlushMark, Scheme, SchemeChoice};
use minikv_sim::{MountHealth, PowerCut, run};
use minikv_tests::cluster::drives::{CAPACITY, path, small_packs};
use minikv_tests::invariants::packs::{PackDemands, fragment_files};
use minikv_tests::rng::Rng;

use super::machine::{Machine, content, empty_disks, options};

const ROUNDS: usize = 2;
const STEPS: usize = 30;

struct Lifetime {
    machine: Machine,
    options: NodeOptions,
    rng: Rng,
    parity: usize,
    /// Whether most objects may go straight to the drives.
    is_direct: bool,
    /// Half of the keys are in one shard, so that their packs collect garbage.
    keys: Vec<u64>,
    objects: BTreeMap<u64, Bytes>,
    /// The drives that have lost data in this round.
    damaged: BTreeSet<usize>,
    /// The drives that have had any fault in this round.
    faulty: BTreeSet<usize>,
}

impl Lifetime {
    async fn start(seed: u64, is_direct: bool) -> Lifetime {
        let mut rng = Rng::named(seed, "drives");
        let parity = 1 + rng.below(3) as usize;
        let drives = parity + 1 + rng.below(5) as usize;
        let mut options = options(drives);
        options.limits.packs = small_packs();
        options.limits.packs.pack_bytes = 64 << 10 << rng.below(4);
        options.limits.scrub_every = Duration::from_secs(60);
        options.drives.parity = Some(parity);
        let machine = Machine::start(empty_disks(drives), options.clone());
        let machine = machine.await.unwrap();
        let mut keys: Vec<u64> = (0..)
            .filter(|n| machine.shard(*n) == machine.shard(0))
            .take(4)
            .collect();
        keys.extend(1..5);
        Lifetime {
            machine,
            options,
            rng,
            parity,
            is_direct,
            keys,
            objects: BTreeMap::new(),
            damaged: BTreeSet::new(),
            faulty: BTreeSet::new(),
        }
    }

    fn drives(&self) -> usize {
        self.options.drives.paths.len()
    }

    fn any_drive(&mut self) -> usize {
        self.rng.below(self.drives() as u64) as usize
    }

    async fn step(mut self) -> Lifetime {
        let pause = self.rng.below(12);
        clock::sleep(Duration::from_millis(self.rng.below(2 << pause))).await;
        let key = self.keys[self.rng.below(self.keys.len() as u64) as usize];
        match self.rng.below(20) {
            0..=6 => {
                let bytes = content(self.rng.below(1 << 20), 1_000 + self.rng.below(60_000));
                if self.is_direct && self.rng.percent(70) {
                    self.machine.put_direct(key, bytes.clone()).await.unwrap();
                } else {
                    self.machine.put(key, bytes.clone()).await.unwrap();
                }
                self.objects.insert(key, bytes);
            }
            7..=8 if self.objects.remove(&key).is_some() => self.machine.delete(key).await,
            7..=10 => self.read_all(self.faulty.len() <= self.parity).await,
            11..=12 => self.interrupt(),
            13 => self.heal(),
            14..=15 => self.damage(),
            16..=18 => self.command().await,
            _ => return self.crash().await,
        }
        self
    }

    async fn read_all(&self, must_succeed: bool) {
        for (key, bytes) in &self.objects {
            match self.machine.get(*key).await {
                Ok(read) => assert!(read == bytes, "object {key} is wrong"),
                Err(error) => assert!(!must_succeed, "object {key}: {error}"),
            }
        }
    }

    fn interrupt(&mut self) {
        let (drive, slow) = (
            self.any_drive(),
            Duration::from_millis(self.rng.below(1_500)),
        );
        let healths = [
            MountHealth::Failing,
            MountHealth::ReadOnly,
            MountHealth::Hanging,
            MountHealth::Slow(slow),
        ];
        self.faulty.insert(drive);
        let disks = &self.machine.disks;
        match healths.get(self.rng.below(5) as usize) {
            Some(health) => disks.set_health(path(drive), *health).unwrap(),
            None => disks.disk(path(drive)).unwrap().set_capacity(0),
        }
    }

    fn heal(&self) {
        for (at, disk) in self.machine.disks.mounts() {
            disk.set_capacity(CAPACITY);
            self.machine.disks.heal(at).unwrap();
        }
    }

    fn damage(&mut self) {
        let drive = self.any_drive();
        if self.damaged.len() == self.parity || !self.damaged.insert(drive) {
            return;
        }
        self.faulty.insert(drive);
        if self.rng.percent(50) {
            return self.machine.disks.wipe(path(drive)).unwrap();
        }
        let disk = self.machine.disks.disk(path(drive)).unwrap();
        for (file, len) in fragment_files(&disk) {
            if file.starts_with("/fragments") && len > 0 {
                disk.flip_bit(&file, self.rng.below(len), 0).unwrap();
            }
        }
    }

    /// Under faults a command may be rejected. The audit checks what it leaves behind.
    async fn command(&mut self) {
        let (drive, data) = (self.any_drive(), 1 + self.rng.below(4) as usize);
        let drives = self.machine.node.drives();
        let outcome = match self.rng.below(6) {
            0..=1 => {
                let scheme = Scheme::new(data, self.parity).unwrap();
                drives.set_scheme(SchemeChoice::Fixed(scheme)).await
            }
            2 => drives.drain(1 + drive as u64).await,
            3 => drives.add(None, &path(drive)).await.map(drop),
            _ => drives.flush(FlushMark::default()).await.map(drop),
        };
        println!("command: {outcome:?}");
    }

    async fn crash(mut self) -> Lifetime {
        let mut disks = self.machine.kill();
        if self.rng.percent(70) {
            disks = disks.after_power_cut(|_, _| PowerCut::Random(self.rng.next_u64()));
        }
        self.machine = Machine::start(disks, self.options.clone()).await.unwrap();
        self
    }

    /// Replaces the wiped drives, and puts drained ones back into service.
    async fn restore_drives(&self) {
        let (drives, mut last) = (self.machine.node.drives(), Ok(0));
        for _ in 0..20 {
            self.machine.status().await;
            clock::sleep(Duration::from_secs(6)).await;
            let mut status = self.machine.status().await.drives;
            status.retain(|drive| {
                !matches!(
                    drive.condition,
                    DriveCondition::Online | DriveCondition::Removed
                )
            });
            if status.is_empty() {
                return;
            }
            for drive in status {
                let path = Path::new(&drive.path);
                last = match drive.number.filter(|_| drive.free.is_none()) {
                    Some(number) => drives.replace(number, path, false).await,
                    None => drives.add(None, path).await,
                };
            }
        }
        panic!("{last:?}\n{:#?}", self.machine.status().await);
    }

    async fn audit(&mut self) {
        self.heal();
        assert_eq!(self.machine.violations(PackDemands::Readable), [""; 0]);
        self.restore_drives().await;
        self.machine.flush().await;
        self.machine.settle().await;
        self.damaged.clear();
        self.faulty.clear();
        while self.faulty.len() < self.parity {
            let drive = self.any_drive();
            self.faulty.insert(drive);
            self.machine
                .disks
                .set_health(path(drive), MountHealth::Failing)
                .unwrap();
        }
        self.read_all(true).await;
        self.heal();
    }
}

fn run_lifetime(seed: u64, is_direct: bool) {
    run(seed, async move {
        minikv_sim::set_machine(minikv_sim::Machine::from_seed(seed));
        let mut lifetime = Lifetime::start(seed, is_direct).await;
        // The scheme must be set before anything is packed.
        lifetime.machine.flush().await;
        for _ in 0..ROUNDS {
            for _ in 0..STEPS {
                lifetime = lifetime.step().await;
            }
            lifetime.audit().await;
        }
        lifetime.machine.kill();
    });
}

#[test]
#[ignore = "slow"]
fn packs_survive_random_faults_commands_and_crashes() {
    let seeds = std::env::var("MINIKV_DRIVE_SEEDS").unwrap_or_else(|_| "1..3".to_owned());
    let (from, to) = seeds.split_once("..").unwrap();
    for seed in from.parse::<u64>().unwrap()..to.parse().unwrap() {
        println!("seed {seed}");
        run_lifetime(seed, !seed.is_multiple_of(4));
    }
}
