//! A view that counts the rows read through it, so that tests can measure the cost of a repair.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use minikv_storage::engine::merge_iterator::MergeIterator;
use minikv_storage::engine::{EngineError, RowIter, View};

pub(super) struct CountedView {
    pub view: Box<dyn View>,
    pub rows: Arc<AtomicU64>,
}

impl View for CountedView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.rows.fetch_add(1, Ordering::Relaxed);
        self.view.get(key)
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        let count = |_: &_| _ = self.rows.fetch_add(1, Ordering::Relaxed);
        Box::new(self.view.scan(from, to).inspect(count))
    }

    fn merged(&self, from: &[u8], to: &[u8]) -> Option<Result<MergeIterator, EngineError>> {
        self.view.merged(from, to)
    }
}
