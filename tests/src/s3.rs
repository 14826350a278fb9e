//! An S3 client for tests: signed requests over HTTP/1.1.
//!
//! Always true: a request is sent once. If its connection breaks, the result is `S3Attempt::None` and
//! the outcome is unknown.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Method, Request, StatusCode, Uri};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::net::TcpStream;

use crate::sign::sign;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// A client with a few open connections.
pub struct S3 {
    addr: SocketAddr,
    access_key: String,
    secret_key: String,
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
}

#[derive(Clone, Debug)]
pub enum S3Attempt {
    Some(Reply),
    /// The connection was refused, broke or timed out. Holds the reason.
    None(String),
}

#[derive(Clone, Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    /// The text of the first XML element of this name.
    pub fn element(&self, name: &str) -> Option<String> {
        elements(&self.body, name).into_iter().next()
    }

    /// The raw ETag header.
    pub fn etag(&self) -> String {
        let etag = self.headers.get("etag").and_then(|etag| etag.to_str().ok());
        etag.unwrap_or_default().to_owned()
    }
}

impl S3Attempt {
    /// The status, if any.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            S3Attempt::Some(reply) => Some(reply.status),
            S3Attempt::None(_) => None,
        }
    }

    /// 2xx.
    pub fn ok(&self) -> Option<&Reply> {
        match self {
            S3Attempt::Some(reply) if reply.status.is_success() => Some(reply),
            _ => None,
        }
    }

    /// Describes the response for an error message.
    pub fn tell(&self) -> String {
        match self {
            S3Attempt::Some(reply) => {
                format!(
                    "{} {}",
                    reply.status,
                    String::from_utf8_lossy(&reply.body[..reply.body.len().min(400)])
                )
            }
            S3Attempt::None(why) => format!("no response: {why}"),
        }
    }
}

/// The text of all XML elements with this name. Our responses never nest the elements requested
/// here.
pub fn elements(xml: &[u8], name: &str) -> Vec<String> {
    let text = String::from_utf8_lossy(xml);
    let (open, close) = (format!("<{name}>"), format!("</{name}>"));
    let inside = text.split(&open).skip(1);
    inside
        .filter_map(|rest| rest.split_once(&close))
        .map(|(text, _)| {
            text.replace("&quot;", "\"")
                .replace("&lt;", "<")
                .replace("&gt;", ">")
                .replace("&amp;", "&")
        })
        .collect()
}

impl S3 {
    /// A client of a server with these root keys.
    pub fn new(addr: SocketAddr, access_key: &str, secret_key: &str) -> S3 {
        S3 {
            addr,
            access_key: access_key.to_owned(),
            secret_key: secret_key.to_owned(),
            idle: Mutex::default(),
        }
    }

    /// Sends one signed request.
    pub async fn send(&self, method: Method, path_and_query: &str, body: Bytes) -> S3Attempt {
        match tokio::time::timeout(REQUEST_TIMEOUT, self.attempt(method, path_and_query, body))
            .await
        {
            Ok(Ok(reply)) => S3Attempt::Some(reply),
            Ok(Err(why)) => S3Attempt::None(why),
            Err(_) => S3Attempt::None(format!("no response within {REQUEST_TIMEOUT:?}")),
        }
    }

    async fn attempt(
        &self,
        method: Method,
        path_and_query: &str,
        body: Bytes,
    ) -> Result<Reply, String> {
        let uri: Uri = path_and_query
            .parse()
            .map_err(|error| format!("{path_and_query}: {error}"))?;
        let headers = self.sign(&method, &uri)?;
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = method;
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;

        let mut connection = self.connection().await?;
        let response = connection
            .send_request(request)
            .await
            .map_err(|error| error.to_string())?;
        let (parts, body) = response.into_parts();
        let body = body
            .collect()
            .await
            .map_err(|error| format!("{}: body: {error}", parts.status))?;
        self.idle.lock().push(connection);
        Ok(Reply {
            status: parts.status,
            headers: parts.headers,
            body: body.to_bytes(),
        })
    }

