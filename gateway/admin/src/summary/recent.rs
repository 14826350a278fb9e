//! Shares summaries among scrapes, so that neither many scrapers nor a frozen node make them slow.
//!
//! Always true: at most one summary is being collected for scrapes, and none while nothing scrapes.

use std::sync::Arc;
use std::time::Duration;

use minikv_node::drives::Freshness;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{StoreFacts, StoreSummary};
use crate::HttpState;

/// A scrape waits this long for a new summary, and then uses the previous one.
const WAIT: Duration = Duration::from_secs(1);
/// The same if there is none. It is long enough to find that a node is frozen.
const FIRST_WAIT: Duration = Duration::from_secs(4);
const MAX_AGE: Duration = Duration::from_secs(90);

/// Every node is scraped and queries all others, so a large cluster reuses its summaries.
fn reuse_time(nodes: usize) -> Duration {
    Duration::from_secs(nodes.saturating_sub(5).min(60) as u64)
}

type Dated = (Instant, Arc<StoreSummary>);

#[derive(Clone, Default)]
pub(crate) struct RecentSummary {
    last: Arc<Mutex<Option<Dated>>>,
    collecting: Arc<tokio::sync::Mutex<()>>,
}

impl RecentSummary {
    fn last(&self) -> Option<Dated> {
        self.last
            .lock()
            .clone()
            .filter(|(at, _)| at.elapsed() < MAX_AGE)
    }

    pub async fn get(&self, state: &HttpState) -> Option<Arc<StoreSummary>> {
        let wait = match self.last() {
            Some((at, last)) if at.elapsed() < reuse_time(last.health.nodes) => return Some(last),
            Some(_) => WAIT,
            None => FIRST_WAIT,
        };
        if let Ok(collecting) = self.collecting.clone().try_lock_owned() {
            let (state, last) = (state.clone(), self.last.clone());
            tokio::spawn(async move {
                // A server for which this fails is not ready, and its metrics say so.
                let facts = StoreFacts::collect(&state, Freshness::LastSeen).await.ok();
                *last.lock() =
                    facts.map(|facts| (Instant::now(), Arc::new(StoreSummary::new(&facts))));
                drop(collecting);
            });
        }
        drop(timeout(wait, self.collecting.lock()).await);
        self.last().map(|(_, summary)| summary)
    }
}
