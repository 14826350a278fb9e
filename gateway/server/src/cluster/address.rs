//! Parses node IDs and addresses in the forms that settings and commands accept.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use minikv_admin::node_name::NodeName;
use minikv_base::env::host::resolve_own_name;
use minikv_config::{ListenAddr, ServerSettings, SettingOrigin};

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum AddressError {
    #[error(
        "`{0}` is not a valid node address: use HOST:PORT, such as 10.0.0.5:9002 or [fd00::5]:9002"
    )]
    Address(String),
    #[error("`{0}` is not in the form NODE=HOST:PORT, such as 2=10.0.0.5:9002")]
    Peer(String),
    #[error("`{0}` is not a valid node ID; `minikv cluster status` lists them")]
    Node(String),
}

/// Parses a node ID: `3`, or the 16 hex digits that `minikv status` shows.
pub(crate) fn parse_node(text: &str) -> Result<u64, AddressError> {
    let digits = text.trim();
    let node = match digits.len() {
        16 => u64::from_str_radix(digits, 16).ok(),
        _ => digits.parse().ok(),
    };
    let node = node.filter(|node| *node > 0);
    node.ok_or_else(|| AddressError::Node(text.to_owned()))
}

/// Parses a node ID or a host name.
pub fn parse_node_name(text: &str) -> Result<NodeName, AddressError> {
    parse_node(text)
        .map(NodeName::Id)
        .or_else(|error| match NodeName::parse(text) {
            Ok(host @ NodeName::Host(_)) => Ok(host),
            _ => Err(error),
        })
}

/// Checks only the syntax. Names are resolved on each connection.
pub(crate) fn parse_address(text: &str) -> Result<String, AddressError> {
    let wrong = || AddressError::Address(text.to_owned());
    let (host, port) = text.trim().rsplit_once(':').ok_or_else(wrong)?;
    let is_port = port.parse::<u16>().is_ok_and(|port| port > 0);
    let is_ipv6 = host.starts_with('[') && host.ends_with(']');
    let is_host = !host.is_empty() && (is_ipv6 || !host.contains([':', '/', '@', ' ']));
    match is_port && is_host {
        true => Ok(text.trim().to_owned()),
        false => Err(wrong()),
    }
}

pub(crate) fn parse_peer(text: &str) -> Result<(u64, String), AddressError> {
    let (node, address) = text
        .split_once('=')
        .ok_or_else(|| AddressError::Peer(text.to_owned()))?;
    Ok((parse_node(node)?, parse_address(address)?))
}

/// The local address that this machine uses to reach `toward`. Sends nothing.
pub(crate) fn own_address(toward: &str, port: u16) -> Option<String> {
    let toward = match toward.to_socket_addrs() {
        Ok(mut found) => found.next()?,
        Err(_) => *resolve_own_name(toward)?.first()?,
    };
    let any: IpAddr = match toward {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(toward).ok()?;
    let own = socket.local_addr().ok()?.ip();
    Some(SocketAddr::new(own, port).to_string())
}

/// The address on which to listen for other nodes. Without `--rpc-addr` it is derived from the
/// advertised address: a node that advertises a non-loopback address must be reachable from other
/// machines.
pub(crate) fn listen_addr(loaded: &ServerSettings, address: &str) -> ListenAddr {
    let configured = loaded.config.rpc_addr;
    if loaded.origin("rpc-addr") != SettingOrigin::Default {
        return configured;
    }
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let host = host.trim_matches(['[', ']']);
    let is_loopback =
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    let ip = match is_loopback || address.is_empty() {
        true => configured.0.ip(),
        false => Ipv6Addr::UNSPECIFIED.into(),
    };
    let port = port.parse().unwrap_or_else(|_| configured.0.port());
    ListenAddr(SocketAddr::new(ip, port))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn node_id_is_parsed_as_status_shows_it() {
        assert_eq!(parse_node("3").unwrap(), 3);
        assert_eq!(parse_node("000000000000001f").unwrap(), 31);
        for wrong in ["", "0", "x", "-1"] {
            assert!(parse_node(wrong).is_err(), "{wrong}");
        }
        assert_eq!(
            parse_peer("2=db-2:9002").unwrap(),
            (2, "db-2:9002".to_owned())
        );
    }

    #[test]
    fn node_address_is_a_name_or_an_ip_with_a_port() {
        for right in ["db-2:9002", "10.0.0.5:9002", "[fd00::5]:9002"] {
            assert_eq!(parse_address(right).unwrap(), right);
        }
        for wrong in [
            "db-2",
            "db-2:",
            ":9002",
            "fd00::5:9002",
            "http://db-2:9002",
            "db-2:0",
        ] {
            assert!(parse_address(wrong).is_err(), "{wrong}");
        }
    }
}
