//! Stores the notification targets that `MINIO_NOTIFY_*` defines, at startup.
//!
//! Always true:
//! * no target is contacted, and none prevents a start;
//! * only `ENABLE=off` deletes a target, so a node without the variables does not stop the events of
//!   its cluster.

use std::time::Duration;

use minikv_base::env::{clock, task};
use minikv_base::jobs::JobError;
use minikv_cluster::kv::{Kv, KvError};
use minikv_config::minio::files::with_variables;
use minikv_config::minio::notify::{self, NotifyVariables};
use minikv_config::{Config, ConfigError, Environment};
use minikv_service::outbound::{Outbound, targets};
use minikv_service::tenancy::identity::change::ChangeError;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub async fn store(config: &Config, kv: Kv, outbound: Outbound) -> Result<(), ConfigError> {
    // The warnings were logged with those of the other settings.
    let variables = notify::read(&with_variables(&Environment::of_process())?, config);
    let Err(error) = store_once(&outbound, &variables).await else {
        return Ok(());
    };
    tracing::error!(%error, "cannot store the targets of MINIO_NOTIFY_*; retrying in the background");
    task::spawn(async move {
        let job = kv.jobs().register("notify-variables");
        loop {
            clock::sleep(RETRY_INTERVAL).await;
            let result = store_once(&outbound, &variables).await;
            if job.report(result.map_err(JobError::transient)).is_some() {
                return;
            }
        }
    });
    Ok(())
}

async fn store_once(outbound: &Outbound, variables: &NotifyVariables) -> Result<(), KvError> {
    let mut wanted: Vec<_> = variables
        .enabled
        .iter()
        .map(|target| (&target.name, Some(target)))
        .collect();
    wanted.extend(variables.disabled.iter().map(|name| (name, None)));
    for (name, settings) in wanted {
        match targets::follow_variables(outbound, name, settings).await {
            Ok(()) => {}
            Err(ChangeError::Kv(error)) => return Err(error),
            Err(error) => {
                tracing::warn!(to = %name, %error, "the MINIO_NOTIFY_* variables of a target are not used")
            }
        }
    }
    Ok(())
}
