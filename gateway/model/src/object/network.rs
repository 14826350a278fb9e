//! Networks in CIDR notation, and the host and port of a URL.
//!
//! Always true: `203.0.113.7` and `::ffff:203.0.113.7` are the same address.

use std::net::IpAddr;

use http::uri::Authority;
use ipnet::IpNet;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IpNetwork(IpNet);

impl IpNetwork {
    /// Parses `203.0.113.0/24`, `2001:db8::/32` or one address.
    pub fn parse(text: &str) -> Option<IpNetwork> {
        // `IpNet`'s own parser rejects a prefix such as `/008`, which a stored policy may have.
        let network = match text.split_once('/') {
            None => IpNet::from(text.parse::<IpAddr>().ok()?),
            Some((_, prefix)) if prefix.starts_with('+') => return None,
            Some((address, prefix)) => {
                IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok()?
            }
        };
        Some(IpNetwork(
            match (network.addr().to_canonical(), network.prefix_len()) {
                (address @ IpAddr::V4(_), prefix @ 96..) => {
                    IpNet::new(address, prefix - 96).ok()?
                }
                _ => network,
            },
        ))
    }

    /// As in AWS policies, `::/0` contains no IPv4 address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }

    /// As in settings, `::/0` contains every address, because it contains `::ffff:0:0/96`.
    pub fn contains_dual_stack(&self, address: IpAddr) -> bool {
        let mapped = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().into(),
            IpAddr::V6(_) => address,
        };
        self.contains(address) || self.0.contains(&mapped)
    }

    /// Whether the network is so large that AWS considers a policy public if it allows access from
    /// this network.
    pub(crate) fn is_wide(&self) -> bool {
        self.0.prefix_len() < if self.0.addr().is_ipv4() { 8 } else { 32 }
    }
}

/// Splits `HOST` or `HOST:PORT`, and removes the brackets of an IPv6 address.
pub fn host_and_port(text: &str, default_port: u16) -> Option<(String, u16)> {
    let authority: Authority = text.parse().ok()?;
    let port = match text.strip_prefix(authority.host())? {
        "" => default_port,
        port => port.strip_prefix(':')?.parse().ok()?,
    };
    let host = authority.host().trim_matches(['[', ']']);
    (!host.is_empty()).then(|| (host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn network_contains_the_addresses_matching_its_prefix() {
        for (text, address, in_policies, in_settings) in [
            ("10.0.0.0/8", "10.255.1.2", true, true),
            ("10.9.9.9/008", "10.255.1.2", true, true),
            ("10.0.0.0/8", "11.0.0.0", false, false),
            ("10.0.0.5", "10.0.0.4", false, false),
            ("10.0.0.5", "::ffff:10.0.0.5", true, true),
            ("::ffff:10.0.0.5", "10.0.0.5", true, true),
            ("::ffff:10.0.0.0/104", "10.1.2.3", true, true),
            ("::ffff:10.0.0.0/104", "11.1.2.3", false, false),
            ("0.0.0.0/0", "192.0.2.1", true, true),
            ("0.0.0.0/0", "2001:db8::1", false, false),
            ("2001:db8::/32", "2001:db8:1::1", true, true),
            ("2001:db8::/32", "192.0.2.1", false, false),
            ("::/0", "2001:db8::1", true, true),
            ("::/0", "192.0.2.1", false, true),
            ("::/0", "::ffff:192.0.2.1", false, true),
        ] {
            let (network, address) = (IpNetwork::parse(text).unwrap(), address.parse().unwrap());
            let found = (
                network.contains(address),
                network.contains_dual_stack(address),
            );
            assert_eq!(found, (in_policies, in_settings), "{text} {address}");
        }
    }

    #[test]
    fn invalid_networks_are_rejected() {
        for text in [
            "",
            "10.0.0.0/33",
            "10.0.0",
            "proxy",
            "10.0.0.0/",
            "10.0.0.0/+8",
            "010.0.0.0/8",
            "::1/129",
            "::ffff:10.0.0.5/129",
        ] {
            assert_eq!(IpNetwork::parse(text), None, "{text}");
        }
    }

    #[test]
    fn host_and_port_are_split() {
        for (text, host, port) in [
            ("a.test", "a.test", 80),
            ("a_b:9000", "a_b", 9000),
            ("[::1]", "::1", 80),
            ("[::1]:9000", "::1", 9000),
        ] {
            assert_eq!(host_and_port(text, 80), Some((host.to_owned(), port)));
        }
        for text in [
            "", ":80", "a:", "a:b", "a:65536", "u@a", "a@a", "a:1@a:1", "a/b", "[::1]x", "::1",
        ] {
            assert_eq!(host_and_port(text, 80), None, "{text}");
        }
    }
}
