//! Tests interleavings of callers, writer and keeper with shuttle.
//!
//! Each test is a small program in which a stream's threads interact. Shuttle chooses the next
//! thread at every lock and atomic operation. A thread that sleeps forever fails the test as a
//! deadlock. A failure prints the schedule that replays it.

#![allow(clippy::unwrap_used)]

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::GroupId;
use shuttle::future::block_on;
use shuttle::sync::Mutex;
use shuttle::sync::atomic::{AtomicBool, Ordering};
use shuttle::thread;
use tokio::sync::Notify;

use super::error::LogError;
use super::queue::{Completion, Job, Queue, Ready, Watermark};
use super::record::{Draft, RecordSubject};
use super::spare::Spare;

/// The number of random schedules, and of schedules that switch threads at only a few points.
const SCHEDULES: usize = 3_000;

fn in_every_order(body: fn()) {
    shuttle::check_random(body, SCHEDULES);
    shuttle::check_pct(body, SCHEDULES, 3);
}

/// All callers' acknowledgments, in the order received.
type Acks = Arc<Mutex<Vec<(&'static str, u64, Result<(), LogError>)>>>;

fn job(ticket: u64, name: &'static str, number: u64, acks: &Acks) -> Job {
    let acks = acks.clone();
    Job {
        ticket,
        drafts: vec![Draft::new(
            RecordSubject::Standing { group: GroupId(1) },
            Bytes::from_static(&[0; 8]),
            Bytes::new(),
        )],
        sync: false,
        completion: Completion::Plain(Box::new(move |settled| {
            acks.lock().unwrap().push((name, number, settled));
        })),
    }
}

/// Simulates the writer without a disk. Fails after `rounds` rounds.
fn write(queue: &Queue, settled: &Watermark, rounds: usize) {
    for _ in 0..rounds {
        if let Ready::Closed = block_on(queue.ready()) {
            settled.fail(&LogError::Closed);
            return;
        }
        let mut jobs = VecDeque::new();
        queue.take(1, &mut jobs);
        let last = jobs.iter().map(|job| job.ticket).max().unwrap_or(0);
        if last > 0 {
            settled.advance(last);
        }
        for job in jobs {
            if let Completion::Plain(ack) = job.completion {
                ack(Ok(()));
            }
        }
    }
    let error = LogError::Failed("the disk".into());
    queue.close(error.clone());
    let mut rest = VecDeque::new();
    queue.take(usize::MAX, &mut rest);
    rest.into_iter().for_each(|job| job.fail(&error));
    settled.fail(&error);
}

struct Stream {
    queue: Queue,
    settled: Watermark,
    acks: Acks,
}

/// Runs three callers, one of which waits for its job by ticket, then closes the queue. Returns the
/// jobs that were queued.
fn callers_and_writer(rounds: usize) -> (Arc<Stream>, Vec<(&'static str, u64)>) {
    let stream = Arc::new(Stream {
        queue: Queue::default(),
        settled: Watermark::default(),
        acks: Acks::default(),
    });
    let writer = {
        let stream = stream.clone();
        thread::spawn(move || write(&stream.queue, &stream.settled, rounds))
    };
    let callers = ["a", "b", "waiter"].map(|name| {
        let stream = stream.clone();
        thread::spawn(move || {
            let mut queued = Vec::new();
            for number in 1..=2 {
                let pushed = stream
                    .queue
                    .push(|ticket| job(ticket, name, number, &stream.acks));
                let Ok(ticket) = pushed else {
                    continue;
                };
                queued.push((name, number));
                if name == "waiter" {
                    // This only has to return: shuttle reports a thread that waits forever as a
                    // deadlock.
                    let _ = block_on(stream.settled.wait(ticket));
                }
            }
            queued
        })
    });
    let queued = callers
        .into_iter()
        .flat_map(|caller| caller.join().unwrap())
        .collect();
    stream.queue.close(LogError::Closed);
    writer.join().unwrap();
    (stream, queued)
}

#[test]
fn every_job_is_acknowledged_once_and_in_order() {
    in_every_order(|| {
        let (stream, queued) = callers_and_writer(usize::MAX);
        let acks = stream.acks.lock().unwrap();
        assert_eq!(queued.len(), 6);
        for caller in ["a", "b", "waiter"] {
            let of_caller: Vec<_> = acks.iter().filter(|(name, ..)| *name == caller).collect();
            assert_eq!(of_caller.len(), 2, "{acks:?}");
            assert!(of_caller.iter().map(|(_, number, _)| *number).eq(1..=2));
            assert!(of_caller.iter().all(|(_, _, settled)| settled.is_ok()));
        }
    });
}

#[test]
fn every_job_completes_after_a_disk_failure() {
    in_every_order(|| {
        let (stream, queued) = callers_and_writer(1);
        let acks = stream.acks.lock().unwrap();
        let mut names: Vec<_> = acks
            .iter()
            .map(|(name, number, _)| (*name, *number))
            .collect();
        names.sort_unstable();
        let mut queued = queued;
        queued.sort_unstable();
        assert_eq!(names, queued, "every queued job must complete exactly once");
        let first_failure = acks.iter().position(|(_, _, settled)| settled.is_err());
        let after = first_failure.map_or(&[][..], |at| &acks[at..]);
        assert!(
            after.iter().all(|(_, _, settled)| settled.is_err()),
            "nothing is settled after a failure: {acks:?}"
        );
    });
}

/// A vote may overtake entries of other groups, but not those of its own group.
#[test]
fn vote_never_overtakes_jobs_of_its_own_group() {
    in_every_order(|| {
        let stream = Arc::new(Stream {
            queue: Queue::default(),
            settled: Watermark::default(),
            acks: Acks::default(),
        });
        let writer = {
            let stream = stream.clone();
            thread::spawn(move || write(&stream.queue, &stream.settled, usize::MAX))
        };
        let other = {
            let stream = stream.clone();
            thread::spawn(move || {
                for number in 1..=2 {
                    let pushed = stream
                        .queue
                        .push(|ticket| job(ticket, "other", number, &stream.acks));
                    pushed.unwrap();
                }
            })
        };
        let entry = stream
            .queue
            .push(|ticket| job(ticket, "group", 1, &stream.acks))
            .unwrap();
        let vote = stream
            .queue
            .push_vote(entry, |ticket| job(ticket, "group", 2, &stream.acks))
            .unwrap();
        stream
            .queue
            .push_vote(vote, |ticket| job(ticket, "group", 3, &stream.acks))
            .unwrap();
        other.join().unwrap();
        stream.queue.close(LogError::Closed);
        writer.join().unwrap();
        let acks = stream.acks.lock().unwrap();
        let of_group = acks.iter().filter(|(name, ..)| *name == "group");
        assert!(of_group.map(|(_, number, _)| *number).eq(1..=3), "{acks:?}");
        assert_eq!(acks.len(), 5);
    });
}

#[test]
fn segments_follow_each_other_and_none_is_created_twice() {
    in_every_order(|| {
        const LAST: u32 = 4;
        let spare = Arc::new(Spare::new(1, None));
        let poke = Arc::new(Notify::new());
        let keeper = {
            let (spare, poke) = (spare.clone(), poke.clone());
            thread::spawn(move || {
                let mut made = Vec::new();
                while made.last() != Some(&LAST) {
                    if let Some(number) = spare.missing() {
                        made.push(number);
                        spare.put(Arc::new(number));
                    } else {
                        block_on(poke.notified());
                    }
                }
                made
            })
        };
        let mut taken = Vec::new();
        while spare.current() < LAST {
            match spare.take() {
                Some(number) => {
                    assert_eq!(*number, spare.current());
                    taken.push(*number);
                    poke.notify_one();
                }
                None => {
                    poke.notify_one();
                    block_on(spare.changed());
                }
            }
        }
        assert!(taken.into_iter().eq(2..=LAST));
        assert!(keeper.join().unwrap().into_iter().eq(2..=LAST));
    });
}

/// The keeper replaces a spare with a longer one while the writer is waiting for it. The replaced
/// file is never written.
#[test]
fn spare_is_replaced_or_taken_but_never_both() {
    struct File {
        number: u32,
        long: bool,
        replaced: AtomicBool,
    }
    in_every_order(|| {
        const LAST: u32 = 3;
        let spare = Arc::new(Spare::new(1, None));
        let poke = Arc::new(Notify::new());
        let file = |number, long| {
            Arc::new(File {
                number,
                long,
                replaced: AtomicBool::new(false),
            })
        };
        let keeper = {
            let (spare, poke) = (spare.clone(), poke.clone());
            thread::spawn(move || {
                while spare.current() < LAST {
                    if let Some(number) = spare.missing() {
                        spare.put(file(number, false));
                    } else if let Some(short) = spare.withdraw(|one: &File| !one.long) {
                        short.replaced.store(true, Ordering::SeqCst);
                        spare.put(file(short.number, true));
                    } else {
                        block_on(poke.notified());
                    }
                }
            })
        };
        let mut taken = Vec::new();
        while spare.current() < LAST {
            match spare.take() {
                Some(file) => {
                    assert_eq!(file.number, spare.current());
                    taken.push(file);
                }
                None => block_on(spare.changed()),
            }
            poke.notify_one();
        }
        poke.notify_one();
        keeper.join().unwrap();
        assert!(taken.iter().map(|file| file.number).eq(2..=LAST));
        let is_replaced = |file: &Arc<File>| file.replaced.load(Ordering::SeqCst);
        assert!(!taken.iter().any(is_replaced));
    });
}
