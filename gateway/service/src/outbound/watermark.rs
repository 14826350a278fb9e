//! One saved position for all idle delivery queues, so that they need not save their own.
//!
//! Always true:
//! * a queue that the watermark does not list has nothing to deliver before its token. This stays
//!   true whichever node wrote it, and however old it is;
//! * a queue saves its own position before it is listed.

use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use bytes::Bytes;
use minikv_cluster::kv::{FeedToken, Kv, KvError, SharedTable};
use minikv_model::object::json;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::progress::{self, DeliveryProgress};

const TABLE: SharedTable = SharedTable::Deliveries;
/// The rows for notifications and for replication. Older versions ignore these names.
pub const TARGETS: &str = "/targets";
pub(crate) const LINKS: &str = "/links";
/// The number of queues that fit into a row.
pub const MAX_LISTED: usize = 20_000;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Watermark {
    pub token: FeedToken,
    /// Hashes of names. After a collision, an idle queue resumes from its own, earlier position.
    except: BTreeSet<u32>,
}

#[derive(Serialize, Deserialize)]
struct Row {
    token: String,
    except: BTreeSet<u32>,
}

fn hash(queue: &str) -> u32 {
    xxh3_64(queue.as_bytes()) as u32
}

impl Watermark {
    pub fn new<'a>(token: FeedToken, except: impl Iterator<Item = &'a String>) -> Watermark {
        let except = except.map(|queue| hash(queue)).collect();
        Watermark { token, except }
    }

    /// The position of a queue that has saved `own`.
    pub fn position(&self, queue: &str, own: &FeedToken) -> FeedToken {
        if self.except.contains(&hash(queue)) {
            own.clone()
        } else {
            own.later(&self.token)
        }
    }

    fn encode(&self) -> Bytes {
        let row = Row {
            token: BASE64URL.encode(self.token.to_bytes()),
            except: self.except.clone(),
        };
        json::encode(&row).into()
    }

    fn decode(row: &[u8]) -> Option<Watermark> {
        let Row { token, except } = serde_json::from_slice(row).ok()?;
        let token = FeedToken::parse(&BASE64URL.decode(token).ok()?).ok()?;
        Some(Watermark { token, except })
    }

    /// A missing or unreadable row advances no queue.
    pub async fn read(kv: &Kv, name: &str) -> Result<Watermark, KvError> {
        let row = kv.shared_row(TABLE, name.as_bytes()).await?;
        Ok(row
            .and_then(|row| Watermark::decode(&row.value))
            .unwrap_or_default())
    }

    /// Returns `false` if another node wrote the row at the same time.
    pub async fn write(&self, kv: &Kv, name: &'static str) -> Result<bool, KvError> {
        let known = kv.shared_row(TABLE, name.as_bytes()).await?;
        let revision = known.map_or(0, |row| row.revision);
        kv.put_shared_row(TABLE, name.into(), revision, Some(self.encode()))
            .await
    }

    /// Returns where a queue resumes, and the revision of its own row.
    pub async fn resume(&self, kv: &Kv, queue: &str) -> Result<(DeliveryProgress, u64), KvError> {
        let (mut own, revision) = progress::read(kv, queue).await?;
        if let Some(own) = &mut own {
            own.token = self.position(queue, &own.token);
        }
        Ok((own.unwrap_or_default(), revision))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Another version of minikv may read this row.
    #[test]
    fn stored_watermark_advances_only_the_queues_that_it_does_not_list() {
        let row = br#"{"token":"CgYIARABGAcKCQgCEAEYtCQgBZC5G8k","except":[2301573456]}"#;
        let (watermark, own) = (Watermark::decode(row).unwrap(), FeedToken::default());
        assert_eq!(watermark.encode(), &row[..]);
        assert_eq!(watermark.position("abc", &own), own);
        assert_eq!(watermark.position("idle", &own), watermark.token);
    }
}
