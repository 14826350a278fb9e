//! The change feed: the rows that each entry adds, trimming, and that replaying the feed reproduces
//! the state.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use minikv_base::ids::{BucketId, NodeId, VShard, VersionId};
use minikv_base::types::{
    ChangeCause, ChangeFilter, ChangeKind, FeedPosition, KeyChange, ListItem, ListRequest,
    Versioning,
};
use minikv_proto::entry as wire;

use super::golden::check_row;
use super::model::any_history;
use super::transactions::{erase, finish, prepare, txn, write};
use super::world::*;
use crate::apply_result::{ApplyResult, Done};
use crate::entry::{Body, crc64};
use crate::keys;
use crate::read::{self, FeedPage, FeedRead};
use crate::restored::{NewCluster, RowState, feed_row};

/// A group that keeps this many changes.
fn world(limit: u64) -> World {
    let mut w = World::new();
    w.done(keep_changes(limit, true));
    w
}

fn keep_changes(limit: u64, record_uncovered: bool) -> Body {
    Body::KeepChanges(wire::KeepChanges {
        limit,
        record_uncovered,
        record_contents: false,
    })
}

fn end(w: &World) -> FeedPosition {
    read::end_of_feed(&w.rows).unwrap().unwrap()
}

fn read_from(w: &World, from: FeedPosition, filter: &ChangeFilter, max: usize) -> FeedRead {
    read::changes(&w.rows, GROUP, from, filter, max).unwrap()
}

fn page(w: &World, from: FeedPosition, filter: &ChangeFilter, max: usize) -> FeedPage {
    match read_from(w, from, filter, max) {
        FeedRead::Page(page) => page,
        other => panic!("{other:?}"),
    }
}

/// All changes from there on, in pages of three.
fn changes(w: &World, mut from: FeedPosition) -> Vec<KeyChange> {
    let mut all = Vec::new();
    loop {
        let page = page(w, from, &ChangeFilter::default(), 3);
        assert!(page.changes.len() <= 3);
        assert!(page.next > from || from == page.end);
        all.extend(page.changes);
        if page.next == page.end {
            return all;
        }
        from = page.next;
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct FeedVersion {
    id: VersionId,
    null: bool,
    marker: bool,
    etag: String,
    size: u64,
}

/// The versions of all keys, newest first.
type Keys = BTreeMap<(BucketId, Bytes), Vec<FeedVersion>>;

/// The state that a reader of all changes arrives at. Each change must continue from the previous
/// one.
fn replay(changes: &[KeyChange]) -> Keys {
    let mut keys = Keys::new();
    let mut revisions = BTreeMap::new();
    for change in changes {
        let name = (change.bucket, change.key.clone());
        let versions = keys.entry(name.clone()).or_default();
        let newest = |versions: &[FeedVersion]| {
            let vshard = VShard::of(change.bucket, &change.key);
            let newest = versions.first();
            newest.map(|version| version.id.open(vshard).unwrap())
        };
        let before = change.before.map(|revision| revision.0);
        assert_eq!(before, newest(versions), "a gap before {change:?}");
        let is_new = !matches!(change.kind, ChangeKind::Tags | ChangeKind::Lock);
        match change.kind {
            ChangeKind::Put | ChangeKind::DeleteMarker => {
                versions.retain(|known| !(known.null && change.is_null));
                let new = FeedVersion {
                    id: change.version,
                    null: change.is_null,
                    marker: change.kind == ChangeKind::DeleteMarker,
                    etag: change.etag.clone(),
                    size: change.size,
                };
                versions.insert(0, new);
            }
            ChangeKind::Delete | ChangeKind::RemoveVersion => {
                let is_it = |known: &FeedVersion| known.id == change.version;
                let at = versions.iter().position(is_it).expect("it was there");
                assert_eq!(versions.remove(at).null, change.is_null);
            }
            ChangeKind::Tags | ChangeKind::Lock => {
                assert!(versions.iter().any(|known| known.id == change.version));
            }
        }
        let after = change.after.map(|revision| revision.0);
        assert_eq!(after, newest(versions), "{change:?}");
        let is_removal = matches!(change.kind, ChangeKind::Delete | ChangeKind::RemoveVersion);
        let uncovered = versions.first().filter(|_| is_removal && after != before);
        let is_marker = uncovered.map(|version| version.marker);
        assert_eq!(change.uncovered_is_marker, is_marker, "{change:?}");
        if is_new {
            let before = revisions.insert(name, change.revision);
            assert!(before < Some(change.revision), "a revision went back");
        }
    }
    keys.retain(|_, versions| !versions.is_empty());
    keys
}

/// The stored versions.
fn stored(w: &World, buckets: &[BucketId]) -> Keys {
    let mut keys = Keys::new();
    for &bucket in buckets {
        let all = ListRequest {
            max: 1000,
            versions: true,
            ..ListRequest::default()
        };
        for item in w.list(bucket, &all) {
            let ListItem::Version(version) = item else {
                panic!("a prefix")
            };
            let known = FeedVersion {
                id: version.id,
                null: version.is_null,
                marker: version.is_delete_marker,
                etag: version.new.etag,
                size: version.new.size,
            };
            let versions = keys.entry((bucket, version.key)).or_default();
            versions.push(known);
        }
    }
    keys
}

fn kinds(changes: &[KeyChange]) -> Vec<ChangeKind> {
    changes.iter().map(|change| change.kind).collect()
}

#[test]
fn no_changes_are_kept_until_the_feed_is_enabled() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Off);
    w.put(b, "k", "v");
    w.delete(b, "k");
    assert_eq!(read::end_of_feed(&w.rows).unwrap(), None);
    let feed = keys::feed()..keys::changes_from(0, 0).to;
    assert_eq!(w.rows.0.range(feed).count(), 0);
    assert_eq!(
        read_from(&w, FeedPosition::default(), &ChangeFilter::default(), 9),
        FeedRead::Behind
    );
}

