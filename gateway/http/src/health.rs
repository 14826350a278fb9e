//! Health probes: whether the process is alive, and whether it can serve requests.
//!
//! Always true:
//! * liveness never depends on the disk or on other nodes: a restart would not help there;
//! * ready means that every group responds, the disk is not stalled, and the server is not shutting
//!   down;
//! * a full disk is reported, but the node stays ready: it must still receive deletes;
//! * a wrong or untrusted clock is reported, and the node stays ready.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::{HeaderName, HeaderValue, StatusCode, Uri};
use minikv_node::Node;
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// In the liveness responses of both ports, so that a client can tell whether they serve one store.
pub const STORE_HEADER: HeaderName = HeaderName::from_static("x-minikv-store");

/// The value of [`STORE_HEADER`]. It is public, so it is only a hash of the cluster's ID.
pub fn store_tag(node: &Node) -> HeaderValue {
    cluster_tag(node.cluster_id())
}

/// The [`store_tag`] of the store with this cluster ID.
pub fn cluster_tag(cluster: u128) -> HeaderValue {
    let hash = Sha256::digest(cluster.to_le_bytes());
    u64::from_le_bytes(std::array::from_fn(|index| hash[index])).into()
}

#[derive(Clone)]
pub struct Probes {
    node: Arc<Node>,
    stopping: Arc<AtomicBool>,
    rollout_waits_for: Arc<Mutex<Option<&'static str>>>,
    /// The number of `initial-nodes`.
    pub initial_nodes: usize,
    /// Why the data directory or a drive is in danger where it is, by the name of the check.
    pub location_warnings: Vec<(&'static str, String)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Check {
    pub name: String,
    pub ok: bool,
    /// When a vital check fails, the node is not ready. Others are warnings.
    pub vital: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

pub fn is_ready(checks: &[Check]) -> bool {
    checks.iter().all(|check| check.ok || !check.vital)
}

/// What the banner and the status say about `--trial`.
pub const TRIAL: &str =
    "this server is a trial: nothing expires, and no events, replicas or traces are sent";

impl Probes {
    pub fn new(node: Arc<Node>) -> Probes {
        Probes {
            node,
            stopping: Arc::default(),
            rollout_waits_for: Arc::default(),
            initial_nodes: 0,
            location_warnings: Vec::new(),
        }
    }

    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Marks the node as not ready from now on.
    pub fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Sets why `/readyz?rollout` fails although the node serves requests. `None`: it does not.
    pub fn hold_rollout(&self, why: Option<&'static str>) {
        *self.rollout_waits_for.lock() = why;
    }

    pub fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Acquire)
    }

    pub fn checks(&self) -> Vec<Check> {
        let serving = match self.is_stopping() {
            true => Err("shutting down".to_owned()),
            false => Ok(()),
        };
        let checks = [("serving", serving)].into_iter().chain(self.node.checks());
        let clock = self
            .node
            .kv()
            .clock()
            .problem()
            .map(|problem| ("clock", Err(problem.to_string())));
        let trial = self
            .node
            .kv()
            .is_trial()
            .then(|| ("trial", Err(TRIAL.to_owned())));
        checks
            .chain(clock)
            .chain(trial)
            .chain(
                self.location_warnings
                    .iter()
                    .map(|(name, why)| (*name, Err(why.clone()))),
            )
            .map(|(name, result)| check(name, result))
            .collect()
    }

    /// Serves a readiness probe. With `verbose` in the query, it lists all checks, as Kubernetes
    /// does.
    pub fn ready(&self, uri: &Uri) -> (StatusCode, String) {
        let mut checks = self.checks();
        if has_parameter(uri, "rollout")
            && let Some(why) = *self.rollout_waits_for.lock()
        {
            checks.push(check("rollout", Err(why.to_owned())));
        }
        let status = if is_ready(&checks) {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        (status, text(&checks, has_parameter(uri, "verbose")))
    }
}

pub fn has_parameter(uri: &Uri, name: &str) -> bool {
    let mut parameters = uri.query().unwrap_or_default().split('&');
    parameters.any(|parameter| parameter.split('=').next() == Some(name))
}

fn check(name: &str, result: Result<(), String>) -> Check {
    Check {
        name: name.to_owned(),
        ok: result.is_ok(),
        vital: !matches!(name, "room" | "clock" | "trial" | "location" | "volatile"),
        why: result.err(),
    }
}

fn text(checks: &[Check], verbose: bool) -> String {
    let mut text = String::new();
    for check in checks.iter().filter(|check| verbose || !check.ok) {
        let (name, sign) = (&check.name, if check.vital { '-' } else { '!' });
        match &check.why {
            None => text.push_str(&format!("[+]{name} ok\n")),
            Some(why) => text.push_str(&format!("[{sign}]{name} failed: {why}\n")),
        }
    }
    text.push_str(if is_ready(checks) {
        "ok\n"
    } else {
        "not ready\n"
    });
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The log of a probe shows the reason, also without `verbose`.
    #[test]
    fn failing_check_is_named_with_its_reason() {
        let checks = [check("groups", Ok(())), check("disk", Err("hangs".into()))];
        assert_eq!(text(&checks, false), "[-]disk failed: hangs\nnot ready\n");
        assert_eq!(
            text(&checks, true),
            "[+]groups ok\n[-]disk failed: hangs\nnot ready\n"
        );
        assert_eq!(text(&checks[..1], false), "ok\n");
    }

    /// A full node must stay in the load balancer, so that deletes reach it.
    #[test]
    fn full_disk_is_reported_and_the_node_stays_ready() {
        let checks = [check("room", Err("full".into()))];
        assert_eq!(text(&checks, false), "[!]room failed: full\nok\n");
        assert!(is_ready(&checks));
    }
}
