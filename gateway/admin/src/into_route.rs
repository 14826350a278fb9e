//! Builds the route of a handler function, as `OptimizedHandler::route` does for the key-value API.
//!
//! The handler's type is erased first. Otherwise axum's services are compiled for each handler, and
//! each of them makes the compiler prove again that the whole server state is `Send`.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, on};
use futures::future::BoxFuture;

use super::HttpState;

type Responding = BoxFuture<'static, Response>;
type AnyHandler = Arc<dyn Fn(Request, HttpState) -> Responding + Send + Sync>;

pub(super) trait IntoRoute<T>: Handler<T, HttpState, Future = Responding> {
    fn route(self, method: MethodFilter) -> MethodRouter<HttpState> {
        route(
            method,
            Arc::new(move |request, state| self.clone().call(request, state)),
        )
    }
}

impl<T, H: Handler<T, HttpState, Future = Responding>> IntoRoute<T> for H {}

fn route(method: MethodFilter, handler: AnyHandler) -> MethodRouter<HttpState> {
    on(
        method,
        move |State(state): State<HttpState>, request: Request| handler(request, state),
    )
}
