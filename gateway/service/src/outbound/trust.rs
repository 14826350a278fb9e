//! Which server certificates an outbound connection accepts.
//!
//! Always true: the server proves that it has the certificate's private key, however the certificate came to be trusted.

use std::io::ErrorKind;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_config::text_file;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};
use tokio_rustls::TlsConnector;

#[allow(
    deprecated,
    reason = "ring lacks post-quantum key exchange; see docs/internals/decisions/tls.md"
)]
pub(crate) fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

#[derive(Clone, Debug, Default)]
pub struct Trusted {
    /// Whether to trust the system's CAs.
    pub system: bool,
    /// CAs, or the server's own certificate. The latter must be valid now and name the host, but may have `CA:TRUE`, as self-signed
    /// certificates usually do.
    pub listed: Vec<CertificateDer<'static>>,
    /// Certificates that are accepted under any host name if they match byte for byte.
    pub pinned: Vec<CertificateDer<'static>>,
    /// Verifies as if the time were this much later, to detect certificates that expire soon.
    pub ahead: Duration,
}

impl Trusted {
    pub fn system() -> Trusted {
        Trusted {
            system: true,
            ..Trusted::default()
        }
    }

    /// Trusts only the certificates in a PEM file. Errors name the file by its `flag`.
    pub fn of_pem(pem: &str, flag: &str) -> Result<Trusted, String> {
        let listed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
        let listed =
            listed.map_err(|cause| format!("the {flag} file is not valid PEM: {cause}"))?;
        if listed.is_empty() {
            return Err(format!("the {flag} file has no certificate in PEM format"));
        }
        Ok(Trusted {
            listed,
            ..Trusted::default()
        })
    }

    pub fn connector(self) -> Result<TlsConnector, Error> {
        let provider = crypto_provider();
        let mut roots = RootCertStore::empty();
        if self.system {
            check_cert_file()?;
            // Some machines have a few certificates that cannot be read.
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
        for certificate in &self.listed {
            roots.add(certificate.clone())?;
        }
        let by_ca = (!roots.is_empty()).then(|| {
            WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build()
        });
        let verifier = Verifier {
            by_ca: by_ca
                .transpose()
                .map_err(|cause| Error::General(cause.to_string()))?,
            trusted: Some(self),
            provider,
        };
        verifier.connector()
    }
}

/// The library that loads the system's CAs reads this file without a limit. A pipe cannot be read twice.
#[expect(clippy::disallowed_methods, reason = "the library reads the real disk")]
fn check_cert_file() -> Result<(), Error> {
    let path = PathBuf::from(std::env::var_os("SSL_CERT_FILE").unwrap_or_default());
    if path
        .metadata()
        .is_ok_and(|file| !file.file_type().is_fifo())
        && let Err(cause) = text_file::read_bytes(&path, text_file::MAX_MIB)
        && cause.kind() == ErrorKind::FileTooLarge
    {
        return Err(Error::General(format!("SSL_CERT_FILE: {cause}")));
    }
    Ok(())
}

/// Accepts any certificate. Only for a protocol that authenticates and encrypts its own responses.
pub fn unverified_connector() -> Result<TlsConnector, Error> {
    Verifier::any_certificate().connector()
}

/// The algorithm and the key in the content of a DER SubjectPublicKeyInfo.
fn split_key_info(info: &[u8]) -> Option<(&[u8], &[u8])> {
    const SEQUENCE: u8 = 0x30;
    const BIT_STRING: u8 = 3;
    let (len, rest) = info.strip_prefix(&[SEQUENCE])?.split_first()?;
    let (algorithm, rest) = rest.split_at_checked(usize::from(*len))?;
    let (len, rest) = rest.strip_prefix(&[BIT_STRING])?.split_first()?;
    // Skips the rest of a long length, and the number of unused bits.
    let key = rest.get(usize::from(len.saturating_sub(0x80)) + 1..)?;
    Some((algorithm, key))
}

#[derive(Debug)]
struct Verifier {
    /// `None`: any certificate is accepted.
    trusted: Option<Trusted>,
    by_ca: Option<Arc<WebPkiServerVerifier>>,
    provider: Arc<CryptoProvider>,
}

impl Verifier {
    fn any_certificate() -> Verifier {
        Verifier {
            trusted: None,
            by_ca: None,
            provider: crypto_provider(),
        }
    }

    /// Whether any certificate is accepted, but webpki cannot use this one for a server: it has
    /// version 1, for example, or an unknown critical extension.
    fn needs_lenient_parser(&self, cert: &CertificateDer<'_>) -> bool {
        self.trusted.is_none() && ParsedCertificate::try_from(cert).is_err()
    }

    /// Takes the public key from webpki's parser for CAs, which accepts such certificates.
    fn verify_with_key_of(
        &self,
        cert: &CertificateDer<'_>,
        scheme: SignatureScheme,
        message: &[u8],
        signature: &[u8],
    ) -> Result<HandshakeSignatureValid, Error> {
        let mut parsed = RootCertStore::empty();
        parsed.add(cert.clone())?;
        let (key_type, key) = parsed
            .roots
            .first()
            .and_then(|anchor| split_key_info(&anchor.subject_public_key_info))
            .ok_or(CertificateError::BadEncoding)?;
        let mapping = self.provider.signature_verification_algorithms.mapping;
        mapping
            .iter()
            .filter(|(known, _)| *known == scheme)
            .flat_map(|(_, algorithms)| algorithms.iter())
            .filter(|algorithm| *algorithm.public_key_alg_id() == *key_type)
            .any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
            .then(HandshakeSignatureValid::assertion)
            .ok_or(Error::InvalidCertificate(CertificateError::BadSignature))
    }

