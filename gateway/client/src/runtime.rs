//! Runs a command's future to its end.

use futures::future::LocalBoxFuture;
use tokio::runtime::Builder;

use crate::exit::Failure;

/// Boxed, so that it is compiled in the crate that creates it, and the runtime's loop only here.
pub type Work<'a, T = ()> = LocalBoxFuture<'a, Result<T, Failure>>;

/// One thread is enough for a client, and starts faster.
pub fn on_client_runtime(work: impl Future<Output = Result<(), Failure>>) -> Result<(), Failure> {
    on_runtime(Builder::new_current_thread(), Box::pin(work))
}

pub fn on_runtime(mut builder: Builder, work: Work<'_>) -> Result<(), Failure> {
    let runtime = builder
        .enable_all()
        .build()
        .map_err(|cause| Failure::io("cannot start", &cause))?;
    runtime.block_on(work)
}
