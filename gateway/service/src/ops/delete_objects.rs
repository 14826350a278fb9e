//! DeleteObjects: up to 1000 independent deletes, each authorized separately. It is not a
//! transaction, so some may fail.

use futures::StreamExt;
use minikv_base::env::task::{Outputs, read_ahead};
use minikv_model::auth::caller::Caller;
use minikv_model::object::etag::quoted;

use crate::ops::delete_object::delete_one;
use crate::ops::{DeleteReply, OpContext, OpError, VersionName, authorize};
use crate::store::{Conditions, WriteBatch};
use crate::tenancy::bucket::BucketRef;

pub const MAX_KEYS: usize = 1_000;
/// Concurrent deletes per call that no `WriteBatch` limits: enough to share fsyncs, but few enough
/// not to starve other calls.
pub(super) const AT_ONCE: usize = 64;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeleteObjects {
    pub bucket: BucketRef,
    pub targets: Vec<DeleteTarget>,
    /// As in `DeleteObject`.
    pub bypass_governance: bool,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeleteTarget {
    pub key: String,
    /// None: the newest version.
    pub version: Option<String>,
    /// Checked when the delete is applied.
    pub conditions: Conditions,
}

pub struct DeleteOutcome {
    pub key: String,
    /// As given in the request.
    pub version: Option<String>,
    pub result: Result<DeleteReply, OpError>,
}

/// Outcomes are in the order of the request.
pub async fn delete_objects(
    ctx: &OpContext,
    caller: &Caller,
    request: DeleteObjects,
) -> Result<Vec<DeleteOutcome>, OpError> {
    if request.targets.is_empty() || request.targets.len() > MAX_KEYS {
        return Err(OpError::Request(format!(
            "A delete request must list 1 to {MAX_KEYS} keys, but this one lists {}",
            request.targets.len()
        )));
    }
    let bucket = authorize::find(ctx, caller, &request.bucket).await?;
    let mut are_moved = Vec::new();
    if bucket.rules().is_moving {
        let keys = Vec::from_iter(request.targets.iter().map(|target| target.key.as_str()));
        are_moved = Box::pin(bucket.check_all_moved(&keys)).await?;
    }
    let (bypass, batch) = (request.bypass_governance, &WriteBatch::default());
    // The batch limits the deletes that need an entry of their own, but not these lookups.
    let needs_lookup = |target: &&DeleteTarget| {
        let which = VersionName::select(target.version.as_deref());
        target.conditions.if_match_size.is_some()
            || which.is_ok_and(|which| bucket.depends_on_listed_id(&which))
    };
    let at_once = if request.targets.iter().filter(needs_lookup).count() <= AT_ONCE {
        MAX_KEYS
    } else {
        AT_ONCE
    };
    let deletes = request
        .targets
        .into_iter()
        .enumerate()
        .map(|(index, target)| {
            let etags = target.conditions.if_match.as_ref();
            let mut bucket = bucket.clone().overriding([
                ("versionId", target.version.clone()),
                ("if-match", etags.map(|etags| if_match_header(etags))),
            ]);
            if are_moved.get(index) == Some(&true) {
                bucket = bucket.past_move_gate();
            }
            async move {
                DeleteOutcome {
                    key: target.key.clone(),
                    version: target.version.clone(),
                    result: delete_one(&bucket, target, bypass, Some(batch), None).await,
                }
            }
        });
    let outcomes: Vec<DeleteOutcome> =
        read_ahead(futures::stream::iter(deletes), at_once, Outputs::collect).await;
    // A suspension concerns the whole request, so the client gets a 403 that names it.
    if caller.suspension_denial().is_some() && outcomes.iter().all(|one| one.result.is_err()) {
        return Err(OpError::Denied);
    }
    Ok(outcomes)
}

/// The ETag of an entry as DeleteObject would send it, for the condition key `s3:if-match`.
fn if_match_header(etags: &[String]) -> String {
    let written = etags.iter().map(|etag| match etag.as_str() {
        "*" => "*".to_owned(),
        etag => quoted(etag),
    });
    written.collect::<Vec<_>>().join(",")
}
