//! Streams changes to a bucket's keys, for the key-value API and MinIO clients. S3 has no
//! equivalent.
//!
//! ```text
//!   range, or now ──> token ──> next ──> changes, each with a token ──> the connection breaks ──> resume from the last token
//! ```
//! Always true:
//! * each page is authorized separately, so a caller that loses permission to list the bucket
//!   receives no more changes;
//! * a token belongs to one bucket. If the bucket is deleted and recreated, its watches end,
//!   because changes to the old one would be missing;
//! * a watch ends when the server stops or when the caller's key or session expires.

pub(super) mod early;
pub(super) mod listener;

use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use minikv_base::env::clock;
use minikv_base::types::preserved::Preserved;
use minikv_model::auth::caller::Caller;
use minikv_model::auth::permit::Action;
use minikv_model::object::event_object::lacks_record;
use minikv_model::object::requester::{Requester, is_mirror};

use crate::ops::authorize::{self, AuthorizedBucket};
use crate::ops::{OpContext, OpError, VersionName};
use crate::store::{
    BucketId, ChangeFilter, ChangeKind, ChangesError, FeedToken, Followed, Follower, KeyChange,
    VersionSelector,
};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::memory_pool::Reservation;

/// How often an idle watch reports its position.
const TOKEN_INTERVAL: Duration = Duration::from_secs(10);
/// Longer than the feed holds part of a transaction.
const SKIP_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The size of a page while watchers that do not read hold all memory for larger ones.
const SMALL_PAGE_BYTES: usize = 16 << 10;
/// The approximate size of an event with its token, but without its key and metadata.
const EVENT_BYTES: usize = 512;
/// For each held entry of a token, in memory and as text.
const HELD_ENTRY_BYTES: usize = 32;
/// The limit of a request's headers, and so of metadata that has not been read yet.
const METADATA_BYTES: usize = 8 << 10;

/// Marks a response that streams until the client disconnects. It holds no admission slot and
/// counts as complete when it starts.
#[derive(Clone, Copy, Debug)]
pub struct UnboundedResponse;

/// A client's position in a bucket's changes. Valid on every node and across restarts.
///
/// ```text
///   base64url( bucket id (u64, big-endian) | FeedToken )
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchToken {
    bucket: BucketId,
    after: FeedToken,
}

impl WatchToken {
    /// Returns `None` if the text is not a valid token.
    pub fn parse(text: &str) -> Option<WatchToken> {
        let bytes = BASE64URL.decode(text).ok()?;
        let (bucket, after) = bytes.split_first_chunk::<8>()?;
        Some(WatchToken {
            bucket: BucketId(u64::from_be_bytes(*bucket)),
            after: FeedToken::parse(after).ok()?,
        })
    }
}

impl fmt::Display for WatchToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = [&self.bucket.0.to_be_bytes()[..], &self.after.to_bytes()].concat();
        f.write_str(&BASE64URL.encode(bytes))
    }
}

/// Returns a token that precedes every change acknowledged from now on. The first call enables the
/// feed.
pub(super) async fn token_now(bucket: &AuthorizedBucket<'_>) -> Result<WatchToken, OpError> {
    let now = bucket.store().kv().feed_now().await;
    Ok(WatchToken {
        bucket: bucket.id,
        after: now.map_err(|error| OpError::kv(error, &bucket.name, ""))?,
    })
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WatchObjects {
    pub bucket: BucketRef,
    /// Only keys that start with this.
    pub prefix: String,
    /// `None`: from now on.
    pub after: Option<WatchToken>,
}

/// A change of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectChange {
    pub change: KeyChange,
    /// Whether the key is readable after the change.
    pub is_there: bool,
    /// The client-visible ID of the version that was written, changed or removed.
    pub version: Option<VersionName>,
    /// Resumes after this change.
    pub token: WatchToken,
}

/// The next page of a watch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changes {
    /// The bucket name as the caller gave it.
    pub bucket: String,
    /// Empty if only the token advanced.
    pub changes: Vec<ObjectChange>,
    /// Resumes after all of these changes.
    pub token: WatchToken,
    /// Whether all changes so far consist of whole transactions. Never set without `enable_marks`.
    pub is_whole: bool,
}

/// An active watch on a bucket's changes.
pub struct ObjectWatch {
    pub(super) caller: Caller,
    asked: BucketRef,
    id: BucketId,
    pub(crate) follower: Follower,
    /// The changes that were available when the watch started.
    first: Option<Vec<Followed>>,
    /// For the last page, until the connection is ready for another.
    memory: Option<Reservation>,
    _watcher: Reservation,
}

