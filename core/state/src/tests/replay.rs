//! Replay: this build reaches the same state as the build that wrote a log, entry by entry.
//!
//! A file in `golden/logs` records what one group applied: index, resulting state digest, and
//! entry. A change to apply's behavior must add a new field to the entries, and apply those without
//! it as before. A new file is written like the other golden files, and an existing one is never
//! rewritten.
#![allow(
    clippy::disallowed_methods,
    reason = "golden files are in the source tree"
)]

use std::fmt::Write as _;
use std::path::Path;

use minikv_base::ids::GroupId;
use minikv_base::types::{Conditions, Versioning};
use minikv_proto::{entry as wire, row};
use prost::Message;

use super::delete_bucket::BucketFixture;
use super::model::any_history;
use super::transactions::{absent, erase, finish, prepare, txn, write};
use super::world::*;
use crate::apply_result::{ApplyResult, Done};
use crate::cluster_version::VersionRow;
use crate::entry::{Body, Entry};

/// A group that keeps its log.
fn group(id: GroupId) -> World {
    let vshards = match id {
        GroupId::DIRECTORY => Vec::new(),
        _ => (0..=255).collect(),
    };
    let mut world = World::of(id, vshards);
    world.log = Some(Vec::new());
    world
}

/// Replays the file. If it is missing, `write` generates its content.
fn check(name: &str, id: GroupId, write: impl FnOnce() -> World) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/golden/logs");
    let path = folder.join(format!("{name}.hex"));
    let Ok(kept) = std::fs::read_to_string(&path) else {
        assert!(
            std::env::var_os("MINIKV_WRITE_GOLDEN").is_some(),
            "logs/{name}.hex is missing: MINIKV_WRITE_GOLDEN=1 writes it"
        );
        let mut text = String::new();
        for (index, entry, digest) in write().log.unwrap() {
            let hex = entry
                .encode_to_vec()
                .iter()
                .fold(String::new(), |hex, b| format!("{hex}{b:02x}"));
            writeln!(text, "{index} {digest:032x} {hex}").unwrap();
        }
        std::fs::create_dir_all(folder).unwrap();
        return std::fs::write(path, text).unwrap();
    };
    let mut world = group(id);
    for line in kept.lines() {
        let [index, digest, entry] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let bytes = (0..entry.len()).step_by(2);
        let bytes: Vec<u8> = bytes
            .map(|at| u8::from_str_radix(&entry[at..at + 2], 16).unwrap())
            .collect();
        let entry = Entry::decode(bytes.as_slice()).unwrap();
        world.apply_at(index.parse().unwrap(), &entry);
        assert_eq!(
            format!("{:032x}", world.digest),
            digest,
            "{name}: entry {index} applies differently than when it was written: {entry:?}"
        );
    }
    assert!(world.log.is_some_and(|log| log.len() > 5));
    assert!(!world.rows.0.is_empty());
}

#[test]
fn objects_and_uploads_of_version_0_1_replay_identically() {
    check("0.1_objects", GROUP, || {
        let mut w = group(GROUP);
        any_history(&mut w, 1, 300);
        w
    });
}

#[test]
fn transactions_of_version_0_1_replay_identically() {
    check("0.1_transactions", GROUP, || {
        let mut w = group(GROUP);
        let b = w.bucket(1, Versioning::Off);
        let session = w.open_session();
        for (sequence, committed) in [(1, true), (2, false)] {
            let t = txn(sequence);
            let writes = vec![write(&w, b, "a", "new", 0), erase(&w, b, "b")];
            let body = prepare(&t, vec![absent(&w, b, "c")], writes);
            let prepared = w.command(session, sequence, 1, body, b"new");
            assert!(matches!(prepared, ApplyResult::Done(_)), "{prepared:?}");
            let put = w.put_body(b, "a", "mine", &Conditions::default());
            assert!(matches!(w.propose(put, b"mine"), ApplyResult::TryAgain(_)));
            w.done(finish(&t, committed));
            w.put(b, "b", "between");
        }
        let part = wire::TxnPart {
            writes: vec![write(&w, b, "x", "one", 0), write(&w, b, "y", "two", 3)],
            ..Default::default()
        };
        let body = Body::Transact(wire::Transact { part: Some(part) });
        assert!(matches!(w.propose(body, b"onetwo"), ApplyResult::Done(_)));
        w
    });
}

