#![allow(clippy::unwrap_used)]

use http::{Response, StatusCode};
use http_body_util::{BodyExt, Empty, Full};
use hyper::client::conn::http2::{SendRequest, handshake};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

use super::*;
use crate::listener;
use crate::shutdown::{Stopper, stopper};

/// Responds with the number of bytes given in the path. `/wait` takes half a second.
#[derive(Clone)]
struct Bytewise;

impl Handler for Bytewise {
    type Body = Full<Bytes>;

    const HTTP2: bool = true;

    async fn answer(&self, request: Request<ClientBody>, _: SocketAddr) -> Response<Full<Bytes>> {
        let path = &request.uri().path()[1..];
        if path == "wait" {
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        let length = path.parse().unwrap_or_default();
        Response::new(Full::new(vec![7; length].into()))
    }
}

struct Client {
    send: SendRequest<Empty<Bytes>>,
    connection: JoinHandle<hyper::Result<()>>,
}

impl Client {
    async fn connect(addr: SocketAddr) -> Client {
        let stream = TcpStream::connect(addr).await.unwrap();
        let shaking = handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (send, connection) = shaking.await.unwrap();
        let connection = tokio::spawn(connection);
        Client { send, connection }
    }

    async fn ask(&mut self, path: &str) -> hyper::Result<Response<Incoming>> {
        let request = Request::get(format!("http://localhost/{path}"));
        let request = request.body(Empty::new()).unwrap();
        self.send.ready().await?;
        self.send.send_request(request).await
    }

    /// Waits until the server has ended the connection.
    async fn ends(self) -> bool {
        let ended = tokio::time::timeout(Duration::from_secs(20), self.connection);
        ended.await.is_ok()
    }
}

async fn server(connections: u32) -> (SocketAddr, Stopper) {
    let port = listener::bind("127.0.0.1:0".parse().unwrap());
    let port = port.await.unwrap();
    let addr = port.local_addr().unwrap();
    let (stopper, stop) = stopper();
    let limits = Limits {
        connections,
        header_timeout_seconds: 1,
        idle_timeout_seconds: 1,
        stalled_download_seconds: 1,
        ..Limits::default()
    };
    tokio::spawn(listener::serve(port, Bytewise, limits, None, stop));
    (addr, stopper)
}

#[test]
fn http_2_is_detected_by_its_first_bytes() {
    assert!(is_begun_by(PREFACE) && is_begun_by(&PREFACE[..16]));
    assert!(is_begun_by(&[PREFACE, b"\0\0"].concat()));
    for other in [&b""[..], b"PUT /a HTTP/1.1\r\n", b"PRI * HTTP/2.1\r\n"] {
        assert!(!is_begun_by(other));
    }
}

/// A client that sends occasional requests does not have to reconnect, unless other clients need
/// its slot.
#[tokio::test]
async fn idle_connection_stays_open_until_slots_run_low() {
    let (addr, _stopper) = server(100).await;
    let mut client = Client::connect(addr).await;
    for _ in 0..2 {
        let answer = client.ask("10").await.unwrap();
        assert_eq!(answer.status(), StatusCode::OK);
        tokio::time::sleep(Duration::from_millis(2_500)).await;
    }
    let (addr, _stopper) = server(1).await;
    let mut client = Client::connect(addr).await;
    client.ask("10").await.unwrap();
    assert!(client.ends().await);
}

/// A client cannot hold memory and a slot by not reading a response.
#[tokio::test]
async fn unread_response_closes_its_connection() {
    let (addr, _stopper) = server(100).await;
    let mut client = Client::connect(addr).await;
    let long = 32 << 20;
    let read = client.ask(&long.to_string()).await.unwrap();
    let read = read.into_body().collect().await.unwrap();
    assert_eq!(read.to_bytes().len(), long);
    let _unread = client.ask(&long.to_string()).await.unwrap();
    assert!(client.ends().await);
}

#[tokio::test]
async fn in_flight_request_completes_during_shutdown() {
    let (addr, stopper) = server(100).await;
    let mut client = Client::connect(addr).await;
    let (answer, all) = tokio::join!(client.ask("wait"), async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        stopper.stop(Duration::from_secs(10)).await
    });
    assert!(answer.is_ok() && all);
    assert!(client.ends().await);
}
