//! The address at which a browser reaches a port. Console pages need the S3 port's address, and the
//! S3 port's CORS headers need the console's.
//!
//! ```text
//!   a setting (`s3-url`, `console-url`)       if the port is behind a proxy or has another name
//!   otherwise                                 the host that the browser requested, with the port's number
//! ```
//! Always true: an address contains only a scheme, host and port. This matters because the address
//! is written into headers, and a client's Host header can contain anything.

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Address {
    /// The configured URL.
    url: Option<String>,
    https: bool,
    port: u16,
}

impl Address {
    pub fn new(url: Option<&str>, https: bool, port: u16) -> Address {
        // Browsers send origins in lowercase, without a trailing slash.
        let written = |url: &str| url.trim_end_matches('/').to_ascii_lowercase();
        Address {
            url: url.map(written),
            https,
            port,
        }
    }

    /// The address for a browser that sent this Host header to another port of the server. `None`
    /// if the header is not a valid host.
    pub fn beside(&self, host: &str) -> Option<String> {
        if let Some(url) = &self.url {
            return Some(url.clone());
        }
        let name = match host.find(']') {
            Some(end) => &host[..=end],
            None => host.split(':').next().unwrap_or_default(),
        };
        let fits = |c: char| c.is_ascii_alphanumeric() || "-._:[]".contains(c);
        if name.is_empty() || !name.chars().all(fits) {
            return None;
        }
        let name = name.to_ascii_lowercase();
        let port = self.port;
        Some(match (self.https, port) {
            (true, 443) => format!("https://{name}"),
            (true, _) => format!("https://{name}:{port}"),
            (false, 80) => format!("http://{name}"),
            (false, _) => format!("http://{name}:{port}"),
        })
    }
}

/// Whether a text is an address such as `https://s3.example.org:9000`.
pub fn is_address(text: &str) -> bool {
    let host = ["http://", "https://"]
        .iter()
        .find_map(|scheme| text.strip_prefix(scheme));
    let fits = |c: char| c.is_ascii_alphanumeric() || "-._:[]".contains(c);
    let host = host.map(|host| host.strip_suffix('/').unwrap_or(host));
    host.is_some_and(|host| !host.is_empty() && host.chars().all(fits))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_port_uses_the_requested_host() {
        let beside = |host: &str| Address::new(None, false, 9000).beside(host);
        for (host, address) in [
            ("localhost:9001", "http://localhost:9000"),
            ("NAS.local", "http://nas.local:9000"),
            ("[::1]:9001", "http://[::1]:9000"),
        ] {
            assert_eq!(beside(host).as_deref(), Some(address));
        }
        for host in ["", ":9001", "a b", "a;script-src *", "a,b", "a/b", "a\"b"] {
            assert_eq!(beside(host), None, "{host}");
        }
        let secured = Address::new(None, true, 443).beside("store.example.org:9001");
        assert_eq!(secured.as_deref(), Some("https://store.example.org"));
    }

    #[test]
    fn configured_url_overrides_the_requested_host() {
        let named = Address::new(Some("https://S3.example.org/"), false, 9000);
        let address = named.beside("console.example.org");
        assert_eq!(address.as_deref(), Some("https://s3.example.org"));
        assert!(is_address("https://s3.example.org") && is_address("http://[::1]:9000/"));
        for other in [
            "s3.example.org",
            "https://",
            "https://a/b",
            "https://a b",
            "*",
            "ftp://a",
        ] {
            assert!(!is_address(other), "{other}");
        }
    }
}
