//! Compares the codec with a scalar implementation of `docs/internals/formats/erasure-code.md`.

use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
#[cfg(target_arch = "x86_64")]
use rusty_erasure_accel::x86::{Level, kernels_at};

use super::*;

const SPECIFICATION: &str = include_str!("../../../../docs/internals/formats/erasure-code.md");

type Shards = Vec<Vec<u8>>;

/// The specification, without any code from the library or the codec.
mod reference {
    fn multiply(a: u8, b: u8) -> u8 {
        let (mut a, mut product) = (u16::from(a), 0);
        for bit in 0..8 {
            if (b >> bit) & 1 == 1 {
                product ^= a;
            }
            a <<= 1;
            if a > 0xff {
                a ^= 0x11d;
            }
        }
        product as u8
    }

    pub fn coefficient(i: u8, j: u8) -> u8 {
        let (dividend, divisor) = (multiply(16 ^ i, 16 ^ j), multiply(16, 16 ^ i ^ j));
        let mut quotients = 0..=255;
        quotients
            .find(|&q| multiply(q, divisor) == dividend)
            .unwrap()
    }

    pub fn parity(data: &[Vec<u8>], i: u8) -> Vec<u8> {
        let mut parity = vec![0; data[0].len()];
        for (shard, j) in data.iter().zip(0..) {
            let coefficient = coefficient(i, j);
            for (sum, &byte) in parity.iter_mut().zip(shard) {
                *sum ^= multiply(coefficient, byte);
            }
        }
        parity
    }
}

fn codec(data: usize, parity: usize) -> Codec {
    Codec::new(Scheme::new(data, parity).unwrap())
}

fn all_schemes() -> impl Iterator<Item = Scheme> {
    (1..=16).flat_map(|k| (0..=8).map(move |m| Scheme::new(k, m).unwrap()))
}

fn random_shards(rng: &mut SmallRng, count: usize, length: usize) -> Shards {
    let mut shards = vec![vec![0; length]; count];
    shards.iter_mut().for_each(|shard| rng.fill_bytes(shard));
    shards
}

fn encode(codec: &Codec, data: &[Vec<u8>]) -> Shards {
    // Not zeros, so that adding to the output instead of overwriting it fails.
    let mut parity = vec![vec![0xa5; data[0].len()]; codec.scheme.parity()];
    codec.encode(
        &Vec::from_iter(data.iter().map(Vec::as_slice)),
        &mut Vec::from_iter(parity.iter_mut().map(Vec::as_mut_slice)),
    );
    parity
}

fn random_stripe(rng: &mut SmallRng, codec: &Codec, length: usize) -> Shards {
    let mut stripe = random_shards(rng, codec.scheme.data(), length);
    stripe.extend(encode(codec, &stripe));
    stripe
}

fn assert_decodes(codec: &Codec, stripe: &[Vec<u8>], present: &[usize], wanted: &[usize]) {
    let mut outputs = vec![vec![0xa5; stripe[0].len()]; wanted.len()];
    codec.decoder(present, wanted).unwrap().decode(
        &Vec::from_iter(present.iter().map(|&slot| stripe[slot].as_slice())),
        &mut Vec::from_iter(outputs.iter_mut().map(Vec::as_mut_slice)),
    );
    for (output, &slot) in outputs.iter().zip(wanted) {
        let scheme = codec.scheme;
        assert!(*output == stripe[slot], "{scheme}: {slot} from {present:?}");
    }
}

/// The matrix that `encode` applies: the parity of the identity matrix.
fn coefficients(k: usize, m: usize) -> Shards {
    let unit = |row| (0..k).map(|column| u8::from(row == column)).collect();
    encode(&codec(k, m), &Vec::from_iter((0..k).map(unit)))
}

#[test]
fn coefficients_of_4_2_and_10_4_never_change() {
    assert_eq!(
        coefficients(4, 2),
        [[0x01, 0x01, 0x01, 0x01], [0x01, 0x82, 0x0a, 0x15]]
    );
    assert_eq!(
        coefficients(10, 4),
        [
            [0x01, 0x01, 0x01, 0x01, 0x01, 0x01, 0x01, 0x01, 0x01, 0x01],
            [0x01, 0x82, 0x0a, 0x15, 0x80, 0x37, 0x53, 0x58, 0x6e, 0x40],
            [0x01, 0x0a, 0x37, 0xda, 0x27, 0xf7, 0x49, 0x51, 0x54, 0x91],
            [0x01, 0x15, 0xda, 0xb4, 0xa5, 0x7e, 0xd0, 0x7f, 0xc1, 0x43]
        ]
    );
}

#[test]
fn specification_lists_the_whole_matrix() {
    let line = |row: &Vec<u8>| Vec::from_iter(row.iter().map(|c| format!("{c:02x}"))).join(" ");
    let table = Vec::from_iter(coefficients(16, 8).iter().map(line)).join("\n");
    assert!(SPECIFICATION.contains(&table), "{table}");
}

#[test]
fn worked_example_of_the_specification_is_correct() {
    let data = [b"mi", b"ni", b"kv", b"!\n"].map(|shard| shard.to_vec());
    let parity = encode(&codec(4, 2), &data);
    for (shard, slot) in data.iter().chain(&parity).zip(0..) {
        let row = format!("| {slot} | `{:02x} {:02x}` |", shard[0], shard[1]);
        assert!(SPECIFICATION.contains(&row), "{row}");
    }
}