/// Starts a watch. Fails if changes after the token are no longer retained.
pub async fn watch_objects(
    ctx: &OpContext,
    caller: &Caller,
    request: WatchObjects,
) -> Result<ObjectWatch, OpError> {
    let bucket =
        authorize::open_while_moving(ctx, caller, Action::ListBucket, &request.bucket).await?;
    let watcher = ctx.inner.pages.admit_watcher(caller.tenant)?;
    let after = match request.after {
        None => token_now(&bucket).await?,
        Some(token) if [bucket.id, early::NOT_CREATED].contains(&token.bucket) => token,
        Some(_) => return Err(OpError::TokenTooOld),
    };
    let filter = ChangeFilter {
        bucket: Some(bucket.id),
        prefix: request.prefix.into(),
    };
    let mut follower = bucket.store().follow(filter, after.after);
    let first = follower.read().await;
    Ok(ObjectWatch {
        caller: caller.clone(),
        id: bucket.id,
        first: Some(first.map_err(|error| of_feed(error, &request.bucket))?),
        asked: request.bucket,
        follower,
        memory: None,
        _watcher: watcher,
    })
}

fn of_feed(error: ChangesError, bucket: &BucketRef) -> OpError {
    match error {
        ChangesError::TooOld => OpError::TokenTooOld,
        ChangesError::Kv(error) => OpError::kv(error, &bucket.name, ""),
    }
}

impl ObjectWatch {
    /// Returns the first page immediately, and later pages when there are changes or a token is
    /// due. `None` means that the watch has ended; to continue, start a new one with the last
    /// token.
    pub async fn next(&mut self, ctx: &OpContext) -> Result<Option<Changes>, OpError> {
        let Some(followed) = self.next_page(ctx, false).await? else {
            return Ok(None);
        };
        let is_whole = self.follower.is_whole();
        let caller = self.caller.again();
        let bucket = self.open(ctx, &caller).await?;
        let mut changes = Vec::with_capacity(followed.len());
        let shows_requesters = bucket.may(Action::GetBucketNotification, None);
        for Followed { mut change, token } in followed {
            hide_details(&bucket, &mut change, shows_requesters);
            changes.push(ObjectChange {
                is_there: is_there(&bucket, &change).await?,
                version: VersionName::shown(&bucket, change.version, change.is_null),
                token: self.token(token),
                change,
            });
        }
        Ok(Some(Changes {
            bucket: bucket.name.clone(),
            changes,
            token: self.token(self.follower.token().clone()),
            is_whole,
        }))
    }

    /// The changes for `next`, before they are authorized.
    async fn next_page(
        &mut self,
        ctx: &OpContext,
        reads_records: bool,
    ) -> Result<Option<Vec<Followed>>, OpError> {
        self.memory = None;
        let mut followed = match self.first.take() {
            Some(first) => first,
            None => match clock::timeout(TOKEN_INTERVAL, self.follower.next()).await {
                Err(_) => {
                    self.follower.skip_unwanted();
                    Vec::new()
                }
                Ok(Ok(Some(followed))) => followed,
                Ok(Ok(None)) => return Ok(None),
                Ok(Err(error)) => return Err(of_feed(error, &self.asked)),
            },
        };
        self.fit_into_memory(ctx, &mut followed, reads_records);
        Ok((!self.has_expired(ctx)).then_some(followed))
    }

