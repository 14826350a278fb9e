//! `--stopped`: opens the data directory of a stopped server, and reports what may be missing from
//! it.
//!
//! Elsewhere: reading it without modifying it (`serve::stopped`).

use std::net::SocketAddr;

use minikv_config::sources::ConfigArguments;
use minikv_config::{Environment, Secret, load};
use minikv_node::standby::StandbyError;
use minikv_server::offline::{self, OfflineServer, OfflineServerError};
use minikv_service::store::Credentials;

use minikv_client::connection::{ClientCredentials, ConnectionArgs, ServerConnection};
use minikv_client::drive_list;
use minikv_client::exit::{Exit, Failure, chain};
use minikv_client::local_standby;
use minikv_client::output::Output;

/// For a standby, also returns the cluster ID of its primary, because the server has a new one every time.
pub async fn open(
    args: &ConnectionArgs,
    drives: Option<&str>,
    environment: &Environment,
    output: Output,
) -> Result<(OfflineServer, Option<u128>), Failure> {
    let mut loaded = load(&ConfigArguments::default(), environment)?;
    if let Some(dir) = &args.data_dir {
        loaded.config.data_dir.clone_from(dir);
    }
    if let Some(drives) = drives {
        loaded.drives.paths = drive_list::expand(drives)?;
    }
    let standby = local_standby::read(&loaded.config.data_dir)?;
    if standby.as_ref().is_some_and(|status| status.rounds == 0) {
        return Err(StandbyError::NoCompleteRound.into());
    }
    let stopped = offline::serve(&loaded).await.map_err(|error| match error {
        OfflineServerError::Running { .. } if standby.is_some() => {
            failure(error).fix("stop the follower first")
        }
        _ => failure(error),
    })?;
    if let Some(status) = &standby {
        output.hint(
            &format!(
                "this is a standby, whose data is from {}",
                local_standby::copy_text(status)
            ),
            "for newer data, export from the primary",
        );
    }
    if stopped.has_peers {
        output.hint(
            "this node is part of a cluster: the export does not include data written since it stopped",
            "run the same command without --stopped against a running node",
        );
    }
    if let Some(why) = &stopped.kms_error {
        let what = format!("encrypted objects cannot be read: {why}");
        output.warn(&Failure::new(Exit::Failure, what));
    }
    for loss in &stopped.losses {
        let why = loss.trouble.as_deref().unwrap_or("it is damaged");
        let lost = loss.lost.iter().map(|entry| {
            let what = entry.what.as_deref().unwrap_or("cannot be read");
            format!("\n  lost: entry {}: {what}", entry.index)
        });
        let what = format!("{}: {why}{}", loss.group, lost.collect::<String>());
        output.warn(&Failure::new(Exit::Failure, what));
    }
    Ok((stopped, standby.and_then(|status| status.cluster)))
}

/// The address and keys come from the data directory, regardless of the environment.
pub fn connection(
    address: SocketAddr,
    root: &Credentials,
    environment: &Environment,
) -> Result<ServerConnection, Failure> {
    let keys = ClientCredentials {
        access_key: root.access_key.clone(),
        secret_key: Secret::new(&root.secret_key),
        session_token: None,
        from: "the data directory".to_owned(),
    };
    let endpoint = format!("http://{address}").parse()?;
    Ok(ServerConnection::other(
        endpoint,
        keys,
        None,
        None,
        environment,
    ))
}

fn failure(error: OfflineServerError) -> Failure {
    let failed = |exit| Failure::new(exit, chain(&error));
    match error {
        OfflineServerError::NoStore(_) => {
            failed(Exit::NotFound).fix("specify the server's data directory: --data-dir DIR")
        }
        OfflineServerError::Running { .. } => failed(Exit::Precondition).fix("omit --stopped"),
        OfflineServerError::NeedsOthers(_) => failed(Exit::Unavailable).fix(
            "start the remaining nodes and export from one of them; if they are not a majority, first run: minikv cluster recover --lost NODE,...",
        ),
        OfflineServerError::Recover(_) | OfflineServerError::Serve(_) => failed(Exit::Failure),
    }
}
