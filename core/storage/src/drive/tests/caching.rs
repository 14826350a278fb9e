//! Which reads go through the page cache.

use super::name;
use crate::drive::caching::RecentReads;

const MIB: u64 = 1 << 20;

#[test]
fn large_range_is_cached_from_its_second_read() {
    let mut recent = RecentReads::new(16 << 30);
    let cached = [0, 0, 1, 0].map(|slot| recent.admit(&name(slot), &(0..MIB)));
    assert_eq!(cached, [false, true, false, true]);
}

#[test]
fn small_or_unaligned_range_is_always_cached() {
    let mut recent = RecentReads::new(16 << 30);
    assert!(recent.admit(&name(0), &(0..MIB / 16)));
    assert!(recent.admit(&name(0), &(0..MIB - 1)));
}

#[test]
fn long_scan_stays_out_of_the_cache_while_a_popular_range_stays_in() {
    let mut recent = RecentReads::new(256 * MIB);
    let (mut scanned, mut popular) = (0, 0);
    for at in 0..10_000 {
        scanned += u32::from(recent.admit(&name(0), &(at * MIB..(at + 1) * MIB)));
        popular += u32::from(recent.admit(&name(1), &(0..MIB)));
    }
    assert!(scanned < 1_000, "{scanned}");
    assert!(popular > 9_950, "{popular}");
}
