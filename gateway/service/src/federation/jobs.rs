//! Background work on the leader of group 0: checks LDAP users against their directory, and removes
//! expired sessions and the rows of deleted users.
//!
//! Always true: only a response from the directory changes a user. While the directory is
//! unreachable, users keep their access, and the job is reported as failing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use minikv_base::env::clock;
use minikv_base::env::task::{self, JoinHandle};
use minikv_base::jobs::{JobError, JobProgress, Schedule};
use minikv_cluster::kv::KvError;

use super::{Federation, ProviderClient, SignInError};
use crate::tenancy::identity::providers::StoredProvider;

/// The maximum delay before a changed provider or a new leader is noticed.
const SUPERVISE_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(300);

/// The task that checks one directory.
struct SyncTask(StoredProvider, JoinHandle<()>);

impl Drop for SyncTask {
    fn drop(&mut self) {
        self.1.abort();
    }
}

#[derive(Default)]
struct SyncTasks {
    /// The index of group 0 at which the providers were read.
    read_at: Option<u64>,
    running: BTreeMap<String, SyncTask>,
}

impl Federation {
    /// The jobs run until the node stops. A trial runs none.
    pub fn start_jobs(&self) {
        if self.kv.is_trial() {
            return;
        }
        let (this, tasks) = (
            self.clone(),
            Arc::new(tokio::sync::Mutex::new(SyncTasks::default())),
        );
        self.kv.jobs().spawn(
            "ldap-sync",
            Schedule::polling(SUPERVISE_INTERVAL),
            move || {
                let (this, tasks) = (this.clone(), tasks.clone());
                async move {
                    this.supervise(&mut *tasks.lock().await).await?;
                    Ok(JobProgress::Idle)
                }
            },
        );
        let this = self.clone();
        self.kv.jobs().spawn(
            "session-expiry",
            Schedule::every(EXPIRY_INTERVAL),
            move || {
                let this = this.clone();
                async move {
                    if this.kv.led_directory().is_some() {
                        this.identities
                            .remove_expired_sessions()
                            .await
                            .map_err(JobError::transient)?;
                        this.identities
                            .remove_orphans_if_due()
                            .await
                            .map_err(JobError::transient)?;
                    }
                    Ok(JobProgress::Idle)
                }
            },
        );
    }

    async fn supervise(&self, tasks: &mut SyncTasks) -> Result<(), KvError> {
        let index = self.kv.led_directory();
        if index == tasks.read_at {
            return Ok(());
        }
        let providers = if index.is_some() {
            self.enabled().await?
        } else {
            Vec::new()
        };
        tasks.read_at = index;
        tasks.running.retain(|_, task| providers.contains(&task.0));
        for provider in providers {
            if let Some(ldap) = provider.row.settings.ldap() {
                let interval = Duration::from_secs(ldap.sync_seconds);
                tasks
                    .running
                    .entry(provider.name.clone())
                    .or_insert_with(|| {
                        SyncTask(
                            provider.clone(),
                            task::spawn(self.clone().keep_in_sync(provider, interval)),
                        )
                    });
            }
        }
        Ok(())
    }

    async fn keep_in_sync(self, provider: StoredProvider, interval: Duration) {
        let job = self.kv.jobs().register_for("ldap-sync", &provider.name);
        loop {
            let began = clock::now();
            let result = self
                .sync(&provider)
                .await
                .map_err(|error| JobError::transient(error.cause()));
            let pause = if job.report(result).is_some() {
                interval
            } else {
                interval.min(RETRY_INTERVAL)
            };
            clock::sleep_until(began + pause).await;
        }
    }

    /// Checks the LDAP users once in the background, so that the keys of new ones work before the
    /// next periodic check.
    pub fn sync_soon(&self) {
        let this = self.clone();
        task::spawn(async move {
            let sync_all = async {
                for provider in this.enabled().await? {
                    this.sync(&provider).await?;
                }
                Ok::<_, SignInError>(())
            };
            if let Err(error) = sync_all.await {
                tracing::warn!(error = %error.cause(), "cannot confirm new LDAP users yet");
            }
        });
    }

    async fn sync(&self, provider: &StoredProvider) -> Result<(), SignInError> {
        let ProviderClient::Ldap(client) = self.client(provider)? else {
            return Ok(());
        };
        let mut connection = client.connect().await?;
        // One entry that cannot be read must not keep the users after it from being checked.
        let mut result = Ok(());
        for (dn, known) in self.identities.external_users(provider).await? {
            if connection.is_broken {
                connection = client.connect().await?;
            }
            match connection.look_up(&dn, &known).await {
                Ok(None) if known.removed => {}
                Ok(Some(now))
                    if !known.removed
                        && now.origin == known.origin
                        && now.claims == known.claims => {}
                Ok(now) => {
                    self.identities
                        .refresh_external_user(provider, &dn, &known, now.as_ref())
                        .await?
                }
                Err(error) => result = Err(error),
            }
        }
        result
    }
}
