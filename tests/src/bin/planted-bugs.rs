//! Checks that every planted bug is caught by the test or simulation that the table names. Exit code 1 if one is not.
//!
//! Always true: each binary is built once, with the feature `planted` and from a copy of the sources, before anything
//! runs. A failed build ends the program.
//!
//! Elsewhere: the table (`planted`), the copy (`planted_edits`), what counts as caught (`planted_check`).

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use clap::Parser;
use minikv_base::planted::VARIABLE;
use minikv_tests::planted::{self, CaughtBy, PlantedBug};
use minikv_tests::planted_check::{Run, verdict};
use minikv_tests::planted_edits::update_copy;

/// The directory of minikv-tests.
const PACKAGE: &str = env!("CARGO_MANIFEST_DIR");
/// The integration test binary of minikv-tests.
const INTEGRATION: &str = "simulation";

/// Checks that the test of each planted bug passes without the bug and fails with it.
#[derive(Debug, Parser)]
struct Arguments {
    /// The bugs to check; all if none is named. `simulate --planted` lists them
    #[arg(value_name = "BUG", value_parser = planted::find)]
    bugs: Vec<&'static PlantedBug>,
    /// Instead, print how many seeds `simulate` needs to find each bug, with the fixed mix and with the swarm
    #[arg(long)]
    seeds_to_detection: bool,
    /// Give up on a bug after this many seeds
    #[arg(long, value_name = "N", default_value_t = 200)]
    seeds: u64,
    /// The cargo profile of `simulate`. Tests are built in the dev profile
    #[arg(long, value_name = "NAME", default_value = "release")]
    profile: String,
    /// Time limit of one test or seed
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    timeout: u64,
    /// Bugs to check in parallel
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    jobs: u16,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(2)
        }
    }
}

fn run(arguments: &Arguments) -> Result<bool, String> {
    let mut bugs = arguments.bugs.clone();
    if bugs.is_empty() {
        bugs.extend(planted::ALL);
    }
    if arguments.seeds_to_detection {
        let runner = Runner::build(arguments, &[&CaughtBy::Simulation("")])?;
        println!("| bug | fixed mix | swarm |\n|---|---|---|");
        let errors = count(arguments.jobs, &bugs, |bug| !runner.print_detection(bug));
        return Ok(errors == 0);
    }
    let needed: Vec<&CaughtBy> = bugs.iter().map(|bug| &bug.caught_by).collect();
    let runner = Runner::build(arguments, &needed)?;
    let caught = count(arguments.jobs, &bugs, |bug| runner.print_check(bug));
    let missed = bugs.len() - caught;
    println!("{caught} passed, {missed} failed");
    Ok(missed == 0 && caught > 0)
}

/// Calls `check` for every bug on `jobs` threads. Returns how many calls returned true.
fn count(jobs: u16, bugs: &[&PlantedBug], check: impl Fn(&PlantedBug) -> bool + Sync) -> usize {
    let (next, count) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let worker = || {
        while let Some(bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
            count.fetch_add(usize::from(check(bug)), Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| (0..jobs).for_each(|_| _ = scope.spawn(worker)));
    count.into_inner()
}

fn target_dir() -> PathBuf {
    let set = std::env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into());
    Path::new(PACKAGE).join("..").join(set)
}

fn edited_sources() -> PathBuf {
    target_dir().join("planted-sources")
}

/// Runs cargo with the feature `planted`. Returns the test or non-test executables, keyed by target
/// name.
fn cargo(arguments: &[&str], tests: bool) -> Result<BTreeMap<String, PathBuf>, String> {
    let output = Command::new("cargo")
        .args(arguments)
        .args(["--locked", "--features", "planted"])
        .arg("--message-format=json-render-diagnostics")
        .env("CARGO_TARGET_DIR", target_dir())
        .current_dir(edited_sources().join("tests"))
        .stderr(Stdio::inherit())
        .output()
        .map_err(|error| format!("cannot run cargo: {error}"))?;
    if !output.status.success() {
        return Err(format!("`cargo {}` failed", arguments.join(" ")));
    }
    let executable = |line: &str| {
        let message: serde_json::Value = serde_json::from_str(line).ok()?;
        let name = message["target"]["name"].as_str()?.to_owned();
        let path = PathBuf::from(message["executable"].as_str()?);
        (message["profile"]["test"] == tests).then_some((name, path))
    };
    let messages = String::from_utf8_lossy(&output.stdout);
    Ok(messages.lines().filter_map(executable).collect())
}

struct Runner<'a> {
    arguments: &'a Arguments,
    tests: BTreeMap<String, PathBuf>,
    programs: BTreeMap<String, PathBuf>,
}

