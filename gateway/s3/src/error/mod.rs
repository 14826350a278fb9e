//! Error responses: code, status, message and XML. `codes` maps errors to codes.
//!
//! ```xml
//!   <Error><Code>NoSuchKey</Code><Message>…</Message><Key>a</Key>
//!          <Resource>/bucket/a</Resource><RequestId>…</RequestId><HostId>…</HostId></Error>
//! ```
//! Always true:
//! * every error response is built here, so each has a request ID; internal details appear only
//!   where the operator needs them (corrupt data, a full disk);
//! * a 304 and the response to a HEAD have no body.
//!
//! Codes that S3 does not have: `InsufficientStorage` (507) for a full disk, and `QuotaExceeded`
//! (403) for an exhausted quota. SDKs retry a 503 but not a 507, and retrying does not help when
//! the disk is full.

mod codes;

use http::header::{CONTENT_LENGTH, CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderName, HeaderValue, Response, StatusCode};
use minikv_base::steps;
use minikv_service::trace::MESSAGE;

use crate::reply_body::ReplyBody;
use crate::request_id::RequestId;
use crate::xml::element;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WireError {
    /// `<Code>`.
    pub code: &'static str,
    pub status: StatusCode,
    /// `<Message>`.
    pub message: String,
    pub details: Vec<(&'static str, String)>,
    pub headers: Vec<(HeaderName, String)>,
}

impl WireError {
    pub fn new(code: &'static str, status: StatusCode, message: impl Into<String>) -> WireError {
        WireError {
            code,
            status,
            message: message.into(),
            details: Vec::new(),
            headers: Vec::new(),
        }
    }

    /// Status 400.
    pub fn bad(code: &'static str, message: impl Into<String>) -> WireError {
        WireError::new(code, StatusCode::BAD_REQUEST, message)
    }

    /// `InvalidRequest`, 400.
    pub fn invalid(message: impl Into<String>) -> WireError {
        WireError::bad("InvalidRequest", message)
    }

    /// `NotImplemented`, 400: an operation that minikv does not support. Not a 501, because some
    /// SDKs retry every 5xx.
    pub(crate) fn missing_operation(name: &str) -> WireError {
        let message = format!("minikv does not have the operation {name}");
        let status = match name {
            // Mountpoint requires status 501 to detect that renaming is unsupported.
            "RenameObject" => StatusCode::NOT_IMPLEMENTED,
            _ => StatusCode::BAD_REQUEST,
        };
        WireError::new("NotImplemented", status, message)
    }

    /// `NotImplemented`, 501, which is how S3 responds to unknown headers.
    pub(crate) fn not_implemented(what: &str) -> WireError {
        let message = format!(
            "A header, parameter or operation you provided implies functionality that is not implemented: {what}"
        );
        WireError::new("NotImplemented", StatusCode::NOT_IMPLEMENTED, message)
    }

    /// `InvalidRequest`, 400: S3 supports the value `what`, but minikv does not. Not a 501, because
    /// some SDKs retry every 5xx.
    pub fn unsupported(what: &str) -> WireError {
        WireError::invalid(format!("minikv does not support {what}"))
    }

    pub(crate) fn too_large(limit: usize) -> WireError {
        let message =
            format!("Your request was too large. Its body can have at most {limit} bytes.");
        WireError::bad("MaxMessageLengthExceeded", message)
            .detail("MaxMessageLengthBytes", limit.to_string())
    }

    pub(crate) fn malformed_xml() -> WireError {
        WireError::bad("MalformedXML", default_message("MalformedXML"))
    }

    pub(crate) fn method_not_allowed() -> WireError {
        let message = default_message("MethodNotAllowed");
        WireError::new("MethodNotAllowed", StatusCode::METHOD_NOT_ALLOWED, message)
    }

    pub fn detail(mut self, name: &'static str, value: impl Into<String>) -> WireError {
        self.details.push((name, value.into()));
        self
    }

    pub fn header(mut self, name: HeaderName, value: impl Into<String>) -> WireError {
        self.headers.push((name, value.into()));
        self
    }

    pub fn render(self, id: RequestId, resource: &str, with_body: bool) -> Response<ReplyBody> {
        let mut response = Response::new(ReplyBody::empty());
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        for (name, value) in &self.headers {
            // Omit invalid header values, to prevent header injection.
            if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
                headers.insert(name, value);
            }
        }
        stamp(headers, id);
        if self.status == StatusCode::NOT_MODIFIED {
            return response;
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/xml"));
        response.extensions_mut().insert(ErrorCode(self.code));
        steps::note(MESSAGE, || self.message.clone());
        let headers = response.headers_mut();
        if with_body {
            let mut xml = String::with_capacity(384);
            xml.push_str("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error>");
            element(&mut xml, "Code", self.code);
            element(&mut xml, "Message", &self.message);
            for (name, value) in &self.details {
                element(&mut xml, name, value);
            }
            element(&mut xml, "Resource", resource);
            element(&mut xml, "RequestId", &id.to_string());
            element(&mut xml, "HostId", &id.host_id());
            xml.push_str("</Error>");
            headers.insert(CONTENT_LENGTH, HeaderValue::from(xml.len()));
            *response.body_mut() = ReplyBody::from(bytes::Bytes::from(xml));
        }
        response
    }
}

/// The code of an error response, stored as a response extension for the audit trail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ErrorCode(pub &'static str);

/// Adds the headers that every response has.
pub(super) fn stamp(headers: &mut http::HeaderMap, id: RequestId) {
    for (name, value) in [
        ("x-amz-request-id", id.to_string()),
        ("x-amz-id-2", id.host_id()),
    ] {
        if let Ok(value) = HeaderValue::try_from(value) {
            headers.insert(name, value);
        }
    }
    headers.insert(http::header::SERVER, HeaderValue::from_static("minikv"));
}

/// Adds the region to an error response. Clients that use the wrong region learn the right one from
/// this header.
pub fn name_region(response: &mut Response<ReplyBody>, region: &str) {
    let status = response.status();
    if status != StatusCode::NOT_MODIFIED && status.as_u16() < 400 {
        return;
    }
    if let Ok(region) = HeaderValue::from_bytes(region.as_bytes()) {
        response.headers_mut().insert("x-amz-bucket-region", region);
    }
}

/// An error response from the listener, for requests that do not reach `service` (overload,
/// shutdown).
pub fn refusal(code: &'static str, status: StatusCode, message: &str) -> Response<ReplyBody> {
    let error = WireError::new(code, status, message);
    let error = if status == StatusCode::SERVICE_UNAVAILABLE {
        error.header(RETRY_AFTER, "1")
    } else {
        error
    };
    error.render(RequestId::of_request(), "/", true)
}

/// Translates an error response from s3s.
pub(super) fn from_s3s(status: StatusCode, xml: &[u8]) -> WireError {
    let text = String::from_utf8_lossy(xml);
    let find = |name: &str| {
        let (_, rest) = text.split_once(&format!("<{name}>"))?;
        let (value, _) = rest.split_once(&format!("</{name}>"))?;
        Some(
            quick_xml::escape::unescape(value)
                .map_or_else(|_| value.to_owned(), std::borrow::Cow::into_owned),
        )
    };
    let code: &'static str = match find("Code").as_deref() {
        Some("InvalidArgument") => "InvalidArgument",
        Some("InvalidBucketName") => "InvalidBucketName",
        Some("InvalidRequest") => "InvalidRequest",
        Some("InvalidURI") => "InvalidURI",
        Some("KeyTooLongError") => "KeyTooLongError",
        Some("MalformedXML") => "MalformedXML",
        Some("MaxMessageLengthExceeded") => "MaxMessageLengthExceeded",
        Some("MethodNotAllowed") => "MethodNotAllowed",
        Some("MissingContentLength") => "MissingContentLength",
        Some("MissingRequestBodyError") => "MissingRequestBodyError",
        Some("NotImplemented") => "NotImplemented",
        _ if status.is_client_error() => "InvalidRequest",
        _ => "InternalError",
    };
    // s3s's default for a code is its description in AWS's documentation, not AWS's message.
    let described = s3s::S3ErrorCode::from_bytes(code.as_bytes());
    let description = described
        .as_ref()
        .and_then(s3s::S3ErrorCode::default_message);
    let message = find("Message").filter(|message| Some(message.as_str()) != description);
    let message = message.unwrap_or_else(|| default_message(code).to_owned());
    // Treat an operation that s3s does not support like any other missing operation.
    let status = match code {
        "NotImplemented" => StatusCode::BAD_REQUEST,
        _ => status,
    };
    WireError::new(code, status, message)
}

fn default_message(code: &str) -> &'static str {
    match code {
        "InvalidBucketName" => "The specified bucket is not valid.",
        "InvalidURI" => "Couldn't parse the specified URI.",
        "KeyTooLongError" => "Your key is too long",
        "MalformedXML" => {
            "The XML you provided was not well-formed or did not validate against our published schema"
        }
        "MaxMessageLengthExceeded" => "Your request was too large.",
        "MethodNotAllowed" => "The specified method is not allowed against this resource.",
        "MissingRequestBodyError" => "Request Body is empty",
        _ => "We encountered an error. Please try again.",
    }
}

#[cfg(test)]
mod tests;
