//! The ports that clients connect to: binding them, accepting on them, and draining them.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use minikv_base::env::descriptors;
use minikv_config::{Config, ListenAddr, ServerRole};
use minikv_listener::endpoint::Endpoint;
use tokio::net::TcpListener;

use crate::http_port::HttpPort;
use crate::s3_port::S3Port;
use crate::shutdown::{Stop, Stopper, stopper};
use crate::tls::Tls;
use crate::tls::startup::Certificate;
use crate::{ServeError, listener, lock_holder};

/// Bound sockets that do not accept connections yet.
pub(crate) struct Sockets {
    pub s3: TcpListener,
    pub http: TcpListener,
    keys: Option<TcpListener>,
    website: Option<TcpListener>,
}

/// How clients reach this server.
pub(crate) struct Addresses {
    pub s3: ListenAddr,
    pub http: ListenAddr,
    pub website: Option<ListenAddr>,
    pub tls: bool,
    /// The CA of `--tls auto`.
    pub ca_cert: Option<PathBuf>,
}

/// Ports that accept connections.
pub(crate) struct OpenPorts {
    s3: Stopper,
    s3_stop: Stop,
    http: Stopper,
}

impl Sockets {
    pub async fn bind(config: &Config) -> Result<Sockets, ServeError> {
        let s3 = listen("s3-addr", config.s3_addr, config).await?;
        let http = listen("http-addr", config.http_addr, config).await?;
        let keys = match config.kv_addr {
            Some(addr) => Some(listen("kv-addr", addr, config).await?),
            None => None,
        };
        let website = match config.website_addr {
            Some(addr) => Some(listen("website-addr", addr, config).await?),
            None => None,
        };
        Ok(Sockets {
            s3,
            http,
            keys,
            website,
        })
    }

    pub fn addresses(&self, config: &Config, certificate: &Certificate) -> Addresses {
        let website = self.website.as_ref().zip(config.website_addr);
        Addresses {
            website: website.map(|(listener, addr)| bound(listener, addr)),
            s3: bound(&self.s3, config.s3_addr),
            http: bound(&self.http, config.http_addr),
            tls: certificate.watched.is_some(),
            ca_cert: certificate.ca_cert.clone(),
        }
    }

    pub fn accept(
        self,
        config: &Config,
        s3_port: S3Port,
        http_port: HttpPort,
        tls: Option<Tls>,
    ) -> OpenPorts {
        descriptors::wait_from_now_on();
        let limits = &config.limits;
        let s3_port = s3_port.with_http(http_port.clone());
        let (s3, s3_stop) = stopper();
        let (http, http_stop) = stopper();
        if let Some((website, addr)) = self.website.zip(config.website_addr) {
            tracing::info!(address = %bound(&website, addr), "serving websites");
            Endpoint::new(website, limits, tls.clone(), s3_stop.clone())
                .serve_websites(&s3_port, config.console_url.as_deref());
        }
        Endpoint::new(self.s3, limits, tls.clone(), s3_stop.clone()).serve_s3(s3_port);
        if let Some(keys) = self.keys {
            Endpoint::new(keys, limits, None, http_stop.clone()).serve_keys(http_port.clone());
        }
        Endpoint::new(self.http, limits, tls, http_stop).serve_http(http_port);
        OpenPorts { s3, s3_stop, http }
    }
}

impl Addresses {
    /// The URL of a port for clients on this machine.
    pub fn url(&self, port: ListenAddr) -> String {
        let scheme = if self.tls { "https" } else { "http" };
        format!("{scheme}://{}", port.for_clients())
    }
}

impl OpenPorts {
    /// For a task that ends with the S3 port.
    pub(crate) fn s3_stop(&self) -> Stop {
        self.s3_stop.clone()
    }

    /// Lets running requests complete, and aborts those that exceed `limit`.
    pub async fn drain(self, limit: Duration) {
        let began = Instant::now();
        // A port has drained when its last `Stop` is dropped.
        drop(self.s3_stop);
        if !self.s3.stop(limit).await {
            tracing::warn!("aborted requests that exceeded the drain time");
        }
        // Probes are served until the end, so that they report "not ready" instead of failing.
        let left = limit.saturating_sub(began.elapsed());
        self.http.stop(left.max(Duration::from_secs(1))).await;
    }
}

pub(crate) async fn listen(
    setting: &'static str,
    addr: ListenAddr,
    config: &Config,
) -> Result<TcpListener, ServeError> {
    listener::bind(addr.0)
        .await
        .map_err(|cause| ServeError::Listen {
            setting,
            addr: addr.0,
            cause,
            holder: match config.role {
                ServerRole::Node => lock_holder::of(&config.data_dir),
                ServerRole::Gateway => None,
            },
        })
}

/// The address with the port that was actually bound. Tests request port 0.
fn bound(listener: &TcpListener, configured: ListenAddr) -> ListenAddr {
    listener.local_addr().map_or(configured, ListenAddr)
}
