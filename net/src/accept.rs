//! Inbound connections, from peers and from machines that want to join.
//!
//! Always true:
//! * a client without a node certificate of this cluster can only request to join;
//! * a rejected node is given the reason;
//! * handshakes and non-member connections have separate limits on number and duration, so join
//!   requests cannot lock out peers.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::future::pending;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use minikv_base::env::net::TrafficClass;
use minikv_base::env::task::race;
use minikv_base::env::{clock, descriptors};
use minikv_base::ids::NodeId;
use rustls::pki_types::CertificateDer;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;

use crate::connection::{Connection, Outgoing, Role, receive};
use crate::join::NotAdmitted;
use crate::trust::{UntrustedPeer, key_of};
use crate::wire::{self, Frame, Hello, LaneKind, frame::What};
use crate::{JoinAdmission, MAX_MESSAGE, Shared, grpc, join, socket, tls};

/// Timeout for the TLS handshake, and again for the first frame.
const HELLO_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_HANDSHAKES: usize = 128;
/// Timeout for a joining machine, which waits while the cluster commits entries for it.
const STRANGER_TIMEOUT: Duration = Duration::from_secs(40);
const MAX_STRANGERS: usize = 32;
const MAX_JOIN_REQUEST: usize = 64 << 10;

pub(crate) async fn accept(
    shared: Arc<Shared>,
    listener: TcpListener,
    admission: Arc<dyn JoinAdmission>,
) {
    let handshakes = Arc::new(Semaphore::new(descriptors::share(MAX_HANDSHAKES, 16)));
    let strangers = Arc::new(Semaphore::new(MAX_STRANGERS));
    loop {
        let Ok(slot) = handshakes.clone().acquire_owned().await else {
            return;
        };
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                descriptors::report_if_exhausted(&error);
                tracing::warn!(%error, "failed to accept a connection from a node");
                clock::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let (accepting, admission) = (shared.clone(), admission.clone());
        let strangers = strangers.clone();
        shared.spawn(async move {
            let Some(stream) = handshake(&accepting, stream).await else {
                return;
            };
            drop(slot);
            let chain = tls::shown(stream.get_ref().1.peer_certificates());
            let identified = accepting.identify(&chain);
            if let Err(UntrustedPeer::OtherAuthority { node } | UntrustedPeer::Clock { node }) =
                identified
                && !NodeId(node).is_gateway()
                // A starting node probes its own previous address.
                && node != accepting.node
            {
                let callers = &mut *accepting.rejected_callers.lock();
                let last = match identified {
                    Err(UntrustedPeer::Clock { .. }) => &mut callers.certified,
                    _ => &mut callers.unverified,
                };
                *last = Some((node, address.ip().to_canonical()));
            }
            let slot = match identified.is_ok() {
                true => None,
                false => match strangers.try_acquire_owned() {
                    Ok(slot) => Some(slot),
                    Err(_) => return,
                },
            };
            let socket = CancellationToken::new();
            let caller = Arc::new(InboundConnection {
                shared: accepting,
                admission,
                chain,
                socket: socket.clone(),
                slot,
            });
            socket.run_until_cancelled(caller.serve(stream)).await;
        });
    }
}

async fn handshake(shared: &Shared, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
    let acceptor = shared.tls.read().acceptor.clone();
    let configured = socket::configure(&stream);
    let accepted = acceptor.accept_with(stream, |session| {
        session.set_buffer_limit(Some(tls::SEND_BUFFER))
    });
    let handshake = clock::timeout(HELLO_TIMEOUT, accepted).await;
    let error = match (configured, handshake) {
        (Ok(()), Ok(Ok(stream))) => return Some(stream),
        (Err(error), _) | (_, Ok(Err(error))) => error.to_string(),
        (_, Err(error)) => error.to_string(),
    };
    tracing::debug!(error, "TLS handshake failed on the cluster port");
    None
}

/// The remote end of one connection.
struct InboundConnection {
    shared: Arc<Shared>,
    admission: Arc<dyn JoinAdmission>,
    chain: Vec<CertificateDer<'static>>,
    socket: CancellationToken,
    /// Held only by non-members.
    slot: Option<OwnedSemaphorePermit>,
}

