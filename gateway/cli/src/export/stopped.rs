//! `--stopped`: opens the data directory of a stopped server, and reports what may be missing from
//! it.
//!
//! Elsewhere: reading it without modifying it (`serve::stopped`).

use minikv_model::config::sources::Given;
use minikv_model::config::{Environment, Secret, load};
use minikv_server::stopped::{self, Stopped, StoppedError};

use crate::exit::{Exit, Failure, chain};
use crate::output::Output;
use crate::target::{Keys, Target, TargetArgs};

/// The address and keys come from the data directory, regardless of the environment.
pub async fn open(
    args: &TargetArgs,
    environment: &Environment,
    output: Output,
) -> Result<(Target, Stopped), Failure> {
    let mut loaded = load(&Given::default(), environment)?;
    if let Some(dir) = &args.data_dir {
        loaded.config.data_dir.clone_from(dir);
    }
    let stopped = stopped::serve(&loaded).await.map_err(failure)?;
    if stopped.has_peers {
        output.hint(
            "this node is part of a cluster: the export does not include data written since it stopped",
            "run the same command without --stopped against a running node",
        );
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
    let keys = Keys {
        access_key: stopped.root.access_key.clone(),
        secret_key: Secret::new(&stopped.root.secret_key),
        session_token: None,
        from: loaded.config.data_dir.display().to_string(),
    };
    let endpoint = format!("http://{}", stopped.address).parse()?;
    let target = Target::other(endpoint, keys, None, None, environment);
    Ok((target, stopped))
}

fn failure(error: StoppedError) -> Failure {
    let failed = |exit| Failure::new(exit, chain(&error));
    match error {
        StoppedError::NoStore(_) => {
            failed(Exit::NotFound).fix("specify the server's data directory: --data-dir DIR")
        }
        StoppedError::Running { .. } => failed(Exit::Precondition).fix("omit --stopped"),
        StoppedError::Partial(_) | StoppedError::NeedsOthers(_) => failed(Exit::Unavailable).fix(
            "start the remaining nodes and export from one of them; if they are not a majority, first run: minikv cluster recover --lost NODE,...",
        ),
        StoppedError::Recover(_) | StoppedError::Serve(_) => failed(Exit::Failure),
    }
}
