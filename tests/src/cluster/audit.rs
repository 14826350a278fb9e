//! The audit at the end of a simulation: everything is read through every node, and replicas, disks and counts are compared.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_cluster::kv::{Bucket, Kv, KvError};
use minikv_node::{ClusterNode, Node, NodeState};

use super::clients::BUCKET;
use super::trace::now;
use super::{SETTLE_TIMEOUT, Simulation, versions};
use crate::invariants::{chunks, copies, leftovers, pairs, progress, usage};
use crate::observe;

impl Simulation {
    /// Reads everything through every node.
    pub(super) async fn read_everything(&mut self) -> Result<(), String> {
        self.trace.say("audit");
        self.damage_is_repaired().await?;
        if self.plan.drives > 0 {
            // A node looks for returned drives every five seconds.
            clock::sleep(Duration::from_secs(10)).await;
        }
        self.read_keys().await
    }

    pub(super) async fn read_keys(&mut self) -> Result<(), String> {
        for node in self.nodes.intact() {
            let mut found = BTreeMap::new();
            for key in self.clients.all_keys() {
                match self.clients.read(100 + node, node, key).await {
                    Some(value) => _ = found.insert(key, value),
                    None => {
                        return Err(format!("audit: node {node} cannot read key {key}"));
                    }
                }
            }
            self.outcome.broken.extend(pairs::check(node, &found));
            self.versions.audit(node).await?;
            self.buckets.audit(node).await?;
        }
        Ok(())
    }

    /// Compares replicas, disks and counts.
    pub(super) async fn audit(&mut self) -> Result<(), String> {
        self.abort_uploads().await?;
        self.storage_settles().await?;
        self.nothing_is_left().await?;
        self.until("all copies are at the same entry", || {
            self.all_at_same_index()
        })
        .await?;
        for node in self.nodes.intact() {
            let access = self.nodes.access(node).zip(self.nodes.running(node));
            let Some(((kv, scope), running)) = access else {
                return Err(format!("audit: node {node} is not running"));
            };
            // Run in the node's scope, so that the node's clock is used.
            let looked = scope.enter(async {
                let mut broken = Vec::new();
                let damage = running.status().await.damage.into_iter();
                broken.extend(damage.map(|damage| format!("node {node}: {damage}")));
                broken.extend(chunks::read(node, &running).await);
                broken.extend(copies::recounted(node, &running));
                broken.extend(self.count(&kv).await?);
                Ok::<_, KvError>(broken)
            });
            let looked = looked.await.map_err(|_| "a node crashed unexpectedly")?;
            let broken =
                looked.map_err(|error| format!("node {node} failed to count usage: {error}"))?;
            self.outcome.broken.extend(broken);
        }
        Ok(())
    }

    /// Within ten seconds every node must read and write in every group.
    pub(super) async fn all_nodes_serve(&self, bucket: &Bucket) -> Result<(), String> {
        let began = now();
        let whole = self.nodes.intact();
        let nodes = whole.iter();
        let served = nodes.map(|node| progress::check(&self.nodes, bucket, *node));
        for (node, served) in whole.iter().zip(join_all(served).await) {
            // A node that is joining or leaving may fail.
            if served.is_err() && self.is_active(*node).await == Some(false) {
                continue;
            }
            served?;
        }
        let took = (now() - began) / 1_000_000;
        self.trace
            .say(format!("every node serves, after {took} ms"));
        Ok(())
    }

    /// Whether the directory lists a node as active. `None` if no node responds.
    async fn is_active(&self, node: u64) -> Option<bool> {
        for through in self
            .nodes
            .intact()
            .into_iter()
            .filter(|other| *other != node)
        {
            let access = self.nodes.access(through).zip(self.nodes.running(through));
            let Some(((_, scope), running)) = access else {
                continue;
            };
            let asked = clock::timeout(
                SETTLE_TIMEOUT,
                scope.enter(async move { running.cluster().await }),
            );
            if let Ok(Ok(Ok(all))) = asked.await {
                let is_active = |of: &ClusterNode| of.id == node && of.state == NodeState::Active;
                return Some(all.iter().any(is_active));
            }
        }
        None
    }

