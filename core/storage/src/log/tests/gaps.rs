//! Gaps between indexes that are too long for a slot per missing entry, and counters that are out
//! of range.

use bytes::Bytes;
use minikv_sim::{self as sim, SimDisk};

use super::harness::{G1, dir, disk, id, open_with, reopen, small};
use crate::log::batch::{BatchSequence, lay_out};
use crate::log::checksum::Stamp;
use crate::log::ledger::Standing;
use crate::log::record::{Draft, RecordSubject};
use crate::log::segment::{FIRST_BATCH, Segment, SegmentHeader};
use crate::log::{CompleteUpTo, GroupDamage, Position, Stream};

const FAR: u64 = 1 << 40;

/// A log that has only these records.
fn log_with(records: &[Draft]) -> SimDisk {
    log_with_batch(1, records)
}

/// A log whose only batch has this number.
fn log_with_batch(number: u64, records: &[Draft]) -> SimDisk {
    let header = SegmentHeader {
        stream: Stream::Meta,
        number: 1,
        length: 32 << 10,
        log_id: 7,
    };
    let sequence = BatchSequence {
        stream: Stream::Meta,
        stamp: Stamp::of(header.log_id, 1),
        incarnation: 1,
        number,
    };
    let at = Position::new(1, FIRST_BATCH);
    let mut bytes = header.page().to_vec();
    bytes.extend(lay_out(&sequence, 0, at, at, records.iter()).parts.concat());
    bytes.resize(header.length as usize, 0);
    let disk = disk(1);
    let path = dir().join(Segment::name(Stream::Meta, 1));
    disk.plant(path, &bytes).unwrap();
    disk
}

fn entry(index: u64) -> Draft {
    let (group, id) = (G1, id(1, index));
    let subject = RecordSubject::Entry { group, id };
    Draft::new(subject, Bytes::from_static(b"command"), Bytes::new())
}

fn purge(index: u64) -> Draft {
    let (group, id) = (G1, id(1, index));
    let subject = RecordSubject::Purge { group, id };
    Draft::new(subject, Bytes::new(), Bytes::new())
}

/// Says that the group has the entries from 0 to `last`.
fn standing(last: u64) -> Draft {
    let standing = Standing {
        last: Some(id(1, last)),
        ..Standing::default()
    };
    let subject = RecordSubject::Standing { group: G1 };
    Draft::new(subject, standing.encode(), Bytes::new())
}

/// Each way in which the records can show that entries before `FAR` are missing.
fn long_gaps() -> [Vec<Draft>; 3] {
    [
        vec![entry(0), entry(FAR)],
        vec![standing(FAR - 1), entry(FAR)],
        vec![entry(FAR), standing(FAR)],
    ]
}

fn damage_after_recovery(disk: &SimDisk) -> GroupDamage {
    reopen(disk, async |opened| {
        assert_eq!(opened.log.log_state(G1).last, Some(id(1, FAR)));
        opened.log.group_damage(G1)
    })
}

#[test]
fn long_gap_is_reported_by_its_last_entry() {
    let expected = GroupDamage {
        tail_lost: true,
        entries: vec![FAR - 1],
        ..GroupDamage::default()
    };
    for records in long_gaps() {
        let disk = log_with(&records);
        for start in 0..2 {
            assert_eq!(damage_after_recovery(&disk), expected, "start {start}");
        }
    }
}

#[test]
fn long_gap_is_harmless_once_it_is_purged() {
    for mut records in long_gaps() {
        records.push(purge(FAR - 1));
        assert!(damage_after_recovery(&log_with(&records)).is_whole());
    }
}

/// Why the log does not open.
fn rejection(disk: &SimDisk) -> String {
    sim::run(1, async {
        let opened = open_with(disk, small(), CompleteUpTo::default()).await;
        opened.err().unwrap().to_string()
    })
}

#[test]
fn impossible_counter_is_rejected_with_a_fix() {
    let index = log_with(&[entry(u64::MAX)]);
    let batch = log_with_batch(u64::MAX / 2 + 1, &[entry(0)]);
    for disk in [index, batch] {
        let error = rejection(&disk);
        assert!(error.contains("out of range"), "{error}");
        assert!(error.contains("restore a backup"), "{error}");
    }
}