    fn connector(self) -> Result<TlsConnector, Error> {
        let config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self))
            .with_no_client_auth();
        Ok(TlsConnector::from(Arc::new(config)))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(trusted) = &self.trusted else {
            return Ok(ServerCertVerified::assertion());
        };
        if trusted.ahead.is_zero() && trusted.pinned.contains(end_entity) {
            return Ok(ServerCertVerified::assertion());
        }
        let now = clock::corrected_ms().map_or(now.as_secs(), |ms| ms / 1_000);
        let now = now.saturating_add(trusted.ahead.as_secs());
        let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
        let by_ca = self.by_ca.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        match by_ca.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            // webpki reports `CA:TRUE` as `Other`. It checks the dates before `CA:TRUE` and the
            // issuer, and checks the name last, so the name still has to be verified here.
            Err(Error::InvalidCertificate(
                CertificateError::Other(_) | CertificateError::UnknownIssuer,
            )) if trusted.listed.contains(end_entity) => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.needs_lenient_parser(cert) {
            return self.verify_with_key_of(cert, signed.scheme, message, signed.signature());
        }
        verify_tls12_signature(
            message,
            cert,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.needs_lenient_parser(cert) {
            return self.verify_with_key_of(cert, signed.scheme, message, signed.signature());
        }
        verify_tls13_signature(
            message,
            cert,
            signed,
            &self.provider.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};

    use super::*;

    /// Like those generated by `openssl req -x509` and MinIO's certgen.
    fn self_signed(until_year: i32) -> CertificateDer<'static> {
        let mut params = CertificateParams::new(["minio.test".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = date_time_ymd(until_year, 1, 1);
        params
            .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
            .unwrap()
            .der()
            .clone()
    }

    fn accepts(listed: &CertificateDer<'static>, shown: &CertificateDer<'_>, host: &str) -> bool {
        let provider = crypto_provider();
        let mut roots = RootCertStore::empty();
        roots.add(listed.clone()).unwrap();
        let by_ca = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone());
        let verifier = Verifier {
            trusted: Some(Trusted {
                listed: vec![listed.clone()],
                ..Trusted::default()
            }),
            by_ca: Some(by_ca.build().unwrap()),
            provider,
        };
        let in_2027 = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        let host = ServerName::try_from(host).unwrap();
        verifier
            .verify_server_cert(shown, &[], &host, &[], in_2027)
            .is_ok()
    }

    #[test]
    fn listed_self_signed_certificate_is_accepted_for_its_host_until_it_expires() {
        let (valid, expired) = (self_signed(2100), self_signed(2020));
        assert!(accepts(&valid, &valid, "minio.test"));
        assert!(!accepts(&valid, &valid, "other.test"));
        assert!(!accepts(&valid, &self_signed(2100), "minio.test"));
        assert!(!accepts(&expired, &expired, "minio.test"));
    }

    #[test]
    fn unverified_server_with_an_unsupported_certificate_must_still_have_its_key() {
        let mut extension = rcgen::CustomExtension::from_oid_content(&[2, 5, 29, 99], vec![5, 0]);
        extension.set_criticality(true);
        let mut params = CertificateParams::default();
        params.custom_extensions.push(extension);
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let cert = params.self_signed(&key).unwrap();
        let signature = rcgen::SigningKey::sign(&key, b"signed").unwrap();
        let mut verifier = Verifier::any_certificate();
        for (message, is_valid) in [(b"signed", true), (b"forged", false)] {
            let scheme = SignatureScheme::ECDSA_NISTP256_SHA256;
            let result = verifier.verify_with_key_of(cert.der(), scheme, message, &signature);
            assert_eq!(result.is_ok(), is_valid);
        }
        assert!(verifier.needs_lenient_parser(cert.der()));
        verifier.trusted = Some(Trusted::default());
        assert!(!verifier.needs_lenient_parser(cert.der()));
    }

    #[test]
    fn unverified_server_may_have_a_version_1_certificate() {
        const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let cert = CertificateParams::default().self_signed(&key).unwrap();
        let mut der = cert.der().to_vec();
        // Version 1 has no version field. A longer serial number takes its place.
        let at = der.windows(5).position(|bytes| bytes == VERSION_3).unwrap();
        let len = der[at + 6] + 5;
        der[at..at + 7].copy_from_slice(&[2, len, 1, 1, 1, 1, 1]);
        let (cert, verifier) = (CertificateDer::from(der), Verifier::any_certificate());
        assert!(verifier.needs_lenient_parser(&cert));
        let signature = rcgen::SigningKey::sign(&key, b"signed").unwrap();
        let scheme = SignatureScheme::ECDSA_NISTP256_SHA256;
        let result = verifier.verify_with_key_of(&cert, scheme, b"signed", &signature);
        assert!(result.is_ok(), "{result:?}");
    }

    #[test]
    fn unknown_certificate_is_accepted_only_without_verification() {
        let (shown, host) = (self_signed(2020), "other.test".try_into().unwrap());
        let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
        let mut verifier = Verifier::any_certificate();
        let verify = |by: &Verifier| by.verify_server_cert(&shown, &[], &host, &[], now);
        assert!(verify(&verifier).is_ok());
        verifier.trusted = Some(Trusted::default());
        assert!(verify(&verifier).is_err());
    }
}
