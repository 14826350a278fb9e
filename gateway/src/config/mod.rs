//! The settings of a server, from flags, environment, file and defaults.
//!
//! Always true:
//! * for each setting by itself, a flag beats the environment, the environment beats the file, the file beats the default;
//!   variables of a MinIO server (`minio`) count like ours, and ours beat them;
//! * an unknown name is an error that tells the nearest known one;
//! * a `Config` from `load` may be started: `check` has refused what would be unsafe.
//!
//! To add a setting, add a field with a doc comment and a default here. Flag, variable and `--help` follow from it.
//! Tests say how to write `config.example.toml` and `docs/configuration.md` again.
//!
//! Elsewhere: types of values (`value`), the order of the sources (`sources`), what is refused (`check`).

pub mod check;
pub mod client_snippets;
pub mod documented;
pub mod environment;
pub mod error;
pub mod example;
pub mod home;
pub mod kubernetes;
pub mod minio;
pub mod network;
pub mod role;
pub mod settings;
pub mod sources;
pub mod telemetry;
pub mod text_file;
pub mod users;
pub mod value;

#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use crate::object::nearest;
pub use environment::{Environment, Origin};
pub use error::ConfigError;
pub use network::Network;
pub use sources::{Loaded, load};
pub use telemetry::Telemetry;
pub use value::{Engine, Fsync, ListenAddr, LogFormat, MinioPolicyDialect, Role, Secret, TlsMode};

pub use users::User;

use crate::object::acl::Ownership;
use documented::documented;

