//! Target URLs, and the addresses that this server never connects to, whatever a host name resolves
//! to.
//!
//! Always true: a target cannot be a link-local or well-known cloud metadata address, where
//! machines fetch their credentials, in any notation. Loopback and private addresses are allowed,
//! because root configured them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use http::Uri;
use http::uri::Scheme;
use minikv_model::object::network::host_and_port;

/// Cloud metadata services that are not link-local: Alibaba, Azure, Oracle.
const METADATA_V4: [Ipv4Addr; 3] = [
    Ipv4Addr::new(100, 100, 100, 200),
    Ipv4Addr::new(168, 63, 129, 16),
    Ipv4Addr::new(192, 0, 0, 192),
];
/// The IPv6 metadata services of AWS and Google.
const METADATA_V6: [Ipv6Addr; 2] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
];
const MAX_LENGTH: usize = 2048;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AddressError {
    #[error("`{0}` is not a valid target URL: {1}; write it as http://HOST:PORT/PATH")]
    Url(String, &'static str),
    #[error("{0} is {1}, to which minikv does not connect; use a server at a different address")]
    Refused(IpAddr, &'static str),
}

/// Rejects an address that targets may not use.
pub fn check(address: IpAddr) -> Result<(), AddressError> {
    let refused = match address {
        IpAddr::V4(address) => refused_v4(address),
        IpAddr::V6(address) => refused_v6(address),
    };
    match refused {
        Some(what) => Err(AddressError::Refused(address, what)),
        None => Ok(()),
    }
}

fn refused_v4(address: Ipv4Addr) -> Option<&'static str> {
    let [first, ..] = address.octets();
    Some(match address {
        _ if first == 0 => "an unspecified address",
        _ if address.is_link_local() => "a link-local address, used for cloud metadata services",
        _ if address.is_multicast() => "a multicast address",
        _ if address.is_broadcast() => "the broadcast address",
        _ if METADATA_V4.contains(&address) => "a cloud metadata service",
        _ => return None,
    })
}

fn refused_v6(address: Ipv6Addr) -> Option<&'static str> {
    if address.is_loopback() {
        return None;
    }
    let [a, b, c, d, e, f, g, h] = address.segments();
    let v4 = |high: u16, low: u16| Ipv4Addr::from(u32::from(high) << 16 | u32::from(low));
    // IPv4 addresses embedded in IPv6: mapped, compatible, translated (NAT64) and 6to4.
    let inner = match (a, b, c, d, e, f) {
        (0, 0, 0, 0, 0, 0 | 0xffff) | (0, 0, 0, 0, 0xffff, 0) => Some(v4(g, h)),
        (0x64, 0xff9b, _, _, _, _) => Some(v4(g, h)),
        (0x2002, high, low, _, _, _) => Some(v4(high, low)),
        _ => None,
    };
    Some(match address {
        _ if address.is_unspecified() => "an unspecified address",
        _ if address.is_unicast_link_local() => "a link-local address",
        _ if address.is_multicast() => "a multicast address",
        _ if METADATA_V6.contains(&address) => "a cloud metadata service",
        _ => return inner.and_then(refused_v4),
    })
}

/// `http://HOST:PORT/PATH`, or the same with https.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TargetUrl {
    is_https: bool,
    /// Without brackets around an IPv6 address.
    host: String,
    port: u16,
    /// As sent in the Host header.
    authority: String,
    /// Path and query.
    path: String,
}

impl TargetUrl {
    /// Rejects forbidden literal addresses. Host names are resolved and checked on each connection.
    pub fn parse(text: &str) -> Result<TargetUrl, AddressError> {
        // Never echo a password from a URL in an error.
        if text.contains('@') {
            let shown = "http://…@…".to_owned();
            return Err(AddressError::Url(
                shown,
                "it must not contain credentials; set the token or password separately",
            ));
        }
        let wrong = |why| AddressError::Url(text.chars().take(100).collect(), why);
        if text.len() > MAX_LENGTH {
            return Err(wrong("it is too long"));
        }
        if text.contains('#') {
            return Err(wrong(
                "it must not contain a fragment (#), which is never sent to a server",
            ));
        }
        let uri: Uri = text.parse().map_err(|_| wrong("it is malformed"))?;
        let is_https = match uri.scheme() {
            Some(scheme) if *scheme == Scheme::HTTP => false,
            Some(scheme) if *scheme == Scheme::HTTPS => true,
            _ => return Err(wrong("it must start with http:// or https://")),
        };
        let authority = uri.authority().ok_or_else(|| wrong("it has no host"))?;
        let (host, port) = host_and_port(authority.as_str(), if is_https { 443 } else { 80 })
            .filter(|(_, port)| *port != 0)
            .ok_or_else(|| {
                wrong("it needs a host, and any port must be a number from 1 to 65535")
            })?;
        if let Ok(address) = host.parse() {
            check(address)?;
        }
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        Ok(TargetUrl {
            is_https,
            host,
            port,
            authority: authority.as_str().to_owned(),
            path: path.to_owned(),
        })
    }

