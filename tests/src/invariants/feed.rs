//! Replaying the change feed yields what is stored, and each change starts from the revision that
//! the previous one left.
//!
//! Elsewhere: the feed's readers (`cluster::watchers`).

use std::collections::BTreeMap;

use bytes::Bytes;
use minikv_base::ids::{BucketId, GroupId};
use minikv_cluster::kv::{ChangeKind, FeedPosition, KeyChange, Revision, VersionId};

/// Changes, keyed by their position in the feed.
pub type ReceivedChanges = BTreeMap<(GroupId, FeedPosition), KeyChange>;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplayedVersion {
    pub id: VersionId,
    pub is_null: bool,
    pub is_marker: bool,
}

/// The versions of all keys, newest first. Keys without versions are omitted.
pub type VersionsByKey = BTreeMap<(BucketId, Bytes), Vec<ReplayedVersion>>;

/// `told` is every change since the store was empty. `stored` is what a listing shows now.
pub fn check(told: &ReceivedChanges, stored: &VersionsByKey) -> Vec<String> {
    let (mut keys, mut broken) = (VersionsByKey::new(), Vec::new());
    for change in told.values() {
        let name = (change.bucket, change.key.clone());
        let versions = keys.entry(name).or_default();
        let missed = newest(versions) != change.before;
        apply(versions, change);
        if missed || newest(versions) != change.after {
            let key = String::from_utf8_lossy(&change.key);
            broken.push(format!("gap in the feed at {key}: {change:?}"));
            // One gap invalidates everything after it.
            return broken;
        }
    }
    keys.retain(|_, versions| !versions.is_empty());
    let names = keys.keys().chain(stored.keys());
    if let Some(name) = names
        .into_iter()
        .find(|name| keys.get(name) != stored.get(name))
    {
        let (followed, there) = (keys.get(name), stored.get(name));
        broken.push(format!(
            "the feed yields {followed:?} for {name:?}, but the store has {there:?}"
        ));
    }
    broken
}

fn newest(versions: &[ReplayedVersion]) -> Option<Revision> {
    versions.first().map(|version| Revision::of(version.id))
}

fn apply(versions: &mut Vec<ReplayedVersion>, change: &KeyChange) {
    match change.kind {
        ChangeKind::Put | ChangeKind::DeleteMarker => {
            versions.retain(|known| !(known.is_null && change.is_null));
            let written = ReplayedVersion {
                id: change.version,
                is_null: change.is_null,
                is_marker: change.kind == ChangeKind::DeleteMarker,
            };
            versions.insert(0, written);
        }
        ChangeKind::Delete | ChangeKind::RemoveVersion => {
            versions.retain(|known| known.id != change.version);
        }
        ChangeKind::Tags | ChangeKind::Lock => {}
    }
}

#[cfg(test)]
mod tests {
    use minikv_cluster::kv::ChangeCause;

    use super::*;

    /// A key is written three times.
    fn history() -> (ReceivedChanges, VersionsByKey) {
        let (bucket, key) = (BucketId(1), Bytes::from_static(b"k"));
        let change = |number: u64| {
            let revision = Revision(number << 12);
            let position = FeedPosition {
                incarnation: 1,
                index: number,
                ordinal: 0,
            };
            let change = KeyChange {
                bucket,
                key: key.clone(),
                kind: ChangeKind::Put,
                cause: ChangeCause::Request,
                revision,
                before: (number > 1).then(|| Revision((number - 1) << 12)),
                after: Some(revision),
                uncovered_is_marker: None,
                content: None,
                txn: None,
                origin: Bytes::new(),
                meta: Bytes::new(),
                version: revision.version_of(bucket, &key),
                is_null: true,
                size: 0,
                etag: String::new(),
                time_ms: 0,
                group: GroupId(1),
                position,
            };
            ((GroupId(1), position), change)
        };
        let told: ReceivedChanges = (1..=3).map(change).collect();
        let last = ReplayedVersion {
            id: Revision(3 << 12).version_of(bucket, &key),
            is_null: true,
            is_marker: false,
        };
        (told, VersionsByKey::from([((bucket, key), vec![last])]))
    }

    #[test]
    fn missing_change_is_detected() {
        let (told, stored) = history();
        assert_eq!(check(&told, &stored), Vec::<String>::new());
        for place in told.keys() {
            let mut without = told.clone();
            without.remove(place);
            assert_eq!(check(&without, &stored).len(), 1, "{place:?}");
        }
        assert_eq!(check(&told, &VersionsByKey::new()).len(), 1);
    }
}
