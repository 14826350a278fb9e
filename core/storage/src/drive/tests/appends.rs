//! Runs that are appended to a pack: their format, and when a drive accepts and acknowledges them.

use std::time::Duration;

use crc_fast::CrcAlgorithm;
use minikv_base::env::clock;
use minikv_sim::{Fault, OpKind, PowerCut};
use rand::RngExt;

use super::golden::{PAGE, bytes_of};
use super::*;
use crate::drive::{AppendPiece, AppendedRun, SlotBlocks};

const FOOTER: &str = include_str!("../golden/footer.hex");
const CHECKSUMS: &str = include_str!("../golden/appended.hex");
const BLOCK: usize = 4096;

/// The files of a pack, as its writers produce them.
struct GrowingPack {
    layout: PackLayout,
    files: Vec<Vec<u8>>,
    crc64: Vec<u64>,
}

impl GrowingPack {
    fn new(scheme: &str, cell_blocks: u32) -> GrowingPack {
        let layout = AppendedRun::first_layout(scheme.parse().unwrap(), cell_blocks).unwrap();
        let width = layout.scheme.width();
        GrowingPack {
            layout,
            files: vec![Vec::new(); width],
            crc64: vec![0; width],
        }
    }

    fn append(&mut self, index: u64, bytes: &Bytes) -> AppendedRun {
        let (start, len) = (self.files[0].len(), bytes.len() as u64);
        let appended = AppendedRun::new(&self.layout, (start / BLOCK) as u64, len);
        let mut encoder = PackEncoder::continuing(PACK, self.layout, start as u64, &self.crc64);
        let mut source = VecDeque::from([bytes.clone(), appended.suffix(&run(index, len))]);
        for stripe in 0..appended.layout.stripes() {
            let cells = encoder.encode_next(&mut source, appended.layout.stripe_len(stripe));
            for (file, cell) in self.files.iter_mut().zip(cells.unwrap()) {
                file.extend_from_slice(&cell);
            }
        }
        (self.layout, self.crc64) = (appended.pack_layout(), encoder.crc64());
        appended
    }

    fn payload(&self, slot: usize, blocks: std::ops::Range<u64>) -> Vec<u8> {
        let range = self.layout.file_range(&blocks);
        let mut bytes = self.files[slot][range.start as usize..range.end as usize].to_vec();
        let checksums = SlotBlocks {
            pack: PACK,
            slot: slot as u8,
            block_bytes: BLOCK as u32,
        };
        assert_eq!(checksums.verify(range.start, &bytes), Ok(()));
        checksums.strip(&mut bytes).to_vec()
    }

    fn checksums(&self) -> Vec<u64> {
        let checksum = |file: &Vec<u8>| crc_fast::checksum(CrcAlgorithm::Crc64Nvme, file);
        self.files.iter().map(checksum).collect()
    }
}

/// A separate implementation of the format page computed the golden files.
#[test]
fn appended_runs_are_written_like_the_golden_files() {
    let mut pack = GrowingPack::new("2+2", 2);
    for (index, len) in [(100, 20_000), (101, 8_137)] {
        let bytes = (0..len).map(|at| ((at * 7 + index) % 251) as u8);
        pack.append(index, &bytes.collect());
    }
    assert!(pack.payload(1, 2..3).ends_with(&bytes_of(FOOTER)));
    let checksums = pack.checksums().into_iter().flat_map(u64::to_be_bytes);
    assert_eq!(checksums.collect::<Vec<_>>(), bytes_of(CHECKSUMS));
    assert!(PAGE.contains(FOOTER) && PAGE.contains(CHECKSUMS));
}

