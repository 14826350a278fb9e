//! Applies the settings `apply` and `create-buckets` at startup.
//!
//! Always true: only a file that cannot be read prevents startup. A conflict with the stored state,
//! or a full disk, is retried in the background, because fixing it may need a running server.

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::{clock, task};
use minikv_base::jobs::JobError;
use minikv_cluster::kv::Kv;
use minikv_model::auth::caller::Caller;
use minikv_model::config::{Config, ConfigError, Environment, ServerRole};
use minikv_model::object::name::check_bucket_name;
use minikv_service::declared::{DeclaredBucket, DeclaredState, file};
use minikv_service::ops::OpContext;
use minikv_service::ops::apply::{ApplyOptions, apply_state};
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::identity::change::ChangeError;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

pub struct StartupState {
    declared: DeclaredState,
    /// Created if they are missing, and otherwise left unchanged.
    buckets: BTreeMap<String, DeclaredBucket>,
}

/// Parses `NAME[:ACCESS]`.
fn parse_bucket(entry: &str) -> Result<DeclaredBucket, String> {
    let (name, access) = entry.split_once(':').unwrap_or((entry, "none"));
    check_bucket_name(name).map_err(|error| error.to_string())?;
    Ok(DeclaredBucket {
        name: name.to_owned(),
        anonymous: serde_json::from_value(access.into()).map_err(|error| error.to_string())?,
        ..DeclaredBucket::default()
    })
}

impl StartupState {
    /// `None` if there is nothing to apply.
    pub fn read(config: &Config) -> Result<Option<StartupState>, ConfigError> {
        if config.apply.is_none() && config.create_buckets.is_empty() {
            return Ok(None);
        }
        if config.role != ServerRole::Node {
            tracing::warn!("a gateway ignores apply and create-buckets; set them on the nodes");
            return Ok(None);
        }
        let mut buckets = BTreeMap::new();
        let entries = config
            .create_buckets
            .iter()
            .flat_map(|list| list.split([';', ' ', '\n']));
        for entry in entries.filter(|entry| !entry.is_empty()) {
            match parse_bucket(entry) {
                Ok(bucket) => _ = buckets.insert(bucket.name.clone(), bucket),
                // Released versions start with any value of MINIO_DEFAULT_BUCKETS.
                Err(error) => {
                    tracing::error!(entry, error, "skipped an invalid entry of create-buckets")
                }
            }
        }
        let declared = config
            .apply
            .as_ref()
            .map(|path| file::read(path, &Environment::of_process()));
        Ok(Some(StartupState {
            declared: declared
                .transpose()
                .map_err(ConfigError::DeclaredState)?
                .unwrap_or_default(),
            buckets,
        }))
    }

    pub async fn apply(self, kv: Kv, ctx: OpContext, root: Caller, audit: Option<Audit>) {
        let Err(error) = self.apply_once(&kv, &ctx, &root, audit.as_ref()).await else {
            return;
        };
        tracing::error!(%error, "cannot apply the declared state; retrying in the background");
        task::spawn(async move {
            let job = kv.jobs().register("apply");
            loop {
                clock::sleep(RETRY_INTERVAL).await;
                let result = self.apply_once(&kv, &ctx, &root, audit.as_ref()).await;
                if job.report(result.map_err(JobError::transient)).is_some() {
                    return;
                }
            }
        });
    }

    async fn apply_once(
        &self,
        kv: &Kv,
        ctx: &OpContext,
        root: &Caller,
        audit: Option<&Audit>,
    ) -> Result<(), ChangeError> {
        let (mut state, mut missing) = (self.declared.clone(), self.buckets.clone());
        for bucket in kv.all_buckets().await? {
            missing.remove(&bucket.name);
        }
        for bucket in state
            .buckets
            .iter()
            .filter(|bucket| bucket.tenant.is_default())
        {
            missing.remove(&bucket.name);
        }
        state.buckets.extend(missing.into_values());
        for change in apply_state(ctx, root, &state, ApplyOptions::default(), audit).await? {
            tracing::info!(
                item = change.item(),
                created = change.created,
                "applied a declared item"
            );
        }
        Ok(())
    }
}
