//! Encodes and decodes boots, for messages and for the file `boots`.

use bytes::Bytes;
use minikv_base::ids::NodeId;
use minikv_proto::peer;

use super::known::KnownBoots;
use super::number::Boot;

#[derive(Debug, thiserror::Error)]
#[error("the boot records in the message are malformed")]
pub(crate) struct MalformedBoot;

pub(super) fn nonce_to_wire(boot: Boot) -> Bytes {
    Bytes::copy_from_slice(&boot.nonce.to_be_bytes())
}

pub(super) fn boot_to_wire(node: NodeId, boot: Boot) -> peer::KnownBoot {
    peer::KnownBoot {
        node: node.0,
        number: boot.number,
        nonce: nonce_to_wire(boot),
    }
}

pub(super) fn boot_from_wire(number: u64, nonce: &[u8]) -> Result<Boot, MalformedBoot> {
    let nonce = nonce.try_into().map_err(|_| MalformedBoot)?;
    Ok(Boot {
        number,
        nonce: u128::from_be_bytes(nonce),
    })
}

/// Decodes all rows, or fails if any is malformed.
pub(super) fn table_from_wire(rows: &[peer::KnownBoot]) -> Result<KnownBoots, MalformedBoot> {
    let one = |row: &peer::KnownBoot| {
        let boot = boot_from_wire(row.number, &row.nonce)?;
        Ok((NodeId(row.node), boot))
    };
    rows.iter().map(one).collect()
}

pub(super) fn table_to_wire(boots: &KnownBoots) -> Vec<peer::KnownBoot> {
    boots
        .iter()
        .map(|(node, boot)| boot_to_wire(node, boot))
        .collect()
}
