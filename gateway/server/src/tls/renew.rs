//! Replaces the certificate while the server runs: when its files change, or when a `--tls auto`
//! certificate is halfway to expiry, an address has changed or the clock was set back.
//!
//! A new pair is written as two files, one after the other, so a check may find a certificate and
//! key that do not match. In that case the old pair stays in use, the error is logged, and loading
//! is retried at every check. The job `tls-certificate` fails if that state persists.

use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use futures::future::Either;
use minikv_base::env::clock;
use minikv_base::env::task::race;
use minikv_base::jobs::{Job, JobError, Jobs};
use minikv_config::Config;
use minikv_node::Node;
use rustls::sign::CertifiedKey;
use tokio::sync::Notify;

use super::authority::{self, Authority, AuthorityError, LEAF_DAYS};
use super::current::CurrentCertificate;
use super::pair::{Pair, PairError};
use super::validity;
use crate::shutdown::{Phase, Stop};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const ADDRESS_INTERVAL: Duration = Duration::from_secs(10);

pub enum CertificateSource {
    Files(Pair),
    /// The local CA, and the names for its certificates.
    Auto(Box<Authority>, Vec<String>),
}

#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    #[error(transparent)]
    Pair(#[from] PairError),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
}

impl CertificateSource {
    pub fn load(&self) -> Result<CertifiedKey, SourceError> {
        Ok(match self {
            CertificateSource::Files(pair) => pair.load()?,
            CertificateSource::Auto(authority, names) => authority.issue(names, now())?,
        })
    }

