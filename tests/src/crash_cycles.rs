//! Crashes one simulated node repeatedly under concurrent clients: at any disk operation, during
//! normal work or recovery, by a kill or a power cut. Disk latency varies, and the scheduler
//! shuffles tasks. After each crash, everything is read back and checked.
//!
//! The enumeration (`crash`) is exhaustive for short sequences of steps. This module finds bugs
//! that need long sequences, overlapping requests, or several crashes in a row.
//!
//! Always true: the seed determines everything, so `crash-cycles --seed N` reproduces a failure.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{Latency, PowerCut, Sim, SimDisk};

use crate::client::{RecordingClient, SharedOracle};
use crate::content::Piece;
use crate::model::{Name, Op};
use crate::phases;
use crate::rng::Rng;
use crate::world::{INLINE, World, small_options};

/// The number of concurrent clients. Each has its own keys.
const CLIENTS: u64 = 6;
const KEYS: u64 = 3;

/// Counts of one seed.
#[derive(Clone, Copy, Default, Debug)]
pub struct CrashCycleCounts {
    /// Runs in which everything was read and checked.
    pub checked: u64,
    /// Runs that crashed before that.
    pub crashed_early: u64,
    /// Operations that got a response.
    pub answered: u64,
}

/// Crashes the node `crashes` times. The error says what was wrong, and in which run.
pub fn crash_cycles(seed: u64, crashes: u64) -> Result<CrashCycleCounts, String> {
    let mut rng = Rng::new(seed);
    let mut disk = SimDisk::new(seed);
    disk.set_capacity(1 << 30);
    let ledger = SharedOracle::default();
    let mut counts = CrashCycleCounts::default();
    for run in 0..=crashes {
        if rng.percent(50) {
            let slowest = Duration::from_micros(1 + rng.below(20_000));
            let both = (Duration::ZERO, slowest);
            disk.set_latency(Latency {
                write: both,
                sync: both,
            });
        }
        let last = run == crashes;
        match (last, rng.below(100)) {
            (true, _) => {}
            // Most likely in recovery.
            (false, 0..30) => disk.crash_at(rng.below(40)),
            (false, 30..50) => disk.crash_within(rng.below(400), 1 + rng.below(3) as usize),
            (false, _) => disk.crash_at(rng.below(400)),
        }
        disk.hang_after_crash();
        let ended = one_run(&disk, &ledger, rng.fork(), rng.percent(50), last);
        let (checked, answered) =
            ended.map_err(|what| format!("seed {seed}, run {run}: {what}"))?;
        counts.answered += answered;
        match checked {
            true => counts.checked += 1,
            false => counts.crashed_early += 1,
        }
        ledger.lock().crash();
        disk = match rng.below(3) {
            0 => disk.after_kill(),
            1 => disk.after_power_cut(&PowerCut::None),
            _ => disk.after_power_cut(&PowerCut::Random(rng.next_u64())),
        };
    }
    Ok(counts)
}

/// One run up to its crash. The last run does not crash. Returns whether everything was checked,
/// and the number of responses.
fn one_run(
    disk: &SimDisk,
    ledger: &SharedOracle,
    mut rng: Rng,
    shuffled: bool,
    last: bool,
) -> Result<(bool, u64), String> {
    let seed = rng.next_u64();
    let sim = Sim::new(seed);
    let sim = if shuffled { sim.shuffled() } else { sim };
    let mut checked = false;
    let answered = AtomicU64::new(0);
    phases::simulate_in(sim, async {
        minikv_sim::set_machine(minikv_sim::Machine::from_seed(seed));
        let options = small_options();
        let started = disk.until_crash(World::start(disk, &options, ledger.clone()));
        let world = match started.await {
            Err(_) => return Ok(()),
            Ok(Err(_)) if disk.crashed() => return Ok(()),
            Ok(Err(error)) => return Err(format!("the node failed to start: {error}")),
            Ok(Ok(world)) => world,
        };
        match disk.until_crash(phases::check_everything(&world)).await {
            Err(_) => return Ok(()),
            Ok(result) => result?,
        }
        checked = true;
        let rounds = if last { 5 } else { 200 };
        let clients =
            (0..CLIENTS).map(|number| client(&world, number, rng.fork(), rounds, &answered));
        let clients = futures::future::join_all(clients);
        let upkeep = upkeep(&world, rng.fork(), rounds / 4);
        let _ = disk
            .until_crash(futures::future::join(clients, upkeep))
            .await;
        if let Some(broken) = world.client.wrong_answers().first() {
            return Err(broken.to_string());
        }
        world.kill();
        Ok(())
    })?;
    Ok((checked, answered.into_inner()))
}

async fn client(world: &World, number: u64, mut rng: Rng, rounds: u64, answered: &AtomicU64) {
    let client: RecordingClient = world.client.clone();
    let bucket = if number.is_multiple_of(2) {
        "plain"
    } else {
        "versioned"
    };
    if client.create_bucket(bucket, number % 2 == 1).await.is_err() {
        return;
    }
    for _ in 0..rounds {
        let name = Name::new(bucket, format!("c{number}/k{}", rng.below(KEYS)));
        let op = choose(&client, &name, &mut rng);
        if client.run(&name, op).await.is_ok() {
            answered.fetch_add(1, Ordering::Relaxed);
        }
        if rng.percent(10) {
            clock::sleep(Duration::from_millis(rng.below(200))).await;
        }
    }
}

/// An operation that makes sense in a state that the key may have.
fn choose(client: &RecordingClient, name: &Name, rng: &mut Rng) -> Op {
    let states = client.ledger().lock().possible(name);
    let uploads = states
        .first()
        .map(|state| state.uploads.clone())
        .unwrap_or_default();
    if !uploads.is_empty() && rng.percent(60) {
        let which = rng.below(uploads.len() as u64) as usize;
        if let Some((label, parts)) = uploads.into_iter().nth(which) {
            let numbers: Vec<u32> = parts.keys().copied().collect();
            return match rng.below(10) {
                0 => Op::Abort(label),
                1..4 if !numbers.is_empty() => {
                    let skip = rng.below(numbers.len() as u64) as usize;
                    Op::Complete(label, numbers[skip..].to_vec())
                }
                _ => Op::Part(label, 1 + rng.below(5) as u32, piece(rng)),
            };
        }
    }
    match rng.below(100) {
        0..40 => Op::Put(piece(rng).into()),
        40..50 => Op::PutIfAbsent(piece(rng).into()),
        50..55 => Op::Put(crate::content::TestContent::default()),
        55..70 => Op::CreateUpload(format!("u{:016x}", rng.next_u64())),
        _ => Op::Delete,
    }
}

fn piece(rng: &mut Rng) -> Piece {
    let size = match rng.below(10) {
        0..6 => 16 + rng.below(2000),
        6..8 => INLINE - 100 + rng.below(200),
        _ => 16 + rng.below(200_000),
    };
    Piece::new(rng.next_u64(), size)
}

async fn upkeep(world: &World, mut rng: Rng, rounds: u64) {
    for _ in 0..rounds {
        clock::sleep(Duration::from_millis(rng.below(2000))).await;
        // An error here shows in what is read afterwards.
        let _ = match rng.below(3) {
            0 => world.node.checkpoint_now().await,
            1 => world.node.compact_now().await,
            _ => world.node.sweep_now().await,
        };
    }
}
