//! Tags may change while the version stays the same.
//!
//! Always true: the version's data, ETag, time and ID do not change. The tags go to the version
//! that is newest (or specified) when the entry is applied, so tagging is ordered with
//! concurrent overwrites. A partial update includes the tags that it read; if they
//! have changed since, nothing happens.

use minikv_base::types::Refusal;
use minikv_base::types::content::Malformed;
use minikv_proto::{entry as wire, row};

use super::apply_context::{ApplyContext, Stop, WriteTarget, written};
use super::apply_result::Done;
use super::keys;
use super::put::MAX_TAGS;
use super::version::VersionRef;

impl ApplyContext<'_> {
    pub fn set_tags(&mut self, set: &wire::SetTags) -> Result<Done, Stop> {
        if set.tags.len() > MAX_TAGS {
            return Err(Malformed("tags too large").into());
        }
        let write_target = self.write_target(set.target.as_ref())?;
        let current = self.current(&write_target)?;
        let named = set.version.map(|version| match version {
            wire::set_tags::Version::Null(_) => VersionRef::Null,
            wire::set_tags::Version::Seq(seq) => VersionRef::Seq(seq),
        });
        let found = self.find_object(&write_target, &current, named)?;
        if set
            .replaces
            .as_ref()
            .is_some_and(|tags| *tags != found.tags)
        {
            return Err(Refusal::PreconditionFailed.into());
        }
        let tagged = row::Version {
            tags: set.tags.clone(),
            ..found
        };
        let answer = Done::Written(written(&write_target, &tagged));
        self.note_altered(&write_target, row::ChangeKind::Tags, &current, &tagged)?;
        self.put_back(&write_target, current, tagged)?;
        Ok(answer)
    }

    /// Writes a changed version back to where `find` found it.
    pub fn put_back(
        &mut self,
        write_target: &WriteTarget,
        mut current: row::Current,
        version: row::Version,
    ) -> Result<(), Stop> {
        match current
            .version
            .as_mut()
            .filter(|newest| newest.seq == version.seq)
        {
            Some(newest) => {
                *newest = version;
                self.put_current(write_target, &current)
            }
            None => Ok(self.ledger.put_row(
                keys::older(
                    write_target.vshard,
                    write_target.bucket,
                    &write_target.key,
                    version.seq,
                ),
                &version,
            )?),
        }
    }
}
