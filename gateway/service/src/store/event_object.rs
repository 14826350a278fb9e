//! Reads the details of an event's object that the change feed lacks.

use minikv_cluster::kv::Kv;
use minikv_model::object::event_object::EventObject;

use super::{Bucket, ChangeKind, KeyChange, KvError, VersionSelector};

pub async fn read(kv: &Kv, bucket: &Bucket, change: &KeyChange) -> Result<EventObject, KvError> {
    let which = VersionSelector::Id(change.version);
    match kv.head(bucket, &change.key, &which).await {
        Ok(Some(version)) => Ok(EventObject::from_version(&version.new)),
        // Damage is reported when the object is read, and must not block events.
        Ok(None) | Err(KvError::Damaged { .. }) => Ok(without_version(change)),
        Err(error) => Err(error),
    }
}

/// A change of tags or locks has only the stored size, which may not be the one that clients see.
pub(crate) fn without_version(change: &KeyChange) -> EventObject {
    match change.kind {
        ChangeKind::Tags | ChangeKind::Lock => EventObject::default(),
        _ => EventObject::from_change(change),
    }
}
