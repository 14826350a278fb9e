//! The cluster version and a pending upgrade, as `status` and `cluster status` report them.

use minikv_model::object::dates;
use minikv_node::VersionStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ClusterVersionStatus {
    /// The version that the cluster, or the store of a single node, uses.
    pub current: u32,
    /// The newest version that the responding server supports.
    pub supported: u32,
    /// `supported` is above `current`.
    pub upgrade_pending: bool,
    /// When the version will be upgraded automatically, in ms since 1970. Absent if no upgrade is
    /// scheduled or the responding server does not know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub automatic_at_ms: Option<u64>,
}

impl From<VersionStatus> for ClusterVersionStatus {
    fn from(status: VersionStatus) -> ClusterVersionStatus {
        ClusterVersionStatus {
            current: status.current.0,
            supported: status.supported.0,
            upgrade_pending: status.supported > status.current,
            automatic_at_ms: status.automatic_at_ms,
        }
    }
}

impl ClusterVersionStatus {
    /// A line for operators. `None`: no upgrade is pending.
    pub fn pending_upgrade(&self) -> Option<String> {
        let (current, supported) = (self.current, self.supported);
        let automatic = self.automatic_at_ms.map(dates::rfc3339);
        let automatic = automatic.map_or_else(String::new, |at| format!(" (automatic at {at})"));
        self.upgrade_pending.then(|| {
            format!(
                "upgrade pending: cluster version {current} to {supported}{automatic}. `minikv cluster upgrade` completes it; after \
                 that, older builds are rejected.\n"
            )
        })
    }
}
