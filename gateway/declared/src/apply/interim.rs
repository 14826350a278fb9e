//! The state that an item has in the middle of a change that both grants and restricts. No I/O.
//!
//! Always true:
//! * it allows only what the old and the new item both allow, and denies what either denies;
//! * it differs from the old item only in declared fields, so a repeated run replaces it.
//!
//! Elsewhere: when it is needed (`order`).

use bytes::Bytes;
use minikv_model::auth::policy::{Policy, PolicyError, PolicyKind};
use serde_json::{Value, json};

use super::diff::{AppliedChange, ItemKind};
use super::order::Rows;
use super::plan::{Checked, Step, Write, damaged, invalid};
use crate::{DeclaredPublicAccessBlock, policy_statements};
use minikv_service::ops::bucket_settings::settings_of;
use minikv_service::store::{Bucket, TenantId};
use minikv_service::tenancy::identity::rows;
use minikv_service::tenancy::tenant::own_name;

/// Whether a tenant's policy with this name allows anything, and whether it denies anything.
type Effects<'a> = &'a dyn Fn(TenantId, &str) -> [bool; 2];

/// A policy needs a statement, and minikv does not have this operation.
const NOTHING: &str =
    r#"{"Statement":{"Effect":"Allow","Action":"s3:GetObjectTorrent","Resource":"*"}}"#;

/// A statement of a policy. A missing `Action` or `Resource` is a single null.
#[derive(Clone, PartialEq)]
pub(super) struct StatementParts {
    pub actions: Vec<Value>,
    pub resources: Vec<Value>,
    /// The other elements, except `Sid`.
    pub rest: Value,
}

impl StatementParts {
    pub(crate) fn is_denial(&self) -> bool {
        self.rest["Effect"] == "Deny"
    }

    fn to_json(&self) -> Value {
        let mut statement = self.rest.clone();
        for (name, items) in [("Action", &self.actions), ("Resource", &self.resources)] {
            if !items.contains(&Value::Null) {
                statement[name] = json!(items);
            }
        }
        statement
    }

    fn shared_with(&self, other: &StatementParts) -> Option<StatementParts> {
        let mut shared = (self.rest == other.rest).then(|| self.clone())?;
        shared.actions.retain(|it| other.actions.contains(it));
        shared.resources.retain(|it| other.resources.contains(it));
        (!shared.actions.is_empty() && !shared.resources.is_empty()).then_some(shared)
    }
}

pub(super) fn statements(policy: Option<&str>) -> Vec<StatementParts> {
    let policy = policy.and_then(|text| serde_json::from_str(text).ok());
    let policy: Value = policy.unwrap_or_default();
    let parts = |statement: &Value| {
        let mut rest = statement.as_object()?.clone();
        let [actions, resources, _] =
            ["Action", "Resource", "Sid"].map(|name| match rest.remove(name) {
                Some(Value::Array(items)) => items,
                one => vec![one.unwrap_or_default()],
            });
        let rest = rest.into();
        Some(StatementParts {
            actions,
            resources,
            rest,
        })
    };
    policy_statements(&policy)
        .iter()
        .filter_map(parts)
        .collect()
}

/// Returns the step that leads to the interim state, after which `step` only grants. `None` if the
/// item has no such state.
pub(super) fn split(step: &mut Step, stored: &Rows, effects: Effects<'_>) -> Checked<Option<Step>> {
    let change = &step.change;
    let write = match &mut step.write {
        Write::Bucket(new, _) => {
            let write = Write::Bucket(bucket(change, new)?, None);
            new.epoch += 1;
            Some(write)
        }
        Write::Row {
            tenant,
            inputs,
            key,
            row: new,
        } if !change.created => {
            let old = stored.get(key).cloned().unwrap_or_default();
            row(change, *tenant, [&old, &*new], effects)?.map(|row| Write::Row {
                tenant: *tenant,
                inputs: inputs.clone(),
                key: key.clone(),
                row,
            })
        }
        _ => None,
    };
    Ok(write.map(|write| Step {
        change: change.clone(),
        write,
        quota: None,
        is_interim: true,
    }))
}

fn decode<T: serde::de::DeserializeOwned>([old, new]: [&Bytes; 2]) -> Checked<[T; 2]> {
    let decode = |row: &Bytes| rows::decode("a declared item", row).map_err(damaged);
    Ok([decode(old)?, decode(new)?])
}

