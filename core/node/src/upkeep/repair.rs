//! `minikv repair`: reads everything, waits for damaged or missing data to be repaired, and gives
//! advice for the rest.
//!
//! Always true:
//! * it repairs nothing itself: files are restored from their mirror copies
//!   (`background::mirror_repair`), and damaged or missing data is fetched from other replicas
//!   (`repair`). Both start as soon as damage is found;
//! * data counts as repaired once it has been read back from this disk.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::KvError;

use super::inspect::{DamageFinding, DamageSubject};
use super::{DamageReport, Phase, UpkeepProgress};
use crate::Node;
use crate::background::ScrubFinding;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait without progress from other nodes before giving up.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(30);

impl Node {
    pub(super) async fn repair(&self, run: &UpkeepProgress) -> Result<(), KvError> {
        let inspected = self.inspect(run, true).await?;
        // If referenced data is missing here, queue a scan of all rows, which fetches it.
        let missing =
            |found: &DamageFinding| matches!(found.subject, DamageSubject::Content { .. });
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
            // By now, a standalone node has repaired everything that has a mirror copy.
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
    fn advice(&self, about: &DamageSubject) -> String {
        let ask_others = "check that all nodes are running (`minikv cluster status`), then run `minikv repair` again";
        let recover = |group: GroupId| {
            format!(
                "stop the server and run `minikv recover --group {}` to see what is lost",
                group.0
            )
        };
        let is_alone = self.transport.is_none();
        match about {
            DamageSubject::Spot => {
                "no action is needed if no object is listed here: this data is probably no longer in use"
                    .to_owned()
            }
            DamageSubject::File(_) => "restore the file from a copy of the data directory".to_owned(),
            _ if !is_alone => ask_others.to_owned(),
            DamageSubject::Segment(..) => {
                "put the file back, or overwrite, restore or delete the objects that are listed here".to_owned()
            }
            DamageSubject::Content { .. } | DamageSubject::Damaged(ScrubFinding::Item(_)) => {
                "write the object again, restore it from a backup, or delete it".to_owned()
            }
            DamageSubject::Damaged(ScrubFinding::Entry(group, _)) | DamageSubject::Group(group) => recover(*group),
            DamageSubject::Damaged(ScrubFinding::File(..)) => {
                "both copies are damaged: restore the data directory from a backup".to_owned()
            }
        }
    }
}

fn count(repaired: &[bool]) -> usize {
    repaired.iter().filter(|repaired| **repaired).count()
}