/// A key is written, deleted and written again. Every revision, including that of the delete, is
/// higher than the previous one.
#[test]
fn change_records_the_previous_revision() {
    let mut w = world(1000);
    let (b, from) = (w.bucket(1, Versioning::Off), end(&w));
    w.put(b, "k", "one");
    w.put(b, "k", "two");
    w.delete(b, "k");
    w.delete(b, "k");
    w.put(b, "k", "three");
    let all = changes(&w, from);
    use ChangeKind::{Delete, Put};
    assert_eq!(kinds(&all), [Put, Put, Delete, Put]);
    assert!(all.is_sorted_by(|one, next| one.revision < next.revision));
    assert_eq!(all[0].before, None);
    assert_eq!(all[1].before, Some(all[0].revision));
    assert_eq!((all[1].etag.as_str(), all[1].size), ("two", 3));
    assert_eq!((all[2].before, all[2].after), (Some(all[1].revision), None));
    assert_eq!(all[2].version, all[1].version);
    assert_eq!(all[3].before, None);
    assert_eq!(replay(&all), stored(&w, &[b]));
    w.check();
}

#[test]
fn removing_a_version_uncovers_the_previous_one() {
    let mut w = world(1000);
    let (b, from) = (w.bucket(1, Versioning::Enabled), end(&w));
    let [first, second] = ["one", "two"].map(|data| w.put(b, "k", data).id);
    let marker = w.delete(b, "k").marker.unwrap();
    for id in [marker, second, first] {
        let seq = id.open(VShard::of(b, b"k")).unwrap();
        w.done(Body::DeleteVersion(wire::DeleteVersion {
            target: w.target(b, "k"),
            conditions: None,
            version: Some(wire::delete_version::Version::Seq(seq)),
            bypass_governance: false,
        }));
    }
    let all = changes(&w, from);
    use ChangeKind::{DeleteMarker, Put, RemoveVersion};
    let removed = [RemoveVersion; 3];
    assert_eq!(
        kinds(&all),
        [&[Put, Put, DeleteMarker][..], &removed].concat()
    );
    assert_eq!(all[3].after, Some(all[1].revision));
    assert_eq!(all[5].after, None);
    assert!(replay(&all).is_empty());
}

