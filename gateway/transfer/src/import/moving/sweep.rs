//! Moves the keys that no client has asked for, and hands moved keys to `removal`.
//!
//! Always true: a bucket's move ends only after a pass that has listed all of it, and left nothing to do.

use std::cell::RefCell;
use std::time::Duration;

use futures::future::Either;
use futures::stream::{self, StreamExt, TryStreamExt};
use minikv_base::env::clock;
use minikv_base::env::task::{race, read_ahead_unordered};
use minikv_client::exit::Failure;
use minikv_client::output::visible;
use minikv_model::object::moving::REPORT_RECORD;
use tokio::sync::mpsc;

use super::check::has_compliance_lock;
use super::key::{History, IS_PARTIAL};
use super::ledger::{KeySums, Stage};
use super::locks::path;
use super::progress::Amount;
use super::unlisted::{Histories, Search};
use super::{Mover, MovingBucket};
use crate::import::iam::IamImport;
use crate::import::keys::blocks_all_keys;
use crate::import::listing::{BucketListing, Key};
use crate::import::minio::cut_listing;
use crate::import::report::MAX_NAMED;
use crate::import::transfer::{at_source, is_transient};

/// The keys that are waiting, being copied, or waiting to be deleted.
pub const WINDOW: usize = 1_000;
const PAUSE: Duration = Duration::from_secs(2);
/// Each batch of deletions needs a check of the store's redundancy, so a small one waits for more keys.
const BATCH_INTERVAL: Duration = Duration::from_millis(500);
const MAX_DELETING_PASSES: u32 = 4;

/// What a pass has left at the source.
#[derive(Default)]
pub struct Remains {
    /// The keys that minikv should have, but lacks.
    pub missing: u64,
    pub count: u64,
    /// The first keys, each with the reason.
    pub named: Vec<String>,
    sums: KeySums,
    /// Whether another pass can achieve more.
    may_change: bool,
}

impl Remains {
    pub fn add(&mut self, bucket: &str, key: &str, why: &str) {
        self.count += 1;
        if self.named.len() < MAX_NAMED {
            self.named
                .push(format!("{}: {why}", visible(&path(bucket, key))));
        }
    }
}

fn may_pass(failure: &Failure) -> bool {
    is_transient(failure) || blocks_all_keys(failure)
}

impl<'a> Mover<'a> {
    /// Repeats a step while a server is down.
    pub(super) async fn persist<T>(
        &self,
        step: impl AsyncFn() -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut last = String::new();
        loop {
            match step().await {
                Err(failure) if may_pass(&failure) => {
                    if last != failure.what {
                        self.warn(&failure);
                    }
                    self.progress.is_stalled.set(true);
                    last = failure.what;
                    clock::sleep(PAUSE).await;
                }
                done => {
                    self.progress.is_stalled.update(|is| is && last.is_empty());
                    return done;
                }
            }
        }
    }

