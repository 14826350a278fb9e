//! Publishes events over one connection to a broker, and replaces that connection after any failure.
//!
//! Always true: `Publisher::publish` succeeds only after the broker has acknowledged the message or
//! rejected its size. It returns within `TIMEOUT`, plus any pause that the broker has asked for.
//!
//! Elsewhere: the brokers' protocols (`minikv-brokers`), order and back-off (`delivery_queue`).

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use minikv_base::env::clock::{self, Instant, timeout};
use minikv_config::targets::TargetSettings;
use parking_lot::Mutex;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;

use super::address::{self, TargetUrl};
pub use super::client::Stream;
use super::client::{self, SendError};

/// For connecting and the acknowledgement together.
const TIMEOUT: Duration = Duration::from_secs(30);

pub type BrokerError = Box<dyn Error + Send + Sync>;

/// Opens an authenticated connection.
pub type ConnectBroker =
    for<'a> fn(&'a BrokerTarget) -> BoxFuture<'a, Result<Box<dyn BrokerConnection>, BrokerError>>;

/// A target's final response to a message. Anything else is an error, and is retried.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delivery {
    Accepted,
    /// The target stated that this message exceeds its size limit.
    TooLarge,
}

/// Dropping a connection closes it.
#[async_trait]
pub trait BrokerConnection: Send + Sync {
    /// Waits for the broker's response. Called concurrently for different keys.
    async fn publish(&self, message: &EventMessage) -> Result<Delivery, BrokerError>;

    /// The time before which the broker wants no further message.
    fn paused_until(&self) -> Option<Instant> {
        None
    }
}

pub struct EventMessage {
    /// For example, `s3:ObjectCreated:Put`.
    pub event: &'static str,
    pub bucket: String,
    /// `BUCKET/KEY`.
    pub key: String,
    /// One record, or none in a test event.
    pub records: Vec<Value>,
}

impl EventMessage {
    pub fn test() -> EventMessage {
        EventMessage {
            event: "s3:TestEvent",
            bucket: String::new(),
            key: String::new(),
            records: Vec::new(),
        }
    }

    pub fn body(&self) -> Vec<u8> {
        let body = json!({ "EventName": self.event, "Key": self.key, "Records": self.records });
        body.to_string().into_bytes()
    }
}

#[derive(Clone)]
pub struct BrokerTarget {
    pub settings: TargetSettings,
    pub tls: Option<TlsConnector>,
}

impl BrokerTarget {
    fn servers(&self) -> impl Iterator<Item = TargetUrl> {
        self.settings
            .servers
            .iter()
            .map(|(host, port)| TargetUrl::origin(false, host, *port))
    }

    /// Connects to a checked address of the server, with TLS if the URL asks for it.
    pub async fn open(&self) -> Result<Box<dyn Stream>, BrokerError> {
        let (host, port) = self
            .settings
            .servers
            .first()
            .ok_or("the URL has no server")?;
        self.open_at(host, *port).await
    }

    /// Like `open`, for any server of a cluster.
    pub async fn open_at(&self, host: &str, port: u16) -> Result<Box<dyn Stream>, BrokerError> {
        let server = TargetUrl::origin(false, host, port);
        let stream: Box<dyn Stream> = Box::new(client::connect_tcp(&server, true).await?);
        let Some(tls) = &self.tls else {
            return Ok(stream);
        };
        let name = ServerName::try_from(server.host().to_owned())?;
        let failed = |cause| SendError::Tls(server.host_and_port(), cause);
        Ok(Box::new(tls.connect(name, stream).await.map_err(failed)?))
    }

    /// `HOST:PORT` of the servers that resolve, for a library that opens its own sockets. It chooses
    /// the address, so all of them must be allowed.
    pub async fn checked_servers(&self) -> Result<Vec<String>, SendError> {
        let (mut servers, mut failure) = (Vec::new(), None);
        for server in self.servers().collect::<Vec<_>>() {
            match client::resolve(&server).await {
                Ok(addresses) => {
                    addresses.into_iter().try_for_each(address::check)?;
                    servers.push(server.host_and_port());
                }
                Err(error) => failure = Some(error),
            }
        }
        failure
            .filter(|_| servers.is_empty())
            .map_or(Ok(servers), Err)
    }
}

/// One attempt to connect. Concurrent messages share its outcome.
type Attempt = OnceCell<Result<Box<dyn BrokerConnection>, BrokerError>>;

pub(super) struct Publisher {
    target: BrokerTarget,
    connect: ConnectBroker,
    current: Mutex<Arc<Attempt>>,
}

impl Publisher {
    pub fn new(target: BrokerTarget, connect: ConnectBroker) -> Publisher {
        Publisher {
            target,
            connect,
            current: Mutex::default(),
        }
    }

    pub async fn publish(&self, message: &EventMessage) -> Result<Delivery, SendError> {
        let attempt = self.current.lock().clone();
        // A message that timed out during the pause would still be stored, and then be sent again.
        while let Some(Ok(connection)) = attempt.get()
            && let Some(end) = connection.paused_until().filter(|end| *end > clock::now())
        {
            if end > clock::now() + TIMEOUT {
                return Err(SendError::Store(
                    "the broker has paused delivery; raise its quota".to_owned(),
                ));
            }
            clock::sleep_until(end).await;
        }
        let failed = |error: &BrokerError| SendError::Store(error.to_string());
        let publishing = async {
            let connection = attempt.get_or_init(|| (self.connect)(&self.target)).await;
            let connection = connection.as_ref().map_err(failed)?;
            connection
                .publish(message)
                .await
                .map_err(|error| failed(&error))
        };
        let result = timeout(TIMEOUT, publishing)
            .await
            .unwrap_or(Err(SendError::Stalled(TIMEOUT)));
        let mut current = self.current.lock();
        if result.is_err() && Arc::ptr_eq(&current, &attempt) {
            *current = Arc::default();
        }
        result
    }
}
