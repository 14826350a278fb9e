//! Follows the change feed. All followers that have caught up share one reader.
//!
//! ```text
//!   feed of all groups ──> tail: one reader ──> wakes the followers that want a change ──> pages
//!          └─────────────> a follower that is behind reads the feed itself
//! ```
//! A thousand followers would otherwise read the same rows a thousand times after each write.
//!
//! Always true:
//! * a follower gets every change after its token, and the changes to each key in order;
//! * it joins the tail only after it has seen everything the tail has broadcast, and leaves the
//!   tail if it misses a page;
//! * a follower that has seen every page sleeps, and costs nothing until it wants a change;
//! * without followers nothing is read.
//!
//! Elsewhere: keeping transactions together in the tail's pages (`WholeChanges`), and knowing whether a
//! follower has received only whole ones (`marks`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::Either;
use minikv_base::env::task::race;
use minikv_base::env::{clock, memory, task};
use minikv_cluster::kv::{
    ChangeFilter, ChangeNotifier, ChangesError, ChangesPage, FeedToken, KeyChange, Kv,
    WholeChanges, WholePage,
};
use parking_lot::Mutex;
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{broadcast, oneshot};

use super::GatewayStore;
use super::marks::{Marks, Settler};
use super::sleepers::{SleeperKey, Sleepers};

/// The maximum number of pages by which a follower can lag behind the tail.
const MAX_BEHIND: usize = 32;
/// How often the tail checks whether it still has followers.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// The pause before a follower that could not join the tail reads again.
const CATCH_UP_PAUSE: Duration = Duration::from_millis(5);
/// The tail's pause between pages, per awake follower. It limits all followers together to a
/// small fraction of a core, whatever the write rate.
const PAUSE_PER_FOLLOWER: Duration = Duration::from_micros(50);

/// Changes read per page. The tail keeps up to `MAX_BEHIND` pages, and a change can have 9 KiB.
fn page_size() -> usize {
    (memory::budget() / (2 << 20)).clamp(64, 1_000) as usize
}

/// Reads new changes once for all followers.
pub(super) struct Tail {
    kv: Kv,
    settler: Settler,
    state: Mutex<State>,
}

struct State {
    /// Everything before this token has been broadcast.
    at: FeedToken,
    pages: broadcast::Sender<Arc<WholePage>>,
    sleepers: Sleepers<oneshot::Sender<Wakeup>>,
    is_running: bool,
    /// No more followers are accepted.
    has_ended: bool,
}

type Pages = broadcast::Receiver<Arc<WholePage>>;

/// The position before which a sleeper wanted nothing, and the pages from there on.
type Wakeup = (FeedToken, Pages);

impl State {
    fn wake(&self, sleeper: oneshot::Sender<Wakeup>) {
        // This cannot fail, because a follower removes its sleeper before it drops the receiver.
        _ = sleeper.send((self.at.clone(), self.pages.subscribe()));
    }
}

/// A follower's place among the sleepers.
struct Sleep {
    tail: Arc<Tail>,
    key: SleeperKey,
    wakeup: oneshot::Receiver<Wakeup>,
}

impl Drop for Sleep {
    fn drop(&mut self) {
        self.tail.state.lock().sleepers.by_key.remove(&self.key);
    }
}

impl Tail {
    pub fn new(kv: Kv) -> Tail {
        let state = State {
            at: FeedToken::default(),
            pages: broadcast::Sender::new(MAX_BEHIND),
            sleepers: Sleepers::new(),
            is_running: false,
            has_ended: false,
        };
        Tail {
            settler: Settler::new(kv.clone()),
            kv,
            state: Mutex::new(state),
        }
    }

    /// Subscribes a follower to the tail. Returns `None` if the tail has broadcast changes that
    /// this follower has not seen.
    fn join(self: &Arc<Tail>, seen: &FeedToken) -> Option<Pages> {
        let mut state = self.state.lock();
        if !state.is_running {
            (state.at, state.is_running) = (seen.clone(), true);
            // Subscribe before the first page is read, so that no new change is missed.
            let news = self.kv.changed();
            task::spawn(run(
                Arc::downgrade(self),
                WholeChanges::new(seen.clone()),
                news,
            ));
        }
        seen.reaches(&state.at).then(|| state.pages.subscribe())
    }

    /// The tail's position and its pages from there on, if it is running.
    fn subscribe(&self) -> Option<Wakeup> {
        let state = self.state.lock();
        state
            .is_running
            .then(|| (state.at.clone(), state.pages.subscribe()))
    }

    fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Detaches the followers. Any that remain read the feed themselves and discover the cause.
    fn cut(state: &mut State) {
        for sleeper in std::mem::take(&mut state.sleepers.by_key).into_values() {
            state.wake(sleeper);
        }
        state.pages = broadcast::Sender::new(MAX_BEHIND);
        state.is_running = false;
    }

    /// False if there are no followers; the next follower restarts the tail.
    fn continues(&self) -> bool {
        let mut state = self.state.lock();
        let is_unused = state.pages.receiver_count() == 0 && state.sleepers.by_key.is_empty();
        if is_unused || state.has_ended {
            Tail::cut(&mut state);
            return false;
        }
        true
    }

    /// Broadcasts a page, and returns how long to pause before the next one.
    fn pass_on(&self, whole: WholePage) -> Duration {
        let (mut state, page) = (self.state.lock(), &whole.page);
        if page.next == state.at {
            return Duration::ZERO;
        }
        for change in &page.changes {
            for sleeper in state.sleepers.take_matching(change.bucket, &change.key) {
                state.wake(sleeper);
            }
        }
        state.at = page.next.clone();
        let followers = state.pages.send(Arc::new(whole)).unwrap_or_default();
        PAUSE_PER_FOLLOWER * u32::try_from(followers).unwrap_or(u32::MAX)
    }
}

async fn run(tail: Weak<Tail>, mut changes: WholeChanges, mut news: ChangeNotifier) {
    while let Some(reader) = tail.upgrade()
        && reader.continues()
    {
        let (pause, more) = match changes.next(&reader.kv, page_size()).await {
            Ok(whole) => {
                let more = whole.page.more;
                (reader.pass_on(whole), more)
            }
            Err(ChangesError::Kv(_)) => (RETRY_PAUSE, true),
            Err(ChangesError::TooOld) => {
                Tail::cut(&mut reader.state.lock());
                return;
            }
        };
        drop(reader);
        news.pause(pause).await;
        if !more {
            // If nothing changes, wake up to check for followers.
            let _ = clock::timeout(CHECK_INTERVAL, news.wait()).await;
        }
    }
}

/// A change, and the token to resume after it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Followed {
    pub change: KeyChange,
    pub token: FeedToken,
}

/// Reads the changes after a token as they occur.
pub struct Follower {
    tail: Arc<Tail>,
    filter: ChangeFilter,
    after: FeedToken,
    /// `None` if the follower sleeps, or is behind and reads the feed itself.
    pages: Option<Pages>,
    sleep: Option<Sleep>,
    marks: Marks,
}

impl GatewayStore {
    pub fn follow(&self, filter: ChangeFilter, after: FeedToken) -> Follower {
        Follower {
            tail: self.tail.clone(),
            filter,
            after,
            pages: None,
            sleep: None,
            marks: Marks::default(),
        }
    }

    /// Ends all current and future followers. Called at shutdown.
    pub(crate) fn end_followers(&self) {
        let mut state = self.tail.state.lock();
        state.has_ended = true;
        Tail::cut(&mut state);
    }
}

impl Follower {
    /// The position after all changes that were returned or filtered out.
    pub fn token(&self) -> &FeedToken {
        &self.after
    }

    /// From now on, `next` also returns, without changes, when the follower has become whole.
    pub(crate) async fn enable_marks(&mut self) {
        if let Some(bucket) = self.filter.bucket {
            self.marks.enable(self.tail.settler.clone(), bucket).await;
        }
    }

    /// Otherwise marks come only while its keys are quiet.
    pub(crate) fn keeps_marks_under_load(&self) -> bool {
        self.tail.kv.records_transactions()
    }

    /// Whether the changes that were returned consist of whole transactions.
    pub(crate) fn is_whole(&mut self) -> bool {
        self.marks.report(&self.after)
    }

    /// The follower is not whole until it has received everything that is committed by now.
    pub(crate) fn doubt(&mut self) {
        self.marks.doubt();
    }

    /// Moves the token past the unwanted changes that were made while the follower slept.
    pub(crate) fn skip_unwanted(&mut self) {
        let Some(sleep) = &self.sleep else { return };
        let state = self.tail.state.lock();
        if state.sleepers.by_key.contains_key(&sleep.key) {
            self.after = self.after.later(&state.at);
        }
    }

