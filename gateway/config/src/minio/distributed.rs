//! Turns MinIO's distributed form, `http://host{1...4}:9000/mnt/d{1...4}`, into the settings of one
//! node of a cluster.
//!
//! Always true:
//! * every node derives the same `initial-nodes`, provided that the HTTP port has the same offset
//!   from the S3 port on all of them;
//! * a setting that the operator has given is never replaced.
//!
//! Elsewhere: forming the cluster (`minikv-server`, `cluster::initial`).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};

use minikv_base::env::host::resolve_own_name;

use super::drives::Origins;
use crate::drives::expand_pattern;
use crate::{Config, ConfigError, ListenAddr, SettingOrigin};

/// The most drives that one pattern may list for a whole cluster.
const MAX_URLS: usize = 65_536;

pub(super) struct NodeList<'a> {
    /// A variable, or the command line.
    from: &'a str,
    arguments: &'a [String],
    nodes: Vec<ListedNode>,
    has_https: bool,
}

struct ListedNode {
    /// An IPv6 address is in brackets.
    host: String,
    /// The S3 port. `None` if it is the same as this server's.
    port: Option<u16>,
    drives: Vec<String>,
}

pub(super) fn has_urls(arguments: &[String]) -> bool {
    arguments.iter().any(|argument| argument.contains("://"))
}

/// The path patterns of all nodes, each once. Resolves no names.
pub(super) fn all_paths(from: &str, arguments: &[String]) -> Result<Vec<String>, ConfigError> {
    let list = NodeList::parse(from, arguments)?;
    if let [only] = arguments
        && let Some((.., path)) = split_url(only)
    {
        return Ok(vec![path.to_owned()]);
    }
    let mut paths: Vec<_> = list
        .nodes
        .into_iter()
        .flat_map(|node| node.drives)
        .collect();
    paths.sort();
    paths.dedup();
    Ok(paths)
}

/// The addresses of `host` that belong to this machine.
pub(super) fn local_addresses(host: &str) -> Vec<IpAddr> {
    // The names of nodes that have not started yet often do not resolve.
    let resolved = (host.trim_matches(['[', ']']), 0).to_socket_addrs();
    let addresses: Vec<SocketAddr> = match resolved {
        Ok(found) => found.collect(),
        Err(_) => resolve_own_name(&format!("{host}:0")).unwrap_or_default(),
    };
    let local = addresses
        .into_iter()
        .filter(|address| UdpSocket::bind(address).is_ok());
    local.map(|address| address.ip()).collect()
}

/// Scheme, authority and path.
fn split_url(url: &str) -> Option<(&str, &str, &str)> {
    let (scheme, rest) = url.split_once("://")?;
    let (authority, path) = rest.split_at(rest.find('/')?);
    let is_valid = ["http", "https"].contains(&scheme) && path != "/";
    is_valid.then_some((scheme, authority, path))
}

fn split_authority(authority: &str) -> Option<(&str, Option<u16>)> {
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, Some(port.parse().ok()?)),
        _ => (authority, None),
    };
    let is_host = host.starts_with('[') || !(host.is_empty() || host.contains([':', '@']));
    (is_host && port != Some(0)).then_some((host, port))
}

impl<'a> NodeList<'a> {
    pub(super) fn parse(from: &'a str, arguments: &'a [String]) -> Result<Self, ConfigError> {
        let mut list = NodeList {
            from,
            arguments,
            nodes: Vec::new(),
            has_https: false,
        };
        for argument in arguments {
            for url in expand_pattern(argument, MAX_URLS)? {
                let parts = split_url(&url).and_then(|(scheme, authority, path)| {
                    Some((scheme, split_authority(authority)?, path))
                });
                let Some((scheme, (host, port), path)) = parts else {
                    return Err(list.error(format!(
                        "`{url}` is not in the form http://HOST:PORT/PATH; use either URLs or local paths for all drives"
                    )));
                };
                list.has_https |= scheme == "https";
                let mut nodes = list.nodes.iter_mut().rev();
                match nodes.find(|node| node.host == host && node.port == port) {
                    Some(node) => node.drives.push(path.to_owned()),
                    None => list.nodes.push(ListedNode {
                        host: host.to_owned(),
                        port,
                        drives: vec![path.to_owned()],
                    }),
                }
            }
        }
        if list.nodes.len() < 2 {
            return Err(list.error(
                "the URLs name only one node; for a single node, list the paths without http://HOST, or use --data-dir DIR",
            ));
        }
        Ok(list)
    }

    fn error(&self, what: impl Into<String>) -> ConfigError {
        ConfigError::Drives {
            from: self.from.to_owned(),
            drives: self.arguments.join(" "),
            what: what.into(),
        }
    }

