//! `minikv repair`: reads everything, waits for damaged or missing data to be repaired, and gives
//! advice for the rest.
//!
//! Always true:
//! * it repairs nothing itself: files are restored from their mirror copies
//!   (`background::mirror_repair`), damaged or missing data is fetched from other replicas
//!   (`repair`), and fragments are rebuilt by their group's leader (`minikv-drives`). All start as
//!   soon as damage is found;
//! * it deletes nothing;
//! * data counts as repaired once it has been read back from this disk, and a fragment once its
//!   replacement is durable.

use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use minikv_cluster::store::repair_queue::ReferencedData;

use super::drives::has_offline_drive;
use super::inspect::{DamageFinding, DamageSubject, packed_run};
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
            let mut pending = inspected
                .found
                .iter()
                .zip(&repaired)
                .filter(|(_, repaired)| !**repaired);
            if !pending.any(|(found, _)| self.may_be_repaired(&found.subject))
                || clock::now() - progress_at > PROGRESS_TIMEOUT
            {
                break;
            }
            clock::sleep(CHECK_INTERVAL).await;
        }
        let may_return = self.may_have_offline_drive().await;
        let reports = inspected.found.into_iter().zip(repaired);
        let reports = reports.map(|(found, repaired)| DamageReport {
            fix: (!repaired).then(|| self.advice(&found.subject, may_return)),
            what: found.what,
            object: found.object,
            repaired,
        });
        let damage = reports.collect();
        run.note(|report| report.damage = damage);
        Ok(())
    }

    pub(super) async fn may_have_offline_drive(&self) -> bool {
        match self.drive_topology().await {
            Ok(topology) => topology.is_some_and(|topology| has_offline_drive(&topology)),
            Err(_) => true,
        }
    }

    /// Whether waiting may help.
    fn may_be_repaired(&self, subject: &DamageSubject) -> bool {
        match subject {
            DamageSubject::Fragment(_) => true,
            DamageSubject::Drive(_) | DamageSubject::Unchecked => false,
            // By now, a standalone node has repaired everything that has a mirror copy.
            _ => self.transport.is_some(),
        }
    }

    fn is_packed(&self, group: GroupId, named: &ReferencedData) -> bool {
        let group = self.router.groups.find(group);
        group.is_some_and(|group| matches!(packed_run(&*group.replica.view(), named), Ok(Some(_))))
    }

    /// What an operator can do about something that could not be repaired. `may_return`: an offline
    /// drive may hold data that is missing.
    pub(super) fn advice(&self, about: &DamageSubject, may_return: bool) -> String {
        let give_up = "write the object again, restore it from a backup, or delete it";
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
            DamageSubject::Drive(number) => format!(
                "reconnect drive {number}, or rebuild its data on a new disk: minikv drive replace {number} PATH"
            ),
            DamageSubject::Fragment(_) => {
                "damaged fragments are rebuilt in the background; `minikv erasure status` shows the progress".to_owned()
            }
            DamageSubject::Unchecked => {
                "resolve the problems that `minikv status` shows, then run `minikv repair` again".to_owned()
            }
            DamageSubject::Content { named, .. } if may_return && (is_alone || matches!(named, ReferencedData::Run(_))) => {
                "keep the listed objects, and reconnect the drives that `minikv drive ls` shows as offline or lost".to_owned()
            }
            DamageSubject::Content { group, named, .. } if self.is_packed(*group, named) => give_up.to_owned(),
            _ if !is_alone => ask_others.to_owned(),
            DamageSubject::Segment(..) => {
                "put the file back, or overwrite, restore or delete the objects that are listed here".to_owned()
            }
            DamageSubject::Content { .. } | DamageSubject::Damaged(ScrubFinding::Item(_)) => give_up.to_owned(),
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
