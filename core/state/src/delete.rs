//! Deletes a key, which may only add a delete marker, or permanently deletes its versions.

use minikv_base::ids::VersionId;
use minikv_base::types::Deleted;
use minikv_base::types::content::Malformed;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, WriteTarget};
use super::apply_result::{ApplyResult, Done, TryAgain};
use super::conditions;
use super::version::VersionRef;

/// The maximum number of items in a `DeleteVersions`, which may exceed `MAX_OPERATIONS`.
pub const MAX_DELETED: usize = 32;

/// A version that is about to be deleted permanently.
struct Removal {
    write_target: WriteTarget,
    current: row::Current,
    gone: row::Version,
}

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
        let removal = self.plan_removal(delete)?;
        self.carry_out_removal(removal)
    }

    /// Gives each item the result that it would have in an entry of its own, or a `TryAgain`.
    pub(crate) fn delete_versions(&mut self, batch: &wire::DeleteVersions) -> Result<Done, Stop> {
        if batch.items.len() > MAX_DELETED {
            return Err(Malformed("batch of deletes").into());
        }
        self.changes.is_long_entry = true;
        let mut results = Vec::with_capacity(batch.items.len());
        for (number, delete) in batch.items.iter().enumerate() {
            let earlier = &batch.items[..number];
            results.push(match self.plan_allowed_removal(delete, earlier) {
                Ok(removal) => ApplyResult::Done(self.carry_out_removal(removal)?),
                Err(Stop::Refused(refusal)) => ApplyResult::Refused(refusal),
                Err(Stop::TryAgain(again)) => ApplyResult::TryAgain(again),
                Err(stop @ Stop::Engine(_)) => return Err(stop),
            });
        }
        Ok(Done::Each(results))
    }

    /// Finds the version and checks the conditions. Changes no row.
    fn plan_removal(&mut self, delete: &wire::DeleteVersion) -> Result<Option<Removal>, Stop> {
        let write_target = self.write_target(delete.target.as_ref())?;
        let current = self.current(&write_target)?;
        let version = match delete.version.ok_or(Malformed("no version"))? {
            wire::delete_version::Version::Null(_) => VersionRef::Null,
            wire::delete_version::Version::Seq(seq) => VersionRef::Seq(seq),
        };
        let found = self.find_named(&write_target, &current, version)?;
        conditions::check(delete.conditions.as_ref(), found.as_ref())?;
        self.bypass_governance = delete.bypass_governance;
        Ok(found.map(|gone| Removal {
            write_target,
            current,
            gone,
        }))
    }

    /// Also checks the version's protection. `remove` does so only after it has changed rows, and one
    /// item of an entry cannot be undone.
    fn plan_allowed_removal(
        &mut self,
        delete: &wire::DeleteVersion,
        earlier: &[wire::DeleteVersion],
    ) -> Result<Option<Removal>, Stop> {
        let Some(removal) = self.plan_removal(delete)? else {
            return Ok(None);
        };
        let (write_target, gone) = (&removal.write_target, &removal.gone);
        self.check_lock(gone)?;
        let has_key = |other: &wire::DeleteVersion| {
            let target = other.target.as_ref();
            target.is_some_and(|target| target.key == write_target.key)
        };
        match self.check_snapshots(write_target, gone) {
            // This check sees the state before the entry. A marker is protected only while it hides a
            // version, and an earlier item may have removed the last one.
            Err(Stop::Refused(_)) if gone.delete_marker && earlier.iter().any(has_key) => {
                Err(TryAgain::NotYet.into())
            }
            checked => checked.map(|()| Some(removal)),
        }
    }

    fn carry_out_removal(&mut self, removal: Option<Removal>) -> Result<Done, Stop> {
        let Some(removal) = removal else {
            return Ok(Done::Deleted(Deleted::default()));
        };
        let deleted = Deleted {
            removed_marker: removal.gone.delete_marker,
            existed: true,
            ..Deleted::default()
        };
        self.remove(&removal.write_target, removal.current, removal.gone)?;
        Ok(Done::Deleted(deleted))
    }
}
