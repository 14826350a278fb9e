//! Dials a peer, opening one connection for each traffic class that lacks one.
//!
//! Always true:
//! * the first attempt starts immediately; retries back off with jitter, up to a second or two;
//! * a repeated error is logged once, not on every attempt;
//! * the address is resolved on every attempt.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use hyper::client::conn::http2;
use hyper::client::conn::http2::SendRequest;
use hyper::rt::Executor;
use hyper_util::rt::TokioIo;
use minikv_base::env::net::TrafficClass;
use minikv_base::env::task::race;
use minikv_base::env::{clock, host, random};
use rustls::pki_types::CertificateDer;
use tokio::net::{TcpStream, lookup_host};
use tokio_rustls::TlsConnector;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::body::Body;

use crate::connection::{Connection, Outgoing, Role, receive};
use crate::peer::Peer;
use crate::trust::{UntrustedPeer, key_of};
use crate::wire::{Frame, Hello, LaneKind, frame::What};
use crate::{MAX_MESSAGE, Shared, grpc, socket, tls};

/// Timeout for one connection, from name resolution to the peer's hello.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout per resolved address, so that an unresponsive one leaves time to try the next.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);
/// Short, because a dying process may still accept the first attempt, and an election waits for the
/// refusal of the second.
const FIRST_PAUSE: Duration = Duration::from_millis(25);
/// Delay before redialing a peer that closes each connection immediately.
const REDIAL_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_millis(1_500);
/// A new node dials its predecessor, at its own address, until it learns of that node's removal.
const REMOVAL_KNOWN_WITHIN: Duration = Duration::from_secs(5);

/// Why a peer is not connected. The message is appended to "node 3 at HOST:PORT".
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("cannot be reached: {0}")]
    Unreachable(io::Error),
    #[error("does not speak the minikv node protocol: {0}")]
    NotTls(io::Error),
    #[error("does not respond")]
    Timeout,
    #[error("identifies as node {0}; correct the address of one of the two nodes")]
    OtherNode(u64),
    #[error("appears to have been replaced by the new node {0}")]
    Replaced(u64),
    #[error("is not trusted: {0}")]
    Stranger(#[from] UntrustedPeer),
    #[error("rejects this node: {0}")]
    Refused(String),
    #[error("rejects this node: {}", UntrustedPeer::Removed { node: *.0 })]
    Removed(u64),
    #[error("dropped the connection: {0}")]
    Broken(String),
}

/// Dials until every traffic class has a connection, or none is needed any longer.
pub(crate) async fn dial(shared: Arc<Shared>, peer: Arc<Peer>) {
    let (mut pause, began) = (FIRST_PAUSE, clock::now());
    if peer.begin_to_dial() {
        clock::sleep(REDIAL_PAUSE).await;
    }
    loop {
        let missing = peer.missing();
        if missing.is_empty() && peer.has_dialed() {
            return;
        }
        let attempts = missing
            .into_iter()
            .map(|lane| connect(&shared, &peer, lane, Role::Main));
        let failed = join_all(attempts).await.into_iter().find_map(Result::err);
        if let Some(error) = failed {
            let error = match error {
                DialError::OtherNode(node)
                    if node > peer.node && began.elapsed() < REMOVAL_KNOWN_WITHIN =>
                {
                    DialError::Replaced(node)
                }
                error => error,
            };
            let address = peer.address();
            let text = format!("node {} at {address} {error}", peer.node);
            // A peer without an address was removed during the attempt.
            let is_expected = address.is_empty() || matches!(error, DialError::Replaced(_));
            if peer.failed(&text, matches!(error, DialError::Removed(_))) && !is_expected {
                tracing::warn!(node = peer.node, "{text}");
                let is_refused = matches!(&error, DialError::Unreachable(cause) if cause.kind() == io::ErrorKind::ConnectionRefused);
                if is_refused && !peer.queue(TrafficClass::Urgent).is_connected() {
                    shared.inbox.put_refusal(peer.node);
                }
            }
        } else if peer.has_dialed() {
            return;
        }
        let jitter = random::below(pause.as_millis() as u64);
        let wait = clock::sleep(pause / 2 + Duration::from_millis(jitter));
        race(wait, peer.has_moved.notified()).await;
        pause = (pause * 2).min(LONGEST_PAUSE);
        if !peer.is_still_wanted() {
            return;
        }
    }
}

pub(crate) async fn connect(
    shared: &Arc<Shared>,
    peer: &Arc<Peer>,
    lane: TrafficClass,
    role: Role,
) -> Result<(), DialError> {
    let connected = clock::timeout(TIMEOUT, connect_lane(shared, peer, lane, role)).await;
    connected.unwrap_or(Err(DialError::Timeout))
}

