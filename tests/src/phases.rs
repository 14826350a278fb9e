//! The phases of one simulated node: first start, work and recovery. Each phase is a function of a
//! disk and a history. It runs its own simulation and returns a description of any failure.
//!
//! Always true: a phase ends by killing the node, not with a clean shutdown. A panic or a hang is a
//! failure.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_sim::{PowerCut, Sim, SimDisk};
use parking_lot::Mutex;

use crate::client::{RecordingClient, SharedOracle};
use crate::content::Piece;
use crate::model::{Name, Op};
use crate::observe;
use crate::oracle::Oracle;
use crate::steps::{self, CrashStep, Shape};
use crate::world::{World, small_options, small_options_of};

/// A transaction whose driver has died ends within this time.
const TRANSACTION_TIMEOUT: Duration = Duration::from_secs(60);
/// A phase that takes longer than this in simulated time is considered hung.
const PHASE_TIMEOUT: Duration = Duration::from_secs(3600);

/// A store with contents, and its history.
pub struct PreparedStore {
    disk: SimDisk,
    known: Oracle,
    shape: Shape,
}

impl PreparedStore {
    /// With one data group, for sequences of two steps.
    pub fn new() -> Result<PreparedStore, String> {
        PreparedStore::shaped(Shape::ONE_GROUP)
    }

    /// For other sequences. Everything in it is durable.
    pub fn shaped(shape: Shape) -> Result<PreparedStore, String> {
        let (disk, ledger) = (SimDisk::new(1), SharedOracle::default());
        disk.set_capacity(1 << 30);
        simulate(1, async {
            let options = small_options_of(shape.groups);
            let world = World::start(&disk, &options, ledger.clone()).await;
            let world = world.map_err(|error| format!("a new node failed to start: {error}"))?;
            let prepared = steps::prepare(&world, shape).await;
            prepared.map_err(|error| format!("a new node rejected a request: {error}"))?;
            check_answers(&world.client)
        })?;
        Ok(PreparedStore {
            shape,
            ..PreparedStore::of(&disk, &ledger)
        })
    }

    /// A store that has been compacted, checkpointed and restarted, with entries after the
    /// checkpoint. Its disk has every kind of record that an undamaged node writes.
    pub fn aged() -> Result<PreparedStore, String> {
        let (mut disk, ledger) = PreparedStore::new()?.copy();
        for run in 0..2 {
            simulate(6 + run, async {
                let world = World::start(&disk, &small_options(), ledger.clone()).await;
                let world = world.map_err(|error| format!("the node failed to start: {error}"))?;
                // The last start leaves votes that no later record repeats.
                let aged = match run {
                    0 => steps::age(&world).await,
                    _ => steps::write_behind_checkpoint(&world, 900).await,
                };
                aged.map_err(|error| format!("the node rejected a request: {error}"))?;
                check_answers(&world.client)
            })?;
            disk = disk.after_kill();
        }
        Ok(PreparedStore::of(&disk, &ledger))
    }

    /// A store with one data group, made from the current contents of this disk, all of it durable.
    pub fn of(disk: &SimDisk, ledger: &SharedOracle) -> PreparedStore {
        PreparedStore {
            disk: disk.after_power_cut(&PowerCut::All),
            known: ledger.lock().clone(),
            shape: Shape::ONE_GROUP,
        }
    }

    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// A copy to work on.
    pub fn copy(&self) -> (SimDisk, SharedOracle) {
        let ledger = Arc::new(Mutex::new(self.known.clone()));
        (self.disk.after_kill(), ledger)
    }
}

/// The first start on an empty disk, and the first bucket and object.
pub fn first_start(disk: &SimDisk, ledger: &SharedOracle) -> Result<(), String> {
    simulate(1, async {
        let world = World::start(disk, &small_options(), ledger.clone()).await;
        let world = world.map_err(|error| format!("a new node failed to start: {error}"))?;
        use_it(&world).await
    })
}

