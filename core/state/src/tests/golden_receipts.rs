//! The permanent format of receipts, and of renewals and sequences in transactions (see `golden`).

use bytes::Bytes;
use minikv_base::types::Refusal;
use minikv_proto::{entry as wire, row};
use prost::Message;

use super::golden::{B, KEY, check, check_row, target, txn};
use crate::apply_result::ApplyResult;
use crate::cluster_version::{ClusterVersion, needed_by};
use crate::entry::{self, Body, Entry};
use crate::intent::txn_name;
use crate::keys;

const ID: &[u8] = b"0123456789abcdef";

fn request() -> row::Receipt {
    row::Receipt {
        id: Bytes::from_static(ID),
        tenant: 2,
        fingerprint: 3,
        ..row::Receipt::default()
    }
}

fn receipt() -> row::Receipt {
    row::Receipt {
        revisions: vec![0, 4096],
        failed: Some(0),
        ..request()
    }
}

pub(super) fn entries() -> [Body; 2] {
    [
        Body::KeepReceipt(receipt()),
        Body::AgeReceipts(wire::AgeReceipts { minute: 7 }),
    ]
}

#[test]
fn golden_rows_of_receipts_and_renewals() {
    let stored = row::Receipt {
        id: Bytes::new(),
        ..receipt()
    };
    check_row("receipt", keys::receipt(1, ID), &stored);
    let totals = row::Receipts {
        minute: 7,
        bytes: 300,
        swept: keys::receipt(0, ID),
    };
    check_row("receipts", keys::receipts(), &totals);
    check_row("receipt_share", keys::receipt_share(2), &300u64);
    let prepared = row::Prepared {
        renewals: vec![row::Timer {
            bucket: B.0,
            key: Bytes::from_static(KEY),
            ttl_ms: 30_000,
            set_ms: 0,
        }],
        ..row::Prepared::default()
    };
    check_row("prepared_renewal", keys::prepared(txn().id), &prepared);
}

#[test]
fn golden_entries_with_new_fields_need_version_20() {
    let part = |change: fn(&mut wire::TxnPart)| {
        let mut part = wire::TxnPart::default();
        change(&mut part);
        Some(part)
    };
    let delete = Body::Delete(wire::Delete {
        target: target(),
        conditions: Some(wire::Conditions {
            request: Some(request().into()),
            ..wire::Conditions::default()
        }),
    });
    let mut commit = wire::Commit::default();
    (commit.txn, commit.receipt) = (Some(txn_name(txn().id)), Some(receipt()));
    let pending = Body::Pending(wire::Pending {
        own: part(|part| part.requests.push(request())),
        ..wire::Pending::default()
    });
    let renewal = Body::Prepare(wire::Prepare {
        txn: None,
        part: part(|part| {
            part.renewals.push(wire::Renew {
                target: target(),
                ttl_ms: 30_000,
                ..wire::Renew::default()
            });
        }),
    });
    let sequence = Body::Transact(wire::Transact {
        part: part(|part| part.is_sequence = true),
    });
    for (name, body) in [
        ("delete_with_request", delete),
        ("commit_with_receipt", Body::Commit(commit)),
        ("pending_with_request", pending),
        ("prepare_renewal", renewal),
        ("transact_sequence", sequence),
    ] {
        assert_eq!(needed_by(&body), ClusterVersion::V20, "{name}");
        let entry = Entry {
            body: Some(body),
            ..Entry::default()
        };
        check("entries", name, &[("entry", &entry::encode(entry, b""))]);
    }
    for body in entries() {
        assert_eq!(needed_by(&body), ClusterVersion::V20);
    }
}

#[test]
fn golden_rejections_of_requests() {
    for (name, refusal) in [
        ("refused_repeated", Refusal::Repeated),
        ("refused_receipts_full", Refusal::ReceiptsFull),
    ] {
        let answer = ApplyResult::Refused(refusal);
        assert_eq!(ApplyResult::of_wire(answer.to_wire()).unwrap(), answer);
        check(
            "answers",
            name,
            &[("answer", &answer.to_wire().encode_to_vec())],
        );
    }
}
