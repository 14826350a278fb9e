//! What the destination bucket supports. Its owner can change that at any time, so it is read again
//! every few seconds.

use std::time::Duration;

use http::Method;
use minikv_base::env::clock::{self, Instant};
use minikv_model::object::encryption::Guard;
use tokio::sync::Mutex;

use super::failure::{Blame, ReplicateError};
use super::link::ReplicationLink;
use crate::outbound::client::SendError;
use crate::outbound::store::{StoreError, StoreRequest};
use crate::outbound::xml::Element;

const LIFETIME: Duration = Duration::from_secs(5);

/// A setting of the destination, and when it was read.
#[derive(Default)]
pub(super) struct RecentSetting(Mutex<Option<(Instant, Element)>>);

#[derive(Default)]
pub(super) struct Capabilities {
    /// When the destination last reported that versioning is enabled.
    versioned_at: parking_lot::Mutex<Option<Instant>>,
    lock: RecentSetting,
    encryption: RecentSetting,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LockSupport {
    /// Also if the site does not say.
    Off,
    On,
    WithDefaultRetention,
}

impl ReplicationLink {
    /// Fails unless the destination keeps old versions; otherwise a PUT or DELETE would destroy one. Its
    /// bucket may have been recreated since the rule was accepted. The failure is retried without limit.
    pub(super) async fn require_versioning(&self) -> Result<(), ReplicateError> {
        let versioned_at = &self.capabilities.versioned_at;
        if versioned_at
            .lock()
            .is_some_and(|at| at.elapsed() < LIFETIME)
        {
            return Ok(());
        }
        let bucket = &self.to.bucket;
        let ask = StoreRequest::bucket(Method::GET, bucket).query("versioning", "");
        let why = match self.ask(ask).await.map_err(ReplicateError::from) {
            Ok(answer) if answer.xml().text_of("Status") == "Enabled" => {
                *versioned_at.lock() = Some(clock::now());
                return Ok(());
            }
            Ok(_) => format!(
                "versioning is not enabled on the destination bucket {bucket}; enable it to resume"
            ),
            Err(error) if error.blame() == Blame::Site => return Err(error),
            Err(error) => {
                format!("GetBucketVersioning failed for the destination bucket {bucket}: {error}")
            }
        };
        Err(StoreError::from(SendError::Store(why)).into())
    }

    /// The setting's document. It is empty if the site refuses, because not every store supports the
    /// call or allows every user to make it.
    async fn setting(
        &self,
        recent: &RecentSetting,
        resource: &str,
    ) -> Result<Element, ReplicateError> {
        let mut recent = recent.0.lock().await;
        if let Some((_, document)) = recent.as_ref().filter(|(at, _)| at.elapsed() < LIFETIME) {
            return Ok(document.clone());
        }
        let ask = StoreRequest::bucket(Method::GET, &self.to.bucket).query(resource, "");
        let document = match self.ask(ask).await.map_err(ReplicateError::from) {
            Ok(answer) => answer.xml(),
            Err(error) if error.blame() == Blame::Site || error.transient().is_some() => {
                return Err(error);
            }
            Err(_) => Element::default(),
        };
        Ok(recent.insert((clock::now(), document)).1.clone())
    }

    pub(super) async fn lock_support(&self) -> Result<LockSupport, ReplicateError> {
        let lock = self.setting(&self.capabilities.lock, "object-lock").await?;
        if lock.text_of("ObjectLockEnabled") != "Enabled" {
            return Ok(LockSupport::Off);
        }
        self.resend_skipped_locks().await?;
        Ok(match lock.all("Rule").next() {
            Some(_) => LockSupport::WithDefaultRetention,
            None => LockSupport::On,
        })
    }

    /// Whether the replica of a version with this encryption must be encrypted.
    pub(super) fn needs_encryption(&self, guard: Option<&Guard>) -> bool {
        guard.is_some() && !self.site.definition.allows_unencrypted
    }

    pub(super) async fn forget_default_encryption(&self) {
        *self.capabilities.encryption.0.lock().await = None;
    }

    /// The encryption to request for a replica. A default of the destination may name a key, so it
    /// takes precedence.
    pub(super) async fn encryption_for(
        &self,
        guard: Option<&Guard>,
    ) -> Result<Option<&'static str>, ReplicateError> {
        if !self.needs_encryption(guard) {
            return Ok(None);
        }
        let settings = self
            .setting(&self.capabilities.encryption, "encryption")
            .await?;
        let rules = settings.all("Rule");
        let mut defaults = rules.flat_map(|it| it.all("ApplyServerSideEncryptionByDefault"));
        Ok(match defaults.next() {
            // The default may have been removed since it was read.
            Some(default) if default.text_of("SSEAlgorithm") == "AES256" => Some("AES256"),
            Some(_) => None,
            None => guard.and_then(Guard::name),
        })
    }
}
