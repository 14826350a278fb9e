//! What may fail now without making any object unavailable (pure).
//!
//! Elsewhere: the tolerances of replicas (`minikv_node::Overview`) and of packs (`ErasureOverview`).

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{StoreFacts, UNKNOWN};
use crate::drives::findings::counted;

/// The numbers are alternatives, and do not add up.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ToleranceSummary {
    pub text: String,
    /// Null in a store without drives.
    pub drives: Option<u32>,
    pub nodes: Option<u32>,
    pub zones: Option<u32>,
}

impl ToleranceSummary {
    pub(super) fn new(facts: &StoreFacts) -> ToleranceSummary {
        if !facts.has_quorum() {
            return ToleranceSummary {
                text: "nothing (there is no quorum)".to_owned(),
                drives: facts.has_drives.then_some(0),
                nodes: Some(0),
                zones: Some(0),
            };
        }
        if facts.lacks_drives() {
            return ToleranceSummary {
                text: UNKNOWN.to_owned(),
                ..ToleranceSummary::default()
            };
        }
        let present = facts.cluster.present_nodes();
        let zone_names: BTreeSet<&str> = present.clone().map(|node| node.zone.as_str()).collect();
        let has_shared_zone = zone_names.len() < present.count();
        let (mut nodes, mut zones) = facts.replica_tolerance;
        let packs = facts.erasure.as_ref().map(|erasure| &erasure.status);
        let packs = packs.filter(|packs| !packs.drives.is_empty());
        if let Some(packs) = packs {
            nodes = packs.node_tolerance;
            // Only complete packs are known to survive as many zones as their replicas.
            let are_complete =
                packs.degraded_bytes + packs.converting_bytes == 0 && !packs.is_packing_blocked;
            zones = if are_complete || !has_shared_zone {
                zones.min(nodes)
            } else {
                0
            };
        }
        let drives = packs.map(|packs| packs.drive_tolerance);
        let counts = [
            (drives.unwrap_or(0), "drive"),
            (nodes, "node"),
            (if has_shared_zone { zones } else { 0 }, "zone"),
        ];
        let parts: Vec<String> = counts
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, noun)| counted(*count as usize, noun))
            .collect();
        let what = if parts.is_empty() {
            "nothing".to_owned()
        } else {
            parts.join(" or ") + exception(facts)
        };
        ToleranceSummary {
            text: format!("{what} ({})", layout(facts)),
            drives,
            nodes: Some(nodes),
            zones: Some(zones),
        }
    }
}

fn exception(facts: &StoreFacts) -> &'static str {
    match &facts.erasure {
        Some(erasure) if erasure.is_data_dir_unprotected => ", but not the data directory",
        Some(erasure) if erasure.snapshots.is_some() => {
            "; a lost data directory must be restored from its snapshot"
        }
        _ => "",
    }
}

fn layout(facts: &StoreFacts) -> String {
    let scheme = facts
        .erasure
        .as_ref()
        .and_then(|erasure| erasure.status.scheme);
    let mut text = match (scheme, facts.cluster.copies) {
        (Some(scheme), _) => format!("erasure coding {scheme}"),
        (None, 1) if facts.has_drives => "too few drives for erasure coding".to_owned(),
        (None, 1) => "one copy of the data".to_owned(),
        (None, copies) => format!("{copies} replicas"),
    };
    if facts.cluster.copies == 1 && facts.cluster.present_nodes().count() == 2 {
        text += "; replication needs a third node";
    }
    text
}
