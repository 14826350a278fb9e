//! Applies the settings `apply` and `create-buckets`, and the directories that stand for buckets, at startup.
//!
//! Always true: a new or edited file that is invalid prevents startup, because the server would run
//! without its restrictions. If the same file was applied before, they are in effect, and the conflict
//! comes from a later change, perhaps by a tenant. That is retried in the background, like a full disk.

use std::collections::BTreeMap;
use std::time::Duration;

use minikv_base::env::{clock, task};
use minikv_base::jobs::JobError;
use minikv_cluster::kv::{Kv, SharedSecret};
use minikv_config::{Config, ConfigError, Environment, ServerRole};
use minikv_declared::apply::{ApplyOptions, apply_state};
use minikv_declared::{DeclaredBucket, DeclaredState};
use minikv_model::auth::caller::Caller;
use minikv_model::object::name::check_bucket_name;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::audit::Audit;
use minikv_service::tenancy::identity::change::ChangeError;
use minikv_service::tenancy::identity::rows;
use sha2::{Digest, Sha256};

use crate::bucket_directories::BucketDirectories;
use crate::{ServeError, declared_file};

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct StartupState {
    declared: Option<DeclaredState>,
    /// Created if they are missing, and otherwise left unchanged.
    buckets: BTreeMap<String, DeclaredBucket>,
    /// Reported if no bucket has their name.
    old_directories: Vec<String>,
}

/// Parses `NAME[:ACCESS]`.
fn parse_bucket(entry: &str) -> Result<DeclaredBucket, String> {
    let (name, access) = match entry.split_once(':') {
        Some((name, access)) => (name, Some(access)),
        None => (entry, None),
    };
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
            .map(|path| declared_file::read(path, &Environment::of_process()));
        Ok(Some(StartupState {
            declared: declared.transpose().map_err(ConfigError::DeclaredState)?,
            buckets,
            old_directories: Vec::new(),
        }))
    }

    pub(crate) fn add_directories(&mut self, directories: BucketDirectories) {
        for name in directories.new {
            self.buckets.entry(name.clone()).or_insert(DeclaredBucket {
                name,
                ..DeclaredBucket::default()
            });
        }
        self.old_directories = directories.old;
    }

    pub async fn apply(
        self,
        kv: Kv,
        ctx: OpContext,
        root: Caller,
        audit: Option<Audit>,
    ) -> Result<(), ServeError> {
        let Err(error) = self.apply_once(&kv, &ctx, &root, audit.as_ref()).await else {
            return Ok(());
        };
        if let Some(digest) = self.digest()
            && !matches!(error, ChangeError::Kv(_))
            && kv.secret(SharedSecret::APPLIED_STATE).await?.value != digest
        {
            return Err(ConfigError::DeclaredState(format!(
                "{error}. Correct the file, or start without it to change the store first"
            ))
            .into());
        }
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
        Ok(())
    }

    fn digest(&self) -> Option<Vec<u8>> {
        Some(Sha256::digest(rows::encode(self.declared.as_ref()?)).to_vec())
    }

    async fn apply_once(
        &self,
        kv: &Kv,
        ctx: &OpContext,
        root: &Caller,
        audit: Option<&Audit>,
    ) -> Result<(), ChangeError> {
        let mut state = self.declared.clone().unwrap_or_default();
        let mut missing = self.buckets.clone();
        let existing = kv.all_buckets().await?;
        for bucket in &existing {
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
        for directory in &self.old_directories {
            let declared = state.buckets.iter().map(|bucket| &bucket.name);
            let mut names = existing.iter().map(|bucket| &bucket.name).chain(declared);
            if !names.any(|name| name == directory) {
                tracing::warn!(
                    directory,
                    "a directory becomes a bucket only at the first start; remove it, or add it to MINIKV_CREATE_BUCKETS"
                );
            }
        }
        for change in apply_state(ctx, root, &state, ApplyOptions::default(), audit).await? {
            tracing::info!(
                item = change.item(),
                created = change.created,
                "applied a declared item"
            );
        }
        if let Some(digest) = self.digest() {
            let row = kv.secret(SharedSecret::APPLIED_STATE).await?;
            if row.value != digest {
                // If another node's write wins, that node has applied its file too.
                kv.set_secret(SharedSecret::APPLIED_STATE, row.revision, digest.into())
                    .await?;
            }
        }
        Ok(())
    }
}
