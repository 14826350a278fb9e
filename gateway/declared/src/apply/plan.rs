//! Turns a declared state and a snapshot into steps. No I/O.
//!
//! Each item is also applied to the snapshot, so that later items can refer to it.

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_cluster::kv::snapshots::SnapshotSchedule;
use minikv_cluster::kv::{Tenant, TenantRates};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::diff::{AppliedChange, ItemKind};
use super::export::describe_tenant;
use super::snapshot::{Snapshot, is_reserved};
use crate::{DeclaredQuota, DeclaredRateLimits, DeclaredState, DeclaredTenant};
use minikv_service::ops::OpContext;
use minikv_service::outbound::definition::Definition;
use minikv_service::store::{Bucket, KvError, Limit, TenantId};
use minikv_service::tenancy::identity::change::{ChangeError, check_tenant_name};
use minikv_service::tenancy::identity::rows;
use minikv_service::tenancy::tenant::TenantSettings;

/// The core's limit for an identity row, and for the settings of a bucket.
const MAX_RECORD_BYTES: usize = 256 << 10;

pub(super) struct Step {
    pub change: AppliedChange,
    pub write: Write,
    /// The new quota of the tenant or bucket, if it changes.
    pub quota: Option<Limit>,
    /// Whether a later step completes the change (`interim`).
    pub is_interim: bool,
}

pub(super) enum Write {
    NewTenant(TenantSettings, TenantRates),
    /// Only the quota and the rate limits change.
    Tenant(TenantId, TenantRates),
    /// The bucket, and its new snapshot schedule if that changes.
    Bucket(Bucket, Option<Option<SnapshotSchedule>>),
    /// The row that was read, and its replacement.
    Target(Option<Bytes>, Definition),
    Row {
        tenant: TenantId,
        /// The rows that were read to plan this one.
        inputs: Vec<(Bytes, Option<Bytes>)>,
        key: Bytes,
        row: Bytes,
    },
}

pub(super) type Checked<T = ()> = Result<T, ChangeError>;

pub(super) fn invalid(why: impl ToString) -> ChangeError {
    ChangeError::Invalid(why.to_string())
}

pub(super) fn damaged(why: impl ToString) -> ChangeError {
    KvError::Damaged(why.to_string()).into()
}

pub(super) fn check_size(record: Bytes) -> Checked<Bytes> {
    if record.len() > MAX_RECORD_BYTES {
        return Err(invalid(format!(
            "its settings exceed the limit of {MAX_RECORD_BYTES} bytes"
        )));
    }
    Ok(record)
}

pub(super) struct Planner<'a> {
    pub ctx: &'a OpContext,
    pub snapshot: Snapshot,
    steps: Vec<Step>,
    inputs: Vec<(Bytes, Option<Bytes>)>,
    seen: BTreeSet<(String, Option<String>)>,
}

