//! Listens on MinIO's old address, and forwards each request to minikv with its signature intact.
//!
//! The server rejects a request whose key is not moved, so every request must be repeatable. A small
//! body is therefore buffered, and a large one is sent only after a probe with the same headers.
//!
//! Always true: the front neither parses nor authorizes an S3 request.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{self, StreamExt, TryStreamExt};
use http::header::{CONNECTION, CONTENT_LENGTH, CONTENT_TYPE};
use http::request::Parts;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::{Frame, Incoming};
use minikv_base::env::clock::{self, timeout};
use minikv_base::jobs::Jobs;
use minikv_client::CliClient;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::note;
use minikv_config::Limits;
use minikv_listener::endpoint::Endpoint;
use minikv_model::object::moving::{HEADER, MoveNeed, MovePass, MoveStep};
use minikv_model::object::token::TokenKey;
use minikv_s3::error::refusal;
use minikv_server::body::{BodyError, ClientBody};
use minikv_server::connection::Handler;
use minikv_server::shutdown::{Stopper, stopper};
use minikv_server::tls::Tls;
use minikv_server::tls::pair::Pair;
use minikv_server::tls::renew::{CertificateSource, WatchedCertificate};
use minikv_service::outbound::client::{OutboundClient, Outgoing, whole};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::MoveArgs;
use super::demand::{Demand, Supply};
use super::page::MergedPage;
use crate::import::documents::parsed;
use crate::import::{headers, transfer};

/// This also holds the fields that precede the file in a form.
const SMALL_BODY: u64 = 64 << 10;
/// The server reads the document of a POST before it knows the keys.
const MAX_DOCUMENT: u64 = 4 << 20;
const MAX_LARGE_DOCUMENTS: usize = 16;
/// A listing with metadata can need one round for each of its entries.
const MAX_ROUNDS: usize = 1_010;
/// A client that waits for a copy gets status 503 after this time, which is less than the timeouts of AWS SDKs.
const MAX_WAIT: Duration = Duration::from_secs(25);
const DRAIN_TIME: Duration = Duration::from_secs(5);

/// A thread of its own, so that copying does not delay requests.
struct FrontThread(Option<Runtime>);

impl Drop for FrontThread {
    fn drop(&mut self) {
        self.0
            .take()
            .into_iter()
            .for_each(Runtime::shutdown_background);
    }
}

pub struct Socket {
    thread: FrontThread,
    listener: TcpListener,
    tls: Option<(Tls, WatchedCertificate)>,
}

pub struct Serving {
    stopper: Stopper,
    _thread: FrontThread,
}

impl Serving {
    pub async fn stop(self) {
        self.stopper.stop(DRAIN_TIME).await;
    }
}

impl Socket {
    /// Clients can connect from now on, and wait until `serve`.
    pub async fn bind(address: SocketAddr, args: &MoveArgs) -> Result<Socket, Failure> {
        let mut tls = None;
        if let Some((cert, key)) = args.tls_cert.clone().zip(args.tls_key.clone()) {
            let invalid =
                |cause: &dyn std::error::Error| Failure::new(Exit::Usage, cause.to_string());
            let watched = WatchedCertificate::begin(CertificateSource::Files(Pair { cert, key }));
            let watched = watched.map_err(|cause| invalid(&cause))?;
            let acceptor = Tls::new(watched.current(), &Limits::default());
            tls = Some((acceptor.map_err(|cause| invalid(&cause))?, watched));
        }
        minikv_server::descriptors::raise_limit();
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build();
        let runtime = runtime.map_err(|cause| Failure::io("cannot start", &cause))?;
        let bound = runtime.spawn(minikv_server::listener::bind(address));
        let thread = FrontThread(Some(runtime));
        let listener = bound
            .await
            .map_err(io::Error::other)
            .flatten()
            .map_err(|cause| {
                let failure = Failure::io(format!("cannot listen on {address}"), &cause);
                failure.fix("restart MinIO on another port first, and stop any earlier move")
            })?;
        Ok(Socket {
            thread,
            listener,
            tls,
        })
    }

