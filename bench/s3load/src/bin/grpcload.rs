//! Sends prepared unary gRPC calls in a closed loop, and prints their number and the seconds taken.
//! `bench/run.sh keys` prepares the calls, so this program knows no service.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Buf, Bytes};
use http_body_util::{BodyExt, Full};
use hyper::Request;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;

const USAGE: &str =
    "grpcload HOST:PORT[,..] METHOD FILE CLIENTS SECONDS AUTHORIZATION RESPONSE_BYTES

  FILE            request messages, each with its five-byte gRPC prefix; they are sent in turn
  AUTHORIZATION   the value of that header, or empty
  RESPONSE_BYTES  MIN-MAX: a response message of another length is an error";
/// The flag for compression, and the length.
const PREFIX: usize = 5;

type Failure = Box<dyn Error + Send + Sync>;

struct Load {
    method: String,
    messages: Vec<Bytes>,
    authorization: String,
    response_bytes: std::ops::RangeInclusive<usize>,
    clients: usize,
    end: Instant,
}

fn split_messages(mut file: Bytes) -> Result<Vec<Bytes>, Failure> {
    let mut messages = Vec::new();
    while let Some(mut len) = file.get(1..PREFIX) {
        let len = PREFIX + len.get_u32() as usize;
        if len > file.len() {
            break;
        }
        messages.push(file.split_to(len));
    }
    if messages.is_empty() || !file.is_empty() {
        return Err("the file is empty or ends within a message".into());
    }
    Ok(messages)
}

async fn connect(address: &str) -> Result<SendRequest<Full<Bytes>>, Failure> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    let builder = Builder::new(TokioExecutor::new());
    let (sender, connection) = builder.handshake(TokioIo::new(stream)).await?;
    // If the connection fails, so does the next call.
    tokio::spawn(connection);
    Ok(sender)
}

/// Returns the number of calls.
async fn client(
    load: Arc<Load>,
    address: String,
    mut sender: SendRequest<Full<Bytes>>,
    first: usize,
) -> Result<usize, Failure> {
    let uri: hyper::Uri = format!("http://{address}{}", load.method).parse()?;
    let mut calls = 0;
    while Instant::now() < load.end {
        let message = &load.messages[(first + calls * load.clients) % load.messages.len()];
        let mut request = Request::post(uri.clone())
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        if !load.authorization.is_empty() {
            request = request.header("authorization", &load.authorization);
        }
        let response = sender.send_request(request.body(Full::new(message.clone()))?);
        let (head, body) = response.await?.into_parts();
        let body = body.collect().await?;
        let trailers = body.trailers().unwrap_or(&head.headers);
        if trailers
            .get("grpc-status")
            .is_none_or(|status| status != "0")
        {
            return Err(format!("a call failed: {trailers:?}").into());
        }
        let len = body.aggregate().remaining().saturating_sub(PREFIX);
        if !load.response_bytes.contains(&len) {
            return Err(format!("unexpected response of {len} bytes").into());
        }
        calls += 1;
    }
    Ok(calls)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [
        addresses,
        method,
        file,
        clients,
        seconds,
        authorization,
        response_bytes,
    ] = &args[..]
    else {
        eprintln!("{USAGE}");
        std::process::exit(2);
    };
    let (min, max) = response_bytes.split_once('-').ok_or("expected MIN-MAX")?;
    let messages = split_messages(std::fs::read(file)?.into())?;
    let mut connections = Vec::new();
    for address in addresses.split(',') {
        connections.push((address.to_owned(), connect(address).await?));
    }
    let began = Instant::now();
    let load = Arc::new(Load {
        method: method.clone(),
        messages,
        authorization: authorization.clone(),
        response_bytes: min.parse()?..=max.parse()?,
        clients: clients.parse()?,
        end: began + Duration::try_from_secs_f64(seconds.parse()?)?,
    });
    let clients = (0..load.clients).zip(connections.into_iter().cycle());
    let clients: Vec<_> = clients
        .map(|(first, (address, sender))| {
            tokio::spawn(client(load.clone(), address, sender, first))
        })
        .collect();
    let mut calls = 0;
    for client in clients {
        calls += client.await??;
    }
    println!("{calls} {:.3}", began.elapsed().as_secs_f64());
    Ok(())
}
