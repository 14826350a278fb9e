//! Reports and surveys that are cheap enough to repeat every few seconds.
//!
//! Always true: a survey is reused only while the same drives are online.

use std::time::Duration;

use minikv_base::env::clock::{self, Instant};
use minikv_base::ids::DriveId;

use super::DriveManager;
use super::surveys::Surveys;
use crate::plan::topology::{NodeReports, Topology};

/// A survey reads every pack row, so it is reused for one millisecond per pack, up to this time.
const MAX_REUSE: Duration = Duration::from_secs(300);

/// How much work an overview may cause.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Freshness {
    /// Checks the drives, and scans all packs.
    Current,
    /// Checks the drives.
    Probed,
    /// Does no I/O on drives.
    LastSeen,
}

pub(super) struct RecentSurveys {
    until: Instant,
    online: Vec<DriveId>,
    surveys: Surveys,
}

impl DriveManager {
    pub(super) async fn reports(&self, freshness: Freshness) -> NodeReports {
        if freshness != Freshness::LastSeen {
            return self.probed_reports().await;
        }
        let mut reports = self.node.request_reports(false).await;
        if !self.node.id.is_gateway() {
            reports.insert(self.node.id, self.last_report());
        }
        reports
    }

    pub(super) async fn surveys(&self, topology: &Topology, freshness: Freshness) -> Surveys {
        let online = topology.drives.values().filter(|drive| drive.is_online);
        let online: Vec<DriveId> = online.map(|drive| drive.id).collect();
        if freshness != Freshness::Current
            && let Some(recent) = &*self.recent_surveys.lock()
            && recent.online == online
            && clock::now() < recent.until
        {
            return recent.surveys.clone();
        }
        let surveys = self.survey_all(topology).await;
        let packs = surveys.found.iter().map(|survey| survey.packs).sum();
        *self.recent_surveys.lock() = surveys.missing.is_empty().then(|| RecentSurveys {
            until: clock::now() + Duration::from_millis(packs).min(MAX_REUSE),
            online,
            surveys: surveys.clone(),
        });
        surveys
    }
}
