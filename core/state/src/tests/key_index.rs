//! The key index: it follows every write, also while it is built, and lists what the shards list.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::{ListItem, ListPage, ListRequest, Refusal, Versioning};
use minikv_proto::entry as wire;
use minikv_proto::listing::KeyIndex;
use minikv_storage::engine::{EngineError, RowIter, View};

use super::golden::check_row;
use super::golden_cluster::check_bodies;
use super::model::any_history;
use super::transactions::{erase, finish, prepare, txn, write};
use super::world::*;
use crate::apply_result::{ApplyResult, Done};
use crate::command::build_key_index;
use crate::entry::Body;
use crate::intent::TxnState;
use crate::key_index::is_complete;
use crate::list_page::{GroupListing, shorten};
use crate::read::{Decisions, Lookup};
use crate::transact::MAX_INLINE_PUTS;
use crate::{keys, list_uploads};

fn indexed_world() -> World {
    let mut w = World::new();
    assert_eq!(w.done(build_key_index()), Done::More(false));
    w
}

fn listing(bucket: BucketId, request: ListRequest) -> GroupListing {
    GroupListing {
        is_atomic: false,
        vshards: (0..=255).map(VShard).collect(),
        bucket,
        request,
        decisions: Decisions::new(),
    }
}

fn request(prefix: &'static str, delimiter: &'static str, max: u32) -> ListRequest {
    ListRequest {
        prefix: prefix.into(),
        delimiter: delimiter.into(),
        max,
        ..ListRequest::default()
    }
}

fn known(listing: &GroupListing, page: minikv_proto::listing::Page) -> ListPage {
    match listing.parse(page).unwrap() {
        Lookup::Known(page) => page,
        Lookup::Undecided(txns) => panic!("held by {txns:?}"),
    }
}

/// All pages, as another node requests them, with at most about `max_bytes` each.
fn all_items(w: &World, mut listing: GroupListing, max_bytes: usize) -> Vec<ListItem> {
    let mut items = Vec::new();
    loop {
        let received = GroupListing::from_wire(listing.to_wire(GROUP)).unwrap();
        let mut page = received.read(&w.rows).unwrap();
        shorten(&mut page, max_bytes);
        let page = known(&listing, page);
        items.extend(page.items);
        let Some(resume) = page.resume else {
            return items;
        };
        let request = &mut listing.request;
        (request.after, request.after_version) = (resume.after, resume.after_version);
        request.after_hidden = resume.after_hidden;
    }
}

#[test]
fn index_follows_every_kind_of_write() {
    let mut w = indexed_world();
    any_history(&mut w, 1, 250);
    w.check();
}

#[test]
fn index_is_built_in_steps_between_writes() {
    let mut w = World::new();
    w.twice = false;
    let b = w.bucket(1, Versioning::Off);
    (0..2_000).for_each(|n| _ = w.put(b, &format!("{n}"), "x"));
    let mut steps = 0;
    while w.done(build_key_index()) == Done::More(true) {
        assert!(!is_complete(&w.rows).unwrap());
        steps += 1;
        for n in 0..40 {
            w.delete(b, &format!("{}", steps * 40 + n));
            w.put(b, &format!("new-{steps}-{n}"), "x");
        }
        w.check();
        assert_eq!(
            all_items(&w, listing(b, request("", "", 1000)), usize::MAX).len(),
            2_000
        );
    }
    assert_eq!((steps, is_complete(&w.rows).unwrap()), (2, true));
    assert_eq!(
        all_items(&w, listing(b, request("", "", 1000)), usize::MAX).len(),
        2_000
    );
    let rows = w.rows.clone();
    assert_eq!(w.done(build_key_index()), Done::More(false));
    assert!(w.rows == rows);
    w.check();
}

