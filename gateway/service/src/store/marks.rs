//! Tracks whether a follower of the change feed has received only whole transactions.
//!
//! ```text
//!   in doubt ── `Kv::feed_settled` ──> behind that token ── reaches it ──> whole
//!       ^──────────── changes that may be part of a transaction ─────────────┘
//! ```
//! Always true: a follower begins in doubt. So it needs no state besides its token, and its first mark
//! follows everything that a client can have listed before.
//!
//! Elsewhere: the pages that keep it whole (`WholeChanges`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use minikv_base::env::clock;
use minikv_base::env::task::{self, AbortOnDrop};
use minikv_base::ids::BucketId;
use minikv_cluster::kv::{FeedToken, Kv};
use parking_lot::Mutex;

/// How long the first page may wait for its mark.
const FIRST_TIMEOUT: Duration = Duration::from_millis(200);
/// Doubts come in bursts, and to many followers at once.
const SETTLE_DELAY: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How often a sleeping follower checks whether changes to other keys have taken it to its token.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

type Settling = Shared<BoxFuture<'static, Option<FeedToken>>>;

/// Lets the followers of a bucket share a call of `Kv::feed_settled` that has not begun yet.
#[derive(Clone)]
pub(super) struct Settler {
    kv: Kv,
    next: Arc<Mutex<BTreeMap<BucketId, Settling>>>,
}

impl Settler {
    pub(super) fn new(kv: Kv) -> Settler {
        Settler {
            kv,
            next: Arc::default(),
        }
    }

    fn settle(&self, bucket: BucketId, delay: Duration) -> Settling {
        let Settler { kv, next } = self.clone();
        let call = async move {
            if !delay.is_zero() {
                clock::sleep(delay).await;
            }
            next.lock().remove(&bucket);
            let settled = kv.feed_settled(bucket).await;
            settled
                .inspect_err(
                    |error| tracing::debug!(%error, "a watch cannot mark whole transactions yet"),
                )
                .ok()
        };
        let start = || {
            task::spawn(call)
                .map(|ended| ended.ok().flatten())
                .boxed()
                .shared()
        };
        self.next.lock().entry(bucket).or_insert_with(start).clone()
    }
}

#[derive(Default)]
pub(super) struct Marks {
    /// `None` for a follower that wants no marks.
    source: Option<(Settler, BucketId)>,
    state: State,
}

#[derive(Default)]
enum State {
    #[default]
    Disabled,
    InDoubt(AbortOnDrop<FeedToken>),
    Behind(FeedToken),
    Whole,
}

impl Marks {
    pub(super) async fn enable(&mut self, settler: Settler, bucket: BucketId) {
        self.source = Some((settler, bucket));
        self.settle_after(Duration::ZERO);
        _ = clock::timeout(FIRST_TIMEOUT, self.progress()).await;
    }

    pub(super) fn doubt(&mut self) {
        self.settle_after(SETTLE_DELAY);
    }

    fn settle_after(&mut self, delay: Duration) {
        let Some((settler, bucket)) = self.source.clone() else {
            return;
        };
        self.state = State::InDoubt(AbortOnDrop(task::spawn(async move {
            loop {
                if let Some(token) = settler.settle(bucket, delay).await {
                    return token;
                }
                clock::sleep(RETRY_PAUSE).await;
            }
        })));
    }

    /// Returns when a mark may have become due without further changes. Cancellation safe.
    pub(super) async fn progress(&mut self) {
        match &mut self.state {
            State::InDoubt(settling) => match (&mut settling.0).await {
                Ok(token) => self.state = State::Behind(token),
                // The node is stopping.
                Err(_) => self.state = State::Disabled,
            },
            State::Behind(_) => clock::sleep(CHECK_INTERVAL).await,
            State::Disabled | State::Whole => std::future::pending().await,
        }
    }

    /// Whether a follower at `after` has become whole since the last `report`.
    pub(super) fn is_due(&mut self, after: &FeedToken) -> bool {
        if matches!(self.state, State::InDoubt(_)) {
            self.progress().now_or_never();
        }
        matches!(&self.state, State::Behind(settled) if after.reaches(settled))
    }

    /// Whether a follower at `after` is whole.
    pub(super) fn report(&mut self, after: &FeedToken) -> bool {
        if self.is_due(after) {
            self.state = State::Whole;
        }
        matches!(self.state, State::Whole)
    }
}
