//! Requests to a backup bucket, over a link that may be slow or break, with keys that may expire.
//!
//! Always true:
//! * a download continues from the byte where it broke, and any progress resets its attempts;
//! * after a broken connection, large uploads run one at a time. Sharing a slow link, none of them
//!   might finish before it breaks again;
//! * every request ends: it succeeds, fails permanently, or runs out of attempts.
//!
//! Elsewhere: which requests are sent (`bucket`, `versions`), and the pauses (`outbound::retry`).

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_RANGE, ETAG};
use http::{HeaderMap, HeaderValue};
use minikv_base::env::clock::{self, Instant};
use minikv_base::env::task;
use minikv_service::outbound::retry::{Backoff, Transient};
use minikv_service::outbound::xml::Element;
use minikv_service::tenancy::bandwidth::TenantBandwidth;
use parking_lot::Mutex;

use super::destination::MAX_FILE_BYTES;
use minikv_client::body::CallBody;
use minikv_client::connection::ServerConnection;
use minikv_client::exit::{Exit, Failure};
use minikv_client::{CliClient, ClientCall, Side};

const LARGE_UPLOAD: usize = 1 << 20;
/// How long large uploads take turns after a connection broke.
const UNSTABLE_FOR: Duration = Duration::from_secs(300);
/// Keeps a series of denied requests from running a `credential_process` for each of them.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// Reads the current keys. It may block.
pub type KeyReader = Arc<dyn Fn() -> Result<ServerConnection, Failure> + Send + Sync>;

pub struct BucketConnection {
    login: Arc<BucketLogin>,
    /// Set while the store is known to exist, so that an outage is worth waiting for.
    has_responded: AtomicBool,
    last_broken: Mutex<Option<Instant>>,
    upload_turn: tokio::sync::Mutex<()>,
    pub bandwidth: TenantBandwidth,
}

/// No lock is held across an `await`, because a read-ahead may not be polled for a long time.
struct BucketLogin {
    read_keys: KeyReader,
    /// Locked while the keys are read, so that concurrent requests share one renewal.
    read_at: Mutex<Instant>,
    target: Mutex<ServerConnection>,
    client: Mutex<Arc<CliClient>>,
}

impl BucketLogin {
    fn renew(&self, max_age: Duration) -> Result<(), Failure> {
        let mut read_at = self.read_at.lock();
        if read_at.elapsed() >= max_age {
            let target = (self.read_keys)()?;
            *self.target.lock() = target;
            self.reconnect()?;
            *read_at = clock::now();
        }
        Ok(())
    }

    fn reconnect(&self) -> Result<(), Failure> {
        let target = self.target.lock();
        *self.client.lock() = Arc::new(CliClient::other(Side::Backups, target.clone())?);
        Ok(())
    }
}

struct RequestAttempts {
    backoff: Backoff,
    has_renewed_keys: bool,
}

#[derive(Default)]
struct PartialDownload {
    bytes: Vec<u8>,
    etag: Option<HeaderValue>,
}

/// S3 reports an expired session token with status 400.
fn may_need_new_keys(failure: &Failure) -> bool {
    failure.exit == Exit::Denied
        || matches!(
            failure.code.as_deref(),
            Some("ExpiredToken" | "InvalidToken" | "TokenRefreshRequired")
        )
}

impl BucketConnection {
    pub fn new(read_keys: KeyReader) -> Result<BucketConnection, Failure> {
        let target = read_keys()?;
        let client = CliClient::other(Side::Backups, target.clone())?;
        Ok(BucketConnection {
            login: Arc::new(BucketLogin {
                read_keys,
                read_at: Mutex::new(clock::now()),
                target: Mutex::new(target),
                client: Mutex::new(Arc::new(client)),
            }),
            has_responded: AtomicBool::new(false),
            last_broken: Mutex::new(None),
            upload_turn: tokio::sync::Mutex::new(()),
            bandwidth: TenantBandwidth::default(),
        })
    }

    /// Reads the keys again, unless they are newer than `max_age`.
    pub(crate) async fn renew_keys(&self, max_age: Duration) -> Result<(), Failure> {
        let login = self.login.clone();
        task::blocking(move || login.renew(max_age)).await
    }

    pub async fn send(&self, call: ClientCall) -> Result<(HeaderMap, Bytes), Failure> {
        self.retried(call, false).await
    }

    /// The root element is empty if the response is not XML.
    pub async fn send_xml(&self, call: ClientCall) -> Result<Element, Failure> {
        let (_, body) = self.send(call).await?;
        let text = std::str::from_utf8(&body).ok();
        Ok(text.and_then(Element::parse).unwrap_or_default())
    }

