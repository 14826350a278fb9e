//! `GET /admin/v1/erasure/impact`: whether a command would make existing objects less safe.

use std::error::Error;

use axum::extract::State;
use axum::response::Response;
use minikv_node::drives::PlannedChange;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{invalid, manager, parse_choice, respond};
use crate::HttpState;
use crate::node_name::NodeName;
use crate::wire::Query;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImpactQuery {
    /// `drain-drive`, `remove-drive`, `drain-node`, `remove-node` or `set-scheme`.
    #[schemars(extend("enum" = ["drain-drive", "remove-drive", "drain-node", "remove-node", "set-scheme"]))]
    change: String,
    /// The ID of the drive, the ID or host name of the node, or the scheme.
    subject: String,
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ChangeImpact {
    /// Empty if objects would survive as many failures as they do now.
    pub warnings: Vec<String>,
}

fn parse(ImpactQuery { change, subject }: &ImpactQuery) -> Result<PlannedChange, Box<dyn Error>> {
    Ok(match change.as_str() {
        "drain-drive" => PlannedChange::DrainDrive(subject.parse()?),
        "remove-drive" => PlannedChange::RemoveDrive(subject.parse()?),
        "drain-node" => PlannedChange::DrainNode(subject.parse()?),
        "remove-node" => PlannedChange::RemoveNode(subject.parse()?),
        "set-scheme" => PlannedChange::SetScheme(parse_choice(subject)?),
        _ => return Err("there is no such change".into()),
    })
}

pub async fn get(State(state): State<HttpState>, Query(mut query): Query<ImpactQuery>) -> Response {
    if query.change.ends_with("-node")
        && let Ok(name) = NodeName::parse(&query.subject)
    {
        match name.resolve(state.probes.node()).await {
            Ok(node) => query.subject = node.to_string(),
            Err(error) => return invalid(&error.to_string()),
        }
    }
    let change = match parse(&query) {
        Ok(change) => change,
        Err(error) => return invalid(&format!("invalid `change` or `subject`: {error}")),
    };
    let warnings = manager(&state).impact(change).await;
    let unknown = |error| {
        vec![format!(
            "the effect on existing objects is unknown: {error}"
        )]
    };
    let warnings = warnings.unwrap_or_else(unknown);
    respond(Ok::<_, minikv_base::types::KvError>(ChangeImpact {
        warnings,
    }))
}
