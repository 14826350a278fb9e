//! Decides which segments a log has lost. Pure.
//!
//! ```text
//!   oldest ........ needed_from ................................ newest (manifest) | spare
//!   gaps are normal: compaction | every segment must exist, and hold its batches   | may be missing
//! ```
//! Always true:
//! * no crash of an undamaged log makes a segment look lost;
//! * a truncated segment counts as intact only if its contents provably end before the cut.
//!
//! Elsewhere: older segments, which are needed only if the location index names them (`store::lost_segments`), and segments that
//! are lost while the log is open (`file_check`).

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use super::batch;
use super::location::{LogLocation, Position, Stream};
use super::record;
use super::segment::{FIRST_BATCH, Segment};

/// A fault that affects a segment file as a whole.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SegmentFault {
    Missing,
    /// The file is shorter than when it was created.
    Truncated {
        length: u64,
    },
    /// The file has its full length but different contents, which the string describes.
    Overwritten(Arc<str>),
}

impl SegmentFault {
    /// Whether the fault destroyed the record at this location in the segment.
    pub fn affects(&self, location: LogLocation) -> bool {
        match self {
            SegmentFault::Truncated { length } => {
                let start = u64::from(location.position.offset());
                start + record::HEADER as u64 + u64::from(location.len) > *length
            }
            SegmentFault::Missing | SegmentFault::Overwritten(_) => true,
        }
    }
}

/// A segment whose records are lost, all of them or those after some point.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LostSegment {
    pub stream: Stream,
    pub number: u32,
    pub fault: SegmentFault,
}

impl fmt::Display for LostSegment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "log/{} ", Segment::name(self.stream, self.number))?;
        match &self.fault {
            SegmentFault::Missing => write!(f, "is missing"),
            SegmentFault::Truncated { length: 0 } => write!(f, "is empty"),
            SegmentFault::Truncated { length } => write!(f, "is truncated to {length} bytes"),
            SegmentFault::Overwritten(what) => write!(f, "is overwritten: {what}"),
        }
    }
}

/// A scan's findings for one segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ScannedSegment {
    /// The file's length, if it is shorter than when it was created.
    pub truncated_to: Option<u64>,
    pub header_damaged: bool,
    pub has_batches: bool,
    pub sealed: bool,
}

/// The findings for one stream after its scan.
pub(super) struct Evidence<'a> {
    pub stream: Stream,
    /// Every segment that exists, from the start of the scan on.
    pub scanned: &'a BTreeMap<u32, ScannedSegment>,
    /// Where the valid records end.
    pub end: Position,
    /// Whether non-zero bytes follow `end`.
    pub torn: bool,
    /// The first needed segment. Compaction has deleted neither it nor any later segment.
    pub needed_from: u32,
    /// The newest segment known to have had a durable batch, or 0 if unknown.
    pub newest: u32,
    /// Losses up to this segment were handled by an earlier recovery.
    pub accounted: u32,
}

#[derive(PartialEq, Eq, Debug, Default)]
pub(super) struct Losses {
    /// Ascending.
    pub segments: Vec<LostSegment>,
    /// If the stream's tail is lost, the last segment that it may have reached. No later record
    /// describes the tail's contents.
    pub tail: Option<u32>,
}

