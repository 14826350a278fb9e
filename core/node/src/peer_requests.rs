//! Handles requests from this node's peers.
//!
//! Always true:
//! * a local replica sends no votes, entry acknowledgments or copy confirmations until enough of
//!   the group's voters have confirmed this boot, because the disk may be an old copy that has
//!   forgotten its votes. It also waits for their positions (`boot::vote_guard`);
//! * a replica that has rejoined a group votes only after applying everything that it may have
//!   acknowledged there earlier;
//! * a gateway may make only the requests that it needs to serve its clients (`gateways`);
//! * a request for a group without a local replica does not create one. Only the leader's `Host`
//!   does (`cluster::hosting`).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{BoxFuture, join_all};
use minikv_base::ids::{GroupId, NodeId};
use minikv_cluster::chunk::{fetch, receive};
use minikv_cluster::group::{Group, keepalive};
use minikv_cluster::leader::balance;
use minikv_cluster::repair::completeness;
use minikv_cluster::replica::SnapshotError;
use minikv_cluster::replica::peers::PeerFailure;
use minikv_drives::DriveManager;
use minikv_proto::drive;
use minikv_proto::peer::{self, peer_request, proposed, reply};
use minikv_proto::standby::{Compare, Difference};
use minikv_proto::{backup, row};
use minikv_state::cluster_version::ClusterVersion;

use super::boot::diverged::{self, DIVERGED};
use super::boot::exchange::ExchangeError;
use super::boot::known::voters_to_ask;
use super::boot::positions;
use super::cluster::HostError;
use super::migration::NO_BOOT;
use super::transport::{Inner, TransportPeers};

/// Requests for the node as a whole rather than for one of its replicas.
pub(super) trait NodeService: Send + Sync {
    /// Creates a replica of this group on this node.
    fn host(&self, group: GroupId, asked: peer::Host) -> BoxFuture<'_, Result<(), HostError>>;
    /// Durably records that the replica has caught up since rejoining, if it has.
    fn note_caught_up(&self, group: GroupId) -> BoxFuture<'_, Result<(), HostError>>;
    /// The members of a group, if this node leads it.
    fn members(&self, group: GroupId) -> BoxFuture<'_, peer::MembersResponse>;
    /// Reports which cluster versions this build supports and, if requested, locks older builds out
    /// of the disk.
    fn versions(
        &self,
        asked: peer::Versions,
    ) -> BoxFuture<'_, Result<peer::VersionsResponse, HostError>>;
    /// The state of this node's disk and replicas, for `cluster status`.
    fn report(&self) -> Result<peer::NodeReport, HostError>;
    /// `None` while the node starts or stops.
    fn condition(&self) -> Option<minikv_proto::control::Condition>;
    /// Admits a node to the cluster.
    fn admit(&self, node: row::Node) -> BoxFuture<'_, Result<peer::Joined, HostError>>;
    /// Reports this node's state for each group, after the loss of a majority.
    fn survey(&self, asked: peer::Survey) -> BoxFuture<'_, Result<peer::Surveyed, HostError>>;
    /// Holds groups for a backup, or reads them.
    fn backup(
        &self,
        asked: backup::BackupRequest,
    ) -> BoxFuture<'_, Result<backup::Answer, HostError>>;
    /// Compares held rows with those of a standby.
    fn compare(&self, request: Compare) -> BoxFuture<'_, Result<Difference, HostError>>;
    /// Serves a request about drives or packs.
    fn drive(&self, asked: drive::DriveRequest) -> BoxFuture<'_, Result<drive::Answer, HostError>>;
    /// This node's drives, once they are open.
    fn drives(&self) -> Option<Arc<DriveManager>>;
    /// Continues without the nodes that were declared lost.
    fn go_on(&self, asked: peer::GoOn) -> BoxFuture<'_, Result<(), HostError>>;
}

pub(super) fn failed(why: impl ToString) -> reply::What {
    reply::What::Failed(peer::Failed {
        why: why.to_string(),
    })
}

/// Why a part of a checkpoint is not sent.
fn not_sent(error: SnapshotError) -> reply::What {
    match error {
        SnapshotError::Gone(_) => reply::What::CheckpointGone(peer::CheckpointGone {}),
        error => failed(error),
    }
}

/// The response to a request type from a newer build.
pub(super) fn not_known_here(node: NodeId) -> reply::What {
    failed(PeerFailure::Unsupported.to_wire(node))
}

/// Requests that a removed node may still make, so that it learns of its removal.
fn concerns_removed_nodes(what: &peer_request::What) -> bool {
    matches!(
        what,
        peer_request::What::Boot(_) | peer_request::What::Directory(_)
    )
}

