//! Runs the AMQP library over a connection that minikv has opened, so that it has the address checks
//! and TLS settings of other targets.
//!
//! The library's I/O thread gets one end of a pipe. Closing the other end stops the thread, even during
//! a handshake with a broker that does not respond.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use async_compat::Compat;
use async_rs::traits::Reactor;
use async_rs::util::RuntimeParts;
use async_rs::{Runtime, Tokio};
use futures::future::ready;
use futures::{AsyncRead, AsyncWrite};
use lapin::uri::AMQPUri;
use lapin::{AsyncTcpStream, Connection, ConnectionProperties};
use minikv_service::outbound::broker::Stream;
use parking_lot::Mutex;
use tokio::io::{DuplexStream, copy_bidirectional, duplex};

use crate::{CLIENT_NAME, CLOSED, SocketTask};

const PIPE_BYTES: usize = 64 << 10;

pub async fn connect(
    mut stream: Box<dyn Stream>,
    login: AMQPUri,
) -> lapin::Result<(Connection, SocketTask)> {
    let (mut ours, theirs) = duplex(PIPE_BYTES);
    let socket = SocketTask::spawn(async move {
        if let Err(error) = copy_bidirectional(&mut stream, &mut ours).await {
            tracing::info!(%error, "an AMQP connection ended");
        }
    });
    let pipe = Mutex::new(Some(AsyncTcpStream::Plain(Compat::new(theirs))));
    let take_pipe = move |_, _| {
        ready(
            pipe.lock()
                .take()
                .ok_or_else(|| lapin::Error::from(io::Error::other(CLOSED))),
        )
    };
    let runtime = Runtime::new(RuntimeParts::new(
        Tokio::current(),
        PipeReactor(Tokio::current()),
    ));
    let properties = ConnectionProperties::default().with_connection_name(CLIENT_NAME.into());
    Ok((
        Connection::connector(login, runtime, take_pipe, properties).await?,
        socket,
    ))
}

/// Provides timers and the type of the pipe. It opens no sockets.
#[derive(Clone, Debug)]
struct PipeReactor(Tokio);

impl Reactor for PipeReactor {
    type TcpStream = Compat<DuplexStream>;
    type Sleep = <Tokio as Reactor>::Sleep;

    fn register<H: 'static>(
        &self,
        _: H,
    ) -> io::Result<impl AsyncRead + AsyncWrite + Send + Unpin + 'static> {
        Err::<Self::TcpStream, _>(io::ErrorKind::Unsupported.into())
    }

    fn sleep(&self, duration: Duration) -> Self::Sleep {
        self.0.sleep(duration)
    }

    fn interval(&self, period: Duration) -> impl futures::Stream<Item = Instant> + Send + 'static {
        self.0.interval(period)
    }

    fn tcp_connect_addr(
        &self,
        _: SocketAddr,
    ) -> impl Future<Output = io::Result<Self::TcpStream>> + Send + 'static {
        ready(Err(io::ErrorKind::Unsupported.into()))
    }
}
