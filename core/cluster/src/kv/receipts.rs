//! Reads and writes the receipts of requests that a client may repeat.
//!
//! Always true: a request's receipt is in the group of the first key that it writes.
//!
//! Elsewhere: the rules (`state::receipts`).

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use minikv_base::env::clock;
use minikv_base::ids::BucketId;
use minikv_base::types::{IdempotentRequest, KvError, Receipt, RequestId};
use minikv_proto::row;
use minikv_state::apply_result::ApplyResult;
use minikv_state::cluster_version::ClusterVersion;
use minikv_state::entry::Body;
use minikv_state::receipts;
use minikv_storage::log::WriteKind;

use super::Kv;
use super::plan::still_in_the_way;

/// How long a request waits for a single node to raise its version.
const RAISE_TIMEOUT: Duration = Duration::from_secs(10);
const RAISE_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Kv {
    /// Returns a handle whose `transact` is an attempt of this request. Writes of one key have
    /// `Conditions::request` instead.
    pub fn with_request(self, request: Option<IdempotentRequest>) -> Kv {
        Kv {
            request: request.map(Box::new),
            ..self
        }
    }

    /// The receipt of a request that writes this key first, from a linearizable read.
    pub fn receipt<'a>(
        &'a self,
        bucket: BucketId,
        key: &'a [u8],
        id: RequestId,
    ) -> BoxFuture<'a, Result<Option<Receipt>, KvError>> {
        Box::pin(async move {
            let group = self.router().route(bucket, key)?.group;
            group.query(|view| receipts::find(view, &id)).await
        })
    }

    /// Records a result that no write records: a failed check, or none. Fails with
    /// `Refused(Repeated)` if the request has a receipt, and on a full disk if it `only_puts`.
    pub fn keep_receipt<'a>(
        &'a self,
        bucket: BucketId,
        key: &'a Bytes,
        request: &'a IdempotentRequest,
        failed: Option<u32>,
        only_puts: bool,
    ) -> BoxFuture<'a, Result<(), KvError>> {
        Box::pin(async move {
            let group = self.router().route(bucket, key)?.group;
            let body = Body::KeepReceipt(row::Receipt {
                failed,
                ..receipts::to_wire(request)
            });
            let kind = if only_puts {
                WriteKind::Ordinary
            } else {
                WriteKind::Releasing
            };
            match group.propose(body, &[], kind).await? {
                ApplyResult::Done(_) => Ok(()),
                ApplyResult::Refused(refusal) => Err(refusal.into()),
                ApplyResult::TryAgain(again) => Err(still_in_the_way(again)),
            }
        })
    }

    /// Whether this node knows that the cluster has this version. It changes nothing.
    pub fn knows_version(&self, version: ClusterVersion) -> bool {
        self.router().cluster_cache.version() >= version
    }

    /// Whether the cluster has this version. A single node raises its version first.
    pub fn reach_version(&self, version: ClusterVersion) -> BoxFuture<'_, Result<bool, KvError>> {
        Box::pin(async move {
            let (cache, deadline) = (&self.router().cluster_cache, clock::now() + RAISE_TIMEOUT);
            while !cache.may_write(version) {
                // The cache may lag behind group 0.
                self.router().reload_version().await?;
                if self.is_clustered() || clock::now() >= deadline {
                    break;
                }
                clock::sleep(RAISE_POLL_INTERVAL).await;
            }
            Ok(self.knows_version(version))
        })
    }
}