    pub async fn upload(&self, call: ClientCall, bytes: Bytes) -> Result<HeaderMap, Failure> {
        let is_large = bytes.len() >= LARGE_UPLOAD;
        let call = call
            .content(CallBody::Bytes(bytes), None)
            .paced(self.bandwidth.upload.clone());
        Ok(self.retried(call, is_large).await?.0)
    }

    pub async fn download(
        &self,
        call: ClientCall,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, Failure> {
        let mut attempts = self.attempts();
        let (mut partial, mut furthest) = (PartialDownload::default(), 0);
        loop {
            let client = self.client();
            let received = self.receive(&client, &call, range.as_ref(), &mut partial);
            let Err(failure) = received.await else {
                return Ok(partial.bytes.into());
            };
            if partial.bytes.len() > furthest {
                furthest = partial.bytes.len();
                attempts = self.attempts();
            }
            self.prepare_retry(failure, &client, &mut attempts).await?;
        }
    }

    /// One attempt at the rest of a download.
    async fn receive(
        &self,
        client: &CliClient,
        call: &ClientCall,
        range: Option<&Range<u64>>,
        partial: &mut PartialDownload,
    ) -> Result<(), Failure> {
        let mut body = loop {
            // Request the last byte again, because a range after the end of the file is an error.
            let kept = partial.bytes.len().saturating_sub(1);
            let first = range.map_or(0, |range| range.start) + kept as u64;
            let mut call = call.clone().once();
            if range.is_some() || kept > 0 {
                let last = range.map(|range| range.end.saturating_sub(1).to_string());
                call = call.header(
                    "range",
                    format!("bytes={first}-{}", last.unwrap_or_default()),
                );
            }
            let (headers, body) = client.stream(call).await?;
            self.has_responded.store(true, Ordering::Relaxed);
            let etag = headers.get(ETAG).cloned();
            if kept == 0 || (etag == partial.etag && headers.contains_key(CONTENT_RANGE)) {
                partial.bytes.truncate(kept);
                partial.etag = etag;
                break body;
            }
            // The file was overwritten, or the store ignores ranges.
            partial.bytes.clear();
        };
        while let Some(data) = client.read(&mut body).await? {
            if (partial.bytes.len() + data.len()) as u64 > MAX_FILE_BYTES {
                let what = format!("{} is too large for a backup file", call.uri());
                return Err(Failure::new(Exit::Failure, what));
            }
            partial.bytes.extend_from_slice(&data);
            self.bandwidth.download.wait_for(data.len()).await;
        }
        Ok(())
    }

    async fn retried(
        &self,
        call: ClientCall,
        is_large: bool,
    ) -> Result<(HeaderMap, Bytes), Failure> {
        let mut attempts = self.attempts();
        loop {
            let turn = if is_large && self.is_unstable() {
                Some(self.upload_turn.lock().await)
            } else {
                None
            };
            let client = self.client();
            let sent = client.send(call.clone().once()).await;
            drop(turn);
            match sent {
                Ok(response) => {
                    self.has_responded.store(true, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(failure) => self.prepare_retry(failure, &client, &mut attempts).await?,
            }
        }
    }

    /// Returns when the next attempt is due, or returns the failure if there is none.
    async fn prepare_retry(
        &self,
        failure: Failure,
        used: &Arc<CliClient>,
        attempts: &mut RequestAttempts,
    ) -> Result<(), Failure> {
        if may_need_new_keys(&failure) && !attempts.has_renewed_keys {
            attempts.has_renewed_keys = true;
            self.renew_keys(RENEWAL_INTERVAL).await?;
            if !Arc::ptr_eq(used, &self.client()) {
                return Ok(());
            }
        }
        let Some(mut cause) = failure.retry else {
            return Err(failure);
        };
        let is_down = matches!(cause, Transient::Unreachable | Transient::Interrupted);
        if is_down || cause == Transient::TimedOut {
            *self.last_broken.lock() = Some(clock::now());
        }
        if cause == Transient::TimedOut {
            // The idle connections are probably dead too, and each would cost another timeout.
            self.login.reconnect()?;
        }
        if is_down && self.has_responded.load(Ordering::Relaxed) {
            // Wait minutes, as for a busy store, because a failed restore has to start over.
            cause = Transient::Throttled(None);
        }
        if attempts.backoff.retry(cause).await {
            return Ok(());
        }
        if is_down {
            self.has_responded.store(false, Ordering::Relaxed);
        }
        Err(failure)
    }

    fn client(&self) -> Arc<CliClient> {
        self.login.client.lock().clone()
    }

    fn attempts(&self) -> RequestAttempts {
        RequestAttempts {
            backoff: self.client().backoff(),
            has_renewed_keys: false,
        }
    }

    fn is_unstable(&self) -> bool {
        let last_broken = *self.last_broken.lock();
        last_broken.is_some_and(|at| at.elapsed() < UNSTABLE_FOR)
    }
}
