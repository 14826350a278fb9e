//! How an operator names a node: by its ID, its address, its host, or the first labels of its host name.
//!
//! Always true:
//! * a number is an ID, never a host;
//! * a name that fits several members is an error;
//! * a name refers to a removed node only if it fits no member, because a replacement often has the same address.

use std::borrow::Cow;
use std::fmt;
use std::net::Ipv4Addr;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use minikv_cluster::kv::KvError;
use minikv_node::Node;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::Deserialize;

use super::cluster_status::ClusterStatus;
use super::refusal;

/// The longest DNS name, with a port.
const MAX_BYTES: usize = 259;

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(try_from = "String")]
pub enum NodeName {
    Id(u64),
    Host(String),
}

#[derive(Debug)]
pub enum NodeNameError {
    Invalid,
    Unknown(String),
    Ambiguous { name: String, nodes: String },
    Unavailable(KvError),
}

impl fmt::Display for NodeNameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let see = "`minikv cluster status` lists the IDs and addresses";
        match self {
            NodeNameError::Invalid => write!(f, "specify a node by its ID or host name; {see}"),
            NodeNameError::Unknown(name) => {
                write!(f, "there is no node {name} in this cluster; {see}")
            }
            NodeNameError::Ambiguous { name, nodes } => write!(
                f,
                "{name} is the name of several nodes: {nodes}; specify an ID or a full address"
            ),
            NodeNameError::Unavailable(cause) => write!(f, "{cause}"),
        }
    }
}

impl NodeName {
    pub fn parse(text: &str) -> Result<NodeName, NodeNameError> {
        let text = text.trim();
        if let Ok(id) = text.parse() {
            return Ok(NodeName::Id(id));
        }
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
        if text.is_empty() || text.len() > MAX_BYTES || !text.chars().all(is_allowed) {
            return Err(NodeNameError::Invalid);
        }
        Ok(NodeName::Host(text.to_owned()))
    }

    /// The ID of the node in the cluster of `this`. Needs no quorum.
    pub async fn resolve(&self, this: &Node) -> Result<u64, NodeNameError> {
        match self {
            NodeName::Id(id) => Ok(*id),
            NodeName::Host(host) => {
                let overview = this.overview().await.map_err(NodeNameError::Unavailable)?;
                find_in(&ClusterStatus::of(this, &[], overview), host)
            }
        }
    }
}

impl TryFrom<String> for NodeName {
    type Error = NodeNameError;

    fn try_from(text: String) -> Result<NodeName, NodeNameError> {
        NodeName::parse(&text)
    }
}

impl JsonSchema for NodeName {
    fn schema_name() -> Cow<'static, str> {
        "NodeName".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({"type": ["integer", "string"], "minimum": 0, "pattern": r"^[\]\[A-Za-z0-9_.:-]+$", "maxLength": MAX_BYTES})
    }
}

impl IntoResponse for NodeNameError {
    fn into_response(self) -> Response {
        let (status, code) = match self {
            NodeNameError::Invalid => (StatusCode::BAD_REQUEST, "InvalidArgument"),
            NodeNameError::Unknown(_) => (StatusCode::NOT_FOUND, "NoSuchNode"),
            NodeNameError::Ambiguous { .. } => (StatusCode::CONFLICT, "Conflict"),
            NodeNameError::Unavailable(_) => {
                (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable")
            }
        };
        refusal(status, code, &self.to_string())
    }
}

/// Whether `name` fits the node at `address`, which is `HOST:PORT`.
pub fn fits(name: &str, address: &str) -> bool {
    let (name, address) = (name.to_ascii_lowercase(), address.to_ascii_lowercase());
    let Some((host, _)) = address.rsplit_once(':') else {
        return false;
    };
    let is_short_name = host.parse::<Ipv4Addr>().is_err() && host.starts_with(&format!("{name}."));
    is_short_name || [&*address, host, host.trim_matches(['[', ']'])].contains(&&*name)
}

/// The ID of the node with this host name.
pub fn find_in(status: &ClusterStatus, name: &str) -> Result<u64, NodeNameError> {
    let members = status.present_nodes().map(|node| (node.id, &*node.address));
    let all = status.nodes.iter().map(|node| (node.id, &*node.address));
    find(name, &Vec::from_iter(members), &Vec::from_iter(all))
}

fn find(name: &str, members: &[(u64, &str)], all: &[(u64, &str)]) -> Result<u64, NodeNameError> {
    let is_named = |node: &&(u64, &str)| fits(name, node.1);
    match members
        .iter()
        .filter(is_named)
        .collect::<Vec<_>>()
        .as_slice()
    {
        [] => {
            let newest = all.iter().filter(is_named).map(|(id, _)| *id).max();
            newest.ok_or_else(|| NodeNameError::Unknown(name.to_owned()))
        }
        [(id, _)] => Ok(*id),
        several => {
            let nodes = several
                .iter()
                .map(|(id, address)| format!("{id} ({address})"));
            Err(NodeNameError::Ambiguous {
                name: name.to_owned(),
                nodes: Vec::from_iter(nodes).join(", "),
            })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_fits_only_whole_labels_and_whole_ip_addresses() {
        for name in ["db-1", "DB-1.east", "db-1.east.svc", "db-1.east.svc:9002"] {
            assert!(fits(name, "db-1.east.svc:9002"), "{name}");
            assert!(!fits(name, "db-10.east.svc:9002"), "{name}");
        }
        assert!(fits("10.0.0.1", "10.0.0.1:9002") && !fits("10.0.0", "10.0.0.1:9002"));
        assert!(fits("fd00::5", "[fd00::5]:9002") && !fits("db-1", ""));
    }

    #[test]
    fn name_means_the_replacement_of_a_lost_node_and_is_never_guessed() {
        let all = [
            (6, "a.x:1"),
            (3, "b.x:1"),
            (4, "b.y:1"),
            (2, "a.x:1"),
            (5, "c.x:1"),
        ];
        let find = |name| find(name, &all[..3], &all);
        assert_eq!(
            ["a", "b.y", "c"].map(|name| find(name).ok()),
            [6, 4, 5].map(Some)
        );
        assert!(matches!(find("b"), Err(NodeNameError::Ambiguous { .. })));
        assert!(matches!(find("d"), Err(NodeNameError::Unknown(_))));
    }
}
