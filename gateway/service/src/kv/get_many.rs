//! Reads several keys in one call. Each read is current, but together they are not a snapshot.

use std::sync::atomic::{AtomicU64, Ordering};

use futures::{StreamExt, stream};
use minikv_model::auth::caller::Caller;

use super::{Get, KeyName, KvCallError, KvErrorKind, KvItem, get};
use crate::ops::{MAX_VALUE_BYTES, OpContext};

/// Maximum keys per call.
pub const MAX_KEYS: usize = 1_000;
/// Maximum concurrent reads.
const AT_ONCE: usize = 16;

/// Why a multi-key read failed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct GetManyError {
    /// `None` if no single key caused the failure.
    pub name: Option<KeyName>,
    pub refused: KvCallError,
}

/// Returns items in the order of `names`, with `None` for missing keys. `most` limits the total
/// size of the values; values that do not fit are omitted.
pub async fn several(
    ctx: &OpContext,
    caller: &Caller,
    names: Vec<KeyName>,
    most: u64,
) -> Result<Vec<Option<KvItem>>, GetManyError> {
    if names.len() > MAX_KEYS {
        let what = format!(
            "a call can read at most {MAX_KEYS} keys, but this one has {}",
            names.len()
        );
        let refused = KvCallError::new(KvErrorKind::TooLarge, what).fix("send several calls");
        return Err(GetManyError {
            name: None,
            refused,
        });
    }
    let taken = AtomicU64::new(0);
    let taken = &taken;
    let reads = names.into_iter().map(|name| async move {
        let read = one(ctx, caller, name.clone(), most, taken).await;
        read.map_err(|refused| GetManyError {
            name: Some(name),
            refused,
        })
    });
    let mut reads = stream::iter(reads).buffered(AT_ONCE);
    let mut items = Vec::new();
    while let Some(read) = reads.next().await {
        items.push(read?);
    }
    Ok(items)
}

/// Reads one key. `taken` is the total size of the values read so far.
async fn one(
    ctx: &OpContext,
    caller: &Caller,
    name: KeyName,
    most: u64,
    taken: &AtomicU64,
) -> Result<Option<KvItem>, KvCallError> {
    let found = match get(ctx, caller, Get::whole(name.clone())).await {
        Ok(found) => found,
        Err(refused) if refused.why == KvErrorKind::NoSuchKey => return Ok(None),
        Err(refused) => return Err(refused),
    };
    let (size, revision) = (found.head.size, found.head.revision);
    let has_room = || taken.fetch_add(size, Ordering::Relaxed) + size <= most;
    let value = match size <= MAX_VALUE_BYTES && has_room() {
        true => Some(found.collect(&name).await?),
        false => None,
    };
    Ok(Some(KvItem {
        revision,
        size,
        value,
        name,
    }))
}