    /// Everything that happens while clients are served.
    pub(super) async fn finish(
        &self,
        is_checked: bool,
        moved_early: mpsc::Receiver<(&'a str, Key)>,
        quotas: Option<IamImport<'_>>,
    ) -> Result<(), Failure> {
        let work = async {
            let remains = Box::pin(self.check_and_sweep(is_checked, moved_early)).await;
            // A report that is canceled could still arrive after its deletion.
            drop(self.progress.reporting.lock().await);
            remains
        };
        let Either::Left(remains) = race(work, self.keep_reporting(false)).await;
        let remains = remains?;
        // Earlier, clients could have used up a quota that the remaining objects need.
        if let Some(mut iam) = quotas {
            let names = Vec::from_iter(self.buckets.keys().map(|name| (*name).to_owned()));
            iam.quotas(self.import.source, &names).await?;
            iam.finish()?;
        }
        if remains.iter().all(|remains| remains.missing == 0) {
            self.persist(async || self.ledger.delete(vec![REPORT_RECORD.to_owned()]).await)
                .await?;
        }
        self.persist(async || self.report_end(&remains).await).await
    }

    async fn check_and_sweep(
        &self,
        is_checked: bool,
        moved_early: mpsc::Receiver<(&'a str, Key)>,
    ) -> Result<Vec<Remains>, Failure> {
        for bucket in self.buckets.values() {
            if bucket.stage.get() < Some(Stage::Emptied) {
                self.persist(async || self.prepare_source(bucket).await)
                    .await?;
            }
        }
        if !is_checked {
            self.persist(async || self.check(&self.unfinished()).await)
                .await?;
        }
        self.persist(async || self.check_layout().await).await?;
        self.persist(async || self.record_check().await).await?;
        let beside = race(
            self.show_progress(),
            Box::pin(self.remove_early(moved_early)),
        );
        match race(Box::pin(self.sweep()), beside).await {
            Either::Left(remains) => remains,
            Either::Right(Either::Left(failure)) => Err(failure),
            Either::Right(Either::Right(())) => unreachable!("the mover holds the sender"),
        }
    }

    async fn sweep(&self) -> Result<Vec<Remains>, Failure> {
        let (mut due, mut all) = (Vec::from_iter(self.buckets.values()), Vec::new());
        while !due.is_empty() {
            let mut failed = false;
            for bucket in std::mem::take(&mut due) {
                let remains = self.persist(async || self.pass(bucket).await).await?;
                if remains.may_change {
                    failed |= remains.missing > 0;
                    due.push(bucket);
                } else {
                    all.push(remains);
                }
            }
            if failed {
                clock::sleep(PAUSE).await;
            }
        }
        Ok(all)
    }

    async fn pass(&self, bucket: &MovingBucket<'a>) -> Result<Remains, Failure> {
        self.room.wait_again();
        if bucket.stage.get() == Some(Stage::Closed) {
            self.reopen(bucket).await?;
        }
        let remains = RefCell::new(Remains {
            sums: bucket.sums.borrow().clone(),
            ..Remains::default()
        });
        let moved_before = self.progress.moved.get().versions;
        if bucket.stage.get() < Some(Stage::Emptied) {
            self.visit_all(bucket, self.listed(bucket), &remains)
                .await?;
            if !bucket.has_shrunk.get() && !remains.borrow().may_change {
                let is_empty = self.args.delete_source && remains.borrow().count == 0;
                let search = if is_empty {
                    Search::Everywhere
                } else {
                    Search::BelowObjects
                };
                self.visit_all(bucket, self.unlisted(bucket, search), &remains)
                    .await?;
            }
        }
        let mut remains = remains.into_inner();
        if bucket.has_shrunk.take() {
            remains.may_change = true;
            let has_moved = self.progress.moved.get().versions > moved_before;
            bucket
                .deleting_passes
                .update(|count| if has_moved { 0 } else { count + 1 });
        }
        if remains.may_change {
            return Ok(remains);
        }
        if remains.missing == 0 {
            self.end_bucket(bucket).await?;
        }
        let is_emptied = self.args.delete_source && remains.count == 0;
        if is_emptied || bucket.stage.get() == Some(Stage::Emptied) {
            self.close(bucket, Stage::Emptied, KeySums::default())
                .await?;
        } else if bucket.stage.get() == Some(Stage::Moved) {
            self.close(bucket, Stage::Closed, std::mem::take(&mut remains.sums))
                .await?;
        }
        Ok(remains)
    }

    pub(super) fn listed<'b>(&'b self, bucket: &'b MovingBucket<'a>) -> Histories<'b> {
        let listing = BucketListing {
            // They show locks, and save a request for the tags of each version.
            with_details: true,
            ..self.source_listing(bucket.name)
        };
        let keys = stream::try_unfold(listing.keys(), move |mut keys| async move {
            let key = keys.next().await;
            self.confirm_source(bucket).await?;
            let key = key.map_err(at_source)?;
            match (&key, &keys.cut_after) {
                (None, Some(last)) => Err(cut_listing(last)),
                _ => Ok(key.map(|key| (key, keys))),
            }
        });
        let is_partial = false;
        keys.map_ok(move |key| History { key, is_partial })
            .boxed_local()
    }

