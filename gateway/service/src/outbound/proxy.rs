//! Chooses the HTTP proxy for a store from `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`. Pure.
//!
//! Always true: an error never contains the value of a variable, which may hold a password.
//!
//! hyper-util's matcher is not used: it connects directly if a variable is invalid, and does not
//! support ports in `NO_PROXY`.
//!
//! Elsewhere: connecting through the proxy (`client`).

use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use http::HeaderValue;
use minikv_config::Environment;
use minikv_model::auth::canonical::decode;
use minikv_model::object::network::IpNetwork;

use super::address::TargetUrl;

#[derive(Clone, Debug)]
pub(crate) struct Proxy {
    pub url: TargetUrl,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<HeaderValue>,
}

/// The proxy variables. The default is no proxy.
#[derive(Clone, Default)]
pub struct Proxies {
    http: Option<String>,
    https: Option<String>,
    exceptions: String,
}

impl Proxies {
    /// Reads the proxy variables. As in curl, the lowercase variable takes precedence.
    pub fn of(environment: &Environment) -> Proxies {
        let get = |name: &str| {
            let lower = environment.get(&name.to_ascii_lowercase());
            lower.or(environment.get(name)).map(str::to_owned)
        };
        Proxies {
            http: get("HTTP_PROXY"),
            https: get("HTTPS_PROXY"),
            exceptions: get("NO_PROXY").unwrap_or_default(),
        }
    }

    /// Returns the proxy for a URL, or `None` to connect directly. An invalid variable is an error
    /// only if it applies to this URL.
    pub(crate) fn for_url(&self, url: &TargetUrl) -> Result<Option<Proxy>, String> {
        let (name, value) = if url.is_https() {
            ("HTTPS_PROXY", &self.https)
        } else {
            ("HTTP_PROXY", &self.http)
        };
        let mut exceptions = self.exceptions.split([',', ' ']);
        let is_direct = exceptions.any(|entry| matches(entry, url));
        let Some(value) = value.as_deref().filter(|_| !is_direct) else {
            return Ok(None);
        };
        let invalid = || {
            format!(
                "{name} must have the form http://[USER:PASSWORD@]HOST:PORT, and must not name a link-local or metadata address; \
                 correct it, or add {} to NO_PROXY",
                url.host()
            )
        };
        match parse(value.trim()) {
            Some(proxy) if proxy.url.is_loopback() || !url.is_loopback() => Ok(Some(proxy)),
            None if !url.is_loopback() => Err(invalid()),
            // A proxy on another machine cannot reach a store on this one's loopback interface.
            _ => Ok(None),
        }
    }
}

fn parse(value: &str) -> Option<Proxy> {
    let rest = match value.split_once("://") {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => rest,
        Some(_) => return None,
        None => value,
    };
    let (authorization, address) = match rest.rsplit_once('@') {
        None => (None, rest),
        Some((credentials, address)) => {
            let (user, password) = credentials.split_once(':').unwrap_or((credentials, ""));
            let pair = format!(
                "{}:{}",
                decode(user, false).ok()?,
                decode(password, false).ok()?
            );
            let mut header =
                HeaderValue::try_from(format!("Basic {}", BASE64.encode(pair))).ok()?;
            header.set_sensitive(true);
            (Some(header), address)
        }
    };
    let url = TargetUrl::parse(&format!("http://{address}")).ok()?;
    Some(Proxy { url, authorization })
}

/// Whether an entry of `NO_PROXY` covers the URL: `*`, an address, a network or a domain, with an optional port.
fn matches(entry: &str, url: &TargetUrl) -> bool {
    let with_port = format!(":{}", url.port());
    let mut patterns = [Some(entry), entry.strip_suffix(&with_port)]
        .into_iter()
        .flatten();
    patterns.any(|pattern| match url.host().parse::<IpAddr>() {
        _ if pattern == "*" => true,
        Ok(address) => {
            let network = IpNetwork::parse(pattern.trim_matches(['[', ']']));
            network.is_some_and(|network| network.contains_dual_stack(address))
        }
        Err(_) => {
            let domain = pattern.trim_start_matches('*').trim_matches('.');
            let host = format!(".{}", url.host().trim_end_matches('.')).to_ascii_lowercase();
            !domain.is_empty() && host.ends_with(&format!(".{}", domain.to_ascii_lowercase()))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(variables: &[(&str, &str)], url: &str) -> Result<Option<Proxy>, String> {
        Proxies::of(&Environment::of(variables)).for_url(&TargetUrl::parse(url).unwrap())
    }

    #[test]
    fn no_proxy_covers_domains_addresses_networks_and_ports() {
        for (exceptions, url, is_direct) in [
            ("", "https://s3.example.org", false),
            ("*", "https://s3.example.org", true),
            ("a.test, Example.org", "https://s3.example.org", true),
            (".example.org", "https://example.org", true),
            ("*.example.org", "https://s3.example.org", true),
            ("ample.org", "https://s3.example.org", false),
            ("example.org:9000", "https://s3.example.org:9000", true),
            ("example.org:9000", "https://s3.example.org", false),
            ("10.0.0.0/8", "https://10.1.2.3", true),
            ("10.0.0.0/8", "https://11.1.2.3", false),
            ("::1", "https://[::1]:9000", true),
            ("[::1]:9000", "https://[::1]:9000", true),
        ] {
            let variables = [("https_proxy", "proxy.test:3128"), ("NO_PROXY", exceptions)];
            let proxy = chosen(&variables, url).unwrap();
            assert_eq!(proxy.is_none(), is_direct, "{exceptions} {url}");
        }
        let other_scheme = chosen(&[("HTTPS_PROXY", "proxy.test:3128")], "http://a.test");
        assert!(other_scheme.unwrap().is_none());
    }

    /// This test makes no connections.
    #[test]
    fn loopback_store_uses_only_a_loopback_proxy() {
        for store in ["http://127.0.0.1:9000", "http://localhost", "http://[::1]"] {
            let is_used = |proxy| chosen(&[("HTTP_PROXY", proxy)], store).unwrap().is_some();
            assert!(!is_used("proxy.test:3128"), "{store}");
            assert!(is_used("127.0.0.1:3128"), "{store}");
        }
    }

    /// This test makes no connections.
    #[test]
    fn invalid_proxy_is_rejected_without_showing_its_password() {
        for value in [
            "socks5://me:canary@proxy.test",
            "http://me:canary@169.254.0.1:80",
        ] {
            let error = chosen(&[("HTTP_PROXY", value)], "http://a.test").unwrap_err();
            assert!(
                error.contains("HTTP_PROXY") && !error.contains("canary"),
                "{error}"
            );
        }
    }
}
