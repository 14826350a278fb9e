//! Streams key changes.
//!
//! ```text
//!   range ──> items, `watch` ──> events, each with a token ──> the connection breaks ──> resume after the last token
//! ```
//! Always true:
//! * a key's events arrive in order, each at least once;
//! * `previous` is the revision of the preceding event, or absent if that event deleted the key
//!   permanently. A client that sees any other value has missed an event;
//! * a delete marker deletes the key, and removing the marker writes it again with its old
//!   revision. Changes that do not affect the value (tags, locks, noncurrent versions) produce no
//!   event;
//! * a page is marked as whole only if all events so far consist of whole transactions, and include
//!   those that were committed before the watch began.

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_model::auth::caller::{CallParams, Caller};

use super::default_bucket::is_default_name;
use super::{KeyName, KvCallError};
use crate::ops::{
    self, Awaited, Changes, ObjectChange, ObjectWatch, OpContext, OpError, ValueReader,
    WantedValue, WatchObjects, WatchToken,
};
use crate::store::{ChangeCause, ChangeKind, Revision, Version};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::memory_pool::Reservation;
use crate::tenancy::page_memory::until_sent;

/// A special token that requests only future changes.
pub const NOW: &str = "now";
/// The most values that are read together.
const VALUES_PER_PAGE: usize = 32;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EventKind {
    Put,
    Delete,
    /// Deleted by its time to live or by a lifecycle rule.
    Expire,
}

impl EventKind {
    pub fn as_str(self) -> &'static str {
        match self {
            EventKind::Put => "put",
            EventKind::Delete => "delete",
            EventKind::Expire => "expire",
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Event {
    pub kind: EventKind,
    pub name: KeyName,
    /// The revision of this change. Deletes have one too.
    pub revision: Revision,
    /// `None` if the key did not exist.
    pub previous: Option<Revision>,
    /// The token to resume from after this event.
    pub token: String,
    /// Where the value of a recent put is, even if the key has changed again.
    pub written: Option<Box<Version>>,
}

/// The next page of events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Events {
    /// Empty if only the token has advanced.
    pub events: Vec<Event>,
    /// The position after all of these events.
    pub token: String,
    /// Whether all events so far consist of whole transactions.
    pub is_whole: bool,
}

/// A reader of events.
pub struct Watch {
    bucket: String,
    prefix: String,
    watch: ObjectWatch,
}

impl Watch {
    /// `token` comes from a range or an event, or is `NOW`. Fails with `KvErrorKind::TooOld` if the events
    /// after it are no longer retained.
    pub async fn begin(
        ctx: &OpContext,
        caller: &Caller,
        bucket: String,
        prefix: String,
        token: &str,
    ) -> Result<Watch, KvCallError> {
        let no_token = || {
            let what = "`watch` is not a valid token";
            KvCallError::invalid(what)
                .fix(format!("use the token from a key listing, or watch={NOW}"))
        };
        let after = match token {
            NOW => None,
            token => Some(WatchToken::parse(token).ok_or_else(no_token)?),
        };
        let caller = &caller.saying(CallParams {
            query: vec![("prefix", prefix.clone())],
            ..CallParams::default()
        });
        let request = WatchObjects {
            bucket: BucketRef::named(&bucket),
            prefix: prefix.clone(),
            after,
        };
        let mut watch = ops::watch_objects(ctx, caller, request.clone()).await;
        if matches!(watch, Err(OpError::NoSuchBucket { .. })) && is_default_name(caller, &bucket) {
            watch = Box::pin(ops::watch_early(ctx, caller, request)).await;
        }
        let mut watch = watch.map_err(|error| refused(error, &bucket))?;
        if !watch.is_early() {
            watch.follower.enable_marks().await;
            if token == NOW && watch.follower.keeps_marks_under_load() {
                let skipped = watch.skip_to_mark().await;
                skipped.map_err(|error| refused(error, &bucket))?;
            }
        }
        Ok(Watch {
            bucket,
            prefix,
            watch,
        })
    }

