//! The name of a fragment file.
//!
//! ```text
//!   fragments/2a/g3.1.5021-04-1.6377-9f3c2b7a11d04e58
//!             shard  pack  slot placing entry  nonce
//! ```
//! Always true: a name belongs to one placement and is never reused, so a late decision about one
//! file cannot affect another.

use std::fmt;
use std::path::{Path, PathBuf};

use minikv_base::ids::{GroupId, PackId, StageId, VShard};
use minikv_proto::row;

pub(super) const FRAGMENTS: &str = "fragments";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FragmentName {
    pub vshard: VShard,
    pub pack: PackId,
    pub slot: u8,
    /// The incarnation and index of the entry that placed the fragment.
    pub incarnation: u32,
    pub index: u64,
    pub nonce: u64,
}

impl FragmentName {
    pub fn new(
        vshard: VShard,
        pack: PackId,
        slot: usize,
        placement: &row::FragmentPlacement,
    ) -> FragmentName {
        minikv_base::planted!("fragment-name-reused" => return FragmentName {
            vshard,
            pack,
            slot: slot as u8,
            incarnation: pack.0.incarnation,
            index: pack.0.index,
            nonce: 0,
        });
        FragmentName {
            vshard,
            pack,
            slot: slot as u8,
            incarnation: placement.incarnation,
            index: placement.index,
            nonce: placement.nonce,
        }
    }

    /// Accepts only what `Display` writes.
    pub fn parse(vshard: VShard, text: &str) -> Option<FragmentName> {
        let mut fields = text.strip_prefix('g')?.split(['.', '-']);
        let pack = PackId(StageId {
            group: GroupId(fields.next()?.parse().ok()?),
            incarnation: fields.next()?.parse().ok()?,
            index: fields.next()?.parse().ok()?,
        });
        let name = FragmentName {
            vshard,
            pack,
            slot: fields.next()?.parse().ok()?,
            incarnation: fields.next()?.parse().ok()?,
            index: fields.next()?.parse().ok()?,
            nonce: u64::from_str_radix(fields.next()?, 16).ok()?,
        };
        (name.to_string() == text).then_some(name)
    }

    /// The placement that this file has if it is stored on `drive`.
    pub fn placement(&self, drive: u64) -> row::FragmentPlacement {
        row::FragmentPlacement {
            drive,
            incarnation: self.incarnation,
            index: self.index,
            nonce: self.nonce,
        }
    }

    /// The file's path on the drive at `drive`.
    pub fn path(&self, drive: &Path) -> PathBuf {
        directory(drive, self.vshard).join(self.to_string())
    }
}

pub(super) fn directory(drive: &Path, vshard: VShard) -> PathBuf {
    drive.join(FRAGMENTS).join(format!("{:02x}", vshard.0))
}

impl fmt::Display for FragmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PackId(pack) = self.pack;
        write!(f, "{}.{}.{}", pack.group, pack.incarnation, pack.index)?;
        write!(f, "-{:02}-{}.{}", self.slot, self.incarnation, self.index)?;
        write!(f, "-{:016x}", self.nonce)
    }
}