impl<'a> Runner<'a> {
    fn build(arguments: &'a Arguments, needed: &[&CaughtBy]) -> Result<Runner<'a>, String> {
        let copied = update_copy(&Path::new(PACKAGE).join(".."), &edited_sources());
        copied.map_err(|error| format!("cannot copy the sources: {error}"))?;
        let (mut packages, mut integration, mut simulation) = (BTreeSet::new(), false, false);
        for caught_by in needed {
            match caught_by {
                CaughtBy::Unit(name, _) => _ = packages.insert(format!("--package=minikv-{name}")),
                CaughtBy::Integration(_) => integration = true,
                CaughtBy::Simulation(_) => simulation = true,
            }
        }
        let (mut tests, mut programs) = (BTreeMap::new(), BTreeMap::new());
        // One command, because each set of packages compiles the dependencies with its own features.
        let mut targets: Vec<&str> = packages.iter().map(String::as_str).collect();
        if !packages.is_empty() {
            targets.push("--lib");
        }
        if integration {
            targets.extend(["--package=minikv-tests", "--test", INTEGRATION]);
        }
        if !targets.is_empty() {
            tests = cargo(&[&["test", "--no-run"], &targets[..]].concat(), true)?;
        }
        if simulation {
            let mut command = vec!["build", "-p", "minikv-tests", "--bin", "simulate"];
            command.extend(["--profile", &arguments.profile]);
            programs = cargo(&command, false)?;
        }
        Ok(Runner {
            arguments,
            tests,
            programs,
        })
    }

    /// Prints one line. Returns whether the bug was caught.
    fn print_check(&self, bug: &PlantedBug) -> bool {
        let began = Instant::now();
        let by_test = |binary: &str, package: &str, test| {
            let run = |bug| self.test(binary, package, test, bug);
            verdict(run(None)?, run(Some(bug.name))?).map(|()| String::new())
        };
        let checked = match bug.caught_by {
            CaughtBy::Unit(name, test) => {
                by_test(&format!("minikv_{name}"), &planted::crate_dir(name), test)
            }
            CaughtBy::Integration(test) => by_test(INTEGRATION, ".", test),
            CaughtBy::Simulation(flags) => {
                match self.first_failing_seed(bug, &format!("--mix fixed {flags}")) {
                    Ok(Some(seed)) => Ok(format!(", seed {seed}")),
                    Ok(None) => Err(format!("{} seeds pass", self.arguments.seeds)),
                    Err(error) => Err(error),
                }
            }
        };
        let (name, by, took) = (bug.name, &bug.caught_by, began.elapsed().as_secs_f64());
        match &checked {
            Ok(detail) => println!("caught {name}: {by}{detail} ({took:.1} s)"),
            Err(why) => println!("NOT CAUGHT {name}: {by}: {why}"),
        }
        checked.is_ok()
    }

    /// Prints one row of the table. Returns whether both figures are valid.
    fn print_detection(&self, bug: &PlantedBug) -> bool {
        let found = ["--mix fixed", "--mix swarm"].map(|mix| self.first_failing_seed(bug, mix));
        let [fixed, swarm] = found.each_ref().map(|found| match found {
            Ok(Some(seed)) => seed.to_string(),
            Ok(None) => format!("> {}", self.arguments.seeds),
            Err(error) => format!("error: {error}"),
        });
        println!("| {} | {fixed} | {swarm} |", bug.name);
        found.iter().all(Result::is_ok)
    }

    /// The first seed that fails with the bug. It is an error if that seed also fails without it.
    fn first_failing_seed(&self, bug: &PlantedBug, flags: &str) -> Result<Option<u64>, String> {
        for seed in 1..=self.arguments.seeds {
            let with_bug = self.seed(seed, flags, Some(bug.name))?;
            if with_bug != Run::Passed {
                let caught = verdict(self.seed(seed, flags, None)?, with_bug);
                caught.map_err(|why| format!("seed {seed}: {why}"))?;
                return Ok(Some(seed));
            }
        }
        Ok(None)
    }

    fn seed(&self, seed: u64, flags: &str, bug: Option<&str>) -> Result<Run, String> {
        let program = self.programs.get("simulate");
        let mut command = self.command(program.ok_or("cargo did not build simulate")?, bug);
        command.args(["--one", "--from", &seed.to_string()]);
        output(command.args(flags.split_whitespace()), Run::of_seed)
    }

    fn test(
        &self,
        binary: &str,
        package: &str,
        test: &str,
        bug: Option<&str>,
    ) -> Result<Run, String> {
        let program = self.tests.get(binary);
        let program = program.ok_or_else(|| format!("cargo did not build {binary}"))?;
        let mut command = self.command(program, bug);
        command
            .args(["--exact", test, "--include-ignored"])
            .current_dir(Path::new(PACKAGE).join(package))
            // A deliberate failure must not leave files in the source tree.
            .env("INSTA_UPDATE", "no")
            .env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
        output(&mut command, Run::of_test)
    }

    fn command(&self, program: &Path, bug: Option<&str>) -> Command {
        let mut command = Command::new("timeout");
        command.arg("--foreground");
        command.arg(self.arguments.timeout.to_string()).arg(program);
        match bug {
            Some(bug) => command.env(VARIABLE, bug),
            None => command.env_remove(VARIABLE),
        };
        command
    }
}

fn output(command: &mut Command, judge: fn(Option<i32>, &str) -> Run) -> Result<Run, String> {
    let ran = command.output();
    let ran = ran.map_err(|error| format!("cannot run {command:?}: {error}"))?;
    let text = [ran.stdout, ran.stderr].concat();
    Ok(judge(ran.status.code(), &String::from_utf8_lossy(&text)))
}
