//! Looks up many keys with a few linearizable reads of each group.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use minikv_base::ids::{GroupId, VShard};
use minikv_base::types::{Bucket, KvError, Version, VersionSelector};
use minikv_state::read::{self, Decisions, Lookup};
use minikv_storage::engine::unreadable;

use super::Kv;
use super::read_fence::needs_fence;
use crate::group::Group;
use crate::txn::resolver;

/// With the longest keys, a request to a remote group stays within 1 MiB.
const KEYS_PER_READ: usize = 256;

/// For each of a group's keys, its shard and its position in the call.
type Positions = Vec<(VShard, usize)>;
type HeadResult = Result<Option<Version>, KvError>;

impl Kv {
    /// The result of `head` for the current version of each key, in order. Each is linearizable, but
    /// together they are not a snapshot.
    pub async fn head_many(&self, keys: &[(&Bucket, Bytes)]) -> Vec<HeadResult> {
        let mut results = vec![None; keys.len()];
        let mut of_group: BTreeMap<GroupId, (Arc<Group>, Positions)> = BTreeMap::new();
        for (at, (bucket, key)) in keys.iter().enumerate() {
            match self.router().route(bucket.id, key) {
                Ok(route) => {
                    let entry = of_group.entry(route.group.id);
                    let (_, positions) = entry.or_insert((route.group, Vec::new()));
                    positions.push((route.vshard, at));
                }
                Err(error) => results[at] = Some(Err(error)),
            }
        }
        let mut reads = Vec::with_capacity(of_group.len());
        for (group, positions) in of_group.values_mut() {
            // The rows of a shard are adjacent, so their lookups share cache lines.
            positions.sort_unstable();
            for positions in positions.chunks(KEYS_PER_READ) {
                let positions = positions.iter().map(|(_, at)| *at).collect();
                reads.push(self.head_in_group(group, keys, positions));
            }
        }
        for (at, result) in join_all(reads).await.into_iter().flatten() {
            results[at] = Some(result);
        }
        let missing = || Err(KvError::Unavailable("a key was not looked up".to_owned()));
        let results = results.into_iter();
        results
            .map(|result| result.unwrap_or_else(missing))
            .collect()
    }

    async fn head_in_group(
        &self,
        group: &Group,
        keys: &[(&Bucket, Bytes)],
        mut pending: Vec<usize>,
    ) -> Vec<(usize, HeadResult)> {
        for at in &pending {
            let bucket = keys[*at].0;
            if needs_fence(bucket, group)
                && let Err(error) = self.fence_older_writes(bucket, group).await
            {
                return pending.iter().map(|at| (*at, Err(error.clone()))).collect();
            }
        }
        let (mut results, mut decisions) = (Vec::with_capacity(pending.len()), Decisions::new());
        let error = loop {
            // An error does not end the iteration, so that all remote rows are fetched in one request.
            let lookups = group.query(|view| {
                let lookups = pending.iter().map(|at| {
                    let (bucket, key) = &keys[*at];
                    read::version(view, bucket.id, key, &VersionSelector::Current, &decisions)
                });
                Ok(lookups.collect::<Vec<_>>())
            });
            let lookups = match lookups.await {
                Ok(lookups) => lookups,
                Err(error) => break error,
            };
            let mut undecided = BTreeMap::new();
            for (at, lookup) in std::mem::take(&mut pending).into_iter().zip(lookups) {
                match lookup {
                    Ok(Lookup::Known(version)) => results.push((at, Ok(version))),
                    Ok(Lookup::Undecided(txns)) => {
                        undecided.extend(txns.into_iter().map(|txn| (txn.id, txn)));
                        pending.push(at);
                    }
                    Err(error) => results.push((at, Err(unreadable(error)))),
                }
            }
            if pending.is_empty() {
                return results;
            }
            let txns: Vec<_> = undecided.into_values().collect();
            let learned = resolver::learn_decisions(self.router(), group, &txns, &mut decisions);
            if let Err(error) = learned.await {
                break error;
            }
        };
        results.extend(pending.into_iter().map(|at| (at, Err(error.clone()))));
        results
    }
}
