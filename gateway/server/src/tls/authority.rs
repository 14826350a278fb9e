//! `--tls auto`: a local CA, and certificates for this server.
//!
//! ```text
//!   DATA/tls/ca-key.pem        the CA's key, created once; only its owner can read it
//!   DATA/tls/ca.pem            the CA's certificate, which clients must trust
//!   DATA/tls/ca-previous.pem   the certificate before the last renewal, kept to warn of its expiry
//! ```
//! The server's own key is generated at every start and kept only in memory.
//!
//! Always true:
//! * the CA stays the same after restarts, changes of address, and the loss of `ca.pem`, which is written again from its key;
//! * a renewal keeps the key and the name, so a client's old `ca.pem` works until it expires;
//! * a lost key is never replaced silently, because clients would no longer trust the server;
//! * the CA signs only certificates of this server, for this machine's names and the configured ones.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

use minikv_base::env::disk::DiskPath;
use minikv_base::env::host::outbound_address;
use minikv_config::Config;
use minikv_model::object::dates;
use minikv_model::object::etag::hex;
use minikv_proto::control::Validity;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use sha2::{Digest, Sha256};

use super::validity;
use crate::atomic_file;

const DAY: u64 = 86_400;
/// The CA's lifetime. It is ten years, because every client needs a new CA certificate when the old
/// one expires.
const CA_DAYS: u64 = 3_652;
/// A start renews the CA's certificate if it expires within this many days.
const CA_RENEWAL_DAYS: u64 = 365;
/// Clients limit the size of a handshake, and a node of Kubernetes can have an address per service.
const MAX_INTERFACE_ADDRESSES: usize = 1_000;
/// 2026-01-01. The CA's lifetime counts from this date if the clock shows an earlier one.
const EARLIEST_CA: u64 = 1_767_225_600;
/// The lifetime of a server certificate. Browsers reject certificates that are valid for longer.
pub(crate) const LEAF_DAYS: u64 = 397;