    /// Takes the tail's next page. Otherwise the follower falls asleep, or leaves the tail if it has
    /// missed a page.
    fn next_page(&mut self) -> Option<Arc<WholePage>> {
        // Under this lock, no page is broadcast before the follower is among the sleepers.
        let mut state = self.tail.state.lock();
        match self.pages.as_mut()?.try_recv() {
            Ok(page) => return Some(page),
            Err(TryRecvError::Empty) => {
                let (sleeper, wakeup) = oneshot::channel();
                let (tail, key) = (
                    self.tail.clone(),
                    state.sleepers.insert(&self.filter, sleeper),
                );
                drop(state);
                self.sleep = Some(Sleep { tail, key, wakeup });
            }
            Err(TryRecvError::Closed | TryRecvError::Lagged(_)) => {}
        }
        self.pages = None;
        None
    }

    /// Returns the changes after this token again.
    pub(crate) fn rewind(&mut self, after: FeedToken) {
        (self.after, self.pages, self.sleep) = (after, None, None);
        self.doubt();
    }

    /// Reads the changes that are available now. There may be more.
    pub async fn read(&mut self) -> Result<Vec<Followed>, ChangesError> {
        self.skip_unwanted();
        self.sleep = None;
        // Subscribe first, because a busy tail would have moved on by the end of every read.
        let tail = self.tail.subscribe();
        // Each change gets a copy of the token.
        let limit = page_size() / (1 + self.after.held_entries() / 16);
        let page = self.tail.kv.changes(&self.after, &self.filter, limit);
        let page = page.await?;
        self.pages = match tail {
            Some((at, pages)) if page.next.reaches(&at) => Some(pages),
            _ if page.more => None,
            _ => self.tail.join(&page.next),
        };
        let mut followed = self.take(&page, false);
        // These changes may be old, and a watcher is not entitled to values that were replaced long ago.
        followed
            .iter_mut()
            .for_each(|followed| followed.change.content = None);
        Ok(followed)
    }

    /// Takes several of the tail's pages at once, so that a slow follower keeps up.
    fn take_pages(&mut self) -> Vec<Followed> {
        let mut followed = Vec::new();
        while followed.len() < page_size()
            && let Some(whole) = self.next_page()
        {
            followed.extend(self.take(&whole.page, whole.is_whole));
        }
        followed
    }

    /// Waits for changes. Returns `None` at shutdown. Cancellation safe.
    pub async fn next(&mut self) -> Result<Option<Vec<Followed>>, ChangesError> {
        self.skip_unwanted();
        while !self.tail.has_ended() {
            if self.marks.is_due(&self.after) {
                return Ok(Some(Vec::new()));
            }
            if let Some(sleep) = &mut self.sleep {
                match race(&mut sleep.wakeup, self.marks.progress()).await {
                    Either::Left(Ok((at, pages))) => {
                        (self.after, self.pages) = (self.after.later(&at), Some(pages))
                    }
                    Either::Left(Err(_)) => {}
                    Either::Right(()) => {
                        self.skip_unwanted();
                        continue;
                    }
                }
                self.sleep = None;
            }
            let (followed, pause) = match self.pages {
                Some(_) => (self.take_pages(), Duration::ZERO),
                None => match self.read().await {
                    Ok(followed) if self.pages.is_none() => (followed, CATCH_UP_PAUSE),
                    Ok(followed) => (followed, Duration::ZERO),
                    Err(ChangesError::Kv(_)) => (Vec::new(), RETRY_PAUSE),
                    Err(error) => return Err(error),
                },
            };
            if !followed.is_empty() {
                return Ok(Some(followed));
            }
            if !pause.is_zero() {
                clock::sleep(pause).await;
            }
        }
        Ok(None)
    }

    fn take(&mut self, page: &ChangesPage, is_whole: bool) -> Vec<Followed> {
        let mut followed = Vec::new();
        for change in &page.changes {
            let is_wanted = self.filter.bucket.is_none_or(|id| id == change.bucket)
                && change.key.starts_with(&self.filter.prefix);
            if is_wanted && self.after.is_before(change) {
                self.after = page.token_after(&self.after, change);
                followed.push(Followed {
                    change: change.clone(),
                    token: self.after.clone(),
                });
            }
        }
        self.after = self.after.later(&page.next);
        if !is_whole && !followed.is_empty() {
            self.doubt();
        }
        followed
    }
}
