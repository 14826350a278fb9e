//! Test fixture: a node with the S3 service on top.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Method;
use minikv_base::env::Env;
use minikv_base::ids::TenantId;
use minikv_cluster::kv::lifecycle::LifecycleCounts;
use minikv_model::auth::access_key::KeyStore;
use minikv_model::object::encryption::ring::KeyRing;
use minikv_node::{Limits, Node, NodeOptions};
use minikv_s3::service::{S3Options, S3Service};
use minikv_server::keyring::new_key;
use minikv_service::ops::OpContext;
use minikv_service::store::lifecycle::LifecycleEvaluator;
use minikv_service::store::{Conditions, Credentials, GatewayStore, NewContent, VersionSelector};
use minikv_sim::SimDisk;
use minikv_tests::Poller;

use crate::process::five_nodes;
pub use crate::wire::client::*;
use crate::wire::cluster::GatewayCluster;

pub const ACCESS_KEY: &str = "AKTEST";
pub const SECRET_KEY: &str = "secret/of+the=test";

pub fn root() -> Credentials {
    Credentials {
        access_key: ACCESS_KEY.to_owned(),
        secret_key: SECRET_KEY.to_owned(),
    }
}

/// A node with an S3 port.
pub struct World {
    pub service: S3Service,
    pub keys: Arc<KeyStore>,
    pub ops: OpContext,
    pub node: Arc<Node>,
    dir: tempfile::TempDir,
    /// If set, `node` is a gateway of this cluster.
    pub cluster: Option<GatewayCluster>,
}

impl World {
    pub async fn start() -> World {
        World::start_with(true).await
    }

    /// `customer_keys` allows SSE-C, as if TLS were in use.
    pub async fn start_with(customer_keys: bool) -> World {
        let options = S3Options {
            customer_keys,
            ..S3Options::default()
        };
        World::set_up(None, options).await
    }

    /// A server with these settings.
    pub async fn set_up(region: Option<&str>, options: S3Options) -> World {
        World::begin(region, options, Duration::from_secs(86_400)).await
    }

    /// Starts with shortened days for lifecycle rules, and creates the bucket `bucket`.
    pub async fn with_days_of(day: Duration) -> World {
        let options = S3Options {
            customer_keys: true,
            ..S3Options::default()
        };
        let world = World::begin(None, options, day).await;
        assert_eq!(world.put("/bucket").send().await.status, 200);
        world
    }

    async fn begin(region: Option<&str>, options: S3Options, day: Duration) -> World {
        let s3_options = S3Options {
            domains: vec!["s3.test".to_owned()],
            ..options
        };
        let dir = tempfile::tempdir().unwrap();
        // Small segments, because many worlds run at once and each allocates its segments in advance.
        let limits = Limits {
            segment_bytes: Some(8 << 20),
            ..Limits::default()
        };
        let options = NodeOptions {
            root: Some(root()),
            limits,
            lifecycle: Some(Arc::new(LifecycleEvaluator::new(day))),
            ..NodeOptions::new(dir.path())
        };
        let (cluster, node) = if five_nodes::is_enabled() {
            let (cluster, gateway) = GatewayCluster::start(day).await;
            (Some(cluster), gateway)
        } else {
            (None, Node::start(Env::real(), options).await.unwrap())
        };
        World {
            cluster,
            ..World::serving(node, dir, region, &s3_options)
        }
    }

    /// Starts in a simulation, and creates the bucket `bucket`. The node waits for its disk, however slow that is.
    pub async fn on_simulated_disk(disk: &SimDisk) -> World {
        World::with_stall_timeout(disk, Duration::from_secs(3600)).await
    }

    pub async fn with_stall_timeout(disk: &SimDisk, stall_timeout: Duration) -> World {
        disk.plant_dir("/").unwrap();
        let limits = Limits {
            segment_bytes: Some(512 << 10),
            stall_timeout,
            ..Limits::default()
        };
        let options = NodeOptions {
            root: Some(root()),
            limits,
            ..NodeOptions::new("/data")
        };
        let node = Node::start(disk.env(), options).await.unwrap();
        Poller::within_secs(60)
            .until("the node is ready", || node.ready().is_ok())
            .await;
        let unused = tempfile::tempdir().unwrap();
        let world = World::serving(node, unused, None, &S3Options::default());
        assert_eq!(world.put("/bucket").send().await.status, 200);
        world
    }

    pub fn serving(
        node: Arc<Node>,
        dir: tempfile::TempDir,
        region: Option<&str>,
        options: &S3Options,
    ) -> World {
        let mut ring = KeyRing::new("main", new_key()).unwrap();
        ring.add("payroll", new_key()).unwrap();
        let ctx = OpContext::new(GatewayStore::local(node.kv()), &root(), ring).in_region(region);
        let keys = ctx.keys().clone();
        let service = S3Service::new(ctx.clone(), options);
        World {
            service,
            keys,
            ops: ctx,
            node,
            dir,
            cluster: None,
        }
    }

