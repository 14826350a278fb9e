//! The formats are final: every later version must read these files. They were computed from
//! docs/internals/formats/drive.md by a separate implementation, and are never regenerated.

use super::*;
use crate::drive::{DriveContents, SlotBlocks};

pub(super) const PAGE: &str = include_str!("../../../../../docs/internals/formats/drive.md");
const LABEL: &str = include_str!("../golden/label.hex");
const BLOCKS: &str = include_str!("../golden/blocks.hex");
const TRAILER: &str = include_str!("../golden/trailer.hex");
const RUNS: [&str; 2] = [
    "Drives hold packs, and ",
    "packs hold runs of chunks.\n\n\n\n",
];

pub(super) fn bytes_of(hex: &str) -> Vec<u8> {
    let digits: String = hex.split_whitespace().collect();
    let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
    (0..digits.len()).step_by(2).map(byte).collect()
}

/// `blocks.hex` has one paragraph for each slot.
fn golden_files() -> Vec<Bytes> {
    let file = |blocks| [bytes_of(blocks), bytes_of(TRAILER)].concat().into();
    BLOCKS.split("\n\n").map(file).collect()
}

#[test]
fn documentation_shows_the_golden_files() {
    for golden in [LABEL, BLOCKS, TRAILER, &name(4).to_string()] {
        assert!(PAGE.contains(golden), "{golden}");
    }
}

#[test]
fn label_and_fragments_are_written_like_the_golden_files() {
    let sources = RUNS.map(|run| Bytes::from_static(run.as_bytes()));
    assert_eq!(encode(layout("2+2", 53, 16, 2), &sources).1, golden_files());
    minikv_sim::run(1, async {
        let (_, disk, drive) = new_drive().await;
        store(&drive, name(0), &golden_files()[0]).await.unwrap();
        assert_eq!(disk.contents("/label").unwrap(), bytes_of(LABEL));
        assert_eq!(disk.contents("/label.twin").unwrap(), bytes_of(LABEL));
        let mut paths: Vec<PathBuf> = disk.files().into_iter().map(|(path, _)| path).collect();
        paths.retain(|path| path != Path::new("/lock"));
        paths.sort();
        let fragment = "/fragments/2a/g3.1.5021-00-1.6377-9f3c2b7a11d04e58";
        assert_eq!(paths, [fragment, "/label", "/label.twin"].map(Path::new));
    });
}

#[test]
fn golden_drive_is_read() {
    minikv_sim::run(1, async {
        let disk = SimDisk::new(1);
        disk.plant("/label", &bytes_of(LABEL)).unwrap();
        for (slot, file) in golden_files().iter().enumerate() {
            let path = format!("/fragments/2a/g3.1.5021-0{slot}-1.6377-9f3c2b7a11d04e58");
            disk.plant(path, file).unwrap();
        }
        let drive = attached(&machine_with(disk)).await;
        assert_eq!(drive.inspect().await, Ok(DriveContents::Labeled(label())));
        let listed = drive.list(SHARD).await.unwrap();
        assert_eq!(listed.len(), 4);
        for (name, len) in listed {
            assert_eq!(drive.verify(name).await, Ok(len));
        }
        let trailer = PackTrailer::decode(&drive.read_trailer(name(3)).await.unwrap()).unwrap();
        let (layout, mut texts) = (trailer.layout, Vec::new());
        for (run, offset) in trailer.offsets() {
            let mut text = Vec::new();
            for part in layout.locate(offset..offset + run.len) {
                let (slot, range) = (part.slot as u8, layout.file_range(&part.blocks));
                let mut read = drive.read_blocks(name(slot), 16, range).await.unwrap();
                let blocks = SlotBlocks {
                    pack: PACK,
                    slot,
                    block_bytes: 16,
                };
                let read = blocks.strip(&mut read);
                text.extend_from_slice(&read[part.wanted]);
            }
            texts.push(String::from_utf8(text).unwrap());
        }
        assert_eq!(texts, RUNS);
    });
}
