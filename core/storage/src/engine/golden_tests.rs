//! Tests against the files in `golden/`, which were written by the first version and never change.
//!
//! The current writer must produce the same bytes (or raise the format version), and the current
//! reader must read them. After a format change, add a new set under a new name. With
//! `MINIKV_WRITE_GOLDEN=1`, the tests write the files that are missing.

#![allow(clippy::unwrap_used)]

use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::disk::Open;
use minikv_base::ids::{ChunkId, GroupId, PayloadId, StageId, VShard};
use minikv_sim::{self as sim, SimDisk};

use super::block::SstableId;
use super::block_cache::BlockCache;
use super::budget::OverlayBudget;
use super::location_index::LocationIndex;
use super::location_key::LocationKey;
use super::location_ledger::LocationLedger;
use super::manifest::{CurrentFile, EngineManifest, StoreKind};
use super::merge::Merger;
use super::native::Native;
use super::sstable_store::{IfMissing, StoreOptions};
use super::sstable_writer::SstableWriter;
use super::{Engine, View, digest};
use crate::log::{CompleteUpTo, LogItem, LogLocation, Position, Stream};

type Rows = Vec<(Vec<u8>, Option<Vec<u8>>)>;

/// Name of a file and its bytes.
type Files = Vec<(String, Vec<u8>)>;

const GOLDEN: [(&str, &[u8]); 6] = [
    (
        "0000000000000001-00000000c0ffee01.run",
        include_bytes!("golden/0000000000000001-00000000c0ffee01.run"),
    ),
    (
        "manifest-0000000000000003",
        include_bytes!("golden/manifest-0000000000000003"),
    ),
    ("CURRENT", include_bytes!("golden/CURRENT")),
    (
        "0000000000000002-00000000c0ffee02.run",
        include_bytes!("golden/0000000000000002-00000000c0ffee02.run"),
    ),
    (
        "manifest-0000000000000004",
        include_bytes!("golden/manifest-0000000000000004"),
    ),
    (
        "CURRENT-of-places",
        include_bytes!("golden/CURRENT-of-places"),
    ),
];

/// Several data blocks: shared prefixes, keys that are prefixes of others, an empty row, a long one, tombstones.
fn rows() -> Rows {
    let mut rows: Rows = vec![
        (b"".to_vec(), Some(b"row of the empty key".to_vec())),
        (b"a".to_vec(), Some(Vec::new())),
        (b"a\0".to_vec(), None),
    ];
    for n in 0..120u8 {
        let row = if n % 10 == 9 {
            None
        } else {
            Some(vec![n; if n == 50 { 9000 } else { n as usize }])
        };
        rows.push((format!("bucket/photo-{n:03}").into_bytes(), row));
    }
    rows.push((vec![0xff; 300], Some(b"last".to_vec())));
    rows
}

fn locations() -> Vec<(LogItem, LogLocation)> {
    let payload = |index| {
        LogItem::Payload(PayloadId {
            group: GroupId(2),
            index,
            term: 7,
        })
    };
    let stage = StageId {
        group: GroupId(2),
        incarnation: 1,
        index: 99,
    };
    let frame = |ordinal, frame| LogItem::Frame {
        chunk: ChunkId {
            vshard: VShard(31),
            stage,
            ordinal,
        },
        frame,
    };
    let location = |stream, segment, offset, len| LogLocation {
        stream,
        position: Position::new(segment, offset),
        len,
    };
    vec![
        (payload(41), location(Stream::Meta, 1, 4096, 100)),
        (payload(42), location(Stream::Blob, 2, 8192, 65_536)),
        (frame(0, 0), location(Stream::Blob, 2, 65_536, 1 << 20)),
        (frame(1, 3), location(Stream::Blob, 3, 4096, 12)),
    ]
}

fn sstable(id: SstableId, rows: &Rows) -> (super::sstable::SstableMeta, Vec<u8>) {
    let disk = SimDisk::new(1);
    disk.plant_dir("/d").unwrap();
    let file = disk
        .env()
        .disk
        .open("/d/run".as_ref(), Open::CreateNew)
        .unwrap();
    // The format does not fix the block size. These files use 8 KiB.
    let mut writer = SstableWriter::new(id, vec![file]).with_blocks_of(8 << 10);
    rows.iter()
        .for_each(|(key, row)| writer.add(key, row.as_deref()));
    let meta = futures::executor::block_on(writer.finish()).unwrap();
    (meta, disk.contents("/d/run").unwrap())
}

