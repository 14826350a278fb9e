//! Reads the declared state in pages. A position is the number of a section, and a row in it.
//!
//! Always true: a page ends only within a section that is too long for it, so a small store is read
//! from one view.
//!
//! Elsewhere: describing an item (`export`).

use std::sync::Arc;

use bytes::{Buf, Bytes};
use futures::future::BoxFuture;
use minikv_cluster::kv::snapshots::SnapshotSchedule;
use minikv_cluster::kv::{
    EXTERNAL_USER_ROWS, EngineError, IdentityRange, IdentityView, Kv, ListWindow,
};
use minikv_model::auth::caller::Caller;

use super::export::{
    describe_bucket, describe_group, describe_key, describe_policy, describe_tenant, describe_user,
};
use super::plan::Checked;
use super::snapshot::is_reserved;
use crate::{
    DeclaredBucket, DeclaredGroup, DeclaredKey, DeclaredPolicy, DeclaredState, DeclaredUser,
    TenantName,
};
use minikv_service::ops::OpContext;
use minikv_service::store::{AccountId, Bucket, Limit, TenantId};
use minikv_service::tenancy::identity::change::ChangeError;
use minikv_service::tenancy::identity::key_counts::KeyCounts;
use minikv_service::tenancy::identity::minio_attachments::follow;
use minikv_service::tenancy::identity::rows::{self, ALL_TENANTS};
use minikv_service::tenancy::tenant::SHARED;

pub struct StateExport {
    kv: Kv,
    /// Empty unless there are external users.
    key_counts: Arc<KeyCounts>,
}

impl StateExport {
    pub fn begin<'a>(
        ctx: &'a OpContext,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<StateExport, ChangeError>> {
        Box::pin(async move {
            let kv = super::open(ctx, caller).await?.clone();
            let look = |view: &IdentityView<'_>| {
                let one = ListWindow {
                    rows: 1,
                    ..ListWindow::FIRST
                };
                Ok((view.kind_page(EXTERNAL_USER_ROWS, &one)?, view.revision()?))
            };
            let (external, revision) = kv.identities(look).await?;
            let key_counts = if external.items.is_empty() {
                Arc::default()
            } else {
                ctx.identities().key_counts(revision).await?
            };
            Ok(StateExport { kv, key_counts })
        })
    }

    /// Reads up to one window of each section. Also returns where the next page starts.
    pub fn page(
        &self,
        mut window: ListWindow,
    ) -> BoxFuture<'_, Checked<(DeclaredState, Option<Bytes>)>> {
        Box::pin(async move {
            let first = window.from.try_get_u8().unwrap_or(0);
            let look = |view: &IdentityView<'_>| {
                let mut page = ExportPage {
                    key_counts: self.key_counts.clone(),
                    ..ExportPage::default()
                };
                let mut window = window.clone();
                for (number, read) in (0u8..).zip(SECTIONS).skip(first.into()) {
                    if let Some(row) = read(&mut page, view, &window)? {
                        return Ok((page, Some(Bytes::from([&[number], &row[..]].concat()))));
                    }
                    window.from.clear();
                }
                Ok((page, None))
            };
            let (mut page, next) = self.kv.identities(look).await?;
            for (tenant, bucket, limit, schedule) in page.buckets {
                page.state.buckets.push(DeclaredBucket {
                    tenant,
                    ..describe_bucket(&bucket, limit, schedule)?
                });
            }
            Ok((page.state, next))
        })
    }
}

#[derive(Default)]
struct ExportPage {
    key_counts: Arc<KeyCounts>,
    state: DeclaredState,
    buckets: Vec<(TenantName, Bucket, Limit, Option<SnapshotSchedule>)>,
}