    /// Announces a PUT of this length and waits for permission to send the body
    /// (`Expect: 100-continue`). Returns the first status received: 100, or that of a rejection.
    pub async fn announce(&self, bucket: &str, key: &str, len: u64) -> Result<u16, String> {
        use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
        let path = format!("/{bucket}/{key}");
        let uri: Uri = path.parse().map_err(|error| format!("{path}: {error}"))?;
        let mut head =
            format!("PUT {path} HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: {len}\r\n");
        for (name, value) in &self.sign(&Method::PUT, &uri)? {
            head.push_str(&format!(
                "{name}: {}\r\n",
                value.to_str().unwrap_or_default()
            ));
        }
        head.push_str("\r\n");
        let answered = async {
            let mut socket = BufReader::new(TcpStream::connect(self.addr).await?);
            socket.write_all(head.as_bytes()).await?;
            let mut line = String::new();
            socket.read_line(&mut line).await?;
            std::io::Result::Ok(line)
        };
        let line = answered.await.map_err(|error| error.to_string())?;
        let status = line
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse().ok());
        status.ok_or_else(|| format!("no status: {line:?}"))
    }

    fn sign(&self, method: &Method, uri: &Uri) -> Result<HeaderMap, String> {
        let mut headers = HeaderMap::new();
        let host = self
            .addr
            .to_string()
            .parse()
            .map_err(|error| format!("host: {error}"))?;
        headers.insert("host", host);
        let keys = (self.access_key.as_str(), self.secret_key.as_str());
        sign(keys, method, uri, &mut headers).map_err(|error| error.to_string())?;
        Ok(headers)
    }

    async fn connection(&self) -> Result<SendRequest<Full<Bytes>>, String> {
        loop {
            let Some(mut idle) = self.idle.lock().pop() else {
                break;
            };
            if !idle.is_closed() && idle.ready().await.is_ok() {
                return Ok(idle);
            }
        }
        let socket = TcpStream::connect(self.addr)
            .await
            .map_err(|error| error.to_string())?;
        socket
            .set_nodelay(true)
            .map_err(|error| error.to_string())?;
        let (sender, connection) = http1::handshake(TokioIo::new(socket))
            .await
            .map_err(|error| error.to_string())?;
        tokio::spawn(connection);
        Ok(sender)
    }

    /// PUT bucket.
    pub async fn create_bucket(&self, bucket: &str) -> S3Attempt {
        self.send(Method::PUT, &format!("/{bucket}"), Bytes::new())
            .await
    }

    /// PUT object.
    pub async fn put(&self, bucket: &str, key: &str, body: Bytes) -> S3Attempt {
        self.send(Method::PUT, &format!("/{bucket}/{key}"), body)
            .await
    }

    /// GET object.
    pub async fn get(&self, bucket: &str, key: &str) -> S3Attempt {
        self.send(Method::GET, &format!("/{bucket}/{key}"), Bytes::new())
            .await
    }

    /// DELETE object.
    pub async fn delete(&self, bucket: &str, key: &str) -> S3Attempt {
        self.send(Method::DELETE, &format!("/{bucket}/{key}"), Bytes::new())
            .await
    }

    /// All keys of a bucket, page by page.
    pub async fn list(&self, bucket: &str) -> Result<Vec<String>, S3Attempt> {
        let mut keys = Vec::new();
        let mut token = String::new();
        loop {
            let path = format!("/{bucket}?list-type=2&max-keys=1000{token}");
            let answer = self.send(Method::GET, &path, Bytes::new()).await;
            let Some(page) = answer.ok() else {
                return Err(answer);
            };
            keys.extend(elements(&page.body, "Key"));
            match page.element("NextContinuationToken") {
                Some(next) => token = format!("&continuation-token={}", escape(&next)),
                None => return Ok(keys),
            }
        }
    }

    /// CreateMultipartUpload. The upload ID is in the response.
    pub async fn create_upload(&self, bucket: &str, key: &str) -> S3Attempt {
        self.send(
            Method::POST,
            &format!("/{bucket}/{key}?uploads"),
            Bytes::new(),
        )
        .await
    }

    /// UploadPart. The ETag is in the response.
    pub async fn part(
        &self,
        bucket: &str,
        key: &str,
        upload: &str,
        number: u32,
        body: Bytes,
    ) -> S3Attempt {
        let upload = escape(upload);
        let path = format!("/{bucket}/{key}?partNumber={number}&uploadId={upload}");
        self.send(Method::PUT, &path, body).await
    }

    /// CompleteMultipartUpload of parts 1, 2, … with these ETags.
    pub async fn complete(
        &self,
        bucket: &str,
        key: &str,
        upload: &str,
        etags: &[String],
    ) -> S3Attempt {
        let mut xml = "<CompleteMultipartUpload>".to_owned();
        for (number, etag) in (1..).zip(etags) {
            xml += &format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>");
        }
        xml += "</CompleteMultipartUpload>";
        let path = format!("/{bucket}/{key}?uploadId={}", escape(upload));
        let answer = self.send(Method::POST, &path, xml.into()).await;
        match &answer {
            // Complete may return 200 with an error in the body.
            S3Attempt::Some(reply) if reply.element("Code").is_some() => {
                S3Attempt::None(format!("200 with an error: {}", answer.tell()))
            }
            _ => answer,
        }
    }

    /// AbortMultipartUpload.
    pub async fn abort(&self, bucket: &str, key: &str, upload: &str) -> S3Attempt {
        let path = format!("/{bucket}/{key}?uploadId={}", escape(upload));
        self.send(Method::DELETE, &path, Bytes::new()).await
    }
}

/// Percent-encodes a query value.
fn escape(text: &str) -> String {
    let mut out = String::new();
    for byte in text.bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'.' | b'~' => {
                out.push(byte as char)
            }
            _ => out += &format!("%{byte:02X}"),
        }
    }
    out
}
