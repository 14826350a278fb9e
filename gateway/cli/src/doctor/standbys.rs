//! Checks the lag of a store's standbys, or a standby's own directory.

use http::Method;
use minikv_admin::http::standby_record::{MAX_LAG_SECONDS, StandbyLag, StandbyList};
use minikv_admin::http::standbys::ROUTE;
use minikv_node::standby::StandbyStatus;

use super::Finding;
use crate::backup::source::in_time;
use crate::client::ClientCall;
use crate::cluster::ask;
use crate::connection::ConnectionArgs;
use crate::standby::local;

const NAME: &str = "standby";

/// Reports nothing if the record cannot be read. Other checks report a server that does not respond.
pub async fn look(target: &ConnectionArgs) -> Vec<Finding> {
    let listed = in_time(ask::<StandbyList>(
        target,
        ClientCall::new(Method::GET).path(ROUTE),
    ))
    .await;
    let finding = |standby: StandbyLag| match standby.fix() {
        Some(fix) => Finding::warns(NAME, standby.text, &fix),
        None => Finding::ok(NAME, standby.text),
    };
    listed
        .into_iter()
        .flat_map(|list| list.standbys)
        .map(finding)
        .collect()
}

pub fn of_directory(status: &StandbyStatus) -> Vec<Finding> {
    let warning =
        |what| Finding::warns(NAME, what, "check that the follower runs, and read its log");
    let what = format!("copy of {}: {}", status.primary, local::copy_text(status));
    let age = match local::copy_age_ms(status) {
        Some(ms) if ms / 1000 <= MAX_LAG_SECONDS => Finding::ok(NAME, what),
        _ => warning(what),
    };
    [age]
        .into_iter()
        .chain(local::problems(status).map(warning))
        .collect()
}
