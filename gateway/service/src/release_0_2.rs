//! Public items of release 0.2 that this crate no longer uses.
#![allow(deprecated, reason = "these items refer to each other")]

use std::sync::Arc;

use bytes::Bytes;
use minikv_cluster::kv::KvError;
use rustls::{ClientConfig, RootCertStore};
use secrecy::SecretString;
use tokio_rustls::TlsConnector;

use crate::outbound::Outbound;
use crate::outbound::address::TargetUrl;
use crate::outbound::client::{Connector, OutboundClient};
use crate::outbound::proxy::Proxies;
use crate::outbound::retry::RetryPolicy;
use crate::outbound::store::{
    RemoteStore, StoreCredentials, StoreError, StoreRequest, StoreResponse,
};
use crate::tenancy::identity::change::ChangeError;

#[deprecated(note = "use `Credentials`")]
pub struct Keys {
    pub access_key: String,
    pub secret_key: SecretString,
    pub region: String,
}

impl RemoteStore {
    #[deprecated(note = "use `Store::with`")]
    pub fn new(client: OutboundClient, _authority: &str, keys: Keys) -> RemoteStore {
        let credentials = StoreCredentials {
            access_key: keys.access_key,
            secret_key: keys.secret_key,
            session_token: None,
        };
        RemoteStore::with(
            client,
            Some(credentials),
            keys.region,
            RetryPolicy::TRANSFERS,
        )
    }

    #[deprecated(note = "use `Store::call`")]
    pub async fn ask(&self, request: StoreRequest, _now: u64) -> Result<StoreResponse, StoreError> {
        self.call(request).await
    }
}

impl OutboundClient {
    #[deprecated(note = "use `Client::with` and `Connector::trusting`")]
    pub fn trusting(url: TargetUrl, roots: RootCertStore) -> Result<OutboundClient, rustls::Error> {
        let provider = crate::outbound::trust::crypto_provider();
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let tls = TlsConnector::from(Arc::new(config));
        let connector = Connector {
            tls: Arc::new(move || Ok(tls.clone())),
            proxies: Proxies::default(),
            is_guarded: true,
        };
        Ok(OutboundClient::with(url, connector))
    }
}

impl Outbound {
    #[deprecated(note = "ignores the tenants that a target is restricted to")]
    pub async fn has(&self, name: &str) -> Result<bool, KvError> {
        Ok(self.definition(name).await?.0.is_some())
    }

    #[deprecated(note = "use `Outbound::site_for`, which checks the tenant")]
    pub async fn site(&self, name: &str) -> Result<(RemoteStore, Bytes), ChangeError> {
        let (site, row) = self.read_site(name).await?;
        Ok((self.store_of(name, &site)?, row))
    }
}