    /// No transaction, intent, bucket change or session from an earlier boot may remain.
    pub(super) async fn nothing_is_left(&self) -> Result<(), String> {
        let left = || leftovers::check(&self.running());
        let waited = self.until("nothing is left behind", || left().is_empty());
        waited.await.map_err(|why| format!("{why}: {:?}", left()))
    }

    /// Scrubbers find all damage, even in data that is never read, and other replicas repair it.
    async fn damage_is_repaired(&self) -> Result<(), String> {
        if !self.nodes.any_disk_failed() {
            return Ok(());
        }
        let passes = |running: &Node| running.scrub_counts().passes;
        let before: Vec<u64> = self.running().iter().map(|node| passes(node)).collect();
        let deadline = now() + chunks::BOUND.as_nanos() as u64;
        loop {
            let mut left = Vec::new();
            for (running, before) in self.running().iter().zip(&before) {
                // A pass that began during the storm may have missed the last damage.
                if passes(running) < before + 2 {
                    left.push("not scrubbed yet".to_owned());
                }
                left.extend(running.status().await.damage);
            }
            if left.is_empty() {
                return Ok(());
            }
            if now() > deadline {
                let left = left.join("\n    ");
                return Err(format!("damage is not repaired:\n    {left}"));
            }
            clock::sleep(Duration::from_secs(1)).await;
        }
    }

    /// The usage of each bucket must match its contents.
    async fn count(&self, kv: &Kv) -> Result<Vec<String>, KvError> {
        let mut broken = usage::check_tenants(kv).await?;
        let fixed = [BUCKET, versions::BUCKET].map(str::to_owned);
        let others = self
            .buckets
            .names()
            .into_iter()
            .chain(self.limits.buckets());
        for name in fixed.into_iter().chain(others) {
            if let Some(bucket) = kv.bucket(&name).await? {
                broken.extend(usage::check(kv, &bucket).await?);
            }
        }
        Ok(broken)
    }

    /// Aborts the uploads that clients left open.
    pub(super) async fn abort_uploads(&self) -> Result<(), String> {
        let whole = self.nodes.intact().into_iter().next();
        let Some((kv, scope)) = whole.and_then(|node| self.nodes.access(node)) else {
            return Err("audit: no node is running".to_owned());
        };
        let names = self.buckets.names().into_iter();
        let names: Vec<String> = names.chain([BUCKET.to_owned()]).collect();
        let aborted = scope.enter(async move {
            for name in names {
                let Some(bucket) = kv.bucket(&name).await? else {
                    continue;
                };
                for upload in observe::uploads(&kv, &bucket).await? {
                    kv.abort_upload(&bucket, upload.key, upload.id).await?;
                }
            }
            Ok::<_, KvError>(())
        });
        let aborted = aborted.await.map_err(|_| "a node crashed unexpectedly")?;
        aborted.map_err(|error| format!("audit: failed to abort an upload: {error}"))
    }

    /// Waits until stages have ended, freed chunks are released, and members have the copies that they lacked.
    pub(super) async fn storage_settles(&self) -> Result<(), String> {
        let deadline = now() + chunks::BOUND.as_nanos() as u64;
        loop {
            let count = self.nodes.count();
            let mut gone = self.nodes.lost_disks();
            gone.extend((1..=count).filter(|node| self.nodes.is_removed(*node)));
            let nodes = self.nodes.intact().into_iter().zip(self.running());
            let loose: Vec<String> = nodes
                .flat_map(|(node, running)| chunks::check(node, &running, &gone))
                .collect();
            if loose.is_empty() {
                return Ok(());
            }
            if now() > deadline {
                return Err(format!(
                    "chunks did not settle:\n    {}",
                    loose.join("\n    ")
                ));
            }
            clock::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Whether all replicas have applied the same entries. Once true, it stays true without
    /// clients.
    pub(super) fn all_at_same_index(&self) -> bool {
        let whole = self.nodes.intact();
        let mut copies = self.nodes.replicas();
        copies.retain(|(node, _)| whole.contains(node));
        let mut applied: BTreeMap<u16, BTreeSet<u64>> = BTreeMap::new();
        for copy in copies.iter().flat_map(|(_, copies)| copies) {
            applied
                .entry(copy.group.0)
                .or_default()
                .insert(copy.applied);
        }
        copies.len() == whole.len()
            && applied.len() == self.nodes.groups()
            && applied.values().all(|indexes| indexes.len() == 1)
    }
}
