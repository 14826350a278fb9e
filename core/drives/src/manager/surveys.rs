//! Collects the surveys of all groups' packs from their leaders.
//!
//! Always true: a group whose leader does not respond is listed as missing.
//!
//! Elsewhere: surveying one group (`plan::health`), reusing surveys (`recent`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use minikv_base::env::{clock, task};
use minikv_base::ids::GroupId;
use minikv_base::types::KvError;
use minikv_proto::control::RebuildProgress;
use minikv_proto::drive::{self as wire, GroupSurvey, drive_request::What};
use minikv_storage::engine::unreadable;
use prost::Message;

use super::DriveManager;
use crate::plan::topology::Topology;
use crate::plan::{health, outlook};

/// A survey reads every pack row of the node's groups.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(20);

/// The surveys of the groups whose leaders responded.
#[derive(Clone)]
pub(super) struct Surveys {
    pub found: Vec<GroupSurvey>,
    pub missing: Vec<GroupId>,
    /// One for each node that responded.
    pub progress: Vec<RebuildProgress>,
}

impl Surveys {
    pub(super) fn complete(self) -> Result<Vec<GroupSurvey>, KvError> {
        match self.missing.first() {
            Some(group) => Err(KvError::Unavailable(format!(
                "the leader of {group} is not responding"
            ))),
            None => Ok(self.found),
        }
    }
}

impl DriveManager {
    pub(super) async fn survey_all(&self, topology: &Topology) -> Surveys {
        let online = topology.drives.values().filter(|drive| drive.is_online);
        let survey = &wire::Survey {
            online: online.map(|drive| drive.id.0).collect(),
        };
        let (mut found, mut progress) = (BTreeMap::new(), Vec::new());
        // The groups of a node that fails are reported as missing.
        let mut asked: futures::stream::FuturesUnordered<BoxFuture<_>> = Default::default();
        asked.push(Box::pin(async {
            let surveys = self.survey_led(survey).await.ok()?;
            Some((self.rebuild_progress(&surveys), surveys))
        }));
        for node in self.node.other_nodes() {
            let what = What::Survey(survey.clone());
            let answer = self.node.drives().ask(node, what, SURVEY_TIMEOUT);
            asked.push(Box::pin(async {
                let answer = answer.await.ok()?;
                Some((RebuildProgress::decode(answer.bytes).ok()?, answer.surveys))
            }));
        }
        let mut missing: Vec<GroupId> = self.node.router.map().groups().collect();
        // A node that is down is not waited for once the leaders have responded.
        while !missing.is_empty()
            && let Some(answer) = futures::StreamExt::next(&mut asked).await
        {
            let Some((of_node, surveys)) = answer else {
                continue;
            };
            progress.push(of_node);
            found.extend(surveys.into_iter().map(|survey| (survey.group, survey)));
            missing.retain(|group| !found.contains_key(&u32::from(group.0)));
        }
        let found = found.into_values().collect();
        Surveys {
            found,
            missing,
            progress,
        }
    }

    /// `surveys` are those of the groups that this node leads.
    pub(super) fn rebuild_progress(&self, surveys: &[GroupSurvey]) -> RebuildProgress {
        self.packer.rebuild.lock().progress(surveys, clock::now())
    }

    /// Surveys the groups that this node leads.
    pub(super) async fn survey_led(
        &self,
        asked: &wire::Survey,
    ) -> Result<Vec<GroupSurvey>, KvError> {
        let mut topology = self
            .node
            .topology_of(&self.node.drives().map(), &self.node.latest_reports());
        for drive in topology.drives.values_mut() {
            drive.is_online = asked.online.contains(&drive.id.0);
        }
        let (topology, mut surveys) = (Arc::new(topology), Vec::new());
        for group in self.node.led_groups() {
            let (view, topology, id) = (group.read().await?, topology.clone(), group.id);
            let surveyed = task::blocking(move || health::survey(&*view, id, &topology));
            surveys.push(surveyed.await.map_err(unreadable)?);
        }
        if !asked.online.is_empty() {
            outlook::discount_stalled(&mut surveys, &self.packer.surveys.lock());
        }
        Ok(surveys)
    }
}
