//! Deletes a key, which may only add a delete marker, or permanently deletes one of its versions.

use minikv_base::ids::VersionId;
use minikv_base::types::Deleted;
use minikv_base::types::content::Malformed;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, WriteTarget};
use super::apply_result::Done;
use super::conditions;
use super::version::VersionRef;

impl ApplyContext<'_> {
    pub fn delete(&mut self, delete: &wire::Delete) -> Result<Done, Stop> {
        let write_target = self.write_target(delete.target.as_ref())?;
        let current = self.current(&write_target)?;
        conditions::check_delete(delete.conditions.as_ref(), current.version.as_ref())?;
        let existed = current
            .version
            .as_ref()
            .is_some_and(|version| !version.delete_marker);
        let marker = if write_target.preserved.is_some() {
            let mut marker = self.delete_marker(&write_target, &current)?;
            self.preserve(&write_target, &current, &mut marker)?;
            self.install(&write_target, current, marker.clone(), 0)?;
            Some(marker)
        } else {
            self.delete_key(&write_target, current)?
        };
        Ok(Done::Deleted(Deleted {
            marker: marker
                .as_ref()
                .map(|marker| VersionId::seal(write_target.vshard, marker.seq)),
            marker_is_null: marker.is_some_and(|marker| marker.null),
            removed_marker: false,
            existed,
        }))
    }

    /// Without versioning, removes the key. Otherwise adds a delete marker, even where there was no object.
    pub(crate) fn delete_key(
        &mut self,
        write_target: &WriteTarget,
        current: row::Current,
    ) -> Result<Option<row::Version>, Stop> {
        if write_target.versioning == row::Versioning::Off {
            if let Some(gone) = current.version.clone() {
                self.remove(write_target, current, gone)?;
            }
            return Ok(None);
        }
        let marker = self.delete_marker(write_target, &current)?;
        self.install(write_target, current, marker.clone(), 0)?;
        Ok(Some(marker))
    }

    pub fn delete_version(&mut self, delete: &wire::DeleteVersion) -> Result<Done, Stop> {
        let write_target = self.write_target(delete.target.as_ref())?;
        let current = self.current(&write_target)?;
        let version = match delete.version.ok_or(Malformed("no version"))? {
            wire::delete_version::Version::Null(_) => VersionRef::Null,
            wire::delete_version::Version::Seq(seq) => VersionRef::Seq(seq),
        };
        let found = self.find_named(&write_target, &current, version)?;
        conditions::check(delete.conditions.as_ref(), found.as_ref())?;
        let Some(gone) = found else {
            return Ok(Done::Deleted(Deleted::default()));
        };
        let deleted = Deleted {
            removed_marker: gone.delete_marker,
            existed: true,
            ..Deleted::default()
        };
        self.bypass_governance = delete.bypass_governance;
        self.remove(&write_target, current, gone)?;
        Ok(Done::Deleted(deleted))
    }
}
