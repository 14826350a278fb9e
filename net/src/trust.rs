//! Identifies a peer from its certificate.
//!
//! The TLS handshake only proves that the peer holds the certificate's key (`tls`). Both sides then
//! call this module before they read or write a byte.
//!
//! Always true:
//! * a node whose key is known is accepted with that key only, even if its certificate has expired;
//! * a removed node is rejected, whatever it presents;
//! * any other node needs a valid certificate from the cluster's CA. Such a node joined so recently
//!   that this node does not know it yet.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::RwLock;
use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage, anchor_from_trusted_cert};

use crate::identity::{name_of, node_in, sha256};

/// Why a certificate is not accepted as that of a node in this cluster.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum UntrustedPeer {
    #[error("its certificate does not name a node")]
    NoNode,
    #[error("it is node {node} of another cluster, {cluster:032x}")]
    OtherCluster { node: u64, cluster: u128 },
    #[error("node {node} was removed from the cluster")]
    Removed { node: u64 },
    #[error("it claims to be node {node} but presents another key")]
    OtherKey { node: u64 },
    #[error("the certificate of node {node} was not issued by this cluster's CA")]
    OtherAuthority { node: u64 },
    #[error(
        "the certificate of node {node} is not valid at this time; compare the clocks of both machines"
    )]
    Clock { node: u64 },
}

pub(crate) struct Trust {
    pub cluster: u128,
    authority: CertificateDer<'static>,
    roster: RwLock<Roster>,
}

#[derive(Default)]
struct Roster {
    /// SHA-256 of each node's public key, or empty if unknown.
    keys: BTreeMap<u64, Bytes>,
    removed: BTreeSet<u64>,
}

impl Trust {
    pub(crate) fn new(cluster: u128, authority: CertificateDer<'static>) -> Trust {
        Trust {
            cluster,
            authority,
            roster: RwLock::default(),
        }
    }

    /// Sets the known nodes of the cluster and their keys. Returns the nodes that are no longer
    /// members.
    pub(crate) fn know(&self, keys: BTreeMap<u64, Bytes>) -> Vec<u64> {
        let mut roster = self.roster.write();
        let gone = roster.keys.keys().filter(|node| !keys.contains_key(node));
        let gone: Vec<u64> = gone.copied().collect();
        roster.removed.extend(&gone);
        roster.removed.retain(|node| !keys.contains_key(node));
        roster.keys = keys;
        gone
    }

    /// Whether the directory lists the node, as opposed to it only having a certificate.
    pub(crate) fn is_listed(&self, node: u64) -> bool {
        let roster = self.roster.read();
        roster.keys.get(&node).is_some_and(|key| !key.is_empty())
    }

    /// Whether the directory still allows this key for the node. The directory might have changed
    /// while the connection was being established.
    pub(crate) fn is_still(&self, node: u64, key: &Bytes) -> bool {
        let roster = self.roster.read();
        let known = roster.keys.get(&node);
        !roster.removed.contains(&node)
            && known.is_none_or(|known| known.is_empty() || known == key)
    }

    pub(crate) fn is_removed(&self, node: u64) -> bool {
        self.roster.read().removed.contains(&node)
    }

    /// Returns the node ID for a certificate. `now` is in Unix seconds.
    pub(crate) fn identify(
        &self,
        shown: &CertificateDer<'_>,
        now: u64,
    ) -> Result<u64, UntrustedPeer> {
        let parsed = EndEntityCert::try_from(shown).map_err(|_| UntrustedPeer::NoNode)?;
        let named = parsed.valid_dns_names().find_map(node_in);
        let (node, cluster) = named.ok_or(UntrustedPeer::NoNode)?;
        if cluster != self.cluster {
            return Err(UntrustedPeer::OtherCluster { node, cluster });
        }
        let roster = self.roster.read();
        if roster.removed.contains(&node) {
            return Err(UntrustedPeer::Removed { node });
        }
        match roster.keys.get(&node) {
            Some(key) if key.is_empty() => {}
            Some(key) if key[..] == key_name(&parsed) => return Ok(node),
            Some(_) => return Err(UntrustedPeer::OtherKey { node }),
            None => {}
        }
        drop(roster);
        let valid_at = match verify(&parsed, &self.authority, now) {
            Ok(()) => return Ok(node),
            Err(webpki::Error::CertExpired { not_after, .. }) => not_after,
            Err(webpki::Error::CertNotValidYet { not_before, .. }) => not_before,
            Err(_) => return Err(UntrustedPeer::OtherAuthority { node }),
        };
        // The dates are checked before the signature.
        Err(match verify(&parsed, &self.authority, valid_at.as_secs()) {
            Ok(()) => UntrustedPeer::Clock { node },
            Err(_) => UntrustedPeer::OtherAuthority { node },
        })
    }
}

fn key_name(certificate: &EndEntityCert<'_>) -> [u8; 32] {
    sha256(certificate.subject_public_key_info().as_ref())
}

/// SHA-256 of a certificate's public key, or empty if it cannot be parsed.
pub(crate) fn key_of(shown: Option<&CertificateDer<'_>>) -> Bytes {
    let parsed = shown.and_then(|shown| EndEntityCert::try_from(shown).ok());
    parsed.map_or_else(Bytes::new, |parsed| {
        Bytes::copy_from_slice(&key_name(&parsed))
    })
}

/// The public key of a certificate.
pub(crate) fn public_key(shown: &CertificateDer<'_>) -> Option<Vec<u8>> {
    let parsed = EndEntityCert::try_from(shown).ok()?;
    Some(parsed.subject_public_key_info().as_ref().to_vec())
}

/// Checks that a node certificate is signed by this CA and currently valid.
fn verify(
    certificate: &EndEntityCert<'_>,
    authority: &CertificateDer<'_>,
    now: u64,
) -> Result<(), webpki::Error> {
    let anchor = anchor_from_trusted_cert(authority)?;
    let now = UnixTime::since_unix_epoch(Duration::from_secs(now));
    certificate
        .verify_for_usage(
            webpki::ALL_VERIFICATION_ALGS,
            &[anchor],
            &[],
            now,
            KeyUsage::server_auth(),
            None,
            None,
        )
        .map(drop)
}

/// Checks that a node belongs to the cluster whose CA has this fingerprint, which is all that a
/// joining machine knows. `chain` is as the node presented it.
pub(crate) fn is_of_authority(
    chain: &[CertificateDer<'_>],
    fingerprint: &[u8; 32],
    now: u64,
) -> Result<(), OtherCluster> {
    let authority = chain.iter().find(|shown| sha256(shown) == *fingerprint);
    let (authority, shown) = authority
        .zip(chain.first())
        .ok_or(OtherCluster::Authority)?;
    let parsed = EndEntityCert::try_from(shown).map_err(|_| OtherCluster::Authority)?;
    let named = parsed.valid_dns_names().find_map(node_in);
    named.ok_or(OtherCluster::Authority)?;
    verify(&parsed, authority, now).map_err(|error| match error {
        webpki::Error::CertExpired { .. } | webpki::Error::CertNotValidYet { .. } => {
            OtherCluster::Clock
        }
        _ => OtherCluster::Authority,
    })
}

/// Why a joining machine does not trust the node at an address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum OtherCluster {
    Authority,
    Clock,
}

/// Whether a certificate names this node of this cluster, regardless of its validity period.
pub(crate) fn names(shown: &CertificateDer<'_>, node: u64, cluster: u128) -> bool {
    let Ok(parsed) = EndEntityCert::try_from(shown) else {
        return false;
    };
    let wanted = name_of(node, cluster);
    parsed.valid_dns_names().any(|name| name == wanted)
}
