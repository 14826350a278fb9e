//! MinIO's S3 extensions that minikv does not support.
//!
//! Always true: each is rejected with an error that names it and suggests an alternative. None is
//! ignored.
//!
//! Elsewhere: live notifications (`listen`); administration (`minio_admin`); probes and metrics under `/minio/` (`serve::s3_port`).

use http::header::USER_AGENT;
use http::request::Parts;
use http::{HeaderName, Method, Response, StatusCode};

use super::call::S3Call;
use super::error::WireError;
use super::reply_body::ReplyBody;
use super::request_id::RequestId;
use super::request_xml;

const FORCE_DELETE: &str = "x-minio-force-delete";

/// The error for an unsupported extension. Its status is 400, because some SDKs retry every 5xx.
fn unsupported(name: &str, instead: &str) -> WireError {
    let message = format!("minikv does not support MinIO's extension {name}: {instead}");
    WireError::bad("NotImplemented", message)
}

fn is_true(value: &[u8]) -> bool {
    value.trim_ascii().eq_ignore_ascii_case(b"true")
}

/// Checks a header or a form field. `name` is lowercase.
pub fn check_header(name: &str, value: &[u8]) -> Result<(), WireError> {
    let instead = match name {
        "x-amz-meta-snowball-auto-extract" if is_true(value) => "upload each object separately",
        "x-minio-extract" if is_true(value) => "download the archive and unpack it",
        "x-minio-check-replication-ready" if is_true(value) => "copy buckets with minikv import",
        "x-minio-fanout-list" => "upload the object once, then copy it",
        _ => return Ok(()),
    };
    Err(unsupported(name, instead))
}

fn is_forced(call: &S3Call) -> bool {
    call.header(FORCE_DELETE)
        .is_some_and(|value| is_true(value.as_bytes()))
}

/// Rejects MinIO's forced delete, which `mc rm --purge` uses to delete all versions of all keys
/// with a prefix.
pub fn check_delete(call: &S3Call) -> Result<(), WireError> {
    if is_forced(call) {
        return Err(unsupported(
            FORCE_DELETE,
            "use mc rm --recursive --versions --force",
        ));
    }
    Ok(())
}

/// Adds a note that MinIO's force-delete header is unsupported to a `BucketNotEmpty` error. For an
/// empty bucket the header makes no difference.
pub(crate) fn explain_not_forced(call: &S3Call, mut error: WireError) -> WireError {
    if error.code == "BucketNotEmpty" && is_forced(call) {
        let unsupported = unsupported(FORCE_DELETE, "delete all versions first");
        error.message = format!("{} ({})", error.message, unsupported.message);
    }
    error
}

/// Checks the elements of a VersioningConfiguration that s3s skips. Elements that request nothing
/// are accepted.
pub(crate) fn check_versioning(xml: &[u8]) -> Result<(), WireError> {
    request_xml::read(xml, |document| {
        for element in &document.children {
            let asks = match element.name {
                "ExcludedPrefixes" => element
                    .children
                    .iter()
                    .any(|prefix| !prefix.value.is_empty()),
                "ExcludeFolders" => element.value == "true",
                // minio-py's spelling of MfaDelete.
                "MFADelete" if element.value != "Disabled" => {
                    return Err(WireError::unsupported("MFA delete"));
                }
                _ => false,
            };
            if asks {
                let instead = "use a lifecycle rule that expires noncurrent versions";
                return Err(unsupported(element.name, instead));
            }
        }
        Ok(())
    })
}

/// Rejects a request that uses MinIO's own protocols. Returns `None` for an S3 request.
pub fn refuse(parts: &Parts, id: RequestId) -> Option<Response<ReplyBody>> {
    let error = replicates(parts)?;
    // MinIO's client library reads these headers when there is no body, as in the response to a
    // HEAD.
    let (code, message) = (error.code, error.message.clone());
    let error = error
        .header(HeaderName::from_static("x-minio-error-code"), code)
        .header(HeaderName::from_static("x-minio-error-desc"), message);
    Some(error.render(id, parts.uri.path(), parts.method != Method::HEAD))
}

/// Detects bucket replication from a MinIO server that uses this server as its target.
fn replicates(parts: &Parts) -> Option<WireError> {
    let header = parts.headers.keys().map(HeaderName::as_str);
    let mut header = header.filter(|name| name.starts_with("x-minio-source-"));
    let agent = parts
        .headers
        .get(USER_AGENT)
        .and_then(|agent| agent.to_str().ok());
    let by = match header.next() {
        Some(name) => name.to_owned(),
        None if agent?.contains("minio-replication-target") => "replication target".to_owned(),
        None => return None,
    };
    Some(WireError::new(
        "NotImplemented",
        StatusCode::NOT_IMPLEMENTED,
        format!(
            "minikv cannot be the target of MinIO's bucket replication ({by}). Copy the buckets instead, with their versions: \
             minikv import --from URL --preserve"
        ),
    ))
}
