//! The pure parts: names, the layout, the encoder and the trailer.

use std::collections::BTreeSet;

use crc_fast::CrcAlgorithm;
use minikv_proto::row;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::*;
use crate::drive::{BLOCK_BYTES, BLOCKS_PER_READ, CELL_BLOCKS, SlotBlocks};
use crate::erasure::Codec;

/// A small pack of any shape. Its length is often next to the end of a block, a cell or a stripe.
fn any_layout(rng: &mut SmallRng) -> PackLayout {
    let scheme = Scheme::new(rng.random_range(1..=16), rng.random_range(0..=8)).unwrap();
    let (block_bytes, cell_blocks) = (rng.random_range(16..40), rng.random_range(1..20));
    let payload = u64::from(block_bytes) - 4;
    let (cell, data) = (payload * u64::from(cell_blocks), scheme.data() as u64);
    let unit = [1, payload, payload * data, cell, cell * data][rng.random_range(0..5)];
    let near = unit * rng.random_range(1..4) + rng.random_range(0..3) - 1;
    let any = rng.random_range(1..3 * cell * data);
    let len = if rng.random() { near.max(1) } else { any };
    PackLayout::new(scheme, len, block_bytes, cell_blocks).unwrap()
}

fn blocks_of(layout: &PackLayout, slot: usize) -> SlotBlocks {
    SlotBlocks {
        pack: PACK,
        slot: slot as u8,
        block_bytes: layout.block_bytes(),
    }
}

#[test]
fn names_have_one_spelling() {
    let text = "g3.1.5021-04-1.6377-9f3c2b7a11d04e58";
    assert_eq!(name(4).to_string(), text);
    assert_eq!(FragmentName::parse(SHARD, text), Some(name(4)));
    let others = [
        String::new(),
        format!("{text}.tmp"),
        format!("{text}-0"),
        format!("../{text}"),
        text.replace("-04-", "-4-"),
        text.replace("-04-", "-256-"),
        text.replace("-04-", ".04."),
        text.replace("5021", "05021"),
        text.replace("5021", "+5021"),
        text.replace("9f3c", "9F3C"),
        text.replace("9f3c", ""),
    ];
    for other in others {
        assert_eq!(FragmentName::parse(SHARD, &other), None, "{other}");
    }
}

/// A fragment moves from drive 1 to drive 2 and back, and a recovery then reuses an index.
#[test]
fn every_placement_of_a_fragment_has_its_own_name() {
    let placements = [
        (1, 1, 5021, 7),
        (2, 1, 6000, 8),
        (1, 1, 7000, 7),
        (1, 2, 7000, 7),
        (1, 2, 7000, 9),
    ];
    let mut names = BTreeSet::new();
    for (drive, incarnation, index, nonce) in placements {
        let placement = row::FragmentPlacement {
            drive,
            incarnation,
            index,
            nonce,
        };
        let name = FragmentName::new(SHARD, PACK, 0, &placement);
        assert!(names.insert(name.to_string()), "{name} is reused");
        assert_eq!(name.placement(drive), placement);
    }
}

