//! Node identity: a key that the node generates, and a certificate in which the cluster's CA binds
//! that key to the node ID.
//!
//! ```text
//!   NodeKey ── its public key ──> Authority ── "node-3.CLUSTER.minikv", 90 days ──> certificate
//! ```
//! Always true:
//! * a private key never leaves its node. Joining sends only the public key;
//! * a certificate names exactly one node of one cluster;
//! * the CA certificate does not expire, because all nodes would have to switch to a new one at the
//!   same time.
//!
//! Elsewhere: identifying a peer from its certificate (`trust`), where keys are stored (the
//! server).

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
    date_time_ymd,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use webpki::EndEntityCert;
use zeroize::Zeroizing;

use crate::NetError;

const DAY: Duration = Duration::from_secs(86_400);
/// How long a node certificate is valid. It should be renewed halfway through.
pub const CERTIFICATE_DAYS: u32 = 90;

/// The bytes that precede the 65-byte P-256 key in its SubjectPublicKeyInfo.
const P256_PREFIX: [u8; 26] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];
const P256_LEN: usize = P256_PREFIX.len() + 65;

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    let mut print = [0; 32];
    print.copy_from_slice(digest.as_ref());
    print
}

/// The key with which a node proves its identity.
pub struct NodeKey {
    pair: KeyPair,
}

impl std::fmt::Debug for NodeKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = hex_simd::encode_to_string(&self.name()[..4], hex_simd::AsciiCase::Lower);
        write!(f, "NodeKey({name})")
    }
}

impl NodeKey {
    /// # Panics
    /// If the operating system provides no randomness, because the key would be predictable.
    pub fn generate() -> NodeKey {
        match KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256) {
            Ok(pair) => NodeKey { pair },
            Err(error) => panic!("failed to generate a key: {error}"),
        }
    }

    pub fn from_pem(pem: &str) -> Result<NodeKey, NetError> {
        let pair = key_in(pem).ok_or(NetError::UnreadableKey)?;
        Ok(NodeKey { pair })
    }

    pub fn to_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.pair.serialize_pem())
    }

    /// SHA-256 of the public key. The cluster identifies a node by it.
    pub fn name(&self) -> [u8; 32] {
        sha256(&self.public_key())
    }

    /// The SubjectPublicKeyInfo in DER, as [`Authority::certify`] expects it.
    pub fn public_key(&self) -> Vec<u8> {
        self.pair.subject_public_key_info()
    }

    pub(crate) fn private_der(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.pair.serialize_der()).into()
    }

    /// A self-signed certificate, with which a machine that is not yet a node presents its key.
    pub(crate) fn self_signed(&self) -> Result<CertificateDer<'static>, NetError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = named("minikv: asks to join");
        Ok(params.self_signed(&self.pair)?.der().clone())
    }
}

/// Extracts a P-256 key, the only kind that this crate generates, from PEM text that may contain
/// other blocks.
fn key_in(pem: &str) -> Option<KeyPair> {
    let der = PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()?;
    let pair = KeyPair::try_from(&der).ok()?;
    (pair.algorithm() == &PKCS_ECDSA_P256_SHA256).then_some(pair)
}

/// The cluster's CA.
pub struct Authority {
    cluster: u128,
    issuer: Issuer<'static, KeyPair>,
    certificate: CertificateDer<'static>,
    certificate_pem: String,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Authority({:032x})", self.cluster)
    }
}

impl Authority {
    /// # Panics
    /// If the operating system provides no randomness, because the key would be predictable.
    pub fn generate(cluster: u128) -> Authority {
        let made = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).and_then(|key| {
            let params = ca_params(cluster)?;
            let certificate = params.self_signed(&key)?;
            Ok(Authority {
                cluster,
                certificate: certificate.der().clone(),
                certificate_pem: certificate.pem(),
                issuer: Issuer::new(params, key),
            })
        });
        match made {
            Ok(authority) => authority,
            Err(error) => panic!("failed to generate a CA: {error}"),
        }
    }

    /// Parses the output of `to_pem`.
    pub fn from_pem(pem: &str) -> Result<Authority, NetError> {
        let certificate = certificate_in(pem)?;
        let key = key_in(pem).ok_or(NetError::UnreadableKey)?;
        let (cluster, public_key) = {
            let parsed = EndEntityCert::try_from(&certificate)
                .map_err(|_| NetError::UnreadableCertificate)?;
            let cluster = parsed.valid_dns_names().find_map(cluster_in);
            (cluster, parsed.subject_public_key_info())
        };
        let cluster = cluster.ok_or(NetError::UnreadableCertificate)?;
        if public_key.as_ref() != key.subject_public_key_info() {
            return Err(NetError::OtherKey);
        }
        Ok(Authority {
            cluster,
            certificate,
            certificate_pem: certificate_block(pem).ok_or(NetError::UnreadableCertificate)?,
            issuer: Issuer::new(ca_params(cluster)?, key),
        })
    }

    /// The certificate and the private key.
    pub fn to_pem(&self) -> Zeroizing<String> {
        let key = Zeroizing::new(self.issuer.key().serialize_pem());
        Zeroizing::new(format!("{}{}", self.certificate_pem, *key))
    }

    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// SHA-256 of the certificate. A join token carries it.
    pub fn fingerprint(&self) -> [u8; 32] {
        sha256(&self.certificate)
    }

    /// Issues a node certificate in PEM. For `public_key`, see [`NodeKey::public_key`]. `now` is in
    /// Unix seconds.
    pub fn certify(&self, node: u64, public_key: &[u8], now: u64) -> Result<String, NetError> {
        let public_key = P256Key::of_der(public_key).ok_or(NetError::UnreadableKey)?;
        let name = name_of(node, self.cluster);
        let mut params = CertificateParams::new([name.clone()])?;
        params.distinguished_name = named(&name);
        // Backdated by a day, for peers whose clock is behind.
        let today = date_time_ymd(1970, 1, 1) + Duration::from_secs(now);
        params.not_before = today - DAY;
        params.not_after = today + DAY * CERTIFICATE_DAYS;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        Ok(params.signed_by(&public_key, &self.issuer)?.pem())
    }
}