    /// Changes when `load` would return a new certificate.
    fn version(&self) -> Version {
        match self {
            CertificateSource::Files(pair) => Version::Files([stamp(&pair.cert), stamp(&pair.key)]),
            // Renewed at half its lifetime, so that it is still valid after the machine has been
            // suspended for a month.
            CertificateSource::Auto(..) => Version::Age(now() / (LEAF_DAYS * 86_400 / 2)),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Version {
    Files([Option<Stamp>; 2]),
    Age(u64),
}

/// Changes when a file is written or replaced, or when a symlink points to another file (which is
/// how Kubernetes replaces secrets).
type Stamp = (SystemTime, u64, u64);

fn stamp(path: &Path) -> Option<Stamp> {
    use std::os::unix::fs::MetadataExt;
    let meta = std::fs::metadata(path).ok()?;
    Some((meta.modified().ok()?, meta.len(), meta.ino()))
}

pub fn now() -> u64 {
    clock::cluster_ms() / 1_000
}

/// Whether the clock was set back so far that a certificate may not be valid yet. In Unix seconds.
pub(crate) fn is_from_the_future(issued: u64, now: u64) -> bool {
    issued.saturating_sub(now) > 3_600
}

/// A source, and the certificate that was last loaded from it.
pub struct WatchedCertificate {
    source: CertificateSource,
    seen: Version,
    /// When the source was last loaded, in Unix seconds.
    loaded_at: u64,
    /// Why the version in `seen` is not in use.
    error: Option<JobError>,
    current: Arc<CurrentCertificate>,
    at_once: Arc<Notify>,
    /// Reports the certificate's dates in the summary.
    node: Weak<Node>,
    /// The settings that the names of `--tls auto` depend on, and when the names were last listed.
    listed: Option<(Config, clock::Instant)>,
}

impl WatchedCertificate {
    pub fn begin(source: CertificateSource) -> Result<WatchedCertificate, SourceError> {
        // Record the version before reading the files, so that a change in between is noticed.
        let seen = source.version();
        let current = CurrentCertificate::new(source.load()?);
        Ok(WatchedCertificate {
            source,
            seen,
            loaded_at: now(),
            error: None,
            current,
            at_once: Arc::default(),
            node: Weak::new(),
            listed: None,
        })
    }

    /// From now on, reports each certificate to `node`, and follows the machine's addresses.
    pub(crate) fn attach(&mut self, node: &Arc<Node>, config: &Config) {
        self.node = Arc::downgrade(node);
        self.listed = Some((config.clone(), clock::now()));
        self.report();
    }

    fn report(&self) {
        let Some(node) = self.node.upgrade() else {
            return;
        };
        let chain = validity::from_chain(&self.current.get().cert);
        node.update_certificates(|certificates| {
            certificates.chain = chain;
            if let CertificateSource::Auto(authority, _) = &self.source {
                certificates.ca = authority.validity;
                certificates.previous_ca = authority.previous_validity;
            }
        });
    }

    /// Returns whether the names have changed. DHCP and VPNs add addresses after the start.
    fn update_names(&mut self) -> bool {
        let (CertificateSource::Auto(_, names), Some((config, listed_at))) =
            (&mut self.source, &mut self.listed)
        else {
            return false;
        };
        if listed_at.elapsed() < ADDRESS_INTERVAL {
            return false;
        }
        *listed_at = clock::now();
        let before = std::mem::replace(names, authority::names(config));
        before != *names
    }

    pub fn current(&self) -> Arc<CurrentCertificate> {
        self.current.clone()
    }

    /// Triggers a check of the source without waiting for the next interval.
    pub fn at_once(&self) -> Arc<Notify> {
        self.at_once.clone()
    }

    /// Runs until the server drains.
    pub async fn keep_fresh(self, stop: Stop, jobs: Jobs) {
        self.check(CHECK_INTERVAL, stop, jobs.register("tls-certificate"))
            .await;
    }

    async fn check(mut self, every: Duration, mut stop: Stop, job: Job) {
        let at_once = self.at_once.clone();
        loop {
            let due = tokio::time::timeout(every, at_once.notified());
            match race(stop.reached(Phase::Draining), due).await {
                Either::Left(_) => return,
                Either::Right(_) => self.refresh(),
            }
            match &self.error {
                Some(error) => job.failed(error.clone()),
                None => job.succeeded(),
            }
        }
    }

    fn refresh(&mut self) {
        let version = self.source.version();
        let is_new = self.update_names()
            || version != self.seen
            || is_from_the_future(self.loaded_at, now());
        if !is_new && self.error.is_none() {
            return;
        }
        self.seen = version;
        self.loaded_at = now();
        self.error = None;
        match self.source.load() {
            Ok(key) if key.cert == self.current.get().cert => {}
            Ok(key) => {
                self.current.replace(key);
                self.report();
                tracing::info!("a new TLS certificate is in use");
            }
            Err(error) => {
                if is_new {
                    tracing::error!(%error, "the new TLS certificate cannot be used; the old one stays in use");
                }
                // Treat the error as transient, because the second file of a pair may be about to
                // be written.
                let why = format!("{error}; the previous certificate stays in use");
                self.error = Some(JobError::transient(why));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::shutdown::stopper;

    fn write_pair(dir: &Path, which: &rcgen::CertifiedKey<rcgen::KeyPair>, halves: &str) {
        if halves.contains('c') {
            std::fs::write(dir.join("cert.pem"), which.cert.pem()).unwrap();
        }
        if halves.contains('k') {
            std::fs::write(dir.join("key.pem"), which.signing_key.serialize_pem()).unwrap();
        }
    }

    /// Half a pair, or a file that is not PEM, changes nothing.
    #[tokio::test]
    async fn new_pair_is_served_and_an_invalid_one_never_is() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = [(), ()]
            .map(|()| rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap());
        write_pair(dir.path(), &old, "ck");
        let pair = Pair {
            cert: dir.path().join("cert.pem"),
            key: dir.path().join("key.pem"),
        };
        let watched = WatchedCertificate::begin(CertificateSource::Files(pair)).unwrap();
        let current = watched.current();
        let (stopping, stop) = stopper();
        let jobs = Jobs::default();
        let job = jobs.register("tls-certificate");
        tokio::spawn(watched.check(Duration::from_millis(20), stop, job));
        let errors = || jobs.statuses()[0].errors;
        let settle = || tokio::time::sleep(Duration::from_millis(200));
        settle().await;
        let shown = |which: &rcgen::CertifiedKey<_>| current.get().cert[0] == *which.cert.der();
        assert_eq!(errors(), 0);
        write_pair(dir.path(), &new, "c");
        settle().await;
        assert!(shown(&old), "half a pair");
        assert!(errors() > 0);
        assert!(jobs.statuses()[0].failing.is_empty());
        std::fs::write(dir.path().join("key.pem"), "-----BEGIN damaged").unwrap();
        settle().await;
        assert!(shown(&old), "damaged");
        std::fs::remove_file(dir.path().join("key.pem")).unwrap();
        settle().await;
        assert!(shown(&old), "no key at all");
        write_pair(dir.path(), &new, "k");
        settle().await;
        assert!(shown(&new));
        let before = errors();
        settle().await;
        assert_eq!(errors(), before);
        assert!(stopping.stop(Duration::from_secs(5)).await);
    }
}
