//! Fits the server into its machine: sets the memory budget, and caps connections by memory and by
//! file descriptors.
//!
//! Always true: a setting that the operator gave is used even if the memory budget is too small for
//! it, but connections never get the descriptors that are reserved for storage and peers.
//!
//! Elsewhere: finding the cgroup's limit (`env::memory`), the memory of requests (`memory_pool`).

use minikv_base::env::{host, memory};
use minikv_config::{ServerSettings, SettingOrigin};
use minikv_listener::connection_slots;

use crate::descriptors;

const MEMORY_PER_CONNECTION: u64 = 128 << 10;
const MIN_REQUEST_SLOTS: u64 = 96;
const REQUEST_SLOTS_PER_CORE: u64 = 64;
const MEMORY_PER_REQUEST_SLOT: u64 = 4 << 20;
const MIN_MIB_FOR_ONE_DIRECTORY: u64 = 128;
const MIN_MIB: u64 = 256;

/// Call it before the runtime is built, because the budget also limits its threads.
pub fn set_memory_budget(settings: &ServerSettings) {
    memory::set_budget(budget_mib(settings) << 20);
}

/// A temporary server keeps its data in the other half.
fn budget_mib(settings: &ServerSettings) -> u64 {
    if settings.config.temporary {
        total_mib(settings) / 2
    } else {
        total_mib(settings)
    }
}

fn total_mib(settings: &ServerSettings) -> u64 {
    match settings.config.limits.memory_mib {
        0 => memory::available() >> 20,
        mib => mib.into(),
    }
}

/// Sets the limits of the process, and logs them. Returns the limit on descriptors.
pub(crate) fn apply_limits(settings: &ServerSettings) -> u64 {
    set_memory_budget(settings);
    let descriptors = descriptors::raise_limit();
    descriptors::reserve(descriptors);
    let mut connections = connections_within(descriptors, settings.drives.paths.len() as u64);
    if settings.origin("limits.connections") == SettingOrigin::Default {
        connections = connections.min(memory::budget() / MEMORY_PER_CONNECTION);
    }
    connection_slots::limit_all_ports(connections as usize);
    let per_port = connections.min(settings.config.limits.connections.into());
    let (memory_mib, requests) = (budget_mib(settings), request_slots(settings));
    tracing::info!(
        memory_mib,
        connections = per_port,
        requests,
        "memory budget and limits"
    );
    descriptors
}

pub(crate) fn warn_about_memory(settings: &ServerSettings, is_in_cluster: bool) {
    let (memory_mib, available_mib) = (budget_mib(settings), memory::available() >> 20);
    let needed_mib = if is_in_cluster || !settings.drives.paths.is_empty() {
        MIN_MIB
    } else {
        MIN_MIB_FOR_ONE_DIRECTORY
    };
    if memory_mib < needed_mib {
        tracing::warn!(
            memory_mib,
            needed_mib,
            "the memory budget is too small, so the server may exceed it under load; give it more memory"
        );
    }
    if total_mib(settings) > available_mib {
        tracing::warn!(
            memory_mib = total_mib(settings),
            available_mib,
            "limits.memory-mib exceeds the available memory, so the kernel may kill the server; lower or remove it"
        );
    }
}

/// The connections of all ports. Drives need more descriptors, because a mirror opens each file on
/// up to three of them.
fn connections_within(descriptors: u64, drives: u64) -> u64 {
    let descriptors = descriptors.min(1 << 20);
    let reserved = if drives == 0 {
        (descriptors / 2).min(4096)
    } else {
        (descriptors / 4 * 3).min(8192 + 128 * drives)
    };
    descriptors - reserved
}

/// A setting's value if it was given. A default shrinks with the memory budget.
pub(crate) fn fitted(loaded: &ServerSettings, key: &str, value: usize, min: usize) -> usize {
    match loaded.origin(key) {
        SettingOrigin::Default => memory::scaled(value).max(min).min(value),
        _ => value,
    }
}

/// The default grows with the cores, as far as the memory budget allows.
pub(crate) fn request_slots(loaded: &ServerSettings) -> u32 {
    let slots = loaded.config.limits.requests_in_flight;
    if loaded.origin("limits.requests-in-flight") != SettingOrigin::Default {
        return slots;
    }
    let wanted = u64::from(slots).max(REQUEST_SLOTS_PER_CORE * host::cores() as u64);
    let affordable = memory::budget().div_ceil(MEMORY_PER_REQUEST_SLOT);
    wanted.min(affordable.max(MIN_REQUEST_SLOTS)) as u32
}

#[cfg(test)]
mod tests {
    use minikv_base::env::sim::{self, Machine};
    use minikv_config::sources::ConfigArguments;
    use minikv_config::{Environment, load};

    use super::*;

    fn slots(memory_mib: u64, cores: usize, variables: &[(&str, &str)]) -> u32 {
        let settings = load(&ConfigArguments::default(), &Environment::of(variables)).unwrap();
        sim::run(1, async {
            sim::set_machine(Machine { memory_mib, cores });
            request_slots(&settings)
        })
    }

    #[test]
    fn default_request_slots_follow_memory_and_cores() {
        for (memory_mib, cores, expected) in [
            (128, 64, 96),
            (1 << 10, 64, 256),
            (4 << 10, 64, 1024),
            (64 << 10, 2, 512),
            (64 << 10, 24, 1536),
        ] {
            assert_eq!(slots(memory_mib, cores, &[]), expected, "{memory_mib} MiB");
        }
        let given = [("MINIKV_LIMITS_REQUESTS_IN_FLIGHT", "512")];
        assert_eq!([128, 64 << 10].map(|mib| slots(mib, 24, &given)), [512; 2]);
    }

    #[test]
    fn storage_keeps_its_descriptors_under_any_limit() {
        let connections =
            |drives| [1024, 65_536, u64::MAX].map(|limit| connections_within(limit, drives));
        assert_eq!(connections(0), [512, 61_440, 1_044_480]);
        assert_eq!(connections(6), [256, 56_576, 1_039_616]);
    }
}
