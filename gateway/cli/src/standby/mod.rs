//! A standby: a data directory that a follower keeps up to date, and that can take over from its primary.
//!
//! ```text
//!   follow    `restore --follow`, which reaches the store through `primary`, and saves its `keyring`
//!   promote   `restore --promote`
//!   verify    `verify` on a stopped standby
//!   local     what other commands say about a standby's directory
//! ```
//! Elsewhere: rounds and the rules of promotion (`minikv_node::standby`), the flags (`backup::restore`).

pub mod follow;
mod keyring;
pub mod local;
mod primary;
pub mod promote;
pub mod verify;

use std::path::Path;

use http::Method;
use minikv_admin::standbys::ROUTE;
use minikv_config::sources::ConfigArguments;
use minikv_config::{Environment, load};
use minikv_node::backup::RestoreError;
use minikv_node::standby::StandbyError;
use minikv_node::{NodeOptions, StartError};
use minikv_server::node_options::node_options;
use minikv_server::{descriptors, resources};

use crate::backup::restore::not_empty;
use crate::client::{CliClient, ClientCall};
use crate::connection::ConnectionArgs;
use crate::exit::{Exit, Failure, chain};
use crate::output::Output;

const AFTER_A_STOP: &str = "the copy is intact. Bring back the original primary and follow again, stop this store and take over with `minikv restore --promote`, or follow into a new directory";

/// Fits this process into its machine as a server would. Of a server's settings, only these sizes apply.
fn fitted_options(dir: &Path) -> Result<NodeOptions, Failure> {
    let environment = Environment::of_process();
    let names = [
        "MINIKV_LIMITS_MEMORY_MIB",
        "MINIKV_STORE_BLOCK_CACHE_MIB",
        "MINIKV_STORE_OVERLAY_MIB",
        "MINIKV_STORE_SEGMENT_MIB",
    ];
    let sizes: Vec<_> = names
        .into_iter()
        .filter_map(|name| Some((name, environment.get(name)?)))
        .collect();
    let settings = load(&ConfigArguments::default(), &Environment::of(&sizes))?;
    resources::set_memory_budget(&settings);
    descriptors::raise_limit();
    let mut options = NodeOptions::new(dir);
    options.limits = node_options(&settings).limits;
    Ok(options)
}

fn failure(error: &StandbyError) -> Failure {
    let refused = Failure::new(Exit::Precondition, chain(error));
    match error {
        StandbyError::NotEmpty(dir) => not_empty(dir, error),
        StandbyError::NotStandby(_) => refused.fix("specify the follower's directory: --data-dir DIR"),
        StandbyError::Stopped(_) => refused.fix(AFTER_A_STOP),
        StandbyError::NoCompleteRound => refused.fix("let the follower finish, or restore a backup"),
        StandbyError::DataMissing(_) => refused.fix("`minikv status --data-dir DIR` names the objects; to take over without them, add --accept-loss"),
        StandbyError::Promoting => refused,
        StandbyError::Damaged(_) => refused.fix("follow into a new directory, or restore a backup"),
        StandbyError::Storage(RestoreError::Start(StartError::InUse { .. })) => refused.fix("stop the follower or server that uses the directory"),
        StandbyError::Storage(RestoreError::NoRoom { .. }) => Failure::new(Exit::Failure, refused.what).fix("enlarge the disk: the old and new data of an update must fit together"),
        StandbyError::Primary(_) => Failure::new(Exit::Unavailable, refused.what),
        _ => Failure::new(Exit::Failure, refused.what),
    }
}

impl From<StandbyError> for Failure {
    fn from(error: StandbyError) -> Failure {
        failure(&error)
    }
}

pub async fn forget(target: &ConnectionArgs, name: &str, output: Output) -> Result<(), Failure> {
    // A retry could forget a second standby of that name.
    let call = ClientCall::new(Method::DELETE)
        .service("minikv")
        .path(ROUTE)
        .part(name)
        .once();
    CliClient::admin(target.connection()?)?.send(call).await?;
    output.answer(
        || format!("standby {name} is no longer monitored, unless it follows again"),
        || serde_json::json!({ "forgotten": name }),
    )
}
