//! Shows how far the move is, and when it will end.

use std::cell::Cell;
use std::ops::AddAssign;
use std::time::Duration;

use indicatif::{HumanBytes, HumanDuration};
use minikv_base::env::clock;
use minikv_client::exit::Failure;

use super::Mover;
use crate::import::listing::Key;

/// Without a terminal, progress is printed every so many seconds.
const LINE_SECONDS: u64 = 30;
/// A version takes about as long as this many more bytes.
const VERSION_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy, Default)]
pub struct Amount {
    pub versions: u64,
    pub bytes: u64,
}

impl Amount {
    pub fn of(key: &Key) -> Amount {
        Amount {
            versions: key.versions.len() as u64,
            bytes: key.versions.iter().map(|version| version.size).sum(),
        }
    }

    fn work(self) -> f64 {
        self.bytes as f64 + (self.versions * VERSION_BYTES) as f64
    }
}

impl AddAssign for Amount {
    fn add_assign(&mut self, more: Amount) {
        self.versions += more.versions;
        self.bytes += more.bytes;
    }
}

#[derive(Default)]
pub struct Progress {
    /// What the source had when this command counted it.
    total: Cell<Amount>,
    /// The part of it that the sweep has passed.
    passed: Cell<Amount>,
    /// What this command has moved.
    pub moved: Cell<Amount>,
}

fn add(sum: &Cell<Amount>, key: &Key) {
    let mut amount = sum.get();
    amount += Amount::of(key);
    sum.set(amount);
}

impl Progress {
    pub fn set_total(&self, total: Amount) {
        self.total.set(total);
    }

    pub fn add_moved(&self, key: &Key) {
        add(&self.moved, key);
    }

    pub fn add_passed(&self, key: &Key) {
        add(&self.passed, key);
    }
}

impl Mover<'_> {
    /// Runs until the output fails.
    pub(super) async fn show_progress(&self) -> Failure {
        let (began, bar, mut seconds) = (clock::now(), &self.import.bar, 0);
        loop {
            clock::sleep(Duration::from_secs(1)).await;
            seconds += 1;
            let Progress {
                total,
                passed,
                moved,
            } = &self.progress;
            let (total, passed) = (total.get(), passed.get());
            let rate = moved.get().work() / began.elapsed().as_secs_f64();
            let left = Duration::try_from_secs_f64((total.work() - passed.work()) / rate).ok();
            let (done, bytes) = (
                passed.versions.min(total.versions),
                passed.bytes.min(total.bytes),
            );
            let text = format!(
                "{done} of {} versions moved ({} of {}){}",
                total.versions,
                HumanBytes(bytes),
                HumanBytes(total.bytes),
                left.map(|left| format!(", about {} left", HumanDuration(left)))
                    .unwrap_or_default(),
            );
            let json = || {
                serde_json::json!({
                    "type": "progress",
                    "versions": done,
                    "total_versions": total.versions,
                    "bytes": bytes,
                    "total_bytes": total.bytes,
                    "seconds_left": left.map(|left| left.as_secs()),
                })
            };
            if !bar.is_hidden() {
                bar.set_message(text);
            } else if seconds % LINE_SECONDS == 0
                && let Err(failure) = self.import.output.answer(|| text, json)
            {
                return failure;
            }
        }
    }
}
