//! The settings of a server, from flags, environment, file and defaults.
//!
//! Always true:
//! * for each setting, a flag overrides the environment, the environment overrides the file, and
//!   the file overrides the default. MinIO's variables (`minio`) are part of the environment, but
//!   minikv's own override them;
//! * an unknown name is an error that suggests the closest known one;
//! * a `Config` returned by `load` is safe to start: `check` has rejected unsafe settings.
//!
//! A new setting is a field of one of the structs here. Failing tests then
//! explain how to regenerate `config.example.toml` and `docs/reference/configuration.md`.
//!
//! Elsewhere: value types (`value`), the precedence of sources (`sources`), validation (`check`).

pub mod check;
pub mod client_snippets;
pub mod documented;
pub mod drives;
mod empty;
pub mod environment;
pub mod error;
pub mod example;
pub mod home;
pub mod kms;
pub mod kubernetes;
mod loaded;
pub mod minio;
pub mod provider;
pub mod role;
pub mod settings;
pub mod size;
pub mod sources;
pub mod targets;
pub mod telemetry;
mod temporary;
pub mod text_file;
pub mod users;
pub mod value;
pub mod values;
pub mod weak_root;

#[cfg(test)]
pub(crate) mod tests;

use std::path::PathBuf;
use std::time::Duration;

use documented::documented;
pub use environment::{Environment, SettingOrigin};
pub use error::ConfigError;
pub use loaded::ServerSettings;
use serde::{Deserialize, Serialize};
pub use sources::load;
pub use telemetry::Telemetry;
pub use users::User;
pub use value::{
    Engine, Fsync, ListenAddr, LogFormat, MinioPolicyDialect, Secret, ServerRole, TlsMode,
};

use minikv_model::object::acl::Ownership;
pub use minikv_model::object::nearest;