documented! {
    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields)]
    pub struct Config {
        /// Directory for all data, created at the first start.
        ///
        /// Under systemd the default is $STATE_DIRECTORY.
        pub data_dir: PathBuf,
        /// What this server is: node (it stores data) or gateway (it serves clients for a cluster, and keeps nothing on disk).
        ///
        /// A gateway needs `join`, with a token of `minikv cluster token --role gateway`.
        pub role: Role,
        /// Address of the S3 port.
        ///
        /// `:9000` listens on every interface. An address that other machines can reach needs root credentials that
        /// cannot be guessed.
        pub s3_addr: ListenAddr,
        /// Address of the HTTP port: console, health, metrics, administration.
        pub http_addr: ListenAddr,
        /// Address of a port for keys without a password: `curl -X PUT localhost:5000/my-key -d hi` writes my-key in bucket kv.
        ///
        /// It must be a loopback address, such as 127.0.0.1:5000. Without it there is no such port.
        pub kv_addr: Option<ListenAddr>,
        /// Shows /metrics on the HTTP port to everybody. Otherwise only this machine and signed requests see it.
        pub public_metrics: bool,
        /// Answers `mc admin` and `mc quota` on other machines, too. Otherwise only those on this machine.
        pub minio_admin: bool,
        /// Dialect of new policies that arrive through `mc admin`: minio, aws or auto.
        ///
        /// auto means minio in stores that were created with cluster version 7 or later, and aws in older ones. Existing policies keep
        /// their dialect.
        pub minio_policy_dialect: MinioPolicyDialect,
        /// Address for other nodes of a cluster. A single node opens no such port.
        pub rpc_addr: ListenAddr,
        /// HOST:PORT at which the other nodes of a cluster reach this one. With it, a single store becomes the first node of a cluster.
        ///
        /// A name, an IPv4 address or an [IPv6] one. It may change between starts. A node that joins finds its own address by itself
        /// if this is not set.
        pub advertise_addr: Option<String>,
        /// TOKEN@HOST:PORT of a cluster that this node joins with an empty data directory; `minikv cluster token` prints it.
        ///
        /// Several nodes may be named: TOKEN@HOST:PORT,HOST:PORT. A node that has joined ignores it.
        pub join: Option<Secret>,
        /// HOST:PORT of the HTTP ports of the machines that begin a cluster together, this one among them. All are given the same list,
        /// the same root credentials, and an `advertise-addr` each.
        ///
        /// No token is needed. The first one begins the cluster as soon as all are there, and the others join it. So does a machine
        /// later that comes back with an empty disk. A node that has data ignores it.
        pub initial_nodes: Vec<String>,
        /// Id of the cluster that this node belongs to, which `minikv cluster token` prints. With it the server does not start on an
        /// empty data directory (a disk that is not mounted, or was lost), instead of beginning a new store there.
        pub cluster: Option<String>,
        /// Nodes of a zone may fail together. Copies are spread over zones. By default each machine is one.
        pub zone: Option<String>,
        /// Copies of everything, once the cluster has as many nodes: 3, or 5 so that any two may fail.
        ///
        /// It counts while there is one node. Later `minikv cluster replicas` changes it.
        pub replicas: u32,
        /// With join: the id of a node that is lost for good. The new node takes its place, and nothing else moves.
        pub replace: Option<String>,
        /// Addresses of other nodes as NODE=HOST:PORT, for a start after which all of them have new addresses.
        pub peers: Vec<String>,
        /// Host names of this server. A request to BUCKET.NAME is one for that bucket (virtual-host style).
        pub domains: Vec<String>,
        /// The only region that requests may be signed for, and the region of every bucket.
        ///
        /// Without it requests of any region are accepted, and buckets are in us-east-1.
        pub region: Option<String>,
        /// Accepts requests and URLs with the older Signature Version 2, too. boto3 presigns with it by default.
        pub signature_v2: bool,
        /// Object ownership of new buckets: BucketOwnerEnforced (ACLs are disabled), BucketOwnerPreferred or ObjectWriter.
        ///
        /// With ObjectWriter, applications that send `x-amz-acl: public-read` work without further setup.
        pub default_object_ownership: Ownership,
        /// Web pages of these origins (`https://app.example.org`, or `*`) may use buckets that have no CORS rules of their own.
        pub cors_origins: Vec<String>,
        /// Shows the console on the HTTP port. Without it `/` is closed as all other paths are.
        pub console: bool,
        /// Where browsers find the S3 port, such as https://s3.example.org, if a proxy or another name stands before it.
        ///
        /// The console's links lead there. By default it is the host of the console, with the number of the S3 port.
        pub s3_url: Option<String>,
        /// Where browsers find the console, such as https://console.example.org, if a proxy or another name stands before it.
        ///
        /// Only pages of that address may use the S3 port as the console does.
        pub console_url: Option<String>,
        /// Reverse proxies in front of this server (10.0.0.5, 10.0.0.0/8), whose X-Forwarded-For and X-Forwarded-Proto headers are trusted.
        ///
        /// Policies then see the client's address and protocol, and the audit trail its address. From other peers the headers are ignored.
        pub trusted_proxies: Vec<String>,
        /// Certificate of both ports: files (tls-cert and tls-key; without them the ports speak plain http) or auto
        /// (signed by a local CA).
        ///
        /// Clients must trust that CA. It lies in DATA-DIR/tls/ca.pem.
        pub tls: TlsMode,
        /// PEM file with the certificate chain, the server's own certificate first. With it both ports speak https.
        ///
        /// When the files change, the server uses the new pair within seconds. It refuses a pair that does not fit, and
        /// keeps the old one.
        pub tls_cert: Option<PathBuf>,
        /// PEM file with the key of that certificate, not encrypted.
        pub tls_key: Option<PathBuf>,
        /// Access key of the root user.
        ///
        /// Without it the first start makes a random one and keeps it. A key given later replaces that one.
        pub root_access_key: Option<String>,
        /// Secret key of the root user. MINIKV_ROOT_SECRET_KEY_FILE keeps it out of the config file.
        pub root_secret_key: Option<Secret>,
        /// Storage engine: native (on disk), memory (rebuilt at every start; for small stores), sled, or rocksdb (in builds
        /// with that feature).
        ///
        /// It may change between starts: the log and its checkpoints rebuild every engine.
        pub engine: Engine,
        /// When a write is forced to disk: always (before it is acknowledged), interval or never.
        ///
        /// With interval and never, a power cut loses acknowledged writes.
        pub fsync: Fsync,
        /// Milliseconds between two fsyncs, when fsync is interval.
        pub fsync_interval_ms: u64,
        /// File with the master keys of server-side encryption; `minikv key add` makes one.
        ///
        /// By default keyring.toml in the data directory, made at the first start. A stolen disk then holds the data and
        /// its keys.
        pub keyring: Option<PathBuf>,
        /// Accepts SSE-C keys over plain http, where others on the network can read them. For tests only.
        pub sse_c_over_http: bool,
        /// Records who changed what, and who was refused; `minikv audit search` reads it.
        pub audit: bool,
        /// Days for which the audit trail stays.
        pub audit_days: u64,
        /// Bytes that the audit trail may have, compressed; the oldest records go first.
        pub audit_bytes: u64,
        /// URL of an OpenTelemetry collector, such as http://127.0.0.1:4318, to which a trace of each request is sent (OTLP over HTTP).
        ///
        /// Without it nothing is sent. OpenTelemetry's own variables say the rest: docs/traces.md.
        pub otlp_endpoint: Option<String>,
        /// Opens an anonymous demo under /s3/ on the HTTP port. All addresses must be loopback ones.
        pub demo: bool,
        /// Log level (error, warn, info, debug, trace), or a filter such as info,minikv::s3=debug.
        pub log: String,
        /// Format of log lines: auto (pretty on a terminal, json otherwise), pretty or json.
        pub log_format: LogFormat,
        /// Users beside root, in the config file only: one [[users]] block each, at the end of the file. access-key and
        /// secret-key are required.
        ///
        /// A user cannot reach what another one owns. Usage is counted by tenant; by default each user has its own.
        pub users: Vec<User>,
        /// Limits and timeouts for clients.
        pub limits: Limits,
        /// Sizes and intervals of the store.
        pub store: Store,
    }
}