#[test]
fn index_lists_what_the_shards_list() {
    let mut dice = Dice::new(4);
    let mut w = indexed_world();
    let (b, other) = (w.bucket(1, Versioning::Off), w.bucket(2, Versioning::Off));
    let parts = ["a", "b", "a/", "b/", "/", "\u{0}", "\u{10FFFF}"];
    let mut key = || -> String { (0..1 + dice.below(3)).map(|_| *dice.pick(&parts)).collect() };
    for step in 0..120 {
        if step == 40 {
            w.bucket(1, Versioning::Enabled);
        }
        w.put(other, &key(), "other");
        w.put(b, &key(), "x");
        w.delete(b, &key());
    }
    w.put(b, "erased/k", "x");
    let writes = vec![write(&w, b, "held/k", "y", 0), erase(&w, b, "erased/k")];
    let held = txn(1);
    let session = w.open_session();
    assert!(matches!(
        w.command(session, 1, 1, prepare(&held, vec![], writes), b"y"),
        ApplyResult::Done(_)
    ));
    let undecided = listing(b, request("held", "/", 1));
    let page = undecided.parse(undecided.read(&w.rows).unwrap());
    assert!(matches!(page, Ok(Lookup::Undecided(txns)) if txns == [held.clone()]));

    for case in 0..150 {
        let mut all = listing(
            b,
            request(
                dice.pick::<&str>(&["", "", "a", "a/", "b/a", "z"]),
                dice.pick::<&str>(&["", "/", "/", "b"]),
                1000,
            ),
        );
        all.request.after = (*dice.pick(&["", "", "a", "a/", "a/b", "b/"])).into();
        all.request.versions = case % 2 == 0;
        all.decisions = [(
            held.id,
            *dice.pick(&[TxnState::Pending, TxnState::Committed]),
        )]
        .into();
        let expected = known(&all, all.read_shards(&w.rows).unwrap()).items;
        all.request.max = *dice.pick(&[1, 2, 7, 1000]);
        let found = all_items(&w, all.clone(), *dice.pick(&[0, 200, usize::MAX]));
        assert_eq!(
            format!("{found:?}"),
            format!("{expected:?}"),
            "{:?}",
            all.request
        );
    }
    w.done(finish(&held, true));
    w.check();
}

/// Counts seeks and lookups.
struct Counted<'a>(&'a Rows, AtomicUsize);

impl View for Counted<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.get(key)
    }

    fn scan<'a>(&'a self, from: &[u8], to: &[u8]) -> RowIter<'a> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.scan(from, to)
    }
}

#[test]
fn folder_costs_one_seek() {
    let mut w = indexed_world();
    let b = w.bucket(1, Versioning::Off);
    (0..500).for_each(|n| _ = w.put(b, &format!("{}/{n}", n % 10), "x"));
    for (request, lines, reads) in [
        (request("", "/", 1000), 10, 12),
        (request("none", "", 1), 0, 2),
    ] {
        let view = Counted(&w.rows, AtomicUsize::new(0));
        let page = listing(b, request).read(&view).unwrap();
        assert_eq!((page.lines.len(), view.1.into_inner()), (lines, reads));
    }
}

#[test]
fn versions_are_sought_by_key_or_by_shard_whichever_are_fewer() {
    let mut w = indexed_world();
    let b = w.bucket(1, Versioning::Enabled);
    (0..400).for_each(|n| _ = w.put(b, &format!("{n:03}"), "x"));
    for (prefix, max, lines, reads) in [("01", 1000, 10, 23), ("", 5, 5, 12), ("", 1000, 400, 515)]
    {
        let mut versions = listing(b, request(prefix, "", max));
        versions.request.versions = true;
        let view = Counted(&w.rows, AtomicUsize::new(0));
        let page = versions.read(&view).unwrap();
        assert_eq!((page.lines.len(), view.1.into_inner()), (lines, reads));
    }
}

#[test]
fn group_without_uploads_of_a_bucket_seeks_in_no_shard() {
    let mut w = World::new();
    let (b, other) = (w.bucket(1, Versioning::Off), w.bucket(2, Versioning::Off));
    w.create_upload(other, "k");
    let shards: Vec<VShard> = (0..=255).map(VShard).collect();
    for (bucket, uploads, reads) in [(b, 0, 1), (other, 1, 257)] {
        let view = Counted(&w.rows, AtomicUsize::new(0));
        let page = list_uploads::page(&view, &shards, bucket, &Default::default()).unwrap();
        assert_eq!((page.items.len(), view.1.into_inner()), (uploads, reads));
    }
}

