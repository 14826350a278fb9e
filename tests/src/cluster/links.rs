//! Draws the rates, round trips and stalls of the links between simulated nodes.

use std::time::Duration;

use minikv_sim::{LinkConditions, SimNet};

use crate::rng::Rng;

/// Most are slow, because that is where timeouts go wrong.
const MBIT_PER_SECOND: [u64; 8] = [5, 5, 5, 10, 20, 100, 1_000, 10_000];
const ROUND_TRIPS_MS: [u64; 6] = [0, 2, 20, 40, 150, 300];
const STALLS_PER_MILLION: [u32; 4] = [0, 0, 2_000, 20_000];

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.below(values.len() as u64) as usize]
}

/// Gives each link its own round trip, and each of its directions a rate. Returns a description.
pub fn slow_down(net: &SimNet, nodes: u64, rng: &mut Rng) -> String {
    let mut drawn = Vec::new();
    for (one, other) in (1..=nodes).flat_map(|one| (one + 1..=nodes).map(move |other| (one, other)))
    {
        let (round_trip, stalls) = (pick(rng, &ROUND_TRIPS_MS), pick(rng, &STALLS_PER_MILLION));
        let [there, back] = [(one, other), (other, one)].map(|(from, to)| {
            let (mbit_per_second, delay) = (
                pick(rng, &MBIT_PER_SECOND),
                Duration::from_millis(round_trip) / 2,
            );
            net.set_link(
                from,
                to,
                LinkConditions {
                    mbit_per_second,
                    delay,
                    stalls,
                },
            );
            mbit_per_second
        });
        drawn.push(format!(
            "{one}-{other}: {there}/{back} Mbit/s, {round_trip} ms, {stalls} stalls per million"
        ));
    }
    drawn.join("; ")
}
