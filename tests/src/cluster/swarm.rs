//! Swarm testing: each seed draws its own faults, their weights, its clients, the number and size of its nodes, and its internal limits.
//!
//! If every seed has every fault, each fault is rare and they mask each other: a node that crashes
//! constantly never reaches a long log or a slow repair.
//!
//! Always true:
//! * a seed draws only from the faults and clients of the plan that it was given;
//! * each choice has its own generator, so adding a fault or a limit does not change the other choices of a seed.
//!
//! Elsewhere: forced checkpoints and compactions (`maintenance`), the states that a long run must reach (`rare_states`).

use std::time::Duration;

use minikv_node::Limits;
use minikv_sim::Machine;

use super::SimulationPlan;
use super::client_kinds::{self, ClientKind, ClientKinds};
use super::faults::{self, Fault, Faults};
use crate::rng::Rng;

const KIB: u64 = 1 << 10;

fn pick<T: Copy>(seed: u64, name: &str, values: &[T]) -> T {
    let mut rng = Rng::named(seed, &format!("swarm: {name}"));
    values[rng.below(values.len() as u64) as usize]
}

/// The number of nodes of a seed. Most have three: larger clusters are slower to simulate.
pub fn nodes(seed: u64) -> u64 {
    pick(seed, "nodes", &[3, 3, 3, 3, 3, 3, 5, 5, 5, 7])
}

/// The plan of one seed. It has as many nodes as `full`.
pub fn draw(seed: u64, full: &SimulationPlan) -> SimulationPlan {
    SimulationPlan {
        machine: Machine::from_seed(seed),
        faults: draw_faults(seed, &full.faults),
        clients: draw_clients(seed, &full.clients),
        limits: Limits {
            balance_leaders_every: pick(seed, "balance_leaders", &[None, None, Some(1_000)])
                .filter(|_| !full.faults.is_empty())
                .map(Duration::from_millis),
            rebuild_nodes_after: Duration::from_secs(pick(
                seed,
                "rebuild_nodes_after",
                &[4, 1_800],
            )),
            ..draw_limits(seed, &full.limits)
        },
        maintenance_every: pick(
            seed,
            "maintenance",
            &[None, Some(300), Some(1_000), Some(3_000)],
        )
        .map(Duration::from_millis),
        has_standby: super::standby::is_drawn(seed),
        ..full.clone()
    }
}

fn draw_faults(seed: u64, allowed: &Faults) -> Faults {
    let percent = pick(seed, "share of faults", &[10, 25, 50, 75]);
    let roll = |name: &str| Rng::named(seed, &format!("swarm: has {name}")).below(100);
    let candidates = || faults::ALL.iter().filter(|(_, fault)| allowed.has(*fault));
    // The operator decides on its own whether it is active in a seed.
    let of_storm = candidates().filter(|(_, fault)| *fault != Fault::Membership);
    // So that no seed is left without a fault.
    let lowest = of_storm.map(|(name, _)| roll(name)).min();
    let drawn = candidates().filter(|(name, fault)| {
        *fault == Fault::Membership || roll(name) < percent || Some(roll(name)) == lowest
    });
    let weight = |name: &str| pick(seed, &format!("weight of {name}"), &[1, 1, 2, 4, 16]);
    Faults(drawn.map(|(name, fault)| (*fault, weight(name))).collect())
}

fn draw_clients(seed: u64, allowed: &ClientKinds) -> ClientKinds {
    // Triggered faults and watchers depend on the object clients. A plan without them was chosen
    // for its other clients.
    if !allowed.has(ClientKind::Objects) {
        return allowed.clone();
    }
    let drawn = client_kinds::ALL.iter().filter(|(name, kind)| {
        let is_drawn = pick(seed, &format!("clients {name}"), &[true, true, false]);
        allowed.has(*kind) && (is_drawn || *kind == ClientKind::Objects)
    });
    ClientKinds(drawn.map(|(_, kind)| *kind).collect())
}

/// The timeouts that clients and the audit rely on stay as they are.
fn draw_limits(seed: u64, fixed: &Limits) -> Limits {
    let kib = |name, values: &[u64]| KIB * pick(seed, name, values);
    let millis = |name, values: &[u64]| Duration::from_millis(pick(seed, name, values));
    Limits {
        checkpoint_entries: pick(seed, "checkpoint_entries", &[4, 12, 50, 200]),
        keep_log_bytes: kib("keep_log_bytes", &[1, 4, 16, 64]),
        overlay_bytes: kib("overlay_bytes", &[64, 1024]) as usize,
        block_cache_bytes: kib("block_cache_bytes", &[16, 256]) as usize,
        segment_bytes: Some(kib("segment_bytes", &[256, 256, 512, 1024]) as u32),
        inline_bytes: kib("inline_bytes", &[2, 8]) as usize,
        chunk_bytes: kib("chunk_bytes", &[8, 16, 64]) as u32,
        sweep_every: millis("sweep_every", &[1_000, 5_000]),
        compact_every: millis("compact_every", &[500, 2_000, 10_000]),
        empty_batch_delay: millis("empty_batch_delay", &[10, 100]),
        ..fixed.clone()
    }
}

/// Describes a seed's plan for its trace.
pub fn describe(plan: &SimulationPlan) -> String {
    format!(
        "{} nodes; {:?}; faults {}; {:?}; forced maintenance every {:?}; {:?}",
        plan.nodes, plan.machine, plan.faults, plan.clients, plan.maintenance_every, plan.limits
    )
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_fault_is_drawn_by_some_seeds_and_left_out_by_others() {
        let plans: Vec<SimulationPlan> = (1..=100)
            .map(|seed| draw(seed, &SimulationPlan::default()))
            .collect();
        for (name, fault) in faults::ALL {
            let with = plans.iter().filter(|plan| plan.faults.has(fault)).count();
            let is_optional = fault != Fault::Membership;
            assert!(with > 10 && (with < 90) == is_optional, "{name}: {with}");
        }
        let sizes: BTreeSet<u64> = (1..=100).map(nodes).collect();
        assert_eq!(sizes, [3, 5, 7].into());
    }

    #[test]
    fn seed_draws_at_least_one_allowed_fault_and_no_other() {
        let allowed: Faults = "kill,eio".parse().unwrap();
        for seed in 1..=100 {
            let drawn = draw_faults(seed, &allowed);
            assert!(!drawn.is_empty());
            assert!(drawn.0.keys().all(|fault| allowed.has(*fault)));
            assert!(draw_faults(seed, &Faults::none()).is_empty());
        }
    }
}
