//! Compacts the log of a standby, which has no entries, readers or concurrent writers.

use std::sync::Arc;

use minikv_base::env::clock::{self, Instant};
use minikv_base::types::KvError;
use minikv_cluster::store::{LocalStore, log_failed};
use minikv_storage::engine::unreadable;
use minikv_storage::log::{LogError, LogItem};

use super::listing::SegmentListing;
use super::{Compaction, Goal, plan, unlink_dead};

impl Compaction {
    /// Stops at the deadline. Returns the items that it could not read.
    pub(crate) async fn run_offline(
        &self,
        store: &Arc<LocalStore>,
        deadline: Instant,
    ) -> Result<Vec<LogItem>, KvError> {
        let survey = self.survey(store);
        unlink_dead(store, &survey.dead).await?;
        let space = || store.log.measure_room().map_err(log_failed);
        let mut damaged = Vec::new();
        for victim in plan::victims(&survey.movable, space()?.spare(), Goal::Balanced) {
            if !space()?.takes_moved(victim.space_to_move()) {
                continue;
            }
            let (stream, number) = victim.id;
            let listing = SegmentListing::of(store, victim.id)
                .await
                .map_err(unreadable)?;
            match store.log.empty_segment(stream, number, &listing).await {
                Ok(moved) => damaged.extend(moved.damaged.iter().map(|(item, _)| *item)),
                // Verification finds the unreadable items.
                Err(error @ LogError::Io { .. }) => {
                    tracing::warn!(%error, "cannot compact a segment")
                }
                Err(error) => return Err(log_failed(error)),
            }
            unlink_dead(store, &[victim.id]).await?;
            if clock::now() >= deadline {
                break;
            }
        }
        Ok(damaged)
    }
}