type NextRow = Result<Option<Bytes>, EngineError>;
type ReadSection = fn(&mut ExportPage, &IdentityView<'_>, &ListWindow) -> NextRow;

/// In the order of the fields of `DeclaredState`.
const SECTIONS: [ReadSection; 6] = [tenants, policies, groups, users, keys, buckets];

/// `None` if the tenant's items are not exported.
fn tenant_name(view: &IdentityView<'_>, id: TenantId) -> Result<Option<TenantName>, EngineError> {
    let tenant = view.tenant(id)?.filter(|tenant| !is_reserved(&tenant.name));
    Ok(tenant.map(|tenant| TenantName(tenant.name)))
}

fn tenants(page: &mut ExportPage, view: &IdentityView<'_>, window: &ListWindow) -> NextRow {
    let found = view.tenant_name_page(window)?;
    for (name, id) in found.items {
        if let Some(tenant) = view.tenant(id)?.filter(|_| !is_reserved(&name)) {
            let (limit, rates) = (view.limit(AccountId::Tenant(id))?, view.rates(id)?);
            page.state
                .tenants
                .push(describe_tenant(&tenant, limit, rates));
        }
    }
    Ok(found.next)
}

fn policies(page: &mut ExportPage, view: &IdentityView<'_>, window: &ListWindow) -> NextRow {
    let found = view.kind_page(b'p', window)?;
    for (id, name, row) in rows::decode_all::<rows::PolicyRow>(found.items, None, "policy")? {
        let tenant = match id {
            ALL_TENANTS => Some(SHARED.to_owned()),
            id => tenant_name(view, id)?.map(|tenant| tenant.0),
        };
        if tenant.is_some() {
            page.state.policies.push(DeclaredPolicy {
                name,
                tenant,
                ..describe_policy(&row)
            });
        }
    }
    Ok(found.next)
}

fn groups(page: &mut ExportPage, view: &IdentityView<'_>, window: &ListWindow) -> NextRow {
    let found = view.kind_page(b'g', window)?;
    for (id, name, mut row) in rows::decode_all::<rows::Group>(found.items, None, "group")? {
        let key = rows::group_key(id, &name);
        follow(view, id, &key, row.created_ms, &mut row.policies)?;
        if let Some(tenant) = tenant_name(view, id)? {
            page.state.groups.push(DeclaredGroup {
                name,
                tenant,
                ..describe_group(&row)
            });
        }
    }
    Ok(found.next)
}

fn users(page: &mut ExportPage, view: &IdentityView<'_>, window: &ListWindow) -> NextRow {
    let ranges = [b'u', EXTERNAL_USER_ROWS].map(|kind| IdentityRange {
        kind,
        tenant: None,
        lookup: None,
    });
    let found = view.identity_page(&ranges, window)?;
    for (id, name, mut row) in rows::decode_all::<rows::User>(found.items, None, "user")? {
        let key = rows::user_key(id, &name);
        follow(view, id, &key, row.created_ms, &mut row.policies)?;
        // A sign-in creates the other external users again.
        if (row.external.is_none() || row.has_settings() || page.key_counts.get(&row.id) > 0)
            && let Some(tenant) = tenant_name(view, id)?
        {
            page.state.users.push(DeclaredUser {
                name,
                tenant,
                ..describe_user(&row)
            });
        }
    }
    Ok(found.next)
}

fn keys(page: &mut ExportPage, view: &IdentityView<'_>, window: &ListWindow) -> NextRow {
    let found = rows::key_page(view, window)?;
    for (access_key, row) in found.items {
        if rows::owner_of(view, &row)?.is_some()
            && let Some(tenant) = tenant_name(view, TenantId(row.tenant))?
        {
            page.state.keys.push(DeclaredKey {
                access_key,
                tenant,
                ..describe_key(&row)
            });
        }
    }
    Ok(found.next)
}

fn buckets(page: &mut ExportPage, view: &IdentityView<'_>, window: &ListWindow) -> NextRow {
    let found = view.bucket_page(None, window)?;
    for bucket in found.items {
        let limit = view.limit(AccountId::Bucket(bucket.id))?;
        if let Some(tenant) = tenant_name(view, bucket.tenant)? {
            let schedule = view.bucket_snapshots(bucket.id)?.schedule;
            page.buckets.push((tenant, bucket, limit, schedule));
        }
    }
    Ok(found.next)
}
