//! The state that every handler of the HTTP port receives.

use std::sync::Arc;
use std::time::Instant;

use minikv_base::erased::Erased;
use minikv_model::object::origin::Address;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::history::History;
use minikv_service::tenancy::identity::last_used::LastUsed;
use minikv_service::trace::Requests;
use parking_lot::Mutex;

use crate::cluster_view::ClusterView;
use crate::gate::Gate;
use crate::health::Probes;
use crate::metrics::Metrics;

/// What the handlers of the HTTP port share.
pub type HttpState = Erased<HttpServices>;

pub struct HttpServices {
    pub probes: Probes,
    pub metrics: Arc<Metrics>,
    /// Returns the number of S3 requests in progress.
    pub s3_in_flight: Box<dyn Fn() -> usize + Send + Sync>,
    pub operations: OpContext,
    pub gate: Gate,
    /// `None` if auditing is disabled.
    pub audit: Option<Audit>,
    /// This server's most recent requests.
    pub requests: Arc<Requests>,
    /// When each access key was last used.
    pub last_used: LastUsed,
    pub usage_history: Arc<Mutex<History>>,
    /// Whether the `keyring` setting names a file. If so, backups do not include the master keys.
    pub is_ring_apart: bool,
    pub public_metrics: bool,
    pub started: Instant,
    /// `None` if the server is not in a cluster.
    pub cluster: Option<ClusterView>,
    /// `None` if the console is disabled.
    pub console: Option<Console>,
}

/// The server details that the console needs.
pub struct Console {
    /// Where a browser finds the S3 port.
    pub s3: Address,
    /// The CA that clients must trust, if it is not in the system trust store.
    pub ca: Option<String>,
    /// The setting `console-url`.
    pub url: Option<String>,
    /// The address of the website port. A bucket's site is a subdomain of its host.
    pub website: Option<String>,
}
