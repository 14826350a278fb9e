//! Randomness: ids, nonces, jitter.
//!
//! It comes from the operating system, and in a simulation from the seed: the same seed gives the same ids in the
//! same order.

use std::convert::Infallible;

use rand::rngs::{SmallRng, ThreadRng};
use rand::{SeedableRng, TryRng};

use super::sim;

/// Fills `buf` with random bytes suitable for keys and nonces.
///
/// # Panics
/// If the operating system provides no randomness, because keys would then be guessable.
pub fn fill(buf: &mut [u8]) {
    if sim::active() {
        return sim::random(|rng| rand::Rng::fill_bytes(rng, buf));
    }
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that gets randomness from the operating system"
    )]
    let filled = getrandom::fill(buf);
    if let Err(error) = filled {
        panic!("could not get random bytes from the operating system: {error}");
    }
}

/// A random number of 64 bits.
pub fn u64() -> u64 {
    let mut bytes = [0; 8];
    fill(&mut bytes);
    u64::from_le_bytes(bytes)
}

/// A number in `0..bound`, close enough to uniform for jitter and choices; 0 if `bound` is 0.
pub fn below(bound: u64) -> u64 {
    let wide = u128::from(u64()) * u128::from(bound);
    (wide >> 64) as u64
}

/// A fast generator for one thread: not for keys.
#[derive(Debug)]
pub struct Generator(Kind);

#[derive(Debug)]
enum Kind {
    Thread(ThreadRng),
    Seeded(SmallRng),
}

/// Returns this thread's generator. In a simulation, returns a new generator seeded from the
/// simulation's randomness.
pub fn generator() -> Generator {
    if sim::active() {
        return Generator(Kind::Seeded(SmallRng::seed_from_u64(u64())));
    }
    #[allow(
        clippy::disallowed_methods,
        reason = "the one place that uses the thread's generator"
    )]
    Generator(Kind::Thread(rand::rng()))
}

impl TryRng for Generator {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        match &mut self.0 {
            Kind::Thread(rng) => rng.try_next_u32(),
            Kind::Seeded(rng) => rng.try_next_u32(),
        }
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        match &mut self.0 {
            Kind::Thread(rng) => rng.try_next_u64(),
            Kind::Seeded(rng) => rng.try_next_u64(),
        }
    }

    fn try_fill_bytes(&mut self, buf: &mut [u8]) -> Result<(), Infallible> {
        match &mut self.0 {
            Kind::Thread(rng) => rng.try_fill_bytes(buf),
            Kind::Seeded(rng) => rng.try_fill_bytes(buf),
        }
    }
}
