//! Stores the records of `import --move` in the server's own bucket, next to the audit trail.
//!
//! Elsewhere: the records (`docs/internals/formats/imports.md`).

use bytes::Bytes;
use futures::future::{BoxFuture, try_join_all};
use http::HeaderMap;
use minikv_cluster::kv::Kv;
use minikv_model::object::bucket_settings::{BucketSettings, ObjectSettings};
use minikv_model::object::moving::{BUCKET_RECORDS, LedgerCall, LedgerRecords, MovePass};

use super::OpContext;
use super::list_objects::text;
use crate::store::{
    Bucket, Conditions, GatewayStore, KvError, ListItem, ListRequest, NewContent, NewVersion,
    Version, WriteBatch,
};
use crate::tenancy::audit;

const PREFIX: &str = "move/";

fn key_of(name: &str) -> Bytes {
    format!("{PREFIX}{name}").into()
}

/// The pass in a request's headers, if it is genuine.
pub fn pass_of(ctx: &OpContext, headers: &HeaderMap) -> Option<MovePass> {
    MovePass::verified(headers, ctx.inner.vault.move_token())
}

pub(super) async fn look_up(
    store: &GatewayStore,
    names: &[String],
) -> Result<Vec<Option<Version>>, KvError> {
    let bucket = audit::own_bucket(store.kv()).await?;
    let keys = Vec::from_iter(names.iter().map(|name| (&bucket, key_of(name))));
    store.current_versions(&keys).await.into_iter().collect()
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
    if let Some((name, phase)) = &call.set_phase {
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
    if call.put.is_empty() && call.delete.is_empty() {
        return Ok(());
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
    try_join_all(deletes.map(|name| batch.delete(kv, bucket, key_of(name)))).await?;
    Ok(())
}

pub fn answer<'a>(
    ctx: &'a OpContext,
    pass: &'a MovePass,
    call: LedgerCall,
) -> BoxFuture<'a, Result<LedgerRecords, KvError>> {
    Box::pin(async move {
        let store = ctx.inner.vault.for_move(pass);
        change(store.kv(), &call).await?;
        let mut found = Vec::new();
        if !call.get.is_empty() {
            found.extend(look_up(store, &call.get).await?.into_iter().flatten());
        }
        if let Some((prefix, after)) = &call.list {
            found.extend(list(store.kv(), prefix, after).await?);
        }
        let records = found.iter().map(|it| (name_of(it), text(&it.new.tags)));
        Ok(records.collect())
    })
}

/// The name of a bucket that is being moved, if there is one.
pub fn moving_bucket(kv: &Kv) -> BoxFuture<'_, Result<Option<String>, KvError>> {
    Box::pin(async move {
        let mut after = String::new();
        loop {
            let page = list(kv, BUCKET_RECORDS, &after).await?;
            if page.is_empty() {
                return Ok(None);
            }
            for record in &page {
                after = name_of(record);
                let bucket = kv.bucket(&after[BUCKET_RECORDS.len()..]).await?;
                if let Some(bucket) = bucket
                    && ObjectSettings::decode(&bucket.settings).is_ok_and(|it| it.is_moving())
                {
                    return Ok(Some(bucket.name));
                }
            }
        }
    })
}
