//! The signature that a request carries, in the `Authorization` header or in the query of a presigned URL.
//!
//! It is only parsed here, and verified in `authenticate`. Always true: a request with two
//! signatures is rejected, whatever their versions.
//!
//! Elsewhere: parsing Version 2 signatures (`signature_v2`).

use http::header::{AUTHORIZATION, ToStrError};
use http::{HeaderMap, HeaderValue};

use super::signature_v4::{ALGORITHM, MAX_EXPIRES, SigningScope};
use super::{bearer, canonical, session};
use crate::object::client_date;
use crate::object::dates;
use crate::object::header_search;

/// A signature and what it covers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct V4Claim {
    pub access_key: String,
    /// Day, region, service.
    pub scope: SigningScope,
    /// Lower-case, sorted, separated by semicolons.
    pub signed_headers: String,
    /// Hex digits.
    pub signature: String,
    /// `YYYYMMDDTHHMMSSZ`.
    pub amz_date: String,
    /// The same in seconds since 1970.
    pub signed_at: u64,
    /// Lifetime of a presigned URL in seconds; `None`: signed in the header.
    pub expires: Option<u64>,
}

/// The version of a signature.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Version {
    V2,
    V4,
}

/// Why a claim cannot be parsed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ClaimError {
    /// Signature Version 2, on a port that never accepts it.
    #[error(
        "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256."
    )]
    SignatureV2,
    /// Signature Version 2, which the operator has turned off.
    #[error(
        "The authorization mechanism you have provided is not supported. Please use AWS4-HMAC-SHA256: Signature Version 2 is disabled on this server (signature-v2 = false). boto3 signs with Version 4 if the client is created with Config(signature_version=\"s3v4\")."
    )]
    V2TurnedOff,
    /// Signed in the header and in the query.
    #[error(
        "Only one auth mechanism allowed; only the X-Amz-Algorithm query parameter, Signature query string parameter or the Authorization header should be specified"
    )]
    Both,
    #[error("The authorization header is malformed; {0}")]
    Header(String),
    #[error("{0}")]
    Query(String),
    /// A URL with an incomplete or malformed Version 2 signature.
    #[error("{0}")]
    QueryV2(String),
    #[error("AWS authentication requires a valid Date or x-amz-date header")]
    NoDate,
}

fn header_error(why: impl Into<String>) -> ClaimError {
    ClaimError::Header(why.into())
}

fn query_error(why: impl Into<String>) -> ClaimError {
    ClaimError::Query(why.into())
}

/// Whether a lowercase query parameter name is part of a signature.
fn is_query_auth(name: &str) -> bool {
    [
        "x-amz-algorithm",
        "x-amz-credential",
        "x-amz-signature",
        "x-amz-signedheaders",
    ]
    .iter()
    .any(|auth| name.eq_ignore_ascii_case(auth))
}

/// Whether the header value is not blank. Proxies send an empty `Authorization` header along with a
/// presigned URL.
fn says_something(value: &HeaderValue) -> bool {
    !value.as_bytes().trim_ascii().is_empty()
}

/// The `Authorization` header, unless it is empty.
pub(super) fn authorization(headers: &HeaderMap) -> Option<&HeaderValue> {
    headers
        .get(AUTHORIZATION)
        .filter(|value| says_something(value))
}

/// The token of temporary credentials, in a header or in the query of a presigned URL. Clients that have none send an empty one.
pub(super) fn session_token<'a>(
    headers: &'a HeaderMap,
    query: &'a [(String, String)],
) -> Result<Option<&'a str>, ToStrError> {
    const NAME: &str = "x-amz-security-token";
    if let Some(token) = header_search::find(headers, NAME).filter(|token| !token.is_empty()) {
        return token.to_str().map(Some);
    }
    let mut query = query.iter();
    let found = query.find(|(name, value)| name.eq_ignore_ascii_case(NAME) && !value.is_empty());
    Ok(found.map(|(_, token)| token.as_str()))
}

/// The access key that a request names, in its header or its URL. Nothing is verified.
pub fn claimed_key(authorization: Option<&HeaderValue>, query: &str) -> Option<String> {
    let credential = |text: &str| text.split('/').next().map(str::to_owned);
    if let Some(text) = authorization.and_then(|value| value.to_str().ok()) {
        return match text.strip_prefix("AWS ") {
            Some(version_2) => version_2.split(':').next().map(str::to_owned),
            None => match text.split_once("Credential=") {
                Some((_, claimed)) => credential(claimed),
                None => bearer::claimed_key(text.split_once(' ')?.1.trim()),
            },
        };
    }
    let pairs = canonical::query_pairs(query).ok()?;
    pairs.iter().find_map(|(name, value)| match name.as_str() {
        "AWSAccessKeyId" => Some(value.clone()),
        name if name.eq_ignore_ascii_case("x-amz-credential") => credential(value),
        _ => None,
    })
}