#[test]
fn tags_expiry_and_uploads_are_distinguished() {
    let mut w = world(1000);
    let (b, from) = (w.bucket(1, Versioning::Off), end(&w));
    let upload = w.create_upload(b, "k");
    let counter = w.part(b, "k", upload, 1, "part");
    w.complete(b, "k", upload, counter, &[(1, 1)], 4);
    w.done(Body::SetTags(wire::SetTags {
        target: w.target(b, "k"),
        version: None,
        tags: Bytes::from_static(b"red"),
        replaces: None,
    }));
    let seq = w.get(b, "k").unwrap().id.open(VShard::of(b, b"k")).unwrap();
    w.done(Body::Expire(wire::Expire {
        target: w.target(b, "k"),
        what: Some(wire::expire::What::Newest(seq)),
        tags_crc64: crc64(b"red"),
        ..wire::Expire::default()
    }));
    let all = changes(&w, from);
    let told: Vec<_> = all.iter().map(|one| (one.kind, one.cause)).collect();
    let expected = [
        (ChangeKind::Put, ChangeCause::Upload),
        (ChangeKind::Tags, ChangeCause::Request),
        (ChangeKind::Delete, ChangeCause::Expiry),
    ];
    assert_eq!(told, expected);
    assert_eq!(all[1].revision, all[0].revision, "the same version");
    assert!(replay(&all).is_empty());
}

/// A transaction takes its sequence numbers when it prepares. A reader that has advanced since then
/// must still see its writes.
#[test]
fn transaction_appears_in_the_feed_when_it_becomes_visible() {
    for committed in [true, false] {
        let mut w = world(1000);
        let b = w.bucket(1, Versioning::Off);
        let session = w.open_session();
        w.put(b, "old", "x");
        let from = end(&w);
        let (t, writes) = (
            txn(9),
            vec![write(&w, b, "a", "new", 0), erase(&w, b, "old")],
        );
        let prepared = w.command(session, 1, 1, prepare(&t, vec![], writes), b"new");
        assert!(matches!(prepared, ApplyResult::Done(_)));
        assert_eq!(end(&w), from, "it is not visible yet");
        w.put(b, "between", "x");
        let read_on = end(&w);
        w.done(finish(&t, committed));
        let all = changes(&w, read_on);
        let expected = [ChangeKind::Put, ChangeKind::Delete];
        assert_eq!(kinds(&all), expected[..if committed { 2 } else { 0 }]);
        assert_eq!(changes(&w, from).len(), all.len() + 1);
    }
}

#[test]
fn origin_of_a_prepared_write_reaches_the_feed() {
    let mut w = world(1000);
    let b = w.bucket(1, Versioning::Off);
    let session = w.open_session();
    w.put(b, "old", "x");
    let from = end(&w);
    let mut writes = vec![write(&w, b, "a", "new", 0), erase(&w, b, "old")];
    for (write, origin) in writes.iter_mut().zip(["writer", "deleter"]) {
        write.target.as_mut().unwrap().origin = origin.into();
        if let Some(wire::write::Kind::Put(put)) = &mut write.kind {
            put.version.as_mut().unwrap().meta = "meta".into();
        }
    }
    let t = txn(9);
    w.command(session, 1, 1, prepare(&t, vec![], writes), b"new");
    w.done(finish(&t, true));
    w.put(b, "without-origin", "x");
    let all = changes(&w, from);
    let recorded: Vec<(&[u8], &[u8])> = all.iter().map(|c| (&*c.origin, &*c.meta)).collect();
    let expected: [(&[u8], &[u8]); 3] = [(b"writer", b"meta"), (b"deleter", b""), (b"", b"")];
    assert_eq!(recorded, expected);
}

/// A group keeps at least as many changes as its limit says, and not many more.
#[test]
fn oldest_changes_are_trimmed_first() {
    let mut w = world(100);
    w.twice = false;
    let (b, first) = (w.bucket(1, Versioning::Off), end(&w));
    let mut ends = vec![first];
    for number in 0..1000 {
        w.put(b, &format!("k{}", number % 7), "v");
        ends.push(end(&w));
        let kept = w
            .rows
            .0
            .keys()
            .filter(|key| keys::parse_change(key).is_some());
        let kept = kept.count();
        assert!(
            kept <= 100 + 64 && kept >= 100.min(ends.len() - 1),
            "{kept}"
        );
    }
    let none = ChangeFilter::default();
    assert_eq!(read_from(&w, first, &none, 9), FeedRead::TooOld);
    assert_eq!(read_from(&w, ends[800], &none, 9), FeedRead::TooOld);
    assert_eq!(changes(&w, ends[900]).len(), 100);
    w.check();
}

