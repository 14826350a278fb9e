//! Runs seeds of `minikv_tests::crash_cycles`. See `crash-cycles --help` for the flags. Exits with
//! code 1 if a seed failed.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::Parser;
use minikv_tests::crash_cycles::crash_cycles;

/// Crashes a simulated node repeatedly while concurrent clients use it
#[derive(Parser)]
#[command(
    after_help = "Examples:\n  crash-cycles --seeds 200\n  crash-cycles --seed 17 --deaths 3"
)]
struct Arguments {
    /// Seeds 0 to N-1
    #[arg(long, value_name = "N", default_value_t = 1000)]
    seeds: u64,
    /// Only this seed
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    seed: Option<u64>,
    /// Crashes per seed
    #[arg(long, value_name = "N", default_value_t = 12)]
    deaths: u64,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let seeds = match arguments.seed {
        Some(seed) => seed..seed + 1,
        None => 0..arguments.seeds,
    };
    let (next, failed, checked) = (
        AtomicU64::new(seeds.start),
        AtomicU64::new(0),
        AtomicU64::new(0),
    );
    let worker = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            match crash_cycles(seed, arguments.deaths) {
                Ok(counts) => _ = checked.fetch_add(counts.checked, Ordering::Relaxed),
                Err(what) => {
                    failed.fetch_add(1, Ordering::Relaxed);
                    println!("FAILED {what}");
                }
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..threads).for_each(|_| _ = scope.spawn(worker)));
    println!(
        "{} seeds, {} runs checked, {} seeds failed",
        seeds.end - seeds.start,
        checked.into_inner(),
        failed.load(Ordering::Relaxed)
    );
    if failed.into_inner() == 0 {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
