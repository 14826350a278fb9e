//! Makes the store match a declared state.
//!
//! ```text
//!   snapshot ── plan: validate every item, list the steps ── run each step if its inputs are unchanged
//!       ▲                                                                │
//!       └──────────── after a conflict, or to learn new tenants' IDs ────┘
//! ```
//! Always true:
//! * nothing changes unless the whole document is valid;
//! * steps that only restrict access run before those that grant it (`order`);
//! * no tenant, policy, group, user, key, bucket or target is deleted;
//! * a user, key or bucket is created in one entry with its settings, so a crash cannot leave it
//!   without its restrictions. Only a quota, rate limits, a default retention and a snapshot
//!   schedule follow separately.

mod buckets;
mod diff;
mod export;
mod export_pages;
mod identities;
mod interim;
mod named;
mod order;
mod plan;
mod snapshot;
mod targets;

pub use diff::{AppliedChange, FieldChange, ItemKind};
pub use export_pages::StateExport;
use futures::future::join_all;
use minikv_cluster::kv::snapshots::SnapshotError;
use minikv_cluster::kv::{IdentityChange, IdentityView, Kv};
use minikv_model::auth::caller::Caller;
use minikv_model::auth::external_name;
use minikv_model::auth::permit::Action;
use plan::{Planner, Step, Write};
use schemars::JsonSchema;
use serde::Deserialize;
use snapshot::Snapshot;

use crate::DeclaredState;
use minikv_service::ops::bucket_settings::settings_of;
use minikv_service::ops::{OpContext, OpError, lifecycle, quotas};
use minikv_service::store::{AccountId, Bucket, CreateBucket, CreateBucketError, KvError};
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::identity::change::ChangeError;
use minikv_service::tenancy::identity::rows::ALL_TENANTS;

/// How often a new plan may be no shorter than the shortest earlier one.
const MAX_STALLED_PLANS: u32 = 8;

/// What to do with an item that exists, but differs from its declaration.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ExistingItems {
    #[default]
    Update,
    Reject,
}

#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ApplyOptions {
    /// Lists the changes without making them.
    pub dry_run: bool,
    pub existing: ExistingItems,
}

async fn open<'a>(ctx: &'a OpContext, caller: &'a Caller) -> Result<&'a Kv, ChangeError> {
    match quotas::open(ctx, caller, Action::ManageTenants).await {
        Ok(store) => Ok(store.kv()),
        Err(OpError::Denied) => Err(ChangeError::Denied(
            "only the root key may do this".to_owned(),
        )),
        Err(error) => Err(KvError::Unavailable(error.to_string()).into()),
    }
}

/// Returns the changes, and records each of them in `audit`.
pub async fn apply_state(
    ctx: &OpContext,
    caller: &Caller,
    state: &DeclaredState,
    options: ApplyOptions,
    audit: Option<&Audit>,
) -> Result<Vec<AppliedChange>, ChangeError> {
    let kv = open(ctx, caller).await?;
    let (mut applied, mut shortest, mut stalled) = (Vec::new(), usize::MAX, 0);
    let mut is_whole = false;
    'planning: while stalled < MAX_STALLED_PLANS {
        let mut stored = Snapshot::read_declared(kv, state, is_whole).await?;
        stored.read_bucket_snapshots(kv, state).await?;
        let rows = stored.rows.clone();
        let steps = Planner::new(ctx, stored).plan(state)?;
        if !is_whole && order::needs_all_rows(&steps) {
            is_whole = true;
            continue;
        }
        let batches = order::restrictions_first(steps, rows)?;
        let steps = Vec::from_iter(batches.iter().flatten());
        if options.existing == ExistingItems::Reject
            && let Some(step) = steps.iter().find(|step| !step.change.created)
        {
            let fields: Vec<_> = step
                .change
                .fields
                .iter()
                .map(|one| one.field.as_str())
                .collect();
            return Err(ChangeError::Exists(format!(
                "{} already exists, with different values for: {}",
                step.change.item(),
                fields.join(", ")
            )));
        }
        if options.dry_run {
            let steps = batches
                .into_iter()
                .flatten()
                .filter(|step| !step.is_interim);
            return Ok(steps.map(|step| step.change).collect());
        }
        for step in &steps {
            if let Write::Bucket(bucket, _) = &step.write
                && let Ok(settings) = settings_of(bucket)
                && !lifecycle::may_store(kv, settings.lifecycle.as_ref()).await?
            {
                return Err(ChangeError::Invalid(format!(
                    "{}: {}",
                    step.change.item(),
                    lifecycle::NEEDS_UPGRADE
                )));
            }
        }
        stalled += u32::from(steps.len() >= shortest);
        shortest = shortest.min(steps.len());
        let has_new_tenants = steps
            .iter()
            .any(|step| matches!(step.write, Write::NewTenant(..)));
        for batch in batches {
            if has_new_tenants
                && batch
                    .iter()
                    .any(|step| step.change.kind != ItemKind::Tenant)
            {
                continue 'planning;
            }
            // Every step runs to its end, even if another fails.
            let running = batch
                .iter()
                .map(|step| run_audited(kv, step, caller, audit));
            let results = join_all(running).await;
            let mut is_current = true;
            for (step, result) in batch.into_iter().zip(results) {
                let is_applied = result?;
                is_current &= is_applied;
                applied.extend((is_applied && !step.is_interim).then_some(step.change));
            }
            if !is_current {
                continue 'planning;
            }
        }
        if applied.iter().any(|change| {
            change.kind == ItemKind::User
                && change.created
                && external_name::provider_of(&change.name).is_some()
        }) {
            ctx.federation().sync_soon();
        }
        return Ok(applied);
    }
    Err(
        KvError::SlowDown("another client keeps changing the declared items; try again".to_owned())
            .into(),
    )
}

