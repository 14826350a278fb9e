//! Checks a standby's own directory.

use minikv_admin::standby_record::MAX_LAG_SECONDS;
use minikv_node::standby::StandbyStatus;

use super::Finding;
use minikv_client::local_standby;

pub const NAME: &str = "standby";

pub(crate) fn of_directory(status: &StandbyStatus) -> Vec<Finding> {
    let warning =
        |what| Finding::warns(NAME, what, "check that the follower runs, and read its log");
    let what = format!(
        "copy of {}: {}",
        status.primary,
        local_standby::copy_text(status)
    );
    let age = match local_standby::copy_age_ms(status) {
        Some(ms) if ms / 1000 <= MAX_LAG_SECONDS => Finding::ok(NAME, what),
        _ => warning(what),
    };
    [age]
        .into_iter()
        .chain(local_standby::problems(status).map(warning))
        .collect()
}
