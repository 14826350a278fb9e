//! Orders the steps of a run, so that a grant does not precede the restriction that goes with it. No I/O.
//!
//! After steps that only restrict, no client has more access than before the run. Before steps that only
//! grant, no client has more access than after it. Steps that do both run in between. If there are
//! several, each is split into a restriction and a grant (`interim`). Those that cannot be split must
//! not concern the same user.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minikv_model::auth::external_name;
use serde_json::{Value, json};

use super::diff::ItemKind;
use super::interim;
use super::plan::{Checked, Step, Write, invalid};
use minikv_service::store::TenantId;
use minikv_service::tenancy::identity::rows::{self, ALL_TENANTS};

/// How many tenants, buckets or targets change at once, and so share their fsyncs.
const MAX_BATCH: usize = 32;

pub(super) type Rows = BTreeMap<Bytes, Bytes>;
/// What a field allows or denies. The flag is true for a denial.
type Rules = BTreeSet<(bool, String)>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Later steps refer to these items, which give no access by themselves.
    Foundations,
    Restricts,
    GrantsAndRestricts,
    /// After the groups that the user joins.
    GrantsAndRestrictsUser,
    Grants,
    NewKeys,
}

impl Phase {
    fn is_mixed(self) -> bool {
        matches!(
            self,
            Phase::GrantsAndRestricts | Phase::GrantsAndRestrictsUser
        )
    }
}

/// Whether the order can depend on users, groups and policies that are not declared.
pub(super) fn needs_all_rows(steps: &[Step]) -> bool {
    let changes_existing_access = |Step { change, .. }: &Step| {
        let mut fields = change.fields.iter();
        (!change.created || external_name::provider_of(&change.name).is_some())
            && fields.any(|one| ["policies", "groups", "claims"].contains(&&*one.field))
    };
    steps.len() > 1 && steps.iter().any(changes_existing_access)
}

/// Returns batches, each of which must be complete before the next begins. The steps of one batch are
/// independent. `stored` holds the identity rows that the steps were planned on.
pub(super) fn restrictions_first(steps: Vec<Step>, mut stored: Rows) -> Checked<Vec<Vec<Step>>> {
    let mut planned = stored.clone();
    for step in &steps {
        if let Write::Row { key, row, .. } = &step.write {
            planned.insert(key.clone(), row.clone());
        }
    }
    let versions = [&stored, &planned];
    let mut phased = Vec::from_iter(steps.into_iter().map(|step| (phase(&step, versions), step)));
    if phased.iter().filter(|(phase, _)| phase.is_mixed()).count() > 1 {
        let mut interim = Vec::new();
        for (phase, step) in phased.iter_mut().filter(|(phase, _)| phase.is_mixed()) {
            let effects = |tenant, name: &str| {
                let rules = rules("policies", &json!([name]), tenant, versions);
                [false, true].map(|denial| rules.iter().any(|rule| rule.0 == denial))
            };
            if let Some(restriction) = interim::split(step, &stored, &effects)? {
                interim.push((Phase::Restricts, restriction));
                *phase = Phase::Grants;
            }
        }
        phased.append(&mut interim);
        let mixed = phased.iter().filter(|(phase, _)| phase.is_mixed());
        check_independent(mixed.map(|(_, step)| step), versions)?;
    }
    phased.sort_by_key(|(phase, _)| *phase);
    // A step's preconditions are the rows as the steps before it leave them.
    for (_, step) in &mut phased {
        if let Write::Row {
            inputs, key, row, ..
        } = &mut step.write
        {
            for (key, expected) in inputs {
                *expected = stored.get(key).cloned();
            }
            stored.insert(key.clone(), row.clone());
        }
    }
    Ok(batches(phased))
}

/// Identity rows share one revision, so concurrent changes to them would only conflict.
fn batches(phased: Vec<(Phase, Step)>) -> Vec<Vec<Step>> {
    let (mut batches, mut previous) = (Vec::<Vec<Step>>::new(), None);
    for (phase, step) in phased {
        let is_row = matches!(step.write, Write::Row { .. });
        let class = (!is_row).then_some((phase, step.change.kind));
        let may_join = class.is_some() && class == previous;
        match batches.last_mut() {
            Some(batch) if may_join && batch.len() < MAX_BATCH => batch.push(step),
            _ => batches.push(vec![step]),
        }
        previous = class;
    }
    batches
}

/// Fails if two of these steps change the access of a user that stays enabled.
fn check_independent<'a>(
    steps: impl Iterator<Item = &'a Step>,
    [stored, planned]: [&Rows; 2],
) -> Checked {
    // By the row of the user or group, and whether the step is that of one of the user's keys.
    let mut items = BTreeMap::new();
    let mut tenants = BTreeSet::new();
    for step in steps {
        if let Write::Row {
            tenant, key, row, ..
        } = &step.write
        {
            let owner = serde_json::from_slice::<rows::Key>(row).ok();
            let owner = owner.map(|key| rows::user_key(*tenant, &key.user));
            items.insert(
                (owner.is_some(), owner.unwrap_or_else(|| key.clone())),
                step.change.item(),
            );
            tenants.insert(*tenant);
        }
    }
    let enabled = |row: &Bytes| {
        serde_json::from_slice(row)
            .ok()
            .filter(|user: &rows::User| user.enabled)
    };
    for (key, row) in stored {
        let Some(user) = planned
            .get(key)
            .and_then(enabled)
            .and_then(|_| enabled(row))
        else {
            continue;
        };
        let name =
            String::from_utf8_lossy(key.get(1 + size_of::<TenantId>()..).unwrap_or_default());
        let Some(tenant) = tenants
            .iter()
            .find(|it| rows::user_key(**it, &name) == *key)
        else {
            continue;
        };
        let claimed = user.external.iter().flat_map(|it| &it.claims.groups);
        let provider = external_name::provider_of(&name).unwrap_or_default();
        let claimed = claimed.map(|group| external_name::join(provider, group));
        let groups = user.groups.iter().cloned().chain(claimed);
        let groups = groups.map(|group| (false, rows::group_key(*tenant, &group)));
        let own = [false, true].map(|is_of_key| (is_of_key, key.clone()));
        let mut found = groups.chain(own).filter_map(|row| items.get(&row));
        if let (Some(one), Some(other)) = (found.next(), found.next()) {
            return Err(invalid(format!(
                "the changes to {one} and {other} each grant and restrict, so user {name} could have more access between them than before or after; disable that user first, or apply them in separate runs"
            )));
        }
    }
    Ok(())
}

