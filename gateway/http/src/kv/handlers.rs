//! The handlers of the key-value API, for the route table in `minikv-admin`.

use axum::routing::on;

use crate::routing::OptimizedHandler;

pub static GET: OptimizedHandler = OptimizedHandler(|method| on(method, super::get));
pub static PUT: OptimizedHandler = OptimizedHandler(|method| on(method, super::put));
pub static RENEW: OptimizedHandler = OptimizedHandler(|method| on(method, super::renew));
pub static DELETE: OptimizedHandler = OptimizedHandler(|method| on(method, super::delete));
pub static RANGE: OptimizedHandler = OptimizedHandler(|method| on(method, super::range));
pub static GET_MANY: OptimizedHandler = OptimizedHandler(|method| on(method, super::get_many));
pub static TRANSACT: OptimizedHandler =
    OptimizedHandler(|method| on(method, super::transact::transact));
pub static BATCH: OptimizedHandler = OptimizedHandler(|method| on(method, super::transact::batch));
