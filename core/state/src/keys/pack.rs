//! Keys of the rows about drives and packs, in all three spaces.

use bytes::Bytes;
use minikv_base::ids::{DriveId, GroupId, PackId, StageId, VShard};

use super::{DIRECTORY_SPACE, GROUP_SPACE, Key, KeyRange, fields, group_fields, parse_item};

// In a shard's space, after the kinds of `object`.
const PACKING: u8 = 0x08;
const LOOSE: u8 = 0x09;
const EXTENT: u8 = 0x0A;
const PACK: u8 = 0x0B;
const FRAGMENT: u8 = 0x0C;
const APPENDABLE: u8 = 0x0D;
const LEASE: u8 = 0x0E;
// In the group's space.
const SUPERSEDED: u8 = 0x12;
const PLACER: u8 = 0x14;
// In the directory's space.
const DRIVE_SETTINGS: u8 = 0x0F;
const DRIVE: u8 = 0x10;

/// The rows of a shard that belong to objects. The rows about packs follow them.
pub fn object_rows(vshard: VShard) -> KeyRange {
    KeyRange {
        from: super::all_of_vshard(vshard).from,
        to: packing(vshard),
    }
}

/// Whether this row describes drives or packs.
pub(crate) fn is_of_packs(row_key: &[u8]) -> bool {
    matches!(
        row_key,
        [0, _, PACKING..=LEASE, ..]
            | [1, 0, SUPERSEDED | PLACER, ..]
            | [2, 0, DRIVE_SETTINGS | DRIVE, ..]
    )
}

pub fn packing(vshard: VShard) -> Bytes {
    Key::of(vshard, PACKING, 0).done()
}

pub fn loose(vshard: VShard, stage: StageId) -> Bytes {
    Key::of(vshard, LOOSE, 14).stage(stage).done()
}

/// The loose runs of a shard, in the order in which their stages were opened.
pub fn loose_runs(vshard: VShard) -> KeyRange {
    Key::of(vshard, LOOSE, 0).range()
}

pub fn extent(vshard: VShard, stage: StageId) -> Bytes {
    Key::of(vshard, EXTENT, 14).stage(stage).done()
}

pub fn extents(vshard: VShard) -> KeyRange {
    Key::of(vshard, EXTENT, 0).range()
}

pub fn pack(vshard: VShard, pack: PackId) -> Bytes {
    Key::of(vshard, PACK, 14).stage(pack.0).done()
}

pub fn packs(vshard: VShard) -> KeyRange {
    Key::of(vshard, PACK, 0).range()
}

/// The ID of a `pack` row.
pub(crate) fn parse_pack(row_key: &[u8]) -> Option<PackId> {
    pack_id(fields(row_key, PACK)?)
}

pub fn fragment(vshard: VShard, drive: DriveId, pack: PackId, slot: u8) -> Bytes {
    Key::of(vshard, FRAGMENT, 23)
        .u64(drive.0)
        .stage(pack.0)
        .u8(slot)
        .done()
}

/// The fragments of a shard on one drive.
pub fn fragments_on(vshard: VShard, drive: DriveId) -> KeyRange {
    Key::of(vshard, FRAGMENT, 8).u64(drive.0).range()
}

/// Pack and slot of a `fragment` row.
pub(crate) fn parse_fragment(row_key: &[u8]) -> Option<(PackId, u8)> {
    let (slot, pack) = fields(row_key, FRAGMENT)?.get(8..)?.split_last()?;
    Some((pack_id(pack)?, *slot))
}

pub fn appendable(vshard: VShard, pack: PackId) -> Bytes {
    Key::of(vshard, APPENDABLE, 14).stage(pack.0).done()
}

pub(crate) fn appendables(vshard: VShard) -> KeyRange {
    Key::of(vshard, APPENDABLE, 0).range()
}

/// The pack of an `appendable` row.
pub(crate) fn parse_appendable(row_key: &[u8]) -> Option<PackId> {
    pack_id(fields(row_key, APPENDABLE)?)
}

pub fn lease(vshard: VShard, stage: StageId) -> Bytes {
    Key::of(vshard, LEASE, 14).stage(stage).done()
}

/// The n-th location that the entry at `index` superseded.
pub fn superseded(index: u64, ordinal: u32) -> Bytes {
    Key::new(GROUP_SPACE, SUPERSEDED, 12)
        .u64(index)
        .u32(ordinal)
        .done()
}

/// The superseded locations, from the entry at `index` on.
pub(crate) fn superseded_from(index: u64) -> KeyRange {
    KeyRange {
        from: superseded(index, 0),
        to: Key::new(GROUP_SPACE, SUPERSEDED, 0).range().to,
    }
}

/// Index and ordinal of a `superseded` row.
pub(crate) fn parse_superseded(row_key: &[u8]) -> Option<(u64, u32)> {
    parse_item(group_fields(row_key, SUPERSEDED)?)
}

/// The entry from which the `placer` rows are complete.
pub(crate) fn placers_since() -> Bytes {
    Key::new(GROUP_SPACE, PLACER, 0).done()
}

/// The process that chose this nonce of a placement. Its tag is the upper half.
pub(crate) fn placer(nonce: u64) -> Bytes {
    let tag = (nonce >> 32) as u32;
    Key::new(GROUP_SPACE, PLACER, 4).u32(tag).done()
}

pub fn drive_settings() -> Bytes {
    Key::new(DIRECTORY_SPACE, DRIVE_SETTINGS, 0).done()
}

pub fn drive(drive: DriveId) -> Bytes {
    Key::new(DIRECTORY_SPACE, DRIVE, 8).u64(drive.0).done()
}

pub fn drives() -> KeyRange {
    Key::new(DIRECTORY_SPACE, DRIVE, 0).range()
}

fn pack_id(bytes: &[u8]) -> Option<PackId> {
    let (group, rest) = bytes.split_first_chunk()?;
    let (incarnation, index) = rest.split_first_chunk()?;
    Some(PackId(StageId {
        group: GroupId(u16::from_be_bytes(*group)),
        incarnation: u32::from_be_bytes(*incarnation),
        index: u64::from_be_bytes(index.try_into().ok()?),
    }))
}