    pub(super) fn drive_counts(&self) -> Vec<usize> {
        self.nodes.iter().map(|node| node.drives.len()).collect()
    }

    /// This server's entry.
    fn find_own(
        &self,
        config: &Config,
        s3: Option<SocketAddr>,
        local_addresses: impl Fn(&str) -> Vec<IpAddr>,
    ) -> Result<&ListedNode, ConfigError> {
        let has_port =
            |node: &&ListedNode| s3.zip(node.port).is_none_or(|(s3, port)| s3.port() == port);
        let advertised = config.advertise_addr.as_deref().and_then(split_authority);
        let mut own: Vec<_> = self.nodes.iter().filter(has_port).collect();
        let is_advertised =
            |node: &&ListedNode| advertised.is_some_and(|(host, _)| host == node.host);
        let is_selected = own.iter().any(is_advertised);
        own.retain(|node| !is_selected || is_advertised(node));
        let with_addresses = own
            .into_iter()
            .map(|node| (node, local_addresses(&node.host)));
        let mut own: Vec<_> = with_addresses
            .filter(|(_, addresses)| is_selected || !addresses.is_empty())
            .collect();
        if let Some(s3) = s3.filter(|s3| own.len() > 1 && !s3.ip().is_unspecified()) {
            own.retain(|(_, addresses)| addresses.contains(&s3.ip()));
        }
        match (own.pop(), own.pop()) {
            (Some((own, _)), None) => Ok(own),
            (Some((one, _)), Some((other, _))) => Err(self.error(format!(
                "more than one of the nodes is on this machine ({}, {}); select one with --address IP:PORT",
                other.host, one.host
            ))),
            (None, _) => Err(self.error(format!(
                "none of the URLs names this machine{}; check the host names and --address, or name this node with --advertise-addr HOST:9002",
                s3.map_or_else(String::new, |s3| format!(" with the S3 port {}", s3.port()))
            ))),
        }
    }