#[test]
fn any_range_of_any_pack_is_read_back() {
    for seed in 0..300 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let layout = any_layout(&mut rng);
        let data = random_bytes(seed, layout.len);
        let cut = rng.random_range(0..data.len());
        let mut sources = vec![data.slice(..cut), data.slice(cut..)];
        sources.retain(|source| !source.is_empty());
        let (trailer, files) = encode(layout, &sources);
        assert_eq!(PackLayout::of_row(Some(&layout.to_row())), Ok(layout));

        for (file, crc64) in files.iter().zip(&trailer.crc64) {
            let (body, end) = file.split_at(layout.body_len() as usize);
            assert_eq!(crc_fast::checksum(CrcAlgorithm::Crc64Nvme, body), *crc64);
            assert_eq!(PackTrailer::decode(end).as_ref(), Ok(&trailer));
        }
        let mut next = 0;
        for blocks in layout.block_ranges() {
            let range = layout.file_range(&blocks);
            assert_eq!(std::mem::replace(&mut next, range.end), range.start);
        }
        assert_eq!(next, layout.body_len(), "{layout:?}");
        let slots = layout.scheme.data() as u64;
        let padding = (layout.body_len() - 4 * layout.blocks()) * slots - layout.len;
        assert!(padding < slots, "{layout:?}");

        for attempt in 0..4 {
            let start = rng.random_range(0..data.len()) * attempt.min(1);
            let end = [data.len(), rng.random_range(start..=data.len())][attempt.min(1)];
            let mut read = Vec::new();
            for part in layout.locate(start as u64..end as u64) {
                assert!(part.blocks.end - part.blocks.start <= BLOCKS_PER_READ);
                let (range, blocks) = (
                    layout.file_range(&part.blocks),
                    blocks_of(&layout, part.slot),
                );
                let mut stored =
                    files[part.slot][range.start as usize..range.end as usize].to_vec();
                assert_eq!(blocks.verify(range.start, &stored), Ok(()), "{layout:?}");
                let stored = blocks.strip(&mut stored);
                read.extend_from_slice(&stored[part.wanted]);
            }
            assert!(read == data[start..end], "{layout:?}: {start}..{end}");
        }
        assert_eq!(layout.locate(layout.len..u64::MAX).count(), 0);
    }
}

#[test]
fn any_k_fragments_rebuild_the_others_exactly() {
    for seed in 0..100 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let layout = any_layout(&mut rng);
        let (_, files) = encode(layout, &[random_bytes(seed, layout.len)]);
        let body = |slot: &usize| &files[*slot][..layout.body_len() as usize];
        let mut slots: Vec<usize> = (0..files.len()).collect();
        slots.shuffle(&mut rng);
        let (present, lost) = slots.split_at(layout.scheme.data());
        let inputs: Vec<&[u8]> = present.iter().map(body).collect();
        for slot in lost {
            let decoder = Codec::new(layout.scheme).decoder(present, &[*slot]);
            let mut rebuilt = vec![0; layout.body_len() as usize];
            decoder.unwrap().decode(&inputs, &mut [&mut rebuilt]);
            blocks_of(&layout, *slot).stamp(0, &mut rebuilt);
            assert!(rebuilt == body(slot), "{layout:?}: {slot} from {present:?}");
        }
    }
}

/// Only a range that contains a whole short block at the end of a fragment touches a third block.
#[test]
fn range_of_4_kib_reads_two_blocks() {
    const KIB: u64 = 1024;
    let mut rng = SmallRng::seed_from_u64(1);
    let bytes_read = |layout: &PackLayout, start: u64| -> u64 {
        let parts = layout.locate(start..start + 4 * KIB);
        let ranges = parts.map(|part| layout.file_range(&part.blocks));
        ranges.map(|range| range.end - range.start).sum()
    };
    for scheme in ["1+1", "2+1", "4+2", "10+4"] {
        for _ in 0..200 {
            let len = rng.random_range(64 * KIB..1 << 30) >> rng.random_range(0..14);
            let layout = layout(scheme, len, BLOCK_BYTES, CELL_BLOCKS);
            let last_block = layout.body_len() % (64 * KIB);
            let extra = if last_block < 4 * KIB + 4 {
                last_block
            } else {
                0
            };
            // The ends of the reads of the last bytes include the ends of the last cells.
            let mut end = len.saturating_sub(8 << 20);
            for part in layout.locate(end..len) {
                end += part.wanted.len() as u64;
                for start in [end.saturating_sub(4095), end - 1, rng.random_range(0..len)] {
                    assert!(
                        bytes_read(&layout, start) <= 128 * KIB + extra,
                        "{layout:?}: {start}"
                    );
                }
            }
        }
    }
}

#[test]
fn large_pack_has_the_overhead_of_its_scheme() {
    let layout = layout("4+2", (1 << 30) + 1, BLOCK_BYTES, CELL_BLOCKS);
    let overhead = (6 * layout.body_len()) as f64 / layout.len as f64;
    assert!((1.5..1.5001).contains(&overhead), "{overhead}");
}

