//! The checksum for everything in the log, CRC32C (Castagnoli), hardware-accelerated where
//! possible; and the stamp on its batches.

#[inline]
pub(super) fn crc32c(bytes: &[u8]) -> u32 {
    // The checksum is in the low 32 bits.
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// Marks every batch and record written since the log was opened. It is secret, and changes each
/// time the log is opened.
///
/// The stamp is secret because recovery searches for headers among user data, and a client must not
/// be able to upload bytes that look like a header. The stamp changes because old bytes remain
/// readable beyond a truncated tail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Stamp(pub u64);

impl Stamp {
    /// `incarnation` counts how many times the log has been opened.
    pub(super) fn of(log_id: u64, incarnation: u32) -> Stamp {
        Stamp(xxhash_rust::xxh3::xxh3_64_with_seed(
            &incarnation.to_le_bytes(),
            log_id,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Both are part of the format: one version writes them, the next one checks them.
    #[test]
    fn checksum_and_stamp_never_change() {
        assert_eq!(crc32c(b"123456789"), 0xE306_9283);
        assert_eq!(crc32c(b""), 0);
        assert_eq!(Stamp::of(7, 1), Stamp::of(7, 1));
        assert_ne!(Stamp::of(7, 1), Stamp::of(7, 2));
        assert_ne!(Stamp::of(7, 1), Stamp::of(8, 1));
    }
}
