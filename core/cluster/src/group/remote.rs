//! Reads a group through another node, which sends the rows that the read needs. A node uses this
//! for groups that it has no replica of, and when its own replica does not respond quickly.
//!
//! ```text
//!   query(look):  run `look` on the fetched rows ──> no row was missing: return its result
//!                   ^                           └──> some were: fetch them
//!                   └───────────────────────────────────┘
//! ```
//! Always true:
//! * all rows of one result come from one linearizable view, taken after the read started. Missing
//!   rows are fetched from the view that the replica holds; if it is gone, all rows are fetched
//!   again from a new one;
//! * a result that `look` computed while rows were missing is discarded;
//! * a message is about 1 MiB long, however many rows are needed, and one read keeps at most
//!   `MAX_BYTES` of rows;
//! * no fetched row is kept after the read;
//! * a read fails only if neither the local replica nor another node serves it in time. A dead node
//!   delays it only briefly.
//!
//! The replica holds its view only if its response reached the size limit. Otherwise the next
//! request fetches everything again, together with the missing rows. The rows fetched so far fit
//! into one message, and most reads need no second request.
//!
//! Elsewhere: the fetched rows (`remote_rows`), the serving replica (`read_views`), the choice of
//! node (`other_nodes`).

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::{BoxFuture, Either};
use futures::stream::FuturesUnordered;
use minikv_base::env::task::race;
use minikv_base::env::{clock, transit};
use minikv_base::ids::NodeId;
use minikv_base::steps::{self, WaitStep};
use minikv_base::types::KvError;
use minikv_proto::peer::{peer_request, reply};
use minikv_storage::engine::export::Export;
use minikv_storage::engine::incoming::ReceivedCheckpoint;
use minikv_storage::engine::sstable_store::SstableStore;
use minikv_storage::engine::{
    BeforeDurable, CheckpointInfo, Engine, EngineBatch, EngineError, RowIter, View, unreadable,
};

use super::Group;
use super::other_nodes::OtherNodes;
use super::remote_rows::{MissingRows, RemoteRows};
use crate::replica::peers::{LinkDelay, PeerError, Peers};

/// How long to wait for the local replica before also trying other nodes.
const HERE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a read may take to find a responsive replica, not counting the time in which a link is busy.
const READ_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for one response. The replica may have to wait for a leader.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// If a node has not responded within this time, the next one is tried in parallel, as far as the
/// budget for that allows (`OtherNodes::hedges`).
const NEXT_AFTER: Duration = Duration::from_millis(400);
/// Delay between two requests.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// A read that keeps needing more rows is aborted after this many requests.
const MAX_REQUESTS: usize = 200;
/// Bytes of rows that one read may fetch. A page of a thousand objects with the longest metadata, all in one group, takes about
/// 41 MiB; the parts of the largest upload take 12 MiB.
const MAX_BYTES: usize = 64 << 20;

pub(super) type LocalRead<'a> = BoxFuture<'a, Result<Box<dyn View>, KvError>>;

pub(super) enum ReadSource<'a> {
    Local(Box<dyn View>),
    /// With a slow read of the local replica, which may still finish first.
    Remote(Option<LocalRead<'a>>),
}

/// A read that fetches its rows from other nodes.
struct RemoteRead<'a> {
    group: &'a Group,
    others: &'a OtherNodes,
    fetched: Fetched,
    requests: usize,
    /// A slow read of the local replica, which may still finish first.
    local: Option<LocalRead<'a>>,
}

impl RemoteRead<'_> {
    /// Fetches the `missing` rows, unless the local replica provides a view first. If the remote
    /// read has failed, only the local one can still succeed.
    fn advance(
        &mut self,
        missing: Result<MissingRows, KvError>,
    ) -> BoxFuture<'_, Result<Option<Box<dyn View>>, KvError>> {
        Box::pin(async move {
            let Some(mut local) = self.local.take() else {
                return self.fetch(missing).await.map(|()| None);
            };
            {
                let mut remote = pin!(self.fetch(missing));
                match race(&mut local, &mut remote).await {
                    Either::Left(Ok(view)) => return Ok(Some(view)),
                    Either::Left(Err(_)) => return remote.await.map(|()| None),
                    Either::Right(Err(_)) => return local.await.map(Some),
                    Either::Right(Ok(())) => {}
                }
            }
            self.local = Some(local);
            Ok(None)
        })
    }

    async fn fetch(&mut self, missing: Result<MissingRows, KvError>) -> Result<(), KvError> {
        let (group, missing) = (self.group, missing?);
        let peers = group.require_peers()?;
        self.requests += 1;
        if self.requests > MAX_REQUESTS || self.fetched.rows.bytes() > MAX_BYTES {
            return Err(group.unavailable("the read needs too many rows from another node"));
        }
        let rows = group.fetch(self.others, peers, &mut self.fetched, missing);
        steps::waits(WaitStep::RemoteRows, Some(group.id), rows).await
    }
}

impl Group {
    /// A linearizable read of the group, wherever its replicas are. `look` may be called several
    /// times.
    pub fn query<T>(
        &self,
        look: impl Fn(&dyn View) -> Result<T, EngineError>,
    ) -> impl Future<Output = Result<T, KvError>> {
        self.query_view::<false, T>(look)
    }

