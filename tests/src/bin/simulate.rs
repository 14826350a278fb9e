//! Simulates clusters, seed by seed. See `simulate --help` for the flags. Exits with code 1 if a
//! seed failed, or if a long run never reached one of the rare states.
//!
//! Always true: each seed runs in its own process (this program with `--one`), so that no seed
//! depends on earlier ones.

use std::process::{Command, ExitCode, Stdio};
use std::str::FromStr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use minikv_tests::cluster::client_kinds::ClientKinds;
use minikv_tests::cluster::faults::Faults;
use minikv_tests::cluster::logs::Logs;
use minikv_tests::cluster::rare_states::Coverage;
use minikv_tests::cluster::{SimulationPlan, bucket_snapshots, simulate, swarm};
use minikv_tests::planted;
use parking_lot::Mutex;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const EXAMPLES: &str = "Examples:
  simulate --seeds 100 --jobs 2 --twice-every 50
  simulate --from 1001 --minutes 90 --jobs 2
  simulate --drives 3 --seeds 20 --jobs 2
  simulate --from 252 --seeds 1 --trace --log minikv=debug
  simulate --mix fixed --faults membership,kill,power --clients objects --nodes 5";

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Mix {
    /// Each seed draws some of the faults and clients, the weights of the faults, and the internal limits
    Swarm,
    /// Every seed has all of the faults, with equal weights, all of the clients, and the same limits
    Fixed,
}

/// Simulates clusters under faults, running each seed in its own process.
#[derive(Clone, Debug, clap::Parser)]
#[command(after_help = EXAMPLES)]
struct Arguments {
    /// The first seed
    #[arg(long, value_name = "N", default_value_t = 1)]
    from: u64,
    /// Number of seeds
    #[arg(long, value_name = "N", default_value_t = 100)]
    seeds: u64,
    /// Run seeds for this many minutes
    #[arg(long, value_name = "N", conflicts_with = "seeds")]
    minutes: Option<u64>,
    /// How the seeds differ
    #[arg(long, value_enum, default_value_t = Mix::Swarm)]
    mix: Mix,
    /// Number of nodes [default: 3, 5 or 7 by the seed; 3 with --mix fixed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=7))]
    nodes: Option<u64>,
    /// Drives per node. Drive faults are injected unless --faults is none
    #[arg(long, value_name = "N", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=12))]
    drives: u8,
    /// Faults: all, disks, none, or a comma-separated list (an unknown name prints the valid ones)
    #[arg(long, value_name = "NAMES", default_value = "all", value_parser = known::<Faults>)]
    faults: String,
    /// Clients: all, or a comma-separated list (an unknown name prints the valid ones)
    #[arg(long, value_name = "NAMES", default_value = "all", value_parser = known::<ClientKinds>)]
    clients: String,
    /// Simulated seconds during which faults are injected
    #[arg(long, value_name = "SECONDS", default_value_t = 20)]
    storm: u64,
    /// Run each seed twice and compare every step of both
    #[arg(long, conflicts_with = "twice_every")]
    twice: bool,
    /// Run every Nth seed twice; 0: none
    #[arg(long, value_name = "N", default_value_t = 0)]
    twice_every: u64,
    /// Enable a planted bug (needs --features planted)
    #[arg(long, value_name = "BUG")]
    plant: Option<String>,
    /// List the planted bugs, with the test that catches each
    #[arg(long)]
    planted: bool,
    /// Seeds to run in parallel
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    jobs: u16,
    /// Print the trace of every seed, not only of those that failed
    #[arg(long)]
    trace: bool,
    /// Add the nodes' log lines to the trace, filtered as with RUST_LOG
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Stop at the first seed that fails
    #[arg(long)]
    first: bool,
    /// Run the first seed in this process
    #[arg(long, hide = true)]
    one: bool,
}

impl Arguments {
    /// The plan of the first seed.
    fn plan(&self) -> SimulationPlan {
        let full = SimulationPlan {
            // Both were checked when they were parsed.
            faults: self.faults.parse().unwrap_or(Faults::none()),
            clients: self.clients.parse().unwrap_or(ClientKinds::all()),
            storm: Duration::from_secs(self.storm),
            drives: self.drives.into(),
            bucket_snapshots: bucket_snapshots::are_in_seed(self.from, self.mix == Mix::Swarm),
            steps: self.twice,
            ..SimulationPlan::default()
        };
        let (plan, nodes) = match self.mix {
            Mix::Swarm => (swarm::draw(self.from, &full), swarm::nodes(self.from)),
            Mix::Fixed => (full.clone(), full.nodes),
        };
        SimulationPlan {
            nodes: self.nodes.unwrap_or(nodes),
            ..plan
        }
    }

