//! The address of a server: scheme, host and port.

use std::fmt;
use std::str::FromStr;

use minikv_model::object::network::host_and_port;
use minikv_service::outbound::address::TargetUrl;

use crate::exit::{Exit, Failure};

/// `http://host:port`.
#[derive(Clone, Debug)]
pub struct Endpoint {
    https: bool,
    host: String,
    port: u16,
    /// Set if this address might not belong to the server that the user means.
    pub doubt: Option<Box<Doubt>>,
}

/// Why an address is checked before it is used.
#[derive(Clone, Debug)]
pub struct Doubt {
    pub port: Port,
    /// The address of the other port, which must serve the same store.
    pub other: Endpoint,
    pub evidence: Evidence,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    S3,
    Http,
}

/// What the two ports must show.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Evidence {
    /// Only the other port is known to be meant.
    SameStore,
    /// An AWS variable names the other port. If that is another S3 product, reads are allowed.
    SameStoreOrOtherProduct,
    /// The user named both ports, and may be able to reach only one.
    NoConflict,
}

impl PartialEq for Endpoint {
    fn eq(&self, other: &Endpoint) -> bool {
        (self.https, &self.host, self.port) == (other.https, &other.host, other.port)
    }
}

impl Eq for Endpoint {}

impl Endpoint {
    /// The host name or IP address. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// `None` for a scheme's default port, which usually belongs to a proxy.
    pub fn next_port(&self) -> Option<Endpoint> {
        let port = self
            .port
            .checked_add(1)
            .filter(|_| ![80, 443].contains(&self.port))?;
        Some(Endpoint {
            port,
            ..self.clone()
        })
    }

    pub fn is_https(&self) -> bool {
        self.https
    }

    /// `host:port` for URLs and the Host header, without the default port of the scheme.
    pub fn authority(&self) -> String {
        self.url().authority().to_owned()
    }

    pub fn url(&self) -> TargetUrl {
        TargetUrl::origin(self.https, &self.host, self.port)
    }
}

impl FromStr for Endpoint {
    type Err = Failure;

    fn from_str(text: &str) -> Result<Self, Failure> {
        let invalid = |what: &str| {
            Failure::new(
                Exit::Usage,
                format!("`{text}` is not a valid endpoint: {what}"),
            )
            .fix("write it as http://127.0.0.1:9000")
        };
        let (https, rest) = match text.split_once("://") {
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some((other, _)) => return Err(invalid(&format!("unsupported scheme {other}"))),
            None => (false, text),
        };
        let rest = rest.strip_suffix('/').unwrap_or(rest);
        if rest.contains(['/', '?', '#', '@']) {
            return Err(invalid("it may contain only a scheme, host and port"));
        }
        let (host, port) = host_and_port(rest, if https { 443 } else { 80 })
            .ok_or_else(|| invalid("invalid host or port"))?;
        Ok(Endpoint {
            https,
            host,
            port,
            doubt: None,
        })
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "http{}://{}",
            if self.https { "s" } else { "" },
            self.authority()
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn endpoint_parses_common_forms() {
        let parsed = |text: &str| text.parse::<Endpoint>().unwrap();
        assert_eq!(
            parsed("http://127.0.0.1:9000/").to_string(),
            "http://127.0.0.1:9000"
        );
        assert_eq!(parsed("localhost:9000").authority(), "localhost:9000");
        assert_eq!(parsed("http://example.org").authority(), "example.org");
        assert_eq!(parsed("http://[::1]:9000").host(), "::1");
        assert_eq!(parsed("http://[::1]:9000").authority(), "[::1]:9000");
        assert!(parsed("https://example.org").is_https());
        for invalid in [
            "ftp://x",
            "http://",
            "http://x:port",
            "http://x/bucket",
            "http://a@b",
        ] {
            assert_eq!(
                invalid.parse::<Endpoint>().unwrap_err().exit,
                Exit::Usage,
                "{invalid}"
            );
        }
    }
}
