//! Listing: merges the rows of many shards into one ordered page, with common prefixes rolled up.
//!
//! ```text
//!   vshard 3   a/1      b/7  c
//!   vshard 9       a/2            d      -->   a/  b/  c  d     (delimiter "/")
//!   vshard 17  a/9  b/2
//! ```
//! A rolled-up prefix is skipped with a seek, not read. Work is bounded: a page may end early, for example among many delete
//! markers, and says where to continue.
//!
//! Always true:
//! * Items come in byte order, each once, all after `after`.
//! * Every key of these shards up to the end of the page was examined.
//!
//! Elsewhere: versions and uploads as sources of items (`list_versions`, `list_uploads`), merging the pages of several groups
//! (`list_merge`).

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;
use minikv_base::types::ListRequest;
use minikv_proto::listing::Line;
use minikv_storage::engine::EngineError;

use crate::intent::TxnRef;
use crate::read::{Decisions, Lookup, Visible, visible};
use crate::write_set::{damaged, decode};

/// The maximum number of rows that one page reads, counting each seek as a row. At the limit, the page
/// ends and says where to continue.
pub(super) const MAX_ROWS_PER_PAGE: u32 = 20_000;
/// A group's page ends with the line at which its keys, metadata and tags exceed this.
pub(super) const MAX_BYTES_PER_PAGE: usize = 256 << 10;
/// Keys that a source may skip before it reports its progress.
pub(super) const MAX_KEYS_PASSED: u32 = 32;

pub(super) enum ListStep<T> {
    /// An item and its key.
    Item(Bytes, T),
    /// Nothing to list up to this key. There may be more.
    Passed(Bytes),
    End,
}

/// Why a page stopped.
pub(super) enum Stopped {
    Engine(EngineError),
    /// This transaction holds a key. The caller must learn its decision first.
    Undecided(TxnRef),
}

impl From<EngineError> for Stopped {
    fn from(error: EngineError) -> Stopped {
        Stopped::Engine(error)
    }
}

/// The number of lines on a page for which `max` were requested.
pub(super) fn page_size(max: u32) -> usize {
    max.clamp(1, 1000) as usize
}

pub(super) fn line_bytes(line: &Line) -> usize {
    let version = line.version.as_ref();
    line.key.len() + version.map_or(0, |version| version.meta.len() + version.tags.len())
}

pub(super) fn prefix_line(prefix: Bytes) -> Line {
    Line {
        key: prefix,
        ..Line::default()
    }
}

/// The visible state of a `current` row.
pub(super) fn visible_row(
    row_key: &[u8],
    row: Bytes,
    decisions: &Decisions,
) -> Result<Visible, Stopped> {
    match visible(row_key, decode(row_key, row)?, decisions)? {
        Lookup::Known(seen) => Ok(seen),
        Lookup::Undecided(mut txns) => match txns.pop() {
            Some(txn) => Err(Stopped::Undecided(txn)),
            None => Err(damaged(row_key, "intent").into()),
        },
    }
}

/// The items of one shard, in key order.
pub(super) trait ListSource {
    type Item;
    /// What counts toward `MAX_BYTES_PER_PAGE`.
    fn bytes(item: &Self::Item) -> usize;
    /// Returns the next step, and adds the number of rows read to `rows_read`.
    fn next(&mut self, rows_read: &mut u32) -> Result<ListStep<Self::Item>, Stopped>;
    /// Seeks past all keys that start with `prefix`.
    fn skip_past(&mut self, prefix: &[u8]);
}

pub(super) struct RollUp<'a> {
    pub prefix: &'a [u8],
    pub delimiter: &'a [u8],
}

impl RollUp<'_> {
    pub fn new(request: &ListRequest) -> RollUp<'_> {
        RollUp {
            prefix: &request.prefix,
            delimiter: &request.delimiter,
        }
    }

    /// The prefix that stands for `key`, with the delimiter, if `key` is rolled up.
    pub fn of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let rest = key.strip_prefix(self.prefix)?;
        if self.delimiter.is_empty() {
            return None;
        }
        let at = rest
            .windows(self.delimiter.len())
            .position(|window| window == self.delimiter)?;
        Some(&key[..self.prefix.len() + at + self.delimiter.len()])
    }
}

