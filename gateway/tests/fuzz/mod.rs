//! Runs the fuzz targets without a fuzzer: on every file in `fuzz/corpus`, and then on seeded
//! mutations of them.
//!
//! By default this runs for a few seconds, on stable Rust. A large `MINIKV_FUZZ_INPUTS` makes it
//! a fuzzer without coverage guidance. `MINIKV_FUZZ_SEED` varies the run, and `MINIKV_FUZZ_TARGET`
//! selects one target. An input that makes a target panic is written to `MINIKV_FUZZ_FINDINGS` or
//! the temporary directory, and its path is printed. Add it to the corpus to make it a test.
//! `fuzz/run.sh TARGET` runs the same functions with coverage guidance.

#[path = "../../../fuzz/targets.rs"]
mod targets;

use std::path::{Path, PathBuf};

use targets::Target;

fn corpora() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus")
}

fn corpus(name: &str) -> Vec<(PathBuf, Vec<u8>)> {
    let dir = corpora().join(name);
    let files = std::fs::read_dir(&dir).unwrap_or_else(|_| panic!("no corpus {}", dir.display()));
    let mut files: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    files.sort();
    files
        .into_iter()
        .map(|file| (file.clone(), std::fs::read(file).unwrap()))
        .collect()
}

/// xorshift: the same seed, the same inputs.
struct Dice(u64);

impl Dice {
    fn roll(&mut self, sides: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0 % sides.max(1) as u64) as usize
    }
}

/// Values that often break parsers.
const WORDS: [&[u8]; 24] = [
    b"\r\n",
    b"\n",
    b"\0",
    b"%",
    b"%00",
    b"%2F",
    b"+",
    b"=",
    b"&",
    b";",
    b",",
    b":",
    b"/",
    b"\"",
    b"*",
    b"-",
    b"<",
    b">",
    b"<![CDATA[",
    b"]]>",
    b"bytes=",
    b"18446744073709551615",
    b"-1",
    b"\xc3\xa4",
];

fn mutate(dice: &mut Dice, files: &[(PathBuf, Vec<u8>)]) -> Vec<u8> {
    let mut data = files[dice.roll(files.len())].1.clone();
    for _ in 0..=dice.roll(6) {
        let (at, len) = (dice.roll(data.len() + 1), data.len());
        match dice.roll(8) {
            0 if at < len => data[at] ^= 1 << dice.roll(8),
            1 if at < len => data[at] = dice.roll(256) as u8,
            2 if at < len => drop(data.remove(at)),
            3 => data.insert(at, dice.roll(256) as u8),
            4 => drop(data.splice(at..at, WORDS[dice.roll(WORDS.len())].iter().copied())),
            5 => data.truncate(at),
            6 => {
                let end = (at + 1 + dice.roll(16)).min(len);
                let copy = data[at.min(end)..end].to_vec();
                let to = dice.roll(data.len() + 1);
                drop(data.splice(to..to, copy));
            }
            _ => {
                let other = &files[dice.roll(files.len())].1;
                let from = dice.roll(other.len() + 1);
                data.truncate(at);
                data.extend_from_slice(&other[from..]);
            }
        }
        data.truncate(64 << 10);
    }
    data
}

fn setting(name: &str, otherwise: u64) -> u64 {
    std::env::var(name)
        .ok()
        .map_or(otherwise, |text| text.parse().unwrap())
}

/// Runs a target. If it panics, the input is kept.
fn try_input((name, target): Target, data: &[u8]) {
    if std::panic::catch_unwind(|| target(data)).is_err() {
        let dir = std::env::var("MINIKV_FUZZ_FINDINGS")
            .map_or_else(|_| std::env::temp_dir(), PathBuf::from);
        let file = dir.join(format!("{name}-{:x}", crc(data)));
        std::fs::write(&file, data).unwrap();
        panic!(
            "{name} panicked on {}: {:?}",
            file.display(),
            String::from_utf8_lossy(data)
        );
    }
}

fn crc(data: &[u8]) -> u64 {
    data.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

/// `fuzz/run.sh` takes the names of the targets from these directories.
#[test]
fn each_corpus_belongs_to_one_target() {
    for dir in std::fs::read_dir(corpora()).unwrap() {
        let name = dir.unwrap().file_name();
        let owners = targets::all().into_iter().filter(|target| name == target.0);
        assert_eq!(owners.count(), 1, "{name:?}");
    }
}

/// Replays the corpus, which contains every earlier finding.
#[test]
fn no_corpus_file_causes_a_panic() {
    for target in targets::all() {
        let files = corpus(target.0);
        assert!(!files.is_empty(), "{} has no corpus", target.0);
        for (file, data) in files {
            println!("{}", file.display());
            try_input(target, &data);
        }
        for empty in [&[][..], &[0], &[0xff; 9]] {
            try_input(target, empty);
        }
    }
}

/// Mutated inputs are rejected without a panic, and the asserted properties hold.
#[test]
fn no_corpus_mutation_causes_a_panic() {
    // A count and not a duration, so that every machine tests the same inputs.
    let inputs = setting("MINIKV_FUZZ_INPUTS", 500);
    let seed = setting("MINIKV_FUZZ_SEED", 1);
    let only = std::env::var("MINIKV_FUZZ_TARGET").ok();
    for target in targets::all() {
        if only.as_deref().is_some_and(|only| only != target.0) {
            continue;
        }
        let files = corpus(target.0);
        let mut dice = Dice(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
        for _ in 0..inputs {
            try_input(target, &mutate(&mut dice, &files));
        }
        println!("{}: {inputs} inputs, seed {seed}", target.0);
    }
}