#[test]
#[ignore = "slow"]
fn delete_markers_and_seeks_bound_a_page() {
    let mut w = World::new();
    w.twice = false;
    let b = w.bucket(1, Versioning::Enabled);
    for n in 0..22_000 {
        w.delete(b, &format!("gone/{n:06}"));
        w.put(b, &format!("here/{:03}/{n}", n % 500), "x");
    }
    w.put(b, "gone/never", "x");
    let folders = listing(b, request("here/", "/", 1000));
    let page = known(&folders, folders.read(&w.rows).unwrap());
    assert!(
        page.truncated && page.items.len() < 500,
        "{}",
        page.items.len()
    );
    assert_eq!(all_items(&w, folders, usize::MAX).len(), 500);

    while w.done(build_key_index()) == Done::More(true) {}
    let top = listing(b, request("", "/", 1000));
    let page = known(&top, top.read(&w.rows).unwrap());
    assert!(page.truncated && page.items.is_empty());
    assert_eq!(all_items(&w, top, usize::MAX).len(), 2);
}

#[test]
fn page_is_withheld_if_the_group_owns_other_shards() {
    let w = World::of(GROUP, (0..255).collect());
    let page = listing(BucketId(1), request("", "", 1))
        .read(&w.rows)
        .unwrap();
    assert!(page.other_shards);
}

/// An older build rejects such an entry, so replaying its log must reject it too.
#[test]
fn long_entry_of_puts_applies_only_once_the_index_has_begun() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    let propose = |w: &mut World, count: usize| {
        let writes = (0..count).map(|n| write(w, b, &n.to_string(), "x", n as u32));
        let part = Some(wire::TxnPart {
            writes: writes.collect(),
            ..Default::default()
        });
        w.propose(Body::Transact(wire::Transact { part }), &vec![b'x'; count])
    };
    let too_long = Refusal::Unsupported("more than 64 checks and writes in one group".into());
    assert_eq!(propose(&mut w, 65), ApplyResult::Refused(too_long.clone()));
    w.done(build_key_index());
    assert!(matches!(
        propose(&mut w, MAX_INLINE_PUTS),
        ApplyResult::Done(_)
    ));
    assert_eq!(
        propose(&mut w, MAX_INLINE_PUTS + 1),
        ApplyResult::Refused(too_long)
    );
    w.check();
}

#[test]
fn long_entries_do_not_outrun_the_trimming_of_the_change_feed() {
    let mut w = indexed_world();
    w.done(Body::KeepChanges(wire::KeepChanges {
        limit: 200,
        record_uncovered: true,
        record_contents: false,
    }));
    let b = w.bucket(1, Versioning::Enabled);
    for _ in 0..6 {
        let writes = (0..MAX_INLINE_PUTS).map(|n| write(&w, b, &n.to_string(), "x", n as u32));
        let part = Some(wire::TxnPart {
            writes: writes.collect(),
            ..Default::default()
        });
        let payload = [b'x'; MAX_INLINE_PUTS];
        let result = w.propose(Body::Transact(wire::Transact { part }), &payload);
        assert!(matches!(result, ApplyResult::Done(_)));
    }
    let changes = w.rows.0.keys().filter_map(|key| keys::parse_change(key));
    assert_eq!(changes.count(), 200);
    w.check();
}

#[test]
fn golden_rows_and_entries_of_cluster_version_15() {
    let progress = KeyIndex {
        next: keys::current(VShard(3), BucketId(7), b"a/b"),
        complete: false,
    };
    check_row("key_index", keys::key_index(), &progress);
    check_bodies([("build_key_index", build_key_index())]);

    let mut w = indexed_world();
    let b = w.bucket(7, Versioning::Enabled);
    let row = |w: &World| w.rows.0[&b"\x01\x00\x16\0\0\0\0\0\0\0\x07a\0b"[..]].clone();
    w.put(b, "a\0b", "x");
    assert_eq!(row(&w), [0][..]);
    w.delete(b, "a\0b");
    assert_eq!(row(&w), [1][..]);
    let session = w.open_session();
    let body = prepare(&txn(1), vec![], vec![erase(&w, b, "a\0b")]);
    w.command(session, 1, 1, body, b"");
    assert_eq!(row(&w), [2][..]);
}
