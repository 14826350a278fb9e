//! Listings against a plain sorted map, for any prefix, delimiter, page size and start position.

use std::collections::BTreeSet;

use bytes::Bytes;
use minikv_base::ids::{BucketId, VShard};
use minikv_base::types::{ListItem, ListPoint, ListRequest, Versioning};

use super::world::*;
use crate::list_merge::{Merge, MergeStep, PageLimits, covers_all};
use crate::list_versions;
use crate::read::{Decisions, Lookup};

/// The expected listing, computed naively.
fn expected(keys: &BTreeSet<String>, prefix: &str, delimiter: &str, after: &str) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for key in keys.iter().filter(|key| key.starts_with(prefix)) {
        let rest = &key[prefix.len()..];
        let line = match (!delimiter.is_empty())
            .then(|| rest.find(delimiter))
            .flatten()
        {
            Some(at) => format!("{}*", &key[..prefix.len() + at + delimiter.len()]),
            None => key.clone(),
        };
        if line.trim_end_matches('*') > after && lines.last() != Some(&line) {
            lines.push(line);
        }
    }
    lines
}

fn shown(items: Vec<ListItem>) -> Vec<String> {
    items
        .into_iter()
        .map(|item| match item {
            ListItem::Version(version) => String::from_utf8(version.key.to_vec()).unwrap(),
            ListItem::Prefix(prefix) => format!("{}*", std::str::from_utf8(&prefix).unwrap()),
        })
        .collect()
}

fn some_keys() -> BTreeSet<String> {
    let mut dice = Dice::new(3);
    let parts = [
        "a", "b", "c", "a/", "b/", "/", "ab", "é", "\u{0}", "\u{1}", "z",
    ];
    let mut keys = BTreeSet::from(["a/b".to_owned(), "a/b/c".to_owned(), "a".to_owned()]);
    while keys.len() < 150 {
        let key: String = (0..1 + dice.below(5)).map(|_| *dice.pick(&parts)).collect();
        keys.insert(key);
    }
    keys
}

fn world_with(keys: &BTreeSet<String>) -> (World, BucketId) {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    let other = w.bucket(2, Versioning::Off);
    for key in keys {
        w.put(b, key, "x");
        w.put(other, key, "not listed");
        w.put(b, &format!("{key}!deleted"), "x");
        w.delete(b, &format!("{key}!deleted"));
    }
    (w, b)
}

#[test]
#[ignore = "slow"]
fn listing_matches_the_stored_keys() {
    let keys = some_keys();
    let (w, b) = world_with(&keys);
    for prefix in ["", "a", "a/", "b/a", "zz", "\u{0}"] {
        for delimiter in ["", "/", "b", "/a"] {
            for after in ["", "a", "a/", "a/b", "b", "b/", "c/zz", "\u{10FFFF}"] {
                for max in [1, 2, 7, 1000] {
                    let request = ListRequest {
                        prefix: Bytes::copy_from_slice(prefix.as_bytes()),
                        delimiter: Bytes::copy_from_slice(delimiter.as_bytes()),
                        after: Bytes::copy_from_slice(after.as_bytes()),
                        max,
                        ..ListRequest::default()
                    };
                    let found = shown(w.list(b, &request));
                    let expected = expected(&keys, prefix, delimiter, after);
                    assert_eq!(found, expected, "{prefix:?} {delimiter:?} {after:?} {max}");
                }
            }
        }
    }
}

/// `IsTruncated` is exact within a group: no empty last page.
#[test]
fn full_last_page_is_not_truncated() {
    let keys: BTreeSet<String> = ["a", "b", "c", "d/1", "d/2"].map(str::to_owned).into();
    let (w, b) = world_with(&keys);
    let page = w.page(
        b,
        &ListRequest {
            max: 5,
            ..ListRequest::default()
        },
    );
    assert_eq!((page.items.len(), page.truncated), (5, false));
    let page = w.page(
        b,
        &ListRequest {
            max: 4,
            delimiter: "/".into(),
            ..ListRequest::default()
        },
    );
    assert_eq!((page.items.len(), page.truncated), (4, false));
    let page = w.page(
        b,
        &ListRequest {
            max: 3,
            delimiter: "/".into(),
            ..ListRequest::default()
        },
    );
    assert_eq!((page.items.len(), page.truncated), (3, true));
}

/// A page of many delete markers ends early with a resume point, instead of reading without bound.
/// Objects after them in the same folder are still listed.
#[test]
#[ignore = "slow"]
fn many_delete_markers_bound_a_page_and_hide_nothing() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    for n in 0..30_000 {
        w.delete(b, &format!("gone/{n:06}"));
    }
    w.put(b, "gone/never", "x");
    w.put(b, "here", "x");
    let page = w.page(
        b,
        &ListRequest {
            max: 10,
            ..ListRequest::default()
        },
    );
    assert!(page.items.is_empty() && page.truncated);
    let at = page.resume.unwrap().after;
    assert!(at > "gone/005000" && at < "gone/025000", "{at:?}");
    assert_eq!(
        shown(w.list(
            b,
            &ListRequest {
                max: 10,
                ..ListRequest::default()
            }
        )),
        ["gone/never", "here"]
    );
    let folders = ListRequest {
        max: 10,
        delimiter: "/".into(),
        ..ListRequest::default()
    };
    assert_eq!(shown(w.list(b, &folders)), ["gone/*", "here"]);
}

