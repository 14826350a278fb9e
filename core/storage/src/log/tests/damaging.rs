//! Damage affects only the groups and items whose bytes are damaged. Corrupt data is never
//! returned.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::disk::Open;
use minikv_base::ids::GroupId;
use minikv_sim::{self as sim, PowerCut, SimDisk};

use super::harness::*;
use super::layout::{ByteRangeKind, layout, log_id};
use crate::log::checksum::Stamp;
use crate::log::record::{RecordHeader, RecordSubject};
use crate::log::*;

/// A log with every kind of record in it, all of them covered by a later batch.
fn full_log(rolls: bool) -> SimDisk {
    let disk = disk(1);
    sim::run(1, async {
        let opened = open(&disk).await;
        let log = &opened.log;
        log.voted(G1, b"old vote").await.unwrap();
        log.appended(G1, (0..4).map(|i| entry(1, i, 45, 30)).collect())
            .await
            .unwrap();
        log.appended(G2, vec![entry(1, 0, 9, 0), entry(1, 1, 9, 20)])
            .await
            .unwrap();
        log.truncated(G1, Some(2)).await.unwrap();
        log.appended(G1, (3..6).map(|i| entry(2, i, 41, 70)).collect())
            .await
            .unwrap();
        log.purged(G1, id(1, 0)).await.unwrap();
        log.voted(G1, b"new vote").await.unwrap();
        log.voted(G2, b"other").await.unwrap();
        let location = log.framed(1, 500).await.unwrap();
        log.framed(2, 500).await.unwrap();
        log.empty_segment(Stream::Blob, 1, &Just(location))
            .await
            .unwrap();
        log.appended(GroupId(9), vec![entry(1, 0, 10, 10)])
            .await
            .unwrap();
        let (ack, done) = ack();
        log.remove_group(GroupId(9), ack).unwrap();
        done.await.unwrap().unwrap();
        if rolls {
            for index in 6..16 {
                log.appended(G1, vec![entry(2, index, 100, 5000)])
                    .await
                    .unwrap();
            }
        }
        clock::sleep(Duration::from_secs(1)).await;
    });
    disk
}

/// Only this frame is live.
struct Just(LogLocation);

impl Liveness for Just {
    fn live_items(&self, _: Stream, _: u32) -> Result<Vec<(LogItem, LogLocation)>, Cause> {
        Ok(vec![(frame_item(1), self.0)])
    }
    fn relocate(&self, _: &LogItem, _: LogLocation, _: LogLocation) -> Result<bool, Cause> {
        Ok(true)
    }
}

/// The state that a group's log reports.
#[derive(Clone, PartialEq, Debug)]
struct Group {
    state: LogState,
    group_damage: GroupDamage,
    /// Each entry here, or why it cannot be read.
    entries: Vec<Result<LogEntry, LogError>>,
}

#[derive(Clone, PartialEq, Debug)]
struct RecoveredContents {
    groups: Vec<(GroupId, Group)>,
    /// Every item found, and whether it can be read.
    items: Vec<(LogItem, Result<bytes::Bytes, ReadError>)>,
    /// The blocks of the items, each read alone.
    blocks: Vec<(LogLocation, Vec<Option<bytes::Bytes>>)>,
    damage: Vec<Damage>,
}

fn look(disk: &SimDisk) -> RecoveredContents {
    reopen(disk, async |opened| {
        let log = &opened.log;
        let mut groups = Vec::new();
        for group in [G1, G2, GroupId(9)] {
            let state = log.log_state(group);
            let mut entries = Vec::new();
            let first = state.purged.map_or(0, |id| id.index + 1);
            for index in first..state.last.map_or(0, |id| id.index + 1) {
                let read = log
                    .entries(group, index..index + 1, 1, EntryPart::Whole)
                    .await;
                entries.push(read.map(|mut list| list.remove(0)));
            }
            let group_damage = log.group_damage(group);
            groups.push((
                group,
                Group {
                    state,
                    group_damage,
                    entries,
                },
            ));
        }
        let (mut items, mut blocks) = (Vec::new(), Vec::new());
        for seen in &opened.seen {
            items.push((seen.item, log.read(seen.location, &seen.item).await));
            blocks.push((seen.location, blocks_of(log, seen).await));
        }
        RecoveredContents {
            groups,
            items,
            blocks,
            damage: opened.recovered.damage.clone(),
        }
    })
}