#[test]
fn invalid_layouts_are_rejected() {
    let valid = layout("4+2", 1000, 64, 4).to_row();
    let scheme = |data, parity| Some(row::Scheme { data, parity });
    let invalid = [
        row::PackLayout { len: 0, ..valid },
        row::PackLayout {
            len: u64::MAX,
            ..valid
        },
        row::PackLayout {
            block_bytes: 4,
            ..valid
        },
        row::PackLayout {
            block_bytes: BLOCK_BYTES + 1,
            ..valid
        },
        row::PackLayout {
            cell_blocks: 0,
            ..valid
        },
        row::PackLayout {
            cell_blocks: CELL_BLOCKS + 1,
            ..valid
        },
        row::PackLayout {
            scheme: None,
            ..valid
        },
        row::PackLayout {
            scheme: scheme(0, 2),
            ..valid
        },
        row::PackLayout {
            scheme: scheme(260, 2),
            ..valid
        },
    ];
    for row in invalid {
        assert!(PackLayout::of_row(Some(&row)).is_err(), "{row:?}");
    }
}

#[test]
fn block_in_the_wrong_pack_slot_or_position_fails_verification() {
    let (layout, file) = small_fragment();
    let (own, block) = (blocks_of(&layout, 0), &file[512..1024]);
    assert_eq!(own.verify(512, block), Ok(()));
    assert_eq!(own.verify(0, block), Err(0));
    assert_eq!(blocks_of(&layout, 1).verify(512, block), Err(512));
    let PackId(id) = PACK;
    let group = GroupId(4);
    for other in [
        stage(1),
        StageId {
            incarnation: 2,
            ..id
        },
        StageId { group, ..id },
    ] {
        let pack = PackId(other);
        assert_eq!(SlotBlocks { pack, ..own }.verify(512, block), Err(512));
    }
    assert_eq!(own.verify(512, &[0; 512]), Err(512));
    assert_eq!(own.verify(0, &file[..514]), Err(512));
}

#[test]
fn damaged_or_inconsistent_trailer_is_rejected() {
    let sources = [random_bytes(1, 30), random_bytes(2, 70)];
    let (trailer, _) = encode(layout("2+1", 100, 16, 2), &sources);
    let offsets: Vec<u64> = trailer.offsets().map(|(_, offset)| offset).collect();
    assert_eq!(offsets, [0, 30]);
    let mut bytes = trailer.encode().to_vec();
    for at in 0..bytes.len() {
        bytes[at] ^= 1;
        assert!(PackTrailer::decode(&bytes).is_err(), "byte {at}");
        bytes[at] ^= 1;
        assert!(PackTrailer::decode(&bytes[..at]).is_err());
        assert!(PackTrailer::decode(&bytes[at + 1..]).is_err());
    }
    let changes: [fn(&mut PackTrailer); 3] = [
        |trailer| trailer.crc64.push(0),
        |trailer| trailer.runs[0].len += 1,
        |trailer| (trailer.runs[0].len, trailer.runs[1].len) = (u64::MAX, 101),
    ];
    for change in changes {
        let mut changed = trailer.clone();
        change(&mut changed);
        assert!(PackTrailer::decode(&changed.encode()).is_err());
    }
}

/// A writer announces the length of a file before it knows the checksums.
#[test]
fn largest_trailer_is_readable_and_its_length_is_known_in_advance() {
    let largest = ChunkRun {
        vshard: VShard(255),
        stage: StageId {
            group: GroupId(u16::MAX),
            incarnation: u32::MAX,
            index: u64::MAX,
        },
        ..run(0, 1 << 37)
    };
    let trailer = |crc64| PackTrailer {
        pack: PACK,
        layout: layout("16+8", 1 << 50, BLOCK_BYTES, CELL_BLOCKS),
        crc64: vec![crc64; 24],
        runs: vec![largest.clone(); PackTrailer::MAX_RUNS],
    };
    let bytes = trailer(u64::MAX).encode();
    assert_eq!(bytes.len(), trailer(0).encode().len());
    assert!(PackTrailer::decode(&bytes) == Ok(trailer(u64::MAX)));
}