/// Whether the request asks for a vote or tells this node to campaign.
fn concerns_votes(what: &peer_request::What) -> bool {
    use peer_request::What::{PreVote, Transfer, Vote};
    matches!(what, Vote(_) | PreVote(_) | Transfer(_))
}

pub(super) const NOT_CONFIRMED: &str =
    "this node has not finished its startup checks with its peers";

impl Inner {
    pub(super) fn member(&self, group: GroupId) -> Option<Arc<Group>> {
        let groups = self.groups.read();
        groups.as_ref()?.find(group)
    }

    /// Whether the replica may vote, campaign and acknowledge.
    pub(super) fn may_take_part(&self, member: &Group) -> bool {
        self.is_boot_confirmed(member) && !self.vote_guard.is_waiting(member.id)
    }

    /// Whether this is another node that was neither removed nor declared lost.
    pub(super) fn is_peer(&self, node: NodeId) -> bool {
        node != self.node
            && !self.boots.refuses(node)
            && !self.cluster_cache.with(|known| known.is_gone(node))
    }

    pub(super) fn is_boot_confirmed(&self, member: &Group) -> bool {
        let voters = || -> Vec<BTreeSet<NodeId>> {
            let voters = positions::voters(member);
            self.cluster_cache.with(|known| {
                let wanted = known.wanted(member.id).unwrap_or_default();
                let in_directory = wanted.into_iter().map(NodeId).collect();
                let is_removed = |node| known.is_gone(node);
                voters_to_ask(voters, self.node, is_removed, &in_directory)
            })
        };
        self.boots
            .may_take_part(member.id, member.voters_until_caught_up(), voters)
    }

    /// Handles a request from a peer. `boot` is the sender's boot number.
    pub(super) async fn answer(
        self: &Arc<Self>,
        from: NodeId,
        boot: u64,
        group: u32,
        what: peer_request::What,
    ) -> reply::What {
        if from.is_gateway() {
            if let peer_request::What::Greet(greet) = what {
                return self.greeted(from, greet);
            }
            let id = GroupId(u16::try_from(group).unwrap_or(u16::MAX));
            let needed = self.needed_version();
            if let Err(why) = self.gateways.may_ask(from, id, &what, needed) {
                return failed(why);
            }
        }
        if let peer_request::What::Boot(asked) = what {
            let answer = Box::pin(self.confirm_boot(from, asked)).await;
            return answer.map_or_else(failed, reply::What::Booted);
        }
        // A node that has been upgraded since its last boot sends this first.
        let is_upgrade_check = boot == NO_BOOT && matches!(what, peer_request::What::Directory(_));
        if !is_upgrade_check && let Err(error) = self.boots.builds.reject_if_too_old(from) {
            return failed(error);
        }
        if self.boots.refuses(from) {
            return failed(self.boots.recovered().words(from));
        }
        if self.cluster_cache.with(|known| known.is_gone(from)) && !concerns_removed_nodes(&what) {
            return failed(format!("node {} was removed from the cluster", from.0));
        }
        let Ok(group) = u16::try_from(group).map(GroupId) else {
            return failed("no such Raft group");
        };
        let service = self.service.read().clone();
        let what = match (what, service) {
            (peer_request::What::Directory(asked), _) => {
                return reply::What::Directory(peer::DirectoryResponse {
                    newest: self.boots.builds.newest.0,
                    ..self.cluster_cache.to_wire(asked.known_digest)
                });
            }
            (peer_request::What::ReadTerms(asked), _) => {
                return reply::What::Terms(self.terms(asked).await);
            }
            (peer_request::What::Heartbeat(heartbeat), _) => {
                return reply::What::Sleeping(self.sleep(&heartbeat));
            }
            (peer_request::What::Join(peer::Join { node: Some(node) }), Some(service)) => {
                let joined = service.admit(node).await;
                return joined.map_or_else(failed, reply::What::Joined);
            }
            (peer_request::What::Versions(asked), Some(service)) => {
                let versions = service.versions(asked).await;
                return versions.map_or_else(failed, reply::What::Versions);
            }
            (peer_request::What::Report(_), Some(service)) => {
                return service.report().map_or_else(failed, reply::What::Report);
            }
            (peer_request::What::Survey(asked), Some(service)) => {
                let surveyed = service.survey(asked).await;
                return surveyed.map_or_else(failed, reply::What::Surveyed);
            }
            (peer_request::What::GoOn(asked), Some(service)) => {
                let goes_on = service.go_on(asked).await;
                return goes_on.map_or_else(failed, |()| reply::What::GoesOn(peer::GoesOn {}));
            }
            (peer_request::What::Backup(asked), Some(service)) => {
                let answer = service.backup(asked).await;
                return answer.map_or_else(failed, reply::What::Backup);
            }
            (peer_request::What::Drive(asked), Some(service)) => {
                let answer = service.drive(asked).await;
                return answer.map_or_else(failed, reply::What::Drive);
            }
            (peer_request::What::Host(asked), Some(service)) => {
                let hosted = service.host(group, asked).await;
                return hosted.map_or_else(failed, |()| reply::What::Hosted(peer::Hosted {}));
            }
            (confirm @ peer_request::What::Confirm(_), Some(service)) => {
                // Record that the replica has caught up before it confirms: it can then be
                // admitted, and must be able to vote after any crash.
                if let Err(error) = service.note_caught_up(group).await {
                    return failed(error);
                }
                confirm
            }
            (peer_request::What::Members(_), Some(service)) => {
                return reply::What::Members(service.members(group).await);
            }
            (peer_request::What::Leading(_), _) => {
                let groups = self.groups.read().clone();
                return reply::What::Leading(groups.map_or_else(Default::default, |groups| {
                    balance::led(&groups, &self.cluster_cache)
                }));
            }
            (of_member, _) => of_member,
        };
        match self.member(group) {
            Some(member) => self.answer_for_member(&member, from, boot, what).await,
            None if matches!(
                what,
                peer_request::What::Piece(_) | peer_request::What::Payloads(_)
            ) =>
            {
                reply::What::CheckpointGone(peer::CheckpointGone {})
            }
            None => failed(format!(
                "{group} has no running replica on node {}",
                self.node.0
            )),
        }
    }

