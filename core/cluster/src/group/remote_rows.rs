//! Rows of a remote group that a read has fetched, and those that it still needs.
//!
//! ```text
//!   scan k..z, first response:      k l m n            the response was full, or no more were requested
//!   the reader continues after n:   n+..z is missing
//!   second response, appended:      k l m n o p q      one scan
//! ```
//! Always true:
//! * all rows of a read come from one view. If the view changes, the read starts over without rows.
//!   Only the change feed, whose rows never change, is continued in later views (`remote_feed`);
//! * a result that was computed while rows were missing must be discarded, because a row that was
//!   not fetched looks like one that does not exist.
//!
//! Elsewhere: the choice of node and retries (`remote`); the serving replica (`read_views`).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minikv_proto::peer;
use minikv_state::keys::just_after;
use minikv_storage::engine::{EngineError, RowIter, View};
use parking_lot::Mutex;

/// The number of rows first fetched for a scan. Each further request fetches three times as many as
/// have been fetched so far.
const FIRST_ROWS: u32 = 64;

/// Rows to be fetched.
#[derive(Default)]
pub(crate) struct MissingRows {
    gets: BTreeSet<Bytes>,
    /// The number of rows to fetch from each range.
    scans: BTreeMap<(Bytes, Bytes), u32>,
}

impl MissingRows {
    /// These keys, and the first `most` rows of a range.
    pub fn new(gets: impl Into<BTreeSet<Bytes>>, range: (Bytes, Bytes), most: u32) -> MissingRows {
        MissingRows {
            gets: gets.into(),
            scans: BTreeMap::from([(range, most)]),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.gets.is_empty() && self.scans.is_empty()
    }

    /// The request for these rows. `view` is the ID of a view that the replica holds, or 0 for a
    /// new view.
    pub fn to_wire(&self, view: u64) -> peer::Rows {
        let scan = |((from, to), most): (&(Bytes, Bytes), &u32)| peer::Scan {
            from: from.clone(),
            to: to.clone(),
            most: *most,
        };
        peer::Rows {
            gets: self.gets.iter().cloned().collect(),
            scans: self.scans.iter().map(scan).collect(),
            moment: view,
            await_change: 0,
        }
    }
}

/// Fetched rows.
#[derive(Default)]
pub(crate) struct RemoteRows {
    gets: BTreeMap<Bytes, Option<Bytes>>,
    /// Keyed by the end of their range.
    scans: BTreeMap<Bytes, Vec<Scan>>,
    bytes: usize,
}

struct Scan {
    from: Bytes,
    rows: Vec<(Bytes, Bytes)>,
    ended: bool,
}

impl Scan {
    /// Whether the fetched rows are enough to tell if a row exists at `key`. `key` must be before
    /// the end of the range.
    fn reaches(&self, key: &[u8]) -> bool {
        let last = self.rows.last().map(|(last, _)| last);
        self.from[..] <= *key && (self.ended || last.is_some_and(|last| key <= &last[..]))
    }

    fn at(&self, key: &[u8]) -> usize {
        self.rows.partition_point(|(other, _)| &other[..] < key)
    }

    /// Where the next response must begin.
    fn next(&self) -> Bytes {
        let last = self.rows.last();
        last.map_or_else(|| self.from.clone(), |(last, _)| just_after(last))
    }
}

impl RemoteRows {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Where rows that were appended to the range that ends at `to` begin. `None` unless its earlier
    /// rows are all here, and take less than `max_bytes`.
    pub fn continuation(&self, to: &[u8], max_bytes: usize) -> Option<Bytes> {
        let scan = self.scans.get(to)?.first()?;
        (scan.ended && self.bytes < max_bytes).then(|| scan.next())
    }

    /// Runs `look` on these rows. The result counts only if no row was missing.
    pub(crate) fn look<T>(&self, look: impl Fn(&dyn View) -> T) -> (T, MissingRows) {
        let view = RowsView {
            rows: self,
            missing: Mutex::default(),
        };
        let result = look(&view);
        (result, view.missing.into_inner())
    }