/// The text of the first certificate.
fn certificate_block(pem: &str) -> Option<String> {
    const END: &str = "-----END CERTIFICATE-----";
    let start = pem.find("-----BEGIN CERTIFICATE-----")?;
    let len = pem[start..].find(END)? + END.len();
    Some(format!("{}\n", &pem[start..start + len]))
}

/// The first certificate of a PEM text.
pub(crate) fn certificate_in(pem: &str) -> Result<CertificateDer<'static>, NetError> {
    let found = CertificateDer::from_pem_slice(pem.as_bytes());
    found.map_err(|_| NetError::UnreadableCertificate)
}

fn ca_params(cluster: u128) -> Result<CertificateParams, rcgen::Error> {
    // By default, valid from 1975 to 4096.
    let mut params = CertificateParams::new([format!("{cluster:032x}{ENDING}")])?;
    params.distinguished_name = named(&format!("minikv cluster {cluster:032x}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    Ok(params)
}

fn named(common_name: &str) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, common_name);
    name
}

const ENDING: &str = ".minikv";

/// The DNS name of a node in its certificate.
pub(crate) fn name_of(node: u64, cluster: u128) -> String {
    format!("node-{node}.{cluster:032x}{ENDING}")
}

/// Parses the node and cluster IDs from a name that `name_of` produced.
pub(crate) fn node_in(name: &str) -> Option<(u64, u128)> {
    let (node, cluster) = name.strip_prefix("node-")?.split_once('.')?;
    Some((node.parse().ok()?, cluster_in(cluster)?))
}

fn cluster_in(name: &str) -> Option<u128> {
    u128::from_str_radix(name.strip_suffix(ENDING)?, 16).ok()
}

/// Another machine's public key.
struct P256Key<'a>(&'a [u8]);

impl P256Key<'_> {
    fn of_der(der: &[u8]) -> Option<P256Key<'_>> {
        let is_whole = der.len() == P256_LEN && der.starts_with(&P256_PREFIX);
        is_whole.then(|| P256Key(&der[P256_PREFIX.len()..]))
    }
}

impl PublicKeyData for P256Key<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const NOW: u64 = 1_795_000_000;

    #[test]
    fn keys_and_authorities_round_trip_through_pem() {
        let key = NodeKey::generate();
        assert_eq!(NodeKey::from_pem(&key.to_pem()).unwrap().name(), key.name());
        let authority = Authority::generate(7);
        let again = Authority::from_pem(&authority.to_pem()).unwrap();
        assert_eq!(again.fingerprint(), authority.fingerprint());
        assert_eq!(again.certificate_pem(), authority.certificate_pem());
        assert_eq!(*again.to_pem(), *authority.to_pem());
        let certificate = again.certify(3, &key.public_key(), NOW).unwrap();
        assert!(certificate.contains("BEGIN CERTIFICATE"));
    }

    /// Mixed-up files are reported immediately, not later when peers reject the node.
    #[test]
    fn corrupt_or_mismatched_files_are_rejected() {
        let (one, other) = (Authority::generate(1), Authority::generate(1));
        let mixed = format!("{}{}", one.certificate_pem(), *NodeKey::generate().to_pem());
        assert!(matches!(
            Authority::from_pem(&mixed),
            Err(NetError::OtherKey)
        ));
        let halves = [one.certificate_pem(), "", "damaged"];
        assert!(halves.iter().all(|half| Authority::from_pem(half).is_err()));
        assert!(NodeKey::from_pem(other.certificate_pem()).is_err());
        for key in [&b""[..], &[0x30; P256_LEN]] {
            assert!(matches!(
                one.certify(1, key, NOW),
                Err(NetError::UnreadableKey)
            ));
        }
    }

    #[test]
    fn node_names_round_trip() {
        let name = name_of(u64::MAX, u128::MAX);
        assert_eq!(node_in(&name), Some((u64::MAX, u128::MAX)));
        for other in [
            "node-1",
            "node-x.1.minikv",
            "1.minikv",
            "node-1.g.minikv",
            "node-1.1",
        ] {
            assert_eq!(node_in(other), None, "{other}");
        }
    }
}