pub(super) enum ListLine<T> {
    Item(T),
    Prefix(Bytes),
}

pub(super) struct ListLines<T> {
    pub lines: Vec<ListLine<T>>,
    /// Whether more lines may follow this page.
    pub truncated: bool,
    /// Set if the page ended early: everything up to this key was examined, though the last line
    /// may sort before it.
    pub passed: Option<Bytes>,
}

/// Merges the sources into at most `max` lines.
///
/// `heads` has one entry for each source that is not at its end: the key of its item, or the key up to which it has nothing.
pub(super) fn merge<S: ListSource>(
    sources: &mut [S],
    roll_up: &RollUp,
    max: usize,
) -> Result<ListLines<S::Item>, Stopped> {
    let mut page = ListLines {
        lines: Vec::new(),
        truncated: false,
        passed: None,
    };
    let (mut rows_read, mut bytes) = (0, 0);
    let mut heads: Heads = BinaryHeap::with_capacity(sources.len());
    let mut items: Vec<Option<S::Item>> = sources.iter().map(|_| None).collect();
    for at in 0..sources.len() {
        pull(sources, at, &mut items, &mut heads, &mut rows_read)?;
    }
    while let Some(Reverse((key, at))) = heads.pop() {
        let Some(item) = items[at].take() else {
            // This source has nothing up to `key`, and the others have nothing before it.
            if rows_read > MAX_ROWS_PER_PAGE {
                page.truncated = true;
                page.passed = Some(key);
                return Ok(page);
            }
            pull(sources, at, &mut items, &mut heads, &mut rows_read)?;
            continue;
        };
        let is_spent = rows_read > MAX_ROWS_PER_PAGE && !page.lines.is_empty();
        if page.lines.len() == max || is_spent || bytes > MAX_BYTES_PER_PAGE {
            page.truncated = true;
            return Ok(page);
        }
        if let Some(prefix) = roll_up.of(&key) {
            let prefix = key.slice_ref(prefix);
            page.lines.push(ListLine::Prefix(prefix.clone()));
            pull_past(sources, at, &prefix, &mut items, &mut heads, &mut rows_read)?;
            while heads
                .peek()
                .is_some_and(|Reverse((next, _))| next.starts_with(&prefix))
            {
                if let Some(Reverse((_, at))) = heads.pop() {
                    items[at] = None;
                    pull_past(sources, at, &prefix, &mut items, &mut heads, &mut rows_read)?;
                }
            }
            continue;
        }
        bytes += S::bytes(&item);
        page.lines.push(ListLine::Item(item));
        pull(sources, at, &mut items, &mut heads, &mut rows_read)?;
    }
    Ok(page)
}

type Heads = BinaryHeap<Reverse<(Bytes, usize)>>;

fn pull<S: ListSource>(
    sources: &mut [S],
    at: usize,
    items: &mut [Option<S::Item>],
    heads: &mut Heads,
    rows_read: &mut u32,
) -> Result<(), Stopped> {
    match sources[at].next(rows_read)? {
        ListStep::Item(key, item) => {
            items[at] = Some(item);
            heads.push(Reverse((key, at)));
        }
        ListStep::Passed(key) => heads.push(Reverse((key, at))),
        ListStep::End => {}
    }
    Ok(())
}

fn pull_past<S: ListSource>(
    sources: &mut [S],
    at: usize,
    prefix: &[u8],
    items: &mut [Option<S::Item>],
    heads: &mut Heads,
    rows_read: &mut u32,
) -> Result<(), Stopped> {
    sources[at].skip_past(prefix);
    *rows_read += 1;
    pull(sources, at, items, heads, rows_read)
}
