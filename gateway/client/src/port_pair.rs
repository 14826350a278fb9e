//! Chooses the addresses of a server's two ports from several sources (pure).
//!
//! Always true: the first source that names a port decides which server is meant. If the other port
//! comes from a later source that may describe another server, it is marked as doubtful.
//!
//! Elsewhere: the sources and their order (`connection`), resolving a doubt (`same_store`).

use super::endpoint::{Doubt, Endpoint, Evidence, Port};
use crate::exit::Failure;

const DEFAULT_S3: &str = "http://127.0.0.1:9000";
const DEFAULT_HTTP: &str = "http://127.0.0.1:9001";

/// The addresses that one source gives.
#[derive(Clone, Copy, Default)]
pub struct AddressSource<'a> {
    pub s3: Option<&'a str>,
    pub http: Option<&'a str>,
    pub kind: SourceKind,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub enum SourceKind {
    /// Flags or a profile.
    #[default]
    User,
    /// minikv's own variables. Either may be left over from another server.
    Variable,
    /// Variables, with the S3 port in one of AWS's.
    AwsVariable,
    /// The server itself wrote both addresses.
    Server,
}

/// Returns the S3 port and the HTTP port. `sources` are in order of precedence.
pub fn choose(sources: &[AddressSource<'_>]) -> Result<(Endpoint, Endpoint), Failure> {
    let sources: Vec<_> = sources
        .iter()
        .skip_while(|source| source.s3.is_none() && source.http.is_none())
        .collect();
    let mut s3: Endpoint = sources
        .iter()
        .find_map(|source| source.s3)
        .unwrap_or(DEFAULT_S3)
        .parse()?;
    let mut http: Endpoint = sources
        .iter()
        .find_map(|source| source.http)
        .unwrap_or(DEFAULT_HTTP)
        .parse()?;
    let Some(first) = sources.first() else {
        return Ok((s3, http));
    };

    let names_both =
        |source: &AddressSource<'_>| is_address(source.s3, &s3) && is_address(source.http, &http);
    let is_from_server = sources
        .iter()
        .any(|source| source.kind == SourceKind::Server && names_both(source));
    let is_adjacent = s3
        .next_port()
        .is_some_and(|next| is_same_port(&next, &http));
    let is_from_one_source = sources.iter().any(|source| names_both(source));
    let is_default = is_address(Some(DEFAULT_S3), &s3) && is_address(Some(DEFAULT_HTTP), &http);
    let has_other_source = sources
        .iter()
        .skip(1)
        .any(|source| source.s3.or(source.http).is_some());
    if is_from_server {
        return Ok((s3, http));
    }
    let doubt = |port, other: &Endpoint, evidence| {
        Some(Box::new(Doubt {
            port,
            other: other.clone(),
            evidence,
        }))
    };
    // The usual layout needs no confirmation, which keeps it working with earlier servers.
    if (is_from_one_source && is_adjacent) || (is_default && !has_other_source) {
        http.doubt = doubt(Port::Http, &s3, Evidence::NoConflict);
        return Ok((s3, http));
    }
    if first.s3.is_none() {
        s3.doubt = doubt(Port::S3, &http, Evidence::SameStore);
        return Ok((s3, http));
    }
    let evidence = match first.kind {
        SourceKind::User if names_both(first) => Evidence::NoConflict,
        SourceKind::AwsVariable => Evidence::SameStoreOrOtherProduct,
        _ => Evidence::SameStore,
    };
    http.doubt = doubt(Port::Http, &s3, evidence);
    if first.kind != SourceKind::User && first.http.is_some() {
        s3.doubt = doubt(Port::S3, &http, Evidence::NoConflict);
    }
    Ok((s3, http))
}

fn is_address(text: Option<&str>, endpoint: &Endpoint) -> bool {
    text.and_then(|text| text.parse().ok())
        .is_some_and(|given| is_same_port(&given, endpoint))
}

fn is_same_port(one: &Endpoint, other: &Endpoint) -> bool {
    let is_local = |endpoint: &Endpoint| ["localhost", "127.0.0.1"].contains(&endpoint.host());
    one.port() == other.port() && (one.host() == other.host() || is_local(one) && is_local(other))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn port_from_a_later_source_is_doubtful_unless_that_source_agrees() {
        let server = AddressSource {
            s3: Some("127.0.0.1:7000"),
            http: Some("127.0.0.1:7500"),
            kind: SourceKind::Server,
        };
        for (s3, http, expected) in [
            (None, None, [None, None]),
            (Some("localhost:7000"), None, [None, None]),
            (
                Some("127.0.0.1:7499"),
                None,
                [None, Some(Evidence::SameStore)],
            ),
            (None, Some("prod:7500"), [Some(Evidence::SameStore), None]),
            (
                Some("prod:9000"),
                Some("prod:9001"),
                [None, Some(Evidence::NoConflict)],
            ),
            (
                Some("prod:9000"),
                Some("test:9001"),
                [None, Some(Evidence::NoConflict)],
            ),
        ] {
            let flags = AddressSource {
                s3,
                http,
                kind: SourceKind::User,
            };
            let chosen: [Endpoint; 2] = choose(&[flags, server]).unwrap().into();
            let doubts = chosen.map(|endpoint| endpoint.doubt.map(|doubt| doubt.evidence));
            assert_eq!(doubts, expected, "{s3:?} {http:?}");
        }
    }
}
