//! Handles the requests of `control.proto`.
//!
//! Always true: removed nodes are rejected, and a gateway may make only the requests that it needs
//! to serve its clients.
//!
//! Elsewhere: all other requests (`peer_requests`).

use std::sync::Arc;

use minikv_base::ids::NodeId;
use minikv_cluster::pack::AppendService;
use minikv_drives::DriveManager;
use minikv_proto::control::{HistoryChecked, request, response};
use minikv_proto::peer::reply;

use super::boot::{diverged, positions};
use super::cluster::forgotten_replicas;
use super::gateways::NotServed;
use super::peer_requests::failed;
use super::transport::Inner;

fn is_open_to_gateways(request: &request::What) -> bool {
    use request::What::{Append, ChoosePack, List, ReadCondition, ReadTime};
    matches!(
        request,
        ReadTime(_) | ChoosePack(_) | Append(_) | List(_) | ReadCondition(_)
    )
}

impl Inner {
    /// The error is the `failed` response to send.
    #[allow(clippy::result_large_err, reason = "the error is sent at once")]
    pub(super) async fn handle_control(
        &self,
        from: NodeId,
        request: request::What,
    ) -> Result<response::What, reply::What> {
        if from.is_gateway() {
            let version = self.needed_version();
            self.gateways.is_admitted(from, version).map_err(failed)?;
            if !is_open_to_gateways(&request) {
                return Err(failed(NotServed::NotForClients));
            }
        }
        if self.boots.refuses(from) || self.cluster_cache.with(|known| known.is_gone(from)) {
            return Err(failed(format!(
                "node {} was removed from the cluster",
                from.0
            )));
        }
        match request {
            request::What::ReadPositions(request) => {
                Ok(response::What::Positions(positions::report(self, &request)))
            }
            request::What::CheckHistory(history) => {
                let member = self
                    .member_of_wire(history.group)
                    .filter(|member| self.may_take_part(member));
                let member = member.ok_or_else(|| failed("the replica is not running yet"))?;
                diverged::check_history(&member, history, &self.boots).await;
                if diverged::is_stopped(&member) {
                    return Err(failed(diverged::DIVERGED));
                }
                Ok(response::What::HistoryChecked(HistoryChecked {}))
            }
            request::What::Rehost(request) => {
                let declined =
                    || failed("this node does not lead a group in which the sender votes");
                let member = self.member_of_wire(request.group).ok_or_else(declined)?;
                let host = forgotten_replicas::host_request(&member, from).await;
                host.map(response::What::Host).ok_or_else(declined)
            }

            request::What::ReadTime(request) => {
                let floor = request.floor.filter(|_| !from.is_gateway());
                self.cluster_cache.clock().merge_floor(floor);
                Ok(response::What::Time(self.cluster_cache.clock().report()))
            }

            request::What::ChoosePack(request) => {
                let offer = self.drives()?.choose_pack(request).await;
                offer.map(response::What::Offer).map_err(failed)
            }
            request::What::Append(piece) => {
                let written = self.drives()?.append(piece, from.is_gateway()).await;
                Ok(response::What::Appended(written))
            }
            request::What::ReadLength(file) => {
                let length = self.drives()?.file_len(file).await;
                length.map(response::What::Length).map_err(failed)
            }

            request::What::ReadCondition(_) => {
                let condition = self
                    .service
                    .read()
                    .as_ref()
                    .and_then(|node| node.condition());
                condition
                    .map(response::What::Condition)
                    .ok_or_else(|| failed("this node is not running"))
            }

            request::What::ReadLatencies(_) => Ok(response::What::Latencies(self.latencies())),

            request::What::Compare(request) => {
                let node = self.service.read().clone();
                let node = node.ok_or_else(|| failed("this node is not running"))?;
                node.compare(request)
                    .await
                    .map(response::What::Difference)
                    .map_err(failed)
            }

            request::What::List(request) => {
                let group = request.group;
                let absent = || failed(format!("g{group} has no running replica on this node"));
                let member = self.member_of_wire(group).ok_or_else(absent)?;
                let page = member.list_for_peer(request).await;
                page.map(response::What::Page).map_err(failed)
            }
        }
    }

    #[allow(clippy::result_large_err, reason = "the error is sent at once")]
    fn drives(&self) -> Result<Arc<DriveManager>, reply::What> {
        let drives = self.service.read().as_ref().and_then(|node| node.drives());
        drives.ok_or_else(|| failed("this node has not opened its drives"))
    }
}
