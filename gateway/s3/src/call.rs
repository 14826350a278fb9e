//! Per-request state: the results of `front`, and the parts of the response that s3s's types cannot
//! express.
//!
//! s3s passes it along as an extension.
//!
//! Always true: the body is taken only once; an error set here becomes the response, regardless of
//! what s3s returns.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::OnceLock;

use bytes::Bytes;
use http::StatusCode;
use minikv_model::auth::action::Action;
use minikv_model::auth::caller::{Caller, RequestFacts};
use minikv_model::object::header_search;
use minikv_model::object::import::ImportRequest;
use minikv_service::ops::OpError;
use minikv_service::store::payload::{Payload, UploadProgress};
use parking_lot::Mutex;
use s3s::{S3Error, S3Request, s3_error};

use super::audited::Deletion;
use super::error::WireError;
use super::reply_body::ReplyBody;
use super::route::Route;
use super::xml::Document;

/// Dereferences to the headers and query of the caller's request.
pub struct S3Call {
    pub caller: Caller,
    /// `http` or `https`, for URLs in responses.
    pub scheme: &'static str,
    /// Whether the bucket is in the host name, in which case the path is the key. Needed for
    /// CompleteMultipartUpload.
    pub bucket_in_host: bool,
    /// The XML body, for elements that s3s's types do not have.
    pub document: Bytes,
    /// Boxed, because most requests have none.
    payload: Mutex<Option<Box<Payload>>>,
    progress: OnceLock<Arc<UploadProgress>>,
    outcome: Mutex<ResponseOverrides>,
    route: OnceLock<Route>,
    import: OnceLock<Box<ImportRequest>>,
}

/// Parts of a response that s3s's types cannot express. They override those from s3s.
#[derive(Default)]
pub(crate) struct ResponseOverrides {
    pub error: Option<WireError>,
    pub body: Option<ReplyBody>,
    pub status: Option<StatusCode>,
    /// The body is XML.
    pub is_xml: bool,
    /// The per-key results of DeleteObjects.
    pub deleted: Vec<Deletion>,
}

impl S3Call {
    pub fn new(caller: Caller, scheme: &'static str, payload: Option<Payload>) -> S3Call {
        S3Call {
            caller,
            scheme,
            bucket_in_host: false,
            document: Bytes::new(),
            payload: Mutex::new(payload.map(Box::new)),
            progress: OnceLock::new(),
            outcome: Mutex::default(),
            route: OnceLock::new(),
            import: OnceLock::new(),
        }
    }

    pub(crate) fn with_document(self, document: Bytes) -> S3Call {
        S3Call { document, ..self }
    }

    /// Extracts the call from an s3s request.
    pub fn of<T>(request: &S3Request<T>) -> Result<Arc<S3Call>, S3Error> {
        request
            .extensions
            .get::<Arc<S3Call>>()
            .cloned()
            .ok_or_else(|| s3_error!(InternalError))
    }

    /// Takes the body of the object.
    pub(crate) fn take_payload(&self) -> Payload {
        let payload = self.payload.lock().take();
        let mut payload = payload.map_or_else(|| Payload::from_pieces([]), |payload| *payload);
        self.progress.get_or_init(|| payload.track());
        payload
    }

    /// The bytes of the body that count toward the tenant's usage.
    pub(super) fn uploaded_bytes(&self, has_succeeded: bool) -> u64 {
        let progress = self.progress.get();
        progress.map_or(0, |progress| progress.billable_bytes(has_succeeded))
    }

    /// Sets the error to respond with. The returned `S3Error` is only a placeholder that ends the
    /// operation.
    pub fn fail(&self, error: impl Into<WireError>) -> S3Error {
        self.outcome.lock().error = Some(error.into());
        s3_error!(InternalError)
    }

    pub fn answer(&self, status: StatusCode, body: ReplyBody) {
        let mut outcome = self.outcome.lock();
        (outcome.status, outcome.body) = (Some(status), Some(body));
    }

    /// Responds with this document instead of the one that s3s would write.
    pub(crate) fn answer_with(&self, document: Document) {
        self.answer(StatusCode::OK, ReplyBody::from(document.finish()));
        self.outcome.lock().is_xml = true;
    }

    /// Records the per-key results of DeleteObjects for the audit trail.
    pub(crate) fn has_deleted(&self, deleted: Vec<Deletion>) {
        self.outcome.lock().deleted = deleted;
    }

    pub(crate) fn take_outcome(&self) -> ResponseOverrides {
        std::mem::take(&mut self.outcome.lock())
    }

    pub(crate) fn set_route(&self, route: Route) {
        let _ = self.route.set(route);
    }

    /// Makes the call an import. It must not run unless its caller may do that.
    pub(super) fn set_import(&self, request: ImportRequest) -> &ImportRequest {
        self.import.get_or_init(|| Box::new(request))
    }

    pub fn import(&self) -> Option<&ImportRequest> {
        self.import.get().map(Box::as_ref)
    }

    /// Name of the operation, or `Unknown`.
    pub fn operation(&self) -> &'static str {
        self.route.get().map_or("Unknown", |route| route.name)
    }

    /// The operation's action. `access` sets it before any operation runs.
    pub fn action(&self) -> Result<Action, WireError> {
        let route = self.route.get();
        route
            .map(|route| route.action)
            .ok_or_else(|| OpError::Denied.into())
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        header_search::find(&self.headers, name)
            .and_then(|value| std::str::from_utf8(value.as_bytes()).ok())
            .map(str::trim)
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.query
            .iter()
            .find(|(n, _)| n == name)
            .map(|(_, value)| value.as_str())
    }
}

impl Deref for S3Call {
    type Target = RequestFacts;

    fn deref(&self) -> &RequestFacts {
        self.caller.request()
    }
}
