//! Reads S3's region redirects: the region to sign for, and the endpoint that serves a bucket. Pure.
//!
//! Always true: a redirect leads only to the configured host, or to the same provider's host for
//! another region. It never changes the scheme, and never leads to an address that `address`
//! rejects. Any other redirect is an error, so signed requests, session tokens and object data go
//! nowhere else.

use http::{HeaderMap, StatusCode};

use super::address::TargetUrl;
use super::xml::Element;

const AWS_DOMAINS: [&str; 2] = [".amazonaws.com", ".amazonaws.com.cn"];
/// Labels under which countries commonly register domains, as in `co.uk`.
const SECOND_LEVELS: [&str; 7] = ["ac", "co", "com", "edu", "gov", "net", "org"];

/// Where to send a bucket's requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Redirect {
    /// `None` if the region is unchanged.
    pub region: Option<String>,
    /// `None` if the endpoint is unchanged.
    pub endpoint: Option<TargetUrl>,
}

impl Redirect {
    /// Reads a redirect from a response whose body is `error`. Returns `None` if the response is
    /// not a region redirect, or if it leads somewhere that is not allowed.
    pub fn read(
        configured: &TargetUrl,
        bucket: &str,
        status: StatusCode,
        headers: &HeaderMap,
        error: &Element,
    ) -> Option<Redirect> {
        let header = |name: &str| headers.get(name)?.to_str().ok();
        let element = |name| Some(error.text_of(name)).filter(|text| !text.is_empty());
        let region = element("Region").or(header("x-amz-bucket-region"));
        let region = region.filter(|region| is_label(region));
        // The response to HEAD has no body, and so no code.
        let is_redirect = match (status.as_u16(), error.text_of("Code")) {
            (301 | 302 | 307 | 308, "PermanentRedirect" | "TemporaryRedirect") => true,
            (301 | 302 | 307 | 308, _)
            | (400, "")
            | (_, "AuthorizationHeaderMalformed" | "InvalidRegion") => region.is_some(),
            _ => false,
        };
        if !is_redirect {
            return None;
        }
        let named = header("location").filter(|location| location.contains("://"));
        let named = named
            .or(element("Endpoint"))
            .filter(|_| status.is_redirection());
        let endpoint = match (region.and_then(|region| at_aws(configured, region)), named) {
            (Some(regional), _) => Some(regional),
            (None, Some(named)) => Some(allowed(configured, bucket, named)?),
            (None, None) => None,
        };
        Some(Redirect {
            region: region.map(str::to_owned),
            endpoint,
        })
    }
}

fn is_label(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed)
}

/// Whether a label looks like a region name, such as `eu-central-1`.
fn looks_like_region(label: &str) -> bool {
    let parts: Vec<&str> = label.split('-').collect();
    matches!(parts[..], [area, _, .., number] if area.len() == 2 && number.parse::<u16>().is_ok())
}

/// Derives AWS's path-style endpoint from the region. AWS gives no endpoint in a HEAD response, and
/// a virtual-hosted one in other responses.
fn at_aws(configured: &TargetUrl, region: &str) -> Option<TargetUrl> {
    let host = configured.host();
    let domain = AWS_DOMAINS.iter().find(|domain| host.ends_with(**domain))?;
    let service = match host.split('.').next()? {
        "s3-fips" => "s3-fips",
        first if first == "s3" || first.starts_with("s3-") => "s3",
        _ => return None,
    };
    let stack = if host.contains(".dualstack.") {
        ".dualstack"
    } else {
        ""
    };
    let host = format!("{service}{stack}.{region}{domain}");
    looks_like_region(region)
        .then(|| TargetUrl::origin(configured.is_https(), &host, configured.port()))
}

