//! What happened in a simulation, line by line, and the rare states that it reached.

use std::collections::BTreeSet;
use std::sync::Arc;

use minikv_base::env::clock;
use parking_lot::Mutex;

use super::rare_states::RareState;

#[derive(Clone, Default)]
pub struct Trace {
    lines: Arc<Mutex<Vec<String>>>,
    reached: Arc<Mutex<BTreeSet<RareState>>>,
}

/// Simulated time in nanoseconds.
pub fn now() -> u64 {
    clock::now().nanos()
}

/// What `now` returns at the beginning of a simulation.
const START: u64 = 86_400 * 1_000_000_000;

/// Simulated time as seconds since the beginning.
pub fn seconds(nanos: u64) -> String {
    let micros = nanos.saturating_sub(START) / 1000;
    format!("{}.{:06}", micros / 1_000_000, micros % 1_000_000)
}

impl Trace {
    /// Adds a line. Do not call it in the scope of a node, whose clock may drift.
    pub fn say(&self, what: impl AsRef<str>) {
        let line = format!("[{:>11}] {}", seconds(now()), what.as_ref());
        self.lines.lock().push(line);
    }

    pub fn reach(&self, state: RareState) {
        self.reached.lock().insert(state);
    }

    pub fn reached(&self) -> BTreeSet<RareState> {
        self.reached.lock().clone()
    }

    pub fn lines(&self) -> Vec<String> {
        self.lines.lock().clone()
    }
}
