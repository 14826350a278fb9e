//! Where this server may connect to by itself: the URL of a target, and which addresses are refused whatever a name says.
//!
//! Always true: machines ask some link-local and well-known addresses for passwords of their own (metadata of a cloud). No target is there,
//! in whatever form the address is written. Loopback and private addresses are allowed: root has chosen them.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use http::Uri;
use http::uri::Scheme;

/// Metadata services of clouds that are not link-local: Alibaba, Azure, Oracle.
const METADATA_V4: [Ipv4Addr; 3] = [
    Ipv4Addr::new(100, 100, 100, 200),
    Ipv4Addr::new(168, 63, 129, 16),
    Ipv4Addr::new(192, 0, 0, 192),
];
/// AWS, Google.
const METADATA_V6: [Ipv6Addr; 2] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
];
const MAX_LENGTH: usize = 2048;

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AddressError {
    #[error("`{0}` is no URL of a target: {1}; write it as http://HOST:PORT/PATH")]
    Url(String, &'static str),
    #[error("{0} is {1}, to which minikv does not connect; name a server at another address")]
    Refused(IpAddr, &'static str),
}

/// Refuses an address to which no target may lead.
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
        _ if address.is_link_local() => "a link-local address, where clouds keep metadata",
        _ if address.is_multicast() => "a multicast address",
        _ if address.is_broadcast() => "the broadcast address",
        _ if METADATA_V4.contains(&address) => "the metadata service of a cloud",
        _ => return None,
    })
}

fn refused_v6(address: Ipv6Addr) -> Option<&'static str> {
    if address.is_loopback() {
        return None;
    }
    let [a, b, c, d, e, f, g, h] = address.segments();
    let v4 = |high: u16, low: u16| Ipv4Addr::from(u32::from(high) << 16 | u32::from(low));
    // Addresses of version 4 in those of version 6: mapped, compatible, translated (NAT64), 6to4.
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
        _ if METADATA_V6.contains(&address) => "the metadata service of a cloud",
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
    /// As the Host header has it.
    authority: String,
    /// Path and query.
    path: String,
}

impl TargetUrl {
    /// Refuses addresses that stand in the URL themselves; names are resolved, and their addresses checked, at each connect.
    pub fn parse(text: &str) -> Result<TargetUrl, AddressError> {
        // A password in a URL must not come back in an error.
        if text.contains('@') {
            let shown = "http://…@…".to_owned();
            return Err(AddressError::Url(
                shown,
                "a token does not stand there, but in the file of --token-file",
            ));
        }
        let wrong = |why| AddressError::Url(text.chars().take(100).collect(), why);
        if text.len() > MAX_LENGTH {
            return Err(wrong("it is too long"));
        }
        if text.contains('#') {
            return Err(wrong("a part after # is not sent to a server"));
        }
        let uri: Uri = text.parse().map_err(|_| wrong("it has another form"))?;
        let is_https = match uri.scheme() {
            Some(scheme) if *scheme == Scheme::HTTP => false,
            Some(scheme) if *scheme == Scheme::HTTPS => true,
            _ => return Err(wrong("it begins with neither http:// nor https://")),
        };
        let authority = uri.authority().ok_or_else(|| wrong("it has no host"))?;
        let host = authority.host().trim_matches(['[', ']']);
        if host.is_empty() {
            return Err(wrong("it has no host"));
        }
        let port = match authority.port_u16() {
            Some(0) => return Err(wrong("there is no port 0")),
            Some(port) => port,
            None if authority.as_str().len() != authority.host().len() => {
                return Err(wrong("its port is no number up to 65535"));
            }
            None if is_https => 443,
            None => 80,
        };
        if let Ok(address) = host.parse() {
            check(address)?;
        }
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        Ok(TargetUrl {
            is_https,
            host: host.to_owned(),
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

    /// Whoever is let define a target must not learn the passwords of the machine with it. Nothing is connected to here.
    #[test]
    fn no_target_leads_to_metadata_link_local_multicast_or_unspecified_addresses() {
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
    fn a_url_has_scheme_host_port_and_path() {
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
    fn a_password_in_a_url_is_refused_and_not_repeated() {
        let refused = TargetUrl::parse("http://me:canary@hooks.example/").unwrap_err();
        assert!(!refused.to_string().contains("canary"), "{refused}");
    }
}
