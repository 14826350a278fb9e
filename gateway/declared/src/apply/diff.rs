//! Describes a change to one item, for the caller and for the audit trail.

use std::collections::BTreeSet;

use minikv_model::auth::caller::Caller;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::TenantName;
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::audit::record::{Affected, Parameters, Record, Traffic};
use minikv_service::tenancy::tenant::SHARED;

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
    Target,
}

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

/// A value is null if the field is not set. Both are null for a secret.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize, JsonSchema)]
pub struct FieldChange {
    pub field: String,
    pub old: Value,
    pub new: Value,
}

fn without_nulls(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(without_nulls).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(name, value)| (name, without_nulls(value)))
            .collect(),
        other => other,
    }
}

impl AppliedChange {
    pub fn new(kind: ItemKind, name: &str, tenant: Option<&str>) -> AppliedChange {
        AppliedChange {
            kind,
            name: name.to_owned(),
            tenant: tenant.map(str::to_owned),
            created: false,
            fields: Vec::new(),
        }
    }

    /// Adds the fields that differ.
    pub(super) fn compare<T: Serialize>(&mut self, old: &T, new: &T) {
        let [old, new] = [old, new].map(|item| without_nulls(json!(item)));
        let names: BTreeSet<_> = [&old, &new]
            .into_iter()
            .filter_map(Value::as_object)
            .flat_map(|fields| fields.keys())
            .collect();
        let changed = names.into_iter().filter(|name| old[*name] != new[*name]);
        self.fields.extend(changed.map(|name| FieldChange {
            field: name.clone(),
            old: old[name].clone(),
            new: new[name].clone(),
        }));
    }

    /// The item's kind and name, for messages.
    pub fn item(&self) -> String {
        let kind = match self.kind {
            ItemKind::Tenant => "tenant",
            ItemKind::Policy => "policy",
            ItemKind::Group => "group",
            ItemKind::User => "user",
            ItemKind::Key => "access key",
            ItemKind::Bucket => "bucket",
            ItemKind::Target => "target",
        };
        match &self.tenant {
            Some(tenant) if tenant == SHARED => format!("{kind} {} of all tenants", self.name),
            Some(tenant) if *tenant != TenantName::default().0 => {
                format!("{kind} {} of tenant {tenant}", self.name)
            }
            _ => format!("{kind} {}", self.name),
        }
    }

    pub(super) fn record(&self, audit: &Audit, caller: &Caller, has_failed: bool) {
        let (mut bucket, name) = (String::new(), self.name.clone());
        let mut affected = Affected {
            tenant: self.tenant.clone().unwrap_or_default(),
            ..Affected::default()
        };
        match self.kind {
            ItemKind::Tenant => affected.tenant = name,
            ItemKind::Policy => affected.policies = vec![name],
            ItemKind::Group => affected.group = name,
            ItemKind::User => affected.user = name,
            ItemKind::Key => affected.access_key = name,
            ItemKind::Bucket => bucket = name,
            ItemKind::Target => affected.target = name,
        }
        let event_name = if self.created {
            "ApplyCreate"
        } else {
            "ApplyUpdate"
        };
        let (at_ms, caller) = (audit.now_ms(), caller.clone());
        audit.note(move |lines| {
            let user_identity = lines.identity(caller.principal(), || None);
            lines.add(&Record {
                at_ms,
                event_source: "minikv",
                event_name,
                read_only: false,
                source: None,
                user_agent: "",
                user_identity,
                request_parameters: Parameters {
                    bucket_name: &bucket,
                    affected: Some(&affected),
                    ..Parameters::default()
                },
                recipient: None,
                error_code: has_failed.then_some("InternalError"),
                request_id: "",
                additional_event_data: Traffic::default(),
            });
        });
    }
}