async fn connect_lane(
    shared: &Arc<Shared>,
    peer: &Arc<Peer>,
    lane: TrafficClass,
    role: Role,
) -> Result<(), DialError> {
    let tls = shared.tls.read().connector.clone();
    let Connected {
        mut http,
        chain,
        socket,
    } = connect_tls(&peer.address(), &tls).await?;
    let closing = CloseUnlessUsed(Some(socket.clone()));
    let node = shared.identify(&chain)?;
    if node != peer.node {
        return Err(DialError::OtherNode(node));
    }
    let hello = Hello {
        lane: kind_of(lane) as i32,
        run: shared.run,
    };
    let connection = Arc::new(Connection::new(
        shared.node,
        key_of(chain.first()),
        hello,
        socket,
    ));
    let outgoing = Outgoing::request(connection.clone(), peer.queue(lane).clone());
    let method = match role {
        Role::Main => grpc::LANE,
        Role::Extra => grpc::EXTRA_LANE,
    };
    let frames = grpc::call::<Frame>(
        &mut http,
        method,
        Body::new(outgoing),
        MAX_MESSAGE + grpc::FRAME_OVERHEAD,
    );
    // The protocol has no code for a removal. Every release reports it with this text.
    let removed = UntrustedPeer::Removed { node: shared.node }.to_string();
    let refused = |status: tonic::Status| match status.code() {
        Code::PermissionDenied if status.message() == removed => DialError::Removed(shared.node),
        Code::PermissionDenied | Code::AlreadyExists => DialError::Refused(grpc::cause(&status)),
        _ => DialError::Broken(grpc::cause(&status)),
    };
    let mut frames = frames.await.map_err(refused)?;
    match frames.message().await.map_err(refused)? {
        Some(Frame {
            what: Some(What::Hello(hello)),
        }) => connection.set_run(hello.run),
        _ => return Err(DialError::Broken("missing hello frame".to_owned())),
    }
    closing.keep();
    shared.attach(peer, lane, &connection, role);
    shared.spawn({
        let (shared, peer) = (shared.clone(), peer.clone());
        async move {
            receive(shared, peer, lane, connection, frames).await;
            // Dropping the last handle closes the connection.
            drop(http);
        }
    });
    Ok(())
}

fn kind_of(lane: TrafficClass) -> LaneKind {
    match lane {
        TrafficClass::Urgent => LaneKind::Urgent,
        TrafficClass::Log => LaneKind::Log,
        TrafficClass::Bulk => LaneKind::Bulk,
    }
}

/// Closes a socket when an attempt fails halfway.
struct CloseUnlessUsed(Option<CancellationToken>);

impl CloseUnlessUsed {
    fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for CloseUnlessUsed {
    fn drop(&mut self) {
        if let Some(socket) = &self.0 {
            socket.cancel();
        }
    }
}

/// Tries each address of a host name in turn.
async fn connect_tcp(address: &str) -> io::Result<TcpStream> {
    let mut last = io::Error::new(
        io::ErrorKind::NotFound,
        "the host name resolves to no address",
    );
    let found: Vec<_> = match lookup_host(address).await {
        Ok(found) => found.collect(),
        Err(cause) => host::resolve_own_name(address).ok_or(cause)?,
    };
    for address in found {
        match clock::timeout(ADDRESS_TIMEOUT, TcpStream::connect(address)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => last = error,
            Err(_) => last = io::ErrorKind::TimedOut.into(),
        }
    }
    Err(last)
}

/// An HTTP/2 connection to a peer that holds the private key of `chain[0]`.
pub(crate) struct Connected {
    pub http: SendRequest<Body>,
    pub chain: Vec<CertificateDer<'static>>,
    /// Cancel this to close the connection.
    pub socket: CancellationToken,
}

pub(crate) fn connect_tls<'a>(
    address: &'a str,
    tls: &'a TlsConnector,
) -> BoxFuture<'a, Result<Connected, DialError>> {
    Box::pin(async move {
        let stream = connect_tcp(address).await.map_err(DialError::Unreachable)?;
        socket::configure(&stream).map_err(DialError::Unreachable)?;
        let name = tls::server_name().map_err(DialError::Unreachable)?;
        let connected = tls.connect_with(name, stream, |session| {
            session.set_buffer_limit(Some(tls::SEND_BUFFER))
        });
        let stream = connected.await.map_err(DialError::NotTls)?;
        let chain = tls::shown(stream.get_ref().1.peer_certificates());
        let socket = CancellationToken::new();
        let tasks = grpc::Tasks(socket.clone());
        let handshake = http2::Builder::new(tasks.clone())
            .initial_stream_window_size(grpc::WINDOW)
            .initial_connection_window_size(grpc::WINDOW)
            .max_frame_size(grpc::MAX_HTTP_FRAME)
            .handshake(TokioIo::new(stream));
        let (http, connection) = handshake
            .await
            .map_err(|error| DialError::Broken(grpc::text(&error)))?;
        tasks.execute(async move {
            if let Err(error) = connection.await {
                tracing::debug!(error = grpc::text(&error), "connection to a node was lost");
            }
        });
        Ok(Connected {
            http,
            chain,
            socket,
        })
    })
}