/// Like `claimed_key`, but returns the parent key for temporary credentials.
pub fn lasting_key(headers: &HeaderMap, query: &str) -> Option<String> {
    let pairs = canonical::query_pairs(query).unwrap_or_default();
    let token = session_token(headers, &pairs).ok().flatten();
    let parent = token.and_then(session::claimed_parent);
    parent.or_else(|| claimed_key(authorization(headers), query))
}

/// The version of a request's signature. `None`: the request is anonymous. `query`: its decoded pairs.
pub fn version(
    headers: &HeaderMap,
    query: &[(String, String)],
) -> Result<Option<Version>, ClaimError> {
    let mut in_header = headers.get_all(AUTHORIZATION).iter();
    let authorization = in_header.next();
    if in_header.next().is_some() {
        return Err(header_error("it was sent more than once."));
    }
    let authorization = authorization.filter(|value| says_something(value));
    let of_v2 = |name: &str| name == "AWSAccessKeyId" || name == "Signature";
    let v2_in_query = query.iter().any(|(name, _)| of_v2(name));
    let v4_in_query = query.iter().any(|(name, _)| is_query_auth(name));
    match (authorization, v2_in_query, v4_in_query) {
        (None, false, false) => Ok(None),
        (None, true, false) => Ok(Some(Version::V2)),
        (None, false, true) => Ok(Some(Version::V4)),
        (Some(value), false, false) if value.as_bytes().starts_with(b"AWS ") => {
            Ok(Some(Version::V2))
        }
        (Some(_), false, false) => Ok(Some(Version::V4)),
        _ => Err(ClaimError::Both),
    }
}

/// Reads a signature of Version 4. `None`: the request is anonymous. `query`: its decoded pairs.
pub fn read(
    headers: &HeaderMap,
    query: &[(String, String)],
) -> Result<Option<V4Claim>, ClaimError> {
    match version(headers, query)? {
        None => return Ok(None),
        Some(Version::V2) => return Err(ClaimError::SignatureV2),
        Some(Version::V4) => {}
    }
    match authorization(headers) {
        None => from_query(query).map(Some),
        Some(value) => {
            let text = value
                .to_str()
                .map_err(|_| header_error("it is not printable ASCII."))?;
            from_header(text, headers).map(Some)
        }
    }
}

/// `key/date/region/service/aws4_request`. The key may contain slashes.
pub(super) fn parse_credential(text: &str) -> Option<(String, SigningScope)> {
    let mut parts = text.rsplitn(5, '/');
    let end = parts.next()?;
    let (service, region, date) = (parts.next()?, parts.next()?, parts.next()?);
    let key = parts.next()?;
    if end != "aws4_request"
        || key.is_empty()
        || date.len() != 8
        || !date.bytes().all(|b| b.is_ascii_digit())
    {
        return None;
    }
    let scope = SigningScope {
        date: date.to_owned(),
        region: region.to_owned(),
        service: service.to_owned(),
    };
    Some((key.to_owned(), scope))
}

/// Sorts the names, as clients do to sign. They must be lowercase and unique, and include `host`.
fn parse_signed_headers(names: &str) -> Result<String, &'static str> {
    let mut list: Vec<&str> = names.split(';').collect();
    let plain = |name: &&str| {
        !name.is_empty()
            && name
                .bytes()
                .all(|b| b.is_ascii_graphic() && !b.is_ascii_uppercase())
    };
    if !list.iter().all(plain) {
        return Err("SignedHeaders must be lowercase names separated by semicolons.");
    }
    if !list.contains(&"host") {
        return Err("the host header must be signed.");
    }
    if list.is_sorted_by(|one, next| one < next) {
        return Ok(names.to_owned());
    }
    list.sort_unstable();
    if list.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err("SignedHeaders must contain no duplicates.");
    }
    Ok(list.join(";"))
}

fn check_signature(text: &str) -> Result<(), &'static str> {
    let hex = text.len() == 64
        && text
            .bytes()
            .all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b));
    if hex {
        Ok(())
    } else {
        Err("the Signature is not 64 lower-case hex digits.")
    }
}