    /// Returns the next page of events. The first call returns immediately. Later calls return when
    /// there are events or a new mark, or after 10 s without either. `None` means that the server is
    /// shutting down or the caller's key is no longer valid; start a new watch with the last token.
    pub async fn next(&mut self, ctx: &OpContext) -> Result<Option<Events>, KvCallError> {
        while self.watch.is_early() {
            let awaited = Box::pin(self.watch.await_bucket(ctx)).await;
            match awaited.map_err(|error| refused(error, &self.bucket))? {
                Awaited::Token(token) => {
                    let (events, token) = (Vec::new(), token.to_string());
                    return Ok(Some(Events {
                        events,
                        token,
                        is_whole: true,
                    }));
                }
                Awaited::Created(caller, token) => {
                    let (bucket, prefix) = (self.bucket.clone(), self.prefix.clone());
                    let token = token.to_string();
                    *self = Box::pin(Watch::begin(ctx, &caller, bucket, prefix, &token)).await?;
                }
                Awaited::Ended => return Ok(None),
            }
        }
        let next = self.watch.next(ctx).await;
        let next = next.map_err(|error| refused(error, &self.bucket))?;
        Ok(next.map(
            |Changes {
                 changes,
                 token,
                 is_whole,
                 ..
             }| Events {
                is_whole,
                events: changes
                    .into_iter()
                    .filter_map(|change| event(&self.bucket, change))
                    .collect(),
                token: token.to_string(),
            },
        ))
    }
}

/// A reader of events that can add their values.
pub struct ValueWatch {
    watch: Watch,
    values: Option<ValueReader>,
    /// The rest of a page, which is delivered in several.
    pending: Option<Events>,
}

/// Like `Events`, with the values.
pub struct ValueEvents {
    events: Vec<(Event, Option<Bytes>)>,
    token: String,
    is_whole: bool,
    memory: Option<Reservation>,
}

impl ValueEvents {
    /// Encodes the events, the token after them, and the mark. The result holds their memory until it is sent.
    pub fn encode(
        self,
        encode: impl FnOnce(Vec<(Event, Option<Bytes>)>, String, bool) -> Bytes,
    ) -> Bytes {
        let bytes = encode(self.events, self.token, self.is_whole);
        match self.memory {
            Some(memory) => until_sent(bytes, memory),
            None => bytes,
        }
    }
}

impl ValueWatch {
    pub fn new(watch: Watch, with_values: bool) -> ValueWatch {
        ValueWatch {
            watch,
            values: with_values.then(ValueReader::default),
            pending: None,
        }
    }

    /// As `Watch::next`.
    pub async fn next(&mut self, ctx: &OpContext) -> Result<Option<ValueEvents>, KvCallError> {
        let page = match self.pending.take() {
            Some(_) if self.watch.watch.has_expired(ctx) => None,
            Some(page) => Some(page),
            None => self.watch.next(ctx).await?,
        };
        let Some(mut page) = page else {
            return Ok(None);
        };
        let (values, memory) = match &mut self.values {
            None => (vec![None; page.events.len()], None),
            Some(reader) => {
                let keys = wanted_values(&page.events);
                let read = Box::pin(reader.read(ctx, &self.watch.watch, &keys)).await;
                if std::mem::take(&mut reader.missed_a_value) {
                    page.is_whole = false;
                    self.watch.watch.follower.doubt();
                }
                read.map_err(|error| refused(error, &self.watch.bucket))?
            }
        };
        let events: Vec<_> = page.events.drain(..values.len()).zip(values).collect();
        let is_whole = page.is_whole && page.events.is_empty();
        let token = match events.last() {
            Some((last, _)) if !page.events.is_empty() => {
                self.pending = Some(page);
                last.token.clone()
            }
            _ => page.token,
        };
        Ok(Some(ValueEvents {
            events,
            token,
            is_whole,
            memory,
        }))
    }
}

/// The values for the first events. One that a later event of the page replaces is omitted, so that a
/// watcher of busy keys does less work the further it falls behind.
fn wanted_values(events: &[Event]) -> Vec<Option<WantedValue<'_>>> {
    let last: BTreeMap<_, _> = events
        .iter()
        .map(|event| &event.name.key)
        .zip(0..)
        .collect();
    let (mut wanted, mut count) = (Vec::new(), 0);
    for (at, event) in events.iter().enumerate() {
        let has_value = event.kind == EventKind::Put && last.get(&event.name.key) == Some(&at);
        count += usize::from(has_value);
        if count > VALUES_PER_PAGE {
            break;
        }
        wanted.push(has_value.then(|| WantedValue {
            key: &event.name.key,
            revision: event.revision,
            written: event.written.as_deref(),
        }));
    }
    wanted
}

fn refused(error: OpError, bucket: &str) -> KvCallError {
    KvCallError::of(error, &format_args!("bucket {bucket}"))
}

/// Converts a change to an event. Returns `None` if the value did not change.
fn event(bucket: &str, found: ObjectChange) -> Option<Event> {
    let ObjectChange {
        change,
        is_there,
        token,
        ..
    } = found;
    match change.kind {
        ChangeKind::Tags | ChangeKind::Lock => return None,
        ChangeKind::RemoveVersion if change.before == change.after => return None,
        _ => {}
    }
    Some(Event {
        kind: match (is_there, change.cause) {
            (true, _) => EventKind::Put,
            (false, ChangeCause::Expiry) => EventKind::Expire,
            (false, _) => EventKind::Delete,
        },
        name: KeyName {
            bucket: bucket.to_owned(),
            key: String::from_utf8_lossy(&change.key).into_owned(),
        },
        revision: change.after.unwrap_or(change.revision),
        previous: change.before,
        token: token.to_string(),
        written: change.written().map(Box::new),
    })
}
