//! `minikv repair`: reads everything, waits until what is damaged or missing was repaired, and says what to do about the rest.
//!
//! Always true:
//! * it repairs nothing itself: files are written again from their twins (`background::twin_repair`), and bytes of other members
//!   replace those that are damaged or missing here (`repair`). Both begin as soon as damage is found;
//! * something counts as repaired when it was read back from this disk.

use std::time::Duration;

use super::inspect::{Found, Subject};
use super::{DamageReport, Phase, Run};
use crate::env::clock;
use crate::ids::GroupId;
use crate::node::Node;
use crate::node::background::Damaged;
use crate::types::KvError;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long other nodes may repair nothing before the rest is given up.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

impl Node {
    pub(super) async fn repair(&self, run: &Run) -> Result<(), KvError> {
        let inspected = self.inspect(run, true).await?;
        // What rows name and this node lacks is fetched after a search through all rows.
        let missing = |found: &Found| matches!(found.subject, Subject::Content { .. });
        if inspected.found.iter().any(missing) {
            let groups = self.router.groups.data();
            groups.for_each(|group| group.replica.repair_queue.push_everything());
        }
        let mut repaired = vec![false; inspected.found.len()];
        let mut progress_at = clock::now();
        loop {
            if let Err(error) = self.repair_from_twins().await {
                tracing::warn!(%error, "cannot repair files from their mirror copies");
            }
            let before = count(&repaired);
            for (found, repaired) in inspected.found.iter().zip(&mut repaired) {
                *repaired = *repaired || self.is_repaired(&found.subject).await;
            }
            let done = count(&repaired);
            run.progress(Phase::Repairing, done as u64, repaired.len() as u64);
            if done > before {
                progress_at = clock::now();
            }
            // A node that is alone has repaired everything by now that has a second copy.
            let is_alone = self.transport.is_none();
            if done == repaired.len() || is_alone || clock::now() - progress_at > PROGRESS_TIMEOUT {
                break;
            }
            clock::sleep(CHECK_INTERVAL).await;
        }
        let reports = inspected.found.into_iter().zip(repaired);
        let reports = reports.map(|(found, repaired)| DamageReport {
            fix: (!repaired).then(|| self.advice(&found.subject)),
            what: found.what,
            object: found.object,
            repaired,
        });
        let damage = reports.collect();
        run.note(|report| report.damage = damage);
        Ok(())
    }

    /// What an operator can do about something that could not be repaired.
    fn advice(&self, about: &Subject) -> String {
        let ask_others =
            "see that all nodes run (`minikv cluster status`), then run `minikv repair` again";
        let recover = |group: GroupId| {
            format!(
                "`minikv recover --group {}` on the stopped server says what is lost",
                group.0
            )
        };
        let is_alone = self.transport.is_none();
        match about {
            Subject::Spot => {
                "nothing, if no object is named here: these bytes are probably not needed any more"
                    .to_owned()
            }
            Subject::File(_) => "restore the file from a copy of the data directory".to_owned(),
            _ if !is_alone => ask_others.to_owned(),
            Subject::Segment(..) => {
                "put the file back, or overwrite, restore or delete the objects that are listed here".to_owned()
            }
            Subject::Content { .. } | Subject::Damaged(Damaged::Item(_)) => {
                "write the object again, restore it from a backup, or delete it".to_owned()
            }
            Subject::Damaged(Damaged::Entry(group, _)) | Subject::Group(group) => recover(*group),
            Subject::Damaged(Damaged::File(..)) => {
                "both copies are damaged: restore the data directory from a backup".to_owned()
            }
        }
    }
}

fn count(repaired: &[bool]) -> usize {
    repaired.iter().filter(|repaired| **repaired).count()
}
