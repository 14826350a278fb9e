//! The systematic Reed-Solomon code over GF(2^8) that `docs/internals/formats/erasure-code.md` specifies.
//!
//! Slots `0..k` hold the data shards, and slots `k..k+m` hold the parity shards.
//!
//! Always true:
//! * any k shards determine all the others;
//! * with k = 1, every shard is a copy of the data;
//! * the matrix is defined here, so the output does not depend on the library or the CPU.
//!
//! Elsewhere: dividing data into shards, and detecting corruption. Decoding a corrupt shard
//! produces wrong bytes without an error, so callers verify checksums first.

use std::fmt;
use std::str::FromStr;

use rusty_erasure_core::gf;
use rusty_erasure_core::kernel::Kernels;
use rusty_erasure_core::matrix::invert_gauss_jordan;

#[cfg(test)]
mod tests;

/// The numbers of data shards (k) and parity shards (m), written `k+m`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Scheme {
    data: u8,
    parity: u8,
}

impl Scheme {
    pub const MAX_DATA: usize = 16;
    pub const MAX_PARITY: usize = 8;

    /// Returns `None` unless there are 1 to 16 data shards and 0 to 8 parity shards.
    pub const fn new(data: usize, parity: usize) -> Option<Scheme> {
        if data == 0 || data > Self::MAX_DATA || parity > Self::MAX_PARITY {
            return None;
        }
        Some(Scheme {
            data: data as u8,
            parity: parity as u8,
        })
    }

    /// The number of data shards, which is also the number of shards that decoding needs.
    pub const fn data(self) -> usize {
        self.data as usize
    }

    /// The number of parity shards, which is also the number of shards that may be lost.
    pub const fn parity(self) -> usize {
        self.parity as usize
    }

    /// The total number of shards.
    pub const fn width(self) -> usize {
        self.data() + self.parity()
    }

    /// Bytes stored per byte of data: 1.5 for 4+2.
    pub fn overhead(self) -> f64 {
        self.width() as f64 / self.data() as f64
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{}+{}", self.data, self.parity))
    }
}

impl FromStr for Scheme {
    type Err = SchemeError;

    fn from_str(text: &str) -> Result<Scheme, SchemeError> {
        let mut counts = text.split('+').map(|count| count.trim().parse());
        let scheme = match (counts.next(), counts.next(), counts.next()) {
            (Some(Ok(data)), Some(Ok(parity)), None) => Scheme::new(data, parity),
            _ => None,
        };
        scheme.ok_or_else(|| SchemeError {
            text: text.to_owned(),
        })
    }
}

/// Text that is not a valid [`Scheme`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error(
    "invalid erasure coding scheme {text:?}: expected K+M, such as 4+2, \
     with 1 to {} data fragments (K) and 0 to {} parity fragments (M)",
    Scheme::MAX_DATA,
    Scheme::MAX_PARITY
)]
pub struct SchemeError {
    text: String,
}

/// Encodes the shards of one scheme, and creates decoders for them.
#[derive(Clone, Debug)]
pub struct Codec {
    scheme: Scheme,
    parity: Multiplier,
}

impl Codec {
    pub fn new(scheme: Scheme) -> Codec {
        let kernels = rusty_erasure_accel::kernels().unwrap_or(Kernels::scalar());
        Codec::with_kernels(scheme, kernels)
    }

    fn with_kernels(scheme: Scheme, kernels: Kernels) -> Codec {
        let matrix = generator_rows(scheme, scheme.data()..scheme.width());
        Codec {
            scheme,
            parity: Multiplier::new(kernels, &matrix, scheme.data()),
        }
    }

    /// Overwrites `parity` with the parity shards of `data`. Shards may have any length.
    ///
    /// # Panics
    ///
    /// Unless there are k data shards and m parity shards, all of the same length.
    pub fn encode(&self, data: &[&[u8]], parity: &mut [&mut [u8]]) {
        self.parity.multiply(data, parity);
        minikv_base::planted!("wrong-parity" => {
            if let Some(byte) = parity.last_mut().and_then(|shard| shard.first_mut()) {
                *byte ^= 1;
            }
        });
    }

