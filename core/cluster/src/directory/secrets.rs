//! Secrets shared by all nodes of a cluster: rows of group 0 that are opaque to the core.
//!
//! Always true: a secret is replaced only by a caller that has read its current revision.

use std::sync::Arc;

use bytes::Bytes;
use minikv_base::types::{KvError, SharedSecret};
use minikv_proto::entry as wire;
use minikv_proto::peer;
use minikv_state::entry::Body;
use minikv_state::{keys, read};
use minikv_storage::log::WriteKind;

use super::Outcome;
use crate::shard::router::Router;

pub const TABLE: u8 = SharedSecret::TABLE;

/// Whether a gateway's request covers rows that only nodes are allowed to read, namely any secret
/// except the key ring.
pub fn are_asked_for(asked: &peer::Rows) -> bool {
    let secrets = keys::opaques(TABLE);
    let keyring = keys::opaque(TABLE, SharedSecret::KEYRING.as_bytes());
    let is_secret = |key: &Bytes| secrets.from <= *key && *key < secrets.to && *key != keyring;
    let has_secrets = |scan: &peer::Scan| {
        let ends_before = !scan.to.is_empty() && scan.to <= secrets.from;
        !ends_before && scan.from < secrets.to
    };
    asked.gets.iter().any(is_secret) || asked.scans.iter().any(has_secrets)
}

impl Router {
    pub async fn secret(&self, name: &str) -> Result<SharedSecret, KvError> {
        let directory = self.directory()?;
        let found = directory.query(|view| read::opaque(view, TABLE, name.as_bytes()));
        let found = found.await?;
        Ok(
            found.map_or_else(SharedSecret::default, |row| SharedSecret {
                revision: row.revision,
                value: row.value,
            }),
        )
    }

    /// Returns false if the secret has been changed since `revision`.
    pub(crate) async fn set_secret(
        self: &Arc<Self>,
        name: &str,
        revision: u64,
        value: Bytes,
    ) -> Result<bool, KvError> {
        let body = Body::PutOpaque(wire::PutOpaque {
            table: u32::from(TABLE),
            key: Bytes::copy_from_slice(name.as_bytes()),
            value: Some(value),
            revision,
        });
        match self.directory_command(body, WriteKind::Releasing).await? {
            Outcome::Done(_) => Ok(true),
            Outcome::Stale => Ok(false),
        }
    }
}
