//! Stores the records of `import --move` in the server's own bucket, next to the audit trail.
//!
//! Elsewhere: the records (`docs/internals/formats/imports.md`).

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use http::HeaderMap;
use minikv_cluster::kv::Kv;
use minikv_model::object::bucket_settings::{BucketSettings, ObjectSettings};
use minikv_model::object::moving::{
    BUCKET_RECORDS, DRY_RUN_RECORDS, LedgerCall, LedgerRecords, MovePass, MovePhase, MoveReport,
    REPORT_RECORD,
};
use minikv_state::cluster_version::ClusterVersion;

use super::OpContext;
use super::list_objects::text;
use crate::store::{
    Bucket, Conditions, KvError, ListItem, ListRequest, NewContent, NewVersion, Version, WriteBatch,
};
use crate::tenancy::audit;

const PREFIX: &str = "move/";

fn key_of(name: &str) -> Bytes {
    format!("{PREFIX}{name}").into()
}

/// The pass in a request's headers, if it is genuine and has not expired.
pub fn pass_of(ctx: &OpContext, headers: &HeaderMap) -> Option<MovePass> {
    MovePass::current(headers, &ctx.inner.tokens, ctx.now_ms())
}

pub(super) async fn look_up(kv: &Kv, names: &[String]) -> Result<Vec<Option<Version>>, KvError> {
    let Some(bucket) = kv.bucket(audit::BUCKET).await? else {
        return Ok(vec![None; names.len()]);
    };
    let keys = Vec::from_iter(names.iter().map(|name| (&bucket, key_of(name))));
    kv.head_many(&keys).await.into_iter().collect()
}

async fn list(kv: &Kv, prefix: &str, after: &str) -> Result<Vec<Version>, KvError> {
    let Some(bucket) = kv.bucket(audit::BUCKET).await? else {
        return Ok(Vec::new());
    };
    let request = ListRequest {
        prefix: key_of(prefix),
        after: key_of(after),
        max: 1_000,
        ..ListRequest::default()
    };
    let items = kv.list(&bucket, request).await?.items.into_iter();
    let versions = items.filter_map(|item| match item {
        ListItem::Version(version) => Some(*version),
        ListItem::Prefix(_) => None,
    });
    Ok(versions.collect())
}

fn name_of(record: &Version) -> String {
    text(&record.key.slice(PREFIX.len()..))
}

async fn change(kv: &Kv, call: &LedgerCall) -> Result<(), KvError> {
    // `may_write` also makes a single node raise its version, which a dry run must not cause.
    let names = call.put.iter().map(|(name, _)| name);
    let mut names = names.chain(&call.delete);
    let is_of_move = call.set_phase.is_some() || names.any(|it| !it.starts_with(DRY_RUN_RECORDS));
    let is_known_to_all = is_of_move && kv.router().cluster_cache.may_write(ClusterVersion::V20);
    if let Some((name, phase)) = &call.set_phase {
        if *phase == MovePhase::Moving && !is_known_to_all {
            let why = "a move needs cluster version 20; run `minikv cluster upgrade`";
            return Err(KvError::Unavailable(why.to_owned()));
        }
        let set = |bucket: &mut Bucket| {
            if let Ok(mut settings) = BucketSettings::decode(&bucket.settings) {
                settings.move_phase = *phase;
                bucket.settings = settings.encode();
            }
        };
        let changed = kv.change_bucket(name, set).await?;
        BucketSettings::decode(&changed.settings)
            .map_err(|error| KvError::Damaged(format!("the settings of {name}: {error}")))?;
    }
    let (bucket, batch) = (&audit::own_bucket(kv).await?, &WriteBatch::default());
    // The value is in the row, so that reading it needs no second lookup.
    let puts = call.put.iter().map(|(name, value)| {
        let new = NewVersion {
            tags: value.clone().into(),
            ..NewVersion::default()
        };
        let empty = NewContent::Inline(Bytes::new());
        batch.put(kv, bucket, key_of(name), new, empty, Conditions::default())
    });
    try_join_all(puts).await?;
    let deletes = call.delete.iter();
    try_join_all(deletes.map(|name| batch.delete(kv, bucket, key_of(name), Conditions::default())))
        .await?;
    Ok(())
}

pub fn answer<'a>(
    ctx: &'a OpContext,
    pass: &'a MovePass,
    call: LedgerCall,
) -> BoxFuture<'a, Result<LedgerRecords, KvError>> {
    Box::pin(async move {
        let store = ctx.inner.vault.for_move(pass);
        if call.set_phase.is_some() || !call.put.is_empty() || !call.delete.is_empty() {
            change(store.kv(), &call).await?;
        }
        let mut found = Vec::new();
        if !call.get.is_empty() {
            found.extend(look_up(store.kv(), &call.get).await?.into_iter().flatten());
        }
        if let Some((prefix, after)) = &call.list {
            found.extend(list(store.kv(), prefix, after).await?);
        }
        let records = found.iter().map(|it| (name_of(it), text(&it.new.tags)));
        Ok(records.collect())
    })
}

/// The command's last report and its time, while a bucket is being moved.
pub fn report(kv: Kv) -> BoxFuture<'static, Result<Option<(MoveReport, u64)>, KvError>> {
    Box::pin(async move {
        let found = look_up(&kv, &[REPORT_RECORD.to_owned()]).await?;
        match found.into_iter().flatten().next() {
            Some(record) if is_moving(&kv).await? => {
                let damaged = |error| KvError::Damaged(format!("the report of a move: {error}"));
                let report = serde_json::from_slice(&record.new.tags).map_err(damaged)?;
                Ok(Some((report, record.modified_ms)))
            }
            _ => Ok(None),
        }
    })
}

/// Whether any bucket is being moved.
pub fn is_moving(kv: &Kv) -> BoxFuture<'_, Result<bool, KvError>> {
    Box::pin(async move {
        let mut after = String::new();
        loop {
            let page = list(kv, BUCKET_RECORDS, &after).await?;
            if page.is_empty() {
                return Ok(false);
            }
            for record in &page {
                after = name_of(record);
                let bucket = kv.bucket(&after[BUCKET_RECORDS.len()..]).await?;
                if let Some(bucket) = bucket
                    && ObjectSettings::decode(&bucket.settings).is_ok_and(|it| it.is_moving())
                {
                    return Ok(true);
                }
            }
        }
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::time::Duration;

    use minikv_base::env::Env;
    use minikv_node::{Node, NodeOptions};
    use minikv_sim::Poller;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn move_begins_only_after_the_store_has_cluster_version_20() {
        let dir = tempfile::tempdir().unwrap();
        let mut options = NodeOptions::new(dir.path());
        options.limits.segment_bytes = Some(8 << 20);
        options.max_initial_version = Some(ClusterVersion::OLDEST);
        let node = Node::start(Env::real(), options).await.unwrap();
        let (kv, version) = (node.kv(), || node.version_status().current);
        let name = audit::own_bucket(&kv).await.unwrap().name;
        let call = LedgerCall {
            set_phase: Some((name, MovePhase::Moving)),
            ..LedgerCall::default()
        };
        assert_eq!(version(), ClusterVersion::OLDEST);
        assert!(matches!(
            change(&kv, &call).await,
            Err(KvError::Unavailable(_))
        ));
        let begin = || async { change(&kv, &call).await.is_ok() };
        Poller::within_secs(30)
            .until_async("the move begins", begin)
            .await;
        assert_eq!(version(), ClusterVersion::V20);
        node.shutdown(Duration::from_secs(5)).await;
    }
}
