//! The list handlers of release 0.4, which build a whole list at once. No route uses them.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use minikv_cluster::kv::ListWindow;
use minikv_service::declared::DeclaredState;
use minikv_service::ops::apply::export_state;
use minikv_service::ops::replication::links;

use super::buckets::{self, AllBuckets};
use super::groups::UserGroups;
use super::identity::{
    self, AccessKeys, AdminContext, Answer, OfTenant, OfUser, Policies, Tenants, Users,
};
use super::paging::RequestedPage;
use super::providers::SignInSessions;
use super::replication::Links;
use super::wire::{Json, Query};
use super::{HttpState, audit, declared, lists};

pub async fn tenants(by: AdminContext) -> Answer<Tenants> {
    let tenants = by.directory().tenants(by.rights()).await?;
    Ok(Json(Tenants { tenants }))
}

pub async fn users(by: AdminContext, Query(of): Query<OfTenant>) -> Answer<Users> {
    let users = by
        .directory()
        .users(by.rights(), of.tenant.as_deref())
        .await?;
    Ok(Json(Users { users }))
}

pub async fn groups(by: AdminContext, Query(of): Query<OfTenant>) -> Answer<UserGroups> {
    let groups = by
        .directory()
        .groups(by.rights(), of.tenant.as_deref())
        .await?;
    Ok(Json(UserGroups { groups }))
}

pub async fn policies(by: AdminContext, Query(of): Query<OfTenant>) -> Answer<Policies> {
    let policies = by
        .directory()
        .policies(by.rights(), of.tenant.as_deref())
        .await?;
    Ok(Json(Policies { policies }))
}

pub async fn access_keys(by: AdminContext, Query(of): Query<OfUser>) -> Answer<AccessKeys> {
    let access_keys = identity::key_page(&by, &of, ListWindow::ALL).await?.items;
    Ok(Json(AccessKeys { access_keys }))
}

pub async fn sessions(by: AdminContext, Query(of): Query<OfUser>) -> Answer<SignInSessions> {
    let (tenant, user) = by.selected(&of).await?;
    let sessions = by
        .directory()
        .sign_in_sessions(by.rights(), tenant.as_deref(), user.as_deref())
        .await?;
    Ok(Json(SignInSessions { sessions }))
}

pub async fn replication(by: AdminContext) -> Answer<Links> {
    let replication = links(by.operations()).await?;
    Ok(Json(Links { replication }))
}

pub async fn buckets(State(state): State<Arc<HttpState>>) -> Response {
    let page = buckets::page(&state, ListWindow::ALL).await;
    page.map(|page| {
        Json(AllBuckets {
            buckets: page.items,
        })
    })
    .into_response()
}

pub async fn usage(by: AdminContext) -> Response {
    lists::usage(by, RequestedPage(None)).await
}

pub async fn verify(state: State<Arc<HttpState>>) -> Response {
    audit::verify(state, RequestedPage(None))
        .await
        .into_response()
}

pub async fn export(by: AdminContext) -> Answer<DeclaredState> {
    let state = export_state(&by.state.operations, &declared::caller(&by)).await?;
    Ok(Json(state))
}
