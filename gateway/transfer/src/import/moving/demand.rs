//! Does what a client's request needs. The server has authorized it.

use std::cell::Cell;
use std::time::Duration;

use futures::future::Either;
use futures::stream::{self, StreamExt, TryStreamExt};
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Response, StatusCode};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task::race;
use minikv_client::ClientCall;
use minikv_client::exit::{Exit, Failure};
use minikv_model::auth::canonical::query_pairs;
use minikv_model::object::moving::{MergedListing, MoveNeed, MoveStep, ReadRights};
use minikv_service::outbound::client::Outgoing;
use tokio::sync::{mpsc, oneshot};

use super::key::History;
use super::locks::path;
use super::page::MergedPage;
use super::progress::Amount;
use super::unlisted::Search;
use super::{Mover, MovingBucket};
use crate::import::transfer::{at_source, length};

/// A read does not wait for a larger history to be moved.
const MAX_WAIT: Amount = Amount {
    versions: 16,
    bytes: 8 << 20,
};
const MAX_DEMANDS: usize = 256;
const MAX_KEYS_AT_ONCE: usize = 16;
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The beginnings of the headers that select what a read returns.
const OF_READ: [&str; 4] = [
    "range",
    "if-",
    "x-amz-checksum-mode",
    "x-amz-server-side-encryption-customer-",
];
/// The beginnings of the headers that describe an object.
const OF_OBJECT: [&str; 17] = [
    "accept-ranges",
    "cache-control",
    "content-",
    "etag",
    "expires",
    "last-modified",
    "x-amz-checksum-",
    "x-amz-delete-marker",
    "x-amz-meta-",
    "x-amz-mp-parts-count",
    "x-amz-object-lock-",
    "x-amz-server-side-encryption",
    "x-amz-storage-class",
    "x-amz-tagging-count",
    "x-amz-version-id",
    "x-amz-website-redirect-location",
    "x-content-type-options",
];

pub struct Demand {
    pub need: MoveNeed,
    pub request: Parts,
    pub reply: oneshot::Sender<Option<Supply>>,
}

pub enum Supply {
    /// The request can be sent again.
    Moved,
    FromSource(Box<Response<Outgoing>>),
    Page(MergedPage),
    NotEmpty,
}

fn only(headers: &HeaderMap, is_wanted: impl Fn(&str) -> bool) -> HeaderMap {
    let wanted = headers
        .iter()
        .filter(|(name, _)| is_wanted(HeaderName::as_str(name)));
    HeaderMap::from_iter(wanted.map(|(name, value)| (name.clone(), value.clone())))
}

fn may_see(rights: ReadRights, name: &str) -> bool {
    match name {
        "x-amz-tagging-count" => rights.tags,
        "x-amz-object-lock-legal-hold" => rights.hold,
        "x-amz-object-lock-mode" | "x-amz-object-lock-retain-until-date" => rights.retention,
        _ => OF_OBJECT.iter().any(|start| name.starts_with(start)),
    }
}

impl<'a> Mover<'a> {
    /// A move continues even if its client has given up, so that the next attempt succeeds.
    pub(super) async fn meet_demands(&self, mut demands: mpsc::Receiver<Demand>) {
        let reported = Cell::new(None::<Instant>);
        let meet = async |mut demand: Demand| {
            // A client's retries must not pile up behind a long copy.
            if let MoveStep::Move(keys) = &demand.need.step {
                let wait = async {
                    for key in keys {
                        drop(self.locks.lock(path(&demand.need.bucket, key)).await);
                    }
                };
                if let Either::Left(()) = race(demand.reply.closed(), wait).await {
                    return;
                }
            }
            let meet = Box::pin(self.meet(&demand.need, &demand.request));
            let supply = match demand.need.step {
                MoveStep::List(_) => match race(meet, demand.reply.closed()).await {
                    Either::Left(supply) => supply,
                    Either::Right(()) => return,
                },
                _ => meet.await,
            };
            if let Err(mut failure) = supply.as_ref().map_err(Clone::clone).map(drop)
                && reported
                    .get()
                    .is_none_or(|at| at.elapsed() > REPORT_INTERVAL)
            {
                reported.set(Some(clock::now()));
                let bucket = &demand.need.bucket;
                failure.what = format!("a request to {bucket} has failed: {}", failure.what);
                self.warn(&failure);
            }
            drop(demand.reply.send(supply.ok()));
        };
        let demands = stream::poll_fn(|context| demands.poll_recv(context));
        demands.for_each_concurrent(MAX_DEMANDS, meet).await;
    }