fn from_header(text: &str, headers: &HeaderMap) -> Result<V4Claim, ClaimError> {
    let Some(fields) = text
        .strip_prefix(ALGORITHM)
        .filter(|rest| rest.starts_with([' ', '\t']))
    else {
        return Err(header_error(format!(
            "the only supported algorithm is {ALGORITHM}."
        )));
    };
    let (mut credential, mut signed_headers, mut signature) = (None, None, None);
    for field in fields.split(',') {
        let (name, value) = field
            .trim()
            .split_once('=')
            .ok_or_else(|| header_error("a field has no value."))?;
        let slot = match name {
            "Credential" => &mut credential,
            "SignedHeaders" => &mut signed_headers,
            "Signature" => &mut signature,
            _ => return Err(header_error("it contains an unknown field.")),
        };
        if slot.replace(value).is_some() {
            return Err(header_error(format!("{name} appears more than once.")));
        }
    }
    let missing = |name: &str| header_error(format!("{name} is missing."));
    let credential = credential.ok_or_else(|| missing("Credential"))?;
    let signed_headers = signed_headers.ok_or_else(|| missing("SignedHeaders"))?;
    let signature = signature.ok_or_else(|| missing("Signature"))?;
    let (access_key, scope) = parse_credential(credential).ok_or_else(|| {
        header_error("the Credential is mal-formed; expecting \"<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request\".")
    })?;
    let signed_headers = parse_signed_headers(signed_headers).map_err(header_error)?;
    check_signature(signature).map_err(header_error)?;
    let (amz_date, signed_at) = date_of(headers)?;
    if amz_date[..8] != scope.date {
        return Err(header_error(format!(
            "Invalid credential date \"{}\". This date is not the same as X-Amz-Date: \"{}\".",
            scope.date,
            &amz_date[..8]
        )));
    }
    Ok(V4Claim {
        access_key,
        scope,
        signed_headers,
        signature: signature.to_owned(),
        amz_date,
        signed_at,
        expires: None,
    })
}

/// `x-amz-date`, or else `Date`.
fn date_of(headers: &HeaderMap) -> Result<(String, u64), ClaimError> {
    let text = |name: &str| {
        let value = header_search::find(headers, name).filter(|value| !value.is_empty());
        value.and_then(|value| value.to_str().ok())
    };
    let date = text("x-amz-date").or_else(|| text("date"));
    let date = date.ok_or(ClaimError::NoDate)?;
    if let Some(seconds) = dates::parse_amz_date(date) {
        return Ok((date.to_owned(), seconds));
    }
    let seconds = client_date::parse_seconds(date).ok_or(ClaimError::NoDate)?;
    Ok((dates::amz_date(seconds), seconds))
}

fn from_query(query: &[(String, String)]) -> Result<V4Claim, ClaimError> {
    let one = |wanted: &str| {
        let mut values = query
            .iter()
            .filter(|(name, _)| name == wanted)
            .map(|(_, value)| value.as_str());
        match (values.next(), values.next()) {
            (Some(value), None) => Ok(value),
            (Some(_), Some(_)) => Err(query_error(format!("{wanted} appears more than once."))),
            (None, _) => Err(query_error(
                "Query-string authentication version 4 requires the X-Amz-Algorithm, X-Amz-Credential, X-Amz-Signature, \
                 X-Amz-Date, X-Amz-SignedHeaders, and X-Amz-Expires parameters.",
            )),
        }
    };
    if one("X-Amz-Algorithm")? != ALGORITHM {
        return Err(query_error(format!(
            "X-Amz-Algorithm only supports \"{ALGORITHM}\""
        )));
    }
    let (access_key, scope) = parse_credential(one("X-Amz-Credential")?).ok_or_else(|| {
        query_error("Error parsing the X-Amz-Credential parameter; the Credential is mal-formed; expecting \"<YOUR-AKID>/YYYYMMDD/REGION/SERVICE/aws4_request\".")
    })?;
    let amz_date = one("X-Amz-Date")?;
    let signed_at = dates::parse_amz_date(amz_date).ok_or_else(|| {
        query_error("X-Amz-Date must be in the ISO8601 Long Format \"yyyyMMdd'T'HHmmss'Z'\"")
    })?;
    if amz_date[..8] != scope.date {
        return Err(query_error(format!(
            "Error parsing the X-Amz-Credential parameter; incorrect date \"{}\". This date is not the same as X-Amz-Date: \"{}\".",
            scope.date,
            &amz_date[..8]
        )));
    }
    let expires = one("X-Amz-Expires")?;
    if expires.starts_with('-') {
        return Err(query_error("X-Amz-Expires must be non-negative"));
    }
    if expires.is_empty() || !expires.bytes().all(|b| b.is_ascii_digit()) {
        return Err(query_error("X-Amz-Expires should be a number"));
    }
    let expires = expires.parse().ok().filter(|expires| *expires <= MAX_EXPIRES).ok_or_else(|| {
        query_error(format!(
            "X-Amz-Expires must be less than a week (in seconds); that is, the given X-Amz-Expires must be less than {MAX_EXPIRES} seconds"
        ))
    })?;
    // Early versions of the SDK for PHP list `Host`.
    let names = one("X-Amz-SignedHeaders")?.to_ascii_lowercase();
    let signed_headers = parse_signed_headers(&names).map_err(query_error)?;
    let signature = one("X-Amz-Signature")?;
    check_signature(signature).map_err(query_error)?;
    Ok(V4Claim {
        access_key,
        scope,
        signed_headers,
        signature: signature.to_owned(),
        amz_date: amz_date.to_owned(),
        signed_at,
        expires: Some(expires),
    })
}

#[cfg(test)]
mod tests;
