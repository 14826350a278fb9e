//! Describes stored items in the form in which they are declared. Never includes a secret.
//!
//! The `describe_*` functions for rows leave out the name and tenant, which are in the row's key.

use std::collections::{BTreeMap, BTreeSet};

use minikv_cluster::kv::{
    EngineError, IdentityRange, IdentityView, ListWindow, Tenant, TenantRates,
};
use minikv_model::auth::caller::Caller;
use minikv_model::object::dates;
use minikv_model::object::encryption::DefaultMethod;

use super::plan::{Checked, damaged};
use super::snapshot::Snapshot;
use crate::declared::{
    DeclaredBucket, DeclaredCorsRule, DeclaredGroup, DeclaredKey, DeclaredLifecycleRule,
    DeclaredPolicy, DeclaredQuota, DeclaredRateLimits, DeclaredRetention, DeclaredState,
    DeclaredTenant, DeclaredUser, DeclaredVersioning, TenantName,
};
use crate::ops::OpContext;
use crate::ops::bucket_settings::settings_of;
use crate::store::{Bucket, Limit, TenantId, Versioning};
use crate::tenancy::identity::change::ChangeError;
use crate::tenancy::identity::rows::{self, ALL_TENANTS};
use crate::tenancy::paging::{self, TableReader};
use crate::tenancy::tenant::{TenantSettings, own_name};

/// About the size of a tenant or bucket without its settings.
const ITEM_BYTES: usize = 256;

/// The size of the rows that `export_state` would hold. Fails as soon as it is too large.
pub async fn export_bytes(ctx: &OpContext, caller: &Caller) -> Result<usize, ChangeError> {
    enum Table {
        Tenants,
        Buckets,
        Identities(u8),
    }
    let (kv, mut bytes) = (super::open(ctx, caller).await?, 0);
    for table in [Table::Tenants, Table::Buckets]
        .into_iter()
        .chain(rows::DECLARED_KINDS.map(Table::Identities))
    {
        let sizes = |view: &IdentityView<'_>, window: &ListWindow| {
            Ok(match table {
                Table::Tenants => view.tenant_page(window)?.map(|_| ITEM_BYTES),
                Table::Buckets => view
                    .bucket_page(None, window)?
                    .map(|bucket| ITEM_BYTES + bucket.settings.len()),
                Table::Identities(kind) => {
                    let all = IdentityRange {
                        kind,
                        tenant: None,
                        lookup: None,
                    };
                    view.identity_page(&[all], window)?
                        .map(|(key, row)| key.len() + row.len())
                }
            })
        };
        let mut reader = TableReader::new(kv, ListWindow::FIRST);
        while let Some(found) = reader.read(&sizes).await? {
            bytes += found.iter().sum::<usize>();
            if bytes > paging::max_whole_bytes() {
                return Err(ChangeError::Invalid(paging::too_large(
                    "use minikv backup to save the store",
                )));
            }
        }
    }
    Ok(bytes)
}

pub async fn export_state(ctx: &OpContext, caller: &Caller) -> Result<DeclaredState, ChangeError> {
    let kv = super::open(ctx, caller).await?;
    let Snapshot {
        tenants,
        rates,
        buckets,
        ..
    } = Snapshot::read(kv, true).await?;
    let names: BTreeMap<_, _> = tenants
        .values()
        .map(|(tenant, _)| (tenant.id, TenantName(tenant.name.clone())))
        .collect();
    let mut state = kv.identities(|view| identities(view, &names)).await?;
    state.tenants = tenants
        .values()
        .map(|(tenant, limit)| {
            describe_tenant(
                tenant,
                *limit,
                rates.get(&tenant.id).copied().unwrap_or_default(),
            )
        })
        .collect();
    for (bucket, limit) in buckets.values() {
        if let Some(tenant) = names.get(&bucket.tenant).cloned() {
            state.buckets.push(DeclaredBucket {
                tenant,
                ..describe_bucket(bucket, *limit)?
            });
        }
    }
    Ok(state)
}