    /// The flags that, together with a seed, determine the run.
    fn plan_flags(&self) -> String {
        let mix = match self.mix {
            Mix::Swarm => "swarm",
            Mix::Fixed => "fixed",
        };
        let nodes = self.nodes.map(|nodes| format!(" --nodes {nodes}"));
        let plant = self.plant.as_ref().map(|bug| format!(" --plant {bug}"));
        format!(
            "--mix {mix}{} --drives {} --faults {} --clients {} --storm {}{}",
            nodes.unwrap_or_default(),
            self.drives,
            self.faults,
            self.clients,
            self.storm,
            plant.unwrap_or_default()
        )
    }

    /// Whether a long run with these flags is expected to reach every rare state.
    fn can_reach_every_state(&self) -> bool {
        self.mix == Mix::Swarm
            && self.nodes.is_none()
            && self.faults.parse() == Ok(Faults::all())
            && self.clients.parse() == Ok(ClientKinds::all())
            && Duration::from_secs(self.storm) >= SimulationPlan::default().storm
    }

    /// 0: no seed runs twice.
    fn twice_every(&self) -> u64 {
        match self.twice {
            true => 1,
            false => self.twice_every,
        }
    }
}

/// Validates the names and returns them unchanged.
fn known<T: FromStr<Err = String>>(names: &str) -> Result<String, String> {
    names.parse::<T>().map(|_| names.to_owned())
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.planted {
        planted::ALL.iter().for_each(|bug| println!("{bug}\n"));
        return ExitCode::SUCCESS;
    }
    match arguments.one {
        true => one(&arguments),
        false => all(&arguments),
    }
}

/// Simulates one seed in this process. Prints a line of statistics, and the trace if the seed
/// failed.
fn one(arguments: &Arguments) -> ExitCode {
    if let Some(bug) = &arguments.plant
        && let Err(what) = minikv_tests::plant(bug)
    {
        eprintln!("{what}");
        return ExitCode::from(2);
    }
    let plan = arguments.plan();
    let logs = match arguments.log.as_deref().map(Logs::collect).transpose() {
        Ok(logs) => logs.unwrap_or_default(),
        Err(what) => {
            eprintln!("--log: {what}");
            return ExitCode::from(2);
        }
    };
    let outcome = simulate(arguments.from, &plan);
    let failed = !outcome.broken.is_empty();
    if failed || arguments.trace {
        println!("plan: {}", swarm::describe(&plan));
        let lines = logs.merged(&outcome.trace);
        lines.iter().for_each(|line| println!("{line}"));
    }
    outcome
        .broken
        .iter()
        .for_each(|what| println!("BROKEN {what}"));
    for state in &outcome.reached {
        println!("REACHED {}", state.name());
    }
    println!(
        "FIGURES {} {} {} {} {} {} {} {} {} {} {} {:016x}",
        outcome.simulated.as_millis(),
        outcome.calls.0,
        outcome.calls.1,
        outcome.undecided,
        outcome.compared,
        outcome.messages,
        outcome.refused,
        outcome.installs,
        outcome.scrubbed.0,
        outcome.scrubbed.1,
        outcome.removed,
        hash(&outcome.trace) ^ outcome.steps,
    );
    match failed {
        true => ExitCode::FAILURE,
        false => ExitCode::SUCCESS,
    }
}

