//! Chooses the server's certificate at startup: from files, from the local CA, or none.

use std::path::PathBuf;

use minikv_base::env::disk::DiskPath;
use minikv_base::jobs::Jobs;
use minikv_config::{Config, TlsMode};

use super::Tls;
use super::authority::{self, Authority};
use super::pair::Pair;
use super::renew::{self, CertificateSource, SourceError, WatchedCertificate};
use crate::ServeError;
use crate::shutdown::Stop;

#[derive(Default)]
pub(crate) struct Certificate {
    /// `None` if the server uses plain HTTP.
    pub watched: Option<WatchedCertificate>,
    /// The CA of `--tls auto`, which clients must trust.
    pub ca_cert: Option<PathBuf>,
}

impl Certificate {
    pub(crate) fn from_files(config: &Config) -> Result<Certificate, SourceError> {
        let (Some(cert), Some(key)) = (config.tls_cert.clone(), config.tls_key.clone()) else {
            return Ok(Certificate::default());
        };
        let source = CertificateSource::Files(Pair { cert, key });
        Ok(Certificate {
            watched: Some(WatchedCertificate::begin(source)?),
            ca_cert: None,
        })
    }

    /// Applies `--tls auto`. The caller must hold the lock of the data directory, so that two
    /// servers cannot each create a CA.
    pub(crate) fn or_local_authority(
        self,
        config: &Config,
        data_dir: &DiskPath,
    ) -> Result<Certificate, SourceError> {
        if config.tls != TlsMode::Auto {
            return Ok(self);
        }
        let authority = Authority::open(data_dir, renew::now())?;
        let ca_cert = Some(authority.ca_cert().to_owned());
        let source = CertificateSource::Auto(Box::new(authority), authority::names(config));
        Ok(Certificate {
            watched: Some(WatchedCertificate::begin(source)?),
            ca_cert,
        })
    }

    pub fn tls(&self, config: &Config) -> Result<Option<Tls>, ServeError> {
        self.watched
            .as_ref()
            .map(|watched| Tls::new(watched.current(), &config.limits))
            .transpose()
            .map_err(|cause| ServeError::Io {
                what: "cannot start TLS".into(),
                cause: std::io::Error::other(cause),
            })
    }

    /// Renews or reloads the certificate in the background.
    pub(crate) fn keep_fresh(self, stop: Stop, jobs: &Jobs) {
        if let Some(watched) = self.watched {
            tokio::spawn(watched.keep_fresh(stop, jobs.clone()));
        }
    }
}