    /// The root of a server. The address is not checked here, but a guarded client checks it when it connects.
    pub fn origin(is_https: bool, host: &str, port: u16) -> TargetUrl {
        let mut url = TargetUrl {
            is_https,
            host: host.to_owned(),
            port,
            authority: String::new(),
            path: "/".to_owned(),
        };
        let default = if is_https { ":443" } else { ":80" };
        let full = url.host_and_port();
        full.strip_suffix(default)
            .unwrap_or(&full)
            .clone_into(&mut url.authority);
        url
    }

    /// With the port, even if it is the default one.
    pub fn host_and_port(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// Whether its host is this machine.
    pub fn is_loopback(&self) -> bool {
        match self.host().parse::<IpAddr>() {
            Ok(address) => address.to_canonical().is_loopback(),
            Err(_) => self.host().eq_ignore_ascii_case("localhost"),
        }
    }

    /// Whether other machines can read what is sent to it.
    pub fn is_exposed(&self) -> bool {
        !self.is_https() && !self.is_loopback()
    }

    pub fn is_https(&self) -> bool {
        self.is_https
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn authority(&self) -> &str {
        &self.authority
    }

    pub fn path(&self) -> &str {
        &self.path
    }
}

impl fmt::Display for TargetUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        write!(f, "{scheme}://{}{}", self.authority, self.path)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Permission to define a target must not expose the machine's credentials. This test makes no
    /// connections.
    #[test]
    fn metadata_link_local_multicast_and_unspecified_addresses_are_rejected() {
        for refused in [
            "169.254.169.254",
            "169.254.0.1",
            "100.100.100.200",
            "168.63.129.16",
            "192.0.0.192",
            "0.0.0.0",
            "0.1.2.3",
            "224.0.0.1",
            "255.255.255.255",
            "::",
            "fe80::1",
            "febf::1",
            "ff02::1",
            "fd00:ec2::254",
            "fd20:ce::254",
            "::ffff:169.254.169.254",
            "::169.254.169.254",
            "::ffff:0:169.254.169.254",
            "64:ff9b::169.254.169.254",
            "64:ff9b:1::169.254.169.254",
            "2002:a9fe:a9fe::1",
            "::ffff:0.0.0.0",
        ] {
            assert!(check(refused.parse().unwrap()).is_err(), "{refused}");
        }
        for allowed in [
            "127.0.0.1",
            "10.0.0.7",
            "172.16.3.4",
            "192.168.1.1",
            "100.64.0.1",
            "203.0.113.5",
            "::1",
            "fd12:3456::1",
            "2001:db8::1",
            "::ffff:127.0.0.1",
            "64:ff9b::203.0.113.5",
        ] {
            assert_eq!(check(allowed.parse().unwrap()), Ok(()), "{allowed}");
        }
    }

    #[test]
    fn url_is_parsed_into_scheme_host_port_and_path() {
        let parsed = |text: &str| TargetUrl::parse(text).unwrap();
        let url = parsed("http://127.0.0.1:8080/events?of=minikv");
        assert_eq!((url.host(), url.port()), ("127.0.0.1", 8080));
        assert_eq!(url.path(), "/events?of=minikv");
        assert_eq!(url.to_string(), "http://127.0.0.1:8080/events?of=minikv");
        let url = parsed("https://hooks.example");
        assert_eq!((url.is_https(), url.port(), url.path()), (true, 443, "/"));
        let url = parsed("http://[::1]:90/");
        assert_eq!((url.host(), url.authority()), ("::1", "[::1]:90"));
        for wrong in [
            "",
            "hooks.example",
            "/events",
            "ftp://hooks.example/",
            "file:///etc/passwd",
            "http://",
            "http://:80/",
            "http://hooks.example:0/",
            "http://hooks.example:99999/",
            "http://hooks.example/#part",
            "http://hooks.example/a b",
            "http://hooks.example/\r\nx: y",
            "http://169.254.169.254/latest",
            "http://[::ffff:169.254.169.254]/latest",
        ] {
            assert!(TargetUrl::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn password_in_a_url_is_rejected_and_not_echoed() {
        let refused = TargetUrl::parse("http://me:canary@hooks.example/").unwrap_err();
        assert!(!refused.to_string().contains("canary"), "{refused}");
    }
}
