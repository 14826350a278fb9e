//! Identifies the source, and prepares its buckets.
//!
//! A MinIO that restarts without its drives is a new deployment, which has none of the keys.
//!
//! Always true: a response of the source counts only if `confirm_source` succeeds after it.

use std::time::Duration;

use http::Method;
use minikv_base::env::clock::{self, Instant};
use minikv_client::ClientCall;
use minikv_client::exit::{Exit, Failure};
use serde_json::Value;

use super::{Mover, MovingBucket};
use crate::import::minio::admin_call;
use crate::import::settings::{NOTIFICATIONS, get};
use crate::import::transfer::{at_source, is_transient};

/// A restart shows as a new connection, except behind a proxy. Asking every time would be slow,
/// because MinIO then contacts its nodes and targets.
const MAX_AGE: Duration = Duration::from_secs(30);

pub struct KnownSource {
    deployment: String,
    connections: u64,
    at: Instant,
}

/// It is transient, because the right server may return.
pub fn another_source() -> Failure {
    let fix = "check --from, and that MinIO's drives are mounted";
    Failure::new(
        Exit::Unavailable,
        "the move began with another MinIO server",
    )
    .fix(fix)
}

/// The drives in a response of `source_info`.
pub fn drives(info: &Value) -> impl Iterator<Item = &Value> {
    let servers = info["servers"].as_array().into_iter().flatten();
    servers.flat_map(|server| server["drives"].as_array().into_iter().flatten())
}

impl<'a> Mover<'a> {
    pub(super) async fn source_info(&self) -> Result<Value, Failure> {
        let info = self
            .import
            .source
            .send_json(admin_call("info").once())
            .await;
        info.map_err(|failure| match at_source(failure) {
            failure if is_transient(&failure) => failure,
            failure => failure.fix("--move needs a MinIO server, and its root key"),
        })
    }

    pub(super) async fn deployment(&self) -> Result<String, Failure> {
        let mut known = self.known_source.lock().await;
        let connections = self.import.source.opened_connections();
        if let Some(known) = &*known
            && known.connections == connections
            && known.at.elapsed() < MAX_AGE
        {
            return Ok(known.deployment.clone());
        }
        let info = self.source_info().await?;
        let id = info["deploymentID"].as_str().filter(|id| !id.is_empty());
        let unknown = || Failure::new(Exit::Unavailable, "it does not report its deployment ID");
        let (deployment, at) = (
            id.ok_or_else(|| at_source(unknown()))?.to_owned(),
            clock::now(),
        );
        Ok(known
            .insert(KnownSource {
                deployment,
                connections,
                at,
            })
            .deployment
            .clone())
    }

    pub(super) async fn confirm_source(&self, bucket: &MovingBucket<'a>) -> Result<(), Failure> {
        if Box::pin(self.deployment()).await? != *bucket.deployment.borrow() {
            return Err(another_source());
        }
        Ok(())
    }

    /// MinIO would send the deletions of `--delete-source` on to its replica.
    pub(super) async fn check_replication(&self, bucket: &str) -> Result<(), Failure> {
        if !self.args.delete_source {
            return Ok(());
        }
        match get(self.import.source, bucket, "replication").await {
            Err(failure) if failure.exit == Exit::NotFound => Ok(()),
            Err(failure) => Err(at_source(failure)),
            Ok(_) => {
                let what = format!(
                    "MinIO replicates bucket {bucket}, so --delete-source could empty the replica too"
                );
                let fix = "remove the rules first: mc replicate rm --all --force ALIAS/BUCKET";
                Err(Failure::new(Exit::Precondition, what).fix(fix))
            }
        }
    }

    /// Stops the source from expiring objects or reporting deletions, once the bucket's move has begun.
    pub(super) async fn prepare_source(&self, bucket: &MovingBucket<'a>) -> Result<(), Failure> {
        if self.import.args.dry_run || bucket.stage.get().is_none() {
            return Ok(());
        }
        let prepare = async || {
            let (name, source) = (bucket.name, self.import.source);
            self.confirm_source(bucket).await?;
            self.check_replication(name).await?;
            let put = async |resource, document: String| {
                let call = ClientCall::new(Method::PUT)
                    .bucket(name)
                    .query(resource, "");
                let sent = source.send(call.document(document.into())).await;
                sent.map(drop).map_err(at_source)
            };
            match get(source, name, "lifecycle").await {
                Ok(rules) => {
                    let rules = String::from_utf8_lossy(&rules);
                    put(
                        "lifecycle",
                        rules.replace("<Status>Enabled<", "<Status>Disabled<"),
                    )
                    .await?;
                }
                Err(failure) if failure.exit == Exit::NotFound => {}
                Err(failure) => return Err(at_source(failure)),
            }
            if self.args.delete_source {
                put(NOTIFICATIONS.1, "<NotificationConfiguration/>".to_owned()).await?;
            }
            Ok(())
        };
        let prepared = bucket
            .is_source_ready
            .get_or_try_init(|| Box::pin(prepare()));
        prepared.await.copied()
    }
}
