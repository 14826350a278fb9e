//! Signs a request as AWS clients do.
//!
//! The server's signing code is not reused, so that the simulator builds without the server.

use std::time::SystemTime;

use aws_credential_types::Credentials;
use aws_sigv4::http_request::{
    self, PayloadChecksumKind, PercentEncodingMode, SignableBody, SignableRequest, SigningSettings,
    UriPathNormalizationMode,
};
use aws_sigv4::sign::v4;
use http::{HeaderMap, HeaderValue, Method, Uri};

/// Adds a signature with the current time to the headers, which must include `host`. The body is
/// not signed.
pub fn sign(
    keys: (&str, &str),
    method: &Method,
    uri: &Uri,
    headers: &mut HeaderMap,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    // S3 signs the path as it is sent.
    let mut settings = SigningSettings::default();
    settings.percent_encoding_mode = PercentEncodingMode::Single;
    settings.uri_path_normalization_mode = UriPathNormalizationMode::Disabled;
    settings.payload_checksum_kind = PayloadChecksumKind::XAmzSha256;
    let identity = Credentials::new(keys.0, keys.1, None, None, "tests").into();
    let params = v4::SigningParams::builder()
        .identity(&identity)
        .region("us-east-1")
        .name("s3")
        .time(SystemTime::now())
        .settings(settings)
        .build()?
        .into();
    let signed = headers
        .iter()
        .filter_map(|(name, value)| Some((name.as_str(), value.to_str().ok()?)));
    let request = SignableRequest::new(
        method.as_str(),
        uri.to_string(),
        signed,
        SignableBody::UnsignedPayload,
    )?;
    let (to_add, _) = http_request::sign(request, &params)?.into_parts();
    for header in to_add.into_parts().0 {
        headers.insert(header.name(), HeaderValue::try_from(header.value())?);
    }
    Ok(())
}