    async fn meet(&self, need: &MoveNeed, request: &Parts) -> Result<Supply, Failure> {
        let unknown = || Failure::new(Exit::Failure, "this command does not move the bucket");
        let bucket = self.buckets.get(need.bucket.as_str()).ok_or_else(unknown)?;
        match &need.step {
            MoveStep::Nothing | MoveStep::Show(_) => {}
            MoveStep::Move(keys) => {
                for some in keys.chunks(MAX_KEYS_AT_ONCE) {
                    let moves = some
                        .iter()
                        .map(|key| self.move_key(bucket, key, None, None));
                    let moved = futures::future::join_all(moves).await;
                    moved.into_iter().try_for_each(|moved| moved.map(drop))?;
                }
            }
            MoveStep::Read(key, rights) => return self.read(bucket, key, *rights, request).await,
            MoveStep::List(listing) => return Ok(Supply::Page(self.merge(bucket, listing).await?)),
            MoveStep::CheckEmpty => {
                let listing = MergedListing {
                    max: 1,
                    ..MergedListing::default()
                };
                let has_keys = async || {
                    let page = self.merge(bucket, &listing).await;
                    page.map(|page| !page.entries.is_empty())
                };
                if has_keys().await? {
                    return Ok(Supply::NotEmpty);
                }
                let mut unlisted = self.unlisted(bucket, Search::BelowObjects);
                while let Some(History { key, .. }) = unlisted.try_next().await? {
                    if !self.is_moved(bucket, &key.name).await? {
                        return Ok(Supply::NotEmpty);
                    }
                }
                // The sweep may have moved or uncovered a key meanwhile.
                if has_keys().await? {
                    return Ok(Supply::NotEmpty);
                }
                self.end_bucket(bucket).await?;
            }
        }
        Ok(Supply::Moved)
    }

    async fn read(
        &self,
        bucket: &MovingBucket<'a>,
        key: &str,
        rights: ReadRights,
        request: &Parts,
    ) -> Result<Supply, Failure> {
        let from_source = async || self.read_source(bucket, key, rights, request).await;
        let head = self.head_at_source(bucket, key).await?;
        let mut listed = None;
        let mut must_not_wait = head
            .as_ref()
            .is_some_and(|head| self.room.is_short() || length(head) > Some(MAX_WAIT.bytes));
        if !must_not_wait {
            let history = self.history_at_source(bucket, key, head).await?;
            let amount = Amount::of(&history.key);
            listed = (!history.is_partial).then_some(history.key);
            must_not_wait = history.is_partial
                || amount.bytes > MAX_WAIT.bytes
                || amount.versions > MAX_WAIT.versions;
        }
        if must_not_wait && let Some(supply) = from_source().await? {
            return Ok(supply);
        }
        let is_at_source = listed.as_ref().is_none_or(|key| !key.versions.is_empty());
        match self.move_key(bucket, key, listed, None).await {
            Ok(_) => Ok(Supply::Moved),
            Err(failure) if is_at_source => from_source().await?.ok_or(failure),
            Err(failure) => Err(failure),
        }
    }

    /// `None` if only minikv can give the right answer.
    async fn read_source(
        &self,
        bucket: &MovingBucket<'a>,
        key: &str,
        rights: ReadRights,
        request: &Parts,
    ) -> Result<Option<Supply>, Failure> {
        if ![Method::GET, Method::HEAD].contains(&request.method) {
            return Ok(None);
        }
        let headers = only(&request.headers, |name| {
            OF_READ.iter().any(|it| name.starts_with(it))
        });
        let mut call = ClientCall::new(request.method.clone()).copied(headers);
        call = call.bucket(bucket.name).key(key);
        for (name, value) in
            query_pairs(request.uri.query().unwrap_or_default()).unwrap_or_default()
        {
            // The server has authorized the request without it.
            if value.is_empty() {
                continue;
            }
            if name.starts_with("response-") && !rights.is_signed {
                return Ok(None);
            }
            if name.starts_with("response-") || ["versionId", "partNumber"].contains(&name.as_str())
            {
                call = call.query(&name, &value);
            }
        }
        let mut response = self.import.source.relay(call).await.map_err(at_source)?;
        self.confirm_source(bucket).await?;
        // The source may have lost the key to the sweep by then.
        if self.is_moved(bucket, key).await? {
            return Ok(Some(Supply::Moved));
        }
        let is_answer = match response.status() {
            StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => rights.absence,
            StatusCode::NOT_MODIFIED
            | StatusCode::BAD_REQUEST
            | StatusCode::PRECONDITION_FAILED
            | StatusCode::RANGE_NOT_SATISFIABLE => true,
            status => status.is_success(),
        };
        *response.headers_mut() = only(response.headers(), |name| may_see(rights, name));
        Ok(is_answer.then(|| Supply::FromSource(Box::new(response))))
    }
}
