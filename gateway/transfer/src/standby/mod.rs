//! A standby: a data directory that a follower keeps up to date, and that can take over from its primary.
//!
//! ```text
//!   follow    `restore --follow`, which reaches the store through `primary`, and saves its `keyring`
//!   promote   `restore --promote`
//!   verify    `verify` on a stopped standby
//! ```
//! Elsewhere: rounds and the rules of promotion (`minikv_node::standby`), the flags (`backup::restore`).

pub mod follow;
mod keyring;
mod primary;
pub mod promote;
pub mod verify;

use std::path::Path;

use http::Method;
use minikv_admin::standbys::ROUTE;
use minikv_config::sources::ConfigArguments;
use minikv_config::{Environment, load};
use minikv_node::NodeOptions;
use minikv_server::node_options::node_options;
use minikv_server::{descriptors, resources};

use minikv_client::connection::ConnectionArgs;
use minikv_client::exit::Failure;
use minikv_client::output::Output;
use minikv_client::{CliClient, ClientCall};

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
