//! Bucket snapshots: named moments of a versioned bucket, whose versions cannot be removed.
//!
//! A snapshot has a record in group 0 (`catalog`), and for each shard a *cut*: the highest sequence
//! that it includes (`cuts`). For each key, it *shows* the newest version at or below the cut. A
//! transaction across all groups creates it:
//!
//! ```text
//!   begin     group 0 closes the bucket to changes
//!   prepare   each data group closes it to writes, and takes its cuts once no intent remains
//!   commit    group 0 records the snapshot
//!   finish    each data group records its cuts, and reopens the bucket
//! ```
//! Always true:
//! * at the commit, the bucket is closed and free of intents in all groups at once;
//! * no row of a snapshot refers to object data, so a backup tool need not understand them.
//!
//! Elsewhere: the coordinator (`directory::snapshot_creation`), schedules and orphaned cuts
//! (`leader::bucket_snapshots`).

pub mod catalog;
pub mod cuts;

use minikv_base::ids::{BucketId, GroupId, TxnId};
use minikv_base::types::content::Malformed;
use minikv_proto::bucket_snapshot::{Command, Part, command::What};
use minikv_proto::row;

use crate::apply_context::{ApplyContext, Stop};
use crate::apply_result::Done;
use crate::intent::TxnRef;
use crate::keys;

impl ApplyContext<'_> {
    pub(crate) fn snapshot_command(&mut self, command: Command) -> Result<Done, Stop> {
        let bucket = BucketId(command.bucket);
        match command
            .what
            .ok_or(Malformed("command for a bucket snapshot"))?
        {
            What::Begin(begin) => self.begin_snapshot(bucket, begin),
            What::Prepare(prepare) => self.prepare_snapshot(bucket, &prepare),
            What::Delete(name) => self.delete_snapshot(bucket, &name),
            What::DropCuts(list) => self.drop_cuts(bucket, |id| list.ids.contains(id)),
            What::SetSchedule(set) => self.set_snapshot_schedule(bucket, set.schedule),
        }
    }

    /// The `prepared` row lets writers and sweepers finish this part like any other.
    fn put_snapshot_part(&mut self, txn: &TxnRef, part: &Part) -> Result<(), Stop> {
        let prepared = row::Prepared {
            txn: Some(txn.to_row()),
            prepared_ms: self.now_ms,
            ..row::Prepared::default()
        };
        self.ledger.put_row(keys::prepared(txn.id), &prepared)?;
        Ok(self.ledger.put_row(keys::snapshot_part(txn.id), part)?)
    }

    /// Does nothing unless the transaction creates a snapshot.
    pub(crate) fn finish_snapshot(&mut self, txn: TxnId, committed: bool) -> Result<(), Stop> {
        let key = keys::snapshot_part(txn);
        let Some(part) = self.ledger.row::<Part>(&key)? else {
            return Ok(());
        };
        self.ledger.delete(key)?;
        let (bucket, snapshot) = (BucketId(part.bucket), part.snapshot.unwrap_or_default());
        if self.group.id == GroupId::DIRECTORY {
            // Reopens the bucket.
            self.finish_close_name(bucket, false)?;
            if committed {
                self.record_snapshot(bucket, snapshot)?;
            }
        } else {
            self.bucket_or_new(bucket)?.closing = None;
            // A committed part lacks its cuts only if this group has lost entries.
            if committed && let Some(cuts) = part.cuts {
                self.record_cuts(bucket, snapshot.id, &cuts)?;
            }
        }
        Ok(())
    }
}
