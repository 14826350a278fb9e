//! Stores the identity providers that `MINIO_IDENTITY_*` defines, at startup.
//!
//! Each node records in group 0 which providers its variables define. A provider is disabled once
//! every node has recorded a list without it.
//!
//! Always true:
//! * no provider is contacted, so one that is down does not prevent a start;
//! * a node that lacks the variables does not end the sessions of a cluster in which another node has
//!   them, or may have them because it runs an older release.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use minikv_base::env::{clock, task};
use minikv_base::jobs::JobError;
use minikv_cluster::kv::{Kv, KvError};
use minikv_config::ConfigError;
use minikv_config::provider::ProviderDefinition;
use minikv_node::Node;
use minikv_service::federation::settings;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::identity::change::ChangeError;

use super::ServeError;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

fn rejected(provider: &ProviderDefinition, why: &str) -> ServeError {
    let refused = vec![format!(
        "MINIO_IDENTITY_* of provider {}: {why}",
        provider.name
    )];
    ConfigError::MinioVariables { refused }.into()
}

pub fn check(providers: &[ProviderDefinition]) -> Result<(), ServeError> {
    providers
        .iter()
        .try_for_each(|provider| settings::check(provider).map_err(|why| rejected(provider, &why)))
}

/// A failure of the store is retried in the background: the node must start, for example so that
/// its cluster can be upgraded or its data recovered.
pub async fn store(
    ctx: &OpContext,
    providers: &[ProviderDefinition],
    node: &Arc<Node>,
) -> Result<(), ServeError> {
    let variables = NodeVariables {
        ctx: ctx.clone(),
        kv: node.kv(),
        node: node.clone(),
        names: providers.iter().map(|one| one.name.clone()).collect(),
    };
    // First, so that a peer that starts now does not disable the providers that follow.
    let mut applied = variables.apply().await;
    let mut unstored = Vec::new();
    for provider in providers {
        match ctx.federation().define(provider, true).await {
            Ok(()) => {}
            Err(error @ ChangeError::Kv(_)) => {
                unstored.push(provider.clone());
                applied = Err(error);
            }
            Err(error) => return Err(rejected(provider, &error.to_string())),
        }
    }
    if let Err(error) = applied {
        tracing::warn!(%error, "cannot apply the MINIO_IDENTITY_* variables; retrying in the background");
        task::spawn(variables.retry(unstored));
    }
    Ok(())
}

/// The providers that this node's variables define.
struct NodeVariables {
    ctx: OpContext,
    kv: Kv,
    node: Arc<Node>,
    names: Vec<String>,
}

/// The row that lists a node's providers, one per line.
fn row_of(node: u64) -> String {
    format!("providers/{node:016x}")
}

impl NodeVariables {
    async fn retry(self, unstored: Vec<ProviderDefinition>) {
        let job = self.kv.jobs().register("identity-variables");
        loop {
            clock::sleep(RETRY_INTERVAL).await;
            let mut result = self.apply().await;
            for provider in &unstored {
                result = result.and(self.ctx.federation().define(provider, true).await);
            }
            if job.report(result.map_err(JobError::transient)).is_some() {
                return;
            }
        }
    }

    async fn apply(&self) -> Result<(), ChangeError> {
        self.record().await?;
        for stored in self.ctx.federation().enabled().await? {
            let provider = stored.name;
            if !stored.row.from_environment || self.names.contains(&provider) {
                continue;
            }
            if let Some(peer) = self.peer_with(&provider).await? {
                let node = format!("{peer:016x}");
                tracing::warn!(
                    provider,
                    node,
                    "an identity provider stays enabled until that node also starts without its MINIO_IDENTITY_* variables"
                );
            } else {
                self.ctx.identities().disable_provider(&provider).await?;
                tracing::warn!(
                    provider,
                    "disabled an identity provider whose MINIO_IDENTITY_* variables are no longer set"
                );
            }
        }
        Ok(())
    }

    async fn record(&self) -> Result<(), KvError> {
        let (row, text) = (row_of(self.node.id()), Bytes::from(self.names.join("\n")));
        loop {
            let found = self.kv.secret(&row).await?;
            if (found.revision > 0 && found.value == text)
                || self
                    .kv
                    .set_secret(&row, found.revision, text.clone())
                    .await?
            {
                return Ok(());
            }
        }
    }

    /// A peer that has the provider's variables, or has not recorded its own yet.
    async fn peer_with(&self, provider: &str) -> Result<Option<u64>, KvError> {
        for peer in self.node.other_members().await? {
            let found = self.kv.secret(&row_of(peer)).await?;
            let names = String::from_utf8_lossy(&found.value);
            if found.revision == 0 || names.lines().any(|name| name == provider) {
                return Ok(Some(peer));
            }
        }
        Ok(None)
    }
}