    /// Like `query`, with the directory's indexes.
    pub(crate) fn query_indexed<T>(
        &self,
        look: impl Fn(&dyn View) -> Result<T, EngineError>,
    ) -> impl Future<Output = Result<T, KvError>> {
        self.query_view::<true, T>(look)
    }

    /// A view that is taken after a linearizable one is linearizable too.
    fn local_view<const INDEXED: bool>(&self, confirmed: Box<dyn View>) -> Box<dyn View> {
        if INDEXED {
            self.replica.indexed_view()
        } else {
            confirmed
        }
    }

    async fn query_view<const INDEXED: bool, T>(
        &self,
        look: impl Fn(&dyn View) -> Result<T, EngineError>,
    ) -> Result<T, KvError> {
        let Some(others) = self.others() else {
            let view = self.read().await?;
            return look(&*self.local_view::<INDEXED>(view)).map_err(unreadable);
        };
        // This function is compiled for each caller, so the waiting is done in ones that are not.
        let mut remote = match self.read_source(others).await? {
            ReadSource::Local(view) => {
                return look(&*self.local_view::<INDEXED>(view)).map_err(unreadable);
            }
            ReadSource::Remote(local) => Box::new(RemoteRead {
                group: self,
                others,
                fetched: Fetched::default(),
                requests: 0,
                local,
            }),
        };
        loop {
            let missing = match remote.fetched.rows.look(&look) {
                (_, missing) if !missing.is_empty() => Ok(missing),
                (Ok(found), _) => return Ok(found),
                (Err(error), _) => Err(unreadable(error)),
            };
            if let Some(view) = remote.advance(missing).await? {
                return look(&*self.local_view::<INDEXED>(view)).map_err(unreadable);
            }
        }
    }

    /// Chooses the local replica if it responds quickly, and otherwise another node.
    pub(super) fn read_source<'a>(
        &'a self,
        others: &'a OtherNodes,
    ) -> BoxFuture<'a, Result<ReadSource<'a>, KvError>> {
        Box::pin(async move {
            let remote = |local| Ok(ReadSource::Remote(local));
            if self.is_remote() || self.is_behind() {
                return remote(None);
            }
            let mut local: LocalRead<'a> = Box::pin(self.read());
            let error = match clock::timeout(HERE_TIMEOUT, &mut local).await {
                Ok(Ok(view)) => return Ok(ReadSource::Local(view)),
                Ok(Err(error)) => Some(error),
                Err(_) => None,
            };
            let may_ask = !self.is_excluded() && !others.nodes(self.id).is_empty();
            match error {
                Some(error) if !may_ask => Err(error),
                Some(_) => remote(None),
                None if !may_ask => local.await.map(ReadSource::Local),
                None => remote(Some(local)),
            }
        })
    }

    /// Like `query`, but reads the local replica, if any, in its current state. The result may be
    /// stale, but never older than what `query` has returned on this node, except for the change feed
    /// (`remote_feed`).
    pub(crate) async fn query_stale<T>(
        &self,
        look: impl Fn(&dyn View) -> Result<T, EngineError>,
    ) -> Result<T, KvError> {
        if !self.is_older_than_answers() {
            return look(&*self.replica.view()).map_err(unreadable);
        }
        if let Some(found) = self.look_at_feed(&look) {
            return found.map_err(unreadable);
        }
        Box::pin(self.query(look)).await
    }

    /// Fetches the `missing` rows from the held view. If that is not possible, fetches them and all
    /// rows of `fetched` from a new view.
    fn fetch<'a>(
        &'a self,
        others: &'a OtherNodes,
        peers: &'a dyn Peers,
        fetched: &'a mut Fetched,
        missing: MissingRows,
    ) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move {
            if let Some((node, view)) = fetched.held_view {
                let what = peer_request::What::Rows(missing.to_wire(view));
                let answer = peers.ask(node, self.id, what, ANSWER_TIMEOUT).await;
                if let Ok(reply::What::Rows(answer)) = answer
                    && answer.moment == view
                    && fetched.rows.take(&missing, answer)
                {
                    return Ok(());
                }
                // A message was lost, or the view has expired.
            }
            let all = &fetched.rows.and(missing);
            let new = self.ask_any_replica(others, |node| {
                let what = peer_request::What::Rows(all.to_wire(0));
                let answer = peers.ask(node, self.id, what, ANSWER_TIMEOUT);
                async move { Ok(Fetched::from_answer(others, node, all, answer.await?)) }
            });
            *fetched = new.await?;
            Ok(())
        })
    }

    pub(super) fn require_peers(&self) -> Result<&dyn Peers, KvError> {
        let peers = self.peers.as_deref();
        peers.ok_or_else(|| self.unavailable("this node has no peers"))
    }

    /// Tries other nodes until one serves a read. The inner error of `ask` says why a response is of
    /// no use.
    pub(super) async fn ask_any_replica<T, F>(
        &self,
        others: &OtherNodes,
        ask: impl Fn(NodeId) -> F,
    ) -> Result<T, KvError>
    where
        F: Future<Output = Result<Result<T, String>, PeerError>>,
    {
        let deadline = clock::now() + READ_TIMEOUT;
        // Nodes without a replica are tried too. Their errors must not hide why the replicas failed.
        let (mut member_error, mut other_error, mut is_busy) = (None, None, false);
        let mut asked = FuturesUnordered::new();
        // The nodes that have not responded yet.
        let mut silent = BTreeSet::new();
        let mut hedge = None;
        let mut links = LinkDelay::new(self.peers.clone(), []);
        let mut delay = Duration::ZERO;
        while clock::now() < deadline + delay {
            if let Some(node) = others.next_besides(self.id, &silent) {
                links.add(node);
                let answer = ask(node);
                silent.insert(node);
                asked.push(async move { (node, answer.await) });
            }
            let next = {
                let may_ask_another = async {
                    let added_delay = || links.get().saturating_sub(delay);
                    transit::sleep_until(clock::now() + NEXT_AFTER, added_delay).await;
                    if hedge.is_none() {
                        hedge = clock::timeout_at(deadline + links.get(), others.hedges.acquire())
                            .await
                            .ok();
                    }
                };
                match race(asked.next(), may_ask_another).await {
                    Either::Left(next) => next,
                    Either::Right(_) => None,
                }
            };
            if !matches!(next, Some((_, Ok(Ok(_))))) {
                delay = links.get();
            }
            let Some((node, answer)) = next else {
                // Route other reads away from the unresponsive nodes too, so that they do not wait
                // for them.
                silent.iter().for_each(|node| others.turn_from(*node));
                if asked.is_empty() {
                    clock::sleep(RETRY_DELAY).await;
                }
                continue;
            };
            silent.remove(&node);
            is_busy |= answer.as_ref().is_err_and(PeerError::is_busy);
            let failure = match answer {
                Ok(Ok(found)) => {
                    others.turn_to(node.0);
                    return Ok(found);
                }
                Ok(Err(why)) => why,
                Err(error) => error.to_string(),
            };
            if others.is_placed_on(self.id, node) {
                member_error = Some(failure);
            } else {
                other_error = Some(failure);
            }
            others.turn_from(node);
            clock::sleep(RETRY_DELAY).await;
        }
        if is_busy {
            return Err(KvError::SlowDown(format!(
                "the nodes of {} are busy",
                self.id
            )));
        }
        let why = member_error.or(other_error);
        Err(self.unavailable(why.as_deref().unwrap_or("no other node has responded")))
    }
}