documented! {
    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields)]
    pub struct Limits {
        /// Connections to one port at a time. Further ones are answered SlowDown and closed.
        pub connections: u32,
        /// S3 requests handled at a time. Further ones wait for 0.1 s and are then answered SlowDown.
        ///
        /// A request that waits for a slow client is not counted.
        pub requests_in_flight: u32,
        /// S3 requests of one access key in a second, on each server; 0: any number. Further ones are answered SlowDown.
        pub key_requests_per_second: u32,
        /// S3 requests of all keys of a tenant in a second, on each server; 0: any number.
        pub tenant_requests_per_second: u32,
        /// TLS handshakes at a time. Further ones wait.
        pub handshakes: u32,
        /// Timeout for the head of a request, and for the TLS handshake.
        pub header_timeout_seconds: u64,
        /// Timeout for a connection without a request.
        pub idle_timeout_seconds: u64,
        /// A client that uploads more slowly than this for 30 s is cut off.
        pub slowest_upload_bytes_per_second: u64,
        /// Timeout for a client that reads nothing of its answer.
        pub stalled_download_seconds: u64,
        /// Time for requests in flight to finish when the server is told to stop.
        pub drain_seconds: u64,
    }
}

documented! {
    #[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case", deny_unknown_fields)]
    pub struct Store {
        /// Size of the longest log segments; the first have 4 MiB. 0 takes a 64th of the disk, at most 256 MiB.
        pub segment_mib: u32,
        /// Memory for rows that are in no checkpoint yet.
        pub overlay_mib: u32,
        /// Memory for rows read from checkpoints. Indexes and filters take up to as much again: about two bytes per object.
        pub block_cache_mib: u32,
        /// Time until the space of a deleted object is freed. Reads that began before the delete may take this long.
        pub release_after_seconds: u64,
        /// Age at which an unfinished multipart upload is aborted.
        pub upload_expiry_days: u64,
        /// The scrubber reads everything on the disk once in this time, and repairs what is damaged.
        pub scrub_days: u64,
        /// Length of a day in lifecycle rules. Shorter than 86400 for tests only.
        ///
        /// The expiry dates that clients see (x-amz-expiration) count real days.
        pub lifecycle_day_seconds: u64,
    }
}

impl Default for Store {
    fn default() -> Store {
        Store {
            segment_mib: 0,
            overlay_mib: 64,
            block_cache_mib: 64,
            release_after_seconds: 900,
            upload_expiry_days: 7,
            scrub_days: 14,
            lifecycle_day_seconds: 86_400,
        }
    }
}

impl Default for Config {
    fn default() -> Config {
        Config {
            data_dir: PathBuf::from("./minikv-data"),
            role: Role::default(),
            s3_addr: ListenAddr::loopback(9000),
            http_addr: ListenAddr::loopback(9001),
            kv_addr: None,
            public_metrics: false,
            minio_admin: false,
            minio_policy_dialect: MinioPolicyDialect::Auto,
            rpc_addr: ListenAddr::loopback(9002),
            advertise_addr: None,
            join: None,
            initial_nodes: Vec::new(),
            cluster: None,
            zone: None,
            replicas: 3,
            replace: None,
            peers: Vec::new(),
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
            limits: Limits::default(),
            store: Store::default(),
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
        }
    }
}

impl Config {
    /// Whether both ports speak https.
    pub fn speaks_tls(&self) -> bool {
        self.tls == TlsMode::Auto || self.tls_cert.is_some()
    }
}

impl Limits {
    pub fn drain(&self) -> Duration {
        Duration::from_secs(self.drain_seconds)
    }
}
