//! Determines which bytes a GET or HEAD requests: the whole object, a range, or a part.
//!
//! Always true:
//! * a `Range` that S3 does not understand (several ranges, other units, first after last) is ignored;
//! * a range outside the object is rejected with 416;
//! * the planned range is within the object.

use std::ops::Range;

/// A single range from the header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RequestedRange {
    /// `bytes=first-last`.
    FromTo(u64, u64),
    /// `bytes=first-`.
    From(u64),
    /// `bytes=-length`.
    Last(u64),
}

impl RequestedRange {
    /// `None`: the header is not one well-formed range, and is ignored.
    pub fn parse(text: &str) -> Option<RequestedRange> {
        let (first, last) = text.trim().strip_prefix("bytes=")?.split_once('-')?;
        match (number(first.trim()), number(last.trim())) {
            _ if first.is_empty() && last.is_empty() => None,
            (None, Some(length)) if first.is_empty() => Some(RequestedRange::Last(length)),
            (Some(first), None) if last.is_empty() => Some(RequestedRange::From(first)),
            (Some(first), Some(last)) if first <= last => Some(RequestedRange::FromTo(first, last)),
            _ => None,
        }
    }

    /// The requested bytes within an object of `size`, or `None` if the range is unsatisfiable.
    pub fn within(self, size: u64) -> Option<Range<u64>> {
        match self {
            RequestedRange::FromTo(first, last) if first < size => {
                Some(first..last.min(size - 1) + 1)
            }
            RequestedRange::From(first) if first < size => Some(first..size),
            RequestedRange::Last(length) if length > 0 && size > 0 => {
                Some(size - length.min(size)..size)
            }
            _ => None,
        }
    }
}

/// Parses a number that consists only of digits. A number that overflows `u64` is treated as past
/// the end of every object.
fn number(text: &str) -> Option<u64> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    Some(text.parse().unwrap_or(u64::MAX))
}

/// The range or part that a read requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReadSelection {
    /// `Range`, if S3 understands it.
    pub range: Option<RequestedRange>,
    /// `?partNumber=`.
    pub part: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum GetError {
    /// 416.
    #[error("The requested range is not satisfiable")]
    RangeOutside { size: u64 },
    /// 416.
    #[error("The requested partnumber is not satisfiable")]
    NoSuchPart,
    /// 400.
    #[error("Part number must be an integer between 1 and 10000, inclusive")]
    PartNumber,
    /// 400.
    #[error("Cannot specify both Range header and partNumber query parameter")]
    RangeAndPart,
}

/// Which bytes to send.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GetPlan {
    pub range: Range<u64>,
    /// Whether the response has status 206 and a `Content-Range`.
    pub partial: bool,
    /// Whether the whole object is sent. Its checksum is sent only in that case.
    pub whole: bool,
}

impl GetPlan {
    /// Plans a read of an object of `size`. `parts` has the numbers and sizes of a multipart
    /// object's parts and is empty otherwise; it is needed only if a part is requested.
    pub fn new(ask: ReadSelection, size: u64, parts: &[(u32, u64)]) -> Result<GetPlan, GetError> {
        match ask {
            ReadSelection {
                range: Some(_),
                part: Some(_),
            } => Err(GetError::RangeAndPart),
            ReadSelection {
                range: None,
                part: None,
            } => Ok(GetPlan {
                range: 0..size,
                partial: false,
                whole: true,
            }),
            ReadSelection {
                range: Some(range),
                part: None,
            } => {
                let range = range.within(size).ok_or(GetError::RangeOutside { size })?;
                Ok(GetPlan {
                    whole: range == (0..size),
                    range,
                    partial: true,
                })
            }
            ReadSelection {
                range: None,
                part: Some(number),
            } if !(1..=10_000).contains(&number) => Err(GetError::PartNumber),
            // An object that was written in one piece is its own first part.
            ReadSelection {
                range: None,
                part: Some(1),
            } if parts.is_empty() => Ok(GetPlan {
                range: 0..size,
                partial: size > 0,
                whole: true,
            }),
            ReadSelection {
                range: None,
                part: Some(number),
            } => {
                let mut start = 0_u64;
                for (candidate, length) in parts {
                    let end = start.saturating_add(*length);
                    if *candidate == number {
                        let range = start.min(size)..end.min(size);
                        return Ok(GetPlan {
                            whole: range == (0..size),
                            partial: size > 0,
                            range,
                        });
                    }
                    start = end;
                }
                Err(GetError::NoSuchPart)
            }
        }
    }