#[derive(Debug, thiserror::Error)]
pub enum AuthorityError {
    #[error("cannot access the CA of --tls auto in {path}: {cause}")]
    Io {
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    #[error("{path} is not the key that --tls auto wrote; restore it, or remove the directory {dir} for a new CA (clients then need the new ca.pem)", dir = path.parent().unwrap_or(path).display())]
    InvalidKey { path: PathBuf },
    #[error("{path} is missing, but the certificate that clients trust still exists; restore the key, or remove the directory {dir} to create a new CA (clients then need the new ca.pem)", dir = path.parent().unwrap_or(path).display())]
    LostKey { path: PathBuf },
    #[error("cannot create a certificate: {0}")]
    Sign(#[from] rcgen::Error),
    #[error("cannot use the new key: {0}")]
    Key(#[from] rustls::Error),
}

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    ca_cert: PathBuf,
    pub(super) validity: Option<Validity>,
    pub(super) previous_validity: Option<Validity>,
}

impl Authority {
    /// Opens the CA of this data directory, or creates one, and renews it if that is due. `now` is in
    /// Unix time.
    pub fn open(data_dir: impl Into<DiskPath>, now: u64) -> Result<Authority, AuthorityError> {
        let dir = data_dir.into().join("tls");
        let io = |file: &DiskPath| {
            let path = file.path.clone();
            move |cause| AuthorityError::Io { path, cause }
        };
        dir.disk
            .create_dir_with_mode(&dir.path, 0o755)
            .map_err(io(&dir))?;
        let path = dir.join("ca.pem");
        let read = |file: &DiskPath| match file.read_short() {
            Ok(pem) => Ok(Some(pem)),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(cause) => Err(io(file)(cause)),
        };
        let cert = read(&path)?;
        let key_path = dir.join("ca-key.pem");
        let key = match key_path.read_to_string() {
            Ok(text) => KeyPair::from_pem(&text).map_err(|_| AuthorityError::InvalidKey {
                path: key_path.path.clone(),
            })?,
            Err(cause) if cause.kind() == io::ErrorKind::NotFound && cert.is_some() => {
                return Err(AuthorityError::LostKey {
                    path: key_path.path,
                });
            }
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
                let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
                atomic_file::write(&key_path, key.serialize_pem().as_bytes(), 0o600)
                    .map_err(io(&key_path))?;
                key
            }
            Err(cause) => return Err(io(&key_path)(cause)),
        };
        let params = ca_params(&key, now);
        if !cert.as_deref().is_some_and(|pem| belongs(pem, &key)) {
            if cert.is_some() {
                let path = path.display();
                tracing::warn!(%path, "the certificate did not match the CA's key and is being replaced; clients must trust the new one");
            }
            let cert = params.self_signed(&key)?;
            atomic_file::write(&path, cert.pem().as_bytes(), 0o644).map_err(io(&path))?;
        }
        let previous = dir.join("ca-previous.pem");
        if let Some(old) = read(&path)?.filter(|pem| is_renewal_due(pem, now)) {
            let new = params.self_signed(&key)?.pem();
            let renewed = atomic_file::write(&previous, &old, 0o644)
                .and_then(|()| atomic_file::write(&path, new.as_bytes(), 0o644));
            let path = path.display();
            match renewed {
                Ok(()) => {
                    tracing::warn!(%path, "renewed the CA's certificate; give it to clients, because their copies expire")
                }
                // A server with a full disk must still start.
                Err(error) => {
                    tracing::error!(%path, %error, "cannot renew the CA's certificate; the next start tries again")
                }
            }
        }
        let ca_cert = std::fs::canonicalize(path.real_path()).map_err(io(&path))?;
        let validity = read(&path)?.and_then(|pem| validity::from_pem(&pem));
        let previous = read(&previous)?.and_then(|pem| validity::from_pem(&pem));
        Ok(Authority {
            validity,
            // They are the same if a renewal was interrupted.
            previous_validity: previous.filter(|previous| Some(*previous) != validity),
            issuer: Issuer::new(params, key),
            ca_cert,
        })
    }

    /// An absolute path.
    pub fn ca_cert(&self) -> &Path {
        &self.ca_cert
    }

    /// Generates a key, and a certificate for these names and addresses.
    pub(crate) fn issue(&self, names: &[String], now: u64) -> Result<CertifiedKey, AuthorityError> {
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = named("minikv server");
        valid_for(&mut params, now, LEAF_DAYS);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // Strict verifiers such as Python 3.13 require this extension.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let cert = params.signed_by(&key, &self.issuer)?;
        Ok(CertifiedKey::new(
            vec![cert.der().clone()],
            signing_key(&key)?,
        ))
    }
}

fn is_renewal_due(pem: &[u8], now: u64) -> bool {
    validity::from_pem(pem).is_some_and(|valid| valid.not_after < now + CA_RENEWAL_DAYS * DAY)
}

/// Whether a PEM file holds the certificate of this key.
fn belongs(pem: &[u8], key: &KeyPair) -> bool {
    let cert = CertificateDer::from_pem_slice(pem).ok();
    let key = signing_key(key).ok();
    cert.zip(key)
        .is_some_and(|(cert, key)| CertifiedKey::new(vec![cert], key).keys_match().is_ok())
}

fn signing_key(key: &KeyPair) -> Result<Arc<dyn SigningKey>, rustls::Error> {
    let der = PrivateKeyDer::try_from(key.serialize_der())
        .map_err(|what| rustls::Error::General(what.to_owned()))?;
    any_supported_type(&der)
}

fn ca_params(key: &KeyPair, now: u64) -> CertificateParams {
    let mut params = CertificateParams::default();
    // Verifiers find a CA by its name, so the CAs of two stores on one machine need different
    // names.
    let print = hex(&Sha256::digest(key.public_key_raw()));
    params.distinguished_name = named(&format!("minikv local CA {}", &print[..8]));
    // The CA is created once, so it must remain valid if the clock turns out to be wrong.
    valid_for(&mut params, now.max(EARLIEST_CA), CA_DAYS);
    params.not_before = date_time_ymd(1975, 1, 1);
    // The default depends only on the key, and Firefox rejects two certificates with the same
    // issuer and serial number.
    params.serial_number = Some(now.max(EARLIEST_CA).into());
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

/// Sets the validity period. It starts yesterday, to allow for clients whose clock is behind.
fn valid_for(params: &mut CertificateParams, now: u64, days: u64) {
    let at = |seconds| {
        let (year, month, day) = dates::civil_date(seconds);
        date_time_ymd(year, month, day)
    };
    params.not_before = at(now.saturating_sub(DAY));
    params.not_after = at(now + days * DAY);
}

/// Names and addresses under which clients can reach this server.
pub fn names(config: &Config) -> Vec<String> {
    let mut names: Vec<String> = ["localhost", "*.localhost", "127.0.0.1", "::1"]
        .map(str::to_owned)
        .into();
    let website = config.website_addr.as_ref().map(|addr| addr.0);
    let mut interfaces: Option<Vec<IpAddr>> = None;
    for addr in [config.s3_addr.0, config.http_addr.0]
        .into_iter()
        .chain(website)
    {
        if addr.ip().is_unspecified() {
            let host = rustix::system::uname();
            names.extend(
                host.nodename()
                    .to_str()
                    .ok()
                    .filter(|h| is_name(h))
                    .map(str::to_owned),
            );
            // `[::]` also accepts IPv4. The default route is known even if a sandbox hides the interfaces.
            let families = [addr.ip(), Ipv4Addr::UNSPECIFIED.into()];
            names.extend(
                families
                    .into_iter()
                    .filter_map(outbound_address)
                    .map(|ip| ip.to_string()),
            );
            let all = interfaces.get_or_insert_with(interface_addresses).iter();
            let accepted = all.filter(|ip| ip.is_ipv4() || addr.is_ipv6());
            names.extend(
                accepted
                    .take(MAX_INTERFACE_ADDRESSES)
                    .map(IpAddr::to_string),
            );
        } else {
            names.push(addr.ip().to_canonical().to_string());
        }
    }
    // `minikv env` gives clients this URL, together with the CA.
    let url = config
        .s3_url
        .as_deref()
        .and_then(|url| url.parse::<http::Uri>().ok());
    let host = url.as_ref().and_then(http::Uri::host);
    names.extend(host.map(|host| host.trim_matches(['[', ']']).to_ascii_lowercase()));
    for domain in &config.domains {
        names.push(domain.clone());
        names.push(format!("*.{domain}"));
    }
    names.sort();
    names.dedup();
    names
}

fn is_name(text: &str) -> bool {
    let fits = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.';
    !text.is_empty() && text.chars().all(fits)
}

/// Without the link-local addresses of IPv6, which every virtual interface of a container host has.
fn interface_addresses() -> Vec<IpAddr> {
    static WARNING: Once = Once::new();
    match if_addrs::get_if_addrs() {
        Ok(interfaces) => interfaces.iter().map(if_addrs::Interface::ip).collect(),
        Err(error) => {
            WARNING.call_once(|| {
                tracing::warn!(%error, "cannot list the network interfaces, so --tls auto certifies only the address of the default route; allow AF_NETLINK sockets");
            });
            Vec::new()
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    const NOW: u64 = 1_795_000_000;

    /// Clients that trust the CA need no new one after a restart.
    #[test]
    fn ca_survives_a_restart_and_its_key_is_private() {
        let dir = tempfile::tempdir().unwrap();
        let first = Authority::open(dir.path(), NOW).unwrap();
        let pem = std::fs::read_to_string(first.ca_cert()).unwrap();
        assert!(first.ca_cert().is_absolute() && pem.contains("BEGIN CERTIFICATE"));
        let mode = |name: &str| {
            let path = dir.path().join("tls").join(name);
            std::fs::metadata(path).unwrap().permissions().mode() & 0o777
        };
        assert_eq!(mode("ca-key.pem"), 0o600);
        let second = Authority::open(dir.path(), NOW + DAY).unwrap();
        assert_eq!(std::fs::read_to_string(second.ca_cert()).unwrap(), pem);
        let left: Vec<_> = std::fs::read_dir(dir.path().join("tls")).unwrap().collect();
        assert_eq!(left.len(), 2, "{left:?}");
    }

    /// rcgen's default is P-384, whose handshakes are much slower.
    #[test]
    fn new_ca_has_a_p256_key() {
        let dir = tempfile::tempdir().unwrap();
        Authority::open(dir.path(), NOW).unwrap();
        let pem = std::fs::read_to_string(dir.path().join("tls/ca-key.pem")).unwrap();
        assert!(
            KeyPair::from_pem(&pem)
                .unwrap()
                .is_compatible(&rcgen::PKCS_ECDSA_P256_SHA256)
        );
    }

    #[test]
    fn ca_created_with_a_wrong_clock_is_valid_after_the_correction() {
        let (key, today) = (
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
            date_time_ymd(2030, 1, 1),
        );
        for wrong in [0, NOW + CA_DAYS * DAY] {
            let params = ca_params(&key, wrong);
            assert!((params.not_before..params.not_after).contains(&today));
        }
    }

    #[test]
    fn ca_is_renewed_in_its_last_year_and_old_copies_still_verify_the_server() {
        let dir = tempfile::tempdir().unwrap();
        let read = |name: &str| std::fs::read(dir.path().join("tls").join(name)).unwrap();
        let first = Authority::open(dir.path(), NOW).unwrap();
        let (old, end) = (read("ca.pem"), first.validity.unwrap().not_after);
        let early = Authority::open(dir.path(), end - 366 * DAY).unwrap();
        assert!(read("ca.pem") == old && early.previous_validity.is_none());

        let now = end - 364 * DAY;
        let renewed = Authority::open(dir.path(), now).unwrap();
        let new = read("ca.pem");
        assert_eq!(renewed.validity.unwrap().not_after, now + CA_DAYS * DAY);
        assert_eq!(read("ca-previous.pem"), old);
        let leaf = renewed.issue(&["localhost".to_owned()], now).unwrap();
        let mut serials = Vec::new();
        for pem in [&old, &new] {
            let ca = CertificateDer::from_pem_slice(pem).unwrap();
            let (_, parsed) = x509_parser::parse_x509_certificate(&ca).unwrap();
            serials.push(parsed.raw_serial().to_vec());
            let mut roots = rustls::RootCertStore::empty();
            roots.add(ca.clone()).unwrap();
            rustls::client::verify_server_cert_signed_by_trust_anchor(
                &rustls::server::ParsedCertificate::try_from(&leaf.cert[0]).unwrap(),
                &roots,
                &[],
                rustls::pki_types::UnixTime::since_unix_epoch(std::time::Duration::from_secs(now)),
                crate::tls::provider().signature_verification_algorithms.all,
            )
            .unwrap();
        }
        assert_ne!(serials[0], serials[1]);

        let restarted = Authority::open(dir.path(), now + DAY).unwrap();
        assert_eq!(read("ca.pem"), new);
        assert_eq!(restarted.previous_validity, first.validity);
    }

    #[test]
    fn failed_renewal_keeps_the_ca_and_the_next_start_renews_it() {
        let dir = tempfile::tempdir().unwrap();
        let old = Authority::open(dir.path(), NOW).unwrap().validity;
        let after_expiry = old.unwrap().not_after + DAY;
        let obstacle = dir.path().join("tls/ca.pem.new");
        std::fs::create_dir_all(obstacle.join("not-empty")).unwrap();
        let failed = Authority::open(dir.path(), after_expiry).unwrap();
        assert_eq!((failed.validity, failed.previous_validity), (old, None));
        std::fs::remove_dir_all(obstacle).unwrap();
        let renewed = Authority::open(dir.path(), after_expiry).unwrap();
        assert!(renewed.validity.unwrap().not_after > after_expiry);
    }

    /// A damaged key is not replaced silently: clients would no longer trust the server.
    #[test]
    fn damaged_ca_key_is_reported_and_kept() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("tls")).unwrap();
        std::fs::write(dir.path().join("tls/ca-key.pem"), "damaged").unwrap();
        let words = Authority::open(dir.path(), NOW).err().unwrap().to_string();
        assert!(
            words.contains("ca-key.pem") && words.contains("restore"),
            "{words}"
        );
        assert_eq!(
            std::fs::read(dir.path().join("tls/ca-key.pem")).unwrap(),
            b"damaged"
        );
    }

    #[test]
    fn oversized_certificate_is_rejected_with_its_limit() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("tls")).unwrap();
        let file = std::fs::File::create(dir.path().join("tls/ca.pem")).unwrap();
        file.set_len(80 << 20).unwrap();
        let words = Authority::open(dir.path(), NOW).err().unwrap().to_string();
        assert!(words.contains("exceeds the limit"), "{words}");
    }

