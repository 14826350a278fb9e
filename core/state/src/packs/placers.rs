//! Records the last entry in which each process placed a fragment: rows `placer`.
//!
//! A group that is rolled back reuses its indexes, so a file's index does not show which history
//! placed it. But the rollback has ended the leader's process, and a nonce begins with that process's
//! random tag. A file that is newer than its tag's row is therefore from a lost entry, however far
//! the group has advanced since.
//!
//! Always true: once the record has begun, every placement updates the row of its tag.
//!
//! Elsewhere: the verdict on such a file (`read::packs`), the tags (`drives::leader`).

use minikv_proto::packs::Placer;

use crate::apply_context::{ApplyContext, Stop};
use crate::apply_result::Done;
use crate::keys;

impl ApplyContext<'_> {
    pub(super) fn record_placers(&mut self) -> Result<Done, Stop> {
        if self.ledger.get(&keys::placers_since())?.is_none() {
            let entry = self.as_placer()?;
            self.ledger.put_row(keys::placers_since(), &entry)?;
        }
        Ok(Done::Nothing)
    }

    pub(super) fn note_placer(&mut self, nonce: u64) -> Result<(), Stop> {
        if self.ledger.get(&keys::placers_since())?.is_some() {
            let entry = self.as_placer()?;
            self.ledger.put_row(keys::placer(nonce), &entry)?;
        }
        Ok(())
    }

    fn as_placer(&mut self) -> Result<Placer, Stop> {
        let entry = self.stage_id()?;
        Ok(Placer {
            incarnation: entry.incarnation,
            index: entry.index,
        })
    }
}
