//! Recovery of packed data: after the loss of a majority, and from an old copy of a data directory.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::{Env, clock};
use minikv_base::types::Bucket;
use minikv_drives::SchemeChoice;
use minikv_sim::{Scope, SimMounts, SimNet, run};

use super::backup_drives::pack_all;
use super::drives::{OBJECTS, content, fill, read_all, six_drives, wait_for, with_drives};
use super::simulated;
use super::single_node::put;
use super::upkeep_drives::{finish, named, unreadable};
use crate::{Cluster, Founders, Node, StartError, Upkeep, recover_all};

const DRIVE: &str = "/mnt/d1";

struct Member {
    machine: SimMounts,
    scope: Scope,
    node: Arc<Node>,
}

impl Member {
    async fn start(net: &SimNet, this: u64, machine: SimMounts) -> Member {
        Member::try_start(net, this, machine).await.unwrap()
    }

    async fn try_start(net: &SimNet, this: u64, machine: SimMounts) -> Result<Member, StartError> {
        let mut options = simulated::options();
        with_drives(&mut options, 1);
        // All entries stay after the last checkpoint.
        options.limits.checkpoint_entries = 100_000;
        options.limits.compact_every = Duration::from_secs(3600);
        options.cluster = Some(Cluster::Found(Founders {
            cluster: 7,
            this,
            nodes: vec![1, 2, 3],
        }));
        let env = Env {
            disk: machine.env().disk,
            net: net.of(this),
        };
        let scope = Scope::new(format!("node {this}"));
        let node = scope.spawn(Node::start(env, options)).await.unwrap()?;
        Ok(Member {
            machine,
            scope,
            node,
        })
    }

    fn kill(self) -> SimMounts {
        self.scope.kill();
        self.machine.after_kill()
    }
}

/// Packs objects on three nodes, kills all of them, and starts the first again.
async fn last_of_three(net: &SimNet, scheme: &str) -> (Member, Vec<SimMounts>, Bucket) {
    let mut members = Vec::new();
    for this in 1..=3 {
        let machine = SimMounts::new(simulated::disk(this));
        machine.mount(DRIVE, simulated::disk(10 + this)).unwrap();
        members.push(Member::start(net, this, machine).await);
    }
    let node = members[0].node.clone();
    while members.iter().any(|member| member.node.ready().is_err()) {
        clock::sleep(Duration::from_millis(50)).await;
    }
    wait_for(&node, |status| {
        status.drives.iter().all(|drive| drive.number.is_some())
    })
    .await;
    let choice = SchemeChoice::Fixed(scheme.parse().unwrap());
    node.drives().set_scheme(choice).await.unwrap();
    let bucket = fill(&node).await;
    pack_all(&node).await;
    let mut machines: Vec<_> = members.into_iter().map(Member::kill).collect();
    let last = Member::start(net, 1, machines.remove(0)).await;
    clock::sleep(Duration::from_secs(3)).await;
    (last, machines, bucket)
}

#[test]
#[ignore = "slow"]
fn preview_counts_the_objects_with_too_few_surviving_fragments() {
    run(1, async {
        let net = SimNet::new(1);
        let (Member { node, machine, .. }, lost, bucket) = last_of_three(&net, "2+1").await;
        let plan = node.plan_recovery(&[2, 3]).await.unwrap();
        let counted = plan.unreadable.unwrap();
        let bytes = (0..OBJECTS).map(|n| content(n).len() as u64).sum();
        assert_eq!((counted.pack_bytes, counted.is_partial), (bytes, false));
        node.give_up_nodes(&[2, 3], plan.incarnation).await.unwrap();
        // The restart brought back released frames, which are readable until they are dropped again.
        clock::sleep(Duration::from_secs(5)).await;
        let failing = unreadable(&node, &bucket).await;
        assert_eq!(counted.objects, failing.len() as u64);
        assert_eq!(named(&finish(&node, Upkeep::Verify).await), failing);

        // Nothing was deleted, so the drive of a lost node brings the objects back.
        machine
            .mount("/mnt/moved", lost[0].disk(DRIVE).unwrap())
            .unwrap();
        node.drives()
            .add(None, Path::new("/mnt/moved"))
            .await
            .unwrap();
        read_all(&node, &bucket).await;
    });
}

#[test]
#[ignore = "slow"]
fn last_node_has_all_objects_if_packs_are_plain_copies() {
    run(2, async {
        let net = SimNet::new(2);
        let (last, _, bucket) = last_of_three(&net, "1+2").await;
        let plan = last.node.plan_recovery(&[2, 3]).await.unwrap();
        assert_eq!(plan.unreadable, None);
        last.node
            .give_up_nodes(&[2, 3], plan.incarnation)
            .await
            .unwrap();
        read_all(&last.node, &bucket).await;
    });
}

/// No peer is left that could reject the directory.
#[test]
fn last_node_of_a_cluster_rejects_an_old_data_directory() {
    run(4, async {
        let net = SimNet::new(4);
        let (last, _, _) = last_of_three(&net, "1+2").await;
        let plan = last.node.plan_recovery(&[2, 3]).await.unwrap();
        let given_up = last.node.give_up_nodes(&[2, 3], plan.incarnation);
        given_up.await.unwrap();
        clock::sleep(Duration::from_secs(10)).await;
        last.node.shutdown(Duration::from_secs(5)).await;
        let machine = last.kill();
        let old = SimMounts::new(machine.root().after_kill());

        let current = Member::start(&net, 1, machine).await.kill();
        old.mount(DRIVE, current.disk(DRIVE).unwrap()).unwrap();
        let started = Member::try_start(&net, 1, old).await;
        assert!(matches!(started, Err(StartError::Drives(_))));
    });
}

/// The packs that the old directory knows have been rewritten and deleted since.
#[test]
#[ignore = "slow"]
fn old_data_directory_is_recovered_with_the_newer_packs() {
    run(3, async {
        let (machine, node) = six_drives(3).await;
        let (bucket, options) = (fill(&node).await, node.options.clone());
        pack_all(&node).await;
        let old = SimMounts::new(machine.root().after_kill());
        let packs = wait_for(&node, |_| true).await.packs;
        let choice = SchemeChoice::Fixed("2+1".parse().unwrap());
        node.drives().set_scheme(choice).await.unwrap();
        wait_for(&node, |status| {
            status.converting_bytes == 0 && status.packs == packs
        })
        .await;
        put(&node.kv(), &bucket, "newer", content(1)).await;
        pack_all(&node).await;
        node.shutdown(Duration::from_secs(5)).await;
        for (path, disk) in machine.mounts() {
            old.mount(path, disk.after_kill()).unwrap();
        }

        let scope = Scope::new("rejected start");
        let started = scope
            .spawn(Node::start(old.env(), options.clone()))
            .await
            .unwrap();
        assert!(matches!(started, Err(StartError::Drives(_))));
        scope.kill();
        let old = old.after_kill();
        let found = recover_all(old.env(), options.clone(), true).await.unwrap();
        assert!(
            found
                .iter()
                .all(|group| group.is_behind_drives && group.accepted)
        );
        let node = Node::start(old.env(), options).await.unwrap();
        // It does not wait for the background jobs to reattach the files.
        assert_eq!(named(&finish(&node, Upkeep::Verify).await), [].into());
        read_all(&node, &bucket).await;
        assert!(wait_for(&node, |_| true).await.orphan_bytes > 0);
        node.drives().purge().await.unwrap();
        wait_for(&node, |status| status.orphan_bytes == 0).await;
        assert_eq!(finish(&node, Upkeep::VerifyDeep).await.damage, []);
        read_all(&node, &bucket).await;
    });
}
