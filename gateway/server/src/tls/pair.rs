//! A certificate chain and its key, in two PEM files.
//!
//! Always true: after `load`, the key matches the first certificate of the chain.

use std::io;
use std::path::{Path, PathBuf};

use minikv_config::text_file;
use minikv_model::object::text::{self, Syntax};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{Error as TlsError, InconsistentKeys};

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pair {
    /// The server's certificate comes first.
    pub cert: PathBuf,
    /// PKCS#8, PKCS#1 or SEC1.
    pub key: PathBuf,
}

#[derive(Debug, thiserror::Error)]
pub enum PairError {
    #[error("cannot read {path} ({setting}): {cause}")]
    Unreadable {
        /// The setting that specifies the path.
        setting: &'static str,
        path: PathBuf,
        #[source]
        cause: io::Error,
    },
    #[error("{path} ({setting}) {what}")]
    Invalid {
        /// The setting that specifies the path.
        setting: &'static str,
        path: PathBuf,
        what: &'static str,
    },
    #[error(
        "the certificate in {cert} does not match the private key in {key}; provide a matching pair, or generate one with --tls auto"
    )]
    NoMatch { cert: PathBuf, key: PathBuf },
}

impl Pair {
    pub fn load(&self) -> Result<CertifiedKey, PairError> {
        let chain = certificates("tls-cert", &self.cert)?;
        let text = read("tls-key", &self.key)?;
        let invalid = |what| PairError::Invalid {
            setting: "tls-key",
            path: self.key.clone(),
            what,
        };
        // Do not report the parser's own message, because it may contain parts of the key.
        let key = PrivateKeyDer::from_pem_slice(&text).map_err(|cause| match cause {
            pem::Error::NoItemsFound => {
                invalid("contains no unencrypted private key in PEM format")
            }
            _ => invalid("is not a readable PEM file"),
        })?;
        let key = any_supported_type(&key)
            .map_err(|_| invalid("contains an unsupported key type; use ECDSA P-256 or P-384, Ed25519, or RSA of 2048 bits or more"))?;
        let key = CertifiedKey::new(chain, key);
        match key.keys_match() {
            Ok(()) | Err(TlsError::InconsistentKeys(InconsistentKeys::Unknown)) => Ok(key),
            Err(TlsError::InconsistentKeys(_)) => Err(PairError::NoMatch {
                cert: self.cert.clone(),
                key: self.key.clone(),
            }),
            Err(_) => Err(PairError::Invalid {
                setting: "tls-cert",
                path: self.cert.clone(),
                what: "contains a certificate that cannot be parsed",
            }),
        }
    }
}

/// All certificates of a PEM file. A file without any is an error.
pub fn certificates(
    setting: &'static str,
    path: &Path,
) -> Result<Vec<CertificateDer<'static>>, PairError> {
    let text = read(setting, path)?;
    let invalid = |what| PairError::Invalid {
        setting,
        path: path.to_owned(),
        what,
    };
    let chain: Vec<_> = CertificateDer::pem_slice_iter(&text)
        .collect::<Result<_, _>>()
        .map_err(|_| invalid("is not a readable PEM file"))?;
    if chain.is_empty() {
        return Err(invalid("contains no certificate in PEM format"));
    }
    Ok(chain)
}

fn read(setting: &'static str, path: &Path) -> Result<Vec<u8>, PairError> {
    let bytes =
        text_file::read_bytes(path, text_file::MAX_MIB).map_err(|cause| PairError::Unreadable {
            setting,
            path: path.to_owned(),
            cause,
        })?;
    // A file that is not text contains no PEM either, and is reported that way.
    Ok(match text::read(&bytes, Syntax::Plain) {
        Ok(text) => text.into_owned().into_bytes(),
        Err(_) => bytes,
    })
}
