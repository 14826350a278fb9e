//! The rate limits of tenants: one row of group 0 each. Gateways enforce them.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::ids::TenantId;
use minikv_base::types::KvError;
use minikv_proto::entry as wire;
use minikv_proto::rates::TenantRates;
use minikv_state::entry::Body;
use minikv_state::read;
use minikv_storage::engine::{EngineError, View};
use minikv_storage::log::WriteKind;
use prost::Message;

use super::Outcome;
use crate::shard::router::Router;

const TABLE: u8 = 11;

pub(super) fn of_tenant(view: &dyn View, tenant: TenantId) -> Result<TenantRates, EngineError> {
    let row = read::opaque(view, TABLE, &tenant.0.to_be_bytes())?.unwrap_or_default();
    TenantRates::decode(row.value).map_err(|_| super::lookup::malformed("a tenant's rate limits"))
}

impl Router {
    pub(crate) async fn tenant_rates(&self) -> Result<BTreeMap<TenantId, TenantRates>, KvError> {
        let directory = self.directory()?;
        let rows = directory.query(|view| read::opaques(view, TABLE, b""));
        let parse = |(key, row): (Bytes, Bytes)| {
            let tenant = TenantId(u64::from_be_bytes(key[..].try_into().ok()?));
            Some((tenant, TenantRates::decode(row).ok()?))
        };
        let parsed: Option<_> = rows.await?.into_iter().map(parse).collect();
        parsed.ok_or_else(|| KvError::Damaged("the rate limits of a tenant".to_owned()))
    }

    /// Returns the new limits. `change` runs again if they were changed concurrently.
    pub(crate) async fn change_tenant_rates(
        self: &Arc<Self>,
        tenant: TenantId,
        change: &(dyn Fn(TenantRates) -> TenantRates + Sync),
    ) -> Result<TenantRates, KvError> {
        let (directory, key) = (self.directory()?, tenant.0.to_be_bytes());
        loop {
            let stored = directory
                .query(|view| read::opaque(view, TABLE, &key))
                .await?;
            let old = TenantRates::decode(stored.as_ref().map_or(&[][..], |row| &row.value[..]))
                .map_err(|_| KvError::Damaged("the rate limits of a tenant".to_owned()))?;
            let rates = change(old);
            if rates == old {
                return Ok(rates);
            }
            let body = Body::PutOpaque(wire::PutOpaque {
                table: u32::from(TABLE),
                key: Bytes::copy_from_slice(&key),
                value: (rates != TenantRates::default())
                    .then(|| Bytes::from(rates.encode_to_vec())),
                revision: stored.map_or(0, |row| row.revision),
            });
            if let Outcome::Done(_) = self.directory_command(body, WriteKind::Releasing).await? {
                return Ok(rates);
            }
        }
    }
}