    /// Sets this node's drives, and the addresses that have no value yet.
    pub(super) fn configure(
        &self,
        config: &mut Config,
        origins: &mut Origins,
        origin: &SettingOrigin,
        local_addresses: impl Fn(&str) -> Vec<IpAddr>,
    ) -> Result<(), ConfigError> {
        if self.has_https && !config.speaks_tls() {
            return Err(self.error(
                "the URLs use https, but no certificate is configured; pass --certs-dir DIR, or use http",
            ));
        }
        let given_s3 = origins.contains_key("s3-addr").then_some(config.s3_addr.0);
        let own = self.find_own(config, given_s3, local_addresses)?;
        // Debian maps a machine's own name to 127.0.1.1, so only a literal address implies loopback.
        let host = own.host.trim_matches(['[', ']']);
        let literal = match host {
            "localhost" => Some(Ipv4Addr::LOCALHOST.into()),
            _ => host.parse::<IpAddr>().ok(),
        };
        let ip = match literal {
            Some(ip) if ip.is_loopback() => ip,
            _ => Ipv6Addr::UNSPECIFIED.into(),
        };
        let s3 = given_s3.unwrap_or(SocketAddr::new(
            ip,
            own.port.unwrap_or(config.s3_addr.0.port()),
        ));
        let shifted = |port: u16, offset: i32| {
            let shifted = u16::try_from(i32::from(port) + offset).ok();
            shifted.filter(|shifted| port > 0 && *shifted > 0).ok_or_else(|| {
                self.error(format!(
                    "the other ports of a node cannot be derived from its S3 port {port}; use fixed ports, such as 9000 and 9001"
                ))
            })
        };
        let mut is_unset = |setting: &'static str| {
            let is_unset = !origins.contains_key(setting);
            origins.entry(setting).or_insert_with(|| origin.clone());
            is_unset
        };
        if is_unset("s3-addr") {
            config.s3_addr = ListenAddr(s3);
        }
        if is_unset("http-addr") {
            config.http_addr = ListenAddr(SocketAddr::new(s3.ip(), shifted(s3.port(), 1)?));
        }
        if config.http_addr.is_loopback() && !ip.is_loopback() {
            return Err(self.error(format!(
                "the nodes find each other through their HTTP ports, but other machines cannot reach {}; use --console-address :{}",
                config.http_addr,
                config.http_addr.0.port()
            )));
        }
        let http_offset = i32::from(config.http_addr.0.port()) - i32::from(s3.port());
        if is_unset("rpc-addr") {
            let advertised = config.advertise_addr.as_deref().and_then(split_authority);
            let port = match advertised.and_then(|(_, port)| port) {
                Some(port) => port,
                None => shifted(s3.port(), if http_offset == 2 { 1 } else { 2 })?,
            };
            config.rpc_addr = ListenAddr(SocketAddr::new(ip, port));
        }
        if is_unset("advertise-addr") {
            config.advertise_addr = Some(format!("{}:{}", own.host, config.rpc_addr.0.port()));
        }
        if is_unset("initial-nodes") {
            for node in &self.nodes {
                let port = shifted(node.port.unwrap_or(s3.port()), http_offset)?;
                config.initial_nodes.push(format!("{}:{port}", node.host));
            }
        }
        config.drives.clone_from(&own.drives);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The settings of a machine that has the name `host2`, and all loopback addresses.
    fn configured(urls: &str, given: &[(&'static str, &str)]) -> Result<Config, String> {
        let (mut config, mut origins) = (Config::default(), Origins::new());
        for (setting, value) in given {
            match *setting {
                "s3-addr" => config.s3_addr = value.parse().unwrap(),
                "http-addr" => config.http_addr = value.parse().unwrap(),
                _ => config.advertise_addr = Some((*value).to_owned()),
            }
            origins.insert(setting, SettingOrigin::Flag((*setting).to_owned()));
        }
        let local = |host: &str| match host {
            "host2" => vec![IpAddr::from([127, 0, 1, 1])],
            _ => host
                .parse()
                .into_iter()
                .filter(IpAddr::is_loopback)
                .collect(),
        };
        let arguments: Vec<String> = urls.split(' ').map(str::to_owned).collect();
        let origin = SettingOrigin::Variable("MINIO_VOLUMES".to_owned());
        NodeList::parse("MINIO_VOLUMES", &arguments)
            .and_then(|list| list.configure(&mut config, &mut origins, &origin, local))
            .map_err(|error| error.to_string())?;
        Ok(config)
    }

    fn addresses(urls: &str, given: &[(&'static str, &str)]) -> String {
        let config = configured(urls, given).unwrap();
        let (advertised, nodes) = (
            config.advertise_addr.unwrap(),
            config.initial_nodes.join(","),
        );
        format!(
            "{} {} {} {advertised} {nodes}",
            config.s3_addr, config.http_addr, config.rpc_addr
        )
    }

    #[test]
    fn node_finds_its_own_drives_and_ports() {
        let urls = "http://host{1...2}:9100/mnt/d{1...2}";
        assert_eq!(
            configured(urls, &[]).unwrap().drives,
            ["/mnt/d1", "/mnt/d2"]
        );
        assert_eq!(
            addresses(urls, &[]),
            "[::]:9100 [::]:9101 [::]:9102 host2:9102 host1:9101,host2:9101"
        );
        assert_eq!(
            addresses("http://host{1...2}/d", &[("http-addr", ":9002")]),
            "[::]:9000 [::]:9002 [::]:9001 host2:9001 host1:9002,host2:9002"
        );
        assert_eq!(
            addresses("http://nat{1...2}/d", &[("advertise-addr", "nat1:7000")]),
            "[::]:9000 [::]:9001 [::]:7000 nat1:7000 nat1:9001,nat2:9001"
        );
    }

    #[test]
    fn nodes_on_one_machine_are_told_apart_by_their_address() {
        let by_port = "http://127.0.0.1:9000/a http://127.0.0.1:9010/b";
        let second = [("s3-addr", "127.0.0.1:9010")];
        assert_eq!(configured(by_port, &second).unwrap().drives, ["/b"]);
        assert_eq!(
            addresses(by_port, &second),
            "127.0.0.1:9010 127.0.0.1:9011 127.0.0.1:9012 127.0.0.1:9012 127.0.0.1:9001,127.0.0.1:9011"
        );
        let by_ip = "http://127.0.0.1/a http://127.0.0.2/b";
        let second = [("s3-addr", "127.0.0.2:9000")];
        assert_eq!(configured(by_ip, &second).unwrap().drives, ["/b"]);
    }

    #[test]
    fn urls_that_cannot_form_a_cluster_are_rejected_with_the_reason() {
        let hosts = "http://host{1...3}:9000/d";
        for (urls, given, reason) in [
            ("http://other{1...3}/d", None, "none of the URLs"),
            (hosts, Some(("s3-addr", ":9100")), "S3 port 9100"),
            (hosts, Some(("http-addr", "127.0.0.1:9001")), "cannot reach"),
            (hosts, Some(("http-addr", ":0")), "fixed ports"),
            ("http://127.0.0.{1...3}/d", None, "more than one"),
            ("http://host2/d{1...4}", None, "only one node"),
            ("http://host{1...3}/d /local", None, "either URLs"),
            ("http://host{1...3}:x/d", None, "not in the form"),
            ("http://host{1...3}", None, "not in the form"),
            ("https://host{1...3}/d", None, "no certificate"),
        ] {
            let error = configured(urls, given.as_slice()).unwrap_err();
            assert!(error.contains(reason), "{urls}: {error}");
        }
    }
}