documented! {
    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields)]
    pub struct Config {
        /// Directory for all data that is not on drives. It is created on first start.
        ///
        /// Under systemd, the default is $STATE_DIRECTORY.
        pub data_dir: PathBuf,
        /// Directories, one per disk, that store large objects with erasure coding. `/mnt/d{1...6}` stands for six directories.
        ///
        /// An empty directory is formatted at its first use, unless a known drive is missing. See docs/operations/drives.md.
        pub drives: Vec<String>,
        /// Number of parity fragments, which is the number of drives that may fail; 0 chooses it from the number of drives and nodes.
        ///
        /// It applies to the whole cluster, and stays in effect if you remove the setting. `minikv erasure set K+M` overrides it.
        pub parity: u32,
        /// Role of this server: node (stores data) or gateway (serves clients for a cluster and stores nothing on disk).
        ///
        /// A gateway requires `join`, with a token from `minikv cluster token --role gateway`.
        pub role: ServerRole,
        /// Listen address of the S3 port.
        ///
        /// `:9000` listens on all interfaces. An address that other machines can reach requires root credentials that cannot be guessed.
        pub s3_addr: ListenAddr,
        /// Listen address of the HTTP port, which serves the console, health checks, metrics and the admin API.
        pub http_addr: ListenAddr,
        /// Listen address of an unauthenticated key-value port: `curl -X PUT localhost:5000/my-key -d hi` writes my-key to bucket kv.
        ///
        /// It must be a loopback address, such as 127.0.0.1:5000. If unset, the port is disabled.
        pub kv_addr: Option<ListenAddr>,
        /// Listen address of the website port, which serves buckets that have a website configuration to anonymous users.
        ///
        /// The host name of a request selects the bucket. If unset, the port is disabled.
        pub website_addr: Option<ListenAddr>,
        /// Allows anonymous access to /metrics on the HTTP port. Otherwise, only local and signed requests are allowed.
        pub public_metrics: bool,
        /// Accepts `mc admin` and `mc quota` requests from other machines. Otherwise, only local requests are accepted.
        pub minio_admin: bool,
        /// Dialect of new policies created through `mc admin`: minio, aws or auto.
        ///
        /// auto means minio in stores created with cluster version 7 or later, and aws in older stores. Existing policies keep their
        /// dialect.
        pub minio_policy_dialect: MinioPolicyDialect,
        /// Listen address for traffic between cluster nodes. A single node does not open this port.
        pub rpc_addr: ListenAddr,
        /// HOST:PORT that other nodes use to reach this node. Setting it on a single node makes that node the first of a cluster.
        ///
        /// HOST is a name, an IPv4 address or a bracketed IPv6 address, and can change between restarts. If unset, a joining node detects
        /// its own address.
        pub advertise_addr: Option<String>,
        /// TOKEN@HOST:PORT of the cluster to join when the data directory is empty, as printed by `minikv cluster token`.
        ///
        /// You can list several nodes: TOKEN@HOST:PORT,HOST:PORT. The setting is ignored once the node has joined.
        pub join: Option<Secret>,
        /// HTTP addresses (HOST:PORT) of the nodes that bootstrap a cluster together, including this one. Give every node the same list,
        /// the same root credentials and its own `advertise-addr`.
        ///
        /// No token is needed. The first node creates the cluster once all nodes are up, and the others join it. A node that later returns
        /// with an empty disk also joins. A node that has data ignores this setting.
        pub initial_nodes: Vec<String>,
        /// ID of this node's cluster, as printed by `minikv cluster token`. If set, the server refuses to start on an empty data directory
        /// (such as an unmounted or lost disk) instead of creating a new store.
        pub cluster: Option<String>,
        /// Failure domain of this node. Replicas are spread across zones. By default, each machine is its own zone.
        pub zone: Option<String>,
        /// This node's share of the replicas, relative to the other nodes. 0 means the size of the data directory's file system in GiB.
    ///
    /// Differences and changes of up to 10% are ignored.
        pub weight: u32,
        /// Number of Raft groups that hold the data, from 1 to 64. Use 32 for more than 8 nodes, and 64 for more than 32; initial-nodes does so by default.
        ///
        /// The setting applies only when a store is created, and cannot be changed later.
        pub groups: u32,
        /// Number of replicas once the cluster has that many nodes: 3, or 5 to tolerate the loss of any two nodes.
        ///
        /// The setting applies only while there is a single node. After that, use `minikv cluster replicas`.
        pub replicas: u32,
        /// ID or host name of a permanently lost node to replace; used with `join`. The new node takes over its replicas.
        pub replace: Option<String>,
        /// Addresses of the other nodes, as NODE=HOST:PORT. Use this to restart a cluster after all of its addresses have changed.
        pub peers: Vec<String>,
        /// File with tenants, buckets, policies, groups, users and access keys to create or update at every start. See docs/guides/apply.md.
        pub apply: Option<PathBuf>,
        /// Buckets to create at startup if they do not exist.
        ///
        /// NAME:download, NAME:upload and NAME:public also allow anonymous access to a new bucket.
        pub create_buckets: Vec<String>,
        /// Host names of this server. A request to BUCKET.NAME addresses that bucket (virtual-hosted style).
        pub domains: Vec<String>,
        /// Region of all buckets. Requests must be signed for this region.
        ///
        /// If unset, requests signed for any region are accepted, and buckets are in us-east-1.
        pub region: Option<String>,
        /// Also accepts requests and URLs signed with the older Signature Version 2, which boto3 uses for presigned URLs by default.
        pub signature_v2: bool,
        /// Object ownership of new buckets: BucketOwnerEnforced (ACLs are disabled), BucketOwnerPreferred or ObjectWriter.
        ///
        /// With ObjectWriter, applications that send `x-amz-acl: public-read` work without further setup.
        pub default_object_ownership: Ownership,
        /// Origins (`https://app.example.org`, or `*`) allowed to make cross-origin requests to buckets that have no CORS rules.
        pub cors_origins: Vec<String>,
        /// Serves the web console on the HTTP port. If disabled, `/` requires authentication like any other path.
        pub console: bool,
        /// Public URL of the S3 port, such as https://s3.example.org, if browsers reach it through a proxy or another host name.
        ///
        /// The console uses it in links. The default is the console's host with the S3 port number.
        pub s3_url: Option<String>,
        /// Public URL of the console, such as https://console.example.org, if browsers reach it through a proxy or another host name.
        ///
        /// Only pages from this origin get the console's cross-origin access to the S3 port.
        pub console_url: Option<String>,
        /// Reverse proxies (such as 10.0.0.5 or 10.0.0.0/8) whose X-Forwarded-For and X-Forwarded-Proto headers are trusted.
        ///
        /// Policies then see the client's address and protocol, and the audit trail records the client's address. These headers are ignored
        /// from all other peers.
        pub trusted_proxies: Vec<String>,
        /// Source of the TLS certificate for the S3 and HTTP ports: files (tls-cert and tls-key; plain HTTP if they are unset) or auto
        /// (signed by a local CA).
        ///
        /// With auto, clients must trust the CA certificate in DATA-DIR/tls/ca.pem.
        pub tls: TlsMode,
        /// PEM file with the certificate chain, server certificate first. Setting it enables HTTPS on the S3 and HTTP ports.
        ///
        /// The server reloads the certificate and key within seconds of a change. If they do not match, it keeps the previous pair.
        pub tls_cert: Option<PathBuf>,
        /// PEM file with the unencrypted private key for tls-cert.
        pub tls_key: Option<PathBuf>,
        /// Access key of the root user.
        ///
        /// If unset, a random key is generated and stored on first start. A key that you set later replaces it.
        pub root_access_key: Option<String>,
        /// Secret key of the root user. Use MINIKV_ROOT_SECRET_KEY_FILE to keep it out of the config file.
        pub root_secret_key: Option<Secret>,
        /// Storage engine: native (on disk), memory (rebuilt on every start; for small stores), sled, or rocksdb (in builds with that
        /// feature).
        ///
        /// You can change the engine between restarts, because every engine can be rebuilt from the log and its checkpoints.
        pub engine: Engine,
        /// When writes are flushed to disk: always (before they are acknowledged), interval or never.
        ///
        /// With interval or never, a power failure can lose acknowledged writes.
        pub fsync: Fsync,
        /// Time between fsyncs, in milliseconds, when fsync is set to interval.
        pub fsync_interval_ms: u64,
        /// File with the master keys for server-side encryption. `minikv key add` creates one.
        ///
        /// The default is keyring.toml in the data directory, created on first start. In that case, a stolen disk contains both the data
        /// and its keys, unless a KMS protects them (docs/operations/key-management.md).
        pub keyring: Option<PathBuf>,
        /// Accepts SSE-C keys over plain HTTP, where others on the network can read them. For testing only.
        pub sse_c_over_http: bool,
        /// Records changes and denied requests in the audit trail. Use `minikv audit search` to read it.
        pub audit: bool,
        /// Number of days to keep audit records.
        pub audit_days: u64,
        /// Maximum compressed size of the audit trail, in bytes. The oldest records are deleted first.
        pub audit_bytes: u64,
        /// URL of an OpenTelemetry collector, such as http://127.0.0.1:4318, that receives a trace of each request (OTLP over HTTP).
        ///
        /// If unset, no traces are sent. The standard OpenTelemetry variables control the other options; see docs/operations/traces.md.
        pub otlp_endpoint: Option<String>,
        /// Enables an anonymous demo under /s3/ on the HTTP port. All listen addresses must be loopback addresses.
        pub demo: bool,
        /// Log level (error, warn, info, debug, trace), or a filter such as info,minikv::s3=debug.
        pub log: String,
        /// Log format: auto (pretty on a terminal, json otherwise), pretty or json.
        pub log_format: LogFormat,
        /// Users other than root, set only in the config file. Add one `[[users]]` block per user at the end of the file; access-key and
        /// secret-key are required.
        ///
        /// A user cannot access another user's resources. Usage is tracked per tenant; by default, each user has a separate tenant.
        pub users: Vec<User>,
        /// Allows a weak root secret on an address that other machines can reach, with a warning at every start.
        ///
        /// Anyone who can reach the server can guess such a secret.
        pub allow_weak_root_secret: bool,
        /// Encrypts new objects and values with SSE-KMS and the default key, unless the request or the bucket chooses otherwise.
        ///
        /// It applies to a whole cluster while any node has it.
        pub auto_encryption: bool,
        /// Drops leading slashes from the keys of S3 requests, as MinIO does, so that /a/b and a/b are the same object.
        ///
        /// It applies to a whole cluster while any node has it. S3 clients then cannot address stored keys that begin with a slash.
        pub strip_leading_slashes: bool,
        /// Keeps all data in memory, for tests. Nothing is written to disk, and the data is lost when the server stops.
        ///
        /// Generated root credentials are printed at startup. See docs/guides/testing.md.
        pub temporary: bool,
        /// Serves a restored directory for a rehearsal: nothing expires, and no events, replicas or traces are sent.
        ///
        /// Only a single node can be a trial. See docs/operations/backup.md.
        pub trial: bool,
        /// URL of the Vault or OpenBao server whose transit engine protects the key ring, such as https://vault.example.org:8200.
        ///
        /// Proxies are not used. See docs/operations/key-management.md.
        pub vault_addr: Option<String>,
        /// Allows an http:// vault-addr on another machine. Master keys and Vault's token then cross the network in plain text.
        pub vault_allow_plaintext: bool,
        /// PEM file to trust for Vault instead of the system's CAs.
        pub vault_cacert: Option<String>,
        /// Vault namespace, if any.
        pub vault_namespace: Option<String>,
        /// Path of the transit engine. If unset, it is transit.
        pub vault_mount: Option<String>,
        /// Name of the transit key. If unset, it is minikv.
        pub vault_key: Option<String>,
        /// Path of the login method. If unset, it is approle or kubernetes.
        pub vault_auth_mount: Option<String>,
        /// Token for logging in to Vault.
        pub vault_token: Option<Secret>,
        /// File that holds vault-token. It is read at each login.
        pub vault_token_file: Option<String>,
        /// Role ID for logging in to Vault with AppRole.
        pub vault_role_id: Option<Secret>,
        /// File that holds vault-role-id. It is read at each login.
        pub vault_role_id_file: Option<String>,
        /// Secret ID for logging in to Vault with AppRole.
        pub vault_secret_id: Option<Secret>,
        /// File that holds vault-secret-id. It is read at each login.
        pub vault_secret_id_file: Option<String>,
        /// Role for logging in to Vault with a Kubernetes service account.
        pub vault_kubernetes_role: Option<String>,
        /// Service account token for vault-kubernetes-role. If unset, the pod's own token is used.
        pub vault_kubernetes_token: Option<Secret>,
        /// File that holds vault-kubernetes-token. It is read at each login.
        pub vault_kubernetes_token_file: Option<String>,
        /// Limits and timeouts for clients.
        pub limits: Limits,
        /// Storage sizes and intervals.
        pub store: StoreConfig,
    }
}

