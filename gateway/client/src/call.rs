//! Describes a request. It is signed when it is sent, and again for every retry.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use md5::Md5;
use minikv_model::auth::canonical::encode;
use minikv_model::object::etag::hex;
use minikv_service::outbound::multipart::ObjectRequest;
use minikv_service::outbound::store::StoreRequest;
use minikv_service::tenancy::bandwidth::Bandwidth;
use sha2::{Digest, Sha256};

use super::body::{CallBody, ProgressCallback, paced};
use crate::exit::{Exit, Failure};

#[derive(Clone)]
pub struct ClientCall {
    method: Method,
    path: String,
    query: Vec<(String, String)>,
    headers: Vec<(&'static str, String)>,
    copied: HeaderMap,
    content: CallBody,
    progress: Option<ProgressCallback>,
    bandwidth: Option<Arc<Bandwidth>>,
    pub(crate) repeatable: bool,
    service: &'static str,
}

impl ClientCall {
    pub fn new(method: Method) -> ClientCall {
        ClientCall {
            method,
            path: "/".to_owned(),
            query: Vec::new(),
            headers: Vec::new(),
            copied: HeaderMap::new(),
            content: CallBody::Empty,
            progress: None,
            bandwidth: None,
            repeatable: true,
            service: "s3",
        }
    }

    /// A call of the key-value API, for the HTTP port.
    pub fn key_value(method: Method, bucket: &str) -> ClientCall {
        ClientCall::new(method)
            .service("minikv")
            .path("/kv/v1")
            .part(bucket)
    }

    /// Whether the call leaves objects and settings unchanged.
    pub(super) fn is_read(&self) -> bool {
        self.method.is_safe()
            || self.path.starts_with(minikv_admin::backups::ROUTE)
            || self.path == minikv_admin::backup_history::ROUTE
    }

    /// The path must need no escaping.
    pub fn path(mut self, path: &str) -> ClientCall {
        self.path = path.to_owned();
        self
    }

    /// `TENANT/BUCKET` is sent as `TENANT:BUCKET`, because a slash would start the key.
    pub fn bucket(mut self, bucket: &str) -> ClientCall {
        self.path = format!("/{}", encode(&bucket.replacen('/', ":", 1), false));
        self
    }

    pub fn key(mut self, key: &str) -> ClientCall {
        self.path.push('/');
        self.path.push_str(&encode(key, true));
        self
    }

    /// Appends a path segment, escaping it as needed.
    pub fn part(mut self, name: &str) -> ClientCall {
        self.path.push('/');
        self.path.push_str(&encode(name, false));
        self
    }

    pub fn query(mut self, name: &str, value: &str) -> ClientCall {
        self.query.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Addresses this version of the object, if given.
    pub fn version(self, id: Option<&str>) -> ClientCall {
        match id {
            Some(id) => self.query("versionId", id),
            None => self,
        }
    }

    pub fn header(mut self, name: &'static str, value: impl Into<String>) -> ClientCall {
        self.headers.push((name, value.into()));
        self
    }

    /// Adds a condition header, if given. The request is then sent only once, because the first
    /// attempt may have changed the result of the condition.
    pub fn header_if(mut self, name: &'static str, value: Option<&str>) -> ClientCall {
        if let Some(value) = value {
            self.headers.push((name, value.to_owned()));
            self.repeatable = false;
        }
        self
    }

    /// Adds existing headers, such as those of another server's response.
    pub fn copied(mut self, headers: HeaderMap) -> ClientCall {
        self.copied = headers;
        self
    }

    /// Disables retries, for a request that is not idempotent.
    pub fn once(mut self) -> ClientCall {
        self.repeatable = false;
        self
    }

    pub fn content(mut self, content: CallBody, progress: Option<ProgressCallback>) -> ClientCall {
        self.content = content;
        self.progress = progress;
        self
    }

    /// Sends the body no faster than this limit.
    pub fn paced(mut self, bandwidth: Arc<Bandwidth>) -> ClientCall {
        self.bandwidth = bandwidth.is_limited().then_some(bandwidth);
        self
    }

    /// Sets an XML body, with the checksum that S3 requires for it.
    pub fn document(self, xml: Bytes) -> ClientCall {
        self.header("content-md5", BASE64.encode(Md5::digest(&xml)))
            .header("content-type", "application/xml")
            .content(CallBody::Bytes(xml), None)
    }

    /// The service to sign for; by default `s3`.
    pub fn service(mut self, service: &'static str) -> ClientCall {
        self.service = service;
        self
    }

    pub(super) fn request(&self) -> Result<StoreRequest, Failure> {
        let mut headers = HeaderMap::new();
        for (name, text) in &self.headers {
            let invalid =
                |_| Failure::new(Exit::Usage, format!("{text:?} cannot be sent in a header"));
            headers.insert(
                HeaderName::from_static(name),
                HeaderValue::from_bytes(text.as_bytes()).map_err(invalid)?,
            );
        }
        headers.extend(self.copied.clone());
        // Object bodies use a CRC64NVME instead of a SHA-256. It is much cheaper, and the server
        // checks it too.
        let sha256 = match &self.content {
            CallBody::Bytes(bytes) if self.service == "minikv" => Some(hex(&Sha256::digest(bytes))),
            _ => None,
        };
        let request = StoreRequest::new(self.method.clone(), self.uri())
            .headers(headers)
            .signed_for(self.service, sha256);
        let (content, progress, len) = (
            self.content.clone(),
            self.progress.clone(),
            self.content.len(),
        );
        let bandwidth = self.bandwidth.clone();
        let body = move || paced(content.body(progress.clone()), bandwidth.clone());
        let request = if self.content.is_repeatable() {
            request.replayable(body, len)
        } else {
            request.stream(body(), len)
        };
        Ok(if self.repeatable {
            request
        } else {
            request.once()
        })
    }

    pub fn uri(&self) -> String {
        let mut uri = self.path.clone();
        for (at, (name, value)) in self.query.iter().enumerate() {
            uri.push(if at == 0 { '?' } else { '&' });
            uri.push_str(&format!("{}={}", encode(name, false), encode(value, false)));
        }
        uri
    }
}

impl ObjectRequest for ClientCall {
    fn object(method: Method, bucket: &str, key: &str) -> Self {
        ClientCall::new(method).bucket(bucket).key(key)
    }

    fn with_query(self, name: &str, value: &str) -> Self {
        self.query(name, value)
    }

    fn with_header(self, name: &'static str, value: &str) -> Self {
        self.header(name, value)
    }

    fn with_xml(self, text: String) -> Self {
        self.header("content-type", "application/xml")
            .content(CallBody::Bytes(Bytes::from(text)), None)
    }
}
