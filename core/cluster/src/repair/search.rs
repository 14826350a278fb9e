//! Scans all rows of this replica once for referenced data that is missing locally, and fetches it.
//!
//! ```text
//!   a few rows ──> which of their bytes have no location? ──> watched ──> still referenced by the row? ──> fetched
//!        ^                                                                     no: the shard is searched again
//!        └── next rows ── next shard ── end: the replica is complete, or some fetches are still pending
//! ```
//! Always true:
//! * a search reads each row once, however much is missing, and a group runs one search at a time;
//! * it resumes where it stopped. Polling its progress never starts another one;
//! * all rows of a shard are read from one view, so content that moves between keys is not missed;
//! * memory is bounded: `MAX_ROWS` rows and `MAX_MISSING` missing items.
//!
//! Elsewhere: reporting search results to a leader (`store::search`, `completeness`).

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_base::ids::VShard;
use minikv_base::jobs::Job;
use minikv_state::keys;
use minikv_state::read::{self, Reference};
use minikv_storage::engine::{EngineError, View, unreadable};
use minikv_storage::log::LogItem;

use super::copies::{CHECK_INTERVAL, fetch_all};
use crate::group::Group;
use crate::replica::Replica;
use crate::store::LocalStore;
use crate::store::repair_queue::{Missing, ReferencedData};
use crate::store::search::Search;

/// The maximum number of rows scanned without yielding.
const MAX_ROWS: usize = 1024;
/// Missing items that are fetched before the search continues. A row references at most a few.
const MAX_MISSING: usize = 64;

/// Runs the searches of one group, one at a time.
pub(super) struct Searcher {
    job: Job,
    pass: Option<Pass>,
    /// No search starts before this time, so that fruitless searches do not keep the node busy.
    next_pass_at: Option<Instant>,
}

/// A search in progress.
struct Pass {
    search: Arc<Search>,
    began: Instant,
    /// The number of snapshots installed before the search began.
    installs: u64,
    /// The shards left to scan, starting with the current one.
    vshards: VecDeque<VShard>,
    now: Option<Position>,
}

/// The position within one shard.
struct Position {
    view: Arc<dyn View>,
    next: Bytes,
    /// Whether a row has lost a reference since the view was taken. The reference may have moved to
    /// another row.
    has_changed: bool,
}

/// Data without a local location, and the row that references it.
struct MissingReference {
    row: Bytes,
    what: ReferencedData,
}

struct Page {
    rows: usize,
    missing: Vec<MissingReference>,
    /// The key at which the scan resumes, or `None` if these were the last rows.
    next: Option<Bytes>,
}

impl Searcher {
    pub(super) fn new(job: Job) -> Searcher {
        Searcher {
            job,
            pass: None,
            next_pass_at: None,
        }
    }

    /// Runs one step of the search, if one is due. Returns whether more steps remain.
    pub(super) async fn go_on(&mut self, group: &Group) -> bool {
        let (replica, queue) = (&group.replica, &group.replica.repair_queue);
        let is_old = |pass: &mut Pass| pass.installs != replica.installs();
        if self.pass.take_if(is_old).is_some() {
            // A snapshot has replaced the rows, so a new search is due.
            self.next_pass_at = None;
        }
        if self.pass.is_none() {
            let rests = self.next_pass_at.is_some_and(|until| clock::now() < until);
            if rests || !queue.take_everything() {
                return false;
            }
        }
        let stepped = match &mut self.pass {
            Some(pass) => pass.step(group).await,
            None => Pass::begin(replica).map(|pass| {
                self.pass = Some(pass);
                true
            }),
        };
        match stepped {
            Ok(true) => return true,
            Ok(false) => self.job.succeeded(),
            Err(error) => {
                self.job.failed(unreadable(error));
                queue.push_everything();
            }
        }
        let took = self.pass.take().map(|pass| pass.began.elapsed());
        let rest = took.unwrap_or(Duration::ZERO).max(CHECK_INTERVAL);
        self.next_pass_at = Some(clock::now() + rest);
        false
    }
}

impl Pass {
    fn begin(replica: &Replica) -> Result<Pass, EngineError> {
        let installs = replica.installs();
        // Read the applied index before the rows, so that the rows reflect this entry or a later
        // one.
        let applied = replica.applied();
        let owned = read::vshards(&*replica.view())?;
        Ok(Pass {
            search: replica.searches.begin(applied, owned.len()),
            began: clock::now(),
            installs,
            vshards: owned.into_iter().map(|owned| owned.vshard).collect(),
            now: None,
        })
    }