#[test]
fn versions_are_listed_newest_first_and_pages_lose_none() {
    let mut w = World::new();
    let b = w.bucket(1, Versioning::Enabled);
    let mut dice = Dice::new(5);
    let keys = ["a", "a/1", "a/2", "b", "b/1/x", "c"];
    let mut expected: Vec<(String, Vec<(u128, bool)>)> =
        keys.iter().map(|k| (k.to_string(), Vec::new())).collect();
    for _ in 0..80 {
        let (key, versions) = &mut expected[dice.below(6) as usize];
        if dice.below(4) == 0 {
            versions.insert(0, (w.delete(b, key).marker.unwrap().0, true));
        } else {
            versions.insert(0, (w.put(b, key, "x").id.0, false));
        }
    }
    let flat: Vec<(String, u128, bool, bool)> = expected
        .iter()
        .flat_map(|(key, versions)| {
            versions
                .iter()
                .enumerate()
                .map(|(n, (id, marker))| (key.clone(), *id, *marker, n == 0))
        })
        .collect();
    for max in [1, 2, 3, 50, 1000] {
        let request = ListRequest {
            versions: true,
            max,
            ..ListRequest::default()
        };
        let found: Vec<_> = w
            .list(b, &request)
            .into_iter()
            .map(|item| match item {
                ListItem::Version(v) => (
                    String::from_utf8(v.key.to_vec()).unwrap(),
                    v.id.0,
                    v.is_delete_marker,
                    v.is_latest,
                ),
                other => panic!("{other:?}"),
            })
            .collect();
        assert_eq!(found, flat, "pages of {max}");
        let rolled = ListRequest {
            versions: true,
            max,
            delimiter: "/".into(),
            ..ListRequest::default()
        };
        let prefixes: Vec<String> = shown(w.list(b, &rolled))
            .into_iter()
            .filter(|line| line.ends_with('*'))
            .collect();
        assert_eq!(prefixes, ["a/*", "b/*"]);
    }
    // Resume after a version that has since been deleted.
    let request = ListRequest {
        versions: true,
        max: 1000,
        ..ListRequest::default()
    };
    let after = minikv_base::types::VersionId(flat[1].1);
    let resumed = ListRequest {
        after: flat[1].0.clone().into(),
        after_version: Some(after),
        ..request
    };
    assert_eq!(w.list(b, &resumed).len(), flat.len() - 2);
}

/// Each group lists its own shards. The merged pages equal those of a single group.
#[test]
#[ignore = "slow"]
fn pages_of_several_groups_make_one_page() {
    let keys = some_keys();
    let (w, b) = world_with(&keys);
    let groups: Vec<Vec<VShard>> = (0..5u16)
        .map(|g| {
            (0..=255u8)
                .filter(|v| u16::from(*v) % 5 == g)
                .map(VShard)
                .collect()
        })
        .collect();
    assert!(covers_all(&groups));
    assert!(!covers_all(&groups[1..]));
    for delimiter in ["", "/"] {
        for max in [1, 3, 20, 1000] {
            for versions in [false, true] {
                let request = ListRequest {
                    delimiter: Bytes::copy_from_slice(delimiter.as_bytes()),
                    max,
                    versions,
                    ..ListRequest::default()
                };
                let alone = w.list(b, &request);
                let mut together = Vec::new();
                let mut from = ListPoint::default();
                loop {
                    let page = merged_page(&w, b, &groups, &request, from);
                    assert!(page.items.len() <= max as usize);
                    together.extend(page.items);
                    match page.resume {
                        Some(resume) => from = resume,
                        None => break,
                    }
                }
                assert_eq!(format!("{together:?}"), format!("{alone:?}"));
            }
        }
    }
}

#[test]
fn page_among_endless_delete_markers_ends_where_the_slowest_group_is() {
    let hidden = |number: usize| ListPoint {
        after: format!("{number:03}").into(),
        after_version: None,
        after_hidden: true,
    };
    let mut merge = Merge::new(2, hidden(0), 1000, false).within(PageLimits::CLIENT);
    for round in 1..=25 {
        assert!(matches!(merge.step(), MergeStep::Ask(asks) if asks.len() == 2));
        for group in 0..2 {
            let resume = Some(hidden(round * (2 - group)));
            merge.feed(
                group,
                minikv_base::types::ListPage {
                    items: Vec::new(),
                    truncated: true,
                    resume,
                },
            );
        }
    }
    let MergeStep::Page(page) = merge.step() else {
        panic!("the page does not end")
    };
    assert!(
        page.truncated
            && page
                .resume
                .is_some_and(|at| at.after_hidden && at.after == "025")
    );
}

fn merged_page(
    w: &World,
    b: BucketId,
    groups: &[Vec<VShard>],
    request: &ListRequest,
    from: ListPoint,
) -> minikv_base::types::ListPage {
    let mut merge = Merge::new(groups.len(), from, request.max as usize, request.versions);
    loop {
        match merge.step() {
            MergeStep::Page(page) => return page,
            MergeStep::Ask(asks) => {
                for (group, at) in asks {
                    // The first request to a group is for its share of the page only.
                    let request = ListRequest {
                        max: request.max / 5 + 2,
                        after: at.after,
                        after_version: at.after_version,
                        after_hidden: at.after_hidden,
                        ..request.clone()
                    };
                    let page = list_versions::page(
                        &w.rows,
                        &groups[group],
                        b,
                        &request,
                        &Decisions::new(),
                    )
                    .unwrap();
                    let Lookup::Known(page) = page else { panic!() };
                    merge.feed(group, page);
                }
            }
        }
    }
}
