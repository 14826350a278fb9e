//! Reads the validity period of a certificate.
//!
//! Elsewhere: which dates are a problem (`summary::certificates` in `minikv-admin`).

use minikv_proto::control::Validity;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::time::ASN1Time;

/// Leaves out a certificate that cannot be parsed, and logs that.
pub fn from_chain(chain: &[CertificateDer<'_>]) -> Vec<Validity> {
    chain.iter().filter_map(|cert| from_der(cert)).collect()
}

/// The validity period of the first certificate in a PEM file. `None` if it has none.
pub(crate) fn from_pem(pem: &[u8]) -> Option<Validity> {
    from_der(&CertificateDer::from_pem_slice(pem).ok()?)
}

fn from_der(der: &[u8]) -> Option<Validity> {
    // Dates before 1970 become 0.
    let seconds = |time: &ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0);
    match x509_parser::parse_x509_certificate(der) {
        Ok((_, cert)) => Some(Validity {
            not_before: seconds(&cert.validity().not_before),
            not_after: seconds(&cert.validity().not_after),
        }),
        Err(error) => {
            tracing::warn!(%error, "cannot parse a certificate, so its expiry is not monitored");
            None
        }
    }
}
