//! A point-in-time view of a [`DatabaseEngine`](super::database_engine::DatabaseEngine): a memtable
//! and the table below it.
//!
//! Always true: for a key that is in both, the memtable's row wins. Later rows do not enter the
//! table while a view or a scan holds its epoch.

use std::sync::Arc;

use bytes::Bytes;

use super::memtable::Overlay;
use super::merge_iterator::MergeIterator;
use super::sstable_writer::RowSource;
use super::table::{Database, DatabaseTable};
use super::{EngineError, RowIter, View};

/// A scan reads the table in pages, each twice as long as the previous one.
const FIRST_PAGE: usize = 16;
const MAX_PAGE: usize = 512;

pub(super) struct DatabaseView<D> {
    pub overlay: Overlay,
    pub table: Result<Arc<DatabaseTable<D>>, EngineError>,
    /// Keeps later rows out of the table while this view exists.
    pub read_epoch: Arc<()>,
}

impl<D: Database> DatabaseView<D> {
    pub(super) fn into_scan(self, from: &[u8], to: &[u8]) -> RowIter<'static> {
        match Layered::begin(self, from, to) {
            Ok(rows) => Box::new(rows),
            Err(error) => super::sstable_set::failed(error),
        }
    }
}

impl<D: Database> View for DatabaseView<D> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        match (self.overlay.find(key), &self.table) {
            (Some(row), _) => Ok(row.map(Bytes::copy_from_slice)),
            (None, Ok(table)) => table.get(key),
            (None, Err(error)) => Err(error.clone()),
        }
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        let view = DatabaseView {
            overlay: self.overlay.clone(),
            table: self.table.clone(),
            read_epoch: self.read_epoch.clone(),
        };
        view.into_scan(from, to)
    }
}

/// Merges the rows of the memtable and the table. For a key that is in both, the memtable's row
/// wins.
struct Layered<D> {
    upper: MergeIterator,
    next_upper: Option<(Bytes, Option<Bytes>)>,
    lower: Pages<D>,
    next_lower: Option<(Bytes, Bytes)>,
    _read_epoch: Arc<()>,
}

struct Pages<D> {
    table: Arc<DatabaseTable<D>>,
    from: Vec<u8>,
    to: Vec<u8>,
    page: std::vec::IntoIter<(Bytes, Bytes)>,
    limit: usize,
    is_last: bool,
}

impl<D: Database> Pages<D> {
    fn next(&mut self) -> Result<Option<(Bytes, Bytes)>, EngineError> {
        if self.page.len() == 0 && !self.is_last {
            let page = self.table.page(&self.from, &self.to, self.limit)?;
            self.is_last = page.len() < self.limit;
            self.limit = (self.limit * 2).min(MAX_PAGE);
            if let Some((last, _)) = page.last() {
                self.from = [last, &[0][..]].concat();
            }
            self.page = page.into_iter();
        }
        Ok(self.page.next())
    }
}

impl<D: Database> Layered<D> {
    fn begin(view: DatabaseView<D>, from: &[u8], to: &[u8]) -> Result<Layered<D>, EngineError> {
        let mut sources = Vec::new();
        view.overlay.add_sources(from, &mut sources);
        let mut layered = Layered {
            upper: MergeIterator::new(sources, to, true),
            next_upper: None,
            lower: Pages {
                table: view.table?,
                from: from.to_vec(),
                to: to.to_vec(),
                page: Vec::new().into_iter(),
                limit: FIRST_PAGE,
                is_last: !to.is_empty() && from >= to,
            },
            next_lower: None,
            _read_epoch: view.read_epoch,
        };
        layered.step_upper()?;
        layered.next_lower = layered.lower.next()?;
        Ok(layered)
    }

    fn step_upper(&mut self) -> Result<(), EngineError> {
        self.next_upper = match self.upper.advance()? {
            true => Some((
                Bytes::copy_from_slice(self.upper.key()),
                self.upper.row().map(Bytes::copy_from_slice),
            )),
            false => None,
        };
        Ok(())
    }

    fn next_row(&mut self) -> Result<Option<(Bytes, Bytes)>, EngineError> {
        loop {
            let order = match (&self.next_upper, &self.next_lower) {
                (Some((upper, _)), Some((lower, _))) => upper.cmp(lower),
                (Some(_), None) => std::cmp::Ordering::Less,
                _ => std::cmp::Ordering::Greater,
            };
            if order.is_gt() {
                let row = self.next_lower.take();
                if row.is_some() {
                    self.next_lower = self.lower.next()?;
                }
                return Ok(row);
            }
            if order.is_eq() {
                self.next_lower = self.lower.next()?;
            }
            let upper = self.next_upper.take();
            self.step_upper()?;
            if let Some((key, Some(row))) = upper {
                return Ok(Some((key, row)));
            }
        }
    }
}

impl<D: Database> Iterator for Layered<D> {
    type Item = Result<(Bytes, Bytes), EngineError>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.next_row();
        if next.is_err() {
            (self.next_upper, self.next_lower, self.lower.is_last) = (None, None, true);
        }
        next.transpose()
    }
}
