//! Reads a Version 2 signature: from the `Authorization` header, or from the query of a presigned URL.

use http::{HeaderMap, HeaderName, HeaderValue};

use crate::auth::authenticate::MAX_SKEW;
use crate::auth::claim::{ClaimError, authorization};
use crate::auth::signature_v4::MAX_EXPIRES;
use crate::object::client_date;

/// When a signature is valid.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Lifetime {
    /// Valid around the time of signing, which is kept both in seconds since 1970 and as the client
    /// wrote it.
    At { seconds: u64, written: String },
    /// For a URL, until this time, in seconds since 1970.
    Until(u64),
}

/// A signature and its unverified claims.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct V2Claim {
    pub access_key: String,
    /// Base64.
    pub signature: String,
    pub lifetime: Lifetime,
    /// The date line, in each form that clients sign.
    pub dates: Vec<String>,
    /// All signed headers, including those from the query.
    pub headers: HeaderMap,
}

/// Reads the signature of a request that `claim::version` found to have one. `query`: its decoded pairs. `now`: seconds since 1970.
pub fn read(
    headers: &HeaderMap,
    query: &[(String, String)],
    now: u64,
) -> Result<V2Claim, ClaimError> {
    let signed = headers.iter().filter(|(name, _)| is_signed(name.as_str()));
    let mut all = HeaderMap::new();
    for (name, value) in signed {
        all.append(name, value.clone());
    }
    match authorization(headers) {
        Some(value) => from_header(value, headers, all),
        None => from_query(query, all, now),
    }
}

fn is_signed(name: &str) -> bool {
    name.starts_with("x-amz-") || name == "content-type" || name == "content-md5"
}

fn from_header(
    value: &HeaderValue,
    headers: &HeaderMap,
    signed: HeaderMap,
) -> Result<V2Claim, ClaimError> {
    let malformed = || ClaimError::Header("expecting \"AWS <YOUR-AKID>:<signature>\".".to_owned());
    let text = value.to_str().map_err(|_| malformed())?;
    let (access_key, signature) = text
        .strip_prefix("AWS ")
        .and_then(|rest| rest.trim().rsplit_once(':'))
        .filter(|(key, signature)| !key.is_empty() && !signature.is_empty())
        .ok_or_else(malformed)?;
    let said = |name: &str| {
        let value = headers.get(name).and_then(|value| value.to_str().ok());
        value.map(str::trim).filter(|value| !value.is_empty())
    };
    let date = said("date").unwrap_or_default();
    let (written, dates) = match said("x-amz-date") {
        // With `x-amz-date`, S3 leaves the Date line empty, but boto3 does not.
        Some(amz) => (amz, vec![String::new(), date.to_owned()]),
        None => (date, vec![date.to_owned()]),
    };
    let seconds = client_date::parse_seconds(written).ok_or(ClaimError::NoDate)?;
    Ok(V2Claim {
        access_key: access_key.to_owned(),
        signature: signature.to_owned(),
        lifetime: Lifetime::At {
            seconds,
            written: written.to_owned(),
        },
        dates,
        headers: signed,
    })
}

fn from_query(
    query: &[(String, String)],
    mut signed: HeaderMap,
    now: u64,
) -> Result<V2Claim, ClaimError> {
    let error = |why: &str| ClaimError::Query(why.to_owned());
    let one = |wanted: &str| {
        let mut values = query.iter().filter(|(name, _)| name == wanted);
        match (values.next(), values.next()) {
            (Some((_, value)), None) if !value.is_empty() => Ok(value.as_str()),
            (Some(_), Some(_)) => Err(error(&format!("{wanted} appears more than once."))),
            _ => Err(ClaimError::QueryV2(
                "Query-string authentication requires the Signature, Expires and AWSAccessKeyId parameters"
                    .to_owned(),
            )),
        }
    };
    let (access_key, signature) = (one("AWSAccessKeyId")?, one("Signature")?);
    let expires = one("Expires")?;
    let until: u64 = match expires.parse() {
        Ok(until) if expires.bytes().all(|b| b.is_ascii_digit()) => until,
        _ => {
            return Err(ClaimError::QueryV2(format!(
                "Invalid date (should be seconds since epoch): {expires}"
            )));
        }
    };
    // The client's clock may be ahead.
    if until > now.saturating_add(MAX_EXPIRES + MAX_SKEW) {
        return Err(error(&format!(
            "The Expires parameter must be at most 7 days in the future (no later than Unix time {})",
            now + MAX_EXPIRES
        )));
    }
    for (name, value) in query {
        let lower = name.to_ascii_lowercase();
        if !is_signed(&lower) {
            continue;
        }
        let unfit = || error(&format!("The query parameter {name} cannot be a header."));
        let header = HeaderName::try_from(lower).map_err(|_| unfit())?;
        let value = HeaderValue::from_bytes(value.as_bytes()).map_err(|_| unfit())?;
        match signed.get(&header) {
            None => drop(signed.insert(header, value)),
            Some(there) if *there == value => {}
            Some(_) => {
                return Err(error(&format!(
                    "{header} was sent as a header and as a query parameter, and they differ."
                )));
            }
        }
    }
    Ok(V2Claim {
        access_key: access_key.to_owned(),
        signature: signature.to_owned(),
        lifetime: Lifetime::Until(until),
        dates: vec![expires.to_owned()],
        headers: signed,
    })
}
