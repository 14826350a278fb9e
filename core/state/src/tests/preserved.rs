//! Versions that keep their ID and time from another store.

use minikv_base::ids::{VShard, VersionId};
use minikv_base::types::preserved::{Preserved, alias_of};
use minikv_base::types::{Conditions, Refusal, VersionSelector, Versioning};
use minikv_proto::entry as wire;
use minikv_storage::engine::View;

use super::golden::{B, KEY, V, check, check_row};
use super::world::World;
use crate::apply_result::{ApplyResult, Done};
use crate::entry::Body;
use crate::preserved::{history_start, seq_of_alias};
use crate::{keys, read};

const ID: &str = "3f1e7c52-9d0b-4a6e-8c11-5b2f0d9a7e44";

fn versioned() -> World {
    let mut world = World::new();
    world.bucket(B.0, Versioning::Enabled);
    world
}

fn import(world: &mut World, id: &str, modified_ms: u64) -> ApplyResult {
    let preserved = Preserved {
        id: Some(id.to_owned()),
        modified_ms,
        ..Preserved::default()
    };
    let mut body = world.put_body(B, "k", id, &Conditions::default());
    if let Body::Put(put) = &mut body {
        put.target.as_mut().unwrap().origin = preserved.followed_by(b"");
    }
    world.propose(body, id.as_bytes())
}

fn delete(world: &mut World, id: VersionId) -> bool {
    let body = Body::DeleteVersion(wire::DeleteVersion {
        target: world.target(B, "k"),
        version: Some(wire::delete_version::Version::Seq(id.seq())),
        ..Default::default()
    });
    matches!(world.done(body), Done::Deleted(deleted) if deleted.existed)
}

#[test]
fn golden_rows_of_preserved_versions() {
    let preserved = Preserved {
        id: Some(ID.to_owned()),
        modified_ms: 1_600_000_000_123,
        etag: Some("etag-1".to_owned()),
        imported_ms: 1_700_000_000_123,
    };
    let bytes = preserved.followed_by(b"rest");
    check("rows", "preserved", &[("prefix", &bytes)]);
    assert_eq!(Preserved::read(&bytes), Some(preserved));
    assert_eq!(Preserved::strip(&bytes), "rest");
    check_row(
        "preserved_id",
        keys::preserved_id(V, B, KEY, alias_of(ID)),
        &0x7001u64,
    );
    check_row(
        "history_start",
        keys::history_start(B),
        &1_600_000_000_123u64,
    );
}

#[test]
fn preserved_id_is_unique_and_is_deleted_with_its_version() {
    let mut world = versioned();
    import(&mut world, ID, 5);
    assert_eq!(
        import(&mut world, ID, 4),
        ApplyResult::Refused(Refusal::PreconditionFailed)
    );
    assert_eq!(history_start(&world.rows, B).unwrap(), Some(5));
    let found = world
        .find(B, "k", VersionSelector::Id(alias_of(ID)))
        .unwrap();
    assert_eq!(found.modified_ms, 5);
    assert!(delete(&mut world, found.id));
    assert_eq!(
        seq_of_alias(&world.rows, B, b"k", alias_of(ID)).unwrap(),
        None
    );
    world.check();
}

/// A scan would report the damage.
#[test]
fn lookup_by_a_preserved_id_reads_no_other_old_version() {
    let mut world = versioned();
    let ids = [1, 2, 3, 4].map(|n| format!("{ID}{n}"));
    for id in &ids {
        import(&mut world, id, 5);
    }
    let find = |world: &World, id| world.find(B, "k", VersionSelector::Id(alias_of(id)));
    for other in [&ids[0], &ids[2]] {
        let seq = find(&world, other).unwrap().id.seq();
        world.rows.0.insert(
            keys::older(VShard::of(B, b"k"), B, b"k", seq),
            vec![0xFF].into(),
        );
    }
    assert_eq!(find(&world, &ids[1]).unwrap().new.etag, ids[1]);
    assert_eq!(find(&world, ID), None);
}

#[test]
fn preserved_ids_of_another_minikv_are_never_issued_again() {
    let (mut source, mut world) = (versioned(), versioned());
    let ids = [(); 6].map(|()| source.put(B, "k", "x").id);
    for id in &ids[3..] {
        import(&mut world, &id.to_string(), 5);
    }
    for _ in 0..6 {
        assert!(!ids.contains(&world.put(B, "k", "local").id));
    }
    for id in &ids[3..] {
        let found = world.find(B, "k", VersionSelector::Id(*id)).unwrap();
        assert_eq!(found.new.etag, id.to_string());
        assert!(delete(&mut world, *id) && !delete(&mut world, *id));
    }
    let taken = world.get(B, "k").unwrap().id;
    for id in [taken, VersionId::seal(VShard::of(B, b"k"), u64::MAX)] {
        assert!(matches!(
            import(&mut world, &id.to_string(), 5),
            ApplyResult::Refused(_)
        ));
    }
    world.check();
}

#[test]
fn preserved_time_does_not_age_a_version_written_here() {
    let mut world = versioned();
    let local = world.put(B, "k", "local");
    import(&mut world, ID, 5);
    assert_eq!(world.get(B, "k").unwrap().modified_ms, local.modified_ms);
}

#[test]
fn backups_stamp_preserved_content_with_the_time_of_its_import() {
    let mut world = versioned();
    import(&mut world, ID, 5);
    let key = keys::current(VShard::of(B, b"k"), B, b"k");
    let row = world.rows.get(&key).unwrap().unwrap();
    assert_eq!(
        read::contents_of_row(&key, row).unwrap()[0].modified_ms,
        world.now_ms
    );
}