    /// Moves the beginning of a watch from now to a mark, because its token may divide a transaction.
    pub(crate) async fn skip_to_mark(&mut self) -> Result<(), OpError> {
        let follower = &mut self.follower;
        let skip = async {
            while !follower.is_whole() {
                if follower.next().await?.is_none() {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        let skipped = clock::timeout(SKIP_TIMEOUT, skip)
            .await
            .unwrap_or(Ok(false));
        if !skipped.map_err(|error| of_feed(error, &self.asked))? {
            let why = "the watch found no point between transactions at which to begin";
            return Err(OpError::Unavailable(why.to_owned()));
        }
        self.first = Some(Vec::new());
        Ok(())
    }

    pub(crate) fn has_expired(&self, ctx: &OpContext) -> bool {
        let ends = self.caller.principal().ends_ms();
        ends.is_some_and(|ends| ends <= ctx.now_ms())
    }

    /// Reserves memory for a large page. If there is none, most of its changes are read again later.
    fn fit_into_memory(&mut self, ctx: &OpContext, page: &mut Vec<Followed>, reads_records: bool) {
        let (mut bytes, mut small) = (0, 0);
        for Followed { change, token } in page.iter() {
            small += usize::from(bytes < SMALL_PAGE_BYTES);
            bytes += EVENT_BYTES
                + change.key.len()
                + change.meta.len()
                + change.origin.len()
                + HELD_ENTRY_BYTES * token.held_entries();
            if reads_records && lacks_record(change) {
                bytes += METADATA_BYTES;
            }
        }
        if small == page.len() {
            return;
        }
        self.memory = ctx
            .inner
            .pages
            .try_reserve_for_watch(self.caller.tenant, bytes as u64);
        if self.memory.is_none() {
            page.truncate(small);
            self.follower.rewind(page[small - 1].token.clone());
        }
    }

    fn token(&self, after: FeedToken) -> WatchToken {
        WatchToken {
            bucket: self.id,
            after,
        }
    }

    /// Authorizes the watch.
    pub(super) async fn open<'a>(
        &self,
        ctx: &'a OpContext,
        caller: &'a Caller,
    ) -> Result<AuthorizedBucket<'a>, OpError> {
        let bucket = open_for_watching(ctx, caller, &self.asked).await?;
        if bucket.id != self.id {
            return Err(OpError::TokenTooOld);
        }
        Ok(bucket)
    }
}

async fn open_for_watching<'a>(
    ctx: &'a OpContext,
    caller: &'a Caller,
    asked: &BucketRef,
) -> Result<AuthorizedBucket<'a>, OpError> {
    retrying(|| authorize::open_while_moving(ctx, caller, Action::ListBucket, asked)).await
}

/// The directory can be unavailable until another node takes over.
async fn retrying<T, F: Future<Output = Result<T, OpError>>>(
    attempt: impl Fn() -> F,
) -> Result<T, OpError> {
    let until = clock::now() + TOKEN_INTERVAL;
    loop {
        match attempt().await {
            Err(OpError::Unavailable(_) | OpError::SlowDown(_)) if clock::now() < until => {}
            result => return result,
        }
        clock::sleep(RETRY_PAUSE).await;
    }
}

/// Hides an object's writer and metadata from a caller that is not allowed to see them. A watch
/// requires only list permission, which reveals neither.
fn hide_details(bucket: &AuthorizedBucket<'_>, change: &mut KeyChange, shows_requesters: bool) {
    if change.origin.is_empty() {
        return;
    }
    if !shows_requesters {
        let Requester {
            method, user_agent, ..
        } = Requester::decode(&change.origin);
        let agent = if is_mirror(&user_agent) {
            user_agent.as_str()
        } else {
            ""
        };
        let hidden = Requester::encode("", None, method, agent);
        change.origin = match Preserved::read(&change.origin) {
            Some(preserved) => preserved.followed_by(&hidden),
            None => hidden,
        };
    }
    let key = String::from_utf8_lossy(&change.key);
    if !bucket.may(Action::GetObject, Some(&key)) {
        change.meta.clear();
        change.content = None;
    }
}

async fn is_there(bucket: &AuthorizedBucket<'_>, change: &KeyChange) -> Result<bool, OpError> {
    let uncovered = match change.kind {
        ChangeKind::Put => return Ok(true),
        ChangeKind::Delete | ChangeKind::DeleteMarker => return Ok(false),
        ChangeKind::RemoveVersion | ChangeKind::Tags | ChangeKind::Lock => change.after,
    };
    let Some(uncovered) = uncovered.filter(|_| change.before != change.after) else {
        return Ok(uncovered.is_some());
    };
    if let Some(is_marker) = change.uncovered_is_marker {
        return Ok(!is_marker);
    }
    // This change was recorded before cluster version 6. If the version has been removed since, it
    // is unknown whether it was a delete marker. A later change then corrects the key's state.
    let which = VersionSelector::Id(uncovered.version_of(bucket.id, &change.key));
    let version = bucket.store().version(bucket, &change.key, &which).await;
    let version = version.map_err(|error| OpError::kv(error, &bucket.name, ""))?;
    Ok(version.is_some_and(|version| !version.is_delete_marker))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clients keep tokens for days.
    #[test]
    fn token_round_trips_and_malformed_tokens_are_rejected() {
        let token = WatchToken {
            bucket: BucketId(7),
            after: FeedToken::default(),
        };
        let text = token.to_string();
        assert_eq!(WatchToken::parse(&text), Some(token));
        for wrong in ["", "now", &text[1..], &format!("{text}A"), "____"] {
            assert_eq!(WatchToken::parse(wrong), None, "{wrong}");
        }
    }
}