/// `versions`: the rows before and after the run.
fn phase(step: &Step, versions: [&Rows; 2]) -> Phase {
    let change = &step.change;
    let is_external = external_name::provider_of(&change.name).is_some();
    let disables = change
        .fields
        .iter()
        .any(|one| one.field == "enabled" && one.new == false);
    match (change.kind, change.created) {
        (ItemKind::Tenant | ItemKind::Target, _) => return Phase::Foundations,
        (ItemKind::Key, true) => return Phase::NewKeys,
        (ItemKind::User | ItemKind::Key, _) if disables => return Phase::Restricts,
        (_, true) if change.kind != ItemKind::User && !is_external => return Phase::Foundations,
        _ => {}
    }
    let tenant = match step.write {
        Write::Row { tenant, .. } => tenant,
        _ => ALL_TENANTS,
    };
    let (mut grants, mut restricts) = (false, false);
    for one in &change.fields {
        let old = rules(&one.field, &without(&one.old, &one.new), tenant, versions);
        let new = rules(&one.field, &without(&one.new, &one.old), tenant, versions);
        // What a list's policies share now, they may not share while they change.
        let is_list = one.new.is_array();
        let adds = |denial| {
            new.iter()
                .any(|it| it.0 == denial && (is_list || !old.contains(it)))
        };
        let removes = |denial| {
            old.iter()
                .any(|it| it.0 == denial && (is_list || !new.contains(it)))
        };
        grants |= adds(false) || removes(true);
        restricts |= adds(true) || removes(false);
        // A key without a policy has all of its user's permissions, and one without an expiry keeps them.
        if change.kind == ItemKind::Key && ["policy", "expires"].contains(&&*one.field) {
            grants |= one.new.is_null();
            restricts |= one.old.is_null();
        }
        if let ("expires", Some(old), Some(new)) = (&*one.field, one.old.as_str(), one.new.as_str())
        {
            grants |= new > old;
            restricts |= new < old;
        }
    }
    match (grants, restricts) {
        (false, _) => Phase::Restricts,
        (true, false) => Phase::Grants,
        _ if change.kind == ItemKind::User => Phase::GrantsAndRestrictsUser,
        _ => Phase::GrantsAndRestricts,
    }
}

/// Removes the items that two lists share. A change to such a policy or group is a step of its own.
fn without(value: &Value, other: &Value) -> Value {
    let mut value = value.clone();
    if let (Some(items), Some(others)) = (value.as_array_mut(), other.as_array()) {
        items.retain(|item| !others.contains(item));
    }
    value
}

fn rules(field: &str, value: &Value, tenant: TenantId, versions: [&Rows; 2]) -> Rules {
    let read = |key: Bytes| {
        let distinct = BTreeSet::from_iter(versions.iter().filter_map(|rows| rows.get(&key)));
        let decoded = distinct
            .into_iter()
            .map(|row| serde_json::from_slice::<Value>(row));
        Vec::from_iter(decoded.flatten())
    };
    let names = value
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str);
    let allowance = |what: String| Rules::from([(false, what)]);
    match field {
        "document" | "policy" => {
            let mut all = Rules::new();
            for statement in interim::statements(value.as_str()) {
                for action in &statement.actions {
                    let rule = |resource| format!("{action} {resource} {}", statement.rest);
                    let rules = statement.resources.iter().map(rule);
                    all.extend(rules.map(|rule| (statement.is_denial(), rule)));
                }
            }
            all
        }
        "policies" => names
            .flat_map(|name| {
                let found = [tenant, ALL_TENANTS]
                    .map(|of| read(rows::policy_key(of, name)))
                    .concat();
                // A built-in policy has no row, and only allows.
                if found.is_empty() {
                    return allowance(name.to_owned());
                }
                let of = |policy: &Value| rules("document", &policy["text"], tenant, versions);
                found.iter().flat_map(of).collect()
            })
            .collect(),
        "groups" => names
            .flat_map(|name| read(rows::group_key(tenant, name)))
            .flat_map(|group| rules("policies", &group["policies"], tenant, versions))
            .collect(),
        "public-access-block" => {
            let flags = value.as_object().into_iter().flatten();
            let set = flags.filter(|(_, is_set)| **is_set == true);
            set.map(|(name, _)| (true, name.clone())).collect()
        }
        "enabled" | "self-service-keys" if *value == true => allowance(String::new()),
        "claims" => allowance(value.to_string()),
        _ => Rules::new(),
    }
}