impl<'a> Planner<'a> {
    pub fn new(ctx: &'a OpContext, snapshot: Snapshot) -> Planner<'a> {
        Planner {
            ctx,
            snapshot,
            steps: Vec::new(),
            inputs: Vec::new(),
            seen: BTreeSet::new(),
        }
    }

    /// Tenants come first, and keys last, so that a new key finds its buckets.
    pub fn plan(mut self, state: &DeclaredState) -> Checked<Vec<Step>> {
        let change = AppliedChange::new;
        for one in &state.tenants {
            self.item(
                change(ItemKind::Tenant, &one.name, None),
                one,
                Self::plan_tenant,
            )?;
        }
        for one in &state.targets {
            self.item(
                change(ItemKind::Target, &one.name, None),
                one,
                Self::plan_target,
            )?;
        }
        for one in &state.buckets {
            self.item(
                change(ItemKind::Bucket, &one.name, Some(&one.tenant.0)),
                one,
                Self::plan_bucket,
            )?;
        }
        // A tenant's policy can precede one of the same name for all tenants, but not follow it.
        let (shared, own): (Vec<_>, Vec<_>) =
            state.policies.iter().partition(|one| one.is_shared());
        for one in own.into_iter().chain(shared) {
            self.item(
                change(ItemKind::Policy, &one.name, one.tenant.as_deref()),
                one,
                Self::plan_policy,
            )?;
        }
        for one in &state.groups {
            self.item(
                change(ItemKind::Group, &one.name, Some(&one.tenant.0)),
                one,
                Self::plan_group,
            )?;
        }
        for one in &state.users {
            self.item(
                change(ItemKind::User, &one.name, Some(&one.tenant.0)),
                one,
                Self::plan_user,
            )?;
        }
        for one in &state.keys {
            self.item(
                change(ItemKind::Key, &one.access_key, Some(&one.tenant.0)),
                one,
                Self::plan_key,
            )?;
        }
        Ok(self.steps)
    }

    fn item<T>(
        &mut self,
        change: AppliedChange,
        wanted: &T,
        plan: fn(&mut Self, AppliedChange, &T) -> Checked,
    ) -> Checked {
        let item = change.item();
        self.inputs.clear();
        plan(self, change, wanted).map_err(|error| match error {
            ChangeError::Kv(_) => error,
            error => invalid(format!("{item}: {error}")),
        })
    }

    /// Returns whether the step changes anything.
    pub fn add(&mut self, step: Step) -> Checked<bool> {
        if !self
            .seen
            .insert((step.change.item(), step.change.tenant.clone()))
        {
            return Err(invalid("it is declared twice"));
        }
        let is_needed = step.change.created || !step.change.fields.is_empty();
        self.steps.extend(is_needed.then_some(step));
        Ok(is_needed)
    }

    /// Reads a row, which becomes a precondition of the current item's step.
    pub fn get<T: DeserializeOwned>(&mut self, key: Bytes) -> Checked<Option<T>> {
        let row = self.snapshot.rows.get(&key).cloned();
        self.inputs.push((key, row.clone()));
        row.map(|row| rows::decode("a declared item", &row))
            .transpose()
            .map_err(damaged)
    }

    pub fn put(
        &mut self,
        change: AppliedChange,
        tenant: TenantId,
        key: Bytes,
        row: &impl Serialize,
    ) -> Checked {
        let row = check_size(rows::encode(row))?;
        let write = Write::Row {
            tenant,
            inputs: std::mem::take(&mut self.inputs),
            key: key.clone(),
            row: row.clone(),
        };
        if self.add(Step {
            change,
            write,
            quota: None,
            is_interim: false,
        })? {
            self.snapshot.rows.insert(key, row);
        }
        Ok(())
    }

    pub fn tenant(&self, name: &str) -> Checked<(TenantId, TenantSettings)> {
        let (tenant, _) = self.snapshot.tenants.get(name).ok_or_else(|| {
            invalid(format!(
                "there is no tenant {name}; declare it under [[tenants]]"
            ))
        })?;
        Ok((tenant.id, TenantSettings::decode(&tenant.settings)))
    }

    fn plan_tenant(&mut self, mut change: AppliedChange, wanted: &DeclaredTenant) -> Checked {
        let name = &wanted.name;
        let stored = self.snapshot.tenants.get(name).cloned();
        change.created = stored.is_none();
        if is_reserved(name) {
            return Err(invalid("this name is reserved"));
        }
        if change.created {
            check_tenant_name(name)?;
        }
        let (old, old_limit) = stored.unwrap_or_else(|| {
            // No step with this placeholder is run, because the state is planned again.
            let id = TenantId(u64::MAX - self.steps.len() as u64);
            (
                Tenant {
                    id,
                    name: name.clone(),
                    created_ms: 0,
                    settings: Bytes::new(),
                },
                Limit::NONE,
            )
        });
        let had_own_names = TenantSettings::decode(&old.settings).own_names;
        let settings = TenantSettings {
            own_names: wanted.own_names.unwrap_or(had_own_names),
        };
        if !change.created && settings.own_names != had_own_names {
            return Err(invalid("own-names cannot change"));
        }
        let new = Tenant {
            settings: settings.encode(),
            ..old.clone()
        };
        let limit = wanted.quota.map_or(old_limit, DeclaredQuota::limit);
        let old_rates = self
            .snapshot
            .rates
            .get(&old.id)
            .copied()
            .unwrap_or_default();
        let rates = wanted
            .rate_limits
            .map_or(Ok(old_rates), DeclaredRateLimits::rates);
        let rates = rates.map_err(invalid)?;
        change.compare(
            &describe_tenant(&old, old_limit, old_rates),
            &describe_tenant(&new, limit, rates),
        );
        let write = if change.created {
            Write::NewTenant(settings, rates)
        } else {
            Write::Tenant(old.id, rates)
        };
        self.add(Step {
            change,
            write,
            quota: (limit != old_limit).then_some(limit),
            is_interim: false,
        })?;
        self.snapshot.tenants.insert(name.clone(), (new, limit));
        Ok(())
    }
}
