//! Translates the server-side encryption headers of requests and responses.
//!
//! Always true: an encryption header either takes effect or is rejected with an error that names
//! it. As in S3, using one on a call that does not support it, such as a GET, is a bad request.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::{HeaderMap, StatusCode};
use minikv_model::auth::principal::PrincipalRole;
use minikv_model::object::encryption::keys::{CustomerKey, CustomerKeyError};
use minikv_model::object::encryption::{EncryptionError, Guard, RequestedEncryption, RequestedKms};

use super::call::S3Call;
use super::error::WireError;
use super::objects::header;

const METHOD: &str = "x-amz-server-side-encryption";
const KMS_KEY: &str = "x-amz-server-side-encryption-aws-kms-key-id";
const KMS_CONTEXT: &str = "x-amz-server-side-encryption-context";
const BUCKET_KEY: &str = "x-amz-server-side-encryption-bucket-key-enabled";
const CUSTOMER: [&str; 3] = [
    "x-amz-server-side-encryption-customer-algorithm",
    "x-amz-server-side-encryption-customer-key",
    "x-amz-server-side-encryption-customer-key-md5",
];
const SOURCE_CUSTOMER: [&str; 3] = [
    "x-amz-copy-source-server-side-encryption-customer-algorithm",
    "x-amz-copy-source-server-side-encryption-customer-key",
    "x-amz-copy-source-server-side-encryption-customer-key-md5",
];

/// Whether a header with the prefix `x-amz-server-side-encryption` is known. Others belong to
/// unsupported features.
pub fn is_known(name: &str) -> bool {
    [METHOD, KMS_KEY, KMS_CONTEXT, BUCKET_KEY].contains(&name)
        || CUSTOMER.contains(&name)
        || SOURCE_CUSTOMER.contains(&name)
}

/// Whether there is any encryption header. One pass over the names is cheaper than a lookup of
/// each.
fn is_mentioned(headers: &HeaderMap) -> bool {
    headers.keys().any(|name| {
        let name = name.as_str();
        name.starts_with(METHOD) || name.starts_with("x-amz-copy-source-server")
    })
}

/// Whether a request includes a client key, which requires TLS.
pub(crate) fn brings_key(headers: &HeaderMap) -> bool {
    is_mentioned(headers)
        && CUSTOMER
            .iter()
            .chain(&SOURCE_CUSTOMER)
            .any(|name| headers.contains_key(*name))
}

/// The error for a client key sent without TLS.
pub fn insecure() -> WireError {
    WireError::invalid(
        "Requests specifying Server Side Encryption with Customer provided keys must be made over a secure connection.",
    )
}

pub fn argument(name: &'static str, message: impl Into<String>) -> WireError {
    WireError::bad("InvalidArgument", message).detail("ArgumentName", name)
}

impl From<EncryptionError> for WireError {
    fn from(error: EncryptionError) -> WireError {
        let message = error.to_string();
        match error {
            EncryptionError::KeyNeeded
            | EncryptionError::NotApplicable
            | EncryptionError::PartWithoutKey
            | EncryptionError::PartWithOther => WireError::invalid(message),
            EncryptionError::WrongKey | EncryptionError::CustomerKeysBlocked => {
                WireError::new("AccessDenied", StatusCode::FORBIDDEN, message)
            }
            EncryptionError::SignatureNeeded => WireError::bad("InvalidArgument", message),
            EncryptionError::NoSuchKey { .. } => WireError::bad("KMS.NotFoundException", message),
            EncryptionError::MasterMissing {
                id,
                name: Some(name),
            } => WireError::bad("KMS.NotFoundException", message)
                .detail("KeyId", name)
                .detail("MasterKey", id.to_string()),
            // Only the operator can fix this, so it is a 500.
            EncryptionError::MasterMissing { id, name: None } => {
                WireError::new("InternalError", StatusCode::INTERNAL_SERVER_ERROR, message)
                    .detail("MasterKey", id.to_string())
            }
            EncryptionError::NoRing => WireError::invalid(message),
        }
    }
}

