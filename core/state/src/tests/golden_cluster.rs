//! The formats of rows and entries for clusters of several nodes.

use bytes::Bytes;
use minikv_proto::{entry as wire, row};

use super::golden::{V, check, check_row, described, stage_id, target};
use crate::entry::{self, Body, Entry};
use crate::keys;

#[test]
fn golden_entries_of_several_founders() {
    let node = |id| row::Node {
        id,
        weight: 1,
        incarnation: 1,
        joined_ms: 4,
        ..row::Node::default()
    };
    let entry = Entry {
        now_ms: 1_700_000_000_123,
        command: None,
        payload_len: 0,
        body: Some(Body::FoundCluster(wire::FoundCluster {
            id: Bytes::from_static(&[7; 16]),
            data_groups: 2,
            region: "us-east-1".into(),
            root_access_key: "AKIA".into(),
            root: Some(row::Credential::default()),
            first_node: Some(node(1)),
            other_nodes: vec![node(2), node(3)],
        })),
    };
    let bytes = entry::encode(entry.clone(), b"");
    assert_eq!(entry::decode(&bytes).unwrap().entry, entry);
    check("entries", "found_cluster_of_three", &[("entry", &bytes)]);
}

/// The list of missing copies includes the chunk run, so that a node that lacks the chunks can
/// request them.
#[test]
fn golden_short_list_with_its_run() {
    let short = row::Short {
        vshard: u32::from(V.0),
        count: 2,
        missing: vec![3],
        have: vec![1, 2],
        run: Some(row::ChunkRun {
            vshard: u32::from(V.0),
            stage: Some(stage_id().to_row()),
            count: 7,
            chunk_size: 4 << 20,
            len: (6 << 20) + (20 << 20),
        }),
    };
    check_row(
        "short_with_run",
        keys::missing_copies(stage_id(), 5),
        &short,
    );
}

#[test]
fn golden_missing_copy_count_of_a_node() {
    check_row(
        "short_of",
        keys::missing_count(300),
        &row::ShortOf { items: 77_000 },
    );
}

/// A node that joined, with all the fields that joining sets.
pub(super) fn joined() -> row::Node {
    row::Node {
        id: 4,
        address: "10.0.0.4:9002".into(),
        zone: "b".into(),
        weight: 2,
        incarnation: 1,
        joined_ms: 4,
        removed: false,
        state: row::NodeState::Draining as i32,
        join: Bytes::from_static(b"disk"),
        revision: 3,
        seat: 0,
    }
}

#[test]
fn golden_row_of_a_node_that_joined() {
    check_row("directory_node_joined", keys::node(4), &joined());
}

/// A leader's entries about a membership change carry its term. A copy that is no longer needed is
/// marked as gone.
#[test]
fn golden_entries_of_a_change_of_members() {
    let bodies = [
        (
            "retired_in_a_term",
            Body::Retired(wire::Retired { node: 1, term: 7 }),
        ),
        (
            "cancel_admit_in_a_term",
            Body::CancelAdmit(wire::CancelAdmit { node: 1, term: 7 }),
        ),
        (
            "short_done_of_a_node_that_is_gone",
            Body::ShortDone(wire::ShortDone {
                stage: Some(stage_id().to_row()),
                first: 1,
                node: 2,
                gone: true,
                since_index: 0,
            }),
        ),
        (
            "short_done_of_a_member",
            Body::ShortDone(wire::ShortDone {
                stage: Some(stage_id().to_row()),
                first: 1,
                node: 2,
                gone: false,
                since_index: 9,
            }),
        ),
        (
            "set_tags_replacing",
            Body::SetTags(wire::SetTags {
                target: target(),
                version: None,
                tags: Bytes::from_static(b"tags"),
                replaces: Some(Bytes::from_static(b"old")),
            }),
        ),
        (
            "put_of_copies_in_lives",
            Body::Put(wire::Put {
                target: target(),
                conditions: None,
                version: described(),
                content: Some(wire::NewContent {
                    kind: Some(wire::new_content::Kind::Staged(wire::Staged {
                        stage: Some(stage_id().to_row()),
                        count: 2,
                        chunk_size: 3,
                        len: 5,
                        copies: vec![wire::Copies {
                            first: 0,
                            count: 2,
                            nodes: vec![1, 300],
                            lives: vec![4, 500],
                        }],
                    })),
                }),
            }),
        ),
    ];
    check_bodies(bodies);
}

pub(super) fn check_bodies(bodies: impl IntoIterator<Item = (&'static str, Body)>) {
    for (name, body) in bodies {
        let entry = Entry {
            now_ms: 1_700_000_000_123,
            command: None,
            payload_len: 0,
            body: Some(body),
        };
        let bytes = entry::encode(entry.clone(), b"");
        assert_eq!(entry::decode(&bytes).unwrap().entry, entry);
        check("entries", name, &[("entry", &bytes)]);
    }
}

#[test]
fn golden_condition_on_a_revision() {
    let conditions = wire::Conditions {
        if_match_seq: Some(300),
        ..wire::Conditions::default()
    };
    let delete = Body::Delete(wire::Delete {
        target: target(),
        conditions: Some(conditions),
    });
    check_bodies([("delete_if_revision", delete)]);
}

/// Users, access keys and policies change only at the identity revision that was read.
#[test]
fn golden_identities() {
    check_row(
        "directory_identity",
        keys::identity(),
        &row::Identity { revision: 300 },
    );
    let bodies = [
        (
            "put_opaque_of_identity",
            Body::PutOpaque(wire::PutOpaque {
                table: 3,
                key: Bytes::from_static(b"key"),
                value: Some(Bytes::from_static(b"value")),
                revision: 300,
            }),
        ),
        (
            "put_credential_checked",
            Body::PutCredential(wire::PutCredential {
                access_key: "AKIA".into(),
                credential: None,
                identity: Some(300),
            }),
        ),
        (
            "put_tenant_deletes",
            Body::PutTenant(wire::PutTenant {
                tenant: Some(row::DirectoryTenant {
                    id: 5,
                    revision: 2,
                    ..row::DirectoryTenant::default()
                }),
                delete: Some(wire::DeleteTenant {
                    identity: 300,
                    next_bucket: 9,
                }),
            }),
        ),
    ];
    check_bodies(bodies);
}
