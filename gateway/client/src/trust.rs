//! Which certificates a client command trusts over https.
//!
//! ```text
//!   --ca-cert            that CA, and nothing else
//!   AWS_CA_BUNDLE        those CAs; without it, the CAs of this machine
//!   data directory       in addition: the CA of `--tls auto`, and the certificate in the file of --tls-cert
//! ```
//! Trusting the certificates from the data directory lets `minikv health` work inside a container
//! whose certificate names only the public host. A command that can read the data directory knows
//! the server's certificate, and needs no CA.

use std::path::PathBuf;
use std::time::Duration;

use minikv_server::tls::pair::certificates;
use minikv_service::outbound::trust::Trusted;
use tokio_rustls::TlsConnector;

use crate::exit::{Exit, Failure, chain};

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Trust {
    /// A file of CAs to trust instead of the system CAs.
    pub ca_cert: Option<PathBuf>,
    /// The CA that a server on this machine uses with `--tls auto`.
    pub own_ca: Option<PathBuf>,
    /// The certificate file that a server on this machine was given with `--tls-cert`.
    pub server_cert: Option<PathBuf>,
}

impl Trust {
    pub fn connector(&self) -> Result<TlsConnector, Failure> {
        self.connector_in(Duration::ZERO)
    }

    /// A connector that validates certificates as of `ahead` from now.
    pub(crate) fn connector_in(&self, ahead: Duration) -> Result<TlsConnector, Failure> {
        let named = self
            .ca_cert
            .as_ref()
            .map(|path| certificates("--ca-cert or AWS_CA_BUNDLE", path));
        let named = named
            .transpose()
            .map_err(|cause| Failure::new(Exit::Usage, cause.to_string()))?;
        // These files may be missing while they are being replaced. The other certificates are
        // still trusted.
        let own_ca = self
            .own_ca
            .iter()
            .flat_map(|path| certificates("ca-cert", path));
        let own = self.server_cert.iter();
        let own = own.filter_map(|path| certificates("tls-cert", path).ok()?.into_iter().next());
        let trusted = Trusted {
            system: named.is_none(),
            listed: named.into_iter().chain(own_ca).flatten().collect(),
            pinned: own.collect(),
            ahead,
        };
        trusted.connector().map_err(|cause| {
            Failure::new(
                Exit::Failure,
                format!("cannot set up https: {}", chain(&cause)),
            )
        })
    }
}