fn identities(
    view: &IdentityView<'_>,
    names: &BTreeMap<TenantId, TenantName>,
) -> Result<DeclaredState, EngineError> {
    let (mut state, mut key_owners) = (DeclaredState::default(), BTreeSet::new());
    let named = |id: TenantId| names.get(&id).cloned();
    for (id, name, row) in rows::policies(view, None)? {
        let tenant = named(id).map(|tenant| tenant.0);
        if tenant.is_some() || id == ALL_TENANTS {
            state.policies.push(DeclaredPolicy {
                name,
                tenant,
                ..describe_policy(&row)
            });
        }
    }
    for (id, name, row) in rows::groups(view, None)? {
        state.groups.extend(named(id).map(|tenant| DeclaredGroup {
            name,
            tenant,
            ..describe_group(&row)
        }));
    }
    let users = rows::users(view, None)?;
    let ids: BTreeSet<_> = users.iter().map(|(_, _, row)| &row.id).collect();
    for (access_key, row) in rows::keys(view)? {
        if row.user == rows::ROOT_USER || ids.contains(&row.user_id) {
            state
                .keys
                .extend(named(TenantId(row.tenant)).map(|tenant| DeclaredKey {
                    access_key,
                    tenant,
                    ..describe_key(&row)
                }));
            key_owners.insert(row.user_id);
        }
    }
    for (id, name, row) in users {
        // A sign-in creates the other external users again.
        if row.external.is_none() || row.has_settings() || key_owners.contains(&row.id) {
            state.users.extend(named(id).map(|tenant| DeclaredUser {
                name,
                tenant,
                ..describe_user(&row)
            }));
        }
    }
    Ok(state)
}

fn sorted(names: &[String]) -> Vec<String> {
    let mut names = names.to_vec();
    names.sort_unstable();
    names
}

pub(super) fn describe_tenant(tenant: &Tenant, limit: Limit, rates: TenantRates) -> DeclaredTenant {
    DeclaredTenant {
        name: tenant.name.clone(),
        own_names: TenantSettings::decode(&tenant.settings)
            .own_names
            .then_some(true),
        quota: DeclaredQuota::of(limit),
        rate_limits: DeclaredRateLimits::from_rates(rates),
    }
}

pub(super) fn describe_policy(row: &rows::PolicyRow) -> DeclaredPolicy {
    DeclaredPolicy {
        dialect: Some(row.dialect),
        document: row.text.clone(),
        ..DeclaredPolicy::default()
    }
}

pub(super) fn describe_group(row: &rows::Group) -> DeclaredGroup {
    DeclaredGroup {
        enabled: Some(row.enabled),
        policies: Some(sorted(&row.policies)),
        ..DeclaredGroup::default()
    }
}

pub(super) fn describe_user(row: &rows::User) -> DeclaredUser {
    DeclaredUser {
        enabled: Some(row.enabled),
        policies: Some(sorted(&row.policies)),
        groups: Some(sorted(&row.groups)),
        self_service_keys: Some(row.self_service_keys),
        ..DeclaredUser::default()
    }
}

pub(super) fn describe_key(row: &rows::Key) -> DeclaredKey {
    let label = |text: &String| (!text.is_empty()).then(|| text.clone());
    DeclaredKey {
        user: row.user.clone(),
        enabled: Some(row.enabled),
        expires: row.expires_ms.map(dates::rfc3339),
        name: label(&row.name),
        description: label(&row.description),
        policy: row.policy.clone(),
        policy_dialect: row.policy.is_some().then_some(row.policy_dialect),
        claims: row.claims.clone(),
        ..DeclaredKey::default()
    }
}

pub(super) fn describe_bucket(bucket: &Bucket, limit: Limit) -> Checked<DeclaredBucket> {
    let settings = settings_of(bucket).map_err(damaged)?;
    let tags = settings
        .tags
        .iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    Ok(DeclaredBucket {
        name: own_name(&bucket.name).to_owned(),
        versioning: match bucket.versioning {
            Versioning::Off => None,
            Versioning::Enabled => Some(DeclaredVersioning::Enabled),
            Versioning::Suspended => Some(DeclaredVersioning::Suspended),
        },
        object_lock: bucket.lock.map(|_| true),
        retention: bucket
            .lock
            .and_then(|lock| lock.default)
            .map(DeclaredRetention::of),
        compression: settings.compression.map(|codec| codec.to_string()),
        encryption: settings.encryption.map(|default| match default.method {
            DefaultMethod::S3 => "sse-s3".to_owned(),
            DefaultMethod::Kms(None) => "sse-kms".to_owned(),
            DefaultMethod::Kms(Some(key)) => format!("sse-kms:{key}"),
        }),
        policy: settings.policy,
        website: settings.website,
        quota: DeclaredQuota::of(limit),
        tags: (!settings.tags.is_empty()).then(|| tags.collect()),
        cors: (!settings.cors.is_empty()).then(|| {
            settings
                .cors
                .into_iter()
                .map(DeclaredCorsRule::of)
                .collect()
        }),
        lifecycle: settings.lifecycle.map(|stored| {
            stored
                .rules
                .into_iter()
                .map(DeclaredLifecycleRule::of)
                .collect()
        }),
        ..DeclaredBucket::default()
    })
}
