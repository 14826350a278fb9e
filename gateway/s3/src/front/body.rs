//! Request bodies: framing, declared length and checksums, and buffering of bodies that are not
//! object data.

use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use minikv_model::auth::authenticate::Payload as Signed;
use minikv_model::auth::authenticate::Proof;
use minikv_model::auth::claim::Version;
use minikv_model::object::checksum::{Algorithm, Claims};
use minikv_model::object::header_search;
use minikv_service::ops::OpError;
use minikv_service::store::payload::{Payload, PayloadError};
use minikv_service::tenancy::request_memory::MemoryNeed;

use crate::aws_chunked::Decoder;
use crate::error::WireError;
use crate::request_body::{Leftover, RequestBody};
use crate::request_xml;

const MAX_XML: usize = 1 << 20;
/// The limit for anonymous requests, whose body is buffered before authorization.
pub(crate) const MAX_UNSIGNED_XML: usize = 64 << 10;
/// The body limit for DeleteObjects. 1000 keys of 1024 bytes need more than 1 MiB.
const MAX_DELETE_XML: usize = 2 << 20;
/// The body limit for CompleteMultipartUpload. 10000 parts with ETag and SHA-256 need more than 1
/// MiB.
const MAX_COMPLETE_XML: usize = 4 << 20;

pub(crate) fn xml_limit(method: &Method, query: &[(String, String)]) -> usize {
    let has = |wanted: &str| query.iter().any(|(name, _)| name == wanted);
    match *method {
        Method::POST if has("delete") => MAX_DELETE_XML,
        Method::POST if has("uploadId") => MAX_COMPLETE_XML,
        _ => MAX_XML,
    }
}

/// Framing, length and checksums of the body.
pub struct BodyPlan {
    /// Declared length without framing.
    pub len: Option<u64>,
    pub decoder: Option<Decoder>,
    pub claims: Claims,
}

pub fn body_of(headers: &HeaderMap, proof: &Proof, of_whole: bool) -> Result<BodyPlan, WireError> {
    let text = |name: &str| -> Result<Option<&str>, WireError> {
        match header_search::find(headers, name) {
            None => Ok(None),
            Some(value) => {
                let invalid =
                    |_| WireError::invalid(format!("The header {name} is not printable ASCII."));
                value
                    .to_str()
                    .map(|value| Some(value.trim()))
                    .map_err(invalid)
            }
        }
    };
    let length = |name: &str| -> Result<Option<u64>, WireError> {
        match text(name)? {
            None => Ok(None),
            Some(digits) => {
                let plain = !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit());
                let number = if plain {
                    digits.parse::<u64>().ok()
                } else {
                    None
                };
                number.map(Some).ok_or_else(|| {
                    WireError::bad(
                        "InvalidArgument",
                        format!("The header {name} is not a number of bytes."),
                    )
                })
            }
        }
    };
    let trailer = text("x-amz-trailer")?;
    let mut sums = Vec::new();
    for algorithm in Algorithm::ALL {
        if let Some(value) = text(algorithm.header())?.filter(|_| !of_whole) {
            sums.push((algorithm, value));
        }
    }
    let mut claims = Claims::parse(text("content-md5")?, sums.into_iter(), trailer)?;

    let chunked = |signer, trailer_follows: bool| {
        if trailer_follows != trailer.is_some() {
            return Err(WireError::invalid(
                "x-amz-trailer must be sent if and only if the payload has a trailer.",
            ));
        }
        let missing = || {
            let message = "You must provide the x-amz-decoded-content-length HTTP header.";
            WireError::new("MissingContentLength", StatusCode::LENGTH_REQUIRED, message)
        };
        let len = length("x-amz-decoded-content-length")?.ok_or_else(missing)?;
        Ok((Some(len), Some(Decoder::new(signer, trailer_follows, len))))
    };
    let (len, decoder) = match &proof.payload {
        Signed::SignedChunks { signer, trailer } => chunked(Some(signer.clone()), *trailer)?,
        Signed::UnsignedChunks => chunked(None, true)?,
        Signed::Unsigned | Signed::Sha256(_) => {
            // A payload hash says that the body is plain, whatever its Content-Encoding. A
            // trailer or a second length shows that it is framed after all, and the framing must
            // not become part of an object.
            let encoding = text("content-encoding")?.unwrap_or("").to_ascii_lowercase();
            let is_labeled = encoding.split(',').any(|part| part.trim() == "aws-chunked");
            let decoded = if is_labeled {
                length("x-amz-decoded-content-length")?
            } else {
                None
            };
            let len = length("content-length")?.or(decoded);
            let is_plain = || match decoded {
                Some(_) => decoded == len,
                None => {
                    headers.contains_key("x-amz-content-sha256")
                        || (proof.presigned && proof.version == Version::V4)
                }
            };
            if trailer.is_some() || (is_labeled && !is_plain()) {
                let message = "A body in aws-chunked encoding, or with a trailer, needs an x-amz-content-sha256 that begins with STREAMING-.";
                return Err(WireError::invalid(message));
            }
            (len, None)
        }
    };
    if let Signed::Sha256(hash) = &proof.payload {
        claims.payload = Some(*hash);
    }
    Ok(BodyPlan {
        len,
        decoder,
        claims,
    })
}

/// The payload of a request without a body. Fails if a length was declared.
pub fn nothing(
    len: Option<u64>,
    decoder: Option<Decoder>,
    claims: Claims,
) -> Result<Payload, WireError> {
    if decoder.is_some() || len.is_some_and(|len| len > 0) {
        return Err(PayloadError::Incomplete.into());
    }
    let mut payload = Payload::from_pieces([]);
    payload.claims = claims;
    Ok(payload)
}

/// Collects and verifies a body that is not an object.
pub async fn collect(
    plan: BodyPlan,
    leftover: &Leftover,
    limit: usize,
) -> Result<Bytes, WireError> {
    let too_large = || WireError::too_large(limit);
    let BodyPlan {
        len,
        decoder,
        claims,
    } = plan;
    if len.is_some_and(|len| len > limit as u64) {
        return Err(too_large());
    }
    let (bytes, trailer) = match leftover.take_body() {
        Some(client) => {
            let memory = MemoryNeed::document(len.unwrap_or(limit as u64));
            memory.reserve().await.map_err(OpError::from)?;
            let body = RequestBody::new(client, len, decoder, leftover.clone());
            body.collect(limit).await?.ok_or_else(too_large)?
        }
        None => {
            nothing(len, decoder, Claims::default())?;
            (Bytes::new(), Vec::new())
        }
    };
    claims.verify(&bytes, &trailer)?;
    request_xml::plain(bytes)
}