    async fn confirm_boot(
        self: &Arc<Self>,
        from: NodeId,
        asked: peer::Boot,
    ) -> Result<peer::Booted, ExchangeError> {
        let (boot, newest) = (asked.number, asked.newest);
        let answer = self.boots.answer(from, asked).await?;
        // A node that is rejected for another reason must learn of that.
        if answer.instead.is_none() && self.is_peer(from) {
            let peers = TransportPeers(self.clone());
            self.boots.builds.check(&peers, from, boot, newest).await?;
        }
        Ok(answer)
    }

    /// The cluster version that a gateway must support.
    pub(super) fn needed_version(&self) -> ClusterVersion {
        self.cluster_cache.version().max(self.boots.builds.oldest)
    }

    pub(super) fn member_of_wire(&self, group: u32) -> Option<Arc<Group>> {
        self.member(GroupId(group.try_into().ok()?))
    }

    async fn terms(&self, asked: peer::ReadTerms) -> peer::GroupTerms {
        let members: Vec<_> = asked
            .groups
            .into_iter()
            .filter_map(|group| self.member_of_wire(group))
            .collect();
        let terms = join_all(members.iter().map(|member| member.local_term())).await;
        peer::GroupTerms {
            groups: terms.into_iter().flatten().collect(),
        }
    }

    fn sleep(&self, heartbeat: &peer::Heartbeat) -> peer::Sleeping {
        let sleeping = heartbeat.groups.iter().filter(|idle| {
            let member = self
                .member_of_wire(idle.group)
                .filter(|member| self.may_take_part(member));
            member
                .and_then(|member| member.raft())
                .is_some_and(|raft| raft.sleep_as_follower(idle))
        });
        peer::Sleeping {
            groups: sleeping.map(|idle| idle.group).collect(),
        }
    }