pub(super) fn find(evidence: &Evidence<'_>) -> Losses {
    let Evidence { scanned, end, .. } = *evidence;
    let with_batches = scanned.iter().rfind(|(_, one)| one.has_batches);
    let last_used = with_batches.map_or(0, |(number, _)| *number);
    let newest = evidence.newest;
    let newest_is_gone =
        newest > 0 && (last_used < newest || end <= Position::new(newest, FIRST_BATCH));
    // Batches have no gaps between them, so zeros after the last one prove that none followed.
    let end_is_cut = scanned.get(&end.segment()).is_some_and(|one| {
        let proof = u64::from(end.offset()) + batch::HEADER as u64;
        let is_cut = |length| evidence.torn || length < proof;
        !one.sealed && one.truncated_to.is_some_and(is_cut)
    });
    let tail = [
        newest_is_gone.then_some(newest),
        end_is_cut.then_some(end.segment()),
    ];
    let tail = tail.into_iter().flatten().max();

    let first_scanned = scanned.keys().next().copied().unwrap_or(u32::MAX);
    let first = first_scanned.min(evidence.needed_from);
    let last = tail.unwrap_or(last_used.saturating_sub(1));
    let mut segments = Vec::new();
    for number in first.max(evidence.accounted + 1)..=last {
        let fault = match scanned.get(&number) {
            None if number >= evidence.needed_from => SegmentFault::Missing,
            None => continue,
            Some(one) if one.sealed && Some(number) != tail => continue,
            Some(one) => match one.truncated_to {
                Some(length) => SegmentFault::Truncated { length },
                None if one.has_batches && Some(number) != tail => continue,
                None => SegmentFault::Overwritten("it holds no valid records".into()),
            },
        };
        segments.push(LostSegment {
            stream: evidence.stream,
            number,
            fault,
        });
    }
    Losses { segments, tail }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SPARE: ScannedSegment = ScannedSegment {
        truncated_to: None,
        header_damaged: false,
        has_batches: false,
        sealed: false,
    };
    const OPEN: ScannedSegment = ScannedSegment {
        has_batches: true,
        ..SPARE
    };
    const SEALED: ScannedSegment = ScannedSegment {
        sealed: true,
        ..OPEN
    };

    /// The lost segments and the lost tail of a stream that needs everything from segment 3 on, and whose newest segment is 5.
    fn lost(segments: &[(u32, ScannedSegment)], end: (u32, u32)) -> (Vec<u32>, Option<u32>) {
        let losses = find(&Evidence {
            stream: Stream::Meta,
            scanned: &segments.iter().copied().collect(),
            end: Position::new(end.0, end.1),
            torn: false,
            needed_from: 3,
            newest: 5,
            accounted: 0,
        });
        let numbers = losses.segments.iter().map(|lost| lost.number);
        (numbers.collect(), losses.tail)
    }

    fn truncated(segment: ScannedSegment, length: u64) -> ScannedSegment {
        ScannedSegment {
            truncated_to: Some(length),
            ..segment
        }
    }

    #[test]
    fn compacted_segments_and_a_missing_spare_are_not_losses() {
        let segments = [(1, SEALED), (3, SEALED), (4, SEALED), (5, OPEN)];
        assert_eq!(lost(&segments, (5, 9000)), (vec![], None));
    }

    #[test]
    fn gap_among_needed_segments_is_a_loss_but_not_a_lost_tail() {
        let segments = [(3, SEALED), (5, OPEN), (6, SPARE)];
        assert_eq!(lost(&segments, (5, 9000)), (vec![4], None));
    }

    #[test]
    fn missing_or_blank_newest_segment_is_a_lost_tail() {
        let missing = [(3, SEALED), (4, SEALED), (6, SPARE)];
        assert_eq!(lost(&missing, (4, 9000)), (vec![5], Some(5)));
        let blank = [(3, SEALED), (4, SEALED), (5, SPARE), (6, SPARE)];
        assert_eq!(lost(&blank, (5, FIRST_BATCH)), (vec![5], Some(5)));
        assert_eq!(lost(&[], (3, FIRST_BATCH)), (vec![3, 4, 5], Some(5)));
    }

    #[test]
    fn truncation_is_harmless_only_after_a_seal_or_after_zeros() {
        let with = |older, newest| lost(&[(3, SEALED), (4, older), (5, newest)], (5, 9000));
        assert_eq!(with(truncated(SEALED, 9000), OPEN), (vec![], None));
        assert_eq!(with(truncated(OPEN, 9000), OPEN), (vec![4], None));
        assert_eq!(with(SEALED, truncated(OPEN, 20_000)), (vec![], None));
        assert_eq!(with(SEALED, truncated(OPEN, 9000)), (vec![5], Some(5)));
    }
}
