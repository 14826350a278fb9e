//! Shows how far the move is, and when it will end.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::ops::AddAssign;
use std::time::Duration;

use indicatif::{HumanBytes, HumanDuration};
use minikv_base::env::clock;
use minikv_client::exit::Failure;
use minikv_model::object::moving::{MoveReport, REPORT_RECORD};
use tokio::sync::Mutex;

use super::Mover;
use crate::import::listing::Key;

/// Without a terminal, progress is printed every so many seconds.
const LINE_SECONDS: u64 = 30;
const REPORT_INTERVAL: Duration = Duration::from_secs(2);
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
    /// Whether the sweep has failed since it last got further.
    pub is_stalled: Cell<bool>,
    text: RefCell<Option<String>>,
    /// Held while a report is sent.
    pub reporting: Mutex<()>,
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
            let (total, passed) = (self.progress.total.get(), self.progress.passed.get());
            let rate = self.progress.moved.get().work() / began.elapsed().as_secs_f64();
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
            self.progress.text.replace(Some(text.clone()));
            seconds += 1;
            if !bar.is_hidden() {
                bar.set_message(text);
            } else if seconds % LINE_SECONDS == 0
                && let Err(failure) = self.import.output.answer(|| text, json)
            {
                return failure;
            }
            clock::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Tells the server, for `minikv status`.
    pub(super) async fn report(&self, has_given_up: bool) -> Result<(), Failure> {
        let _reporting = self.progress.reporting.lock().await;
        let text = self.progress.text.borrow().clone();
        let report = MoveReport {
            text: text.unwrap_or_else(|| "checking MinIO's objects".to_owned()),
            is_stalled: has_given_up || self.progress.is_stalled.get(),
        };
        let report = serde_json::to_string(&report).expect("a report has only a text and a flag");
        self.ledger.put(REPORT_RECORD.to_owned(), report).await
    }

    pub(super) async fn keep_reporting(&self, has_given_up: bool) -> Infallible {
        loop {
            if let Err(failure) = self.persist(async || self.report(has_given_up).await).await {
                self.warn(&failure);
            }
            clock::sleep(REPORT_INTERVAL).await;
        }
    }
}
