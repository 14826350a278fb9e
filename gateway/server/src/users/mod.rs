//! The configured `[[users]]` at runtime: their keys and the buckets they own.
//!
//! A bucket belongs to a user ID in a tenant. Both are derived from the access key unless the
//! configuration sets them, so a new access key would lose the buckets. `known` records the earlier
//! users, and `lost` rejects such a change.
//!
//! Always true: if a set of users is rejected, none of it takes effect.

pub mod known;
pub mod lost;

use std::path::{Path, PathBuf};

use known::KnownUser;
use lost::OrphanedBuckets;
use minikv_base::env::disk::DiskPath;
use minikv_cluster::kv::{Kv, KvError};
use minikv_config::{Config, ConfigError, User, check};
use minikv_model::auth::principal::Principal;
use minikv_service::ops::OpContext;
use minikv_service::tenancy::tenant::TenantSettings;

#[derive(Debug, thiserror::Error)]
pub enum UsersError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("the store is not responding: {0}")]
    Store(#[from] KvError),
    #[error("cannot read or write {path}: {cause}")]
    Io {
        path: PathBuf,
        #[source]
        cause: std::io::Error,
    },
}

pub struct Users {
    kv: Kv,
    operations: OpContext,
    /// Where earlier users are recorded. A gateway records none, because the nodes detect users who
    /// would lose buckets.
    data_dir: Option<DiskPath>,
    /// Root's access key.
    root: String,
    /// Access keys that are in use.
    keys: Vec<String>,
}

impl Users {
    pub fn new(kv: Kv, operations: OpContext, data_dir: Option<&Path>, root: &str) -> Users {
        Users {
            kv,
            operations,
            data_dir: data_dir.map(DiskPath::from),
            root: root.to_owned(),
            keys: Vec::new(),
        }
    }

    /// Like the argument of `new`, but on any disk.
    pub fn with_data_dir(self, data_dir: Option<DiskPath>) -> Users {
        Users { data_dir, ..self }
    }

    /// Replaces the current users with these.
    pub async fn replace(&mut self, config: &Config) -> Result<(), UsersError> {
        check::users(config, Some(&self.root))?;
        let users = &config.users;
        let path = self
            .data_dir
            .as_ref()
            .map(|dir| dir.with_path(known::path(&dir.path)));
        let io = |cause| {
            let path = path
                .as_ref()
                .map(|file| file.path.clone())
                .unwrap_or_default();
            UsersError::Io { path, cause }
        };
        let mut known = match &path {
            Some(path) => known::read(path).map_err(io)?,
            None => known::All::new(),
        };
        let lost = self.lost(users, &known).await?;
        lost::check(users, &known, &lost)
            .map_err(|(number, what)| ConfigError::User { number, what })?;
        for lost in &lost {
            let (key, buckets) = (&lost.access_key, lost.buckets());
            tracing::warn!(
                "{key} is no longer a configured user but owns {buckets}; root can still use them"
            );
        }

        // Do all lookups before activating any key, so that a failure changes nothing.
        let mut principals = Vec::with_capacity(users.len());
        for user in users {
            let tenant = self.kv.ensure_tenant(&user.tenant_name()).await?;
            let id = user.owner_id();
            let of_tenant = self.kv.identities(|view| view.tenant(tenant)).await?;
            let own_names = of_tenant.filter(|of| TenantSettings::decode(&of.settings).own_names);
            let own_names = own_names.as_ref().map(|of| of.name.as_str());
            principals
                .push(Principal::user(&user.access_key, tenant, &id).with_own_names(own_names));
        }
        let keys = self.operations.keys();
        for (user, principal) in users.iter().zip(principals) {
            keys.put(&user.access_key, user.secret_key.expose(), principal);
            keys.name(&user.owner_id(), user.name());
        }
        let now: Vec<String> = users.iter().map(|user| user.access_key.clone()).collect();
        for gone in self.keys.iter().filter(|key| !now.contains(key)) {
            self.operations.keys().remove(gone);
        }
        self.keys = now;

        // Keep the removed users that still own buckets.
        known.retain(|key, _| lost.iter().any(|lost| lost.access_key == *key));
        known.extend(
            users
                .iter()
                .map(|user| (user.access_key.clone(), KnownUser::of(user))),
        );
        match &path {
            Some(path) => known::write(path, &known).map_err(io),
            None => Ok(()),
        }
    }

    /// Buckets of earlier users that none of `users` can access.
    async fn lost(
        &self,
        users: &[User],
        known: &known::All,
    ) -> Result<Vec<OrphanedBuckets>, KvError> {
        let mut all = Vec::new();
        let is_there = |known: &KnownUser| users.iter().any(|user| KnownUser::of(user) == *known);
        for (access_key, known) in known.iter().filter(|(_, known)| !is_there(known)) {
            let tenant = self.kv.ensure_tenant(&known.tenant).await?;
            let buckets = self.kv.buckets(tenant).await?.into_iter();
            let buckets = buckets.filter(|bucket| bucket.owner == known.id);
            let buckets: Vec<String> = buckets.map(|bucket| bucket.name).collect();
            if !buckets.is_empty() {
                all.push(OrphanedBuckets {
                    access_key: access_key.clone(),
                    known: known.clone(),
                    buckets,
                });
            }
        }
        Ok(all)
    }
}
