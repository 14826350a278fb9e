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
//!   event.

use bytes::Bytes;
use minikv_model::auth::caller::{CallParams, Caller};

use super::default_bucket::is_default_name;
use super::{KeyName, KvCallError};
use crate::ops::{
    self, Awaited, Changes, ObjectChange, ObjectWatch, OpContext, OpError, ValueReader,
    WatchObjects, WatchToken,
};
use crate::store::{ChangeCause, ChangeKind, Revision};
use crate::tenancy::bucket::BucketRef;
use crate::tenancy::memory_pool::Reservation;
use crate::tenancy::page_memory::until_sent;

/// A special token that requests only future changes.
pub const NOW: &str = "now";
/// The most events whose keys are looked up together.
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
}

/// The next page of events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Events {
    /// Empty if only the token has advanced.
    pub events: Vec<Event>,
    /// The position after all of these events.
    pub token: String,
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
        match watch {
            Ok(watch) => Ok(Watch {
                bucket,
                prefix,
                watch,
            }),
            Err(error) => Err(refused(error, &bucket)),
        }
    }

    /// Returns the next page of events. The first call returns immediately. Later calls return when
    /// there are events, or after 10 s without any. `None` means that the server is shutting down
    /// or the caller's key is no longer valid; start a new watch with the last token.
    pub async fn next(&mut self, ctx: &OpContext) -> Result<Option<Events>, KvCallError> {
        while self.watch.is_early() {
            let awaited = Box::pin(self.watch.await_bucket(ctx)).await;
            match awaited.map_err(|error| refused(error, &self.bucket))? {
                Awaited::Token(token) => {
                    let (events, token) = (Vec::new(), token.to_string());
                    return Ok(Some(Events { events, token }));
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
        Ok(next.map(|Changes { changes, token, .. }| Events {
            events: changes
                .into_iter()
                .filter_map(|change| event(&self.bucket, change))
                .collect(),
            token: token.to_string(),
        }))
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
    memory: Option<Reservation>,
}

impl ValueEvents {
    /// Encodes the events and the token after them. The result holds their memory until it is sent.
    pub fn encode(
        self,
        encode: impl FnOnce(Vec<(Event, Option<Bytes>)>, String) -> Bytes,
    ) -> Bytes {
        let bytes = encode(self.events, self.token);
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
                let keys: Vec<_> = page
                    .events
                    .iter()
                    .take(VALUES_PER_PAGE)
                    .map(|event| (&*event.name.key, event.revision))
                    .collect();
                let read = Box::pin(reader.read(ctx, &self.watch.watch, &keys)).await;
                read.map_err(|error| refused(error, &self.watch.bucket))?
            }
        };
        let events: Vec<_> = page.events.drain(..values.len()).zip(values).collect();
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
            memory,
        }))
    }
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
    })
}
