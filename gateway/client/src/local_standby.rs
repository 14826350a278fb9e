//! Describes a standby's directory, and keeps other commands out of it.
//!
//! Always true: nothing is written or locked, so the follower may be running.

use std::path::Path;

use minikv_admin::standby_record::{MAX_LAG_SECONDS, age_text};
use minikv_base::env::clock;
use minikv_base::env::disk::RealDisk;
use minikv_config::{Environment, sources};
use minikv_model::object::dates::rfc3339;
use minikv_node::standby::{StandbyStatus, is_standby};

use crate::connection::ConnectionArgs;
use crate::exit::{Exit, Failure};
use crate::output::visible;

/// `None` if the directory is not a standby. If it cannot be listed, the caller reports that when it uses it.
pub fn read(dir: &Path) -> Result<Option<StandbyStatus>, Failure> {
    if !is_standby(&RealDisk, dir) {
        return Ok(None);
    }
    Ok(StandbyStatus::read(&RealDisk, dir)?)
}

/// The standby in the data directory, unless a server is named in a way that takes precedence.
pub fn selected_by(target: &ConnectionArgs) -> Result<Option<StandbyStatus>, Failure> {
    let environment = Environment::of_process();
    if target.names_address(&environment) {
        return Ok(None);
    }
    read(&sources::data_dir(
        target.data_dir.as_deref(),
        &environment,
    )?)
}

/// For a command that needs a store or an empty directory.
pub fn refuse(dir: &Path) -> Result<(), Failure> {
    if !is_standby(&RealDisk, dir) {
        return Ok(());
    }
    let dir = dir.display();
    Err(Failure::new(Exit::Precondition, format!("{dir} is a standby, which only its follower may use"))
        .fix(format!("choose another directory, or take over from the primary: minikv restore --promote --data-dir {dir}")))
}

pub fn copy_age_ms(status: &StandbyStatus) -> Option<u64> {
    Some(clock::wall_ms().abs_diff(status.copy_time_ms?))
}

pub fn copy_time(status: &StandbyStatus) -> String {
    status.copy_time_ms.map(rfc3339).unwrap_or_default()
}

pub fn copy_text(status: &StandbyStatus) -> String {
    match copy_age_ms(status) {
        Some(ms) => format!("{} ({} ago)", copy_time(status), age_text(ms / 1000)),
        None => "not complete yet".to_owned(),
    }
}

pub fn missing_data(status: &StandbyStatus) -> Option<String> {
    let names = match status.missing_objects.as_slice() {
        [] => String::new(),
        names => format!(", including {}", visible(&names.join(", "))),
    };
    (status.missing_items > 0).then(|| format!("the copy lacks the data of some objects{names}"))
}

pub fn problems(status: &StandbyStatus) -> impl Iterator<Item = String> {
    let stopped = status
        .stopped
        .as_ref()
        .map(|why| format!("the follower has stopped: {why}"));
    let failed = status
        .last_error
        .as_ref()
        .map(|why| format!("the last update failed: {why}"));
    let promoting = "the promotion has not finished; repeat `minikv restore --promote`";
    [
        status.is_promoting.then(|| promoting.to_owned()),
        stopped.or(failed).as_deref().map(visible),
        missing_data(status),
    ]
    .into_iter()
    .flatten()
}

pub fn text(status: &StandbyStatus) -> String {
    let primary = status
        .cluster
        .map_or("a primary that has not responded yet", |_| &status.primary);
    let mut text = format!("standby of {primary}\ncopy   {}\n", copy_text(status));
    text.extend(problems(status).map(|problem| format!("WARNS  {problem}\n")));
    if copy_age_ms(status).is_some_and(|ms| ms / 1000 > MAX_LAG_SECONDS) {
        text += "WARNS  the copy is outdated; check that the follower runs\n";
    }
    text
}

pub fn json(status: &StandbyStatus) -> serde_json::Value {
    serde_json::json!({
        "primary": status.primary,
        "copy_time_ms": status.copy_time_ms,
        "lag_seconds": copy_age_ms(status).map(|ms| ms / 1000),
        "missing_items": status.missing_items,
        "missing_objects": status.missing_objects,
        "error": status.last_error,
        "stopped": status.stopped,
        "promoting": status.is_promoting,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_warns_of_an_outdated_copy() {
        let warns = |age_seconds: u64| {
            let status = StandbyStatus {
                copy_time_ms: Some(clock::wall_ms() - age_seconds * 1000),
                ..StandbyStatus::default()
            };
            text(&status).contains("WARNS")
        };
        assert!(!warns(60) && warns(MAX_LAG_SECONDS + 60));
    }
}
