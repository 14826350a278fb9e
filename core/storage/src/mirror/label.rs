//! The mirror label and its encoding ([mirror.md](../../../../docs/internals/formats/mirror.md)).

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use bytes::{Buf, BufMut};
use minikv_base::env::random;

const MAGIC: &[u8; 8] = b"minikvMR";
const FORMAT: u32 = 1;
const HEADER: usize = 16;
/// The length of a label file. It is allocated once, so that a full drive can still be written to.
pub(super) const FILE_BYTES: usize = 64 << 10;

pub(super) type MirrorDriveId = u64;

/// Orders the layouts of one store. No two different layouts have the same epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(super) struct Epoch {
    /// Rises when the operator accepts a loss.
    pub incarnation: u64,
    /// The number of the start that wrote the layout.
    pub start: u64,
    /// Counts the label writes of that start.
    pub change: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Phase {
    /// The mirror has never held data.
    Creating = 0,
    /// The legs may differ in changes that were not fsynced.
    Open = 1,
    /// The other legs are being overwritten with the first. Only earlier versions write this.
    Recovering = 2,
    /// The legs are equal.
    Closed = 3,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Member {
    pub id: MirrorDriveId,
    /// Where the drive was last seen.
    pub path: PathBuf,
}

/// The part of the label that is the same on all drives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Layout {
    pub store: u128,
    pub epoch: Epoch,
    pub phase: Phase,
    pub members: Vec<Member>,
    /// The drives whose legs are in sync.
    pub legs: Vec<MirrorDriveId>,
    /// The drives whose legs were complete when they were struck out, most recent first.
    pub outdated: Vec<MirrorDriveId>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Label {
    pub drive: MirrorDriveId,
    /// The highest start number that has been reserved.
    pub reserved: u64,
    pub layout: Layout,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum BadLabel {
    Damaged,
    Newer(u32),
}

impl Layout {
    /// The first layout of a new mirror.
    pub(super) fn new(members: Vec<Member>) -> Layout {
        Layout {
            store: u128::from(random::u64()) << 64 | u128::from(random::u64()),
            epoch: Epoch {
                start: 1,
                ..Epoch::default()
            },
            phase: Phase::Creating,
            members,
            legs: Vec::new(),
            outdated: Vec::new(),
        }
    }

    pub(super) fn member(&self, id: MirrorDriveId) -> Option<&Member> {
        self.members.iter().find(|member| member.id == id)
    }

    pub(super) fn ids(&self) -> Vec<MirrorDriveId> {
        self.members.iter().map(|member| member.id).collect()
    }
}

impl Label {
    /// `None` if the label does not fit into its file.
    pub(super) fn encode(&self) -> Option<Vec<u8>> {
        let Layout {
            store,
            epoch,
            phase,
            members,
            legs,
            outdated,
        } = &self.layout;
        let mut body = Vec::new();
        body.put_u128(*store);
        for number in [
            self.drive,
            self.reserved,
            epoch.incarnation,
            epoch.start,
            epoch.change,
        ] {
            body.put_u64(number);
        }
        body.put_u8(*phase as u8);
        body.put_u16(members.len().try_into().ok()?);
        for member in members {
            let path = member.path.as_os_str().as_bytes();
            body.put_u64(member.id);
            body.put_u16(path.len().try_into().ok()?);
            body.put_slice(path);
        }
        for ids in [legs, outdated] {
            body.put_u16(ids.len().try_into().ok()?);
            ids.iter().for_each(|id| body.put_u64(*id));
        }
        let mut bytes = MAGIC.to_vec();
        bytes.put_u32(FORMAT);
        bytes.put_u32(body.len().try_into().ok()?);
        bytes.put_slice(&body);
        bytes.put_u32(crc32c(&bytes));
        (bytes.len() <= FILE_BYTES).then_some(bytes)
    }

    /// Ignores the bytes after the checksum.
    pub(super) fn decode(bytes: &[u8]) -> Result<Label, BadLabel> {
        match unwrap_frame(bytes).ok_or(BadLabel::Damaged)? {
            (FORMAT, body) => decode_body(body).ok_or(BadLabel::Damaged),
            (format, _) => Err(BadLabel::Newer(format)),
        }
    }
}

/// Parses a label and encodes it again, for the fuzzer. `None` if it is not valid.
pub fn reencode_label(bytes: &[u8]) -> Option<Vec<u8>> {
    Label::decode(bytes).ok()?.encode()
}

/// The format and the body, if the checksum matches.
fn unwrap_frame(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let mut header = bytes.strip_prefix(MAGIC)?;
    let (format, len) = (header.try_get_u32().ok()?, header.try_get_u32().ok()?);
    let (checked, mut rest) = bytes.split_at_checked(HEADER + len as usize)?;
    (rest.try_get_u32().ok()? == crc32c(checked)).then_some((format, &checked[HEADER..]))
}

fn decode_body(mut body: &[u8]) -> Option<Label> {
    let store = body.try_get_u128().ok()?;
    let mut number = || body.try_get_u64().ok();
    let (drive, reserved) = (number()?, number()?);
    let epoch = Epoch {
        incarnation: number()?,
        start: number()?,
        change: number()?,
    };
    let phases = [
        Phase::Creating,
        Phase::Open,
        Phase::Recovering,
        Phase::Closed,
    ];
    let phase = *phases.get(usize::from(body.try_get_u8().ok()?))?;
    let mut members = Vec::new();
    for _ in 0..body.try_get_u16().ok()? {
        let (id, len) = (body.try_get_u64().ok()?, body.try_get_u16().ok()?);
        let (path, rest) = body.split_at_checked(usize::from(len))?;
        members.push(Member {
            id,
            path: OsStr::from_bytes(path).into(),
        });
        body = rest;
    }
    let mut ids = || -> Option<Vec<MirrorDriveId>> {
        let count = body.try_get_u16().ok()?;
        (0..count).map(|_| body.try_get_u64().ok()).collect()
    };
    let (legs, outdated) = (ids()?, ids()?);
    let layout = Layout {
        store,
        epoch,
        phase,
        members,
        legs,
        outdated,
    };
    Some(Label {
        drive,
        reserved,
        layout,
    })
}

fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    fn golden() -> Vec<u8> {
        let digits: String = include_str!("golden/label.hex")
            .split_whitespace()
            .collect();
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        (0..digits.len()).step_by(2).map(byte).collect()
    }

    #[test]
    fn label_matches_the_golden_file_and_the_documentation() {
        let member = |id| Member {
            id,
            path: format!("/mnt/d{id}").into(),
        };
        let label = Label {
            drive: 2,
            reserved: 7,
            layout: Layout {
                store: 0x1011_1213_1415_1617_1819_1a1b_1c1d_1e1f,
                epoch: Epoch {
                    incarnation: 0,
                    start: 7,
                    change: 4,
                },
                phase: Phase::Open,
                members: vec![member(1), member(2), member(3)],
                legs: vec![1, 3],
                outdated: vec![2],
            },
        };
        assert_eq!(label.encode().unwrap(), golden());
        assert_eq!(Label::decode(&[golden(), vec![9; 50]].concat()), Ok(label));
        let page = include_str!("../../../../docs/internals/formats/mirror.md");
        assert!(page.contains(include_str!("golden/label.hex")));
    }

    #[test]
    fn damage_is_detected_and_not_mistaken_for_a_newer_format() {
        let mut bytes = golden();
        for at in 0..bytes.len() {
            bytes[at] ^= 4;
            assert_eq!(Label::decode(&bytes), Err(BadLabel::Damaged));
            bytes[at] ^= 4;
            assert_eq!(Label::decode(&bytes[..at]), Err(BadLabel::Damaged));
        }
        bytes[11] = 2;
        bytes.truncate(bytes.len() - 4);
        bytes.put_u32(crc32c(&bytes));
        assert_eq!(Label::decode(&bytes), Err(BadLabel::Newer(2)));
    }
}
