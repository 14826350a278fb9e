//! Crashes one node repeatedly under concurrent clients (`minikv_tests::crash_cycles`).
//! `crash-cycles --seeds N` runs more seeds.

#![allow(clippy::unwrap_used)]

use minikv_tests::crash_cycles::crash_cycles;

#[test]
#[ignore = "slow"]
fn repeated_crashes_lose_no_acknowledged_write() {
    let seeds = std::env::var("MINIKV_LIVES_SEEDS").map_or(12, |seeds| seeds.parse().unwrap());
    for seed in 0..seeds {
        let counts = crash_cycles(seed, 12).unwrap();
        println!("seed {seed}: {counts:?}");
    }
}
