//! The first copy, which may take many attempts while the primary keeps changing.
//!
//! ```text
//!   commit the rows of each group ─ free the data that they do not need ─ fetch the data that they need
//! ```
//! Unlike a later round, it has no complete copy to protect. It therefore commits rows as they
//! arrive, and so learns which data of earlier attempts is obsolete before it needs the space.
//!
//! Always true: the reference index matches the rows, but until the first round is committed, the
//! rows may be of several holds, and their data may be absent without being listed as missing.

use std::time::Duration;

use bytes::Bytes;

use super::primary::HeldGroup;
use super::references::REFERENCED;
use super::{RoundReport, Standby, StandbyError};

impl Standby {
    /// Afterward, the rows are those of the hold, and their data is stored or listed as missing.
    pub(super) async fn first_copy(
        &mut self,
        groups: &[HeldGroup<'_>],
        report: &mut RoundReport,
    ) -> Result<(), StandbyError> {
        for held in groups {
            self.commit_rows(held, report).await?;
        }
        if self.free(None).await? > 0 {
            self.compact(Duration::ZERO).await?;
        }
        let mut cursor = Bytes::new();
        while let Some(items) = self.references.page(REFERENCED, &mut cursor)? {
            let mut absent = Vec::new();
            for item in items {
                if !self.is_stored(&item)? {
                    absent.push(item);
                }
            }
            for item in self.fetch_from(groups, absent, report).await? {
                self.references.set_missing(&item, true)?;
            }
            self.end_page().await?;
        }
        self.checkpoint_missing().await
    }

    /// If the primary fails, keeps the pages that have arrived.
    async fn commit_rows(
        &mut self,
        held: &HeldGroup<'_>,
        report: &mut RoundReport,
    ) -> Result<(), StandbyError> {
        let mut journal = self.begin_journal()?;
        let copied = self.copy_group(held, &mut journal, report).await;
        journal.len = journal.page_end;
        if journal.len > 0 && matches!(copied, Ok(()) | Err(StandbyError::Primary(_))) {
            self.commit(&journal, None, None).await?;
        }
        copied
    }
}