    /// Large handlers are boxed, because the task of every append would otherwise have their size.
    async fn answer_for_member(
        &self,
        member: &Arc<Group>,
        from: NodeId,
        boot: u64,
        what: peer_request::What,
    ) -> reply::What {
        if diverged::replaces_committed(member, &what) && self.may_take_part(member) {
            Box::pin(diverged::stop(member, &self.boots)).await;
            return failed(DIVERGED);
        }
        match what {
            peer_request::What::Vote(vote) | peer_request::What::PreVote(vote)
                if !self.vote_guard.supports(member.id, vote.last) =>
            {
                failed(
                    "the candidate may lack entries that this node acknowledged before it restarted",
                )
            }
            // The proposal may have been rejected before this node restarted, and must not be
            // committed now.
            peer_request::What::Propose(propose) if propose.to_boot != self.boots.own().number => {
                let why = "the proposal was sent to this node before it restarted".to_owned();
                reply::What::Proposed(peer::Proposed {
                    outcome: Some(proposed::Outcome::Refused(why)),
                    leader: 0,
                })
            }
            peer_request::What::Propose(propose) => {
                reply::What::Proposed(member.propose_for_peer(from, propose).await)
            }
            peer_request::What::ReadIndex(_) => {
                reply::What::ReadAt(Box::pin(member.read_index_for_peer()).await)
            }
            peer_request::What::StoreFrame(asked) => {
                // A claim would count this node's copy of the frame, which is unsafe if the disk
                // was restored from an old copy.
                if !self.may_take_part(member) {
                    return failed(NOT_CONFIRMED);
                }
                reply::What::FrameStored(
                    Box::pin(receive::store_frame_for_peer(member, asked)).await,
                )
            }
            peer_request::What::FetchFrame(asked) => {
                let fetched = Box::pin(fetch::frame_for_peer(member, asked)).await;
                fetched.map_or_else(failed, reply::What::Fetched)
            }
            peer_request::What::FetchPayload(asked) => {
                let fetched = Box::pin(fetch::payload_for_peer(member, asked)).await;
                fetched.map_or_else(failed, reply::What::Fetched)
            }
            peer_request::What::Confirm(_) => {
                if !self.may_take_part(member) {
                    return failed(NOT_CONFIRMED);
                }
                let confirmed = Box::pin(completeness::for_leader(member)).await;
                confirmed.map_or_else(failed, reply::What::Confirmed)
            }
            peer_request::What::Rows(asked) => {
                reply::What::Rows(Box::pin(member.rows_for_node(Some(from), asked)).await)
            }
            peer_request::What::Touch(asked) => {
                reply::What::Touched(keepalive::for_peer(member, asked))
            }
            peer_request::What::Piece(asked) => {
                let piece = Box::pin(member.replica.outgoing_snapshots.piece(asked)).await;
                piece.map_or_else(not_sent, reply::What::Piece)
            }
            peer_request::What::Payloads(asked) => {
                let payloads = Box::pin(member.replica.outgoing_snapshots.payloads(asked)).await;
                // A former leader that has left the group meanwhile would report its payloads as dropped.
                if member.is_remote() {
                    return reply::What::CheckpointGone(peer::CheckpointGone {});
                }
                payloads.map_or_else(not_sent, reply::What::Payloads)
            }
            peer_request::What::Install(asked) => {
                if !self.may_take_part(member) {
                    return failed(NOT_CONFIRMED);
                }
                let installed = member.install_for_peer(from, asked);
                installed.map_or_else(failed, reply::What::Installed)
            }
            peer_request::What::HandOver(asked) => {
                let done = Box::pin(balance::hand_over(member, NodeId(asked.to))).await;
                reply::What::HandedOver(peer::HandedOver { done })
            }
            peer_request::What::BringBack(_) => {
                if !self.may_take_part(member)
                    || !self.boots.is_newest(from, boot)
                    || !self.boots.builds.has_passed(from)
                {
                    return failed("a boot is not confirmed yet");
                }
                let brought = Box::pin(member.snapshot_for_repair()).await;
                if let Ok(offer) = &brought
                    && let Err(error) =
                        Box::pin(diverged::check_receiver(member, from, offer)).await
                {
                    return failed(error);
                }
                brought.map_or_else(failed, reply::What::Brought)
            }
            of_raft => {
                let Some(raft) = member.raft() else {
                    return failed("the Raft group is not running on this node");
                };
                if !self.may_take_part(member) {
                    return failed(NOT_CONFIRMED);
                }
                if !member.may_vote() && concerns_votes(&of_raft) {
                    return failed("this replica has not caught up since it rejoined");
                }
                if let Some(conflict) = diverged::conflict(member, &of_raft) {
                    return reply::What::Appended(conflict);
                }
                match raft.answer_peer(of_raft).await {
                    Some(Ok(what)) => what,
                    Some(Err(error)) => failed(error),
                    None => failed("unsupported request type"),
                }
            }
        }
    }

    /// Whether this node may send this request. Until its boot is confirmed, it neither campaigns
    /// nor requests a repair.
    pub(super) fn may_ask(&self, group: GroupId, what: &peer_request::What) -> bool {
        match what {
            peer_request::What::Vote(vote) | peer_request::What::PreVote(vote) => {
                self.member(group)
                    .is_some_and(|member| self.may_take_part(&member) && member.may_vote())
                    && self.vote_guard.supports(group, vote.last)
            }
            peer_request::What::BringBack(_) => self
                .member(group)
                .is_some_and(|member| self.may_take_part(&member)),
            _ => true,
        }
    }
}