#[test]
fn every_range_of_every_run_is_found_and_the_footers_list_the_runs() {
    let mut rng = SmallRng::seed_from_u64(1);
    for (scheme, cell_blocks) in [("1+1", 1), ("2+1", 3), ("4+2", 2), ("3+0", 256)] {
        let (mut pack, mut runs) = (GrowingPack::new(scheme, cell_blocks), Vec::new());
        let row = pack.layout.len;
        // Around the lengths at which the footer needs another block, or another stripe.
        let edges = [1, row - 48, row - 47, row, 2 * row - 47, 6 * row];
        for (index, len) in (100..).zip(edges.into_iter().chain([rng.random_range(1..60_000)])) {
            let bytes = random_bytes(index, len);
            runs.push((run(index, len), pack.append(index, &bytes), bytes));
        }
        assert_eq!(pack.crc64, pack.checksums());
        assert_eq!(pack.files[0].len() as u64, pack.layout.body_len());
        let mut end = pack.layout.blocks();
        for (run, appended, bytes) in runs.iter().rev() {
            let last = pack.payload(pack.layout.scheme.data() - 1, end - 1..end);
            let listed = AppendedRun::from_footer(&pack.layout, end, &last);
            assert_eq!(listed, Ok((run.clone(), *appended)));
            end = appended.blocks().start;

            let found = AppendedRun::at_offset(&pack.layout, appended.offset(), run.len);
            let from = rng.random_range(0..run.len);
            for range in [0..run.len, from..rng.random_range(from..=run.len)] {
                let parts = found.locate(range.clone());
                let read =
                    parts.map(|part| pack.payload(part.slot, part.blocks)[part.wanted].to_vec());
                let wanted = &bytes[range.start as usize..range.end as usize];
                assert!(
                    read.collect::<Vec<_>>().concat() == wanted,
                    "{scheme} {range:?}"
                );
            }
        }
        assert_eq!(end, 0);
    }
}

#[test]
fn changed_footer_never_yields_the_original_run() {
    let mut pack = GrowingPack::new("2+1", 2);
    let original = (run(100, 9_000), pack.append(100, &random_bytes(1, 9_000)));
    let payload = pack.payload(1, 1..2);
    for bit in 0..48 * 8 {
        let mut changed = payload.clone();
        changed[payload.len() - 1 - bit / 8] ^= 1 << (bit % 8);
        let listed = AppendedRun::from_footer(&pack.layout, 2, &changed);
        assert_ne!(listed.as_ref(), Ok(&original));
    }
    assert!(AppendedRun::from_footer(&pack.layout, 1, &payload).is_err());
    assert!(AppendedRun::from_footer(&pack.layout, 2, &payload[..47]).is_err());
}

/// A file with two runs of two blocks each, and its layout after the first.
fn two_runs() -> (Bytes, PackLayout) {
    let mut pack = GrowingPack::new("1+1", 1);
    let first = pack.append(100, &random_bytes(1, 8_000));
    pack.append(101, &random_bytes(2, 8_000));
    (pack.files[0].clone().into(), first.pack_layout())
}

/// The piece with this block of `two_runs`.
fn piece(file: &Bytes, block: usize) -> AppendPiece {
    let start = (block / 2 * 2 * BLOCK) as u64;
    AppendPiece {
        name: name(0),
        stage: stage(100 + block as u64 / 2),
        start,
        offset: (block * BLOCK) as u64,
        expected_end: start + 2 * BLOCK as u64,
        is_last: block % 2 == 1,
        bytes: file.slice(block * BLOCK..(block + 1) * BLOCK),
    }
}

async fn append_blocks(drive: &Drive, file: &Bytes, blocks: &[usize]) -> Result<(), DriveError> {
    for block in blocks {
        drive.append(piece(file, *block)).await?;
    }
    Ok(())
}

#[track_caller]
fn assert_starts_with(disk: &SimDisk, bytes: &[u8]) {
    for cut in disk.power_cuts() {
        let found = disk.after_power_cut(&cut).contents(on_disk(name(0)));
        assert!(found.is_ok_and(|found| found.starts_with(bytes)), "{cut:?}");
    }
}

#[test]
fn acknowledged_run_survives_a_power_cut_at_any_step_of_the_next() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, _)) = (new_drive().await, two_runs());
        append_blocks(&drive, &file, &[0, 1]).await.unwrap();
        disk.record_states(true);
        let first = disk.op_count();
        append_blocks(&drive, &file, &[2, 3]).await.unwrap();
        for op in first..disk.op_count() {
            assert_starts_with(&disk.state_before(op).unwrap(), &file[..2 * BLOCK]);
        }
        assert_starts_with(&disk, &file);
        assert_eq!(drive.health().fragment_bytes, file.len() as u64);
    });
}

