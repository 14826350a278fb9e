//! A target's delivery position. It is a row in group 0, so any node can resume from it.
//!
//! Always true: every change before the token was delivered, matched no rule, or is counted as
//! lost.
//!
//! Elsewhere: the later position of an idle queue (`watermark`).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use bytes::Bytes;
use minikv_cluster::kv::{EngineError, FeedToken, IdentityView, Kv, KvError, SharedTable};
use minikv_model::object::json;
use serde::{Deserialize, Serialize};

const TABLE: SharedTable = SharedTable::Deliveries;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeliveryProgress {
    pub token: FeedToken,
    pub status: DeliveryStatus,
}

/// The delivery status that `minikv target ls` shows.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DeliveryStatus {
    /// The time of the oldest undelivered change, in ms since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind_since_ms: Option<u64>,
    /// Why delivery is failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// How many times the target was offline for so long that changes were lost.
    #[serde(default)]
    pub gaps: u64,
    /// The time of the most recent gap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gap_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    token: String,
    #[serde(flatten)]
    status: DeliveryStatus,
}

impl DeliveryProgress {
    pub fn encode(&self) -> Bytes {
        let row = Row {
            token: BASE64URL.encode(self.token.to_bytes()),
            status: self.status.clone(),
        };
        json::encode(&row).into()
    }

    /// Returns `None` if the row cannot be decoded.
    pub fn decode(row: &[u8]) -> Option<DeliveryProgress> {
        let row: Row = serde_json::from_slice(row).ok()?;
        let token = BASE64URL.decode(row.token).ok()?;
        Some(DeliveryProgress {
            token: FeedToken::parse(&token).ok()?,
            status: row.status,
        })
    }
}

/// Returns the stored progress, and the row revision to use for the next write.
pub async fn read(kv: &Kv, target: &str) -> Result<(Option<DeliveryProgress>, u64), KvError> {
    let row = kv.shared_row(TABLE, target.as_bytes()).await?;
    Ok(row.map_or((None, 0), |row| {
        (DeliveryProgress::decode(&row.value), row.revision)
    }))
}

/// The saved status of a target or a replication link.
pub(crate) fn status(view: &IdentityView<'_>, queue: &str) -> Result<DeliveryStatus, EngineError> {
    let row = view.shared_row(TABLE, queue.as_bytes())?;
    let progress = row.and_then(|row| DeliveryProgress::decode(&row));
    Ok(progress.unwrap_or_default().status)
}

/// Returns the progress of all targets. Rows with a `/` in their name belong to replication or are
/// watermarks, and are excluded.
pub async fn all(kv: &Kv) -> Result<Vec<(String, Option<DeliveryProgress>)>, KvError> {
    let rows = kv.shared_rows(TABLE).await?.into_iter();
    let rows = rows.filter(|(name, _)| !name.contains(&b'/'));
    let rows = rows.map(|(name, row)| {
        let name = String::from_utf8_lossy(&name).into_owned();
        (name, DeliveryProgress::decode(&row))
    });
    Ok(rows.collect())
}

/// Saves the progress. Returns `false` if another node has written since `revision`.
pub async fn write(
    kv: &Kv,
    target: &str,
    revision: u64,
    progress: Option<&DeliveryProgress>,
) -> Result<bool, KvError> {
    let key = Bytes::copy_from_slice(target.as_bytes());
    let row = progress.map(DeliveryProgress::encode);
    kv.put_shared_row(TABLE, key, revision, row).await
}

pub(super) fn contended() -> KvError {
    KvError::Unavailable("another node is saving the same delivery position".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Another version of minikv may read this row.
    #[test]
    fn progress_row_format_is_stable() {
        let progress = DeliveryProgress {
            status: DeliveryStatus {
                behind_since_ms: Some(5),
                error: Some("no".to_owned()),
                gaps: 1,
                gap_ms: Some(3),
            },
            ..DeliveryProgress::default()
        };
        let text = String::from_utf8_lossy(&progress.encode()).into_owned();
        let (token, status) = text.split_once(',').unwrap_or_default();
        assert!(token.starts_with("{\"token\":\""), "{text}");
        assert_eq!(
            status,
            r#""behind_since_ms":5,"error":"no","gaps":1,"gap_ms":3}"#
        );
        assert_eq!(DeliveryProgress::decode(text.as_bytes()), Some(progress));
        assert_eq!(DeliveryProgress::decode(b"{}"), None);
    }
}