    /// Clients trust the certificate, and a new key would not match it.
    #[test]
    fn lost_ca_key_is_not_replaced_silently() {
        let dir = tempfile::tempdir().unwrap();
        let ca = Authority::open(dir.path(), NOW)
            .unwrap()
            .ca_cert()
            .to_owned();
        let pem = std::fs::read(&ca).unwrap();
        let key = dir.path().join("tls/ca-key.pem");
        std::fs::remove_file(&key).unwrap();
        let words = Authority::open(dir.path(), NOW).err().unwrap().to_string();
        assert!(
            words.contains("ca-key.pem is missing") && words.contains("restore"),
            "{words}"
        );
        assert!(!key.exists() && std::fs::read(&ca).unwrap() == pem);
        std::fs::remove_dir_all(dir.path().join("tls")).unwrap();
        assert!(
            Authority::open(dir.path(), NOW).is_ok(),
            "the suggested fix works"
        );
    }

    /// With the certificate of a lost key next to a new key, clients could not verify the server.
    #[test]
    fn ca_certificate_always_matches_the_key() {
        let [dir, other] = [(), ()].map(|()| tempfile::tempdir().unwrap());
        let ca = Authority::open(dir.path(), NOW)
            .unwrap()
            .ca_cert()
            .to_owned();
        let key =
            KeyPair::from_pem(&std::fs::read_to_string(dir.path().join("tls/ca-key.pem")).unwrap())
                .unwrap();
        let foreign = Authority::open(other.path(), NOW).unwrap();
        let foreign = std::fs::read(foreign.ca_cert()).unwrap();
        assert!(belongs(&std::fs::read(&ca).unwrap(), &key));
        for wrong in [foreign, b"damaged".to_vec()] {
            std::fs::write(&ca, wrong).unwrap();
            Authority::open(dir.path(), NOW).unwrap();
            assert!(belongs(&std::fs::read(&ca).unwrap(), &key));
        }
    }

    #[test]
    fn certificate_names_this_machine_and_its_addresses() {
        let config = Config {
            s3_addr: "10.1.2.3:9000".parse().unwrap(),
            domains: vec!["s3.example.org".to_owned()],
            s3_url: Some("https://Files.example.org:9000/".to_owned()),
            ..Config::default()
        };
        let names = names(&config);
        for name in [
            "localhost",
            "127.0.0.1",
            "::1",
            "10.1.2.3",
            "s3.example.org",
            "*.s3.example.org",
            "files.example.org",
        ] {
            assert!(names.iter().any(|n| n == name), "{name} in {names:?}");
        }
    }
}
