//! Sends messages to a target of any kind, with its credentials and TLS settings.

use std::sync::Arc;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, StatusCode};
use minikv_config::targets::TargetSettings;
use minikv_model::object::dates::rfc3339;
use minikv_model::object::target_kind::TargetKind;
use rustls::ClientConfig;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use serde_json::json;
use tokio_rustls::TlsConnector;

use super::address::TargetUrl;
use super::broker::{BrokerTarget, ConnectBroker, Delivery, EventMessage, Publisher};
use super::client::{Connector, OutboundClient, SendError, require_success};
use super::trust::{Trusted, unverified_connector};

/// Few events are smaller. A lower limit is a mistake in the target, and must not discard its backlog.
const SMALL_EVENT_BYTES: usize = 1024;

pub(super) enum Sender {
    Webhook(Box<OutboundClient>, HeaderMap),
    Broker(Publisher),
}

impl Sender {
    /// Does not connect.
    pub fn new(
        settings: TargetSettings,
        brokers: Option<ConnectBroker>,
    ) -> Result<Sender, SendError> {
        let tls = tls_connector(&settings).map_err(SendError::Trust)?;
        if settings.kind != TargetKind::Webhook {
            let missing = || SendError::Store("this program has no broker clients".to_owned());
            let publisher =
                Publisher::new(BrokerTarget { settings, tls }, brokers.ok_or_else(missing)?);
            return Ok(Sender::Broker(publisher));
        }
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let bearer = settings.get("token").map(|token| format!("Bearer {token}"));
        if let Some(value) = bearer.as_deref().or(settings.get("authorization")) {
            let mut value = HeaderValue::from_bytes(value.as_bytes())
                .map_err(|cause| SendError::Request(cause.into()))?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        let mut connector = Connector::trusting(Trusted::system());
        if let Some(tls) = tls {
            connector.tls = Arc::new(move || Ok(tls.clone()));
        }
        let client = OutboundClient::with(TargetUrl::parse(&settings.url)?, connector);
        Ok(Sender::Webhook(Box::new(client), headers))
    }

    pub async fn send(&self, message: &EventMessage) -> Result<Delivery, SendError> {
        let delivery = match self {
            Sender::Webhook(client, headers) => {
                let response = client.post(headers, &message.body().into()).await?;
                // With `Retry-After`, the limit is temporary.
                if response.status() == StatusCode::PAYLOAD_TOO_LARGE
                    && !response.headers().contains_key(RETRY_AFTER)
                {
                    Delivery::TooLarge
                } else {
                    require_success(response.status())?;
                    Delivery::Accepted
                }
            }
            Sender::Broker(publisher) => publisher.publish(message).await?,
        };
        if delivery == Delivery::TooLarge && message.body().len() <= SMALL_EVENT_BYTES {
            return Err(SendError::Store(
                "it rejects even a small event as too large; raise its size limit".to_owned(),
            ));
        }
        Ok(delivery)
    }

    pub(crate) async fn send_test(&self, now_ms: u64) -> Result<(), SendError> {
        let message = EventMessage::test();
        let Sender::Webhook(client, headers) = self else {
            return self.send(&message).await.map(drop);
        };
        let body = json!({ "Service": "minikv", "Event": message.event, "Time": rfc3339(now_ms) });
        let response = client.post(headers, &Bytes::from(body.to_string())).await?;
        require_success(response.status())
    }
}

/// `None` for a URL without TLS.
pub(super) fn tls_connector(settings: &TargetSettings) -> Result<Option<TlsConnector>, String> {
    if !settings.has_tls {
        return Ok(None);
    }
    let trusted = match settings.get("ca") {
        Some(pem) => Trusted {
            system: settings.is_on("system-cas"),
            ..Trusted::of_pem(pem, "ca")?
        },
        None => Trusted::system(),
    };
    let connector = if settings.is_on("tls-skip-verify") {
        unverified_connector()
    } else {
        trusted.connector()
    };
    let connector =
        connector.map_err(|cause| format!("the CA certificates cannot be used: {cause}"))?;
    let Some(chain) = settings.get("client-cert") else {
        return Ok(Some(connector));
    };
    let chain = Trusted::of_pem(chain, "client-cert")?.listed;
    // The parser's error could quote the key.
    let key = PrivateKeyDer::from_pem_slice(settings.value("client-key").as_bytes())
        .map_err(|_| "the client-key file has no unencrypted private key in PEM format")?;
    let mut config = ClientConfig::clone(connector.config());
    let identity = CertifiedKey::from_der(chain, key, config.crypto_provider())
        .map_err(|cause| format!("client-cert and client-key are not a usable pair: {cause}"))?;
    config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity));
    Ok(Some(Arc::new(config).into()))
}
