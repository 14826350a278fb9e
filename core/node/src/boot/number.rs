//! The boot number. Every startup increments it on disk before doing anything else.
//!
//! Peers remember each node's latest boot and accept a different one only if it came later
//! (`known`), so an old copy of a disk cannot vote twice. The number alone does not prove the
//! order: an old copy keeps incrementing it and eventually passes the number that peers know. The
//! file therefore also keeps the nonces of earlier boots.
//!
//! Always true:
//! * a number belongs to one boot: it is durable in both copies before startup continues;
//! * a full disk does not prevent startup, or nothing could ever be deleted from it. The file is
//!   overwritten in place, and if even that fails, the reserved space is freed;
//! * if the copies differ, the higher number wins, because a crash occurred between the two writes.

use std::io;
use std::path::Path;

use minikv_base::env::disk::Disk;
use minikv_base::env::random;
use minikv_storage::log::give_up_ballast;
use prost::Message;

use crate::StartError;
use minikv_storage::mirrored_file::{self, MirroredFile, MirroredRead};

const FORMAT: u32 = 1;
const MAGIC: [u8; 8] = *b"minikvBT";

/// One start of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Boot {
    pub number: u64,
    /// Generated randomly at every start.
    pub nonce: u128,
}

/// The number of earlier boots that the file keeps. A peer rejects a node if the latest boot it
/// knows is not among them.
const MAX_EARLIER_BOOTS: usize = 2_000;
/// The minimum number of earlier boots that the file keeps when a full disk shortens the history.
const MIN_EARLIER_BOOTS: usize = 24;

/// This start, and the earlier ones of this disk.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct BootHistory {
    pub boot: Boot,
    /// Nonces of earlier starts, newest first.
    earlier: Vec<u128>,
}

impl BootHistory {
    /// Whether `boot` is the current or an earlier boot of this disk.
    pub(crate) fn contains(&self, boot: Boot) -> bool {
        if boot.number == self.boot.number {
            return boot == self.boot;
        }
        let back = self.boot.number.checked_sub(boot.number + 1);
        let nonce = back.and_then(|back| self.earlier.get(usize::try_from(back).ok()?));
        nonce == Some(&boot.nonce)
    }

    /// Whether `boot` is certainly not in this disk's past. The oldest boots are forgotten.
    pub(crate) fn excludes(&self, boot: Boot) -> bool {
        boot.number + self.earlier.len() as u64 >= self.boot.number && !self.contains(boot)
    }

    #[cfg(test)]
    pub(crate) fn of(number: u64, nonces: &[u128]) -> BootHistory {
        let (nonce, earlier) = nonces.split_first().expect("a start has a nonce");
        BootHistory {
            boot: Boot {
                number,
                nonce: *nonce,
            },
            earlier: earlier.to_vec(),
        }
    }
}

#[derive(Clone, PartialEq, Message)]
struct BootRow {
    #[prost(uint64, tag = "1")]
    number: u64,
    #[prost(bytes = "vec", tag = "2")]
    nonce: Vec<u8>,
    /// Nonces of earlier starts, newest first, 16 bytes each.
    #[prost(bytes = "vec", tag = "3")]
    earlier: Vec<u8>,
}

/// Increments the number. `is_new`: the directory was just created, so the file may not exist yet.
/// Also returns any fault found in a copy; both copies are intact afterward.
pub(crate) async fn raise(
    disk: &dyn Disk,
    dir: &Path,
    is_new: bool,
) -> Result<(BootHistory, Option<String>), StartError> {
    let file = MirroredFile::new(dir, "boot", MAGIC);
    let mut repaired = None;
    let last = match file
        .read(disk)
        .map_err(StartError::io("read boot number", dir))?
    {
        // No log: the first start crashed between writing the identity and the boot number, and did nothing else.
        MirroredRead::Absent if is_new || !disk_has_log(disk, dir) => BootRow::default(),
        MirroredRead::Absent => {
            return Err(StartError::damaged(
                dir,
                "boot",
                "both are missing".to_owned(),
            ));
        }
        MirroredRead::Damaged(what) => return Err(StartError::damaged(dir, "boot", what)),
        MirroredRead::Intact { bodies, damage, .. } => {
            repaired = damage;
            bodies
                .iter()
                .filter_map(|body| BootRow::decode(body.bytes.clone()).ok())
                .max_by_key(|row| row.number)
                .unwrap_or_default()
        }
    };
    let mut nonce = [0; 16];
    random::fill(&mut nonce);
    let boot = Boot {
        number: last.number + 1,
        nonce: u128::from_be_bytes(nonce),
    };
    let mut earlier = [last.nonce, last.earlier].concat();
    earlier.truncate(16 * MAX_EARLIER_BOOTS);
    let mut row = BootRow {
        number: boot.number,
        nonce: nonce.to_vec(),
        earlier,
    };
    let is_full = |written: &io::Result<()>| written.as_ref().is_err_and(mirrored_file::is_full);
    let mut written = file.write(disk, FORMAT, &row.encode_to_vec()).await;
    if is_full(&written) && row.earlier.len() >= 16 * (MIN_EARLIER_BOOTS + 2) {
        // The file needs another block, but the disk is full. Dropping the two oldest boots makes
        // the file shorter than before, even if the boot number got longer.
        row.earlier.truncate(row.earlier.len() - 2 * 16);
        written = file.write(disk, FORMAT, &row.encode_to_vec()).await;
    }
    if is_full(&written) && give_up_ballast(disk, &dir.join("log")) {
        written = file.write(disk, FORMAT, &row.encode_to_vec()).await;
    }
    written.map_err(StartError::io("write boot number", dir))?;
    let nonce = |bytes: &[u8]| bytes.try_into().map(u128::from_be_bytes).unwrap_or(0);
    let earlier = row.earlier.chunks(16).map(nonce).collect();
    Ok((BootHistory { boot, earlier }, repaired))
}