/// The largest transactions leave the fewest engine operations for trimming.
#[test]
fn large_transactions_do_not_outgrow_the_feed() {
    let mut w = world(100);
    w.twice = false;
    let b = w.bucket(1, Versioning::Suspended);
    let session = w.open_session();
    let names: Vec<String> = (0..64).map(|n| format!("k{n}")).collect();
    for sequence in 1..=40 {
        let data = "x".repeat(64);
        let writes = names.iter().zip(0..);
        let writes = writes
            .map(|(name, at)| write(&w, b, name, "x", at))
            .collect();
        let part = wire::TxnPart {
            writes,
            ..Default::default()
        };
        let body = Body::Transact(wire::Transact { part: Some(part) });
        let done = w.command(session, sequence, sequence, body, data.as_bytes());
        assert!(matches!(done, ApplyResult::Done(_)), "{done:?}");
        let kept = w
            .rows
            .0
            .keys()
            .filter(|key| keys::parse_change(key).is_some());
        assert!(kept.count() <= 100 + 3 * 64);
    }
    w.check();
}

#[test]
fn filter_skips_changes_that_do_not_match() {
    let mut w = world(1000);
    let (one, other) = (w.bucket(1, Versioning::Off), w.bucket(2, Versioning::Off));
    let from = end(&w);
    for (b, key) in [(one, "a/1"), (other, "a/2"), (one, "b/3"), (one, "a/4")] {
        w.put(b, key, "v");
    }
    let filter = ChangeFilter {
        bucket: Some(one),
        prefix: Bytes::from_static(b"a/"),
    };
    let first = page(&w, from, &filter, 1);
    assert_eq!(first.changes[0].key, "a/1");
    let rest = page(&w, first.next, &filter, 9);
    assert_eq!((rest.changes.len(), rest.next), (1, end(&w)));
    assert_eq!(page(&w, rest.next, &filter, 9).changes, []);
}

/// Log indexes repeat after an accepted data loss, and in a restored copy of the store.
#[test]
fn position_from_a_different_history_is_rejected() {
    let mut w = world(1000);
    let b = w.bucket(1, Versioning::Off);
    let restored = w.clone();
    w.put(b, "k", "v");
    let (before, none) = (end(&w), ChangeFilter::default());
    assert_eq!(read_from(&restored, before, &none, 9), FeedRead::Behind);
    let raise = wire::RaiseIncarnation { incarnation: 2 };
    w.done(Body::RaiseIncarnation(raise));
    assert_eq!(read_from(&w, before, &none, 9), FeedRead::TooOld);
    let after = end(&w);
    w.put(b, "k", "w");
    assert_eq!(changes(&w, after).len(), 1);
}

fn restore(w: &mut World) {
    let cluster = NewCluster {
        id: 1,
        node: NodeId(1),
        now_ms: 0,
    };
    let added = feed_row(&w.rows, RowState::Original).unwrap();
    let group = w.rows.0.get_mut(&keys::the_group()).unwrap();
    *group = cluster
        .row(&keys::the_group(), group.clone())
        .unwrap()
        .unwrap();
    assert_eq!(feed_row(&w.rows, RowState::Rewritten).unwrap(), added);
    w.rows.0.extend(added);
}

#[test]
fn restored_feed_row_is_stable() {
    check_row("restored_feed", keys::restored_feed(2), &701u64);
}

#[test]
fn queued_changes_survive_restores_but_not_a_loss_of_data() {
    let mut w = world(1000);
    let b = w.bucket(1, Versioning::Off);
    let (start, all) = (end(&w), ChangeFilter::default());
    let read_one =
        |w: &World, from| read::changes_across_restores(&w.rows, GROUP, from, &all, 1).unwrap();
    let mut made = Vec::new();
    for key in ["a", "b"] {
        let before = end(&w);
        w.put(b, key, "v");
        w.put(b, key, "w");
        made.extend(changes(&w, before));
        let mut primary = w.clone();
        primary.put(b, "lost", "v");
        restore(&mut w);
        w.put(b, "new", "v");
        assert_eq!(read_one(&w, end(&primary)), FeedRead::TooOld);
        let restored = FeedPosition {
            index: end(&w).index - 1,
            ..end(&w)
        };
        made.extend(changes(&w, restored));
    }
    assert_eq!(read_from(&w, start, &all, 9), FeedRead::TooOld);

    let (mut from, mut delivered) = (start, Vec::new());
    while from != end(&w) {
        let FeedRead::Page(page) = read_one(&w, from) else {
            panic!("no page at {from:?}");
        };
        assert!(page.next > from);
        delivered.extend(page.changes);
        from = page.next;
    }
    assert_eq!((delivered.len(), delivered), (6, made));

    let incarnation = from.incarnation + 1;
    w.done(Body::RaiseIncarnation(wire::RaiseIncarnation {
        incarnation,
    }));
    assert_eq!(read_one(&w, start), FeedRead::TooOld);
    assert_eq!(read_one(&w, from), FeedRead::TooOld);
}

