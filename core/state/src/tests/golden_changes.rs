//! The permanent format of change feed rows (see `golden`).

use bytes::Bytes;
use minikv_proto::{entry as wire, row};

use super::golden::{B, KEY, V, check, check_row, target};
use crate::entry::{self, Body, Entry};
use crate::keys;

#[test]
fn golden_rows_of_the_feed() {
    let vshard = row::Vshard {
        packing: false,
        epoch: 1,
        seq_base: 3,
        since_index: 4,
        changes: true,
        ..row::Vshard::default()
    };
    check_row("vshard_changes", keys::vshard(V), &vshard);
    let feed = row::Feed {
        whole_from: 0x1234,
        newest: 0x5678,
        rows: 99,
        limit: 100_000,
        records_uncovered: false,
        records_contents: false,
    };
    check_row("feed", keys::feed(), &feed);
    let feed = row::Feed {
        records_uncovered: true,
        ..feed
    };
    check_row("feed_records_uncovered", keys::feed(), &feed);
    let written = row::Change {
        bucket: B.0,
        key: Bytes::from_static(KEY),
        kind: row::ChangeKind::Put as i32,
        cause: row::ChangeCause::Upload as i32,
        revision: 0x7001,
        before: 0x6001,
        null: true,
        size: 12,
        etag: "etag-1".into(),
        time_ms: 1_700_000_000_123,
        ..row::Change::default()
    };
    check_row("change_put", keys::change(0x99, 3), &written);
    let removed = row::Change {
        kind: row::ChangeKind::Remove as i32,
        cause: row::ChangeCause::Expiry as i32,
        after: 0x5001,
        gone: 0x6001,
        size: 0,
        etag: String::new(),
        ..written
    };
    check_row("change_remove", keys::change(0x9A, 0), &removed);
    for (name, uncovered) in [
        ("change_uncovers_object", row::Uncovered::Object),
        ("change_uncovers_marker", row::Uncovered::Marker),
    ] {
        let change = row::Change {
            uncovered: uncovered as i32,
            ..removed.clone()
        };
        check_row(name, keys::change(0x9A, 0), &change);
    }
}

#[test]
fn golden_entry_that_records_uncovered_versions() {
    let body = Body::KeepChanges(wire::KeepChanges {
        limit: 100_000,
        record_uncovered: true,
        record_contents: false,
    });
    let entry = Entry {
        now_ms: 1_700_000_000_123,
        command: None,
        payload_len: 0,
        body: Some(body),
    };
    let bytes = entry::encode(entry.clone(), b"");
    assert_eq!(entry::decode(&bytes).unwrap().entry, entry);
    check("entries", "keep_changes_uncovered", &[("entry", &bytes)]);
}

#[test]
fn golden_rows_and_entry_with_an_origin() {
    let origin = Bytes::from_static(b"origin");
    let change = row::Change {
        bucket: B.0,
        key: Bytes::from_static(KEY),
        revision: 0x7001,
        origin: origin.clone(),
        meta: Bytes::from_static(b"meta"),
        ..row::Change::default()
    };
    check_row("change_with_origin", keys::change(0x99, 3), &change);
    let current = row::Current {
        intent: Some(row::Intent {
            write: Some(row::intent::Write::Remove(true)),
            origin: origin.clone(),
            ..row::Intent::default()
        }),
        ..row::Current::default()
    };
    check_row("current_intent_origin", keys::current(V, B, KEY), &current);

    let body = Body::Delete(wire::Delete {
        target: target().map(|target| wire::Target { origin, ..target }),
        conditions: None,
    });
    let entry = Entry {
        now_ms: 1_700_000_000_123,
        command: None,
        payload_len: 0,
        body: Some(body),
    };
    let bytes = entry::encode(entry.clone(), b"");
    assert_eq!(entry::decode(&bytes).unwrap().entry, entry);
    check("entries", "delete_with_origin", &[("entry", &bytes)]);
}

#[test]
fn golden_entry_that_ends_a_history() {
    use wire::expire::What;
    let item = |what, ends_history, under_marker| wire::Expire {
        target: target(),
        what: Some(what),
        ends_history,
        under_marker,
        ..wire::Expire::default()
    };
    let items = vec![
        item(What::Newest(4), true, 0),
        item(What::Noncurrent(4), false, 9),
    ];
    let entry = Entry {
        now_ms: 1_700_000_000_123,
        command: None,
        payload_len: 0,
        body: Some(Body::ExpireBatch(wire::ExpireBatch { items })),
    };
    let bytes = entry::encode(entry.clone(), b"");
    assert_eq!(entry::decode(&bytes).unwrap().entry, entry);
    let marker = minikv_base::types::lifecycle::ENDS_HISTORY;
    check("entries", "expire_history", &[("entry", &bytes)]);
    assert_eq!(marker, b"\xf0\xff\xff\xff\x0f\x01");
}
