//! Rejects invalid or unsafe configurations, such as incomplete credentials, weak credentials on a
//! non-loopback address, or an exposed demo.

use std::ops::RangeInclusive;

use super::error::ConfigError;
use super::users::is_access_key;
use minikv_model::object::network::IpNetwork;

use super::{Config, ListenAddr, ServerRole, TlsMode, weak_root};
use minikv_model::object::origin::is_address;

/// Minimum length of a secret key when the server listens on a non-loopback address.
const MIN_SECRET_LEN: usize = 8;

/// The most parity fragments that an erasure-coding scheme can have.
pub const MAX_PARITY: u64 = 8;

/// Secrets that attackers try first.
const WELL_KNOWN: &[&str] = &[
    "minioadmin",
    "minio123",
    "minikv123",
    "minikvadmin",
    "rustfsadmin",
    "password",
    "password1",
    "password123",
    "passw0rd",
    "changeme",
    "changeit",
    "change-me",
    "secretkey",
    "secret123",
    "adminadmin",
    "admin123",
    "12345678",
    "123456789",
    "1234567890",
    "qwertyui",
    "s3cr3tkey",
    "accesskey",
    "letmein1",
    "example1",
    "test1234",
    "testtest",
    "wjalrxutnfemi/k7mdeng/bpxrficyexamplekey",
];

/// Whether a server may start with these settings.
pub(super) fn startable(config: &Config) -> Result<(), ConfigError> {
    if config.data_dir.as_os_str().is_empty() {
        return Err(ConfigError::EmptyDataDir);
    }
    match (&config.root_access_key, &config.root_secret_key) {
        (Some(_), None) => {
            return Err(ConfigError::HalfCredentials {
                given: "access",
                missing: "secret",
            });
        }
        (None, Some(_)) => {
            return Err(ConfigError::HalfCredentials {
                given: "secret",
                missing: "access",
            });
        }
        (None, None) => {}
        (Some(access), Some(secret)) => {
            if !is_access_key(access) {
                return Err(ConfigError::InvalidAccessKey);
            }
            if secret.expose().is_empty() {
                return Err(ConfigError::EmptySecret);
            }
            if !config.allow_weak_root_secret {
                root_credentials(config, access, secret.expose())?;
            }
        }
    }
    for name in &config.domains {
        let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';
        if name.is_empty() || name.starts_with('.') || !name.chars().all(fits) {
            return Err(ConfigError::InvalidDomain { name: name.clone() });
        }
    }
    if let Some(region) = &config.region {
        let fits = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        if region.is_empty() || region.len() > 63 || !region.chars().all(fits) {
            return Err(ConfigError::InvalidRegion {
                name: region.clone(),
            });
        }
    }
    if let Some(other) = config.cors_origins.iter().find(|text| !is_origin(text)) {
        return Err(ConfigError::InvalidOrigin {
            name: other.clone(),
        });
    }
    let urls = [
        ("s3-url", &config.s3_url),
        ("console-url", &config.console_url),
    ];
    for (key, url) in urls {
        if let Some(other) = url.as_ref().filter(|url| !is_address(url)) {
            let name = other.clone();
            return Err(ConfigError::InvalidUrl { key, name });
        }
    }
    let is_network = |text: &&String| IpNetwork::parse(text).is_some();
    if let Some(other) = config.trusted_proxies.iter().find(|text| !is_network(text)) {
        return Err(ConfigError::InvalidProxy {
            name: other.clone(),
        });
    }
    if ![3, 5].contains(&config.replicas) {
        return Err(ConfigError::InvalidReplicas);
    }
    if config.parity > 0 && config.drives.is_empty() && config.role == ServerRole::Node {
        return Err(ConfigError::ParityWithoutDrives);
    }
    users(config, config.root_access_key.as_deref())?;
    tls(config)?;
    if config.demo {
        for (setting, addr) in listening(config) {
            if !addr.is_loopback() {
                return Err(ConfigError::DemoExposed {
                    setting,
                    addr: addr.to_string(),
                });
            }
        }
    }
    let kv_addr = config.kv_addr;
    if let Some(addr) = kv_addr.filter(|addr| !addr.is_loopback()) {
        let addr = addr.to_string();
        return Err(ConfigError::KeysExposed { addr });
    }
    let (s3, http) = (("s3-addr", config.s3_addr), ("http-addr", config.http_addr));
    let keys = kv_addr.map(|addr| ("kv-addr", addr));
    let website = config.website_addr.map(|addr| ("website-addr", addr));
    let pairs = [
        (s3, Some(http)),
        (s3, keys),
        (http, keys),
        (s3, website),
        (http, website),
    ];
    for ((first, addr), other) in pairs.into_iter().chain(keys.map(|keys| (keys, website))) {
        if let Some((second, same)) = other
            && same == addr
            && addr.0.port() != 0
        {
            let addr = addr.to_string();
            return Err(ConfigError::SameAddress {
                first,
                second,
                addr,
            });
        }
    }
    numbers(config)
}

/// Accepts `*`, or an origin as browsers send it: scheme, host and optional port, without a path.
/// It may contain one `*` wildcard.
fn is_origin(text: &str) -> bool {
    let host = text.split_once("://").map(|(_, host)| host);
    let host = host.map(|host| host.strip_suffix('/').unwrap_or(host));
    let is_host = host.is_some_and(|host| !host.is_empty() && !host.contains(['/', ' ', ',']));
    text == "*" || is_host && text.matches('*').count() <= 1
}

