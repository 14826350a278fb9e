//! The routes of the admin API's lists that have pages.
//!
//! Elsewhere: how pages are sent (`paging`), the lists without pages (`list_memory`).

use std::sync::Arc;

use axum::response::{IntoResponse, Response};
use minikv_cluster::kv::ListWindow;
use minikv_service::ops::continued_tenant;
use minikv_service::ops::replication::link_page;

use super::identity::{self, AdminContext, OfTenant, OfUser};
use super::paging::{JsonPage, PagedList, RequestedPage};
use super::wire::Query;
use super::{buckets, quotas};

fn list<Q, P, E, F>(
    field: &'static str,
    by: AdminContext,
    query: Q,
    read: impl Fn(Arc<AdminContext>, Arc<Q>, ListWindow) -> F + Send + 'static,
) -> PagedList
where
    Q: Send + Sync + 'static,
    P: Into<JsonPage>,
    E: IntoResponse,
    F: Future<Output = Result<P, E>> + Send + 'static,
{
    let (by, query) = (Arc::new(by), Arc::new(query));
    PagedList::new(
        by.state.clone(),
        by.caller.principal.clone(),
        field,
        Box::new(move |window| {
            let page = read(by.clone(), query.clone(), window);
            Box::pin(async move { page.await.map(P::into).map_err(E::into_response) })
        }),
    )
}

pub(super) async fn tenants(by: AdminContext, asked: RequestedPage) -> Response {
    let list = list("tenants", by, (), |by, _, window| async move {
        by.directory()
            .tenant_page(by.list_query(None, window))
            .await
    });
    list.send(asked).await
}

pub(super) async fn users(
    by: AdminContext,
    Query(of): Query<OfTenant>,
    asked: RequestedPage,
) -> Response {
    let list = list("users", by, of, |by, of, window| async move {
        let query = by.list_query(of.tenant.as_deref(), window);
        by.directory().user_page(query).await
    });
    list.send(asked).await
}

pub(super) async fn groups(
    by: AdminContext,
    Query(of): Query<OfTenant>,
    asked: RequestedPage,
) -> Response {
    let list = list("groups", by, of, |by, of, window| async move {
        let query = by.list_query(of.tenant.as_deref(), window);
        by.directory().group_page(query).await
    });
    list.send(asked).await
}

pub(super) async fn policies(
    by: AdminContext,
    Query(of): Query<OfTenant>,
    asked: RequestedPage,
) -> Response {
    let list = list("policies", by, of, |by, of, window| async move {
        let query = by.list_query(of.tenant.as_deref(), window);
        by.directory().policy_page(query).await
    });
    list.send(asked).await
}

pub(super) async fn access_keys(
    by: AdminContext,
    Query(of): Query<OfUser>,
    asked: RequestedPage,
) -> Response {
    let list = list("access_keys", by, of, |by, of, window| async move {
        identity::key_page(&by, &of, window).await
    });
    list.send(asked).await
}

pub(super) async fn sessions(
    by: AdminContext,
    Query(of): Query<OfUser>,
    asked: RequestedPage,
) -> Response {
    let list = list("sessions", by, of, |by, of, window| async move {
        let (tenant, user) = by.selected(&of).await?;
        let query = by.list_query(tenant.as_deref(), window);
        by.directory().session_page(query, user.as_deref()).await
    });
    list.send(asked).await
}

pub(super) async fn buckets(by: AdminContext, asked: RequestedPage) -> Response {
    let list = list("buckets", by, (), |by, _, window| async move {
        buckets::page(&by.state, window).await
    });
    list.send(asked).await
}

pub(super) async fn replication(by: AdminContext, asked: RequestedPage) -> Response {
    let list = list("replication", by, (), |by, _, window| async move {
        link_page(by.operations(), &window).await
    });
    list.send(asked).await
}

pub(super) async fn usage(by: AdminContext, asked: RequestedPage) -> Response {
    let is_joined = asked.0.is_none();
    let list = list("tenants", by, (), move |by, _, window| async move {
        let is_nested = is_joined && continued_tenant(&window).is_some();
        quotas::usage_page(&by, window)
            .await
            .map(|page| match page.items.first() {
                Some(tenant) if is_nested => JsonPage::new(&tenant.buckets, page.next).nested(),
                _ => page.into(),
            })
    });
    list.send(asked).await
}
