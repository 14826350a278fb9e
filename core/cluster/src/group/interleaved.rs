//! Tests reads that share confirmation rounds under many thread interleavings, with shuttle.
//!
//! As in `log::interleaved`, the program is as small as possible. A failure prints a schedule that replays it.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use shuttle::future::{block_on, yield_now};
use shuttle::sync::atomic::{AtomicU64, Ordering};
use shuttle::thread;

use super::read::Rounds;

/// Number of random schedules, and of schedules with few context switches.
const SCHEDULES: usize = 3_000;

fn in_every_order(body: fn()) {
    shuttle::check_random(body, SCHEDULES);
    shuttle::check_pct(body, SCHEDULES, 3);
}

/// A read gets an index at or above everything acknowledged before it arrived, whichever read
/// started the round, and even if other reads are canceled.
#[test]
fn read_gets_an_index_taken_after_it_arrived() {
    in_every_order(|| {
        let rounds = Arc::new(Rounds::default());
        let acknowledged = Arc::new(AtomicU64::new(0));
        let join = |rounds: &Arc<Rounds>, acknowledged: &Arc<AtomicU64>| {
            let acknowledged = acknowledged.clone();
            rounds.join(move || {
                Box::pin(async move {
                    let index = acknowledged.load(Ordering::SeqCst);
                    // Simulates waiting for the other replicas to confirm the index.
                    yield_now().await;
                    Ok(index)
                })
            })
        };
        let readers: Vec<_> = (0..3)
            .map(|_| {
                let (rounds, acknowledged) = (rounds.clone(), acknowledged.clone());
                thread::spawn(move || {
                    let arrived = acknowledged.load(Ordering::SeqCst);
                    let index = block_on(join(&rounds, &acknowledged)).unwrap();
                    assert!(index >= arrived, "{index} was taken before {arrived}");
                })
            })
            .collect();
        let gives_up = {
            let (rounds, acknowledged) = (rounds.clone(), acknowledged.clone());
            thread::spawn(move || drop(join(&rounds, &acknowledged)))
        };
        for index in 1..=2 {
            acknowledged.store(index, Ordering::SeqCst);
        }
        readers
            .into_iter()
            .for_each(|reader| reader.join().unwrap());
        gives_up.join().unwrap();
    });
}