/// The damage that a bit flip may cause to the intact log `sound`.
fn expected(sound: &RecoveredContents, what: ByteRangeKind) -> Vec<GroupDamage> {
    let mut group_damages: Vec<GroupDamage> = sound
        .groups
        .iter()
        .map(|(_, group)| group.group_damage.clone())
        .collect();
    let (subject, only_payload) = match what {
        ByteRangeKind::RecordHeader(subject) | ByteRangeKind::Head(subject) => (subject, false),
        ByteRangeKind::Payload(subject) => (subject, true),
        ByteRangeKind::SegmentHeader
        | ByteRangeKind::BatchHeader
        | ByteRangeKind::Table
        | ByteRangeKind::Padding => {
            return group_damages;
        }
    };
    for ((group, found), group_damage) in sound.groups.iter().zip(&mut group_damages) {
        match subject {
            RecordSubject::Entry { group: of, id } if of == *group => {
                // Truncated and purged entries do not matter any more.
                let here = found.entries.iter().flatten().any(|entry| entry.id == id);
                if here && only_payload {
                    group_damage.payloads = vec![id.index];
                } else if here {
                    group_damage.entries = vec![id.index];
                }
            }
            _ => {}
        }
    }
    group_damages
}

/// Flips a bit in every byte of every segment, one at a time.
fn flip_everything(disk: &SimDisk, stream: Stream, rolled: bool) -> usize {
    let sound = look(&disk.after_kill());
    assert!(sound.damage.is_empty());
    let mut flips = 0;
    let mut votes = Vec::new();
    for spot in layout(disk, stream) {
        // Every field of every header gets a flip. Of payloads a few bytes are enough.
        let step = match spot.what {
            ByteRangeKind::Payload(_) if spot.bytes.end - spot.bytes.start > 1000 => 499,
            ByteRangeKind::Payload(_) | ByteRangeKind::Head(_) => 19,
            ByteRangeKind::SegmentHeader => 61,
            _ if rolled => 11,
            _ => 3,
        };
        for byte in spot.bytes.clone().step_by(step) {
            let bad = disk.after_kill();
            bad.flip_bit(&spot.path, byte, (byte % 8) as u8).unwrap();
            let found = look(&bad);
            flips += 1;
            let context = format!("{spot:?} byte {byte}: {:?}", found.damage);
            if spot.last && spot.what == ByteRangeKind::BatchHeader {
                // The batch that covers the others: nothing is lost with it.
                assert_eq!(found.groups, sound.groups, "{context}");
                continue;
            }
            for (((group, was), (_, is)), may) in sound
                .groups
                .iter()
                .zip(&found.groups)
                .zip(expected(&sound, spot.what))
            {
                let mut group_damage = is.group_damage.clone();
                if group_damage.vote_lost {
                    // Only by the newest vote of the same group.
                    let of = RecordSubject::Vote { group: *group };
                    let vote = spot.what == ByteRangeKind::RecordHeader(of)
                        || spot.what == ByteRangeKind::Head(of);
                    assert!(vote, "{context}");
                    votes.push(spot.position);
                    group_damage.vote_lost = false;
                } else {
                    assert_eq!(is.state.vote, was.state.vote, "{context}");
                }
                assert_eq!(group_damage, may, "{group} {context}");
                assert_eq!(is.state.last, was.state.last, "{group} {context}");
                assert_eq!(is.state.purged, was.state.purged, "{group} {context}");
                for (is, was) in is.entries.iter().zip(&was.entries) {
                    match is {
                        Ok(entry) => assert_eq!(Ok(entry), was.as_ref(), "{context}"),
                        Err(error) => {
                            assert!(matches!(error, LogError::EntryDamaged { .. }), "{context}");
                        }
                    }
                }
            }
            for (item, read) in &found.items {
                let right = sound.items.iter().filter(|(of, _)| of == item);
                match read {
                    Ok(bytes) => assert!(right.clone().any(|(_, read)| read == &Ok(bytes.clone()))),
                    Err(error) => assert!(matches!(error, ReadError::Damaged(_)), "{context}"),
                }
            }
            for (location, blocks) in &found.blocks {
                let (_, right) = sound.blocks.iter().find(|(at, _)| at == location).unwrap();
                let mut pairs = blocks.iter().zip(right);
                assert!(
                    pairs.all(|(is, was)| is.is_none() || is == was),
                    "{context}"
                );
            }
            if stream == Stream::Blob && matches!(spot.what, ByteRangeKind::Head(_)) {
                assert_eq!(found.items, sound.items, "{context}");
            }
            // Payloads and block checksums in the blob stream are verified by their readers.
            let unseen = stream == Stream::Blob
                && matches!(
                    spot.what,
                    ByteRangeKind::Payload(_) | ByteRangeKind::Head(_)
                );
            let harmless = unseen
                || spot.what == ByteRangeKind::Padding
                || (spot.what == ByteRangeKind::SegmentHeader && byte % 2048 >= 48);
            assert_eq!(
                found.damage.is_empty(),
                harmless,
                "damage must be reported: {context}"
            );
            // Another start reports the same damage, except for what was repaired.
            let again = look(&bad);
            assert_eq!(again.groups, found.groups, "{context}");
        }
    }
    if stream == Stream::Meta {
        votes.dedup();
        // A standing record in a later segment repeats it.
        let spots = if rolled { 0 } else { 4 };
        assert_eq!(
            votes.len(),
            spots,
            "header and bytes of two votes, not of older ones"
        );
    }
    flips
}

