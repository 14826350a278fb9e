//! The permanent format of TTL rows and entries (see `golden`).

use bytes::Bytes;
use minikv_proto::{entry as wire, row};

use super::golden::{B, KEY, V, check, check_row, described, target, timer_name, txn, version};
use crate::entry::{self, Body, Entry};
use crate::keys;

const TTL_MS: u64 = 30_000;

#[test]
fn golden_rows_of_timers() {
    let name = timer_name();
    check_row(
        "timer",
        keys::timer(name.index, name.ordinal),
        &row::Timer {
            bucket: B.0,
            key: Bytes::from_static(KEY),
            ttl_ms: TTL_MS,
            set_ms: 1_700_000_000_123,
        },
    );
    let timer = row::TimerRef {
        name: Some(name),
        ttl_ms: TTL_MS,
    };
    let intent = row::Intent {
        txn: Some(txn().to_row()),
        write: Some(row::intent::Write::Put(version(None))),
        ttl_ms: TTL_MS,
        ..row::Intent::default()
    };
    check_row(
        "current_timer",
        keys::current(V, B, KEY),
        &row::Current {
            version: Some(version(None)),
            null_seq: 0,
            intent: Some(intent),
            timer: Some(timer),
        },
    );
}

#[test]
fn golden_entry_of_a_version_with_a_time_to_live() {
    let version = wire::NewVersion {
        ttl_ms: TTL_MS,
        ..described().unwrap()
    };
    let entry = Entry {
        now_ms: 1_700_000_000_123,
        command: None,
        payload_len: 0,
        body: Some(Body::Put(wire::Put {
            target: target(),
            conditions: None,
            version: Some(version),
            content: None,
        })),
    };
    let bytes = entry::encode(entry.clone(), b"");
    assert_eq!(entry::decode(&bytes).unwrap().entry, entry);
    check("entries", "put_ttl", &[("entry", &bytes)]);
}