    /// All rows fetched so far plus `more`, to be fetched from a different view.
    pub fn and(&self, mut more: MissingRows) -> MissingRows {
        more.gets.extend(self.gets.keys().cloned());
        for (to, scans) in &self.scans {
            for scan in scans {
                let further = more.scans.remove(&(scan.next(), to.clone()));
                let most = scan.rows.len() as u32 + further.unwrap_or(0);
                let range = (scan.from.clone(), to.clone());
                more.scans.insert(range, most.max(FIRST_ROWS));
            }
        }
        more
    }

    /// Adds the rows from the response to the request for `asked`. A response holds a prefix of the
    /// requested rows. Returns false and adds nothing if the response does not match the request.
    pub fn take(&mut self, asked: &MissingRows, answer: peer::RowsResponse) -> bool {
        let (gets, scans) = (answer.gets.len(), answer.scans.len());
        let is_too_much = gets > asked.gets.len() || scans > asked.scans.len();
        if !answer.refused.is_empty() || is_too_much || gets + scans == 0 {
            return false;
        }
        for (key, got) in asked.gets.iter().zip(answer.gets) {
            self.bytes += key.len() + got.row.as_ref().map_or(0, Bytes::len);
            self.gets.insert(key.clone(), got.row);
        }
        for ((from, to), scanned) in asked.scans.keys().zip(answer.scans) {
            let known = self.scans.entry(to.clone()).or_default();
            let continued = known.iter().position(|scan| scan.next() == *from);
            let at = continued.unwrap_or(known.len());
            if continued.is_none() {
                known.push(Scan {
                    from: from.clone(),
                    rows: Vec::new(),
                    ended: false,
                });
            }
            known[at].ended = scanned.ended;
            for found in scanned.rows {
                self.bytes += found.key.len() + found.row.len();
                known[at].rows.push((found.key, found.row));
            }
        }
        true
    }
}

/// The fetched rows as a view. Records the rows that the reader needed but did not find.
struct RowsView<'a> {
    rows: &'a RemoteRows,
    missing: Mutex<MissingRows>,
}

