//! A client of the S3 port that signs, and helpers for its requests.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use minikv_base::env::clock;
use minikv_model::auth::signature_v4::{
    STREAMING_SIGNED, STREAMING_SIGNED_TRAILER, STREAMING_UNSIGNED_TRAILER, Signer,
    UNSIGNED_PAYLOAD,
};
use minikv_model::object::checksum::{Algorithm, Checksum};
use minikv_model::object::etag::hex;
use minikv_s3::ApiName;
use sha2::{Digest, Sha256};

use crate::wire::world::{ACCESS_KEY, SECRET_KEY, World};

/// How a body is signed and framed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Payload {
    Signed,
    Unsigned,
    SignedChunks,
    SignedChunksTrailer(Algorithm),
    UnsignedChunksTrailer(Algorithm),
    Presigned(u64),
    Anonymous,
}

/// A request that is not sent yet.
pub struct Call<'a> {
    world: &'a World,
    method: Method,
    uri: String,
    headers: HeaderMap,
    body: Vec<Bytes>,
    payload: Payload,
    unsigned: Vec<(HeaderName, HeaderValue)>,
    skew: i64,
    region: &'static str,
    keys: (&'static str, &'static str),
}

impl<'a> Call<'a> {
    pub fn new(world: &'a World, method: Method, uri: &str) -> Call<'a> {
        let mut headers = HeaderMap::new();
        headers.insert("host", HeaderValue::from_static("127.0.0.1:9000"));
        Call {
            world,
            method,
            uri: uri.to_owned(),
            headers,
            body: Vec::new(),
            payload: Payload::Signed,
            unsigned: Vec::new(),
            skew: 0,
            region: "us-east-1",
            keys: (ACCESS_KEY, SECRET_KEY),
        }
    }

    pub fn with(mut self, name: &'static str, value: impl AsRef<[u8]>) -> Self {
        self.headers
            .insert(name, HeaderValue::from_bytes(value.as_ref()).unwrap());
        self
    }

    /// Adds a header after signing.
    pub fn unsigned(mut self, name: &'static str, value: &str) -> Self {
        self.unsigned.push((
            HeaderName::from_static(name),
            HeaderValue::from_bytes(value.as_bytes()).unwrap(),
        ));
        self
    }

    pub fn body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = vec![body.into()];
        self
    }

    /// Sends the body in several frames.
    pub fn pieces(mut self, body: impl Into<Bytes>, size: usize) -> Self {
        let mut body: Bytes = body.into();
        while !body.is_empty() {
            self.body.push(body.split_to(size.min(body.len())));
        }
        self
    }

    pub fn payload(mut self, payload: Payload) -> Self {
        self.payload = payload;
        self
    }

    pub fn skewed(mut self, seconds: i64) -> Self {
        self.skew = seconds;
        self
    }

    pub fn region(mut self, region: &'static str) -> Self {
        self.region = region;
        self
    }

    /// Signs with a key other than root's.
    pub fn by(mut self, keys: (&'static str, &'static str)) -> Self {
        self.keys = keys;
        self
    }

