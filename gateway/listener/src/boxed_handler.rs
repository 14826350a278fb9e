//! A handler of any type, at the cost of an allocation per request.
//!
//! hyper is compiled once for each type of handler, so all but the busiest ports share this one.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use futures::future::BoxFuture;
use http::{Request, Response};
use minikv_s3::access_log_format::TlsParameters;

use super::body::ClientBody;
use super::connection::Handler;

#[derive(Clone)]
pub struct BoxedHandler(Arc<dyn DynHandler>);

impl BoxedHandler {
    pub fn new(handler: impl Handler) -> BoxedHandler {
        BoxedHandler(Arc::new(handler))
    }
}

impl Handler for BoxedHandler {
    type Body = Body;

    fn over(self, secured: TlsParameters) -> BoxedHandler {
        self.0.boxed_over(secured)
    }

    fn answer(
        &self,
        request: Request<ClientBody>,
        peer: SocketAddr,
    ) -> impl Future<Output = Response<Body>> + Send {
        self.0.boxed_answer(request, peer)
    }
}

trait DynHandler: Send + Sync {
    fn boxed_over(&self, secured: TlsParameters) -> BoxedHandler;
    fn boxed_answer(
        &self,
        request: Request<ClientBody>,
        peer: SocketAddr,
    ) -> BoxFuture<'_, Response<Body>>;
}

impl<H: Handler> DynHandler for H {
    fn boxed_over(&self, secured: TlsParameters) -> BoxedHandler {
        BoxedHandler::new(self.clone().over(secured))
    }

    fn boxed_answer(
        &self,
        request: Request<ClientBody>,
        peer: SocketAddr,
    ) -> BoxFuture<'_, Response<Body>> {
        Box::pin(async move { self.answer(request, peer).await.map(Body::new) })
    }
}
