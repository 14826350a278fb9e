//! Ends the move of a bucket, and deletes the records of its keys.
//!
//! A later `--delete-source` must know what was verified, although clients may have deleted it from
//! minikv by then. Checksums of what the source still has therefore replace the records:
//!
//! ```text
//!   Moved ── close: save the sums, delete the records ──> Closed
//!   Moved <── reopen: record what the source lists, and drop the sums that it matches ── Closed
//! ```
//! Always true: the bucket's own record stays, so none of its keys is ever copied again.

use futures::future::try_join_all;
use futures::stream::{StreamExt, TryStreamExt};
use http::Method;
use minikv_client::ClientCall;
use minikv_client::exit::{Exit, Failure};
use minikv_model::object::moving::MovePhase;

use super::ledger::{KeySums, Stage, Verified};
use super::sweep::WINDOW;
use super::unlisted::Search;
use super::{Mover, MovingBucket};
use crate::import::listing::BucketListing;

impl<'a> Mover<'a> {
    /// Lets all interfaces use the bucket.
    pub(super) async fn end_bucket(&self, bucket: &MovingBucket<'a>) -> Result<(), Failure> {
        if bucket.stage.get() >= Some(Stage::Moved) {
            return Ok(());
        }
        // A key may have been half copied before it was excluded. Moving it discards that copy.
        for prefix in self.args.excluded_prefixes(bucket.name) {
            let mut copies = BucketListing {
                client: self.import.here,
                prefix,
                with_imports: true,
                ..self.source_listing(bucket.name)
            }
            .keys();
            loop {
                match copies.next().await {
                    Ok(Some(copy)) if copy.versions.iter().any(|it| it.preserved_ms.is_none()) => {}
                    Ok(Some(copy)) => drop(self.move_key(bucket, &copy.name, None, None).await?),
                    Err(failure) if failure.exit != Exit::NotFound => return Err(failure),
                    _ => break,
                }
            }
        }
        self.known_source.lock().await.take();
        self.confirm_source(bucket).await?;
        let _no_moves = bucket.ending.write().await;
        // The bucket can be deleted as soon as its phase has changed, which may have been before a crash.
        let call = ClientCall::new(Method::HEAD).bucket(bucket.name);
        let phase = match self.import.here.send(call).await {
            Err(failure) if failure.exit == Exit::NotFound => None,
            found => found.map(|_| Some(MovePhase::Moved))?,
        };
        let stage = bucket.stage.get().unwrap_or(Stage::Moved).max(Stage::Moved);
        self.set_stage(bucket, stage, phase).await
    }

    pub(super) async fn close(
        &self,
        bucket: &MovingBucket<'a>,
        stage: Stage,
        sums: KeySums,
    ) -> Result<(), Failure> {
        let not_ending = bucket.ending.write().await;
        self.save(bucket, stage, sums, None).await?;
        drop(not_ending);
        self.ledger.forget_keys(bucket.name).await
    }

    pub(super) async fn reopen(&self, bucket: &MovingBucket<'a>) -> Result<(), Failure> {
        // An earlier attempt may have recorded keys that are excluded now.
        self.ledger.forget_keys(bucket.name).await?;
        let keys = self.listed(bucket);
        let keys = keys.chain(self.unlisted(bucket, Search::BelowObjects));
        let (mut pages, mut found) = (keys.map_ok(|it| it.key).chunks(WINDOW), KeySums::default());
        // The sums include excluded keys if they were not excluded then.
        let mut with_excluded = KeySums::default();
        while let Some(page) = pages.next().await {
            let mut page = page.into_iter().collect::<Result<Vec<_>, _>>()?;
            page.retain(|key| bucket.sums.borrow().has_set_of(&key.name));
            page.iter().for_each(|key| with_excluded.add(key));
            page.retain(|key| !self.args.excludes(bucket.name, &key.name));
            page.iter().for_each(|key| found.add(key));
            let records = page.iter().map(async |key| {
                let verified = Verified::of(&key.versions);
                self.ledger
                    .record_moved(bucket.name, &key.name, &verified, false)
                    .await
            });
            try_join_all(records).await?;
        }
        self.confirm_source(bucket).await?;
        let sums = bucket.sums.borrow().clone().unconfirmed(&found);
        let sums = sums.unconfirmed(&with_excluded);
        self.save(bucket, Stage::Moved, sums, None).await
    }
}