documented! {
    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields)]
    pub struct Limits {
        /// Maximum concurrent connections per port. A further one replaces an idle connection, or receives SlowDown.
///
/// A low limit on open files reduces it, and a small memory budget reduces the default.
        pub connections: u32,
        /// Maximum concurrent S3 requests. Tenants share them, and a request waits up to 10 s for its tenant's turn before it receives SlowDown.
        ///
        /// Downloads, and uploads that wait for their client, count against the memory budget instead.
        /// With more than eight cores, the default is 64 per core, up to one per 4 MiB of that budget.
        pub requests_in_flight: u32,
        /// Maximum S3 requests per second for each access key, on each server; 0 means unlimited. Additional requests receive SlowDown.
        pub key_requests_per_second: u32,
        /// Maximum S3 requests per second for all keys of a tenant combined, on each server; 0 means unlimited.
        pub tenant_requests_per_second: u32,
        /// Maximum concurrent TLS handshakes. Additional handshakes wait.
        pub handshakes: u32,
        /// Timeout for reading request headers, and for the TLS handshake.
        pub header_timeout_seconds: u64,
        /// Timeout for idle connections.
        pub idle_timeout_seconds: u64,
        /// Minimum upload rate. A client that stays below it for 30 s is disconnected.
        pub slowest_upload_bytes_per_second: u64,
        /// Timeout for a client that stops reading its response.
        pub stalled_download_seconds: u64,
        /// Time allowed for in-flight requests to finish during shutdown.
        pub drain_seconds: u64,
        /// Memory budget, from which the limits on connections, requests, buffers and caches are derived. 0 means the cgroup's limit, or else the RAM.
        ///
        /// Below 2 GiB, the defaults of requests-in-flight, overlay-mib and block-cache-mib shrink in proportion.
        pub memory_mib: u32,
    }
}