impl View for RowsView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if let Some(row) = self.rows.gets.get(key) {
            return Ok(row.clone());
        }
        let of_end = self.rows.scans.iter();
        let mut around = of_end.filter(|(to, _)| to.is_empty() || key < &to[..]);
        if let Some(scan) = around.find_map(|(_, scans)| scans.iter().find(|s| s.reaches(key))) {
            let found = scan.rows.get(scan.at(key));
            let found = found.filter(|(other, _)| &other[..] == key);
            return Ok(found.map(|(_, row)| row.clone()));
        }
        self.missing.lock().gets.insert(Bytes::copy_from_slice(key));
        Ok(None)
    }

    fn scan<'b>(&'b self, from: &[u8], to: &[u8]) -> RowIter<'b> {
        if !to.is_empty() && from >= to {
            return Box::new(std::iter::empty());
        }
        let to = Bytes::copy_from_slice(to);
        let known = self.rows.scans.get(&to);
        let known = known.and_then(|known| {
            let mut known = known.iter();
            known.find(|scan| scan.from == from || scan.reaches(from))
        });
        let Some(known) = known else {
            let range = (Bytes::copy_from_slice(from), to);
            self.missing.lock().scans.insert(range, FIRST_ROWS);
            return Box::new(std::iter::empty());
        };
        let mut at = known.at(from);
        Box::new(std::iter::from_fn(move || {
            let found = known.rows.get(at).cloned();
            at += 1;
            if found.is_none() && !known.ended {
                let most = (known.rows.len() as u32).saturating_mul(3).max(FIRST_ROWS);
                let range = (known.next(), to.clone());
                self.missing.lock().scans.insert(range, most);
            }
            found.map(Ok)
        }))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::cell::Cell;

    use minikv_storage::engine::skip_scan::SkipScan;
    use prost::Message;

    use super::*;
    use crate::group::read_views::{ANSWER_BYTES, rows_of};

    struct Table(BTreeMap<Bytes, Bytes>);

    impl View for Table {
        fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
            Ok(self.0.get(key).cloned())
        }

        fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
            let (from, to) = (Bytes::copy_from_slice(from), to.to_vec());
            let rows = self.0.range(from..);
            let rows = rows.take_while(move |(key, _)| to.is_empty() || key[..] < to[..]);
            Box::new(rows.map(|(key, row)| Ok((key.clone(), row.clone()))))
        }
    }

    /// The cost of a remote read.
    struct Cost {
        questions: usize,
        bytes: usize,
        largest: usize,
    }

    /// Reads a table as another node does.
    fn read_remotely<T>(table: &Table, look: impl Fn(&dyn View) -> T) -> (T, Cost) {
        let (mut rows, mut held_view) = (RemoteRows::default(), 0);
        let mut cost = Cost {
            questions: 0,
            bytes: 0,
            largest: 0,
        };
        loop {
            let (seen, mut missing) = rows.look(&look);
            if missing.is_empty() {
                return (seen, cost);
            }
            if held_view == 0 {
                missing = rows.and(missing);
                rows = RemoteRows::default();
            }
            let answer = rows_of(table, &missing.to_wire(held_view)).unwrap();
            held_view = held_view.max(u64::from(answer.is_full));
            let bytes = answer.rows.encoded_len();
            cost.questions += 1;
            cost.bytes += bytes;
            cost.largest = cost.largest.max(bytes);
            assert!(cost.questions < 200, "it never ends");
            assert!(rows.take(&missing, answer.rows));
        }
    }

    fn table(rows: u32) -> Table {
        let row = |number: u32| {
            let key = Bytes::from(format!("key-{number:06}"));
            (key.clone(), key)
        };
        Table((0..rows).map(row).collect())
    }

    /// Rows of so many bytes in so many ranges.
    fn ranges(ranges: u32, rows: u32, bytes: usize) -> Table {
        let row = |number: u32| {
            let key = format!("{:03}/{:05}", number % ranges, number / ranges);
            (Bytes::from(key), Bytes::from(vec![b'r'; bytes]))
        };
        Table((0..ranges * rows).map(row).collect())
    }

    /// A remote read returns the same rows as a local one, in few requests.
    #[test]
    fn remote_read_matches_local_read() {
        let table = table(3_000);
        let all = |view: &dyn View| -> Vec<Bytes> {
            let rows = view.scan(b"key-", b"key-~");
            rows.map(|row| row.unwrap().0).collect()
        };
        let (seen, cost) = read_remotely(&table, all);
        assert_eq!(seen, all(&table));
        assert!(cost.questions <= 4, "{}", cost.questions);
        // Each row determines the next key.
        let chain = |view: &dyn View| -> Option<Bytes> {
            let mut key = Bytes::from_static(b"key-000001");
            for step in 0..4 {
                view.get(&key).unwrap()?;
                key = Bytes::from(format!("key-{:06}", 10 * (step + 1)));
            }
            view.get(&key).unwrap()
        };
        let (seen, cost) = read_remotely(&table, chain);
        assert_eq!((seen, cost.questions), (chain(&table), 5));
        let none = |view: &dyn View| view.get(b"other").unwrap();
        let (seen, cost) = read_remotely(&table, none);
        assert_eq!((seen, cost.questions), (None, 1));
        // Many ranges at once, and skips within one.
        let many = |view: &dyn View| -> Vec<Option<Bytes>> {
            let first = |number: u32| {
                let from = format!("key-{number:06}");
                let mut rows = view.scan(from.as_bytes(), b"key-9");
                rows.next().map(|row| row.unwrap().0)
            };
            (0..100).map(|number| first(number * 37)).collect()
        };
        let (seen, cost) = read_remotely(&table, many);
        assert_eq!(seen, many(&table));
        assert!(cost.questions <= 3, "{}", cost.questions);
    }

    /// The parts of the largest upload arrive in messages of about 1 MiB, and almost nothing is
    /// sent twice.
    #[test]
    fn ten_thousand_parts_come_in_bounded_messages() {
        const ROW: usize = 1_200;
        let table = ranges(1, 10_000, ROW);
        let all = |view: &dyn View| view.scan(b"000/", b"001").map(Result::unwrap).count();
        let (seen, cost) = read_remotely(&table, all);
        assert_eq!(seen, 10_000);
        assert!(cost.largest < ANSWER_BYTES + 100 * ROW, "{}", cost.largest);
        assert!(cost.bytes < 10_000 * ROW * 6 / 5, "{}", cost.bytes);
        assert!(cost.questions <= 17, "{}", cost.questions);
    }

    /// Thousands of point lookups are also split across several messages.
    #[test]
    fn gets_that_do_not_fit_arrive_in_the_next_response() {
        let table = ranges(1, 3_000, 1_000);
        let each = |view: &dyn View| {
            let keys = table.0.keys();
            keys.filter(|key| view.get(key).unwrap().is_some()).count()
        };
        let (seen, cost) = read_remotely(&table, each);
        assert_eq!(seen, 3_000);
        assert!(
            cost.largest < ANSWER_BYTES + ANSWER_BYTES / 10,
            "{}",
            cost.largest
        );
        assert!(cost.questions <= 4, "{}", cost.questions);
    }

    /// A page over all shards needs few requests, however long its rows are, because each response
    /// has rows from every shard.
    #[test]
    fn page_over_many_shards_gets_rows_from_each() {
        for (row, most) in [(100, 2), (2_000, 12), (33_000, 100)] {
            let table = ranges(256, 100, row);
            // The first thousand rows overall, as a merge would consume them.
            let page = |view: &dyn View| -> Vec<Bytes> {
                let mut scans: Vec<_> = (0..256)
                    .map(|range| {
                        let (from, to) = (format!("{range:03}/"), format!("{:03}", range + 1));
                        view.scan(from.as_bytes(), to.as_bytes())
                    })
                    .collect();
                let at = Cell::new(0);
                let turn = || {
                    at.set(at.get() + 1);
                    scans[(at.get() - 1) % 256].next()
                };
                let rows = std::iter::repeat_with(turn).take(1_000);
                rows.flatten().map(|row| row.unwrap().0).collect()
            };
            let (seen, cost) = read_remotely(&table, page);
            assert_eq!(seen, page(&table), "rows of {row}");
            assert!(cost.questions <= most, "{} of {row}", cost.questions);
            assert!(cost.largest < ANSWER_BYTES + 200_000, "{}", cost.largest);
        }
    }

    /// A prefix that a listing skips costs at most one request, not one per shard.
    #[test]
    fn skipping_large_prefixes_takes_a_bounded_number_of_requests() {
        let table = ranges(32, 32 * 100, 300);
        let leaps = |view: &dyn View| -> Vec<Bytes> {
            let of_range = |range: u32| {
                let (from, to) = (format!("{range:03}/"), format!("{:03}", range + 1));
                let mut walk = SkipScan::new(view, from.as_bytes(), to.as_bytes());
                let mut seen = Vec::new();
                for prefix in 1..=32 {
                    seen.extend(walk.next().map(|row| row.unwrap().0));
                    walk.skip_to(format!("{range:03}/{:05}", prefix * 100).as_bytes());
                }
                seen
            };
            (0..32).flat_map(of_range).collect()
        };
        let (seen, cost) = read_remotely(&table, leaps);
        assert_eq!(seen, leaps(&table));
        assert!(cost.questions <= 64, "{}", cost.questions);
    }
}
