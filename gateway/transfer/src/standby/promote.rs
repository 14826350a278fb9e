//! `minikv restore --promote`: checks that the primary is gone, asks the operator, and turns the standby into a store.
//!
//! Always true:
//! * the command can be repeated, after a crash and after it has succeeded;
//! * any server at the primary's address prevents a promotion, because clients write to it whether or not
//!   the follower accepts it.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use minikv_base::env::Env;
use minikv_node::drives::KEY_RING_REQUIRED;
use minikv_node::standby::{PromoteOptions, StandbyError, StandbyStatus, promote};
use minikv_server::keyring;

use super::fitted_options;
use crate::backup::restore::keyring_advice;
use minikv_client::confirm;
use minikv_client::connection::{ConnectionArgs, ServerConnection};
use minikv_client::exit::{Exit, Failure, chain};
use minikv_client::interrupt::until_stopped;
use minikv_client::local_standby;
use minikv_client::output::{Output, note};
use minikv_client::presence::{self, Presence};

/// One failed request does not show that the primary is gone.
const PROBES: u32 = 3;
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const IF_UNRELATED: &str = "
if it is a proxy with a certificate of its own, pass its CA with --ca-cert FILE
if it is unrelated, pass the primary's own address with --http-endpoint URL";

pub async fn run(
    target: &ConnectionArgs,
    dir: &Path,
    yes: bool,
    accept_loss: bool,
    output: Output,
) -> Result<(), Failure> {
    let Some(status) = local_standby::read(dir)? else {
        // A store that a server has created lacks `KEY_RING_REQUIRED`.
        if !dir.join(KEY_RING_REQUIRED).exists() || !dir.join("identity").exists() {
            return Err(StandbyError::NotStandby(dir.to_owned()).into());
        }
        return output.answer(
            || format!("{} is already a store; nothing was changed", dir.display()),
            || serde_json::json!({ "promoted": false }),
        );
    };
    require_primary_gone(target, &status, output).await?;
    let how = PromoteOptions { accept_loss };
    status.check_promotion(how)?;
    let ring = keyring::read_stored(&keyring::file_in(&dir.into(), None)).map_err(|error| {
        Failure::new(Exit::Failure, chain(&error))
            .fix("replace the file with a copy of the primary's key ring")
    })?;
    let old_rings = super::keyring::old_files(dir)
        .map_err(|cause| Failure::io(format!("cannot list {}", dir.display()), &cause))?;
    if !yes {
        ask(&status, output)?;
        // The prompt may have been open for a long time.
        require_primary_gone(target, &status, output).await?;
    }
    remove_stray_certificate(dir).map_err(|cause| {
        Failure::io(
            format!("cannot remove node.pem from {}", dir.display()),
            &cause,
        )
    })?;
    let status = promote(Env::real(), fitted_options(dir)?, how).await?;
    let mut text = format!(
        "promoted the standby; its data is from {}\nstart it: minikv server --data-dir {}\nadd your address and TLS settings, which were not copied; with --tls auto, clients must trust a new CA{}",
        local_standby::copy_text(&status),
        dir.display(),
        keyring_advice(ring.as_ref())
    );
    text.extend(local_standby::missing_data(&status).map(|what| format!("\n{what}")));
    for file in old_rings {
        text += &format!(
            "\nsome objects may need the master keys in {}",
            file.display()
        );
    }
    let json = || serde_json::json!({ "promoted": true, "copy_time_ms": status.copy_time_ms, "whole": status.missing_items == 0 });
    output.answer(|| text, json)
}

/// Version 0.4 with `--advertise-addr` writes a certificate before it rejects a standby's directory.
/// The promoted store could not start with it.
fn remove_stray_certificate(dir: &Path) -> std::io::Result<()> {
    let has = |name| dir.join(name).try_exists();
    if has("node.pem")? && !has("identity")? && !has("identity.twin")? {
        std::fs::remove_file(dir.join("node.pem"))?;
    }
    Ok(())
}

/// Keeps a supervisor from repeating a refused promotion, which would succeed at the primary's next outage.
pub(crate) async fn wait_after(failure: &Failure, output: Output) -> Result<(), Failure> {
    output.warn(failure);
    until_stopped(
        std::future::pending(),
        "repeat the promotion, or follow again",
    )
    .await
}

async fn require_primary_gone(
    target: &ConnectionArgs,
    status: &StandbyStatus,
    output: Output,
) -> Result<(), Failure> {
    let Some(cluster) = status.cluster.filter(|_| status.rounds > 0) else {
        return Ok(());
    };
    let moved_to = target.http_endpoint.as_ref();
    let addresses = [Some(&status.primary), status.attempted.as_ref(), moved_to];
    for address in BTreeSet::from_iter(addresses.into_iter().flatten()) {
        let is_rejected = status.stopped.is_some() && *address == status.primary;
        let is_reused = moved_to.is_some_and(|moved_to| moved_to != address) && !is_rejected;
        let server = ServerConnection::primary(address, target)?;
        let (who, otherwise) = match look_for(&server, cluster).await? {
            Presence::Absent(why) => {
                if !output.json {
                    note(format!("the primary does not respond at {address}: {why}"));
                }
                continue;
            }
            // Also if the operator says that it has moved, because that address may be mistyped.
            Presence::Present => ("the primary", ""),
            _ if is_reused => continue,
            _ if is_rejected => ("a server that the follower has rejected", ""),
            Presence::OtherStore => ("a store that may have replaced the primary", IF_UNRELATED),
            Presence::Unidentified => ("a server that may be the primary", IF_UNRELATED),
        };
        let what = format!("{who} still responds at {address}");
        let fix = format!("stop every node of it first, so that no client writes there{otherwise}");
        return Err(Failure::new(Exit::Precondition, what).fix(fix));
    }
    Ok(())
}

async fn look_for(server: &ServerConnection, cluster: u128) -> Result<Presence, Failure> {
    for _ in 1..PROBES {
        match presence::probe(server, cluster).await? {
            Presence::Absent(_) => tokio::time::sleep(PROBE_INTERVAL).await,
            found => return Ok(found),
        }
    }
    presence::probe(server, cluster).await
}

fn ask(status: &StandbyStatus, output: Output) -> Result<(), Failure> {
    let loss = format!(
        "changes after {} will be lost",
        local_standby::copy_text(status)
    );
    let plan = format!(
        "{}All {loss}. Every node of the primary must stay off.\n",
        local_standby::text(status)
    );
    if confirm::agrees(output, &plan)? {
        return Ok(());
    }
    Err(Failure::new(
        Exit::Precondition,
        format!("the promotion was not confirmed: {loss}"),
    )
    .fix("make sure that every node of the primary stays off, and add --yes"))
}
