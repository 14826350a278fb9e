//! The key-value API.

use axum::http::Method;

use super::{Operation, operation};
use crate::http::kv::transact::{Batch, Results, Transaction};
use crate::http::kv::watch::Line;
use crate::http::kv::{Items, Keys, Lasting, Ranged, Several, Written};

const KEY: &str = "/kv/v1/{bucket}/{key}";
const BYTES: &str = "application/octet-stream";

/// Matches a revision in ETag form, or `*`.
const TAG: &str = r#"^("[0-9a-f]{16}"|\*)$"#;
const OF_READS: &[(&str, &str, &str)] = &[
    (
        "If-None-Match",
        "A revision that the client has cached; returns 304 if it is still current",
        TAG,
    ),
    ("If-Match", "Only if the key has this revision", TAG),
    ("Range", "bytes=FIRST-LAST", "^bytes=[0-9]+-[0-9]*$"),
];
const OF_WRITES: &[(&str, &str, &str)] = &[
    (
        "If-Match",
        "Only if the key has this revision; `*`: only if it exists",
        TAG,
    ),
    (
        "If-None-Match",
        "`*`: only if the key does not exist. Cannot be combined with If-Match",
        r"^\*$",
    ),
];

pub(super) fn all() -> Vec<Operation> {
    let get = operation(
        "getKey",
        Method::GET,
        KEY,
        "Get the value of a key, with its revision as the ETag",
    )
    .text(BYTES);
    let put = operation("putKey", Method::PUT, KEY, "Write a key")
        .query::<Lasting>()
        .answers::<Written>();
    let delete = operation("deleteKey", Method::DELETE, KEY, "Delete a key");
    vec![
        Operation {
            headers: OF_READS,
            done: &[200, 206, 304],
            ..get.or(&[404, 412, 416, 500])
        },
        Operation {
            headers: OF_WRITES,
            takes_bytes: true,
            ..put.or(&[404, 412, 413, 507])
        },
        Operation {
            headers: OF_WRITES,
            ..operation(
                "renewKey",
                Method::PATCH,
                KEY,
                "Reset the time to live of a key without changing its revision",
            )
            .query::<Lasting>()
            .needs(&["ttl"])
            .answers::<Written>()
            .or(&[404, 412])
        },
        Operation {
            headers: OF_WRITES,
            done: &[204],
            ..delete.or(&[404, 412])
        },
        operation(
            "rangeKeys",
            Method::GET,
            "/kv/v1/{bucket}",
            "List the keys of a bucket in sorted order, or stream changes with `watch`",
        )
        .query::<Ranged>()
        .answers::<Items>()
        .or_lines::<Line>()
        .or(&[404, 410, 500]),
        operation(
            "getKeys",
            Method::POST,
            "/kv/v1/_get",
            "Get the current values of multiple keys",
        )
        .body::<Keys>()
        .answers::<Several>()
        .or(&[404, 413, 500]),
        operation(
            "transactKeys",
            Method::POST,
            "/kv/v1/_txn",
            "Write multiple keys atomically if all checks pass",
        )
        .body::<Transaction>()
        .answers::<Results>()
        .or(&[404, 412, 413, 507]),
        operation(
            "writeKeys",
            Method::POST,
            "/kv/v1/_batch",
            "Write multiple keys independently",
        )
        .body::<Batch>()
        .answers::<Results>()
        .or(&[413]),
    ]
}