documented! {
    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields)]
    pub struct StoreConfig {
        /// Maximum size of a log segment; the first segments are 4 MiB. 0 means 1/64 of the disk, up to 256 MiB.
        pub segment_mib: u32,
        /// Memory for the memtables (overlays), which hold rows that have not been checkpointed yet.
        pub overlay_mib: u32,
        /// Cache for rows read from checkpoints. Indexes and filters take about two bytes per object in addition, up to the same amount, or up to 1/16 of a memory budget of 1 GiB or more.
        pub block_cache_mib: u32,
        /// Delay before the space of a deleted object is freed. Reads that started before the delete have this long to finish, unless space runs low.
        pub release_after_seconds: u64,
        /// Age at which an incomplete multipart upload is aborted.
        pub upload_expiry_days: u64,
        /// Length of a scrub cycle, in which the scrubber reads all data on the disk and repairs any corruption.
        pub scrub_days: u64,
        /// Maximum time that a large object stays in the data directory before it is moved to the drives. A busy store moves it sooner.
        pub pack_after_seconds: u64,
        /// Time that a drive or node may be offline before its data is rebuilt on the others.
        pub rebuild_after_seconds: u64,
        /// Length of a day in lifecycle rules. Use values below 86400 only for testing.
        ///
        /// The expiration dates that clients see (x-amz-expiration) always use real days.
        pub lifecycle_day_seconds: u64,
    }
}