    pub fn serve(self, here: &CliClient, tokens: &TokenKey) -> (Serving, mpsc::Receiver<Demand>) {
        let ((demands, received), (stopper, stop)) = (mpsc::channel(1), stopper());
        let front = Front(Arc::new(Shared {
            server: here.unsigned_connections(),
            tokens: tokens.clone(),
            uses_tls: self.tls.is_some(),
            large_documents: Semaphore::new(MAX_LARGE_DOCUMENTS),
            demands,
        }));
        if let Ok(address) = self.listener.local_addr() {
            note(format_args!("Serving clients on {address}."));
        }
        {
            let _on_its_thread = self.thread.0.as_ref().map(Runtime::enter);
            let (tls, certificate) = self.tls.unzip();
            if let Some(certificate) = certificate {
                tokio::spawn(certificate.keep_fresh(stop.clone(), Jobs::default()));
            }
            Endpoint::new(self.listener, &Limits::default(), tls, stop).serve_http1(front);
        }
        let _thread = self.thread;
        (Serving { stopper, _thread }, received)
    }
}

#[derive(Clone)]
struct Front(Arc<Shared>);

struct Shared {
    server: OutboundClient,
    tokens: TokenKey,
    uses_tls: bool,
    large_documents: Semaphore,
    demands: mpsc::Sender<Demand>,
}

fn error(code: &'static str, status: StatusCode, message: &str) -> Response<Outgoing> {
    refusal(code, status, message).map(|body| body.map_err(io::Error::other).boxed_unsync())
}

fn passed_on(mut response: Response<Incoming>) -> Response<Outgoing> {
    response.headers_mut().remove(CONNECTION);
    response.map(|body| body.map_err(io::Error::other).boxed_unsync())
}

impl Handler for Front {
    type Body = Outgoing;

    async fn answer(&self, request: Request<ClientBody>, peer: SocketAddr) -> Response<Outgoing> {
        self.0.forward(request, peer).await.unwrap_or_else(|_| {
            let message =
                "The object is being moved, or a server is unavailable. Please try again.";
            error(
                "ServiceUnavailable",
                StatusCode::SERVICE_UNAVAILABLE,
                message,
            )
        })
    }
}