fn hash(lines: &[String]) -> u64 {
    let bytes = lines.iter().flat_map(|line| line.bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// The output of a seed's process.
struct SeedOutput {
    figures: Vec<String>,
    /// Names of rare states.
    reached: Vec<String>,
    /// Empty if the seed did not fail.
    failure: String,
}

fn run(arguments: &Arguments, seed: u64, compared: bool) -> Result<SeedOutput, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new(program);
    command
        .args(["--one", "--from", &seed.to_string()])
        .args(arguments.plan_flags().split(' '))
        .stdin(Stdio::null());
    if compared {
        command.arg("--twice");
    }
    if arguments.trace {
        command.arg("--trace");
    }
    if let Some(filter) = &arguments.log {
        command.args(["--log", filter]);
    }
    let output = command.output().map_err(|error| error.to_string())?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let figures = said.lines().find_map(|line| line.strip_prefix("FIGURES "));
    let figures = figures
        .unwrap_or_default()
        .split(' ')
        .map(str::to_owned)
        .collect();
    let failure = match output.status.success() {
        true => String::new(),
        false => format!("{said}{}", String::from_utf8_lossy(&output.stderr)),
    };
    if output.status.success() && arguments.trace {
        print!("{said}");
    }
    let reached = said
        .lines()
        .filter_map(|line| line.strip_prefix("REACHED "));
    Ok(SeedOutput {
        figures,
        reached: reached.map(str::to_owned).collect(),
        failure,
    })
}

#[derive(Default)]
struct Total {
    seeds: u64,
    failed: Vec<u64>,
    simulated_ms: u64,
    calls: u64,
    unknown: u64,
    undecided: u64,
    compared: u64,
    messages: u64,
    compared_twice: u64,
    refused: u64,
    installs: u64,
    with_installs: u64,
    found_damaged: u64,
    repaired: u64,
    removed: u64,
    different: Vec<u64>,
    coverage: Coverage,
}

fn all(arguments: &Arguments) -> ExitCode {
    let began = Instant::now();
    let next = AtomicU64::new(arguments.from);
    let end = arguments.from + arguments.seeds;
    let deadline = arguments
        .minutes
        .map(|minutes| began + Duration::from_secs(60 * minutes));
    let total = Mutex::new(Total::default());
    let stop = AtomicBool::new(false);
    let worker = || {
        while !stop.load(Ordering::Relaxed) {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            let is_over = match deadline {
                Some(deadline) => Instant::now() >= deadline,
                None => seed >= end,
            };
            if is_over {
                return;
            }
            let every = arguments.twice_every();
            let compared = every > 0 && seed.is_multiple_of(every);
            let ran = match run(arguments, seed, compared) {
                Ok(ran) => ran,
                Err(what) => {
                    eprintln!("seed {seed}: {what}");
                    stop.store(true, Ordering::Relaxed);
                    return;
                }
            };
            let again = compared.then(|| run(arguments, seed, true));
            let mut total = total.lock();
            total.seeds += 1;
            total.coverage.add(&ran.reached);
            let figure = |at: usize| {
                ran.figures
                    .get(at)
                    .and_then(|text| text.parse::<u64>().ok())
            };
            let figures: Vec<u64> = (0..11).map(|at| figure(at).unwrap_or(0)).collect();
            total.simulated_ms += figures[0];
            total.calls += figures[1];
            total.unknown += figures[2];
            total.undecided += figures[3];
            total.compared += figures[4];
            total.messages += figures[5];
            total.compared_twice += u64::from(compared);
            total.refused += figures[6];
            total.installs += figures[7];
            total.with_installs += u64::from(figures[7] > 0);
            total.found_damaged += figures[8];
            total.repaired += figures[9];
            total.removed += figures[10];
            let again = again.map(|again| again.map(|again| again.figures));
            if let Some(again) = again
                && again.as_ref() != Ok(&ran.figures)
            {
                let ran = &ran.figures;
                println!("seed {seed}: two runs differ: {ran:?} and {again:?}");
                total.different.push(seed);
            }
            if !ran.failure.is_empty() {
                total.failed.push(seed);
                println!("{}", ran.failure);
                println!(
                    "FAILED seed {seed}; to reproduce: {}",
                    replay(arguments, seed)
                );
                if arguments.first {
                    stop.store(true, Ordering::Relaxed);
                }
            }
            if total.seeds.is_multiple_of(50) {
                println!("{}", line(&total, began.elapsed()));
            }
        }
    };
    std::thread::scope(|scope| (0..arguments.jobs).for_each(|_| _ = scope.spawn(worker)));
    let total = total.into_inner();
    println!("{}", total.coverage);
    println!("{}", line(&total, began.elapsed()));
    if !total.failed.is_empty() {
        println!("failed: {:?}", total.failed);
    }
    let missed = total.coverage.missed(total.seeds);
    let is_covered = missed.is_empty() || !arguments.can_reach_every_state();
    if !is_covered {
        println!("FAILED: no seed reached {}", missed.join(", "));
    }
    if total.failed.is_empty() && total.different.is_empty() && total.seeds > 0 && is_covered {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn replay(arguments: &Arguments, seed: u64) -> String {
    let features = arguments
        .plant
        .as_ref()
        .map_or("", |_| " --features planted");
    format!(
        "cargo run --release -p minikv-tests{features} --bin simulate -- --seeds 1 --from {seed} {}",
        arguments.plan_flags()
    )
}

fn line(total: &Total, took: Duration) -> String {
    let seconds = took.as_secs_f64();
    let simulated = total.simulated_ms as f64 / 1000.0;
    let per_cpu = cpu_of_children().map_or(String::new(), |cpu| {
        format!(", {:.0} per CPU second", simulated / cpu)
    });
    format!(
        "{} seeds in {seconds:.0} s ({:.2} seeds/s), {:.2} simulated hours ({:.0} simulated s per s{per_cpu}), {} calls ({} of unknown outcome), {} keys undecided, {} copies compared, {} messages, {} lost disks refused, {} snapshots installed in {} seeds, {} items found damaged by scrubbers and {} contents repaired, {} nodes removed, {} failed, {} run twice, {} differ",
        total.seeds,
        total.seeds as f64 / seconds,
        total.simulated_ms as f64 / 3_600_000.0,
        total.simulated_ms as f64 / 1000.0 / seconds,
        total.calls,
        total.unknown,
        total.undecided,
        total.compared,
        total.messages,
        total.refused,
        total.installs,
        total.with_installs,
        total.found_damaged,
        total.repaired,
        total.removed,
        total.failed.len(),
        total.compared_twice,
        total.different.len()
    )
}

/// CPU seconds used by all seeds so far. Linux only.
fn cpu_of_children() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The name in parentheses may contain anything. Field 3 follows it, and fields 16 and 17 are
    // the CPU times of finished children.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let ticks = |field: usize| fields.get(field - 3)?.parse::<f64>().ok();
    Some((ticks(16)? + ticks(17)?) / 100.0).filter(|cpu| *cpu > 0.0)
}