async fn run_audited(
    kv: &Kv,
    step: &Step,
    caller: &Caller,
    audit: Option<&Audit>,
) -> Result<bool, KvError> {
    let result = run(kv, step).await;
    // A step that failed may have taken effect.
    if let Some(audit) = audit.filter(|_| !matches!(result, Ok(false))) {
        step.change.record(audit, caller, result.is_err());
    }
    result
}

/// Returns false if what the step was planned on has changed.
async fn run(kv: &Kv, step: &Step) -> Result<bool, KvError> {
    let account = match &step.write {
        Write::Row {
            tenant,
            inputs,
            key,
            row,
        } => {
            let plan = |view: &IdentityView<'_>| {
                let mut is_current = *tenant == ALL_TENANTS || view.tenant(*tenant)?.is_some();
                for (key, row) in inputs {
                    is_current &= view.get(key)? == *row;
                }
                let change = if is_current {
                    IdentityChange::Put(key.clone(), row.clone())
                } else {
                    IdentityChange::Nothing
                };
                Ok(Ok((change, is_current)))
            };
            return kv.change_identity(&plan).await;
        }
        Write::Target(old, new) => {
            return targets::store(kv, &step.change.name, old.as_ref(), new).await;
        }
        Write::Tenant(id, rates) => {
            kv.set_tenant_rates(*id, *rates).await?;
            Some(AccountId::Tenant(*id))
        }
        Write::NewTenant(settings, rates) => {
            let created = kv.create_tenant(&step.change.name, settings.encode());
            let Some(id) = created.await? else {
                return Ok(false);
            };
            kv.set_tenant_rates(id, *rates).await?;
            Some(AccountId::Tenant(id))
        }
        Write::Bucket(new, _) if step.change.created => create_bucket(kv, new).await?,
        Write::Bucket(new, _) => update_bucket(kv, new).await?,
    };
    if let (Some(account), Some(limit)) = (account, step.quota) {
        kv.set_limit(account, limit).await?;
    }
    if let (Some(AccountId::Bucket(id)), Write::Bucket(_, Some(schedule))) = (account, &step.write)
    {
        match kv.set_snapshot_schedule(id, *schedule).await {
            Ok(()) => {}
            Err(SnapshotError::Kv(error)) => return Err(error),
            // The plan ruled out the other errors, so the bucket has changed.
            Err(_) => return Ok(false),
        }
    }
    Ok(account.is_some())
}

async fn create_bucket(kv: &Kv, new: &Bucket) -> Result<Option<AccountId>, KvError> {
    let create = CreateBucket {
        name: new.name.clone(),
        tenant: new.tenant,
        owner: new.owner.clone(),
        versioning: new.versioning,
        lock: new.lock.is_some(),
        settings: new.settings.clone(),
    };
    match kv.create_bucket(create).await {
        Ok(created) if created.lock == new.lock => Ok(Some(AccountId::Bucket(created.id))),
        Ok(created) => {
            update_bucket(
                kv,
                &Bucket {
                    lock: new.lock,
                    ..created
                },
            )
            .await
        }
        Err(CreateBucketError::Exists(_)) => Ok(None),
        Err(CreateBucketError::Kv(error)) => Err(error),
    }
}

/// `new` has the ID and epoch of the bucket that it was derived from.
async fn update_bucket(kv: &Kv, new: &Bucket) -> Result<Option<AccountId>, KvError> {
    let replace = |bucket: &mut Bucket| {
        if (bucket.id, bucket.epoch) == (new.id, new.epoch) {
            bucket.clone_from(new);
        }
    };
    let stored = Bucket {
        epoch: new.epoch,
        ..kv.change_bucket(&new.name, replace).await?
    };
    Ok((stored == *new).then_some(AccountId::Bucket(new.id)))
}
