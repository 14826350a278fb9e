//! Tables in group 0 for the gateway's own rows, which are opaque to the core.
//!
//! Always true: a row is replaced or deleted only by a caller that has read its current revision.
//!
//! Elsewhere: cluster secrets (`secrets`), users and access keys (`identity`) and rate limits (`rates`),
//! which have their own rules.

use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::GroupId;
use minikv_base::types::{KvError, SharedRow, SharedTable};
use minikv_proto::entry as wire;
use minikv_state::entry::Body;
use minikv_state::{read, restored};
use minikv_storage::log::WriteKind;

use super::Outcome;
use crate::shard::router::Router;

/// Number of the table in group 0.
pub fn number(table: SharedTable) -> u8 {
    match table {
        SharedTable::Targets => 4,
        SharedTable::Deliveries => 5,
        SharedTable::Sites => 6,
        SharedTable::Replications => 7,
        SharedTable::Destinations => 13,
    }
}

/// The table that records the store's backups, standbys and ancestors (`restored`).
pub(crate) const BACKUPS: u8 = 12;

fn hex(id: &[u8]) -> String {
    hex_simd::encode_to_string(id, hex_simd::AsciiCase::Lower)
}

impl Router {
    pub(crate) async fn shared_row(
        &self,
        table: u8,
        key: &[u8],
    ) -> Result<Option<SharedRow>, KvError> {
        let directory = self.directory()?;
        let found = directory.query(|view| read::opaque(view, table, key));
        Ok(found.await?.map(|row| SharedRow {
            revision: row.revision,
            value: row.value,
        }))
    }

    pub(crate) async fn shared_rows(
        &self,
        table: SharedTable,
    ) -> Result<Vec<(Bytes, Bytes)>, KvError> {
        self.directory()?
            .query(|view| read::opaques(view, number(table), b""))
            .await
    }

    /// Returns false if the row has been changed since `revision`.
    pub(crate) async fn put_shared_row(
        self: &Arc<Self>,
        table: u8,
        key: Bytes,
        revision: u64,
        value: Option<Bytes>,
    ) -> Result<bool, KvError> {
        let body = Body::PutOpaque(wire::PutOpaque {
            table: u32::from(table),
            key,
            value,
            revision,
        });
        match self.directory_command(body, WriteKind::Releasing).await? {
            Outcome::Done(_) => Ok(true),
            Outcome::Stale => Ok(false),
        }
    }

    pub(crate) async fn store_id(&self) -> Result<String, KvError> {
        let found = self.directory()?.query(|view| read::cluster(view)).await?;
        Ok(hex(&found.map(|cluster| cluster.id).unwrap_or_default()))
    }

    pub(crate) async fn ancestor_ids(&self) -> Result<Vec<String>, KvError> {
        let found = self
            .directory()?
            .query(|view| restored::ancestors(view))
            .await?;
        Ok(found.iter().map(|id| hex(id)).collect())
    }

    /// The applied index of group 0, if this node is its leader.
    pub(crate) fn led_directory(&self) -> Option<u64> {
        let directory = self.directory().ok()?;
        directory.leads().then(|| directory.replica.applied())
    }

    pub(crate) fn idle_directory(&self) -> Option<u64> {
        let directory = self.groups.find(GroupId::DIRECTORY)?;
        let applied = directory.replica.applied();
        directory.is_idle_and_connected().then_some(applied)
    }
}
