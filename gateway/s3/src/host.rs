//! The domains of this server, and the bucket in a `Host` header (virtual-host style).
//!
//! `photos.s3.example.org` is bucket `photos` if `s3.example.org` is one of the domains. A host
//! outside all domains has no bucket. `localhost` is always a domain, so `photos.localhost:9000`
//! works without configuration.
//!
//! Compose files call the server itself `minio.localhost` or `s3.PROJECT.localhost`. Such a name
//! is a domain too.
//!
//! Always true: what a host means never depends on which buckets exist. Otherwise, creating or
//! deleting a bucket would send a client's writes to other keys.

use http::Uri;
use minikv_config::Config;
use s3s::S3Result;
use s3s::host::{S3Host, VirtualHost};

const LOCALHOST: &str = "localhost";

/// The first labels of the names under `localhost` that mean the server.
const SERVER_LABELS: [&str; 2] = ["minio", "s3"];

/// The setting `domains`, and the host of `s3-url` if it would otherwise be a bucket under `localhost`.
pub fn domains_of(config: &Config) -> Vec<String> {
    let url = config
        .s3_url
        .as_deref()
        .and_then(|url| url.parse::<Uri>().ok());
    let host = url
        .as_ref()
        .and_then(Uri::host)
        .map(str::to_ascii_lowercase);
    let local = host.filter(|host| host.ends_with(".localhost"));
    config.domains.iter().cloned().chain(local).collect()
}

/// The bucket in `PREFIX.localhost`.
fn local_bucket(prefix: &str) -> Option<String> {
    let labels: Vec<&str> = prefix.split('.').collect();
    let mut last_two = (0..labels.len()).rev().take(2);
    let Some(server) = last_two.find(|at| SERVER_LABELS.contains(&labels[*at])) else {
        return Some(prefix.to_owned());
    };
    // `s3` is too short for a bucket, so `s3.minio.localhost` is the server too.
    Some(labels[..server].join(".")).filter(|bucket| !bucket.is_empty() && bucket != "s3")
}

/// The domains are lowercase and have no ports.
#[derive(Clone, Debug)]
pub struct Hosts {
    domains: Vec<String>,
    https: bool,
}

impl Hosts {
    /// `localhost` is added to `domains`.
    pub fn new(domains: &[String], https: bool) -> Hosts {
        let mut domains: Vec<String> = domains
            .iter()
            .map(|domain| domain.to_ascii_lowercase())
            .collect();
        domains.push(LOCALHOST.to_owned());
        // The longest matching domain wins, because one may be a suffix of another.
        domains.sort_by_key(|domain| std::cmp::Reverse(domain.len()));
        Hosts { domains, https }
    }

    /// `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.https { "https" } else { "http" }
    }

    /// The bucket in a `Host` header.
    pub fn bucket(&self, host: &str) -> Option<String> {
        match self.split(host)? {
            (prefix, LOCALHOST) => local_bucket(&prefix),
            (prefix, _) => Some(prefix),
        }
    }

    /// Whether the host is read as `BUCKET.localhost`, although it could be meant as the server.
    pub(crate) fn is_local_bucket(&self, host: &str) -> bool {
        self.split(host).is_some_and(|(prefix, domain)| {
            domain == LOCALHOST && local_bucket(&prefix).as_ref() == Some(&prefix)
        })
    }

    /// Splits a host into a non-empty prefix and a configured domain.
    pub(crate) fn split(&self, host: &str) -> Option<(String, &str)> {
        let name = match host.rsplit_once(':') {
            Some((name, port)) if port.bytes().all(|b| b.is_ascii_digit()) => name,
            _ => host,
        };
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        for domain in &self.domains {
            if name == *domain {
                return None;
            }
            if let Some(prefix) = name
                .strip_suffix(domain.as_str())
                .and_then(|rest| rest.strip_suffix('.'))
            {
                return (!prefix.is_empty()).then(|| (prefix.to_owned(), domain.as_str()));
            }
        }
        None
    }
}

impl S3Host for Hosts {
    fn parse_host_header<'a>(&'a self, host: &'a str) -> S3Result<VirtualHost<'a>> {
        let plain = VirtualHost::new(host);
        Ok(match self.bucket(host) {
            Some(bucket) => plain.with_bucket(bucket),
            None => plain,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_is_extracted_only_for_configured_domains() {
        let hosts = Hosts::new(
            &["S3.example.org".to_owned(), "example.org".to_owned()],
            true,
        );
        for (host, bucket) in [
            ("photos.s3.example.org", Some("photos")),
            ("photos.s3.example.org:9000", Some("photos")),
            ("my.photos.s3.example.org", Some("my.photos")),
            ("photos.example.org", Some("photos")),
            ("Photos.localhost:9000", Some("photos")),
            ("my.photos.localhost", Some("my.photos")),
            ("minio-data.localhost", Some("minio-data")),
            ("minio.example.org", Some("minio")),
            ("MinIO.localhost:9000", None),
            ("s3.localhost", None),
            ("s3.shop.localhost", None),
            ("s3.minio.localhost", None),
            ("photos.minio.localhost", Some("photos")),
            ("photos.s3.shop.localhost", Some("photos")),
            ("minio.s3.localhost", Some("minio")),
            ("photos.s3.s3.localhost", Some("photos.s3")),
            ("s3.logs.s3.localhost", Some("s3.logs")),
            ("s3.example.org", None),
            ("localhost:9000", None),
            ("127.0.0.1:9000", None),
            ("[::1]:9000", None),
            ("photos.elsewhere.net", None),
            ("notlocalhost", None),
            (".localhost", None),
            ("", None),
        ] {
            assert_eq!(hosts.bucket(host).as_deref(), bucket, "{host}");
        }
    }

    #[test]
    fn host_of_the_public_url_is_not_a_bucket() {
        let config = Config {
            s3_url: Some("http://files.localhost:9000".to_owned()),
            ..Config::default()
        };
        let hosts = Hosts::new(&domains_of(&config), false);
        assert_eq!(hosts.bucket("files.localhost:9000"), None);
        assert_eq!(hosts.bucket("abc.files.localhost").as_deref(), Some("abc"));
    }
}