/// A bucket with an open upload and an open stage is deleted, and its leader ends the upload.
#[test]
fn deletions_with_open_uploads_replay_identically() {
    check("deleted_bucket_with_uploads", GROUP, || {
        let mut s = BucketFixture::of(group(GroupId::DIRECTORY), group(GROUP));
        let upload = s.data.create_upload(s.bucket, "u");
        s.data.part(s.bucket, "u", upload, 1, "part");
        s.data.staged_part(s.bucket, "u", upload, 2, 2500);
        s.data.open_stage(s.bucket, "u", 700, Some(upload));
        assert!(matches!(s.begin(), ApplyResult::Done(_)));
        assert!(matches!(s.prepare(), ApplyResult::Done(_)));
        s.decide(true);
        s.sweep();
        s.data
    });
}

/// A bucket with an open upload is not deleted. Later, without the upload, it is deleted while a
/// stage is open.
fn deleted_bucket() -> BucketFixture {
    let mut s = BucketFixture::of(group(GroupId::DIRECTORY), group(GROUP));
    s.with_uploads = false;
    let upload = s.data.create_upload(s.bucket, "u");
    s.data.part(s.bucket, "u", upload, 1, "part");
    assert!(matches!(s.begin(), ApplyResult::Done(_)));
    assert!(matches!(s.prepare(), ApplyResult::Refused(_)));
    s.decide(false);
    s.data.part(s.bucket, "u", upload, 2, "another");
    let abort = s.data.abort_body(s.bucket, "u", upload);
    assert_eq!(s.data.done(abort), Done::Nothing);
    let stage = s.data.open_stage(s.bucket, "k", 10, None);
    assert!(matches!(s.begin(), ApplyResult::Done(_)));
    assert!(matches!(s.prepare(), ApplyResult::Done(_)));
    s.decide(true);
    let claim = s.data.claim_body(s.bucket, "k", stage, "e", 10);
    assert!(matches!(s.data.answer(claim), ApplyResult::Refused(_)));
    s.data.release_all();
    s
}

#[test]
fn bucket_deletions_of_version_0_1_replay_identically() {
    check("0.1_deleted_bucket", GROUP, || deleted_bucket().data);
    check("0.1_deleted_bucket_directory", GroupId::DIRECTORY, || {
        deleted_bucket().directory
    });
}

/// A group that keeps changes, and deletes old ones.
#[test]
fn changes_replay_identically() {
    check("changes", GROUP, || {
        let mut w = group(GROUP);
        w.done(Body::KeepChanges(wire::KeepChanges {
            limit: 40,
            record_uncovered: true,
            record_contents: false,
        }));
        any_history(&mut w, 2, 300);
        w
    });
}

/// The only entry whose effect includes a cluster version.
#[test]
fn recovery_of_a_cluster_without_a_version_row_replays_identically() {
    check("given_up_nodes", GroupId::DIRECTORY, || {
        let mut w = group(GroupId::DIRECTORY);
        let node = |id| row::Node {
            id,
            weight: 1,
            ..row::Node::default()
        };
        w.done(Body::FoundCluster(wire::FoundCluster {
            id: vec![7; 16].into(),
            data_groups: 2,
            root_access_key: "root".to_owned(),
            root: Some(row::Credential::default()),
            first_node: Some(node(1)),
            other_nodes: (2..=6).map(node).collect(),
            ..wire::FoundCluster::default()
        }));
        for last in (1..=5).rev() {
            w.done(Body::GiveUpNodes(wire::GiveUpNodes {
                members: (1..=last).collect(),
                nodes: (1..=last).collect(),
                ..wire::GiveUpNodes::default()
            }));
            assert_eq!(VersionRow::read(&w.rows).unwrap().row.version, 2);
        }
        w
    });
}
