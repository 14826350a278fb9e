//! The key-value API over gRPC.

pub use minikv_admin::grpc::{Services, is_call, refused, sent};