    /// Returns whether there are more rows to scan.
    async fn step(&mut self, group: &Group) -> Result<bool, EngineError> {
        let replica = &group.replica;
        let Some(vshard) = self.vshards.front().copied() else {
            self.search.end();
            tracing::debug!(group = %group.id, found = %self.search, "finished searching all rows");
            return Ok(false);
        };
        let now = self.now.get_or_insert_with(|| Position {
            view: replica.view().into(),
            next: keys::all_of_vshard(vshard).from,
            has_changed: false,
        });
        let (view, store, from) = (now.view.clone(), replica.store.clone(), now.next.clone());
        let this = replica.node.0;
        let page = task::blocking(move || look(&*view, &store, this, vshard, from)).await?;
        self.search.count_rows(page.rows);
        if !page.missing.is_empty() {
            let (named, others) = still_named(replica, vshard, page.missing).await?;
            now.has_changed |= others > 0;
            for (mut left, _) in fetch_all(group, named).await {
                self.search.owe(left.what.to_string());
                left.owed_to = Some(self.search.clone());
                replica.repair_queue.return_missing(left);
            }
        }
        match page.next {
            Some(next) => now.next = next,
            None => {
                // Rescan the shard if a reference may have moved. Fetched items are no longer
                // missing.
                if !now.has_changed {
                    self.vshards.pop_front();
                    self.search.count_vshard();
                }
                self.now = None;
            }
        }
        Ok(true)
    }
}

/// Scans the next rows of a shard.
fn look(
    view: &dyn View,
    store: &LocalStore,
    this: u64,
    vshard: VShard,
    from: Bytes,
) -> Result<Page, EngineError> {
    let (mut rows, mut missing) = (0, Vec::new());
    for found in view.scan(&from, &keys::object_rows(vshard).to) {
        let (key, row) = found?;
        rows += 1;
        for what in ReferencedData::by_row(vshard, &key, row)? {
            if is_missing(view, store, this, &what)? {
                let row = key.clone();
                missing.push(MissingReference { row, what });
            }
        }
        if rows == MAX_ROWS || missing.len() >= MAX_MISSING {
            let next = Some(keys::just_after(&key));
            return Ok(Page {
                rows,
                missing,
                next,
            });
        }
    }
    Ok(Page {
        rows,
        missing,
        next: None,
    })
}

/// Whether any of this data has no local location. Ignores chunks on this node's list of missing
/// copies, which are fetched anyway.
fn is_missing(
    view: &dyn View,
    store: &LocalStore,
    this: u64,
    what: &ReferencedData,
) -> Result<bool, EngineError> {
    let run = match what {
        ReferencedData::Payload(payload) => {
            return Ok(store.locations.get(&LogItem::Payload(*payload))?.is_none());
        }
        ReferencedData::Run(run) if read::is_packed(view, run)? => return Ok(false),
        ReferencedData::Run(run) => run,
    };
    let missing = store.missing(run)?;
    if missing.is_empty() {
        return Ok(false);
    }
    let listed = read::chunks_missing_on(view, run.stage, this)?;
    let is_listed = |item: &LogItem| match item {
        LogItem::Frame { chunk, .. } => listed.iter().any(|range| range.contains(&chunk.ordinal)),
        LogItem::Payload(_) => false,
    };
    Ok(!missing.iter().all(is_listed))
}

/// Starts watching the data in `found`, so that later drops are noticed, and keeps the items that
/// their rows still reference. Also returns the number of items that their rows no longer
/// reference.
async fn still_named(
    replica: &Replica,
    vshard: VShard,
    found: Vec<MissingReference>,
) -> Result<(Vec<Missing>, usize), EngineError> {
    let watches = &replica.stage_watches;
    let watched = found.into_iter().map(|MissingReference { row, what }| {
        let watch = match &what {
            ReferencedData::Run(run) => watches.watch(run.stage),
            ReferencedData::Payload(payload) => watches.watch_payload(*payload),
        };
        let missing = Missing {
            what,
            watch,
            owed_to: None,
            expected_until: None,
        };
        (row, missing)
    });
    let watched: Vec<(Bytes, Missing)> = watched.collect();
    let view = replica.view();
    task::blocking(move || {
        let (mut named, mut others) = (Vec::with_capacity(watched.len()), 0);
        for (key, missing) in watched {
            let mut is_named = false;
            if let Some(row) = view.get(&key)? {
                read::references_of_row(vshard, &key, row, &mut |reference| {
                    is_named |= match (&missing.what, reference) {
                        (ReferencedData::Run(run), Reference::Chunks(other)) => {
                            run.stage == other.stage
                        }
                        (ReferencedData::Payload(id), Reference::Payload(other)) => *id == other,
                        _ => false,
                    };
                })?;
            }
            if let ReferencedData::Run(run) = &missing.what
                && read::is_packed(&*view, run)?
            {
                continue;
            }
            match is_named {
                true => named.push(missing),
                false => others += 1,
            }
        }
        Ok((named, others))
    })
    .await
}