    /// Replaces this test's key ring with the one that the nodes use to encrypt secret keys.
    pub async fn use_key_ring_of_cluster(&self) {
        let (kv, kms) = (self.node.kv(), minikv_server::kms::Kms::default());
        let shared = minikv_server::cluster::keyring_sync::synchronize(&kv, None, &kms).await;
        self.ops
            .replace_ring(kms.unlock(&shared.unwrap().ring).await);
    }

    pub fn data_dir(&self) -> &std::path::Path {
        self.dir.path()
    }

    /// Starts and creates the bucket `bucket`.
    pub async fn with_bucket() -> World {
        let world = World::start().await;
        assert_eq!(world.put("/bucket").send().await.status, 200);
        world
    }

    /// Sets the versioning status of `bucket` to `Enabled` or `Suspended`.
    pub async fn versioning(&self, status: &str) {
        let xml = format!(
            "<VersioningConfiguration xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><Status>{status}</Status></VersioningConfiguration>"
        );
        let reply = self.put("/bucket?versioning").body(xml).send().await;
        assert_eq!(reply.status, 200, "{}", reply.text());
    }

    pub async fn tenant(&self, name: &str) -> TenantId {
        self.node.kv().ensure_tenant(name).await.unwrap()
    }

    /// Stored bytes that count as usage.
    pub async fn bytes(&self) -> u64 {
        let tenants = self.node.kv().usage_of_tenants().await.unwrap();
        tenants.iter().map(|tenant| tenant.usage.bytes).sum()
    }

    /// Counters of lifecycle rules.
    pub async fn aged(&self) -> LifecycleCounts {
        match &self.cluster {
            Some(cluster) => cluster.lifecycle_counts(),
            None => self.node.status().await.lifecycle,
        }
    }

    pub async fn stop(self) {
        self.node.shutdown(Duration::from_secs(5)).await;
    }

    pub fn request(&self, method: Method, uri: &str) -> Call<'_> {
        Call::new(self, method, uri)
    }

    pub fn get(&self, uri: &str) -> Call<'_> {
        self.request(Method::GET, uri)
    }

    pub fn head(&self, uri: &str) -> Call<'_> {
        self.request(Method::HEAD, uri)
    }

    pub fn put(&self, uri: &str) -> Call<'_> {
        self.request(Method::PUT, uri)
    }

    pub fn post(&self, uri: &str) -> Call<'_> {
        self.request(Method::POST, uri)
    }

    pub fn delete(&self, uri: &str) -> Call<'_> {
        self.request(Method::DELETE, uri)
    }

    /// Puts an object and asserts success.
    pub async fn store(&self, uri: &str, body: impl Into<Bytes>) -> Reply {
        let reply = self.put(uri).body(body).send().await;
        assert_eq!(reply.status, 200, "{uri}: {}", reply.text());
        reply
    }

    /// The bytes of an object in `bucket`, without decrypting or decompressing them.
    pub async fn stored_bytes(&self, key: &str) -> Bytes {
        let store = GatewayStore::local(self.node.kv());
        let bucket = store.kv().bucket("bucket").await.unwrap().unwrap();
        let version = store.version(&bucket, key.as_bytes(), &VersionSelector::Current);
        let version = version.await.unwrap().unwrap();
        let content = store.fetch(&version, 0..version.new.size).await.unwrap();
        content.collect().await.unwrap()
    }

    /// Replaces the stored bytes and the ETag of an object in `bucket`, and keeps its recorded checksum.
    pub async fn tamper(&self, key: &'static str, content: Bytes, etag: &str) {
        let (kv, key, any) = (self.node.kv(), Bytes::from(key), Conditions::default());
        let bucket = kv.bucket("bucket").await.unwrap().unwrap();
        let version = kv.head(&bucket, &key, &VersionSelector::Current).await;
        let mut new = version.unwrap().unwrap().new;
        new.etag = etag.to_owned();
        let content = if content.len() <= kv.inline_limit() {
            NewContent::Inline(content)
        } else {
            let stage = kv.open_stage(&bucket, key.clone(), Some(new.size), &any);
            let mut stage = stage.await.unwrap();
            stage.write(content).await.unwrap();
            NewContent::Staged(stage.finish().await.unwrap())
        };
        kv.put(&bucket, key, new, content, any).await.unwrap();
    }

    /// Asserts that there is no object.
    pub async fn expect_absent(&self, uri: &str) {
        assert_eq!(
            self.head(uri).send().await.status,
            404,
            "{uri} should not be there"
        );
    }
}
