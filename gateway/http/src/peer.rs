//! Where a request comes from.
//!
//! Always true: "this machine" means a loopback address without proxy headers, because every client
//! behind a local proxy would look local.

use std::net::{IpAddr, SocketAddr};

use axum::http::{Extensions, HeaderMap, header};
use minikv_model::auth::caller::ClientAddress;

/// Address of the client. The port's handler adds it to each request.
#[derive(Clone, Copy, Debug)]
pub struct Peer(pub SocketAddr);

/// The client's address: the one that a trusted proxy reports, or else the peer's.
pub fn client_address(extensions: &Extensions) -> Option<IpAddr> {
    let forwarded = extensions.get::<ClientAddress>().map(|client| client.0);
    let peer = || Some(extensions.get::<Peer>()?.0.ip());
    forwarded
        .or_else(peer)
        .map(|address| address.to_canonical())
}

/// Whether a request comes directly from this machine, not through a local proxy.
pub fn is_local(peer: SocketAddr, headers: &HeaderMap) -> bool {
    let proxied = ["forwarded", "x-forwarded-for", "x-real-ip", "via"];
    peer.ip().to_canonical().is_loopback()
        && !proxied.iter().any(|name| headers.contains_key(*name))
}

/// Whether the Host header names this machine. A web page elsewhere can make a browser connect to 127.0.0.1 (DNS
/// rebinding), but then the Host header has the name of that page's site.
pub fn names_this_machine(headers: &HeaderMap) -> bool {
    let Some(host) = headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
    else {
        return false;
    };
    let name = match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name == "localhost"
        || name
            .parse::<std::net::IpAddr>()
            .is_ok_and(|ip| ip.to_canonical().is_loopback())
}

/// Whether a web page of another origin sent the request.
pub fn is_foreign_origin(headers: &HeaderMap) -> bool {
    let Some(origin) = headers.get(header::ORIGIN) else {
        return false;
    };
    let text = |value: &http::HeaderValue| value.to_str().ok().map(str::to_ascii_lowercase);
    let host = headers.get(header::HOST).and_then(text);
    let of_page = text(origin);
    let of_page = of_page
        .as_deref()
        .and_then(|origin| origin.split_once("://"));
    !matches!((of_page, host), (Some((_, page)), Some(host)) if page == host)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()))
            .collect()
    }

    /// A local reverse proxy must not make the metrics public.
    #[test]
    fn proxied_request_is_not_local() {
        let here: SocketAddr = "127.0.0.1:5000".parse().unwrap();
        assert!(is_local(here, &headers(&[])));
        assert!(is_local(
            "[::ffff:127.0.0.1]:1".parse().unwrap(),
            &headers(&[])
        ));
        assert!(!is_local(here, &headers(&[("x-forwarded-for", "1.2.3.4")])));
        assert!(!is_local("10.0.0.1:5000".parse().unwrap(), &headers(&[])));
    }

    /// DNS rebinding: Host has the name of the page's site.
    #[test]
    fn foreign_host_name_is_not_this_machine() {
        for host in [
            "localhost:8080",
            "127.0.0.1:8080",
            "[::1]:8080",
            "localhost",
        ] {
            assert!(names_this_machine(&headers(&[("host", host)])), "{host}");
        }
        for host in [
            "evil.example:8080",
            "localhost.evil.example",
            "10.0.0.1",
            "",
        ] {
            assert!(!names_this_machine(&headers(&[("host", host)])), "{host}");
        }
        assert!(!names_this_machine(&headers(&[])));
    }
}
