//! Builds the router of the HTTP port from the route table, and puts its middleware in order.

use axum::Router;
use axum::http::StatusCode;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::routing::MethodFilter;
use minikv_http::routing::{other_methods, without_body_limit};

use super::actions::Permission;
use super::demo::{self, Demo};
use super::{
    HttpState, audit_record, audit_target, console, guard, kv, list_memory, refusal, routes, traced,
};

pub fn router(state: HttpState, demo: Option<Demo>) -> Router {
    let [mut open, mut local, mut keys, mut signed] = std::array::from_fn(|_| Router::new());
    for route in routes::ROUTES {
        let (path, handler) = (route.path, (route.handler)());
        match route.permission {
            Permission::Public => open = open.route(path, handler),
            Permission::Metrics => local = local.route(path, handler),
            Permission::Bucket => keys = keys.route(path, handler),
            _ => signed = signed.route(path, handler),
        }
    }
    let local = local
        .layer(from_fn_with_state(state.clone(), guard::local_or_signed))
        .layer(axum::Extension(super::summary::RecentSummary::default()));
    // Another spelling of a range. The fallback would reject the credentials of key-value clients.
    let keys = keys
        .route(
            "/kv/v1/{bucket}/",
            kv::handlers::RANGE.route(MethodFilter::GET),
        )
        .method_not_allowed_fallback(other_methods);
    let signed = signed
        .fallback(async || refusal(StatusCode::NOT_FOUND, "NotFound", "no such path"))
        .method_not_allowed_fallback(other_methods)
        .layer(from_fn_with_state(state.clone(), list_memory::limit))
        .layer(from_fn_with_state(state.clone(), guard::left_to_nodes))
        .layer(from_fn_with_state(state.clone(), audit_target::resolve))
        .layer(from_fn_with_state(state.clone(), guard::signed))
        .layer(from_fn_with_state(state.clone(), audit_record::record))
        .layer(from_fn_with_state(state.clone(), traced::trace));
    let pages = match state.console {
        Some(_) => console::routes(&state),
        None => Router::new(),
    };
    let mut router = open
        .merge(local)
        .merge(keys)
        .merge(kv::default_bucket::routes())
        .merge(pages)
        .merge(signed)
        .with_state(state);
    if let Some(demo) = demo {
        let demo = Router::new()
            .fallback(demo::answer)
            .with_state(demo)
            .layer(from_fn(demo::from_this_machine));
        router = router.nest("/s3", demo);
    }
    without_body_limit(router)
}