    /// Returns a decoder that computes the shards in the slots `wanted` from those in `present`.
    /// This inverts a matrix, so reuse the decoder while the same shards are missing.
    ///
    /// Returns `None` unless `present` has exactly k distinct slots and all slots are in the scheme.
    pub fn decoder(&self, present: &[usize], wanted: &[usize]) -> Option<Decoder> {
        let k = self.scheme.data();
        let mut slots = present.iter().chain(wanted);
        if present.len() != k || slots.any(|&slot| slot >= self.scheme.width()) {
            return None;
        }
        // The inverse maps the present shards to the data. It exists unless a slot is repeated.
        let mut present_rows = generator_rows(self.scheme, present.iter().copied());
        let mut inverse = vec![0; k * k];
        invert_gauss_jordan(&mut present_rows, &mut inverse, k).ok()?;

        let wanted_rows = generator_rows(self.scheme, wanted.iter().copied());
        let mut matrix = Vec::with_capacity(wanted_rows.len());
        for row in wanted_rows.chunks(k) {
            matrix.extend((0..k).map(|column| {
                (0..k).fold(0, |sum, j| sum ^ gf::mul(row[j], inverse[j * k + column]))
            }));
        }
        Some(Decoder(Multiplier::new(self.parity.kernels, &matrix, k)))
    }
}

/// Computes a fixed list of shards from k others. See [`Codec::decoder`].
#[derive(Clone, Debug)]
pub struct Decoder(Multiplier);

impl Decoder {
    /// Overwrites `outputs`. Inputs are in the order of `present`, outputs in the order of `wanted`.
    ///
    /// # Panics
    ///
    /// Unless there is one shard for each present and each wanted slot, all of the same length.
    pub fn decode(&self, inputs: &[&[u8]], outputs: &mut [&mut [u8]]) {
        self.0.multiply(inputs, outputs);
    }
}

/// The rows of the generator matrix for `slots`, concatenated.
fn generator_rows(scheme: Scheme, slots: impl Iterator<Item = usize>) -> Vec<u8> {
    let k = scheme.data();
    let entry = |slot: usize, column: usize| match slot.checked_sub(k) {
        Some(row) => parity_coefficient(row as u8, column as u8),
        None => u8::from(slot == column),
    };
    slots
        .flat_map(|slot| (0..k).map(move |column| entry(slot, column)))
        .collect()
}

/// An entry of a Cauchy matrix that is scaled so that its first row and first column are all ones.
fn parity_coefficient(row: u8, column: u8) -> u8 {
    // Part of the stored format. It must not change if `MAX_DATA` does.
    const X0: u8 = 16;
    const _: () = assert!(Scheme::MAX_DATA <= X0 as usize);
    let x = X0 + row;
    gf::mul(gf::mul(x, X0 ^ column), gf::inv(gf::mul(X0, x ^ column)))
}

/// A matrix, expanded into the lookup tables of one set of kernels.
#[derive(Clone, Debug)]
struct Multiplier {
    kernels: Kernels,
    tables: Vec<u8>,
    rows: usize,
    columns: usize,
}

impl Multiplier {
    fn new(kernels: Kernels, matrix: &[u8], columns: usize) -> Multiplier {
        Multiplier {
            kernels,
            tables: (kernels.init)(matrix),
            rows: matrix.len() / columns,
            columns,
        }
    }

    fn multiply(&self, inputs: &[&[u8]], outputs: &mut [&mut [u8]]) {
        // The kernels would silently compute wrong bytes for some of these mistakes.
        assert_eq!(inputs.len(), self.columns, "wrong number of input shards");
        assert_eq!(outputs.len(), self.rows, "wrong number of output shards");
        let length = inputs[0].len();
        assert!(
            inputs.iter().all(|shard| shard.len() == length)
                && outputs.iter().all(|shard| shard.len() == length),
            "shards differ in length"
        );
        // The SIMD kernels take the length from the first output, and panic if there is none.
        if !outputs.is_empty() {
            (self.kernels.encode)(&self.tables, inputs, outputs);
        }
    }
}