/// Returns the endpoint that a redirect names, if it is allowed. `named` is a URL, or a host with
/// an optional port.
fn allowed(configured: &TargetUrl, bucket: &str, named: &str) -> Option<TargetUrl> {
    let own_scheme = if configured.is_https() {
        "https"
    } else {
        "http"
    };
    let (scheme, rest) = named.split_once("://").unwrap_or((own_scheme, named));
    let authority = rest.split(['/', '?']).next()?;
    // Requests are path-style, so the bucket is removed from a virtual-hosted name.
    let path_style = authority
        .strip_prefix(bucket)
        .and_then(|rest| rest.strip_prefix('.'));
    let candidates = [Some(authority), path_style].into_iter().flatten();
    let mut candidates = candidates
        .filter_map(|authority| TargetUrl::parse(&format!("{scheme}://{authority}")).ok());
    let url =
        candidates.find(|url| without_region(url.host()) == without_region(configured.host()))?;
    (url.is_https() == configured.is_https())
        .then(|| TargetUrl::origin(url.is_https(), url.host(), url.port()))
}

/// The labels of a host name without its region. The first label is the service. The provider's
/// domain is the last two labels, or the last three under a suffix such as `co.uk`.
fn without_region(host: &str) -> Vec<String> {
    let mut labels: Vec<String> = host.split('.').map(str::to_ascii_lowercase).collect();
    let has_long_suffix = matches!(&labels[..], [.., second, top] if top.len() == 2 && SECOND_LEVELS.contains(&second.as_str()));
    let mut inner = 1..labels
        .len()
        .saturating_sub(2 + usize::from(has_long_suffix));
    if let Some(at) = inner.find(|at| looks_like_region(&labels[*at])) {
        labels.remove(at);
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The endpoint that a redirect to `eu-west-1` leads to. Makes no connections.
    fn followed(configured: &str, named: &str) -> Option<String> {
        let configured = TargetUrl::parse(configured).unwrap();
        let body = format!(
            "<Error><Code>PermanentRedirect</Code><Region>eu-west-1</Region><Endpoint>{named}</Endpoint></Error>"
        );
        let (status, body) = (
            StatusCode::MOVED_PERMANENTLY,
            Element::parse(&body).unwrap(),
        );
        let redirect = Redirect::read(&configured, "box", status, &HeaderMap::new(), &body)?;
        Some(redirect.endpoint.unwrap_or(configured).to_string())
    }

    #[test]
    fn redirect_to_another_region_of_the_same_provider_is_followed() {
        for (configured, named, expected) in [
            (
                "https://s3.amazonaws.com",
                "",
                "https://s3.eu-west-1.amazonaws.com/",
            ),
            (
                "https://s3.dualstack.us-east-1.amazonaws.com",
                "other.test",
                "https://s3.dualstack.eu-west-1.amazonaws.com/",
            ),
            (
                "https://s3.store.test",
                "box.s3.eu-west-1.store.test",
                "https://s3.eu-west-1.store.test/",
            ),
            (
                "https://s3.us-east-2.store.test",
                "https://s3.eu-west-1.store.test/box/a",
                "https://s3.eu-west-1.store.test/",
            ),
            ("http://127.0.0.1:1", "127.0.0.1:2", "http://127.0.0.1:2/"),
        ] {
            assert_eq!(followed(configured, named).as_deref(), Some(expected));
        }
    }

    #[test]
    fn redirect_to_another_host_or_scheme_is_not_followed() {
        for named in [
            "other.test",
            "s3.eu-west-1.test",
            "s3.store.test.other.test",
            "admin.store.test",
            "http://s3.store.test",
            "s3.store.test@other.test",
            "127.0.0.1",
            "169.254.0.1",
        ] {
            assert_eq!(followed("https://s3.store.test", named), None, "{named}");
        }
        for (configured, named) in [
            ("https://s3.my-store-1.co.uk", "s3.my-other-2.co.uk"),
            ("https://minio.team-1.host.test", "minio.team-2.host.test"),
        ] {
            assert_eq!(followed(configured, named), None, "{named}");
        }
    }
}