impl Shared {
    async fn forward(
        &self,
        request: Request<ClientBody>,
        peer: SocketAddr,
    ) -> Result<Response<Outgoing>, BodyError> {
        let (head, mut body) = request.into_parts();
        let length = transfer::length(&head.headers);
        let is_form = headers::text(&head.headers, CONTENT_TYPE)
            .is_some_and(|it| it.starts_with("multipart/"));
        let limit = match head.method {
            Method::POST if is_form => SMALL_BODY,
            Method::POST => MAX_DOCUMENT,
            // The client may be waiting for permission to send it.
            _ if length > Some(SMALL_BODY) => 0,
            _ => SMALL_BODY + 1,
        };
        let (mut start, mut is_whole, mut _large) = (BytesMut::new(), false, None);
        while !is_whole && (start.len() as u64) < limit {
            if start.len() as u64 > SMALL_BODY && _large.is_none() {
                _large = Some(self.large_documents.acquire().await?);
            }
            match body.frame().await.transpose()? {
                Some(frame) => start.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None => is_whole = true,
            }
        }
        let (start, mut rest) = (start.freeze(), (!is_whole).then_some(body));
        let mut pass = MovePass {
            client: Some((peer, self.uses_tls)),
            is_probe: !is_whole,
            ..MovePass::default()
        };
        let mut page = None::<MergedPage>;
        for _ in 0..MAX_ROUNDS {
            let mut request = Request::from_parts(head.clone(), whole(start.clone()));
            pass.token = MovePass::token(&self.tokens, clock::wall_ms());
            pass.listed = page.as_ref().map(MergedPage::undecided).unwrap_or_default();
            pass.length = length.filter(|_| pass.is_probe);
            if pass.length.is_some() && start.is_empty() {
                // The server would reject an empty body before it looks at the key.
                *request.body_mut() = whole(Bytes::from_static(b"0"));
                request.headers_mut().insert(CONTENT_LENGTH, 1.into());
            } else if pass.length.is_some() {
                request
                    .headers_mut()
                    .insert(CONTENT_LENGTH, start.len().into());
            } else if !is_whole && !pass.is_probe {
                let rest = BodyStream::new(rest.take().ok_or("the body has been sent")?);
                let frames = stream::iter([Ok(Frame::data(start.clone()))]).chain(rest);
                *request.body_mut() =
                    StreamBody::new(frames.map_err(io::Error::other)).boxed_unsync();
            }
            request
                .headers_mut()
                .insert(HEADER, HeaderValue::try_from(pass.header())?);
            let response = self.server.send(request).await?;
            let status = response.status();
            let need = MoveNeed::of(response.headers())
                .filter(|_| status == StatusCode::MISDIRECTED_REQUEST);
            let was_probe = std::mem::take(&mut pass.is_probe);
            let is_denied = status == StatusCode::FORBIDDEN && length.is_some();
            if need.is_none() && (!was_probe || is_denied) {
                return match page.filter(|_| status.is_success()) {
                    Some(page) => self.with_entries(response, &head, page).await,
                    None => Ok(passed_on(response)),
                };
            }
            // Reading it frees the connection.
            let (refused, rest) = response.into_parts();
            drop(rest.collect().await);
            let Some(need) = need.filter(|need| need.step != MoveStep::Nothing) else {
                continue;
            };
            if let (MoveStep::Show(rights), Some(page)) = (&need.step, &mut page) {
                page.rights.extend(rights);
                continue;
            }
            match self.demand(&need, &head).await? {
                Supply::Moved => match &need.step {
                    // The server itself finds the many keys of a DeleteObjects.
                    MoveStep::Move(keys) if pass.moved.len() < 2 => {
                        pass.moved.push(MovePass::digest(&need.bucket, &keys[0]))
                    }
                    MoveStep::Read(key, _) => pass.moved.push(MovePass::digest(&need.bucket, key)),
                    _ => {}
                },
                Supply::Page(merged) => (page, pass.omits_entries) = (Some(merged), true),
                Supply::NotEmpty => {
                    let message = "The bucket you tried to delete is not empty";
                    return Ok(error("BucketNotEmpty", StatusCode::CONFLICT, message));
                }
                Supply::FromSource(mut response) => {
                    for (name, value) in &refused.headers {
                        let of_server = ["access-control-", "server", "vary", "x-amz-request-id"];
                        if of_server.iter().any(|it| name.as_str().starts_with(it)) {
                            response.headers_mut().append(name, value.clone());
                        }
                    }
                    return Ok(*response);
                }
            }
        }
        Err("the server keeps rejecting the request".into())
    }

    async fn demand(&self, need: &MoveNeed, request: &Parts) -> Result<Supply, BodyError> {
        let (reply, supply) = oneshot::channel();
        let demand = Demand {
            need: need.clone(),
            request: request.clone(),
            reply,
        };
        let asked = async {
            self.demands.send(demand).await.ok()?;
            supply.await.ok()?
        };
        let supply = match need.step {
            // A listing would start again at each attempt. It fails if a store is silent.
            MoveStep::List(_) | MoveStep::CheckEmpty => asked.await,
            _ => timeout(MAX_WAIT, asked).await.ok().flatten(),
        };
        Ok(supply.ok_or("the demand was not met")?)
    }

    async fn with_entries(
        &self,
        response: Response<Incoming>,
        request: &Parts,
        page: MergedPage,
    ) -> Result<Response<Outgoing>, BodyError> {
        let (mut head, body) = response.into_parts();
        let mut body = body.collect().await?.to_bytes();
        let listing = parsed(&body).ok_or("the listing is not XML")?;
        // If the bucket's move has just ended, the server has listed everything itself.
        let is_entry =
            |name: &str| ["Contents", "Version", "DeleteMarker", "CommonPrefixes"].contains(&name);
        if !listing.children.iter().any(|child| is_entry(&child.name)) {
            let asks_owner = request
                .uri
                .query()
                .is_some_and(|it| it.contains("fetch-owner=true"));
            body = Bytes::from(page.write(listing, asks_owner, &self.tokens));
        }
        head.headers.remove(CONNECTION);
        head.headers.insert(CONTENT_LENGTH, body.len().into());
        Ok(Response::from_parts(head, whole(body)))
    }
}