impl InboundConnection {
    async fn serve(self: Arc<Self>, stream: TlsStream<TcpStream>) {
        let caller = self.clone();
        let service = service_fn(move |request| caller.clone().answer(request));
        let served = http2::Builder::new(grpc::Tasks(self.socket.clone()))
            .initial_stream_window_size(grpc::WINDOW)
            .initial_connection_window_size(grpc::WINDOW)
            .max_frame_size(grpc::MAX_HTTP_FRAME)
            .max_concurrent_streams(8)
            .serve_connection(TokioIo::new(stream), service);
        let too_long = async {
            clock::sleep(STRANGER_TIMEOUT).await;
            if self.slot.is_none() {
                pending::<()>().await;
            }
        };
        race(served, too_long).await;
    }

    async fn answer(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Result<Response<Body>, Infallible> {
        let answer = match request.uri().path() {
            grpc::LANE => self.open_lane(request.into_body(), Role::Main).await,
            grpc::EXTRA_LANE => self.open_lane(request.into_body(), Role::Extra).await,
            grpc::PROBE => self.probe(request.into_body()).await,
            grpc::JOIN => self.join(request.into_body()).await,
            other => Err(Status::unimplemented(format!("unknown method {other}"))),
        };
        Ok(answer.unwrap_or_else(Status::into_http))
    }

    async fn open_lane(&self, body: Incoming, role: Role) -> Result<Response<Body>, Status> {
        let shared = &self.shared;
        let node = shared.identify(&self.chain);
        let node = node.map_err(|stranger| Status::permission_denied(stranger.to_string()))?;
        if node == shared.node {
            let why = format!("both nodes have ID {node}; a data directory must not be copied");
            return Err(Status::permission_denied(why));
        }
        let mut frames = grpc::received::<Frame>(body, MAX_MESSAGE + grpc::FRAME_OVERHEAD);
        let hello = clock::timeout(HELLO_TIMEOUT, frames.message()).await;
        let Ok(Ok(Some(Frame {
            what: Some(What::Hello(hello)),
        }))) = hello
        else {
            return Err(Status::invalid_argument("missing hello frame"));
        };
        let lane = match hello.lane() {
            LaneKind::Urgent => TrafficClass::Urgent,
            LaneKind::Log => TrafficClass::Log,
            LaneKind::Bulk => TrafficClass::Bulk,
            LaneKind::Unknown => return Err(Status::invalid_argument("unknown traffic class")),
        };
        shared.reject_duplicate(node, hello.run).await?;
        let own = Hello {
            lane: hello.lane,
            run: shared.run,
        };
        let connection = Arc::new(Connection::new(
            node,
            key_of(self.chain.first()),
            own,
            self.socket.clone(),
        ));
        connection.set_run(hello.run);
        let peer = shared.peer_or_new(node);
        let outgoing = Outgoing::response(connection.clone(), peer.queue(lane).clone());
        shared.attach(&peer, lane, &connection, role);
        let receiving = receive(shared.clone(), peer, lane, connection, frames);
        shared.spawn(receiving);
        Ok(grpc::reply(Body::new(outgoing)))
    }

    async fn probe(&self, body: Incoming) -> Result<Response<Body>, Status> {
        let node = self.shared.identify(&self.chain);
        let node = node.map_err(|stranger| Status::permission_denied(stranger.to_string()))?;
        let mut requests = grpc::received::<Hello>(body, MAX_MESSAGE);
        let Ok(Ok(Some(hello))) = clock::timeout(HELLO_TIMEOUT, requests.message()).await else {
            return Err(Status::invalid_argument("missing hello"));
        };
        self.shared.reject_duplicate(node, hello.run).await?;
        Ok(grpc::reply_with(&Hello::default()))
    }

    async fn join(&self, body: Incoming) -> Result<Response<Body>, Status> {
        let mut requests = grpc::received::<wire::JoinRequest>(body, MAX_JOIN_REQUEST);
        let asked = clock::timeout(HELLO_TIMEOUT, requests.message()).await;
        let Ok(Ok(Some(asked))) = asked else {
            return Err(Status::invalid_argument("missing join request"));
        };
        let host = asked.replaces_host.clone();
        let asked = join::request_of(asked, &self.chain)
            .ok_or_else(|| Status::invalid_argument("missing public key"))?;
        let joined = if host.is_empty() {
            self.admission.admit(asked).await
        } else {
            self.admission.admit_in_place_of(asked, host).await
        };
        let joined = joined.map_err(|why| match why {
            NotAdmitted::Refused(why) => Status::permission_denied(why),
            NotAdmitted::NotNow(why) => Status::unavailable(why),
        })?;
        Ok(grpc::reply_with(&join::reply_to_wire(joined)))
    }
}