    fn signer(&self) -> Signer<'static> {
        Signer {
            access_key: self.keys.0,
            secret_key: self.keys.1,
            region: self.region,
            service: "s3",
        }
    }

    fn now(&self) -> u64 {
        (clock::wall_ms() / 1_000).saturating_add_signed(self.skew)
    }

    /// Signs and frames the request without sending it.
    pub fn build(mut self) -> (Request<()>, Vec<Bytes>) {
        let whole: Vec<u8> = self.body.concat();
        let uri: Uri = self.uri.parse().unwrap();
        let (signer, now) = (self.signer(), self.now());
        let has_body = !whole.is_empty() || self.method == Method::PUT;
        let chunked = matches!(
            self.payload,
            Payload::SignedChunks
                | Payload::SignedChunksTrailer(_)
                | Payload::UnsignedChunksTrailer(_)
        );
        if has_body
            && !chunked
            && !self.headers.contains_key("content-length")
            && !self.headers.contains_key("transfer-encoding")
        {
            self.headers
                .insert("content-length", HeaderValue::from(whole.len()));
        }
        if chunked {
            self.headers
                .entry("x-amz-decoded-content-length")
                .or_insert(HeaderValue::from(whole.len()));
            self.headers
                .entry("content-encoding")
                .or_insert(HeaderValue::from_static("aws-chunked"));
        }
        // A non-text value can be sent but not signed.
        let is_text = |value: &HeaderValue| std::str::from_utf8(value.as_bytes()).is_ok();
        for (name, value) in std::mem::take(&mut self.headers).iter() {
            if is_text(value) {
                self.headers.append(name, value.clone());
            } else {
                self.unsigned.push((name.clone(), value.clone()));
            }
        }
        let sign = |headers: &mut HeaderMap, word: &str| {
            signer
                .sign_chunked(&self.method, &uri, headers, word, now)
                .unwrap()
        };
        let headers = &mut self.headers;
        match self.payload {
            Payload::Anonymous => {}
            Payload::Signed => {
                sign(headers, &hex(&Sha256::digest(&whole)));
            }
            Payload::Unsigned => {
                sign(headers, UNSIGNED_PAYLOAD);
            }
            Payload::Presigned(expires) => {
                // Of the headers that a browser sends, only the host is signed.
                let mut signed = HeaderMap::new();
                for (name, value) in headers.iter().filter(|(name, _)| {
                    name.as_str() == "host" || name.as_str().starts_with("x-amz-")
                }) {
                    signed.insert(name.clone(), value.clone());
                }
                self.uri = signer
                    .presign(&self.method, &uri, &signed, expires, now)
                    .unwrap();
            }
            Payload::SignedChunks | Payload::SignedChunksTrailer(_) => {
                let trailer = match self.payload {
                    Payload::SignedChunksTrailer(algorithm) => Some(algorithm),
                    _ => None,
                };
                let word = match trailer {
                    Some(algorithm) => {
                        headers.insert(
                            "x-amz-trailer",
                            HeaderValue::from_static(algorithm.header()),
                        );
                        STREAMING_SIGNED_TRAILER
                    }
                    None => STREAMING_SIGNED,
                };
                let mut chunks = sign(headers, word);
                let mut framed = Vec::new();
                for chunk in whole.chunks(64 << 10).chain([b"".as_slice()]) {
                    let signature = chunks
                        .chunk(&Sha256::digest(chunk).into())
                        .as_str()
                        .to_owned();
                    framed
                        .push(format!("{:x};chunk-signature={signature}\r\n", chunk.len()).into());
                    if !chunk.is_empty() {
                        framed.push(Bytes::copy_from_slice(chunk));
                        framed.push(Bytes::from_static(b"\r\n"));
                    }
                }
                if let Some(algorithm) = trailer {
                    let line = format!("{}:{}\n", algorithm.header(), checksum(algorithm, &whole));
                    let signature = chunks.trailer(line.as_bytes()).as_str().to_owned();
                    framed.push(
                        format!(
                            "{}\r\nx-amz-trailer-signature:{signature}\r\n",
                            line.trim_end()
                        )
                        .into(),
                    );
                }
                framed.push(Bytes::from_static(b"\r\n"));
                self.body = framed;
            }
            Payload::UnsignedChunksTrailer(algorithm) => {
                headers.insert(
                    "x-amz-trailer",
                    HeaderValue::from_static(algorithm.header()),
                );
                sign(headers, STREAMING_UNSIGNED_TRAILER);
                let mut framed = Vec::new();
                if !whole.is_empty() {
                    framed.push(format!("{:x}\r\n", whole.len()).into());
                    framed.append(&mut self.body);
                    framed.push(Bytes::from_static(b"\r\n"));
                }
                framed.push(
                    format!(
                        "0\r\n{}:{}\r\n\r\n",
                        algorithm.header(),
                        checksum(algorithm, &whole)
                    )
                    .into(),
                );
                self.body = framed;
            }
        }
        if chunked {
            let length: usize = self.body.iter().map(Bytes::len).sum();
            self.headers
                .insert("content-length", HeaderValue::from(length));
        }
        for (name, value) in self.unsigned {
            self.headers.append(name, value);
        }
        let mut request = Request::new(());
        *request.method_mut() = self.method;
        *request.uri_mut() = self.uri.parse().unwrap();
        *request.headers_mut() = self.headers;
        (request, self.body)
    }

    /// Presigns as the SDK for PHP does: `x-amz-*` headers are signed, and sent only in the query.
    pub async fn send_in_url(mut self) -> Reply {
        let names = self
            .headers
            .keys()
            .filter(|name| name.as_str().starts_with("x-amz-"));
        let moved: Vec<HeaderName> = names.cloned().collect();
        for name in &moved {
            let mark = if self.uri.contains('?') { '&' } else { '?' };
            let value =
                minikv_model::auth::canonical::encode(self.headers[name].to_str().unwrap(), false);
            self.uri = format!("{}{mark}{name}={value}", self.uri);
        }
        let world = self.world;
        let (mut request, body) = self.payload(Payload::Presigned(60)).build();
        for name in moved {
            request.headers_mut().remove(name);
        }
        send(world, request, body).await
    }

    pub async fn send(self) -> Reply {
        let world = self.world;
        let (request, body) = self.build();
        send(world, request, body).await
    }
}