    async fn visit_all(
        &self,
        bucket: &MovingBucket<'a>,
        keys: Histories<'_>,
        remains: &RefCell<Remains>,
    ) -> Result<(), Failure> {
        let visits =
            keys.map(async |key| Ok::<_, Failure>(self.visit(bucket, key?, remains).await));
        let mut result = Ok(());
        // A copy is not canceled after an error, because it could then arrive when its key is unlocked.
        let consume = async |visited: minikv_base::env::task::Outputs<_>| {
            let deletable = visited.try_filter_map(async |key| Ok(key));
            let mut deletable = std::pin::pin!(deletable.fuse());
            while let Some(first) = deletable.next().await {
                let more = deletable.by_ref().take_until(clock::sleep(BATCH_INTERVAL));
                let more: Vec<_> = more.take(WINDOW / 2).collect().await;
                let mut keys = Vec::new();
                for key in [first].into_iter().chain(more) {
                    match key {
                        Ok(key) => keys.push(key),
                        Err(failure) => result = Err(failure),
                    }
                }
                let removed = self.persist(async || self.remove(bucket, &keys).await);
                match removed.await {
                    Ok(kept) => {
                        let remains = &mut *remains.borrow_mut();
                        for (key, why) in kept {
                            remains.add(bucket.name, &key, &why);
                        }
                    }
                    Err(failure) => result = Err(failure),
                }
            }
        };
        read_ahead_unordered(visits, WINDOW, consume).await;
        result
    }

    /// Returns the key if it may be deleted from the source.
    async fn visit(
        &self,
        bucket: &MovingBucket<'a>,
        History { key, is_partial }: History,
        remains: &RefCell<Remains>,
    ) -> Option<Key> {
        let keep = |why: &str| remains.borrow_mut().add(bucket.name, &key.name, why);
        if self.args.excludes(bucket.name, &key.name) {
            keep("excluded");
            return None;
        }
        if is_partial {
            keep(IS_PARTIAL);
            remains.borrow_mut().missing += 1;
            return None;
        }
        let moved = async {
            if let Some(verified) = self.ledger.verified(bucket.name, &key.name).await? {
                return Ok(verified);
            }
            let _room = self.wait_for_room(Amount::of(&key).bytes).await?;
            let turn = self.import.turns.acquire().await.ok();
            self.move_key(bucket, &key.name, Some(key.clone()), turn)
                .await
        };
        let verified = match moved.await {
            Ok(verified) => verified,
            Err(failure) => {
                keep(&format!("not moved: {}", failure.what));
                let remains = &mut *remains.borrow_mut();
                remains.missing += 1;
                remains.may_change |= may_pass(&failure);
                self.progress.is_stalled.set(true);
                if bucket.last_failure.replace(failure.what.clone()) != failure.what
                    && remains.missing == 1
                {
                    bucket.report.failure(&key.name, failure);
                }
                return None;
            }
        };
        self.progress.add_passed(&key);
        let doubt = if bucket.sums.borrow().has_set_of(&key.name) {
            Some(
                "it has versions that minikv did not get, or shares a checksum with a key that has changed in MinIO",
            )
        } else {
            let why = "it has versions that minikv did not get, because they were excluded, hidden or written later";
            (!verified.covers(&key.versions)).then_some(why)
        };
        if let Some(why) = doubt {
            keep(why);
            remains.borrow_mut().missing += 1;
            return None;
        }
        remains.borrow_mut().sums.add(&key);
        if !self.args.delete_source {
            return None;
        }
        if has_compliance_lock(&key) {
            keep("moved, but it has a compliance lock");
        } else if bucket.deleting_passes.get() >= MAX_DELETING_PASSES {
            keep("moved, but MinIO still lists it after deleting it");
        } else {
            return Some(key);
        }
        None
    }
}
