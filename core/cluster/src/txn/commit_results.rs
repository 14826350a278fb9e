//! What a commit does for the response to its transaction, besides deciding it.

use std::time::Duration;

use futures::future::join_all;
use minikv_base::env::clock;
use minikv_base::types::FeedToken;
use minikv_proto::row;
use minikv_state::intent::TxnRef;
use minikv_state::receipts::revision_of;

use super::driver::{AllWritten, GroupParts};
use super::resolver::send_decision;
use crate::shard::router::Router;

/// How long a response waits for a participant to apply its renewals.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(1);

/// The receipt that the commit stores, if the transaction is an attempt of a request.
pub(super) fn receipt(parts: &GroupParts, written: &AllWritten) -> Option<row::Receipt> {
    let request = parts.values().find_map(|part| part.part.requests.first())?;
    let mut results = Vec::new();
    for (group, part) in parts {
        let of_group = written.get(group).into_iter().flatten();
        results.extend(part.positions.iter().zip(of_group.map(revision_of)));
    }
    results.sort_unstable();
    Some(row::Receipt {
        revisions: results.into_iter().map(|(_, revision)| revision).collect(),
        ..request.clone()
    })
}

/// Applies the committed renewals, so that a read after the response reports the new TTLs. Until a
/// participant has applied them, its keys cannot expire.
pub(super) async fn apply_renewals(
    router: &Router,
    txn: &TxnRef,
    parts: &GroupParts,
    prepared: &FeedToken,
) {
    let mut sent = Vec::new();
    for (group, part) in parts {
        if *group != txn.id.coordinator && !part.part.renewals.is_empty() {
            let decision = send_decision(router, *group, txn, Some(prepared));
            sent.push(clock::timeout(RENEWAL_TIMEOUT, decision));
        }
    }
    // The driver sends the decision again, and handles any failure.
    join_all(sent).await;
}
