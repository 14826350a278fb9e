//! A scan that can skip many rows, for listings that roll up common prefixes.
//!
//! A merge iterator over minikv's own sources skips in place: it usually lands in the same block or
//! the next one and needs no lookup. On any other view, each skip starts a new scan.
//!
//! Always true: a skip never moves backward, and the rows after it are those that a new scan from
//! there would return.

use bytes::Bytes;

use super::merge_iterator::MergeIterator;
use super::{EngineError, RowIter, View};

pub struct SkipScan<'a> {
    rows: Rows<'a>,
    /// The error of a skip. It is returned in place of the next row.
    failed: Option<EngineError>,
}

enum Rows<'a> {
    Ended,
    Merged(Box<MergeIterator>),
    Scan {
        view: &'a dyn View,
        rows: RowIter<'a>,
        to: Vec<u8>,
    },
}

impl<'a> SkipScan<'a> {
    /// Rows with `from <= key < to`; an empty `to` means no upper bound.
    pub fn new(view: &'a dyn View, from: &[u8], to: &[u8]) -> SkipScan<'a> {
        let (rows, failed) = match view.merged(from, to) {
            Some(Ok(merged)) => (Rows::Merged(Box::new(merged)), None),
            Some(Err(error)) => (Rows::Ended, Some(error)),
            None => {
                let (rows, to) = (view.scan(from, to), to.to_vec());
                (Rows::Scan { view, rows, to }, None)
            }
        };
        SkipScan { rows, failed }
    }

    /// Continues at the first row not less than `key`.
    pub fn skip_to(&mut self, key: &[u8]) {
        match &mut self.rows {
            Rows::Merged(merged) => self.failed = merged.skip_to(key).err().or(self.failed.take()),
            Rows::Scan { view, rows, to } => *rows = view.scan(key, to),
            Rows::Ended => {}
        }
    }
}

impl Iterator for SkipScan<'_> {
    type Item = Result<(Bytes, Bytes), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(error) = self.failed.take() {
            self.rows = Rows::Ended;
            return Some(Err(error));
        }
        match &mut self.rows {
            Rows::Merged(merged) => merged.next(),
            Rows::Scan { rows, .. } => rows.next(),
            Rows::Ended => None,
        }
    }
}