#[test]
fn repeated_and_late_pieces_are_never_written() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, _)) = (new_drive().await, two_runs());
        let other = random_bytes(3, file.len() as u64);
        for block in 0..4 {
            drive.append(piece(&file, block)).await.unwrap();
            drive.append(piece(&other, block)).await.unwrap();
        }
        assert_damaged(drive.append(piece(&other, 0)).await, "already exists");
        assert_damaged(drive.append(piece(&other, 1)).await, "an earlier piece");
        let of_another_stage = AppendPiece {
            stage: stage(102),
            ..piece(&other, 2)
        };
        assert_damaged(drive.append(of_another_stage).await, "length mismatch");
        assert_eq!(disk.contents(on_disk(name(0))).unwrap(), file);
    });
}

#[test]
fn run_begins_only_at_the_end_of_an_existing_file() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, _)) = (new_drive().await, two_runs());
        assert_damaged(drive.append(piece(&file, 2)).await, "the file is missing");
        assert!(disk.contents(on_disk(name(0))).is_err());
        drive.append(piece(&file, 0)).await.unwrap();
        assert_damaged(
            drive.append(piece(&file, 2)).await,
            "another run is unfinished",
        );
        let unaligned = AppendPiece {
            bytes: file.slice(..100),
            ..piece(&file, 1)
        };
        assert_damaged(drive.append(unaligned).await, "whole blocks");
        assert_eq!(drive.health().read_only, None);
    });
}

#[test]
fn run_is_not_continued_after_a_restart() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, _)) = (new_drive().await, two_runs());
        append_blocks(&drive, &file, &[0, 1, 2]).await.unwrap();
        for disk in [disk.after_kill(), disk.after_power_cut(&PowerCut::None)] {
            let drive = attached(&machine_with(disk)).await;
            assert_damaged(drive.append(piece(&file, 3)).await, "an earlier piece");
        }
    });
}

#[test]
fn run_is_not_acknowledged_after_its_fsync_has_failed() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, _)) = (new_drive().await, two_runs());
        append_blocks(&drive, &file, &[0, 1, 2]).await.unwrap();
        disk.fail_next(OpKind::Sync, Fault::Eio);
        assert_unavailable(drive.append(piece(&file, 3)).await, "cannot be written");
        assert!(drive.append(piece(&file, 3)).await.is_err());
        drive.attach(label()).await.unwrap();
        assert!(drive.append(piece(&file, 3)).await.is_err());
        assert!(drive.append(piece(&file, 2)).await.is_err());
        assert_starts_with(&disk, &file[..2 * BLOCK]);
    });
}

#[test]
fn longer_file_is_not_damaged_and_can_be_trimmed() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, layout)) = (new_drive().await, two_runs());
        append_blocks(&drive, &file, &[0, 1, 2]).await.unwrap();
        let committed = 2 * BLOCK as u64;
        assert_eq!(
            drive.verify_file(name(0), Some(layout)).await,
            Ok(committed)
        );
        drive.trim(name(0), committed).await.unwrap();
        assert_eq!(drive.file_len(name(0)).await, Ok(Some(committed)));
        assert_eq!(drive.health().fragment_bytes, committed);
        assert_damaged(drive.append(piece(&file, 3)).await, "an earlier piece");

        disk.flip_bit(on_disk(name(0)), committed - 10, 0).unwrap();
        let verified = drive.verify_file(name(0), Some(layout)).await;
        assert_damaged(verified, "checksum mismatch");
    });
}

#[test]
fn run_leaves_the_working_space_free() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, _)) = (new_drive().await, two_runs());
        disk.set_capacity(32 << 20);
        let large = AppendPiece {
            expected_end: (31 << 20) + (512 << 10),
            ..piece(&file, 0)
        };
        assert_unavailable(drive.append(large).await, "it is full");
        assert_eq!(drive.health().read_only, None);
    });
}

