//! Random choices of a test. The same seed makes the same choices in every run.
//!
//! Always true: each consumer has its own named generator (`Rng::named`), so a new fault or client
//! does not change what the others do with the same seed.

/// splitmix64.
#[derive(Clone, Debug)]
pub struct Rng(u64);

impl Rng {
    pub fn new(seed: u64) -> Rng {
        Rng(seed ^ 0x6d69_6e69_6b76)
    }

    /// The generator for this name. The name is part of a seed's meaning, so do not change it.
    pub fn named(seed: u64, name: &str) -> Rng {
        let named = name.bytes().fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
        // Mixed, so that similar seeds and names share nothing.
        let mixed = Rng::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ named).next_u64();
        Rng(mixed)
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.next_u64() % end.max(1)
    }

    /// True with this probability.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Derives an independent generator.
    pub fn fork(&mut self) -> Rng {
        Rng(self.next_u64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A new fault or client must not change what the others do.
    #[test]
    fn each_name_has_its_own_sequence() {
        let first: Vec<u64> = (0..100)
            .map(|n| Rng::named(7, &format!("client {n}")).next_u64())
            .collect();
        let mut sorted = first.clone();
        sorted.sort_unstable();
        sorted.dedup();
        assert_eq!(sorted.len(), 100);
        assert_eq!(Rng::named(7, "client 3").next_u64(), first[3]);
        assert_ne!(Rng::named(8, "client 3").next_u64(), first[3]);
    }
}
