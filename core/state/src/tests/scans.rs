//! Scans that must not read more as a store grows.

use std::sync::Mutex;

use bytes::Bytes;
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::Versioning;
use minikv_proto::entry as wire;
use minikv_storage::engine::{EngineError, RowIter, View};

use super::world::{Dice, GROUP, Rows, World};
use crate::apply::{GroupContext, apply};
use crate::entry::Body;
use crate::write_set::WriteSet;
use crate::{keys, read};

/// Rows, and the ranges that were scanned.
struct Recorded<'a>(&'a Rows, Mutex<Vec<std::ops::Range<Vec<u8>>>>);

impl View for Recorded<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.0.get(key)
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        self.1.lock().unwrap().push(from.to_vec()..to.to_vec());
        self.0.scan(from, to)
    }
}

#[test]
fn deleting_the_newest_version_does_not_scan_deleted_ones() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    let vshard = VShard::of(b, b"k");
    let ids: Vec<_> = (0..5).map(|_| w.put(b, "k", "x").id).collect();
    let mut deleted = Vec::new();
    for id in ids.into_iter().rev() {
        assert_eq!(w.get(b, "k").unwrap().id, id);
        let seq = id.open(vshard).unwrap();
        let body = Body::DeleteVersion(wire::DeleteVersion {
            target: w.target(b, "k"),
            version: Some(wire::delete_version::Version::Seq(seq)),
            ..wire::DeleteVersion::default()
        });
        let entry = w.entry(body, b"");
        let view = Recorded(&w.rows, Mutex::default());
        let group = GroupContext {
            id: GROUP,
            index: w.index + 1,
            term: 1,
        };
        apply(&view, &group, &entry).unwrap();
        for scan in view.1.into_inner().unwrap() {
            assert!(!deleted.iter().any(|key| scan.contains(key)));
        }
        w.apply(&entry);
        deleted.push(keys::older(vshard, b, b"k", seq).to_vec());
    }
    w.check();
}

/// Replicas of an earlier release scan the whole range, and must reach the same count.
#[test]
fn scan_that_starts_later_counts_the_same_operations() {
    let key = |seq| keys::older(VShard(1), BucketId(1), b"k", seq);
    let range = keys::olders_of_key(VShard(1), BucketId(1), b"k");
    let rows = Rows((1..6).map(|seq| (key(seq), Bytes::new())).collect());
    let scan_from = |first: &[u8]| {
        let mut set = WriteSet::new(&rows);
        (3..8).for_each(|seq| set.delete(key(seq)).unwrap());
        (set.scan_from(&range, first, 1).unwrap(), set.operations())
    };
    assert_eq!(scan_from(&key(3)), scan_from(&range.from));
}

#[test]
fn occupied_prefixes_are_found_without_a_seek_for_each_empty_one() {
    let (vshard, bucket) = (VShard(1), BucketId(1));
    let prefixes: Vec<Bytes> = (1..100)
        .step_by(2)
        .map(|n| format!("{n:03}").into())
        .collect();
    for seed in 0..100 {
        let mut dice = Dice::new(seed);
        let names: Vec<_> = (0..seed)
            .map(|_| format!("{:03}{}", dice.below(103), dice.pick(&["", "/a"])))
            .collect();
        let row = |name: &String| (keys::current(vshard, bucket, name.as_bytes()), Bytes::new());
        let rows = Rows(names.iter().map(row).collect());
        let view = Recorded(&rows, Mutex::default());
        let found = read::occupied_prefixes(&view, &prefixes, &|prefix| {
            keys::currents(vshard, bucket, prefix)
        });
        let expected = prefixes
            .iter()
            .filter(|prefix| names.iter().any(|name| name.as_bytes().starts_with(prefix)));
        assert_eq!(found.unwrap(), expected.collect::<Vec<_>>());
        assert!(view.1.into_inner().unwrap().len() <= names.len() + 1);
    }
}