/// The pieces of one run of unknown length, a block each.
fn long_run(blocks: usize) -> (Bytes, Vec<AppendPiece>) {
    let mut pack = GrowingPack::new("1+1", 1);
    pack.append(100, &random_bytes(1, (blocks * (BLOCK - 4) - 500) as u64));
    let file = Bytes::from(pack.files[0].clone());
    let pieces = (0..blocks).map(|block| AppendPiece {
        stage: stage(100),
        start: 0,
        expected_end: 0,
        is_last: block + 1 == blocks,
        ..piece(&file, block)
    });
    (file.clone(), pieces.collect())
}

/// Like `long_run`, with its space allocated by the first piece.
fn declared_run(blocks: usize) -> (Bytes, Vec<AppendPiece>) {
    let (file, mut pieces) = long_run(blocks);
    pieces[0].expected_end = file.len() as u64;
    (file, pieces)
}

async fn assert_readable(drive: &Drive, file: &[u8], blocks: usize) {
    for (at, block) in (0..).step_by(BLOCK).zip(file.chunks(BLOCK)).take(blocks) {
        let read = drive.read_blocks(name(0), BLOCK as u32, at..at + BLOCK as u64);
        assert!(read.await.unwrap()[..] == *block);
    }
}

#[test]
fn pieces_wait_for_a_busy_disk_and_can_be_read_meanwhile() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, mut pieces)) = (new_drive().await, declared_run(6));
        let last = pieces.pop().unwrap();
        drive.append(pieces.remove(0)).await.unwrap();
        disk.set_write_rate(4096);
        let (began, first_op) = (clock::now(), disk.op_count());
        for piece in pieces {
            drive.append(piece).await.unwrap();
        }
        assert_eq!(began.elapsed(), Duration::ZERO);
        assert_readable(&drive, &file, 5).await;
        drive.append(last).await.unwrap();
        let ops = disk
            .history()
            .into_iter()
            .filter(|op| op.number >= first_op);
        assert!((1..=2).contains(&ops.filter(|op| op.kind == OpKind::Write).count()));
        assert_starts_with(&disk, &file);
    });
}

#[test]
fn run_can_be_read_back_but_not_finished_after_a_queued_piece_has_failed() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, pieces)) = (new_drive().await, declared_run(3));
        drive.append(pieces[0].clone()).await.unwrap();
        clock::sleep(Duration::from_secs(1)).await;
        disk.fail_next(OpKind::Write, Fault::Eio);
        drive.append(pieces[1].clone()).await.unwrap();
        assert_unavailable(drive.append(pieces[2].clone()).await, "cannot be written");
        drive.attach(label()).await.unwrap();
        assert!(drive.append(pieces[2].clone()).await.is_err());
        assert_readable(&drive, &file, 2).await;
    });
}

#[test]
fn accepted_pieces_can_be_read_after_the_drive_has_filled_up() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), (file, mut pieces)) = (new_drive().await, long_run(4));
        pieces[0].expected_end = 2 * BLOCK as u64;
        pieces[2].expected_end = 1 << 50;
        disk.set_write_rate(4096);
        drive.append(pieces[0].clone()).await.unwrap();
        drive.append(pieces[1].clone()).await.unwrap();
        assert_unavailable(drive.append(pieces[2].clone()).await, "it is full");
        assert_readable(&drive, &file, 2).await;
    });
}

#[test]
fn queue_of_a_hanging_disk_is_bounded() {
    minikv_sim::run(1, async {
        let ((_, disk, drive), cell) = (new_drive().await, Bytes::from(vec![1; 1 << 20]));
        disk.fail_next(OpKind::Write, Fault::Hang);
        let piece = |number: u64| AppendPiece {
            name: name(0),
            stage: stage(100),
            start: 0,
            offset: number << 20,
            expected_end: 20 << 20,
            is_last: false,
            bytes: cell.clone(),
        };
        for number in 0..16 {
            drive.append(piece(number)).await.unwrap();
        }
        assert_unavailable(drive.append(piece(16)).await, "cannot be written");
    });
}
