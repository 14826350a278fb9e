//! Five server processes, and a gateway in the test's own process. Only with `MINIKV_TEST_FIVE_NODES`.
//!
//! Elsewhere: starting the five nodes (`process/five_nodes.rs`).

use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::disk::RealDisk;
use minikv_cluster::kv::lifecycle::LifecycleCounts;
use minikv_config::sources::ConfigArguments;
use minikv_config::{Environment, load};
use minikv_node::Node;
use minikv_server::cluster::initial::Port;
use minikv_server::cluster::{ClusterNode, membership};
use minikv_server::node_options::node_options;

use crate::process::five_nodes::Cluster;
use crate::process::ok;

pub struct GatewayCluster {
    nodes: Cluster,
    /// Keeps the gateway's connections open.
    _gateway: ClusterNode,
}

impl GatewayCluster {
    /// A cluster without buckets, and its gateway. `day`: the length of a day for lifecycle rules.
    pub async fn start(day: Duration) -> (GatewayCluster, Arc<Node>) {
        let day = day.as_secs().to_string();
        let nodes = Cluster::start(&[("MINIKV_STORE_LIFECYCLE_DAY_SECONDS", &day)]);
        ok(nodes.homes().next().unwrap(), &["bucket", "delete", "demo"]);

        let invitation = nodes.gateway_invitation();
        let variables = [("MINIKV_ROLE", "gateway"), ("MINIKV_JOIN", &invitation)];
        let loaded = load(&ConfigArguments::default(), &Environment::of(&variables)).unwrap();
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = Port {
            listener: &listener,
            tls: None,
        };
        let member = membership::of(&loaded, &port, &loaded.config.data_dir.as_path().into())
            .await
            .unwrap()
            .unwrap();
        let gateway = ClusterNode::start(member, None).unwrap();
        let mut options = node_options(&loaded);
        gateway.set(&mut options);
        let node = Node::start(gateway.env(Arc::new(RealDisk)), options)
            .await
            .unwrap();
        let ready = async {
            while node.ready().is_err() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let ready = tokio::time::timeout(Duration::from_secs(60), ready).await;
        assert!(ready.is_ok(), "{:?}", node.ready());
        let cluster = GatewayCluster {
            nodes,
            _gateway: gateway,
        };
        (cluster, node)
    }

    /// Runs an admin command on a node, because a gateway may not change users or keys. Returns its output.
    pub fn command(&self, args: &[&str]) -> String {
        ok(self.nodes.homes().next().unwrap(), args)
    }

    /// What lifecycle rules have removed, summed over the nodes.
    pub fn lifecycle_counts(&self) -> LifecycleCounts {
        let statuses = self.nodes.statuses();
        let sum = |name: &str| {
            let counts = statuses.iter().map(|status| &status["lifecycle"][name]);
            counts.map(|count| count.as_u64().unwrap()).sum()
        };
        LifecycleCounts {
            objects: sum("expired_objects"),
            noncurrent: sum("expired_noncurrent"),
            markers: sum("expired_markers"),
            uploads: sum("aborted_uploads"),
            overtaken: sum("overtaken"),
            protected: sum("protected"),
            ..LifecycleCounts::default()
        }
    }
}