impl Default for StoreConfig {
    fn default() -> StoreConfig {
        StoreConfig {
            segment_mib: 0,
            overlay_mib: 64,
            block_cache_mib: 64,
            release_after_seconds: 900,
            upload_expiry_days: 7,
            scrub_days: 14,
            pack_after_seconds: 4 * 3600,
            rebuild_after_seconds: 30 * 60,
            lifecycle_day_seconds: 86_400,
        }
    }
}

impl Default for Config {
    fn default() -> Config {
        Config {
            data_dir: PathBuf::from("./minikv-data"),
            drives: Vec::new(),
            parity: 0,
            role: ServerRole::default(),
            s3_addr: ListenAddr::loopback(9000),
            http_addr: ListenAddr::loopback(9001),
            kv_addr: None,
            website_addr: None,
            public_metrics: false,
            minio_admin: false,
            minio_policy_dialect: MinioPolicyDialect::Auto,
            rpc_addr: ListenAddr::loopback(9002),
            advertise_addr: None,
            join: None,
            initial_nodes: Vec::new(),
            cluster: None,
            zone: None,
            weight: 0,
            groups: 8,
            replicas: 3,
            replace: None,
            peers: Vec::new(),
            apply: None,
            create_buckets: Vec::new(),
            domains: vec!["localhost".to_owned()],
            region: None,
            signature_v2: true,
            default_object_ownership: Ownership::BucketOwnerEnforced,
            cors_origins: Vec::new(),
            console: true,
            s3_url: None,
            console_url: None,
            trusted_proxies: Vec::new(),
            tls: TlsMode::default(),
            tls_cert: None,
            tls_key: None,
            root_access_key: None,
            root_secret_key: None,
            engine: Engine::default(),
            fsync: Fsync::default(),
            fsync_interval_ms: 100,
            keyring: None,
            sse_c_over_http: false,
            audit: true,
            audit_days: 90,
            audit_bytes: 1 << 30,
            otlp_endpoint: None,
            demo: false,
            log: "info".to_owned(),
            log_format: LogFormat::default(),
            users: Vec::new(),
            allow_weak_root_secret: false,
            auto_encryption: false,
            strip_leading_slashes: false,
            temporary: false,
            trial: false,
            vault_addr: None,
            vault_allow_plaintext: false,
            vault_cacert: None,
            vault_namespace: None,
            vault_mount: None,
            vault_key: None,
            vault_auth_mount: None,
            vault_token: None,
            vault_token_file: None,
            vault_role_id: None,
            vault_role_id_file: None,
            vault_secret_id: None,
            vault_secret_id_file: None,
            vault_kubernetes_role: None,
            vault_kubernetes_token: None,
            vault_kubernetes_token_file: None,
            limits: Limits::default(),
            store: StoreConfig::default(),
        }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            connections: 16_384,
            requests_in_flight: 512,
            key_requests_per_second: 0,
            tenant_requests_per_second: 0,
            handshakes: 256,
            header_timeout_seconds: 10,
            idle_timeout_seconds: 75,
            slowest_upload_bytes_per_second: 64,
            stalled_download_seconds: 60,
            drain_seconds: 10,
            memory_mib: 0,
        }
    }
}

impl Config {
    /// The keys of the settings that differ from those of `other`, except for `users`.
    pub fn differences(&self, other: &Config) -> Vec<&'static str> {
        let sections = [
            ("", self.changed_fields(other)),
            ("limits.", self.limits.changed_fields(&other.limits)),
            ("store.", self.store.changed_fields(&other.store)),
        ];
        let is_changed = |path: &str| {
            sections.iter().any(|(prefix, fields)| {
                let field = path.strip_prefix(prefix).map(|key| key.replace('-', "_"));
                field.is_some_and(|field| fields.contains(&field.as_str()))
            })
        };
        let paths = settings::settings().iter().map(|setting| setting.path);
        paths
            .filter(|path| *path != "users" && is_changed(path))
            .collect()
    }

    /// Whether both ports use HTTPS.
    pub fn speaks_tls(&self) -> bool {
        self.tls == TlsMode::Auto || self.tls_cert.is_some()
    }
}

impl Limits {
    pub fn drain(&self) -> Duration {
        Duration::from_secs(self.drain_seconds)
    }
}
