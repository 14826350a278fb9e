//! Reports the events that a target rejected as too large. Retrying one would block all later events.
//!
//! Always true: delivery continues past such an event only after it is counted in a row of group 0.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use minikv_cluster::kv::{EngineError, IdentityView, Kv, KvError, SharedTable};
use minikv_model::object::dates::rfc3339;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

use super::broker::EventMessage;
use super::{Outbound, progress};

const TABLE: SharedTable = SharedTable::Deliveries;

/// The events that a target rejected as too large.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct DroppedEvents {
    pub count: u64,
    /// When the most recent one was dropped.
    pub last_time: String,
    /// Its object, as `BUCKET/KEY`.
    pub last_key: String,
    /// The size of its message.
    pub last_bytes: usize,
}

/// Records the dropped events of one target.
#[derive(Default)]
pub(super) struct DropRecorder {
    since_startup: AtomicU64,
    writing: Mutex<()>,
}

impl DropRecorder {
    pub async fn record(
        &self,
        kv: &Kv,
        target: &str,
        message: &EventMessage,
    ) -> Result<(), KvError> {
        let _writing = self.writing.lock().await;
        let (earlier, revision) = read(kv, target).await?;
        let dropped = DroppedEvents {
            count: earlier.map_or(0, |earlier| earlier.count) + 1,
            last_time: rfc3339(kv.now_ms()),
            last_key: message.key.clone(),
            last_bytes: message.body().len(),
        };
        let row = serde_json::json!(dropped).to_string();
        write(kv, target, revision, Some(row.into())).await?;
        self.since_startup.fetch_add(1, Ordering::Relaxed);
        tracing::error!(
            to = target,
            event = message.event,
            key = message.key,
            bytes = dropped.last_bytes,
            "dropped an event that the target rejected as too large; raise the target's size limit"
        );
        Ok(())
    }
}

/// How many events this node has dropped since it started, by target.
pub fn counts(outbound: &Outbound) -> Vec<(String, u64)> {
    let drops = outbound.inner.drops.lock();
    drops
        .iter()
        .map(|(target, recorder)| {
            (
                target.clone(),
                recorder.since_startup.load(Ordering::Relaxed),
            )
        })
        .collect()
}

/// The slash keeps every release from taking the row for a target's position.
fn row_name(target: &str) -> Bytes {
    format!("/dropped/{target}").into()
}

pub(super) fn of_target(
    view: &IdentityView<'_>,
    target: &str,
) -> Result<Option<DroppedEvents>, EngineError> {
    let row = view.shared_row(TABLE, &row_name(target))?;
    Ok(row.and_then(|row| serde_json::from_slice(&row).ok()))
}

/// Also returns the row's revision.
async fn read(kv: &Kv, target: &str) -> Result<(Option<DroppedEvents>, u64), KvError> {
    let row = kv.shared_row(TABLE, &row_name(target)).await?;
    Ok(row.map_or((None, 0), |row| {
        (serde_json::from_slice(&row.value).ok(), row.revision)
    }))
}

pub(super) async fn clear(kv: &Kv, target: &str) -> Result<(), KvError> {
    match read(kv, target).await? {
        (None, _) => Ok(()),
        (Some(_), revision) => write(kv, target, revision, None).await,
    }
}

async fn write(kv: &Kv, target: &str, revision: u64, row: Option<Bytes>) -> Result<(), KvError> {
    let is_written = kv
        .put_shared_row(TABLE, row_name(target), revision, row)
        .await?;
    is_written.then_some(()).ok_or_else(progress::contended)
}
