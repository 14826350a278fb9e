//! Why a request to another node failed.
//!
//! On the wire, a failure is only text, which nodes of earlier releases also send and recognize.
//!
//! Always true: only this file compares that text. Other code matches on `PeerFailure`.

use minikv_base::ids::NodeId;

/// A request timed out, had no connection or was rejected.
#[derive(Clone, Debug, thiserror::Error)]
#[error("node {} cannot be reached: {why}", node.0)]
pub struct PeerError {
    pub node: NodeId,
    pub kind: PeerFailure,
    pub why: String,
}

impl PeerError {
    pub fn new(node: NodeId, kind: PeerFailure) -> PeerError {
        let why = kind.to_wire(node);
        PeerError { node, kind, why }
    }

    /// A failure that no caller handles differently from a lost request.
    pub fn other(node: NodeId, why: impl ToString) -> PeerError {
        let (kind, why) = (PeerFailure::Other, why.to_string());
        PeerError { node, kind, why }
    }

    pub fn no_peers(node: NodeId) -> PeerError {
        PeerError::other(node, "this node has no peers")
    }

    /// Decodes the text of a `Failed` response.
    pub fn from_wire(node: NodeId, why: String) -> PeerError {
        let kind = PeerFailure::from_wire(&why);
        PeerError { node, kind, why }
    }

    pub fn is_busy(&self) -> bool {
        self.kind == PeerFailure::Busy
    }

    pub fn is_unsupported(&self) -> bool {
        self.kind == PeerFailure::Unsupported
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PeerFailure {
    /// The node has not started on the request, because it has too many.
    Busy,
    /// The leader has not proposed the command, because its log is behind.
    LogBusy,
    /// The node runs a build that lacks the request.
    Unsupported,
    /// The node has not accepted this gateway yet. A retry may succeed shortly.
    UnknownGateway,
    /// It is unknown whether the request arrived.
    Other,
}

// These texts are part of the protocol.
const BUSY: &str = "busy with earlier requests";
const LOG_BUSY: &str = "the leader's disk is still busy with earlier writes";
const UNSUPPORTED: &str = "not known here";
const UNKNOWN_GATEWAY: &str = "this node does not know the gateway yet";

impl PeerFailure {
    /// Decodes the text of a `Failed` response or of a refused proposal.
    pub fn from_wire(why: &str) -> PeerFailure {
        match why {
            BUSY => PeerFailure::Busy,
            UNKNOWN_GATEWAY => PeerFailure::UnknownGateway,
            _ if why.starts_with(UNSUPPORTED) => PeerFailure::Unsupported,
            _ if why.contains(LOG_BUSY) => PeerFailure::LogBusy,
            _ => PeerFailure::Other,
        }
    }

    /// The text with which `node` reports this failure.
    pub fn to_wire(self, node: NodeId) -> String {
        match self {
            PeerFailure::Busy => BUSY.to_owned(),
            PeerFailure::LogBusy => LOG_BUSY.to_owned(),
            PeerFailure::Unsupported => format!(
                "{UNSUPPORTED}: node {} runs an older minikv that does not support this request",
                node.0
            ),
            PeerFailure::UnknownGateway => UNKNOWN_GATEWAY.to_owned(),
            PeerFailure::Other => "the request failed".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_have_their_released_texts() {
        for (kind, text) in [
            (PeerFailure::Busy, "busy with earlier requests"),
            (
                PeerFailure::LogBusy,
                "the leader's disk is still busy with earlier writes",
            ),
            (
                PeerFailure::Unsupported,
                "not known here: node 2 runs an older minikv that does not support this request",
            ),
            (
                PeerFailure::UnknownGateway,
                "this node does not know the gateway yet",
            ),
        ] {
            assert_eq!(kind.to_wire(NodeId(2)), text);
            assert_eq!(PeerFailure::from_wire(text), kind);
        }
    }

    #[test]
    fn error_that_only_quotes_a_busy_node_is_not_busy() {
        let relayed = PeerError::new(NodeId(3), PeerFailure::Busy).to_string();
        assert!(!PeerError::from_wire(NodeId(2), relayed).is_busy());
    }
}