/// Starts the node and runs the steps. `ready` is called between the two.
pub fn work(
    disk: &SimDisk,
    ledger: &SharedOracle,
    steps: &[CrashStep],
    shape: Shape,
    ready: impl FnOnce(),
) -> Result<(), String> {
    simulate(2, async {
        let options = small_options_of(shape.groups);
        let world = World::start(disk, &options, ledger.clone()).await;
        let world = world.map_err(|error| format!("the node failed to start: {error}"))?;
        ready();
        for (place, step) in steps.iter().enumerate() {
            let done = step.run(&world, place, shape).await;
            done.map_err(|error| format!("{step:?} was rejected: {error}"))?;
        }
        // So that crashes also hit background work after the last response.
        clock::sleep(Duration::from_secs(2)).await;
        check_answers(&world.client)
    })
}

/// Starts on the disk that a crash left, checks everything, and uses the store.
pub fn recover(disk: &SimDisk, ledger: &SharedOracle, shape: Shape) -> Result<(), String> {
    simulate(3, async {
        let options = small_options_of(shape.groups);
        let world = World::start(disk, &options, ledger.clone()).await;
        let world = world.map_err(|error| format!("the node failed to start: {error}"))?;
        check_everything(&world).await?;
        if shape.groups > 1 {
            transactions_end(&world).await?;
        }
        let damage = world.node.status().await.damage;
        if !damage.is_empty() {
            return Err(format!(
                "nothing was damaged, but status reports {damage:?}"
            ));
        }
        use_it(&world).await
    })
}

/// Reads everything and compares it with the history. The observed state must not change
/// afterwards.
pub async fn check_everything(world: &World) -> Result<(), String> {
    let seen = observe::all(world.client.kv())
        .await
        .map_err(|error| error.to_string())?;
    {
        let mut oracle = world.client.ledger().lock();
        oracle.check(&seen).map_err(|broken| broken.to_string())?;
        oracle.settle(&seen);
    }
    crate::usage_check::check(world, &seen).await
}

/// Transactions that the crash interrupted must finish without changing anything that was observed.
async fn transactions_end(world: &World) -> Result<(), String> {
    let open =
        || minikv_checks::unfinished_work(&world.node.kv()).map_err(|error| error.to_string());
    let mut waited = false;
    let deadline = clock::now() + TRANSACTION_TIMEOUT;
    while !open()?.is_empty() {
        if clock::now() > deadline {
            return Err(format!(
                "{:?} are stuck after {TRANSACTION_TIMEOUT:?}",
                open()?
            ));
        }
        waited = true;
        clock::sleep(Duration::from_secs(5)).await;
        let swept = world.node.sweep_now().await;
        swept.map_err(|error| format!("sweep failed: {error}"))?;
    }
    match waited {
        true => check_everything(world).await,
        false => Ok(()),
    }
}

/// A recovered store must accept a bucket, an object, and an overwrite.
async fn use_it(world: &World) -> Result<(), String> {
    let client = &world.client;
    let refused = |error| format!("the node rejected a request: {error}");
    client
        .create_bucket("probe", false)
        .await
        .map_err(refused)?;
    let name = Name::new("probe", "p");
    for piece in [Piece::new(77_001, 40), Piece::new(77_002, 70_000)] {
        client
            .run(&name, Op::Put(piece.into()))
            .await
            .map_err(refused)?;
    }
    check_answers(client)
}

/// Returns an error if a response contradicts the history.
fn check_answers(client: &RecordingClient) -> Result<(), String> {
    match client.wrong_answers().first() {
        Some(broken) => Err(broken.to_string()),
        None => Ok(()),
    }
}

/// Runs one phase in its own simulation.
pub fn simulate(seed: u64, phase: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    simulate_in(Sim::new(seed), phase)
}

/// Runs one phase in this simulation.
pub fn simulate_in(
    sim: Sim,
    phase: impl Future<Output = Result<(), String>>,
) -> Result<(), String> {
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let in_time = async {
            let in_time = clock::timeout(PHASE_TIMEOUT, phase).await;
            in_time.unwrap_or_else(|_| Err("it hangs".to_owned()))
        };
        sim.run(in_time).0
    }));
    ended.unwrap_or_else(|panic| Err(format!("it panics: {}", message(panic.as_ref()))))
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    text.or(panic.downcast_ref::<&str>().copied())
        .unwrap_or("no message")
}
