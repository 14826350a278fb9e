//! Client-side signing of request headers and URLs, using `aws-sigv4`.

use std::time::{Duration, SystemTime};

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    self, PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest,
    SignatureLocation, SigningError, SigningInstructions, SigningSettings,
    UriPathNormalizationMode,
};
use aws_sigv4::sign::v4::{self, signing_params::BuildError};
use http::header::{AUTHORIZATION, HOST, HeaderValue};
use http::{HeaderMap, Method, Uri};

use super::{ChunkSigner, SigningKey, SigningScope, UNSIGNED_PAYLOAD, V4Signature};
use crate::auth::canonical::{self, BadUri};
use crate::object::dates;

/// Signs requests as a client does.
#[derive(Clone, Copy)]
pub struct Signer<'a> {
    pub access_key: &'a str,
    pub secret_key: &'a str,
    /// `us-east-1`.
    pub region: &'a str,
    /// `s3`, or `minikv` for the admin port.
    pub service: &'a str,
}

impl Signer<'_> {
    /// Adds `x-amz-date`, `x-amz-content-sha256` and `authorization`. All other headers are signed,
    /// except those that proxies change, such as `user-agent`. `host` must be present. `payload` is
    /// the hex SHA-256 of the body, or a keyword such as `UNSIGNED-PAYLOAD`.
    pub fn sign(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &mut HeaderMap,
        payload: &str,
        unix_seconds: u64,
    ) -> Result<V4Signature, SignError> {
        let uri = canonical_uri(uri)?;
        let (to_add, signature) =
            self.instructions(method, &uri, headers, payload, None, unix_seconds)?;
        for header in to_add.into_parts().0 {
            let mut value = HeaderValue::from_bytes(header.value().as_bytes())?;
            value.set_sensitive(header.sensitive() || header.name() == AUTHORIZATION);
            headers.insert(header.name(), value);
        }
        Ok(signature)
    }

    /// Like `sign`. The returned signer signs the chunks of a streaming body.
    pub fn sign_chunked(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &mut HeaderMap,
        payload: &str,
        unix_seconds: u64,
    ) -> Result<ChunkSigner, SignError> {
        let signature = self.sign(method, uri, headers, payload, unix_seconds)?;
        let amz_date = dates::amz_date(unix_seconds);
        let scope = SigningScope {
            date: amz_date[..8].to_owned(),
            region: self.region.to_owned(),
            service: self.service.to_owned(),
        };
        let key = SigningKey::derive(self.secret_key, &scope);
        Ok(ChunkSigner::new(key, &amz_date, &scope, signature))
    }

    /// Returns the path and query of a presigned URL that is valid for `expires` seconds. `headers`
    /// (including `host`) must be sent unchanged.
    pub fn presign(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
        expires: u64,
        unix_seconds: u64,
    ) -> Result<String, SignError> {
        let mut url = canonical_uri(uri)?;
        let expires = Some(Duration::from_secs(expires));
        let (to_add, _) = self.instructions(
            method,
            &url,
            headers,
            UNSIGNED_PAYLOAD,
            expires,
            unix_seconds,
        )?;
        for (name, value) in to_add.into_parts().1 {
            url.push(if url.contains('?') { '&' } else { '?' });
            url.push_str(&format!("{name}={}", canonical::encode(&value, false)));
        }
        Ok(url)
    }

    /// The additions to a request: query parameters if `expires` is set, otherwise headers.
    fn instructions(
        &self,
        method: &Method,
        uri: &str,
        headers: &HeaderMap,
        payload: &str,
        expires: Option<Duration>,
        unix_seconds: u64,
    ) -> Result<(SigningInstructions, V4Signature), SignError> {
        if !headers.contains_key(HOST) {
            return Err(SignError::NoHost);
        }
        // S3 signs the path as sent: encoded once, and keeping `..` and `//`, which keys may
        // contain.
        let mut settings = SigningSettings::default();
        settings.percent_encoding_mode = PercentEncodingMode::Single;
        settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
        settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
        settings.expires_in = expires;
        if expires.is_some() {
            settings.signature_location = SignatureLocation::QueryParams;
        }
        let keys = Credentials::new(self.access_key, self.secret_key, None, None, "minikv").into();
        let params = v4::SigningParams::builder()
            .identity(&keys)
            .region(self.region)
            .name(self.service)
            .time(SystemTime::UNIX_EPOCH + Duration::from_secs(unix_seconds))
            .settings(settings)
            .build()?
            .into();
        // The library signs only text, and S3 requires a signature only for `x-amz-*`. So a Latin-1 file name is sent unsigned.
        let headers = headers
            .iter()
            .filter(|(name, value)| {
                name.as_str().starts_with("x-amz-") || str::from_utf8(value.as_bytes()).is_ok()
            })
            .map(|(name, value)| Ok((name.as_str(), std::str::from_utf8(value.as_bytes())?)))
            .collect::<Result<Vec<_>, std::str::Utf8Error>>()?;
        let body = SignableBody::Precomputed(payload.to_owned());
        let request = SignableRequest::new(method.as_str(), uri, headers.into_iter(), body)?;
        let (instructions, signature) = http_request::sign(request, &params)?.into_parts();
        Ok((instructions, V4Signature(signature)))
    }
}

/// The canonical path and query, regardless of which characters were encoded.
fn canonical_uri(uri: &Uri) -> Result<String, BadUri> {
    let mut text = canonical::path(uri.path())?;
    if let Some(query) = uri.query() {
        text.push('?');
        text.push_str(&canonical::query(&canonical::query_pairs(query)?, ""));
    }
    Ok(text)
}

/// Why a request could not be signed.
#[derive(Debug, thiserror::Error)]
pub enum SignError {
    /// `host` must be signed.
    #[error("the request has no host header")]
    NoHost,
    #[error(transparent)]
    Uri(#[from] BadUri),
    #[error("a header value is not UTF-8")]
    NotText(#[from] std::str::Utf8Error),
    /// A value that no header can carry.
    #[error("a header value is not valid: {0}")]
    Header(#[from] http::header::InvalidHeaderValue),
    #[error("the signer rejected the request")]
    Refused(#[from] SigningError),
    #[error("the signer is missing a required setting")]
    Incomplete(#[from] BuildError),
}
