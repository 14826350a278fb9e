//! Applies a declared state with the result types of version 0.3.
//!
//! `ItemKind` is exhaustive, so it cannot describe a notification target. These functions apply
//! declared targets, but leave them out of the changes that they return.

use minikv_admin::http::declared;
use minikv_admin::http::identity::AdminContext;
use minikv_admin::http::wire::{Json, Query};
use minikv_model::auth::caller::Caller;
use minikv_service::declared::DeclaredState;
use minikv_service::ops::OpContext;
use minikv_service::ops::apply::{self as current, ApplyOptions, FieldChange};
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::identity::change::ChangeError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(rename = "DeclaredItemKind")]
pub enum ItemKind {
    Tenant,
    Policy,
    Group,
    User,
    Key,
    Bucket,
}

/// In the order of the variants.
const KINDS: [(ItemKind, current::ItemKind); 6] = [
    (ItemKind::Tenant, current::ItemKind::Tenant),
    (ItemKind::Policy, current::ItemKind::Policy),
    (ItemKind::Group, current::ItemKind::Group),
    (ItemKind::User, current::ItemKind::User),
    (ItemKind::Key, current::ItemKind::Key),
    (ItemKind::Bucket, current::ItemKind::Bucket),
];

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct AppliedChange {
    pub kind: ItemKind,
    pub name: String,
    pub tenant: Option<String>,
    /// Whether the item is new.
    pub created: bool,
    /// For a new item, the fields that differ from their defaults.
    pub fields: Vec<FieldChange>,
}

impl AppliedChange {
    /// The item's kind and name, for messages.
    pub fn item(&self) -> String {
        let (_, kind) = KINDS[self.kind as usize];
        current::AppliedChange::new(kind, &self.name, self.tenant.as_deref()).item()
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
pub struct AppliedChanges {
    pub changes: Vec<AppliedChange>,
}

fn released(change: current::AppliedChange) -> Option<AppliedChange> {
    Some(AppliedChange {
        kind: KINDS.iter().find(|(_, kind)| *kind == change.kind)?.0,
        name: change.name,
        tenant: change.tenant,
        created: change.created,
        fields: change.fields,
    })
}

/// Returns the changes, except those to notification targets, and records all of them in `audit`.
pub async fn apply_state(
    ctx: &OpContext,
    caller: &Caller,
    state: &DeclaredState,
    options: ApplyOptions,
    audit: Option<&Audit>,
) -> Result<Vec<AppliedChange>, ChangeError> {
    let changes = current::apply_state(ctx, caller, state, options, audit).await?;
    Ok(changes.into_iter().filter_map(released).collect())
}

/// Returns the changes, except those to notification targets.
pub async fn apply(
    by: AdminContext,
    options: Query<ApplyOptions>,
    state: Json<DeclaredState>,
) -> Result<Json<AppliedChanges>, ChangeError> {
    let Json(applied) = declared::apply(by, options, state).await?;
    let changes = applied.changes.into_iter().filter_map(released).collect();
    Ok(Json(AppliedChanges { changes }))
}