/// A reader that started before a group existed has seen none of its changes.
#[test]
fn new_group_is_read_from_the_beginning() {
    let mut w = World::of(GROUP, Vec::new());
    let keep = keep_changes(10, true);
    w.done(keep.clone());
    let page = page(&w, FeedPosition::default(), &ChangeFilter::default(), 9);
    assert_eq!(page.next, end(&w));
    // A group that had keys when its feed started may have had unrecorded changes.
    let old = read_from(
        &world(10),
        FeedPosition::default(),
        &ChangeFilter::default(),
        9,
    );
    assert_eq!(old, FeedRead::TooOld);
    // Repeating the entry only changes the limit.
    let before = end(&w);
    w.done(keep);
    assert_eq!(end(&w), before);
    let nothing = keep_changes(0, true);
    assert!(matches!(w.answer(nothing), ApplyResult::Refused(_)));
}

/// Every kind of write, in any order. Replaying the feed gives the stored state, without gaps.
#[test]
#[ignore = "slow"]
fn replaying_the_changes_gives_the_state() {
    for seed in 0..10 {
        let mut w = world(100_000);
        w.twice = seed == 0;
        let from = end(&w);
        any_history(&mut w, seed, 500);
        let buckets = [BucketId(1), BucketId(2)];
        any_transactions(&mut w, seed, &buckets);
        let all = changes(&w, from);
        assert!(all.len() > 200, "{}", all.len());
        assert_eq!(replay(&all), stored(&w, &buckets), "seed {seed}");
        w.check();
    }
}

/// Until the feed is upgraded, its rows must equal those that an older build writes.
#[test]
#[ignore = "slow"]
fn uncovered_versions_are_recorded_only_after_the_feed_is_upgraded() {
    let recorded = |settings: &[bool]| {
        let mut kinds = BTreeSet::new();
        for seed in 0..4 {
            let mut w = World::new();
            for record_uncovered in settings {
                w.done(keep_changes(100_000, *record_uncovered));
            }
            let from = end(&w);
            any_history(&mut w, seed, 500);
            let all = changes(&w, from).into_iter();
            kinds.extend(all.filter_map(|change| change.uncovered_is_marker));
        }
        Vec::from_iter(kinds)
    };
    assert_eq!(recorded(&[false]), [false; 0]);
    // A late entry of a node that has not learned the new version must not switch it off.
    assert_eq!(recorded(&[false, true, false]), [false, true]);
}

/// Transactions that overlap, and single writes between them.
fn any_transactions(w: &mut World, seed: u64, buckets: &[BucketId]) {
    let mut dice = Dice::new(seed);
    let session = w.open_session();
    let mut prepared = Vec::new();
    for sequence in 1..200 {
        let b = *dice.pick(buckets);
        let mut keys = keys_of_one_vshard(b, 4);
        keys.push("elsewhere".into());
        let (one, other) = (dice.pick(&keys).clone(), dice.pick(&keys).clone());
        let mut writes = vec![write(w, b, &one, "txn", 0)];
        if one != other {
            writes.push(erase(w, b, &other));
        }
        match dice.below(5) {
            0 => drop(w.answer(w.delete_body(b, &one))),
            1 => {
                let part = wire::TxnPart {
                    writes,
                    ..Default::default()
                };
                let body = Body::Transact(wire::Transact { part: Some(part) });
                drop(w.propose(body, b"txn"));
            }
            2 | 3 => {
                let t = txn(1000 * seed + sequence);
                let body = prepare(&t, vec![], writes);
                let answer = w.command(session, sequence, sequence, body, b"txn");
                if matches!(answer, ApplyResult::Done(Done::Transacted(_))) {
                    prepared.push(t);
                }
            }
            _ if prepared.is_empty() => {}
            _ => {
                let at = dice.below(prepared.len() as u64) as usize;
                let t = prepared.remove(at);
                w.done(finish(&t, dice.below(4) > 0));
            }
        }
    }
    for t in prepared {
        w.done(finish(&t, true));
    }
}
