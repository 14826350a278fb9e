//! Traces each request under `/admin/` as a span. Key and object requests are measured where they
//! are served.

use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use minikv_base::steps;

use super::HttpState;

pub async fn trace(State(state): State<HttpState>, request: Request, next: Next) -> Response {
    if !state.requests.is_tracing() {
        return next.run(request).await;
    }
    let mut handled = state.requests.begin(&request);
    let route = request.extensions().get::<MatchedPath>();
    // A request for an unknown path must not be able to choose the span name.
    let route = route.map_or("/admin/…", MatchedPath::as_str);
    handled.route = Some(route.into());
    let recording = handled.recording.clone();
    let response = steps::recorded(recording, next.run(request)).await;
    handled.status = response.status().as_u16();
    handled.took = handled.recording.began().elapsed();
    state.requests.end(handled);
    response
}
