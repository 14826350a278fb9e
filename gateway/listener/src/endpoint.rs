//! Starts the task that serves a port.
//!
//! Other crates call these methods rather than the generic `listener::serve`, so that the request
//! path is compiled once, and with this crate's optimization.

use minikv_config::Limits;
use tokio::net::TcpListener;

use super::boxed_handler::BoxedHandler;
use super::connection::Handler;
use super::http_port::HttpPort;
use super::kv_port::AliasPort;
use super::listener;
use super::s3_port::S3Port;
use super::shutdown::Stop;
use super::tls::Tls;

/// A bound socket that does not accept connections yet.
pub struct Endpoint {
    socket: TcpListener,
    limits: Limits,
    tls: Option<Tls>,
    stop: Stop,
}

impl Endpoint {
    pub fn new(socket: TcpListener, limits: &Limits, tls: Option<Tls>, stop: Stop) -> Endpoint {
        Endpoint {
            socket,
            limits: limits.clone(),
            tls,
            stop,
        }
    }

    pub fn serve_s3(self, port: S3Port) {
        self.spawn(port);
    }

    pub fn serve_websites(self, port: &S3Port, console_url: Option<&str>) {
        self.spawn(port.for_websites(console_url));
    }

    /// Serves the HTTP port, including gRPC.
    pub fn serve_http(mut self, port: HttpPort) {
        self.tls = self.tls.map(Tls::with_http2);
        self.spawn(port);
    }

    /// Serves the port of `--kv-addr`.
    pub fn serve_keys(self, port: HttpPort) {
        self.serve_http1(AliasPort(port));
    }

    /// Serves any other handler, over HTTP/1.1 only.
    pub fn serve_http1(self, handler: impl Handler) {
        self.serve_boxed(BoxedHandler::new(handler));
    }

    fn serve_boxed(self, handler: BoxedHandler) {
        self.spawn(handler);
    }

    fn spawn(self, handler: impl Handler) {
        let Endpoint {
            socket,
            limits,
            tls,
            stop,
        } = self;
        tokio::spawn(listener::serve(socket, handler, limits, tls, stop));
    }
}
