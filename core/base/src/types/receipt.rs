//! Requests that a client may repeat, and their recorded results.

use super::revision::Revision;
use crate::ids::TenantId;

pub type RequestId = [u8; 16];

/// A write with an idempotency key. Of all attempts with one ID, at most one takes effect. The
/// others fail with `Refusal::Repeated`, and find the result in the `Receipt`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IdempotentRequest {
    pub id: RequestId,
    /// The tenant whose share of the space the receipt takes.
    pub tenant: TenantId,
    /// A hash of what is requested. The core only stores it.
    pub fingerprint: u64,
}

/// The result of a request's first attempt.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Receipt {
    pub fingerprint: u64,
    /// The revision of each write, or `None` for a delete that created no delete marker. The error is
    /// the index of the check that failed, which is 0 if the request has one key.
    pub outcome: Result<Vec<Option<Revision>>, u32>,
}
