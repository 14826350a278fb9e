//! A simulated primary for a standby, and the checks of a promoted one.
//!
//! Always true: the expected rows are read from each hold as a backup reads them, without the
//! standby's code.
//!
//! Elsewhere: the standby of a simulated cluster (`cluster::standby`).

use std::collections::BTreeMap;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::clock;
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::kv::{KvError, SharedTable};
use minikv_node::backup::BackupPoint;
use minikv_node::standby::{Primary, PrimaryError, PrimaryReply, StandbyStatus};
use minikv_node::{Node, NodeOptions, stored_node};
use minikv_proto::backup::{Answer, Read, Row};
use minikv_proto::standby::{Compare, Difference};
use minikv_sim::{Poller, Scope, SimDisk};
use minikv_state::keys;
use minikv_state::restored::{NewCluster, RowState, ancestor_row, feed_row};
use minikv_storage::engine::View;
use minikv_storage::engine::block_cache::BlockCache;
use minikv_storage::engine::memory::Memory;
use minikv_storage::engine::sstable_store::{IfMissing, StoreOptions};
use parking_lot::Mutex;

use crate::world::{DIR, small_options};

/// The rows of each group.
pub type HeldRows = Vec<Vec<Row>>;
pub type CheckError = Box<dyn Error + Send + Sync>;
type Connect = dyn Fn() -> Option<(Arc<Node>, Scope)> + Send + Sync;

/// Faults between a standby and its primary, and what has passed between them.
#[derive(Default)]
pub struct PrimaryLink {
    /// Requests fail after this many more.
    pub requests_left: Option<u64>,
    pub delay: Duration,
    /// The additional time that a response with object data takes.
    pub data_delay: Duration,
    /// Bytes keep arriving during a delay.
    pub is_trickling: bool,
    pub edit_difference: Option<fn(&Compare, &mut Difference)>,
    pub edit_answer: Option<fn(&mut Answer)>,
    pub keyring_fails: bool,
    /// Oldest first.
    pub holds: Vec<HeldRows>,
    pub sent_rows: usize,
}

pub struct SimPrimary {
    connect: Box<Connect>,
    pub address: &'static str,
    pub link: Mutex<PrimaryLink>,
}

impl SimPrimary {
    /// `connect` chooses the node for each request.
    pub fn new(connect: Box<Connect>) -> SimPrimary {
        SimPrimary {
            connect,
            address: "primary",
            link: Mutex::default(),
        }
    }

    fn call<'a, T, F>(
        &'a self,
        request: impl FnOnce(Arc<Node>) -> F + Send + 'a,
    ) -> PrimaryReply<'a, T>
    where
        F: Future<Output = Result<T, KvError>> + Send,
    {
        Box::pin(async move {
            let down = || PrimaryError("the primary is down".to_owned());
            let delay = self.link.lock().delay;
            clock::sleep(delay).await;
            if let Some(left) = &mut self.link.lock().requests_left {
                *left = left.checked_sub(1).ok_or_else(down)?;
            }
            let (node, scope) = (self.connect)().ok_or_else(down)?;
            let response = scope.enter(request(node)).await.map_err(|_| down())?;
            response.map_err(|error| PrimaryError(error.to_string()))
        })
    }
}

async fn held_rows(node: &Node, point: &BackupPoint) -> Result<HeldRows, KvError> {
    let mut groups = Vec::new();
    for at in &point.groups {
        let (mut rows, mut has_more) = (Vec::<Row>::new(), true);
        while has_more {
            let from = rows
                .last()
                .map(|last| keys::just_after(&last.key))
                .unwrap_or_default();
            let read = Read {
                group: at.group,
                node: at.node,
                from,
                ..Read::default()
            };
            let page = node.read_backup(point.id, read).await?;
            rows.extend(page.rows);
            has_more = page.more_rows;
        }
        groups.push(rows);
    }
    Ok(groups)
}

impl Primary for SimPrimary {
    fn address(&self) -> String {
        self.address.to_owned()
    }