    /// `Content-Range`, when partial.
    pub fn content_range(&self, size: u64) -> Option<String> {
        let last = self.range.end.checked_sub(1).filter(|_| self.partial)?;
        Some(format!("bytes {}-{last}/{size}", self.range.start))
    }

    /// Length of the body.
    pub fn len(&self) -> u64 {
        self.range.end - self.range.start
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn ranges_are_parsed_like_s3() {
        for (text, range) in [
            ("bytes=0-0", Some(RequestedRange::FromTo(0, 0))),
            ("bytes=5-", Some(RequestedRange::From(5))),
            ("bytes=-5", Some(RequestedRange::Last(5))),
            (
                "bytes=0-99999999999999999999999",
                Some(RequestedRange::FromTo(0, u64::MAX)),
            ),
            (
                "bytes=99999999999999999999999-",
                Some(RequestedRange::From(u64::MAX)),
            ),
            (
                "bytes=-99999999999999999999999",
                Some(RequestedRange::Last(u64::MAX)),
            ),
            ("bytes=0-1,3-4", None),
            ("bytes=5-4", None),
            ("bytes=-", None),
            ("bytes=", None),
            ("bytes=+1-2", None),
            ("bytes=1--2", None),
            ("bytes=0x1-2", None),
            ("items=0-1", None),
            ("0-1", None),
        ] {
            assert_eq!(RequestedRange::parse(text), range, "{text}");
        }
    }

    #[test]
    fn range_outside_the_object_is_rejected() {
        let plan = |text: &str, size| {
            GetPlan::new(
                ReadSelection {
                    range: RequestedRange::parse(text),
                    part: None,
                },
                size,
                &[],
            )
            .map(|plan| plan.range)
        };
        assert_eq!(plan("bytes=0-9", 10), Ok(0..10));
        assert_eq!(plan("bytes=0-10", 10), Ok(0..10));
        assert_eq!(plan("bytes=9-9", 10), Ok(9..10));
        assert_eq!(
            plan("bytes=10-", 10),
            Err(GetError::RangeOutside { size: 10 })
        );
        assert_eq!(
            plan("bytes=-0", 10),
            Err(GetError::RangeOutside { size: 10 })
        );
        assert_eq!(plan("bytes=-11", 10), Ok(0..10));
        assert_eq!(plan("bytes=0-", 0), Err(GetError::RangeOutside { size: 0 }));
        assert_eq!(plan("bytes=-1", 0), Err(GetError::RangeOutside { size: 0 }));
        assert_eq!(plan("bytes=3-1", 10), Ok(0..10));
    }

    #[test]
    fn part_is_found_by_its_number() {
        let parts = [(1, 5), (3, 7), (9, 1)];
        let plan = |part, size, parts: &[_]| {
            GetPlan::new(
                ReadSelection {
                    range: None,
                    part: Some(part),
                },
                size,
                parts,
            )
        };
        assert_eq!(plan(3, 13, &parts).unwrap().range, 5..12);
        assert_eq!(
            plan(9, 13, &parts).unwrap().content_range(13).unwrap(),
            "bytes 12-12/13"
        );
        assert_eq!(plan(2, 13, &parts), Err(GetError::NoSuchPart));
        assert_eq!(plan(1, 13, &[]).unwrap().range, 0..13);
        assert_eq!(plan(1, 0, &[]).unwrap().content_range(0), None);
        assert_eq!(plan(2, 13, &[]), Err(GetError::NoSuchPart));
        for number in [0, 10_001, u32::MAX] {
            assert_eq!(plan(number, 13, &parts), Err(GetError::PartNumber));
        }
        let both = ReadSelection {
            range: Some(RequestedRange::From(0)),
            part: Some(1),
        };
        assert_eq!(GetPlan::new(both, 13, &parts), Err(GetError::RangeAndPart));
    }

    proptest! {
        /// No header can produce a range outside the object.
        #[test]
        fn every_planned_range_is_within_the_object(text in "bytes=[0-9]{0,22}-[0-9]{0,22}", size in any::<u64>()) {
            let ask = ReadSelection { range: RequestedRange::parse(&text), part: None };
            if let Ok(plan) = GetPlan::new(ask, size, &[]) {
                prop_assert!(plan.range.start <= plan.range.end && plan.range.end <= size);
                prop_assert!(!plan.partial || !plan.is_empty());
            }
        }
    }
}
