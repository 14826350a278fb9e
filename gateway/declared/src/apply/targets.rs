//! Plans and stores declared notification targets.
//!
//! Always true: a stored secret that the document omits is kept only while the URL and the other
//! options are unchanged, so it is never sent to another server.

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_cluster::kv::{Kv, KvError, SharedTable};
use minikv_config::targets::{TargetSettings, full_name};
use serde_json::Value;

use super::diff::{AppliedChange, FieldChange};
use super::plan::{Checked, Planner, Step, Write, invalid};
use crate::DeclaredTarget;
use minikv_service::outbound::definition::Definition;
use minikv_service::outbound::tenants::AllowedTenants;
use minikv_service::tenancy::tenant::SHARED;

fn describe_target(name: &str, definition: &Definition) -> DeclaredTarget {
    let mut tenants = definition.tenants.names();
    if definition.tenants.is_unrestricted() {
        tenants.push(SHARED.to_owned());
    }
    DeclaredTarget {
        name: name.to_owned(),
        url: definition.url.clone(),
        tenants: Some(tenants),
        options: Some(definition.options.clone()),
        ..DeclaredTarget::default()
    }
}

impl Planner<'_> {
    pub(crate) fn plan_target(
        &mut self,
        mut change: AppliedChange,
        wanted: &DeclaredTarget,
    ) -> Checked {
        if !wanted.options_env.is_empty() || !wanted.options_file.is_empty() {
            return Err(invalid(
                "options-env and options-file are valid only in a file",
            ));
        }
        let name = full_name(&wanted.name, &wanted.url).map_err(invalid)?;
        let stored = self.snapshot.targets.get(&name).cloned();
        let old = stored
            .as_deref()
            .and_then(Definition::decode)
            .unwrap_or_else(Definition::blank);
        let ring = self.ctx.ring();
        let mut options = wanted.options.as_ref().unwrap_or(&old.options).clone();
        let mut kept = old.secret_names();
        kept.retain(|option| !options.contains_key(option));
        for option in &kept {
            let unreadable = || {
                invalid(format!(
                    "its stored {option} cannot be decrypted; declare it again"
                ))
            };
            options.insert(
                option.clone(),
                old.secret(&name, option, &ring).ok_or_else(unreadable)?,
            );
        }
        let settings = TargetSettings::parse(&name, &wanted.url, &options).map_err(invalid)?;
        let mut new = Definition::new(&settings, &ring, 0)?;
        if !kept.is_empty() && (&new.url, &new.options) != (&old.url, &old.options) {
            return Err(invalid(format!(
                "its URL or options change, so declare these secrets again, or remove them with \"\": {}",
                kept.join(", ")
            )));
        }
        let names = wanted.tenants.as_deref().unwrap_or_default();
        new.tenants =
            AllowedTenants::choose(names, Some(&old.tenants), |name| Ok(self.tenant(name)?.0))?;
        change.created = stored.is_none();
        change.compare(&describe_target(&name, &old), &describe_target(&name, &new));
        let mut replaced = BTreeSet::from_iter([old.secret_names(), new.secret_names()].concat());
        replaced.retain(|option| {
            !change.created && old.secret(&name, option, &ring).as_deref() != settings.get(option)
        });
        // A tenant was deleted and created again.
        if new.tenants != old.tenants && new.tenants.names() == old.tenants.names() {
            replaced.insert("tenants".to_owned());
        }
        change
            .fields
            .extend(replaced.into_iter().map(|field| FieldChange {
                field,
                old: Value::Null,
                new: Value::Null,
            }));
        change.name = name;
        self.add(Step {
            change,
            write: Write::Target(stored, new),
            quota: None,
            is_interim: false,
        })
        .map(drop)
    }
}

/// Returns false if the row is no longer `planned_on`.
pub(super) async fn store(
    kv: &Kv,
    name: &str,
    planned_on: Option<&Bytes>,
    new: &Definition,
) -> Result<bool, KvError> {
    let row = kv.shared_row(SharedTable::Targets, name.as_bytes()).await?;
    if row.as_ref().map(|row| &row.value) != planned_on {
        return Ok(false);
    }
    let mut new = new.clone();
    new.created_ms = kv.now_ms();
    let (key, revision) = (name.to_owned().into(), row.map_or(0, |row| row.revision));
    kv.put_shared_row(SharedTable::Targets, key, revision, Some(new.encode()))
        .await
}
