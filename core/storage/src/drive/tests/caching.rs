//! Which reads go through the page cache.

use super::{encode, layout, name, new_drive, on_disk, random_bytes};
use crate::drive::caching::RecentReads;
use crate::drive::{BLOCK_BYTES, CELL_BLOCKS, Caching};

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

#[test]
fn drive_does_not_try_the_page_cache_for_the_first_download() {
    minikv_sim::run(1, async {
        let (_, disk, drive) = new_drive().await;
        let layout = layout("2+1", 2 * MIB, BLOCK_BYTES, CELL_BLOCKS);
        let (_, files) = encode(layout, &[random_bytes(1, layout.len)]);
        disk.plant(on_disk(name(0)), &files[0]).unwrap();
        let read = |caching| drive.read_blocks_with(name(0), BLOCK_BYTES, 0..MIB, caching);
        // Only an open file is tried.
        read(Caching::Always).await.unwrap();
        // Each attempt now comes up short, and is followed by a second read.
        disk.set_short_reads(true);
        disk.count_reads(true);
        for (caching, reads) in [
            (Caching::Always, 2),
            (Caching::IfRepeated, 1),
            (Caching::IfRepeated, 2),
        ] {
            let before = disk.op_count();
            let blocks = read(caching).await.unwrap();
            assert!(blocks[..] == files[0][..MIB as usize]);
            assert_eq!(disk.op_count() - before, reads, "{caching:?}");
        }
    });
}