/// Sends a built request, which a test may have changed.
pub async fn send(world: &World, request: Request<()>, body: Vec<Bytes>) -> Reply {
    let frames = body
        .into_iter()
        .map(|piece| Ok::<_, std::io::Error>(Frame::data(piece)));
    let body = StreamBody::new(futures::stream::iter(frames));
    let response = world.service.handle(request.map(|()| body)).await;
    let (parts, body) = response.into_parts();
    let body = body.collect().await.map(|collected| collected.to_bytes());
    let api = parts.extensions.get::<ApiName>().unwrap().0;
    for name in ["x-amz-request-id", "x-amz-id-2"] {
        assert!(
            parts.headers.contains_key(name),
            "{name} is on every response"
        );
    }
    Reply {
        status: parts.status.as_u16(),
        headers: parts.headers,
        broken: body.is_err(),
        body: body.unwrap_or_default(),
        api,
    }
}

pub struct Reply {
    pub status: u16,
    pub headers: HeaderMap,
    pub body: Bytes,
    pub broken: bool,
    pub api: &'static str,
}

impl Reply {
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().unwrap())
    }

    /// The contents of all elements of a name, unescaped.
    pub fn all(&self, element: &str) -> Vec<String> {
        let text = self.text();
        let (open, close) = (format!("<{element}>"), format!("</{element}>"));
        let inner = text
            .split(&open)
            .skip(1)
            .filter_map(|rest| rest.split_once(&close));
        inner
            .map(|(value, _)| {
                value
                    .replace("&quot;", "\"")
                    .replace("&lt;", "<")
                    .replace("&gt;", ">")
                    .replace("&amp;", "&")
            })
            .collect()
    }

    pub fn one(&self, element: &str) -> String {
        self.all(element).into_iter().next().unwrap_or_default()
    }

    pub fn code(&self) -> String {
        self.one("Code")
    }

    /// Asserts an error with this status and code.
    #[track_caller]
    pub fn refused(&self, status: u16, code: &str) {
        assert_eq!(
            (self.status, self.code().as_str()),
            (status, code),
            "{}",
            self.text()
        );
        assert_eq!(self.one("RequestId"), self.header("x-amz-request-id"));
        assert_eq!(self.one("HostId"), self.header("x-amz-id-2"));
    }
}

/// The value of a checksum header.
pub fn checksum(algorithm: Algorithm, bytes: &[u8]) -> String {
    Checksum::full(algorithm, algorithm.of(bytes)).text()
}

pub fn md5_hex(bytes: &[u8]) -> String {
    hex(&md5::Md5::digest(bytes))
}

pub fn md5_base64(bytes: &[u8]) -> String {
    BASE64.encode(md5::Md5::digest(bytes))
}

/// Pseudo-random bytes.
pub fn noise(len: usize) -> Bytes {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64 ^ len as u64;
    let mut out = Vec::with_capacity(len + 8);
    while out.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        out.extend_from_slice(&state.to_le_bytes());
    }
    out.truncate(len);
    out.into()
}
