//! Describes stored items in the form in which they are declared. Never includes a secret.
//!
//! The `describe_*` functions for rows leave out the name and tenant, which are in the row's key.

use minikv_cluster::kv::snapshots::SnapshotSchedule;
use minikv_cluster::kv::{Tenant, TenantRates};
use minikv_model::object::dates;
use minikv_model::object::encryption::DefaultMethod;

use super::plan::{Checked, damaged};
use crate::{
    DeclaredBucket, DeclaredCorsRule, DeclaredGroup, DeclaredKey, DeclaredLifecycleRule,
    DeclaredPolicy, DeclaredPublicAccessBlock, DeclaredQuota, DeclaredRateLimits,
    DeclaredRetention, DeclaredTenant, DeclaredUser, DeclaredVersioning,
};
use minikv_service::ops::bucket_settings::settings_of;
use minikv_service::store::{Bucket, Limit, Versioning};
use minikv_service::tenancy::identity::rows;
use minikv_service::tenancy::tenant::{TenantSettings, own_name};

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

pub(super) fn describe_bucket(
    bucket: &Bucket,
    limit: Limit,
    schedule: Option<SnapshotSchedule>,
) -> Checked<DeclaredBucket> {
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
        public_access_block: settings
            .public_access_block
            .and_then(DeclaredPublicAccessBlock::from_stored),
        website: settings.website,
        snapshots: schedule.map(Into::into),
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