/// The rows that a read has fetched so far.
#[derive(Default)]
struct Fetched {
    rows: RemoteRows,
    /// The node that holds the view of these rows, and the view's id there.
    held_view: Option<(NodeId, u64)>,
}

impl Fetched {
    /// The rows of a new view.
    fn from_answer(
        others: &OtherNodes,
        node: NodeId,
        asked: &MissingRows,
        answer: reply::What,
    ) -> Result<Fetched, String> {
        let reply::What::Rows(answer) = answer else {
            return Err("unexpected response".to_owned());
        };
        if !answer.refused.is_empty() {
            return Err(answer.refused);
        }
        others.note_seen(answer.applied);
        let mut fetched = Fetched {
            held_view: (answer.moment != 0).then_some((node, answer.moment)),
            rows: RemoteRows::default(),
        };
        if !fetched.rows.take(asked, answer) {
            return Err("the response does not contain the requested rows".to_owned());
        }
        Ok(fetched)
    }
}

/// The engine of a remote group. Reading from it returns an error, never "no such row".
pub struct NoLocalRows;

fn not_here() -> EngineError {
    EngineError::GivenUp("the group has no replica on this node".to_owned())
}

impl View for NoLocalRows {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>, EngineError> {
        Err(not_here())
    }

    fn scan<'a>(&'a self, _: &[u8], _: &[u8]) -> RowIter<'a> {
        Box::new(std::iter::once(Err(not_here())))
    }
}

impl Engine for NoLocalRows {
    fn view(&self) -> Box<dyn View> {
        Box::new(NoLocalRows)
    }

    fn write(&self, _: EngineBatch) -> Result<(), EngineError> {
        Err(not_here())
    }

    fn applied(&self) -> Option<Bytes> {
        None
    }

    fn digest(&self) -> u128 {
        0
    }

    fn overlay_bytes(&self) -> usize {
        0
    }

    fn checkpoint(
        &self,
        _: Option<BeforeDurable>,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>> {
        Box::pin(std::future::ready(Err(not_here())))
    }

    fn durable(&self) -> CheckpointInfo {
        CheckpointInfo::default()
    }

    fn export(&self) -> Export {
        unreachable!("only openraft sends snapshots, and it does not run here");
    }

    fn install(
        &self,
        _: ReceivedCheckpoint,
    ) -> BoxFuture<'static, Result<CheckpointInfo, EngineError>> {
        Box::pin(std::future::ready(Err(not_here())))
    }

    fn sstables(&self) -> Option<&Arc<SstableStore>> {
        None
    }
}
