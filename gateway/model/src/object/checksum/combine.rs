//! Computes the CRC of two concatenated bodies from their own CRCs.
//!
//! `crc_fast::checksum_combine` takes about half a millisecond, which adds up to seconds for an upload of
//! 10,000 parts. This multiplies the first CRC by x^(8 × the second length) instead.

use super::Algorithm;

/// The generator polynomial of a reflected CRC. In its values, the highest bit stands for x^0.
#[derive(Clone, Copy)]
pub(super) struct CrcPolynomial {
    reflected: u64,
    one: u64,
}

impl CrcPolynomial {
    pub(super) fn new(algorithm: Algorithm) -> Option<CrcPolynomial> {
        let (reflected, bits) = match algorithm {
            Algorithm::Crc32 => (0xEDB8_8320, 32),
            Algorithm::Crc32c => (0x82F6_3B78, 32),
            Algorithm::Crc64Nvme => (0x9A6C_9329_AC4B_C9B5, 64),
            _ => return None,
        };
        let one = 1 << (bits - 1);
        Some(CrcPolynomial { reflected, one })
    }

    fn multiply(self, left: u64, mut right: u64) -> u64 {
        let (mut product, mut term) = (0, self.one);
        while term != 0 {
            if left & term != 0 {
                product ^= right;
            }
            right = (right >> 1) ^ ((right & 1) * self.reflected);
            term >>= 1;
        }
        product
    }

    pub(super) fn combine(self, mut first: u64, second: u64, mut second_len: u64) -> u64 {
        let mut power = self.one >> 8;
        while second_len != 0 {
            if second_len & 1 != 0 {
                first = self.multiply(first, power);
            }
            power = self.multiply(power, power);
            second_len >>= 1;
        }
        first ^ second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_matches_the_library_for_every_crc() {
        for algorithm in [Algorithm::Crc32, Algorithm::Crc32c, Algorithm::Crc64Nvme] {
            let (crc, ours) = (
                algorithm.crc().unwrap(),
                CrcPolynomial::new(algorithm).unwrap(),
            );
            let [first, second] = [b"first", b"other"].map(|bytes| crc_fast::checksum(crc, bytes));
            for len in [1, 5, 4096, (5 << 20) + 3, 5 << 30] {
                let expected = crc_fast::checksum_combine(crc, first, second, len);
                assert_eq!(ours.combine(first, second, len), expected);
            }
            assert_eq!(ours.combine(first, crc_fast::checksum(crc, b""), 0), first);
        }
    }
}
