//! The memory budget shared by all memtables of a node.
//!
//! Writes are never rejected. Above the limit, a group takes a checkpoint, which frees its
//! memtable. The rows still count until the checkpoint is durable.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

pub struct OverlayBudget {
    limit: usize,
    used: AtomicUsize,
    over: Notify,
    freed: Notify,
}

impl OverlayBudget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: usize) -> Arc<OverlayBudget> {
        Arc::new(OverlayBudget {
            limit,
            used: AtomicUsize::new(0),
            over: Notify::new(),
            freed: Notify::new(),
        })
    }

    /// Total bytes of all memtables.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Whether a group should take a checkpoint, preferably the one with the largest memtable.
    pub fn is_over(&self) -> bool {
        self.used() > self.limit
    }

    /// Resolves when a memtable shrinks after this call.
    pub fn next_release(&self) -> impl Future<Output = ()> {
        self.freed.notified()
    }

    pub async fn wait_until_over(&self) {
        loop {
            let over = self.over.notified();
            if self.is_over() {
                return;
            }
            over.await;
        }
    }
}

/// The bytes of one memtable. They count against the budget until this value is dropped.
pub struct BudgetShare {
    budget: Arc<OverlayBudget>,
    held: AtomicUsize,
}

impl BudgetShare {
    pub fn new(budget: Arc<OverlayBudget>) -> BudgetShare {
        BudgetShare {
            budget,
            held: AtomicUsize::new(0),
        }
    }

    /// Sets the memtable's size. Call it under the memtable's write lock, so that calls are not
    /// reordered.
    pub fn set(&self, bytes: usize) {
        let before = self.held.swap(bytes, Ordering::Relaxed);
        if bytes >= before {
            let used = self
                .budget
                .used
                .fetch_add(bytes - before, Ordering::Relaxed)
                + (bytes - before);
            if used > self.budget.limit {
                self.budget.over.notify_one();
            }
        } else {
            self.budget
                .used
                .fetch_sub(before - bytes, Ordering::Relaxed);
            self.budget.freed.notify_waiters();
        }
    }

    pub(super) fn budget(&self) -> &OverlayBudget {
        &self.budget
    }

    pub fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }
}

impl Drop for BudgetShare {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_and_are_released() {
        let budget = OverlayBudget::new(100);
        let (a, b) = (
            BudgetShare::new(budget.clone()),
            BudgetShare::new(budget.clone()),
        );
        a.set(60);
        b.set(50);
        assert!(budget.is_over());
        futures::executor::block_on(budget.wait_until_over());
        a.set(10);
        assert_eq!((budget.used(), budget.is_over()), (60, false));
        drop(b);
        assert_eq!(budget.used(), 10);
    }
}
