//! The memory budget of this process, from which caches, queues and buffers take their sizes.
//!
//! It is the lowest of the RAM and the limits of the process's cgroups, unless a setting overrides it.
//!
//! Elsewhere: how it is divided (docs/internals/decisions/overload.md).
#![allow(clippy::disallowed_methods, reason = "it inspects the real machine")]

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{LazyLock, OnceLock};

use super::sim;

/// The memory of a machine that does not report its own.
const USUAL: u64 = 16 << 30;
/// With this budget or more, `scaled` changes nothing.
const AMPLE: u64 = 2 << 30;
const SMALL_BELOW: u64 = 1 << 30;
/// Nothing shrinks further with a lower budget.
const MIN: u64 = 64 << 20;

static BUDGET: LazyLock<AtomicU64> = LazyLock::new(|| AtomicU64::new(available()));
static TIGHTEN_ALLOCATOR: OnceLock<fn()> = OnceLock::new();

/// In bytes.
pub fn budget() -> u64 {
    if sim::active() {
        sim::machine().memory_mib << 20
    } else {
        BUDGET.load(Ordering::Relaxed).max(MIN)
    }
}

/// Call it before anything takes its size from the budget.
pub fn set_budget(bytes: u64) {
    BUDGET.store(bytes, Ordering::Relaxed);
    if let Some(tighten) = TIGHTEN_ALLOCATOR.get().filter(|_| is_small()) {
        tighten();
    }
}

/// Registers the function that makes the binary's allocator retain less, for a small budget.
pub fn on_small_budget(tighten_allocator: fn()) {
    TIGHTEN_ALLOCATOR.get_or_init(|| tighten_allocator);
}

/// Whether the allocator's spare pages and the kernel's socket buffers must be limited, too.
pub fn is_small() -> bool {
    budget() < SMALL_BELOW
}

/// `usual` with a budget of at least 2 GiB, and proportionally less below that. Rounds up.
pub fn scaled(usual: usize) -> usize {
    scaled_to(budget(), usual)
}

fn scaled_to(budget: u64, usual: usize) -> usize {
    (usual as u128 * u128::from(budget.min(AMPLE))).div_ceil(AMPLE.into()) as usize
}

/// The bytes that the machine and the cgroups allow.
pub fn available() -> u64 {
    lowest_limit(|path| std::fs::read_to_string(path).unwrap_or_default())
}

/// `read` returns an empty text for a missing file.
fn lowest_limit(read: impl Fn(&Path) -> String) -> u64 {
    let installed = read("/proc/meminfo".as_ref()).lines().find_map(|line| {
        let kib = line.strip_prefix("MemTotal:")?.strip_suffix("kB")?;
        kib.trim().parse::<u64>().ok()?.checked_mul(1024)
    });
    limit_files(&read("/proc/self/cgroup".as_ref()))
        .iter()
        .filter_map(|file| read(file).trim().parse().ok())
        .fold(installed.unwrap_or(USUAL), u64::min)
}

/// The limit of any ancestor applies too. A container may see its own cgroup as the root.
fn limit_files(cgroups: &str) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for (controller, name) in [
        ("", "memory.max"),
        ("", "memory.high"),
        ("memory", "memory.limit_in_bytes"),
    ] {
        let own = cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers
                .split(',')
                .any(|one| one == controller)
                .then_some(path)
        });
        let root = Path::new("/sys/fs/cgroup").join(controller);
        let ancestors = Path::new(own.unwrap_or_default()).ancestors();
        files.extend(ancestors.map(|cgroup| root.join(cgroup).join(name)));
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(file: &str, text: &str) -> u64 {
        lowest_limit(|path| {
            String::from(match path.to_str() {
                Some("/proc/meminfo") => "MemTotal:        4194304 kB\nMemFree:  1 kB\n",
                Some("/proc/self/cgroup") => {
                    "4:memory:/pods/one\n1:cpu:/other\n0::/apps.slice/minikv.service\n"
                }
                _ if path == Path::new("/sys/fs/cgroup").join(file) => text,
                _ => "",
            })
        })
    }

    #[test]
    fn limit_of_any_enclosing_cgroup_applies() {
        for file in [
            "memory.max",
            "apps.slice/memory.max",
            "apps.slice/minikv.service/memory.high",
            "memory/memory.limit_in_bytes",
            "memory/pods/one/memory.limit_in_bytes",
        ] {
            let limits = ["536870912\n", "max\n", "9223372036854771712\n"];
            assert_eq!(
                limits.map(|text| limit_with(file, text)),
                [512 << 20, 4 << 30, 4 << 30],
                "{file}"
            );
        }
        assert_eq!(
            limit_with("memory/other/memory.limit_in_bytes", "1"),
            4 << 30
        );
        assert_eq!(lowest_limit(|_| String::new()), USUAL);
    }

    #[test]
    fn sizes_shrink_only_below_2_gib_and_never_to_zero() {
        assert_eq!(
            [64, 256, 2048, 1 << 20].map(|mib| scaled_to(mib << 20, 16)),
            [1, 2, 16, 16]
        );
    }
}
