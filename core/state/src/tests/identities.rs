//! Users, access keys and policies: a late or repeated write changes nothing.

use bytes::Bytes;
use minikv_base::ids::{GroupId, TenantId};
use minikv_proto::{entry as wire, row};

use super::world::*;
use crate::apply_result::{ApplyResult, TryAgain};
use crate::entry::Body;
use crate::{identity, read};

fn directory() -> World {
    let mut w = World::of(GroupId::DIRECTORY, Vec::new());
    w.done(Body::FoundCluster(wire::FoundCluster {
        id: Bytes::from_static(&[7; 16]),
        data_groups: 1,
        root_access_key: "root".to_owned(),
        root: Some(row::Credential::default()),
        first_node: Some(row::Node {
            id: 1,
            ..row::Node::default()
        }),
        ..wire::FoundCluster::default()
    }));
    w
}

fn put(revision: u64, value: Option<&'static str>) -> Body {
    Body::PutOpaque(wire::PutOpaque {
        table: u32::from(identity::TABLE),
        key: Bytes::from_static(b"alice"),
        value: value.map(|value| Bytes::from_static(value.as_bytes())),
        revision,
    })
}

fn stale(now: u64) -> ApplyResult {
    ApplyResult::TryAgain(TryAgain::StaleEpoch(now))
}

/// A late message must not revive a user's revoked key, even after the user was recreated.
#[test]
fn late_write_revives_nothing() {
    let mut w = directory();
    let alice = |w: &World| read::opaque(&w.rows, identity::TABLE, b"alice").unwrap();
    let changes = [Some("enabled"), None, Some("disabled"), None, None];
    for (at, value) in (0..).zip(changes) {
        assert_eq!(read::identity(&w.rows).unwrap(), at);
        w.done(put(at, value));
        let now = alice(&w);
        for (late, value) in (0..=at).zip(changes) {
            assert_eq!(w.answer(put(late, value)), stale(at + 1));
        }
        assert_eq!(w.answer(put(at + 2, Some("enabled"))), stale(at + 1));
        assert_eq!(alice(&w), now);
    }
    w.check();
}

/// An older build overwrites root's credentials unconditionally. Both forms stay supported.
#[test]
fn root_credentials_are_replaced_only_at_the_revision_that_was_read() {
    let mut w = directory();
    let credential = |secret: &str, identity| {
        Body::PutCredential(wire::PutCredential {
            access_key: "root".to_owned(),
            credential: Some(row::Credential {
                secret: secret.to_owned(),
                ..row::Credential::default()
            }),
            identity,
        })
    };
    let secret = |w: &World| read::credential(&w.rows, "root").unwrap().unwrap().secret;
    w.done(credential("one", None));
    assert_eq!(read::identity(&w.rows).unwrap(), 0);
    w.done(credential("two", Some(0)));
    assert_eq!(w.answer(credential("one", Some(0))), stale(1));
    assert_eq!(secret(&w), "two");
    w.done(credential("three", None));
    assert_eq!(secret(&w), "three");
}

/// A bucket or user that is created after the check blocks the deletion of its tenant.
#[test]
fn tenant_is_deleted_only_while_it_is_empty() {
    let mut w = directory();
    let tenant = row::DirectoryTenant {
        name: "acme".to_owned(),
        ..row::DirectoryTenant::default()
    };
    w.done(Body::PutTenant(wire::PutTenant {
        tenant: Some(tenant),
        delete: None,
    }));
    let bucket = |name: &str| {
        Body::CreateBucket(wire::CreateBucket {
            name: name.to_owned(),
            tenant: 2,
            ..wire::CreateBucket::default()
        })
    };
    let delete = |revision, identity, next_bucket| {
        Body::PutTenant(wire::PutTenant {
            tenant: Some(row::DirectoryTenant {
                id: 2,
                revision,
                ..row::DirectoryTenant::default()
            }),
            delete: Some(wire::DeleteTenant {
                identity,
                next_bucket,
            }),
        })
    };
    w.done(bucket("photos"));
    w.done(put(0, Some("enabled")));
    assert_eq!(w.answer(delete(1, 1, 1)), stale(2));
    assert_eq!(w.answer(delete(1, 0, 2)), stale(1));
    assert_eq!(w.answer(delete(9, 1, 2)), stale(1));
    w.done(delete(1, 1, 2));
    assert_eq!(read::tenant(&w.rows, TenantId(2)).unwrap(), None);
    assert_eq!(read::identity(&w.rows).unwrap(), 2);
    assert!(matches!(w.answer(bucket("more")), ApplyResult::Refused(_)));
}

/// Other nodes may have cached data at a revision that lost entries used.
#[test]
fn revisions_are_not_reused_after_lost_entries() {
    let mut w = directory();
    w.done(put(0, Some("enabled")));
    w.done(Body::RaiseIncarnation(wire::RaiseIncarnation {
        incarnation: 2,
    }));
    assert!(read::identity(&w.rows).unwrap() > 100);
}
