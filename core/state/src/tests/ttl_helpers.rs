//! Writes and renews keys with a TTL in a test `World`, and checks the timer rows.

use std::collections::BTreeMap;

use minikv_base::ids::BucketId;
use minikv_base::types::Written;
use minikv_proto::{entry as wire, row};
use minikv_storage::engine::View;
use prost::Message;

use super::world::{World, described};
use crate::apply_result::{ApplyResult, Done};
use crate::entry::{self, Body};
use crate::{keys, read};

/// Checks that every timer belongs to the newest version of a key, which references it.
pub(super) fn check(view: &dyn View) {
    let mut named = BTreeMap::new();
    let all = keys::everything();
    for found in view.scan(&all.from, &all.to) {
        let (key, row) = found.unwrap();
        if let Some((bucket, key)) = keys::parse_current(&key)
            && let Some(timer) = row::Current::decode(row).unwrap().timer
        {
            let name = timer.name.unwrap();
            named.insert((name.index, name.ordinal), (bucket.0, key, timer.ttl_ms));
        }
    }
    let set = read::timers_after(view, None).map(|timer| {
        let (name, timer) = timer.unwrap();
        let of = (timer.bucket, timer.key, timer.ttl_ms);
        ((name.index, name.ordinal), of)
    });
    assert_eq!(set.collect::<BTreeMap<_, _>>(), named, "timers");
}

pub fn for_so_long(data: &str, ttl_ms: u64) -> Option<wire::NewVersion> {
    Some(wire::NewVersion {
        ttl_ms,
        ..described(data).unwrap()
    })
}

pub fn put(w: &mut World, b: BucketId, key: &str, data: &str, ttl_ms: u64) -> Written {
    let body = Body::Put(wire::Put {
        target: w.target(b, key),
        conditions: None,
        version: for_so_long(data, ttl_ms),
        content: entry::inline(data.as_bytes()),
    });
    match w.propose(body, data.as_bytes()) {
        ApplyResult::Done(Done::Written(written)) => written,
        other => panic!("{other:?}"),
    }
}

pub fn renew(w: &mut World, b: BucketId, key: &str, ttl_ms: u64) -> ApplyResult {
    w.answer(Body::Renew(wire::Renew {
        target: w.target(b, key),
        ttl_ms,
        ..wire::Renew::default()
    }))
}

/// The first timer that the last entry set.
pub fn last(w: &World) -> row::TimerName {
    row::TimerName {
        index: w.index,
        ordinal: 0,
    }
}
