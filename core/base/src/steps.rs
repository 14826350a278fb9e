//! Per-request timing of waits. The code that starts a request starts a recording, and each part of
//! the core reports its waits.
//!
//! ```text
//!   gateway:  recorded(recording, handle the request)
//!   core:         waits(Step::Commit, group, write to the log)   ──> one line of the recording
//! ```
//! Always true:
//! * a step is a wait: an operation that is ready immediately is not recorded and does not read the
//!   clock;
//! * without a recording (background work, commands from other nodes), a step costs one
//!   thread-local read;
//! * a recording has a fixed size, however long the request: repeats of a step in the same group
//!   share one line, with a count and a total duration;
//! * no behavior depends on a recording.
//!
//! Elsewhere: how a recording is used. The core does not know.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use pin_project_lite::pin_project;

use crate::env::clock::{self, Instant};
use crate::ids::GroupId;

/// Maximum lines per recording. A request that needs more (a transaction over many groups) keeps
/// the first ones.
const MAX_LINES: usize = 12;
/// Maximum notes per recording.
const MAX_NOTES: usize = 4;

/// The thing that a request waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitStep {
    /// An admission slot, which limits the number of concurrent requests.
    Admission,
    /// Body bytes from the client.
    Receive,
    /// Checksums, encryption and compression of a large body, on their own threads.
    Encode,
    /// Frames of a large body becoming durable on a majority.
    Stage,
    /// Capacity in the log, when the disk is falling behind.
    Room,
    /// The entry becoming durable on a majority.
    Commit,
    /// The state machine returning the result of a committed entry.
    Apply,
    /// The leader on another node committing and applying the entry.
    Leader,
    /// The confirmation that a read sees everything acknowledged before it.
    ReadIndex,
    /// Rows of a remote group.
    RemoteRows,
    /// Bytes of an object, from this disk or another node's.
    ReadContent,
}

impl WaitStep {
    pub fn name(self) -> &'static str {
        match self {
            WaitStep::Admission => "admission",
            WaitStep::Receive => "receive body",
            WaitStep::Encode => "hash and encode",
            WaitStep::Stage => "stage chunks",
            WaitStep::Room => "room in the log",
            WaitStep::Commit => "fsync and commit",
            WaitStep::Apply => "apply",
            WaitStep::Leader => "ask the leader",
            WaitStep::ReadIndex => "read index",
            WaitStep::RemoteRows => "rows of another node",
            WaitStep::ReadContent => "read content",
        }
    }
}

/// One line of a recording. Times are relative to the start of the recording.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct StepTiming {
    pub step: WaitStep,
    pub group: Option<GroupId>,
    /// When the first wait began.
    pub began: Duration,
    /// When the last wait ended. `None` if a wait is still in progress.
    pub ended: Option<Duration>,
    /// The sum of all waits. Overlapping waits each count in full.
    pub waited: Duration,
    pub times: u32,
}

/// The waits of one request so far.
#[derive(Debug)]
pub struct Recording {
    began: Instant,
    /// The gateway's number for the request; 0 until it has one.
    number: AtomicU64,
    lines: Mutex<RecordedSteps>,
}

#[derive(Debug, Default)]
struct RecordedSteps {
    lines: [Option<StepSlot>; MAX_LINES],
    notes: Vec<(&'static str, String)>,
}

#[derive(Clone, Copy, Debug)]
struct StepSlot {
    line: StepTiming,
    /// The number of waits still in progress.
    running: u32,
}

impl Recording {
    pub fn begin() -> Arc<Recording> {
        Arc::new(Recording {
            began: clock::now(),
            number: AtomicU64::new(0),
            lines: Mutex::default(),
        })
    }

    pub fn began(&self) -> Instant {
        self.began
    }

    pub fn number(&self) -> u64 {
        self.number.load(Ordering::Relaxed)
    }

    /// The recorded lines, in the order in which they began.
    pub fn lines(&self) -> Vec<StepTiming> {
        let lines = self.lines.lock();
        let lines = lines.lines.iter().map_while(Option::as_ref);
        let shown = |open: &StepSlot| StepTiming {
            ended: open.line.ended.filter(|_| open.running == 0),
            ..open.line
        };
        lines.map(shown).collect()
    }

    /// The latest note with this name.
    pub fn note(&self, name: &str) -> Option<String> {
        let lines = self.lines.lock();
        let found = lines.notes.iter().find(|(known, _)| *known == name);
        found.map(|(_, text)| text.clone())
    }

    /// Returns the index of the line, or `None` if the recording is full.
    fn enter(&self, step: WaitStep, group: Option<GroupId>, now: Instant) -> Option<usize> {
        let mut lines = self.lines.lock();
        for (position, slot) in lines.lines.iter_mut().enumerate() {
            match slot {
                Some(open) if open.line.step == step && open.line.group == group => {
                    open.running += 1;
                    open.line.times += 1;
                    return Some(position);
                }
                Some(_) => {}
                None => {
                    let line = StepTiming {
                        step,
                        group,
                        began: now.since(self.began),
                        ended: None,
                        waited: Duration::ZERO,
                        times: 1,
                    };
                    *slot = Some(StepSlot { line, running: 1 });
                    return Some(position);
                }
            }
        }
        None
    }