#[test]
fn every_kernel_of_this_cpu_matches_the_reference_for_every_scheme() {
    let mut kernels = vec![Kernels::scalar()];
    kernels.extend(rusty_erasure_accel::kernels());
    #[cfg(target_arch = "x86_64")]
    kernels.extend(
        [Level::Ssse3, Level::Avx2]
            .into_iter()
            .filter_map(kernels_at),
    );
    let mut rng = SmallRng::seed_from_u64(1);
    for k in 1..=16 {
        // Lengths that reach each vector loop and the scalar tail.
        for length in [0, 1, 15, 16, 33, 64, 127, 257] {
            let data = random_shards(&mut rng, k, length);
            let expected = Vec::from_iter((0..8).map(|i| reference::parity(&data, i)));
            for m in 0..=8 {
                for &kernels in &kernels {
                    let codec = Codec::with_kernels(Scheme::new(k, m).unwrap(), kernels);
                    let (parity, name) = (encode(&codec, &data), kernels.name);
                    assert!(parity == expected[..m], "{name}: {k}+{m}, {length} bytes");
                }
            }
        }
    }
}

#[test]
fn large_shards_match_the_reference_and_decode() {
    let codec = codec(4, 2);
    let stripe = random_stripe(&mut SmallRng::seed_from_u64(2), &codec, (64 << 10) + 1);
    assert!(stripe[4] == reference::parity(&stripe[..4], 0));
    assert!(stripe[5] == reference::parity(&stripe[..4], 1));
    assert_decodes(&codec, &stripe, &[5, 1, 4, 3], &[2, 0]);
}

#[test]
fn parity_of_one_data_shard_is_a_copy() {
    let data = random_shards(&mut SmallRng::seed_from_u64(3), 1, 1001);
    for m in 0..=8 {
        assert_eq!(encode(&codec(1, m), &data), vec![data[0].clone(); m]);
    }
}

#[test]
fn every_erasure_pattern_of_small_schemes_decodes() {
    let mut rng = SmallRng::seed_from_u64(4);
    let common = [(8, 3), (8, 4), (10, 4)].map(|(k, m)| Scheme::new(k, m).unwrap());
    for scheme in all_schemes().filter(|s| s.width() <= 10).chain(common) {
        let codec = Codec::new(scheme);
        let stripe = random_stripe(&mut rng, &codec, 67);
        let slots = Vec::from_iter(0..scheme.width());
        let masks = 0..1_u32 << scheme.width();
        for mask in masks.filter(|mask| mask.count_ones() as usize == scheme.data()) {
            let present = (0..scheme.width()).filter(|slot| (mask >> slot) & 1 == 1);
            assert_decodes(&codec, &stripe, &Vec::from_iter(present), &slots);
        }
    }
}

#[test]
fn sampled_erasure_patterns_of_every_scheme_decode_in_any_order() {
    let mut rng = SmallRng::seed_from_u64(5);
    for scheme in all_schemes() {
        let codec = Codec::new(scheme);
        let mut slots = Vec::from_iter(0..scheme.width());
        for length in (0..20).map(|sample| sample * 7) {
            let stripe = random_stripe(&mut rng, &codec, length);
            slots.shuffle(&mut rng);
            let (present, lost) = slots.split_at(scheme.data());
            assert_decodes(&codec, &stripe, present, lost);
        }
    }
}

#[test]
fn wanted_slots_may_be_empty_repeated_or_present() {
    let codec = codec(2, 2);
    let stripe = random_stripe(&mut SmallRng::seed_from_u64(6), &codec, 99);
    assert_decodes(&codec, &stripe, &[3, 1], &[]);
    assert_decodes(&codec, &stripe, &[3, 1], &[0, 3, 0, 2, 1, 2]);
}

#[test]
fn decoder_rejects_invalid_slots() {
    let codec = codec(3, 2);
    let invalid: [&[usize]; 6] = [
        &[],
        &[0, 1],
        &[0, 1, 2, 3],
        &[0, 1, 1],
        &[4, 0, 4],
        &[0, 1, 5],
    ];
    for present in invalid {
        assert!(codec.decoder(present, &[2]).is_none(), "{present:?}");
    }
    assert!(codec.decoder(&[0, 1, 2], &[5]).is_none());
}

#[test]
#[should_panic(expected = "shards differ in length")]
fn shards_of_different_lengths_panic() {
    codec(2, 1).encode(&[&[1, 2], &[3]], &mut [&mut [0, 0]]);
}

#[test]
#[should_panic(expected = "wrong number of input shards")]
fn missing_data_shard_panics() {
    codec(2, 1).encode(&[&[1]], &mut [&mut [0]]);
}

#[test]
#[should_panic(expected = "wrong number of output shards")]
fn missing_parity_shard_panics() {
    codec(1, 2).encode(&[&[1]], &mut [&mut [0]]);
}

#[test]
fn scheme_is_parsed_and_displayed() {
    for scheme in all_schemes() {
        assert_eq!(scheme.to_string().parse(), Ok(scheme));
    }
    let scheme: Scheme = " 4 + 2 ".parse().unwrap();
    assert_eq!(scheme.to_string(), "4+2");
    assert_eq!((scheme.data(), scheme.parity(), scheme.width()), (4, 2, 6));
    assert_eq!(scheme.overhead(), 1.5);
}

#[test]
fn invalid_scheme_error_states_the_form_and_the_limits() {
    let invalid = [
        "", "4", "4+", "+2", "4++2", "4+2+1", "4+-2", "a+b", "0+2", "17+2", "4+9", "260+2",
    ];
    for text in invalid {
        assert_eq!(
            text.parse::<Scheme>().unwrap_err().to_string(),
            format!(
                "invalid erasure coding scheme \"{text}\": expected K+M, such as 4+2, \
                 with 1 to 16 data fragments (K) and 0 to 8 parity fragments (M)"
            )
        );
    }
}

const _: fn() = || {
    fn is_send_and_sync<T: Send + Sync>() {}
    is_send_and_sync::<(Codec, Decoder)>();
};