fn key_of(call: &S3Call, names: [&'static str; 3]) -> Result<Option<CustomerKey>, WireError> {
    let [algorithm, key, md5] = names.map(|name| call.header(name));
    CustomerKey::parse(algorithm, key, md5).map_err(|error| {
        let message = error.to_string();
        match error {
            CustomerKeyError::Algorithm => {
                WireError::bad("InvalidEncryptionAlgorithmError", message)
            }
            CustomerKeyError::NoAlgorithm => argument(names[0], message),
            CustomerKeyError::NoKey | CustomerKeyError::Key => argument(names[1], message),
            CustomerKeyError::NoMd5 | CustomerKeyError::Md5 => argument(names[2], message),
        }
    })
}

/// The client key for a call that reads an object or completes an upload. Such calls reject all
/// other encryption headers.
pub fn customer_key(call: &S3Call) -> Result<Option<CustomerKey>, WireError> {
    if !is_mentioned(&call.headers) {
        return Ok(None);
    }
    for name in [METHOD, KMS_KEY, KMS_CONTEXT, BUCKET_KEY] {
        if call.headers.contains_key(name) {
            let message = format!("{name} header is not supported for this operation.");
            return Err(argument(name, message));
        }
    }
    key_of(call, CUSTOMER)
}

/// The key of a copy's source.
pub fn source_key(call: &S3Call) -> Result<Option<CustomerKey>, WireError> {
    key_of(call, SOURCE_CUSTOMER)
}

/// The encryption that a write requests.
pub fn asked(call: &S3Call) -> Result<RequestedEncryption, WireError> {
    if !is_mentioned(&call.headers) {
        return Ok(RequestedEncryption::Nothing);
    }
    let said = |name: &'static str| call.header(name).filter(|text| !text.is_empty());
    let method = said(METHOD);
    let bucket_key = match said(BUCKET_KEY) {
        None => None,
        Some(text) if text.eq_ignore_ascii_case("true") => Some(true),
        Some(text) if text.eq_ignore_ascii_case("false") => Some(false),
        Some(_) => return Err(argument(BUCKET_KEY, "The value must be true or false.")),
    };
    if let Some(key) = key_of(call, CUSTOMER)? {
        let other = [METHOD, KMS_KEY, KMS_CONTEXT]
            .into_iter()
            .find(|name| call.headers.contains_key(*name));
        return match other {
            None => Ok(RequestedEncryption::Customer(key)),
            Some(name) => Err(argument(
                name,
                "Server Side Encryption with Customer provided key is incompatible with the encryption method specified",
            )),
        };
    }
    if method == Some("aws:kms") {
        let context = said(KMS_CONTEXT).map(context).transpose()?;
        return Ok(RequestedEncryption::Kms(RequestedKms {
            key: said(KMS_KEY).map(str::to_owned),
            context: context.unwrap_or_default(),
            bucket_key,
        }));
    }
    if let Some(name) = [KMS_KEY, KMS_CONTEXT]
        .into_iter()
        .find(|name| said(name).is_some())
    {
        return Err(argument(
            name,
            "Server Side Encryption with AWS KMS managed key requires HTTP header x-amz-server-side-encryption : aws:kms",
        ));
    }
    match method {
        None => Ok(RequestedEncryption::Nothing),
        Some("AES256") => Ok(RequestedEncryption::S3),
        Some(other) => Err(method_error(other)),
    }
}

fn method_error(method: &str) -> WireError {
    if method == "aws:kms:dsse" || method == "aws:fsx" {
        return WireError::unsupported(&format!("{METHOD}: {method}"));
    }
    argument(METHOD, "The encryption method specified is not supported")
        .detail("ArgumentValue", method)
}

/// The encryption context: base64 of a JSON object of strings.
fn context(text: &str) -> Result<String, WireError> {
    let read = || -> Option<String> {
        let text = String::from_utf8(BASE64.decode(text).ok()?).ok()?;
        let pairs: std::collections::BTreeMap<String, String> = serde_json::from_str(&text).ok()?;
        // Normalized: sorted and without spaces.
        serde_json::to_string(&pairs).ok()
    };
    read().ok_or_else(|| {
        argument(
            KMS_CONTEXT,
            "The header 'x-amz-server-side-encryption-context' shall be Base64-encoded UTF-8 string holding JSON which represents a string-string map",
        )
    })
}

/// Adds the encryption headers to a response.
pub(crate) fn add_headers(out: &mut HeaderMap, guard: Option<&Guard>, call: &S3Call) {
    let Some(guard) = guard else { return };
    if let Some(method) = guard.name() {
        header(out, METHOD, method);
    }
    match guard {
        Guard::S3 { .. } => {}
        Guard::Kms(kms) => {
            header(out, KMS_KEY, &kms.name);
            if kms.bucket_key {
                header(out, BUCKET_KEY, "true");
            }
        }
        Guard::Customer => {
            // The key's MD5 was verified earlier. A CompleteMultipartUpload request can omit it.
            if let Some(md5) = call.header(CUSTOMER[2]) {
                header(out, CUSTOMER[0], "AES256");
                header(out, CUSTOMER[2], md5);
            }
        }
    }
}

/// Like `add_headers`. A signed HEAD also gets the SSE-KMS context, so that a copy can keep it.
pub(crate) fn add_read_headers(out: &mut HeaderMap, guard: Option<&Guard>, call: &S3Call) {
    if call.operation() == "HeadObject" && call.caller.role != PrincipalRole::Nobody {
        add_write_headers(out, guard, call);
    } else {
        add_headers(out, guard, call);
    }
}

/// Like `add_headers`, plus the SSE-KMS context.
pub(crate) fn add_write_headers(out: &mut HeaderMap, guard: Option<&Guard>, call: &S3Call) {
    add_headers(out, guard, call);
    if let Some(Guard::Kms(kms)) = guard
        && !kms.context.is_empty()
    {
        header(out, KMS_CONTEXT, &BASE64.encode(&kms.context));
    }
}
