//! One simulation: seed, random numbers, wall clock and panics, and the run itself.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::SmallRng;

use super::{Executor, Machine, scope};

/// The wall clock of a simulation starts on 2026-11-01, midnight UTC.
const WALL_START_MS: i64 = 1_793_491_200_000;

thread_local! {
    // Separate from `WORLD`, so that `active` is a single load in production.
    static ACTIVE: Cell<bool> = const { Cell::new(false) };
    static WORLD: RefCell<Option<World>> = const { RefCell::new(None) };
}

struct World {
    seed: u64,
    rng: SmallRng,
    /// The generator for shuffling tasks. It is separate from `rng`, so that shuffling does not
    /// change the program's random numbers.
    shuffle: Option<SmallRng>,
    machine: Machine,
    wall_offset_ms: i64,
    panics: Vec<String>,
}

fn with_world<T>(ask: impl FnOnce(&mut World) -> T) -> T {
    WORLD.with_borrow_mut(|world| match world {
        Some(world) => ask(world),
        None => panic!("no simulation is running on this thread"),
    })
}

/// Whether a simulation runs on this thread.
#[inline]
pub fn active() -> bool {
    ACTIVE.get()
}

pub(in crate::env) fn machine() -> Machine {
    with_world(|world| world.machine)
}

/// Sets the size of every node's machine. Call it before the first node starts.
pub fn set_machine(machine: Machine) {
    with_world(|world| world.machine = machine);
}

/// Draws from the seeded random numbers.
pub(in crate::env) fn random<T>(draw: impl FnOnce(&mut SmallRng) -> T) -> T {
    with_world(|world| draw(&mut world.rng))
}

/// Whether a shuffled simulation lets other tasks run first this time.
pub(super) fn hold_back() -> bool {
    with_world(|world| {
        world
            .shuffle
            .as_mut()
            .is_some_and(|rng| rand::Rng::next_u32(rng).is_multiple_of(8))
    })
}

/// Records a task's panic. The panic fails the run unless `heard_panic` is called for it later.
pub(in crate::env) fn panicked(message: &str) {
    if active() {
        with_world(|world| world.panics.push(message.to_owned()));
    }
}

/// Records that the task that panicked was joined.
pub(in crate::env) fn heard_panic(message: &str) {
    if active() {
        with_world(|world| {
            if let Some(at) = world.panics.iter().position(|panic| panic == message) {
                world.panics.remove(at);
            }
        });
    }
}

pub(in crate::env) fn wall_ms(virtual_time: Duration) -> u64 {
    let offset = with_world(|world| world.wall_offset_ms).saturating_add(scope::wall_offset_ms());
    let elapsed = i64::try_from(virtual_time.as_millis()).unwrap_or(i64::MAX);
    WALL_START_MS
        .saturating_add(elapsed)
        .saturating_add(offset)
        .max(0)
        .unsigned_abs()
}

/// Moves the wall clock of the whole simulation. The offset of a node ([`super::Scope::set_wall_offset_ms`]) is added.
pub fn set_wall_offset_ms(offset: i64) {
    with_world(|world| world.wall_offset_ms = offset);
}

/// Takes the panics of tasks that have not been joined so far, so that they do not fail the run.
pub fn take_panics() -> Vec<String> {
    with_world(|world| std::mem::take(&mut world.panics))
}

/// A guard that keeps this thread's simulation active until it is dropped.
#[derive(Debug)]
pub struct Active(());

/// Begins a simulation on this thread without running anything. For openraft's test suites, which create their own
/// runtimes. Other code calls [`run`].
///
/// # Panics
/// If a simulation already runs on this thread.
pub fn enter(seed: u64) -> Active {
    enter_with(seed, false)
}

fn enter_with(seed: u64, shuffled: bool) -> Active {
    assert!(!active(), "a simulation is already running on this thread");
    let shuffle = shuffled.then(|| SmallRng::seed_from_u64(!seed));
    let world = World {
        seed,
        rng: SmallRng::seed_from_u64(seed),
        shuffle,
        machine: Machine::default(),
        wall_offset_ms: 0,
        panics: Vec::new(),
    };
    WORLD.with_borrow_mut(|slot| *slot = Some(world));
    ACTIVE.set(true);
    Active(())
}

impl Drop for Active {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The seed reproduces the failure.
            eprintln!("the simulation had seed {}", with_world(|world| world.seed));
        }
        ACTIVE.set(false);
        let world = WORLD.with_borrow_mut(Option::take);
        drop(world);
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Sim {
    seed: u64,
    shuffled: bool,
    traced: bool,
}

impl Sim {
    pub fn new(seed: u64) -> Sim {
        Sim {
            seed,
            shuffled: false,
            traced: false,
        }
    }

    /// Reorders tasks randomly, based on the seed. Otherwise they run in the order in which they
    /// were woken.
    pub fn shuffled(self) -> Sim {
        Sim {
            shuffled: true,
            ..self
        }
    }

    /// Records a line for every spawn, poll, wake and timer.
    pub fn traced(self) -> Sim {
        Sim {
            traced: true,
            ..self
        }
    }

    /// Runs `future` to completion, then drops the remaining tasks. Also returns the trace.
    ///
    /// # Panics
    /// If `future` panics, if a task panicked and was never joined, or if all tasks wait forever.
    pub fn run<F: Future>(self, future: F) -> (F::Output, Vec<String>) {
        let active = enter_with(self.seed, self.shuffled);
        let executor = Executor::new();
        if self.traced {
            executor.start_trace();
        }
        let output = executor.block_on(future);
        let trace = executor.take_trace();
        drop(executor);
        let panics = take_panics();
        assert!(
            panics.is_empty(),
            "tasks of the simulation panicked: {panics:?}"
        );
        drop(active);
        (output, trace)
    }
}

/// Runs `future` in a simulation with this seed.
pub fn run<F: Future>(seed: u64, future: F) -> F::Output {
    Sim::new(seed).run(future).0
}

/// Like [`run`], but also returns the trace. Two runs with the same seed must produce the same
/// trace.
pub fn run_traced<F: Future>(seed: u64, future: F) -> (F::Output, Vec<String>) {
    Sim::new(seed).traced().run(future)
}
