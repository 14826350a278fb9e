//! The address and the protocol of a client behind reverse proxies.
//!
//! Always true: `X-Forwarded-For` is used only if a trusted proxy sends it. It is read from the
//! right, where the nearest proxy appended its entry, because entries further left may come from
//! the client.

use std::net::IpAddr;

use http::{HeaderMap, Request};
use minikv_model::auth::caller::{ClientAddress, Transport};
use minikv_model::object::network::IpNetwork;
use minikv_s3::access_log_format::TlsParameters;

use super::move_requests::ForwardedTransport;

/// `peer`: the address that opened the connection.
pub fn client(peer: IpAddr, headers: &HeaderMap, proxies: &[IpNetwork]) -> IpAddr {
    let is_proxy = |address: IpAddr| {
        proxies
            .iter()
            .any(|network| network.contains_dual_stack(address))
    };
    let peer = peer.to_canonical();
    if !is_proxy(peer) {
        return peer;
    }
    let lines = headers.get_all("x-forwarded-for").iter().rev();
    let mut client = peer;
    for line in lines {
        for hop in line.to_str().unwrap_or("?").rsplit(',') {
            let Some(address) = address(hop.trim()) else {
                return client;
            };
            client = address.to_canonical();
            if !is_proxy(client) {
                return client;
            }
        }
    }
    client
}

/// Adds `ClientAddress` and `Transport` to a request's extensions, and returns the client's address.
pub fn annotate<B>(
    request: &mut Request<B>,
    peer: IpAddr,
    proxies: &[IpNetwork],
    secured: Option<TlsParameters>,
) -> IpAddr {
    let client = client(peer, request.headers(), proxies);
    request.extensions_mut().insert(ClientAddress(client));
    let mut found = transport(peer, request.headers(), proxies, secured);
    if found.is_none_or(|found| found.forwarded_tls.is_none())
        && let Some(ForwardedTransport(of_client)) = request.extensions().get()
    {
        found = Some(*of_client);
    }
    if let Some(transport) = found {
        request.extensions_mut().insert(transport);
    }
    client
}

/// How a request arrived. `secured`: the encryption of the connection to this server.
pub fn transport(
    peer: IpAddr,
    headers: &HeaderMap,
    proxies: &[IpNetwork],
    secured: Option<TlsParameters>,
) -> Option<Transport> {
    let peer = peer.to_canonical();
    let is_proxy = proxies
        .iter()
        .any(|network| network.contains_dual_stack(peer));
    let forwarded_tls = is_proxy.then(|| forwarded_tls(headers)).flatten();
    // The TLS version of a proxy's connection says nothing about the version that the client uses.
    let direct = secured.filter(|_| forwarded_tls.is_none());
    let tls_version = direct.and_then(|secured| secured.version.strip_prefix("TLSv"));
    (forwarded_tls.is_some() || tls_version.is_some()).then_some(Transport {
        forwarded_tls,
        tls_version,
    })
}

/// Whether `X-Forwarded-Proto` reports TLS, or `None` if the header is absent. Every value must be
/// `https`, because a proxy can append its value to one that the client sent.
fn forwarded_tls(headers: &HeaderMap) -> Option<bool> {
    let lines = headers.get_all("x-forwarded-proto").iter();
    let hops = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
    let secure = hops.map(|hop| hop.trim_ascii().eq_ignore_ascii_case(b"https"));
    secure.reduce(|one, other| one && other)
}

/// Parses one entry of `X-Forwarded-For`. Some proxies include the port.
fn address(hop: &str) -> Option<IpAddr> {
    let bare = hop.trim_start_matches('[').trim_end_matches(']');
    let with_port = || hop.parse::<std::net::SocketAddr>().ok();
    bare.parse().ok().or_else(|| Some(with_port()?.ip()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_a_trusted_proxy_reports_the_protocol() {
        let proxies = [IpNetwork::parse("10.0.0.0/8").unwrap()];
        for (peer, header, expected) in [
            ("10.0.0.1", Some("HTTPS"), Some(true)),
            ("10.0.0.1", Some("http"), Some(false)),
            ("10.0.0.1", Some("https, http"), Some(false)),
            ("10.0.0.1", None, None),
            ("192.0.2.1", Some("https"), None),
        ] {
            let mut headers = HeaderMap::new();
            if let Some(header) = header {
                headers.insert("x-forwarded-proto", header.parse().unwrap());
            }
            let found = transport(peer.parse().unwrap(), &headers, &proxies, None);
            assert_eq!(
                found.and_then(|found| found.forwarded_tls),
                expected,
                "{header:?}"
            );
        }
    }

    #[test]
    fn tls_version_of_a_proxy_is_not_reported_as_the_clients() {
        let proxies = [IpNetwork::parse("10.0.0.0/8").unwrap()];
        let secured = TlsParameters {
            version: "TLSv1.3",
            cipher: "TLS_AES_128_GCM_SHA256",
        };
        let mut headers = HeaderMap::new();
        headers.insert("x-forwarded-proto", "https".parse().unwrap());
        for (peer, expected) in [("10.0.0.1", None), ("192.0.2.1", Some("1.3"))] {
            let found = transport(peer.parse().unwrap(), &headers, &proxies, Some(secured));
            assert_eq!(found.unwrap().tls_version, expected, "{peer}");
        }
    }

    #[test]
    fn only_a_trusted_proxy_reports_the_client_address() {
        let proxies = [IpNetwork::parse("10.0.0.0/8").unwrap()];
        let seen = |peer: &str, lines: &[&str]| {
            let mut headers = HeaderMap::new();
            for line in lines {
                headers.append("x-forwarded-for", line.parse().unwrap());
            }
            client(peer.parse().unwrap(), &headers, &proxies).to_string()
        };
        assert_eq!(seen("192.0.2.1", &["203.0.113.9"]), "192.0.2.1");
        assert_eq!(seen("10.0.0.1", &["203.0.113.9"]), "203.0.113.9");
        assert_eq!(seen("10.0.0.1", &[]), "10.0.0.1");
        // The left one was sent by the client.
        assert_eq!(
            seen("10.0.0.1", &["198.51.100.7, 203.0.113.9, 10.0.0.2"]),
            "203.0.113.9"
        );
        assert_eq!(
            seen("10.0.0.1", &["198.51.100.7", "203.0.113.9"]),
            "203.0.113.9"
        );
        assert_eq!(seen("10.0.0.1", &["203.0.113.9:4711"]), "203.0.113.9");
        assert_eq!(seen("10.0.0.1", &["[2001:db8::1]:4711"]), "2001:db8::1");
        assert_eq!(seen("10.0.0.1", &["198.51.100.7, nonsense"]), "10.0.0.1");
        assert_eq!(seen("::ffff:10.0.0.1", &["203.0.113.9"]), "203.0.113.9");
    }
}
