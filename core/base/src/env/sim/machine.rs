//! The size of the simulated machines, which `memory::budget` and `host::cores` report.

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Machine {
    pub memory_mib: u64,
    pub cores: usize,
}

impl Default for Machine {
    fn default() -> Machine {
        Machine {
            memory_mib: 16 << 10,
            cores: 2,
        }
    }
}

impl Machine {
    /// A size between the smallest supported container and a large server.
    pub fn from_seed(seed: u64) -> Machine {
        const MEMORY_MIB: [u64; 6] = [128, 128, 256, 1 << 10, 16 << 10, 512 << 10];
        const CORES: [usize; 4] = [1, 2, 8, 64];
        let mut rng = SmallRng::seed_from_u64(seed ^ u64::from_be_bytes(*b"machines"));
        Machine {
            memory_mib: MEMORY_MIB[rng.next_u32() as usize % MEMORY_MIB.len()],
            cores: CORES[rng.next_u32() as usize % CORES.len()],
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::env::{host, memory, sim};

    #[test]
    fn seeds_run_on_the_smallest_and_the_largest_machines() {
        let sizes = BTreeSet::from_iter((0..200).map(|seed| {
            sim::run(seed, async {
                sim::set_machine(Machine::from_seed(seed));
                (memory::budget() >> 20, host::cores())
            })
        }));
        assert_eq!(sizes.first(), Some(&(128, 1)));
        assert_eq!(sizes.last(), Some(&(512 << 10, 64)));
        assert!(!sizes.contains(&(128, 64)), "memory limits the cores");
    }
}