fn written() -> Files {
    let rows = rows();
    let (meta, bytes) = sstable(
        SstableId {
            number: 1,
            nonce: 0xc0ffee01,
        },
        &rows,
    );
    let hash = |sum: u128, (key, row): &(Vec<u8>, Option<Vec<u8>>)| {
        sum.wrapping_add(digest::delta(key, None, row.as_deref()))
    };
    let manifest = EngineManifest {
        generation: 3,
        next_sstable: 2,
        applied: Some(Bytes::from_static(b"applied mark")),
        digest: rows.iter().fold(0, hash),
        sstables: vec![meta.clone()],
        ..EngineManifest::empty(StoreKind::Rows)
    };
    let mut files = vec![(meta.file_name(false), bytes)];
    files.extend(manifest_files(&manifest, ""));

    let mut ledger = LocationLedger::default();
    locations()
        .iter()
        .for_each(|(_, location)| ledger.add(*location));
    ledger.advance(CompleteUpTo {
        meta: Position::new(1, 8192),
        blob: Position::new(3, 8192),
    });
    let rows = locations()
        .iter()
        .map(|(item, location)| {
            (
                LocationKey::of(item).bytes().to_vec(),
                Some(location.encode().to_vec()),
            )
        })
        .collect();
    let (meta, bytes) = sstable(
        SstableId {
            number: 2,
            nonce: 0xc0ffee02,
        },
        &rows,
    );
    let manifest = EngineManifest {
        generation: 4,
        next_sstable: 3,
        extra: ledger.encode(),
        sstables: vec![meta.clone()],
        ..EngineManifest::empty(StoreKind::Places)
    };
    files.push((meta.file_name(false), bytes));
    files.extend(manifest_files(&manifest, "-of-places"));
    files
}

fn manifest_files(manifest: &EngineManifest, suffix: &str) -> Files {
    let bytes = manifest.encode();
    let current = CurrentFile::of(manifest.generation, &bytes).encode();
    vec![
        (
            EngineManifest::file_name(manifest.generation, false),
            bytes.to_vec(),
        ),
        (format!("CURRENT{suffix}"), current.to_vec()),
    ]
}

/// Every later version must read existing stores, so no byte may change unnoticed.
#[test]
#[allow(clippy::disallowed_methods, reason = "writes to the source tree")]
fn writer_produces_the_golden_bytes() {
    if std::env::var_os("MINIKV_WRITE_GOLDEN").is_some() {
        let dir = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/engine/golden");
        for (name, bytes) in written() {
            let path = dir.join(name);
            if !path.exists() {
                std::fs::write(path, bytes).unwrap();
            }
        }
    }
    for ((name, bytes), (golden_name, golden)) in written().iter().zip(GOLDEN) {
        assert_eq!(name, golden_name);
        assert!(
            bytes == golden,
            "{name} differs: raise the format, keep the old reader, add a new golden set"
        );
    }
}

fn options(files: &[(&str, &[u8])]) -> StoreOptions {
    let disk = SimDisk::new(1);
    for (name, bytes) in files {
        disk.plant(format!("/d/{}", name.trim_end_matches("-of-places")), bytes)
            .unwrap();
    }
    let (dir, cache) = (PathBuf::from("/d"), Arc::new(BlockCache::new(1 << 20)));
    StoreOptions {
        disk: disk.env().disk,
        dir,
        twins: false,
        if_missing: IfMissing::Fail,
        cache,
    }
}

#[test]
fn reader_reads_the_golden_bytes() {
    sim::run(1, async {
        let (budget, merger) = (OverlayBudget::new(1 << 20), Merger::new(0));
        let engine = Native::open(options(&GOLDEN[..3]), budget.clone(), merger.clone())
            .await
            .unwrap();
        assert_eq!(engine.applied().unwrap(), "applied mark");
        let live: Vec<_> = rows()
            .into_iter()
            .filter_map(|(key, row)| Some((key, row?)))
            .collect();
        let found: Vec<_> = engine
            .scan(b"", b"")
            .map(|row| row.map(|(key, row)| (key.to_vec(), row.to_vec())).unwrap())
            .collect();
        assert_eq!(found, live);
        for (key, row) in rows() {
            assert_eq!(engine.get(&key).unwrap().as_deref(), row.as_deref());
        }
        assert_eq!(digest::recompute(&engine).unwrap(), engine.digest());

        let table = LocationIndex::open(options(&GOLDEN[3..]), budget, merger)
            .await
            .unwrap();
        for (item, location) in locations() {
            assert_eq!(table.get(&item).unwrap(), Some(location));
        }
        assert_eq!(
            table.complete(),
            CompleteUpTo {
                meta: Position::new(1, 8192),
                blob: Position::new(3, 8192)
            }
        );
        assert_eq!(table.live(Stream::Blob, 2).bytes, 65_536 + (1 << 20));
    });
}