    fn hold(&self) -> PrimaryReply<'_, BackupPoint> {
        self.call(move |node| async move {
            let point = node.begin_backup().await?;
            let rows = held_rows(&node, &point).await?;
            self.link.lock().holds.push(rows);
            Ok(point)
        })
    }

    fn keep(&self, hold: u64) -> PrimaryReply<'_, ()> {
        self.call(move |node| async move {
            node.keep_backup(hold).await;
            Ok(())
        })
    }

    fn release(&self, hold: u64) -> PrimaryReply<'_, ()> {
        self.call(move |node| async move {
            node.end_backup(hold).await;
            Ok(())
        })
    }

    fn read(&self, hold: u64, read: Read) -> PrimaryReply<'_, Answer> {
        self.call(move |node| async move {
            let mut answer = node.read_backup(hold, read).await?;
            let delay = self.link.lock().data_delay;
            if !answer.items.is_empty() && !delay.is_zero() {
                clock::sleep(delay).await;
            }
            if let Some(edit) = self.link.lock().edit_answer {
                edit(&mut answer);
            }
            Ok(answer)
        })
    }

    fn compare(&self, request: Compare) -> PrimaryReply<'_, Difference> {
        self.call(move |node| async move {
            let mut difference = node.compare_for_standby(request.clone()).await?;
            let mut link = self.link.lock();
            link.sent_rows += difference.changes.len();
            if let Some(edit) = link.edit_difference {
                edit(&request, &mut difference);
            }
            Ok(difference)
        })
    }

    /// The counter is the length of a row that the core does not interpret.
    fn advance_counter<'a>(&'a self, status: &'a StandbyStatus) -> PrimaryReply<'a, Option<u64>> {
        self.call(move |node| async move {
            let (kv, key) = (node.kv(), Bytes::from(status.id.to_string()));
            let row = kv
                .shared_row(SharedTable::Sites, &key)
                .await?
                .unwrap_or_default();
            let next = row.value.len() + 1;
            if next as u64 <= status.counter {
                return Ok(None);
            }
            if kv
                .put_shared_row(
                    SharedTable::Sites,
                    key,
                    row.revision,
                    Some(vec![0; next].into()),
                )
                .await?
            {
                return Ok(Some(next as u64));
            }
            Err(KvError::Unavailable("the counter changed".to_owned()))
        })
    }

    fn save_keyring(&self) -> PrimaryReply<'_, ()> {
        let error = self
            .link
            .lock()
            .keyring_fails
            .then(|| PrimaryError("cannot write the key ring".to_owned()));
        Box::pin(std::future::ready(error.map_or(Ok(()), Err)))
    }

    fn report<'a>(&'a self, _: &'a StandbyStatus) -> PrimaryReply<'a, ()> {
        Box::pin(std::future::ready(Ok(())))
    }

    fn received_bytes(&self) -> u64 {
        u64::from(self.link.lock().is_trickling) * clock::now().nanos()
    }
}

/// A promoted node with these options cleans up the primary's unfinished work quickly.
pub fn standby_options() -> NodeOptions {
    let mut options = small_options();
    options.limits.abandon_after = Duration::from_secs(1);
    options.limits.sweep_every = Duration::from_secs(1);
    options
}

/// The position of the hold whose restore has exactly the rows of a promoted standby.
pub async fn matching_hold(disk: &SimDisk, holds: &[HeldRows]) -> Result<usize, CheckError> {
    let (disk, dir) = (disk.after_kill().env().disk, Path::new(DIR));
    let stored = stored_node(&*disk, dir)?.ok_or("it has no identity")?;
    let cluster = NewCluster {
        id: stored.cluster,
        node: NodeId(stored.node),
        now_ms: 0,
    };
    let mut found = BTreeMap::new();
    for group in 0..=stored.data_groups {
        let store = StoreOptions {
            disk: disk.clone(),
            dir: dir.join("groups").join(GroupId(group).to_string()),
            twins: true,
            if_missing: IfMissing::Fail,
            cache: Arc::new(BlockCache::new(64 << 10)),
        };
        let rows = Memory::open(store).await?;
        for row in rows.scan(&[], &[]) {
            let (key, row) = row?;
            found.insert((group, key), row);
        }
        if let Some((key, row)) = feed_row(&rows, RowState::Rewritten)?
            && found.remove(&(group, key)) != Some(row)
        {
            return Err("it has not recorded where the primary's feed ends".into());
        }
    }
    found
        .remove(&(0, keys::node(stored.node)))
        .ok_or("it has no row for its node")?;
    for (position, held) in holds.iter().enumerate().rev() {
        let mut expected = BTreeMap::new();
        for (group, rows) in (0..).zip(held) {
            for Row { key, row } in rows {
                if let Some((key, Some(row))) = ancestor_row(key, row)? {
                    expected.insert((group, key), row);
                }
                expected.extend(
                    cluster
                        .row(key, row.clone())?
                        .map(|row| ((group, key.clone()), row)),
                );
            }
        }
        if expected == found {
            return Ok(position);
        }
    }
    Err("its rows match no hold".into())
}

/// Waits until a promoted node stores exactly the data that its rows need, and reads all of it.
pub async fn check_data(node: &Node) -> Result<(), CheckError> {
    let settled = Poller::within_secs(60)
        .every_ms(1000)
        .try_until_async(|| async {
            match minikv_checks::unsettled_storage(&node.kv(), &[]) {
                Ok(unsettled) if unsettled.is_empty() => Ok(()),
                other => Err(format!("{other:?}")),
            }
        });
    settled.await?;
    let damage = [
        minikv_checks::wrong_digests(&node.kv())?,
        minikv_checks::damaged_contents(&node.kv()).await?,
    ]
    .concat();
    if damage.is_empty() {
        Ok(())
    } else {
        Err(damage.join("; ").into())
    }
}
