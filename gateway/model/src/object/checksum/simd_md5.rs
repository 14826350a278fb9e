//! Computes the MD5 of several bodies at once, one per SIMD lane. Hashing sixteen bodies this way
//! takes less time than hashing two sequentially. No I/O.
//!
//! Elsewhere: which bodies are hashed together (`store::md5`); measurements
//! (`docs/internals/decisions/hashing.md`).

use std::sync::LazyLock;

use bytes::{Buf, Bytes};
use md5_many::{Md5Many, Md5State};

const BLOCK: usize = 64;

static ENGINE: LazyLock<Md5Many> = LazyLock::new(Md5Many::new);

/// The next bytes of a body, and their owner.
pub struct Lane<T> {
    pub state: Md5State,
    pub bytes: Bytes,
    pub owner: T,
}

/// Calls `done` for each lane as soon as its bytes are hashed.
pub fn hash_together<T>(mut lanes: Vec<Lane<T>>, mut done: impl FnMut(T, Md5State)) {
    while !lanes.is_empty() {
        let is_alone = lanes.len() == 1;
        let shortest = lanes.iter().map(|lane| lane.bytes.len()).min();
        let len = shortest.unwrap_or(0) / BLOCK * BLOCK;
        if len > 0 && !is_alone {
            advance(&mut lanes, len);
        }
        for mut lane in lanes.extract_if(.., |lane| is_alone || lane.bytes.len() < BLOCK) {
            lane.state.update(&lane.bytes);
            done(lane.owner, lane.state);
        }
    }
}

fn advance<T>(lanes: &mut [Lane<T>], len: usize) {
    // Fill unused SIMD lanes with duplicates: the library is up to ten times slower if a vector is
    // not full.
    let width = match lanes.len() {
        count @ ..=8 => count.next_multiple_of(ENGINE.lanes().min(8)),
        count => count.next_multiple_of(ENGINE.lanes()),
    };
    let filled = lanes.iter().cycle().take(width);
    let (mut states, inputs): (Vec<_>, Vec<_>) =
        filled.map(|lane| (lane.state, &lane.bytes[..len])).unzip();
    ENGINE.update_many(&mut states, &inputs);
    for (lane, state) in lanes.iter_mut().zip(states) {
        lane.state = state;
        lane.bytes.advance(len);
    }
}

#[cfg(test)]
mod tests {
    use md5::{Digest, Md5};
    use minikv_tests::rng::Rng;

    use super::*;

    /// Compares with RustCrypto's MD5 for varying numbers of bodies, lengths, alignments and
    /// preceding bytes. Set `MINIKV_MD5_CASES` to run more cases.
    #[test]
    fn etag_does_not_depend_on_concurrent_uploads() {
        let cases = std::env::var("MINIKV_MD5_CASES").ok();
        let cases: u64 = cases.and_then(|cases| cases.parse().ok()).unwrap_or(3000);
        let mut rng = Rng::new(20);
        let noise: Bytes = (0..1 << 16).map(|_| rng.below(256) as u8).collect();
        for case in 0..cases {
            let step = [1, 64, 1024][case as usize % 3];
            let lanes = (0..=rng.below(16)).map(|_| {
                let start = rng.below(50_000) as usize;
                let mut length = || rng.below(3000) as usize / step * step;
                let middle = start + length();
                let end = middle + length();
                let mut state = Md5State::new();
                state.update(&noise[start..middle]);
                Lane {
                    state,
                    bytes: noise.slice(middle..end),
                    owner: Md5::digest(&noise[start..end]),
                }
            });
            let lanes: Vec<_> = lanes.collect();
            let mut left = lanes.len();
            hash_together(lanes, |expected, state| {
                assert_eq!(state.finalize(), expected[..], "case {case}");
                left -= 1;
            });
            assert_eq!(left, 0);
        }
    }
}