#[test]
#[ignore = "slow"]
fn bit_flip_in_the_meta_stream_affects_only_what_it_touches() {
    let flips = flip_everything(&full_log(false), Stream::Meta, false);
    assert!(flips > 600, "{flips}");
}

#[test]
fn bit_flip_in_the_blob_stream_affects_only_what_it_touches() {
    let flips = flip_everything(&full_log(false), Stream::Blob, false);
    assert!(flips > 200, "{flips}");
}

#[test]
#[ignore = "slow"]
fn bit_flip_in_a_frame_with_block_checksums_never_reaches_a_reader() {
    let disk = disk(1);
    sim::run(1, async {
        let opened = open_with(&disk, for_blocks(), CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        let location = log.framed(1, 33 << 10).await.unwrap();
        let moved = log.empty_segment(Stream::Blob, 1, &Just(location)).await;
        assert_eq!(moved.unwrap().items, 1);
        clock::sleep(Duration::from_secs(1)).await;
    });
    let sound = look(&disk.after_kill());
    let blocks = sound.blocks.iter().flat_map(|(_, blocks)| blocks);
    assert_eq!(blocks.flatten().count(), 6, "the frame and its moved copy");
    let flips = flip_everything(&disk, Stream::Blob, true);
    assert!(flips > 200, "{flips}");
}

/// A misdirected read returns intact blocks of another frame.
#[test]
fn blocks_of_another_frame_are_rejected() {
    sim::run(1, async {
        let opened = open_with(&disk(1), for_blocks(), CompleteUpTo::default()).await;
        let log = opened.unwrap().log;
        let location = log.framed(1, 33 << 10).await.unwrap();
        assert!(
            log.read_part(location, &frame_item(1), 0..1)
                .await
                .is_some()
        );
        assert_eq!(log.read_part(location, &frame_item(2), 0..1).await, None);
    });
}

/// Standing records in later segments repeat the votes of earlier ones.
#[test]
#[ignore = "slow"]
fn bit_flip_in_any_of_several_segments_affects_only_what_it_touches() {
    let flips = flip_everything(&full_log(true), Stream::Meta, true);
    assert!(flips > 400, "{flips}");
}

fn flip(disk: &SimDisk, wanted: impl Fn(ByteRangeKind) -> bool) {
    let spots = layout(disk, Stream::Meta);
    let spot = spots.iter().rfind(|spot| wanted(spot.what)).unwrap();
    disk.flip_bit(
        &spot.path,
        (spot.bytes.start + 9).min(spot.bytes.end - 1),
        3,
    )
    .unwrap();
}

async fn declare_repaired(log: &Log, group: GroupId) {
    let (ack, done) = ack();
    log.declare_repaired(group, ack).unwrap();
    done.await.unwrap().unwrap();
}

/// The log must remember that a vote was lost, even after the segment with that vote is deleted.
#[test]
fn lost_vote_stays_lost_until_the_group_is_repaired() {
    let disk = full_log(false);
    flip(&disk, |what| {
        what == ByteRangeKind::RecordHeader(RecordSubject::Vote { group: G1 })
    });
    let lost = |log: &Log| [G1, G2].map(|group| log.group_damage(group).vote_lost);
    reopen(&disk, async |opened| {
        let log = &opened.log;
        assert_eq!(lost(log), [true, false]);
        assert_eq!(log.log_state(G1).vote.unwrap(), "old vote");
        for index in 6..20 {
            log.appended(G1, vec![entry(2, index, 100, 3000)])
                .await
                .unwrap();
        }
        log.purged(G1, id(2, 19)).await.unwrap();
        log.purged(G2, id(1, 1)).await.unwrap();
        assert!(log.unlink(Stream::Meta, 1).await.unwrap());
    });
    reopen(&disk, async |opened| {
        assert_eq!(lost(&opened.log), [true, false]);
        declare_repaired(&opened.log, G1).await;
        assert_eq!(lost(&opened.log), [false, false]);
    });
    reopen(&disk, async |opened| {
        assert_eq!(lost(&opened.log), [false, false])
    });
}

/// A later vote replaces the lost one.
#[test]
fn new_vote_replaces_a_lost_one() {
    let disk = full_log(false);
    flip(&disk, |what| {
        what == ByteRangeKind::Head(RecordSubject::Vote { group: G2 })
    });
    reopen(&disk, async |opened| {
        assert!(opened.log.group_damage(G2).vote_lost);
        opened.log.voted(G2, b"third").await.unwrap();
        assert!(opened.log.group_damage(G2).is_whole());
    });
    reopen(&disk, async |opened| {
        assert!(opened.log.group_damage(G2).is_whole());
        assert_eq!(opened.log.log_state(G2).vote.unwrap(), "third");
    });
}

/// A checkpoint that covers damaged entries repairs the log; so does truncating them.
#[test]
fn purge_or_truncation_clears_a_damaged_entry() {
    let of = |index| RecordSubject::Entry {
        group: G1,
        id: id(2, index),
    };
    for (index, purge) in [(3, true), (5, false)] {
        let disk = full_log(false);
        flip(&disk, |what| what == ByteRangeKind::Head(of(index)));
        reopen(&disk, async |opened| {
            let log = &opened.log;
            assert_eq!(log.group_damage(G1).entries, [index]);
            let before = log
                .entries(G1, 0..index, usize::MAX, EntryPart::Head)
                .await
                .unwrap();
            assert_eq!(before.len() as u64, index - 1, "earlier entries are intact");
            match purge {
                true => log.purged(G1, id(2, index)).await.unwrap(),
                false => log.truncated(G1, Some(index - 1)).await.unwrap(),
            }
            assert!(log.group_damage(G1).is_whole());
        });
        reopen(&disk, async |opened| {
            assert!(opened.log.group_damage(G1).is_whole())
        });
    }
}

/// A damaged payload affects one object, not the group: an entry can be applied without its
/// payload, but not sent without it.
#[test]
fn entry_with_a_damaged_payload_is_applied_but_never_sent() {
    let disk = full_log(false);
    let subject = RecordSubject::Entry {
        group: G1,
        id: id(2, 4),
    };
    flip(&disk, |what| what == ByteRangeKind::Payload(subject));
    reopen(&disk, async |opened| {
        let log = &opened.log;
        assert_eq!(log.group_damage(G1).payloads, [4]);
        let applied = log
            .entries(G1, 4..6, usize::MAX, EntryPart::Head)
            .await
            .unwrap();
        assert!(applied[0].payload_damaged && !applied[1].payload_damaged);
        assert_eq!(applied[0].head(), entry(2, 4, 41, 70).head());
        let sent = log.entries(G1, 4..6, usize::MAX, EntryPart::Whole).await;
        assert!(matches!(sent, Err(LogError::EntryDamaged { index: 4, .. })));
        let location = opened
            .seen
            .iter()
            .map(|seen| seen.location)
            .find(|location| location.position == layout_position(&disk, subject));
        let item = LogItem::Payload(minikv_base::ids::PayloadId {
            group: G1,
            index: 4,
            term: 2,
        });
        assert!(matches!(
            log.read(location.unwrap(), &item).await,
            Err(ReadError::Damaged(_))
        ));
    });
}

fn layout_position(disk: &SimDisk, subject: RecordSubject) -> Position {
    let spots = layout(disk, Stream::Meta);
    spots
        .iter()
        .find(|spot| spot.what == ByteRangeKind::RecordHeader(subject))
        .unwrap()
        .position
}

/// The headers of a batch and of one of its records are damaged. The record's group is unknown, so
/// every group's tail is suspect.
#[test]
fn unidentified_damage_affects_every_group_until_a_standing_record() {
    for rolls in [false, true] {
        let disk = full_log(rolls);
        let spots = layout(&disk, Stream::Meta);
        let first = RecordSubject::Entry {
            group: G2,
            id: id(1, 0),
        };
        let at = spots
            .iter()
            .position(|spot| spot.what == ByteRangeKind::RecordHeader(first))
            .unwrap();
        let batch = spots[..at]
            .iter()
            .rfind(|spot| spot.what == ByteRangeKind::BatchHeader)
            .unwrap();
        disk.flip_bit(&batch.path, batch.bytes.start + 20, 0)
            .unwrap();
        disk.flip_bit(&batch.path, spots[at].bytes.start + 20, 0)
            .unwrap();
        reopen(&disk, async |opened| {
            let scopes = opened
                .recovered
                .damage
                .iter()
                .map(|damage| damage.scope.clone());
            assert!(scopes.clone().any(|scope| scope == DamageScope::AllGroups));
            // Entry 0 of G2 is lost in either case, as its neighbors or the standing record show.
            assert!(
                opened.log.group_damage(G2).tail_lost || opened.log.group_damage(G2).entries == [0]
            );
            let g1 = opened.log.group_damage(G1);
            assert_eq!(
                (g1.tail_lost, g1.vote_lost),
                (!rolls, false),
                "a later vote exists"
            );
        });
    }
}

#[test]
fn damaged_seal_is_harmless_only_if_the_batch_before_it_is_readable() {
    for (batches, scope) in [(1, DamageScope::Nobody), (2, DamageScope::AllGroups)] {
        let disk = full_log(true);
        let mut spots = layout(&disk, Stream::Meta);
        spots.retain(|spot| spot.position.segment() == 1);
        let mut headers = spots
            .iter()
            .filter(|spot| spot.what == ByteRangeKind::BatchHeader);
        let from = headers.nth_back(batches - 1).unwrap().bytes.start;
        for spot in spots.iter().filter(|spot| spot.bytes.start >= from) {
            disk.flip_bit(&spot.path, spot.bytes.start, 0).unwrap();
        }
        let damage = look(&disk).damage;
        let scopes: Vec<_> = damage.iter().map(|damage| &damage.scope).collect();
        assert_eq!(scopes.first(), Some(&&scope), "{damage:?}");
    }
}

/// The unsynced batch after the last acknowledged one is not damage, however much of it survives.
#[test]
fn torn_tail_is_truncated_and_not_reported_as_damage() {
    let disk = full_log(false);
    sim::run(1, async {
        let opened = open(&disk).await;
        disk.fail_next(sim::OpKind::Sync, sim::Fault::Hang);
        let (ack, _) = ack();
        opened
            .log
            .append(G1, vec![entry(2, 6, 30, 3000), entry(2, 7, 30, 3000)], ack)
            .unwrap();
        clock::sleep(Duration::from_millis(10)).await;
    });
    for page in 0..3 {
        for keep in [512, 1024, 3584] {
            let disk = disk.after_power_cut(&PowerCut::Torn { page, keep });
            let found = look(&disk);
            assert!(found.damage.is_empty(), "{:?}", found.damage);
            let last = found.groups[0].1.state.last.unwrap().index;
            assert!((5..=6).contains(&last), "{last}");
        }
    }
}

/// Old intact records remain at their positions past a truncation point. A torn batch written over
/// them must not make them valid again.
#[test]
fn record_of_an_earlier_incarnation_is_not_part_of_a_torn_batch() {
    let disk = full_log(false);
    let subject = RecordSubject::Entry {
        group: G1,
        id: id(2, 6),
    };
    sim::run(1, async {
        let opened = open(&disk).await;
        disk.fail_next(sim::OpKind::Sync, sim::Fault::Hang);
        let (ack, _) = ack();
        opened
            .log
            .append(G1, vec![entry(2, 6, 30, 100), entry(2, 7, 30, 100)], ack)
            .unwrap();
        clock::sleep(Duration::from_millis(10)).await;
    });
    let written = disk.after_kill();
    let spots = layout(&written, Stream::Meta);
    let spot = spots
        .iter()
        .find(|spot| spot.what == ByteRangeKind::RecordHeader(subject))
        .unwrap();
    let bytes = written.contents(&spot.path).unwrap();
    let start = spot.bytes.start as usize;
    let header = RecordHeader::decode(&bytes[start..], spot.position).unwrap();
    let older = RecordHeader {
        stamp: Stamp::of(log_id(&disk), 1),
        ..header
    };
    assert_ne!(older.stamp, header.stamp);
    written
        .overwrite(&spot.path, spot.bytes.start, &older.encode())
        .unwrap();
    let found = look(&written);
    assert!(found.damage.is_empty());
    assert_eq!(found.groups[0].1.state.last, Some(id(2, 5)));
}

/// Users control bytes that recovery scans. This user knows everything except the log's secret.
#[test]
fn user_data_is_not_mistaken_for_a_batch() {
    use crate::log::batch::{BatchSequence, lay_out};
    let forged = |position, log_id| {
        let incarnation = 9;
        let chain = BatchSequence {
            stream: Stream::Meta,
            stamp: Stamp::of(log_id, incarnation),
            incarnation,
            number: 1 << 40,
        };
        let flags = 0;
        lay_out(&chain, flags, position, Position::new(1, 30_000), [].iter())
            .parts
            .concat()
    };
    let subject = RecordSubject::Entry {
        group: G1,
        id: id(1, 0),
    };
    let torn = |payload: Vec<u8>| {
        let disk = disk(1);
        sim::run(1, async {
            let opened = open(&disk).await;
            disk.fail_next(sim::OpKind::Sync, sim::Fault::Hang);
            let payload_len = payload.len() as u32;
            let entry = LogEntry {
                bytes: payload.into(),
                payload_len,
                ..entry(1, 0, 0, 0)
            };
            opened.log.append(G1, vec![entry], ack().0).unwrap();
            clock::sleep(Duration::from_millis(10)).await;
        });
        disk.after_kill()
    };
    let first = torn(vec![0; 2048]);
    let spots = layout(&first, Stream::Meta);
    let payload = spots
        .iter()
        .find(|spot| spot.what == ByteRangeKind::Payload(subject))
        .unwrap();
    let header = spots
        .iter()
        .rfind(|spot| spot.what == ByteRangeKind::BatchHeader)
        .unwrap();
    for (secret, believed) in [(12345, false), (log_id(&first), true)] {
        let bytes = (0..2048 / 64)
            .flat_map(|n| forged(payload.position.plus(64 * n), secret))
            .collect::<Vec<u8>>();
        let disk = torn(bytes);
        assert_eq!(
            log_id(&disk),
            log_id(&first),
            "the same seed draws the same secret"
        );
        disk.flip_bit(&header.path, header.bytes.start + 3, 0)
            .unwrap();
        let found = look(&disk);
        assert_eq!(!found.damage.is_empty(), believed, "{:?}", found.damage);
        assert_eq!(found.groups[0].1.state.last, None);
    }
}

/// The batch that records a cut may be damaged later. What follows it must still be found.
#[test]
fn damaged_opening_batch_inside_a_truncated_batch_hides_nothing() {
    let disk = full_log(false);
    sim::run(1, async {
        let opened = open(&disk).await;
        disk.fail_next(sim::OpKind::Sync, sim::Fault::Hang);
        let entries = (6..22).map(|index| entry(2, index, 30, 100)).collect();
        opened.log.append(G1, entries, ack().0).unwrap();
        clock::sleep(Duration::from_millis(10)).await;
    });
    // Some bytes of the batch reached the disk, and so did some records.
    let part = |sectors: usize| {
        let (page, keep) = (sectors / 8, sectors % 8 * 512);
        let disk = disk.after_power_cut(&PowerCut::Torn { page, keep });
        let last = look(&disk.after_kill()).groups[0]
            .1
            .state
            .last
            .unwrap()
            .index;
        (6..21).contains(&last).then_some((disk, last))
    };
    let (disk, last) = (0..32).find_map(part).unwrap();
    reopen(&disk, async |opened| {
        let log = &opened.log;
        log.appended(G1, vec![entry(3, last + 1, 30, 30)])
            .await
            .unwrap();
        log.voted(G2, b"after the cut").await.unwrap();
        clock::sleep(Duration::from_secs(1)).await;
    });
    let bytes = disk.contents(dir().join("meta-0000000001.seg")).unwrap();
    let opening = (0..bytes.len()).step_by(8).rev().find_map(|at| {
        let position = Position::new(1, at as u32);
        let header = crate::log::batch::BatchHeader::decode(
            &bytes[at..],
            Stream::Meta,
            position,
            log_id(&disk),
        );
        header
            .ok()
            .filter(|header| header.flags & crate::log::batch::OPENING != 0)
    });
    let opening = opening.unwrap();
    for byte in [0, 30, 50] {
        let disk = disk.after_kill();
        let at = u64::from(opening.position.offset()) + byte;
        disk.flip_bit(dir().join("meta-0000000001.seg"), at, 1)
            .unwrap();
        let found = look(&disk);
        let scopes: Vec<&DamageScope> = found.damage.iter().map(|damage| &damage.scope).collect();
        assert_eq!(scopes, [&DamageScope::Nobody], "{:?}", found.damage);
        let groups: Vec<&Group> = found.groups.iter().map(|(_, group)| group).collect();
        assert_eq!(groups[0].state.last, Some(id(3, last + 1)));
        assert!(groups[0].group_damage.is_whole() && groups[1].group_damage.is_whole());
        assert_eq!(groups[1].state.vote.as_deref(), Some(&b"after the cut"[..]));
    }
}

/// The record that removes the group cannot be read, but the next segment's standing records do not name the group.
#[test]
fn group_stays_removed_when_its_removal_record_is_lost() {
    let disk = full_log(true);
    let gone = GroupId(9);
    assert_eq!(
        look(&disk.after_kill()).groups[2].1.state,
        LogState::default()
    );
    let spots = layout(&disk, Stream::Meta);
    let removal = ByteRangeKind::RecordHeader(RecordSubject::Remove { group: gone });
    let at = spots.iter().position(|spot| spot.what == removal).unwrap();
    let batch = spots[..at]
        .iter()
        .rfind(|spot| spot.what == ByteRangeKind::BatchHeader)
        .unwrap();
    disk.flip_bit(&batch.path, batch.bytes.start + 20, 0)
        .unwrap();
    disk.flip_bit(&batch.path, spots[at].bytes.start + 20, 0)
        .unwrap();
    let found = look(&disk);
    assert!(
        found
            .damage
            .iter()
            .any(|damage| damage.scope == DamageScope::AllGroups)
    );
    assert_eq!(found.groups[2].1.state, LogState::default());
}

/// An intact record of a kind that this version does not know: opening fails and changes nothing.
#[test]
fn record_from_a_newer_version_fails_the_open() {
    let disk = full_log(false);
    let spots = layout(&disk, Stream::Meta);
    let vote = ByteRangeKind::RecordHeader(RecordSubject::Vote { group: G1 });
    let spot = spots.iter().find(|spot| spot.what == vote).unwrap();
    let mut header = disk.contents(&spot.path).unwrap();
    header = header[spot.bytes.start as usize..spot.bytes.end as usize].to_vec();
    header[3] = 99;
    let crc = crate::log::checksum::crc32c(&header[..68]).to_le_bytes();
    header[68..].copy_from_slice(&crc);
    disk.overwrite(&spot.path, spot.bytes.start, &header)
        .unwrap();
    let before = disk.digest();
    let error = sim::run(1, async {
        open_with(&disk, small(), CompleteUpTo::default())
            .await
            .err()
            .unwrap()
    });
    assert!(matches!(error, LogError::Newer { .. }), "{error}");
    assert_eq!(disk.digest(), before);
}

/// Both copies of a header are damaged. The file's name and the other segments have everything that they contained.
#[test]
fn lost_header_page_is_rewritten() {
    let disk = full_log(true);
    let sound = look(&disk.after_kill());
    let path = dir().join("meta-0000000002.seg");
    let page = disk.contents(&path).unwrap()[..4096].to_vec();
    disk.overwrite(&path, 0, &vec![0xFF; 4096]).unwrap();
    let found = look(&disk);
    assert_eq!(found.groups, sound.groups);
    assert_eq!(found.damage.len(), 1);
    assert_eq!(disk.contents(&path).unwrap()[..4096], page);
    assert!(look(&disk).damage.is_empty());
}

/// A file of another log, or under the name of another segment, is an operator's mistake, not damage.
#[test]
fn foreign_segment_fails_the_open() {
    let disk = full_log(true);
    let other = {
        let other = super::harness::disk(2);
        sim::run(77, async { drop(open(&other).await) });
        other.contents(dir().join("meta-0000000001.seg")).unwrap()
    };
    let second = disk.contents(dir().join("meta-0000000002.seg")).unwrap();
    for wrong in [other, second] {
        let disk = disk.after_kill();
        disk.overwrite(dir().join("meta-0000000001.seg"), 0, &wrong)
            .unwrap();
        let before = disk.digest();
        let opened = sim::run(1, async {
            open_with(&disk, small(), CompleteUpTo::default())
                .await
                .err()
        });
        assert!(matches!(opened, Some(LogError::Io { .. })), "{opened:?}");
        assert_eq!(disk.digest(), before);
    }
}

/// A failed read is repeated page by page. If nothing on the disk can be read, the log does not open. Neither counts
/// as a torn tail.
#[test]
fn reads_that_fail_during_recovery_lose_nothing() {
    let disk = full_log(true);
    let sound = look(&disk.after_kill());
    let reads = {
        let disk = disk.after_kill();
        disk.count_reads(true);
        look(&disk);
        disk.history()
    };
    let mut survived = 0;
    for read in reads.iter().filter(|op| op.kind == sim::OpKind::Read) {
        let disk = disk.after_kill();
        disk.count_reads(true);
        disk.fail_at(read.number, sim::Fault::Eio);
        let opened = sim::run(1, async {
            open_with(&disk, small(), CompleteUpTo::default())
                .await
                .is_ok()
        });
        survived += usize::from(opened);
        disk.clear_faults();
        assert_eq!(look(&disk).groups, sound.groups);
    }
    assert!(survived > 3, "{survived}");
    let before = disk.digest();
    disk.fail_rate(sim::OpKind::Read, 1_000_000, sim::Fault::Eio);
    let opened = sim::run(1, async {
        open_with(&disk, small(), CompleteUpTo::default())
            .await
            .err()
    });
    assert!(matches!(opened, Some(LogError::Io { .. })), "{opened:?}");
    assert_eq!(disk.digest(), before);
}

/// Intact entries before a damaged one are returned, even if more were requested.
#[test]
fn entries_before_a_damaged_one_are_returned() {
    let disk = full_log(false);
    let subject = RecordSubject::Entry {
        group: G1,
        id: id(2, 4),
    };
    flip(&disk, |what| what == ByteRangeKind::Head(subject));
    reopen(&disk, async |opened| {
        let log = &opened.log;
        log.appended(G1, vec![entry(2, 6, 30, 30)]).await.unwrap();
        let given = log.all(G1).await.unwrap();
        let indexes: Vec<u64> = given.iter().map(|entry| entry.id.index).collect();
        assert_eq!(indexes, [1, 2, 3]);
        let first = log.entries(G1, 4..7, usize::MAX, EntryPart::Head).await;
        assert!(matches!(
            first,
            Err(LogError::EntryDamaged { index: 4, .. })
        ));
    });
}

/// Includes the cuts that remove only padding, after which the last record still verifies.
#[test]
fn segment_truncated_at_any_boundary_opens_and_reports_the_loss() {
    let whole = full_log(false);
    for stream in Stream::ALL {
        let spots = layout(&whole, stream);
        let last = spots.iter().find(|spot| spot.last).unwrap();
        let bytes = whole.contents(&last.path).unwrap();
        let spots = spots.iter().filter(|spot| spot.path == last.path);
        for length in spots.flat_map(|spot| [spot.bytes.start, spot.bytes.end - 1]) {
            let disk = whole.after_kill();
            let is_reported = sim::run(1, async {
                let file = disk.env().disk.open(&last.path, Open::ReadWrite).unwrap();
                file.set_len(length).unwrap();
                !open(&disk).await.recovered.lost.is_empty()
            });
            let lost_data = bytes[length as usize..].iter().any(|byte| *byte != 0);
            assert!(is_reported || !lost_data, "{stream} cut at {length}");
            // The log continues after the loss.
            reopen(&disk.after_kill(), async |opened| {
                opened.log.framed(9, 100).await.unwrap();
            });
        }
    }
}

/// Found by simulation seed 300733.
#[test]
fn scrub_reports_an_entry_that_is_truncated_at_any_byte() {
    let disk = disk(1);
    sim::run(1, async {
        let log = open(&disk).await.log;
        log.appended(G1, vec![entry(1, 0, 45, 30)]).await.unwrap();
        assert!(log.scrub_entries(G1, 0, 1 << 20).await.damaged.is_empty());
        let spots = layout(&disk, Stream::Meta);
        let is_command = |what| matches!(what, ByteRangeKind::Head(RecordSubject::Entry { .. }));
        let command = spots.iter().find(|spot| is_command(spot.what)).unwrap();
        let file = disk
            .env()
            .disk
            .open(&command.path, Open::ReadWrite)
            .unwrap();
        for length in (command.bytes.end - 200..command.bytes.end).rev() {
            file.set_len(length).unwrap();
            let scrubbed = log.scrub_entries(G1, 0, 1 << 20).await;
            assert_eq!(scrubbed.damaged, [0], "truncated at {length}");
        }
    });
}
