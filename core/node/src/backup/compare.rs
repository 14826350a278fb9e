//! Tells a standby how the held rows of a group differ from its own.
//!
//! A replica that knows which keys have changed reads only those. Otherwise the standby sends the
//! digests of small key ranges, and gets the rows of those that differ.
//!
//! Elsewhere: recording the keys (`replica::changed_keys`), checking the result (`standby::rows`).

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use minikv_base::env::{memory, task};
use minikv_base::ids::{GroupId, NodeId};
use minikv_base::types::KvError;
use minikv_proto::control::{request, response};
use minikv_proto::standby::{Change, Compare, Difference, Range, compare::Method};
use minikv_state::keys;
use minikv_storage::engine::digest::row_hash;
use minikv_storage::engine::{EngineError, View, unreadable};

use super::holds::{ANSWER_BYTES, ended};
use super::point_in_time::{ANSWER_TIMEOUT, READ_TIMEOUT};
use crate::Node;
use crate::cluster::hosting::GroupHost;

/// The memory for the changed keys of all groups.
const TRACKED_BYTES: usize = 64 << 20;

impl Node {
    /// Passes a standby's request to the nodes that it concerns.
    pub fn compare_for_standby(
        &self,
        request: Compare,
    ) -> BoxFuture<'_, Result<Difference, KvError>> {
        Box::pin(async move {
            if !matches!(request.method, Some(Method::Track(_))) {
                return self.compare_on(NodeId(request.node), request).await;
            }
            // Any replica may hold the next round. One that misses this request scans instead.
            let sent = self
                .all_nodes()
                .into_iter()
                .map(|node| self.compare_on(node, request.clone()));
            for error in join_all(sent).await.into_iter().filter_map(Result::err) {
                tracing::debug!(%error, "failed to notify a node about a standby");
            }
            Ok(Difference::default())
        })
    }

    async fn compare_on(&self, node: NodeId, request: Compare) -> Result<Difference, KvError> {
        let Some(peers) = self
            .host
            .peers
            .as_ref()
            .filter(|_| node != self.identity.node)
        else {
            return compare(&self.host, request).await;
        };
        let timeout = match request.method {
            Some(Method::Track(_)) => ANSWER_TIMEOUT,
            _ => READ_TIMEOUT,
        };
        let why = match peers
            .control(node, request::What::Compare(request), timeout)
            .await
        {
            Ok(response::What::Difference(difference)) => return Ok(difference),
            Ok(_) => format!("node {} sent an unexpected response", node.0),
            Err(error) => format!(
                "{error}; check that node {} is online and runs this version of minikv",
                node.0
            ),
        };
        Err(KvError::Unavailable(why))
    }
}

pub(crate) async fn compare(host: &GroupHost, request: Compare) -> Result<Difference, KvError> {
    let groups = &host.router.groups;
    if let Some(Method::Track(_)) = request.method {
        let limit = memory::scaled(TRACKED_BYTES) / (usize::from(host.identity.data_groups) + 1);
        groups
            .all()
            .for_each(|group| group.replica.track_changed_keys(limit));
        return Ok(Difference::default());
    }
    let held = host.holds.keep(request.hold).ok_or_else(|| ended(host))?;
    let group = groups.find(GroupId(request.group as u16));
    task::blocking(move || {
        let (at, view) = held.group(request.group)?;
        let changed = match request.method {
            Some(Method::Ranges(ranges)) => {
                return differing_ranges(view, &request.from, ranges.ranges).map_err(unreadable);
            }
            Some(Method::Since(since)) => {
                group.and_then(|group| group.replica.changed_keys(since, at.index))
            }
            _ => None,
        };
        match changed {
            Some(keys) => rows_of(view, keys.page(&request.from)).map_err(unreadable),
            None => Ok(Difference {
                untracked: true,
                ..Difference::default()
            }),
        }
    })
    .await
}

fn rows_of(
    view: &dyn View,
    (changed, has_more): (Vec<&[u8]>, bool),
) -> Result<Difference, EngineError> {
    let mut difference = Difference {
        to: match changed.last() {
            Some(last) if has_more => keys::just_after(last),
            _ => keys::everything().to,
        },
        ..Difference::default()
    };
    let mut bytes = 0;
    for key in changed.into_iter().map(Bytes::copy_from_slice) {
        if bytes >= ANSWER_BYTES {
            difference.to = key;
            break;
        }
        // A slice would keep a whole block in memory for each row.
        let row = view.get(&key)?.as_deref().map(Bytes::copy_from_slice);
        bytes += size_of::<Change>() + key.len() + row.as_ref().map_or(0, Bytes::len);
        difference.changes.push(Change { key, row });
    }
    Ok(difference)
}

fn differing_ranges(
    view: &dyn View,
    from: &[u8],
    ranges: Vec<Range>,
) -> Result<Difference, EngineError> {
    let (mut difference, mut bytes) = (Difference::default(), 0);
    let mut rows = view.scan(from, &[]).peekable();
    for (position, range) in (0..).zip(ranges) {
        let (rows_before, bytes_before, mut digest) = (difference.changes.len(), bytes, 0u128);
        while let Some(found) =
            rows.next_if(|next| !matches!(next, Ok((key, _)) if *key >= range.to))
        {
            let (key, row) = found?;
            if bytes >= ANSWER_BYTES {
                difference.to = key;
                return Ok(difference);
            }
            bytes += size_of::<Change>() + key.len() + row.len();
            digest = digest.wrapping_add(row_hash(&key, &row));
            difference.changes.push(Change {
                key,
                row: Some(row),
            });
        }
        if range.digest[..] == digest.to_le_bytes() {
            difference.changes.truncate(rows_before);
            difference.equal.push(position);
            bytes = bytes_before;
        }
        difference.to = range.to;
    }
    Ok(difference)
}