    fn leave(&self, position: usize, from: Instant, until: Instant) {
        if let Some(Some(open)) = self.lines.lock().lines.get_mut(position) {
            open.running -= 1;
            open.line.waited += until.since(from);
            let until = until.since(self.began);
            open.line.ended = open.line.ended.max(Some(until));
        }
    }
}

tokio::task_local! {
    static CURRENT: Arc<Recording>;
}

/// Records the waits of this future, but not those of the tasks it spawns.
pub fn recorded<F: Future>(
    recording: Arc<Recording>,
    future: F,
) -> impl Future<Output = F::Output> {
    CURRENT.scope(recording, future)
}

/// Records the waits that begin during one poll. Used for bodies, which are not futures.
pub fn recorded_once<T>(recording: &Arc<Recording>, poll: impl FnOnce() -> T) -> T {
    CURRENT.sync_scope(recording.clone(), poll)
}

/// Gives the request its number.
pub fn number(number: u64) {
    let _ = CURRENT.try_with(|recording| recording.number.store(number, Ordering::Relaxed));
}

/// Adds a note that may explain the response. A later note with the same name replaces it.
pub fn note(name: &'static str, text: impl FnOnce() -> String) {
    let _ = CURRENT.try_with(|recording| {
        let text = text();
        let notes = &mut recording.lines.lock().notes;
        let known = notes.iter().position(|(known, _)| *known == name);
        match known {
            Some(position) => notes[position].1 = text,
            None if notes.len() < MAX_NOTES => notes.push((name, text)),
            None => {}
        }
    });
}

/// A wait that has begun. It ends when this is dropped.
#[must_use]
#[derive(Debug)]
pub struct Waiting {
    group: Option<GroupId>,
    of: Option<(Arc<Recording>, usize, Instant)>,
}

pub fn begin(step: WaitStep, group: Option<GroupId>) -> Waiting {
    let of = CURRENT.try_with(|recording| {
        let now = clock::now();
        let position = recording.enter(step, group, now)?;
        Some((recording.clone(), position, now))
    });
    Waiting {
        group,
        of: of.ok().flatten(),
    }
}

impl Waiting {
    /// Ends this wait at `at`, and records `step` from then until now.
    pub fn then(mut self, step: WaitStep, at: Option<Instant>) {
        if let (Some(at), Some((recording, position, from))) = (at, self.of.take()) {
            recording.leave(position, from, at);
            if let Some(position) = recording.enter(step, self.group, at) {
                recording.leave(position, at, clock::now());
            }
        }
    }
}

impl Drop for Waiting {
    fn drop(&mut self) {
        if let Some((recording, position, from)) = self.of.take() {
            recording.leave(position, from, clock::now());
        }
    }
}

/// Records a wait that began at `since` and ends now.
pub fn waited(step: WaitStep, since: Instant) {
    let _ = CURRENT.try_with(|recording| {
        if let Some(position) = recording.enter(step, None, since) {
            recording.leave(position, since, clock::now());
        }
    });
}

pin_project! {
    /// See `waits`.
    pub struct Waits<F> {
        #[pin]
        future: F,
        step: WaitStep,
        group: Option<GroupId>,
        waiting: Option<Waiting>,
    }
}

/// Records the time for which this future is not ready.
pub fn waits<F: Future>(step: WaitStep, group: Option<GroupId>, future: F) -> Waits<F> {
    Waits {
        future,
        step,
        group,
        waiting: None,
    }
}

impl<F: Future> Future for Waits<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let polled = this.future.poll(cx);
        match polled.is_ready() {
            true => *this.waiting = None,
            false if this.waiting.is_none() => *this.waiting = Some(begin(*this.step, *this.group)),
            false => {}
        }
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::{sim, task};

    const GROUP: Option<GroupId> = Some(GroupId(3));

    async fn sleep(ms: u64) {
        clock::sleep(Duration::from_millis(ms)).await;
    }

    fn said(recording: &Recording) -> Vec<(&'static str, u64, Option<u64>, u64, u32)> {
        let ms = |time: Duration| time.as_millis() as u64;
        let lines = recording.lines().into_iter();
        let said = lines.map(|line| {
            let name = line.step.name();
            let ended = line.ended.map(ms);
            (name, ms(line.began), ended, ms(line.waited), line.times)
        });
        said.collect()
    }

    /// Ten frames share one line, and the wait in progress has another.
    #[test]
    fn recording_shows_finished_and_ongoing_waits() {
        sim::run(1, async {
            let recording = Recording::begin();
            let request = async {
                number(7);
                waits(WaitStep::Room, GROUP, async {}).await;
                for _ in 0..10 {
                    waits(WaitStep::Stage, GROUP, sleep(5)).await;
                    sleep(1).await;
                }
                let commit = begin(WaitStep::Commit, GROUP);
                sleep(4).await;
                let applied = clock::now();
                sleep(2).await;
                commit.then(WaitStep::Apply, Some(applied));
                waits(WaitStep::ReadContent, GROUP, sleep(1_000)).await;
            };
            let request = task::spawn(recorded(recording.clone(), request));
            sleep(100).await;
            assert_eq!(recording.number(), 7);
            let expected = [
                ("stage chunks", 0, Some(59), 50, 10),
                ("fsync and commit", 60, Some(64), 4, 1),
                ("apply", 64, Some(66), 2, 1),
                ("read content", 66, None, 0, 1),
            ];
            assert_eq!(said(&recording), expected);
            // The client disconnects.
            request.abort();
            sleep(1).await;
            assert_eq!(said(&recording)[3].2, Some(100));
        });
    }

    #[test]
    fn recording_size_is_bounded() {
        sim::run(1, async {
            let recording = Recording::begin();
            let request = async {
                for group in 0..1_000 {
                    waits(WaitStep::Commit, Some(GroupId(group)), sleep(1)).await;
                    note("rule", || group.to_string());
                }
            };
            recorded(recording.clone(), request).await;
            assert_eq!(recording.lines().len(), MAX_LINES);
            assert_eq!(recording.note("rule").as_deref(), Some("999"));
            // No recording is active here.
            waits(WaitStep::Commit, GROUP, sleep(1)).await;
            note("rule", || "another".to_owned());
            assert_eq!(recording.note("rule").as_deref(), Some("999"));
        });
    }
}
