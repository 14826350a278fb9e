//! The file `boots`: every node's latest known boot and address, and the cluster's last recovery.
//!
//! Elsewhere: when it changes (`exchange`).

use std::io;
use std::path::Path;
use std::sync::Arc;

use minikv_base::env::disk::Disk;
use minikv_base::env::task;
use minikv_base::ids::NodeId;
use minikv_proto::peer;
use minikv_storage::mirrored_file::{Body, MirroredFile, MirroredRead};
use prost::Message;

use super::addresses::Addresses;
use super::known::KnownBoots;
use super::recovered::Recovered;
use super::wire::table_from_wire;
use crate::StartError;

const FORMAT: u32 = 1;
const MAGIC: [u8; 8] = *b"minikvBK";

/// Body of the file `boots`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct BootsRow {
    #[prost(message, repeated, tag = "1")]
    pub nodes: Vec<peer::KnownBoot>,
    #[prost(message, repeated, tag = "2")]
    pub addresses: Vec<peer::KnownAddress>,
    #[prost(message, optional, tag = "3")]
    pub recovered: Option<peer::Recovered>,
}

fn file_in(dir: &Path) -> MirroredFile {
    MirroredFile::new(dir, "boots", MAGIC)
}

/// Whether this node has ever known another node.
pub(crate) fn has_peers(disk: &dyn Disk, dir: &Path) -> Result<bool, StartError> {
    Ok(!knows_only(disk, dir, |_| false)?)
}

/// Whether every node that this node has ever known satisfies `is_removed`.
pub(crate) fn knows_only(
    disk: &dyn Disk,
    dir: &Path,
    is_removed: impl Fn(NodeId) -> bool,
) -> Result<bool, StartError> {
    let found = file_in(dir).read(disk);
    match found.map_err(StartError::io("read boots", dir))? {
        MirroredRead::Absent => Ok(true),
        MirroredRead::Damaged(_) => Ok(false),
        MirroredRead::Intact { bodies, .. } => {
            let row = |body: &Body| BootsRow::decode(body.bytes.clone()).unwrap_or_default();
            let mut known = bodies.iter().flat_map(|body| row(body).nodes);
            Ok(known.all(|known| is_removed(NodeId(known.node))))
        }
    }
}

/// The address that this node announced to its peers. Empty if it announced none.
pub(crate) fn told_address(
    disk: &dyn Disk,
    dir: &Path,
    node: NodeId,
) -> Result<String, StartError> {
    let found = file_in(dir).read(disk);
    let MirroredRead::Intact { bodies, .. } = found.map_err(StartError::io("read boots", dir))?
    else {
        return Ok(String::new());
    };
    let mut known = Addresses::default();
    for body in bodies {
        // Unreadable data is reported when the directory is opened.
        let row = BootsRow::decode(body.bytes).unwrap_or_default();
        known.learn_all(&Addresses::of_wire(&row.addresses));
    }
    let own = known.iter().find(|(known, _)| *known == node);
    Ok(own.map_or_else(String::new, |(_, address)| address.to_owned()))
}

/// A node that has never known a peer has no file.
pub(crate) fn read(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<(KnownBoots, Addresses, Recovered), StartError> {
    let found = file_in(dir).read(disk);
    let mut known = KnownBoots::default();
    let mut addresses = Addresses::default();
    let mut recovered = Recovered::default();
    match found.map_err(StartError::io("read boots", dir))? {
        MirroredRead::Absent => {}
        MirroredRead::Damaged(what) => return Err(StartError::damaged(dir, "boots", what)),
        // If the copies differ, merge both: a crash occurred between the two writes, and known
        // boots only increase.
        MirroredRead::Intact { bodies, .. } => {
            let unreadable = || StartError::damaged(dir, "boots", "unreadable".to_owned());
            for body in bodies {
                let row = BootsRow::decode(body.bytes).map_err(|_| unreadable())?;
                let boots = table_from_wire(&row.nodes).map_err(|_| unreadable())?;
                boots
                    .iter()
                    .for_each(|(node, boot)| known.learn(node, boot));
                addresses.learn_all(&Addresses::of_wire(&row.addresses));
                recovered.learn(&Recovered::of_wire(row.recovered.as_ref()));
            }
        }
    }
    Ok((known, addresses, recovered))
}

/// Durable on return.
pub(super) async fn write(disk: Arc<dyn Disk>, dir: &Path, row: &BootsRow) -> io::Result<()> {
    let (file, body) = (file_in(dir), row.encode_to_vec());
    let write = async move { file.write(&*disk, FORMAT, &body).await };
    let written = task::spawn_thread("boots", write).await;
    written.map_err(io::Error::other).flatten()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::boot::number::Boot;
    use crate::boot::wire::boot_to_wire;

    /// The bytes of docs/internals/formats/data-dir.md. A changed format gets a golden value of its own; this one stays readable.
    const GOLDEN: &str = "6d696e696b76424b00000001000000190a17080210ac021a10101112131415161718191a1b1c1d1e1fb586a0a0";

    #[test]
    fn version_1_boot_table_is_written_and_read_byte_for_byte() {
        let row = BootsRow {
            nodes: vec![boot_to_wire(
                NodeId(2),
                Boot {
                    number: 300,
                    nonce: 0x1011_1213_1415_1617_1819_1a1b_1c1d_1e1f,
                },
            )],
            addresses: Vec::new(),
            recovered: None,
        };
        let file = file_in(Path::new("/data"));
        let bytes = file.encode(FORMAT, &row.encode_to_vec());
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, GOLDEN);
        let body = file.decode(&bytes).unwrap();
        assert_eq!(BootsRow::decode(body.bytes).unwrap(), row);
    }
}