fn disk_has_log(disk: &dyn Disk, dir: &Path) -> bool {
    disk.list(&dir.join("log"))
        .is_ok_and(|entries| !entries.is_empty())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// The bytes of docs/internals/formats/data-dir.md. A changed format gets a golden value of its own; this one stays readable.
    const GOLDEN: &str =
        "6d696e696b764254000000010000001508ac021210101112131415161718191a1b1c1d1e1f918e347e";

    #[test]
    fn version_1_boot_number_is_written_and_read_byte_for_byte() {
        let row = BootRow {
            number: 300,
            nonce: (0x10..0x20).collect(),
            earlier: Vec::new(),
        };
        let file = MirroredFile::new(Path::new("/data"), "boot", MAGIC);
        let bytes = file.encode(FORMAT, &row.encode_to_vec());
        let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, GOLDEN);
        let body = file.decode(&bytes).unwrap();
        assert_eq!(BootRow::decode(body.bytes).unwrap(), row);
        // Another kind of file, and a truncated one.
        let identity = MirroredFile::new(Path::new("/data"), "identity", *b"minikvID");
        assert!(identity.decode(&bytes).is_err());
        assert!(file.decode(&bytes[..bytes.len() - 1]).is_err());
    }

    /// Enough starts for the file to outgrow a block, and a power cut at every step of one.
    #[test]
    fn boot_number_increases_on_a_completely_full_disk() {
        minikv_sim::run(1, async {
            let disk = minikv_sim::SimDisk::new(1);
            let dir = Path::new("/data");
            disk.plant_dir("/data/log").unwrap();
            disk.plant("/data/log/segment", b"x").unwrap();
            let (mut last, _) = raise(&disk, dir, true).await.unwrap();
            let space = disk.space(dir).unwrap();
            disk.set_capacity(space.capacity - space.free);
            for _ in 0..300 {
                let (next, repaired) = raise(&disk, dir, false).await.unwrap();
                assert!(next.contains(last.boot) && repaired.is_none());
                last = next;
            }
            disk.record_states(true);
            let first = disk.op_count();
            raise(&disk, dir, false).await.unwrap();
            for op in first..disk.op_count() {
                let state = disk.state_before(op).unwrap();
                for cut in state.power_cuts() {
                    let (next, _) = raise(&state.after_power_cut(&cut), dir, false)
                        .await
                        .unwrap();
                    assert!(next.contains(last.boot), "operation {op}, {cut:?}");
                }
            }
        });
    }

    /// Also with a file of the first version, which kept no earlier start.
    #[test]
    fn boot_history_includes_earlier_boots() {
        minikv_sim::run(1, async {
            let disk = minikv_sim::SimDisk::new(1);
            disk.plant_dir("/data").unwrap();
            let dir = Path::new("/data");
            let golden: Vec<u8> = (0..GOLDEN.len() / 2)
                .map(|at| u8::from_str_radix(&GOLDEN[2 * at..2 * at + 2], 16).unwrap())
                .collect();
            disk.plant("/data/boot", &golden).unwrap();
            let on = disk.env().disk;
            let (one, _) = raise(&*on, dir, false).await.unwrap();
            let (two, _) = raise(&*on, dir, false).await.unwrap();
            assert_eq!((one.boot.number, two.boot.number), (301, 302));
            let of_golden = Boot {
                number: 300,
                nonce: 0x1011_1213_1415_1617_1819_1a1b_1c1d_1e1f,
            };
            for known in [of_golden, one.boot, two.boot] {
                assert!(two.contains(known));
                let other = Boot { nonce: 7, ..known };
                assert!(!two.contains(other));
            }
            assert!(!one.contains(two.boot));
        });
    }
}