fn row(
    change: &AppliedChange,
    tenant: TenantId,
    versions: [&Bytes; 2],
    effects: Effects<'_>,
) -> Checked<Option<Bytes>> {
    let user_policy = |old: &str, new: &str, dialect| {
        let parse = |text: &str| Policy::parse_user(text.as_bytes(), dialect);
        let text = policy(change, [Some(old), Some(new)], &parse);
        text.map(|text| text.unwrap_or_else(|| NOTHING.to_owned()))
    };
    Ok(match change.kind {
        ItemKind::Policy => {
            let [old, mut new] = decode::<rows::PolicyRow>(versions)?;
            new.text = user_policy(&old.text, &new.text, new.dialect)?;
            Some(rows::encode(&new))
        }
        ItemKind::Key => {
            let [old, mut new] = decode::<rows::Key>(versions)?;
            new.enabled &= old.enabled;
            new.expires_ms = old.expires_ms.into_iter().chain(new.expires_ms).min();
            if let Some(text) = &old.policy {
                let other = new.policy.as_ref().unwrap_or(text);
                new.policy = Some(user_policy(text, other, old.policy_dialect)?);
                new.policy_dialect = old.policy_dialect;
            }
            (old.claims == new.claims).then(|| rows::encode(&new))
        }
        ItemKind::Group => {
            let [old, mut new] = decode::<rows::Group>(versions)?;
            let mut kept = Vec::new();
            for name in old.policies.iter().chain(&new.policies) {
                let stays = old.policies.contains(name) && new.policies.contains(name);
                let [allows, denies] = effects(tenant, name);
                if !stays && allows && denies {
                    return Ok(None);
                }
                if (stays || denies) && !kept.contains(name) {
                    kept.push(name.clone());
                }
            }
            (new.enabled, new.policies) = (old.enabled && new.enabled, kept);
            Some(rows::encode(&new))
        }
        _ => None,
    })
}

fn bucket(change: &AppliedChange, new: &Bucket) -> Checked<Bucket> {
    let mut settings = settings_of(new).map_err(damaged)?;
    for one in &change.fields {
        if one.field == "policy" {
            let kind = PolicyKind::Bucket(own_name(&new.name));
            let parse = |text: &str| Policy::parse(text.as_bytes(), kind);
            settings.policy = policy(change, [one.old.as_str(), one.new.as_str()], &parse)?;
        } else if one.field == "public-access-block" {
            let flags = [&one.old, &one.new]
                .into_iter()
                .filter_map(Value::as_object);
            let set = flags.flatten().filter(|(_, is_set)| **is_set == true);
            let set: Value = set.map(|(name, _)| (name.clone(), true)).collect();
            let block: DeclaredPublicAccessBlock = serde_json::from_value(set).map_err(damaged)?;
            settings.public_access_block = block.stored();
        }
    }
    Ok(Bucket {
        settings: settings.encode(),
        ..new.clone()
    })
}

/// `None` if no statement remains.
fn policy(
    change: &AppliedChange,
    texts: [Option<&str>; 2],
    parse: &dyn Fn(&str) -> Result<Policy, PolicyError>,
) -> Checked<Option<String>> {
    let document = |all: &[StatementParts]| {
        let all = Vec::from_iter(all.iter().map(StatementParts::to_json));
        json!({ "Version": "2012-10-17", "Statement": all }).to_string()
    };
    let [old, new] = texts.map(statements);
    let denials = old.iter().chain(&new).filter(|it| it.is_denial()).cloned();
    let allows = old.iter().filter(|it| !it.is_denial());
    let shared = allows.flat_map(|one| new.iter().filter_map(move |other| one.shared_with(other)));
    // In a bucket's policy, the shared actions may not apply to the shared resources.
    let shared = shared.filter(|it| parse(&document(std::slice::from_ref(it))).is_ok());
    let mut kept = Vec::new();
    for statement in denials.chain(shared) {
        if !kept.contains(&statement) {
            kept.push(statement);
        }
    }
    if kept.is_empty() {
        return Ok(None);
    }
    let text = document(&kept);
    parse(&text).map_err(|error| {
        invalid(format!(
            "{}: its old and new denials cannot be combined while other items change ({error}); apply it in a separate run",
            change.item()
        ))
    })?;
    Ok(Some(text))
}