fn numbers(config: &Config) -> Result<(), ConfigError> {
    const ANY: RangeInclusive<u64> = 1..=1_000_000_000;
    let (limits, store) = (&config.limits, &config.store);
    let numbers = [
        ("fsync-interval-ms", config.fsync_interval_ms, ANY),
        ("parity", config.parity.into(), 0..=MAX_PARITY),
        ("groups", config.groups.into(), 1..=64),
        ("audit-days", config.audit_days, 1..=36_500),
        ("audit-bytes", config.audit_bytes, 1 << 20..=1 << 50),
        ("limits.connections", limits.connections.into(), ANY),
        (
            "limits.requests-in-flight",
            limits.requests_in_flight.into(),
            ANY,
        ),
        ("limits.handshakes", limits.handshakes.into(), ANY),
        (
            "limits.header-timeout-seconds",
            limits.header_timeout_seconds,
            ANY,
        ),
        (
            "limits.idle-timeout-seconds",
            limits.idle_timeout_seconds,
            ANY,
        ),
        (
            "limits.stalled-download-seconds",
            limits.stalled_download_seconds,
            ANY,
        ),
        ("limits.drain-seconds", limits.drain_seconds, 0..=3600),
        ("store.segment-mib", store.segment_mib.into(), 0..=2048),
        ("store.overlay-mib", store.overlay_mib.into(), 1..=65_536),
        (
            "store.block-cache-mib",
            store.block_cache_mib.into(),
            1..=1 << 20,
        ),
        (
            "store.release-after-seconds",
            store.release_after_seconds,
            0..=30 * 86_400,
        ),
        (
            "store.upload-expiry-days",
            store.upload_expiry_days,
            1..=3650,
        ),
        ("store.scrub-days", store.scrub_days, 1..=365),
        (
            "store.pack-after-seconds",
            store.pack_after_seconds,
            1..=365 * 86_400,
        ),
        (
            "store.rebuild-after-seconds",
            store.rebuild_after_seconds,
            1..=365 * 86_400,
        ),
        (
            "store.lifecycle-day-seconds",
            store.lifecycle_day_seconds,
            1..=86_400,
        ),
    ];
    for (key, value, range) in numbers {
        if !range.contains(&value) {
            return Err(ConfigError::OutOfRange { key, range });
        }
    }
    Ok(())
}

/// Checks the `[[users]]`. The server checks them again against the stored root key.
pub fn users(config: &Config, root: Option<&str>) -> Result<(), ConfigError> {
    super::users::check(&config.users, root)
        .map_err(|(number, what)| ConfigError::User { number, what })?;
    (1..).zip(&config.users).try_for_each(|(number, user)| {
        let whose = format!("credentials of user {number}");
        strong_enough(config, &whose, &user.access_key, user.secret_key.expose())
    })
}

fn tls(config: &Config) -> Result<(), ConfigError> {
    match (config.tls, &config.tls_cert, &config.tls_key) {
        (TlsMode::Auto, None, None) | (TlsMode::Files, None, None) => Ok(()),
        (TlsMode::Auto, ..) => Err(ConfigError::TlsTwice),
        (TlsMode::Files, Some(_), None) => Err(ConfigError::HalfTls {
            given: "cert",
            missing: "key",
        }),
        (TlsMode::Files, None, Some(_)) => Err(ConfigError::HalfTls {
            given: "key",
            missing: "cert",
        }),
        (TlsMode::Files, Some(cert), Some(key)) => {
            // Catch PEM content in place of a path. `MINIKV_TLS_CERT_FILE` looks as if it names the
            // certificate file, but it names a file that contains the certificate's path.
            for (setting, path) in [("tls-cert", cert), ("tls-key", key)] {
                if path.to_string_lossy().contains("-----BEGIN") {
                    return Err(ConfigError::PemForPath { setting });
                }
            }
            Ok(())
        }
    }
}

/// Checks that these root credentials are strong enough for the configured addresses. The server
/// repeats the check with credentials stored by an earlier start, which do not appear in any
/// setting.
pub fn root_credentials(
    config: &Config,
    access_key: &str,
    secret_key: &str,
) -> Result<(), ConfigError> {
    strong_enough(config, weak_root::ROOT, access_key, secret_key)
}

/// Rejects weak credentials if any listen address is not loopback. `whose` identifies a user by
/// number, never by access key, because a weak secret is often the same as the key.
fn strong_enough(
    config: &Config,
    whose: &str,
    access_key: &str,
    secret_key: &str,
) -> Result<(), ConfigError> {
    let Some(why) = weakness(access_key, secret_key) else {
        return Ok(());
    };
    match listening(config)
        .into_iter()
        .find(|(_, addr)| !addr.is_loopback())
    {
        Some((setting, addr)) => Err(ConfigError::WeakCredentials {
            setting,
            addr: addr.to_string(),
            whose: whose.to_owned(),
            why,
        }),
        None => Ok(()),
    }
}

fn listening(config: &Config) -> [(&'static str, ListenAddr); 3] {
    [
        ("s3-addr", config.s3_addr),
        ("http-addr", config.http_addr),
        ("rpc-addr", config.rpc_addr),
    ]
}

fn weakness(access_key: &str, secret_key: &str) -> Option<&'static str> {
    if secret_key.len() < MIN_SECRET_LEN {
        Some("the secret has fewer than 8 characters")
    } else if WELL_KNOWN.contains(&secret_key.to_ascii_lowercase().as_str()) {
        Some("the secret is a well-known default")
    } else if secret_key == access_key {
        Some("the secret is the same as the access key")
    } else {
        None
    }
}
