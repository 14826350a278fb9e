//! The destination as commands see it. With a password, it encrypts the files of its storage, and
//! callers still use plain names, lengths and ranges.
//!
//! Always true:
//! * no file is read, written, listed or deleted before the password, or its absence, has been
//!   checked against the destination;
//! * with a password, no plain file of a backup is written or trusted;
//! * a block that fails authentication is damage, because the key is known to be right.
//!
//! Elsewhere: directories and buckets (`destination`), the key (`key_files`).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use minikv_base::env::task;
use minikv_config::Environment;
use minikv_model::object::encryption::backup::{CheckedBytes, WHOLE_FILE, plain_len, stored_range};
use parking_lot::Mutex;

use super::bucket::{BackupBucket, BackupBucketArgs};
use super::destination::{BackupStorage, Listing, damaged};
use super::key_files::{self, ENCRYPTED, UnlockedKey};
use super::manifest::FINISHED;
use super::password::BackupPassword;
use minikv_client::connection::ServerConnection;
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

pub struct BackupDestination {
    storage: BackupStorage,
    password: Option<BackupPassword>,
    state: Mutex<KeyState>,
    /// Held only while the password is checked. A read must not wait for it afterwards: a page that is
    /// read ahead is not polled for a while, and could hold it meanwhile.
    unlocking: tokio::sync::Mutex<()>,
}

enum KeyState {
    Unchecked,
    /// The destination is plain, or unused.
    Absent,
    Unlocked(Arc<UnlockedKey>),
}

impl std::fmt::Display for BackupDestination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(&self.storage, f)
    }
}

pub(crate) fn not_authentic(file: &str) -> Failure {
    damaged(file, "is damaged: it fails authentication")
}

impl BackupDestination {
    pub fn find(
        text: &str,
        args: &BackupBucketArgs,
        environment: &Environment,
    ) -> Result<BackupDestination, Failure> {
        Ok(BackupDestination {
            storage: BackupStorage::find(text, args, environment)?,
            password: BackupPassword::find(args.password_file.as_deref(), environment)?,
            state: Mutex::new(KeyState::Unchecked),
            unlocking: tokio::sync::Mutex::new(()),
        })
    }

    /// For examining the directory or bucket. Files of backups must not be accessed through it.
    pub fn storage(&self) -> &BackupStorage {
        &self.storage
    }

    /// The bucket, unless its files are encrypted.
    pub fn plain_bucket(&self) -> Option<&BackupBucket> {
        match &self.storage {
            BackupStorage::Bucket(bucket) if self.password.is_none() => Some(bucket.as_ref()),
            _ => None,
        }
    }

    pub fn is_encrypted(&self) -> bool {
        self.password.is_some()
    }

    /// Adds `encrypted` to the JSON that describes one of its backups.
    pub(crate) fn with_encryption(&self, mut backup: serde_json::Value) -> serde_json::Value {
        backup["encrypted"] = self.is_encrypted().into();
        backup
    }

    pub fn is_in(&self, server: &ServerConnection) -> bool {
        self.storage.is_in(server)
    }

    pub fn label(&self) -> String {
        self.storage.label()
    }

    /// The path of a file or folder as the user sees it in the directory or bucket.
    pub fn stored_name(&self, file: &str) -> String {
        match self.password {
            Some(_) => format!("{ENCRYPTED}/{file}"),
            None => file.to_owned(),
        }
    }

    /// Checks the password on first use.
    async fn key(&self) -> Result<Option<Arc<UnlockedKey>>, Failure> {
        if let Some(key) = self.checked_key() {
            return Ok(key);
        }
        let _unlocking = self.unlocking.lock().await;
        if let Some(key) = self.checked_key() {
            return Ok(key);
        }
        let unlocked = Box::pin(key_files::unlock(&self.storage, self.password.as_ref())).await?;
        let key = unlocked.map(Arc::new);
        *self.state.lock() = key.clone().map_or(KeyState::Absent, KeyState::Unlocked);
        Ok(key)
    }

    /// `None` until the password has been checked.
    fn checked_key(&self) -> Option<Option<Arc<UnlockedKey>>> {
        match &*self.state.lock() {
            KeyState::Unchecked => None,
            KeyState::Absent => Some(None),
            KeyState::Unlocked(key) => Some(Some(Arc::clone(key))),
        }
    }

    /// Like `key`, but returns `None` only if there is no password.
    async fn required_key(&self) -> Result<Option<Arc<UnlockedKey>>, Failure> {
        let key = self.key().await?;
        if key.is_none() && self.password.is_some() {
            return Err(self.no_key());
        }
        Ok(key)
    }

    fn no_key(&self) -> Failure {
        Failure::new(Exit::NotFound, format!("{self} has no encrypted backups"))
            .fix("check the path, and that its disk is mounted")
    }

    /// Reads the key again before each backup, because a schedule outlasts a swapped disk or a changed
    /// password. Also repairs its copies.
    pub async fn prepare(&self, output: Output) -> Result<(), Failure> {
        *self.state.lock() = KeyState::Unchecked;
        match self.key().await? {
            Some(key) => Box::pin(key.repair(&self.storage, output)).await,
            None => Ok(()),
        }
    }

    pub(crate) async fn warn_about_key_copies(&self, output: Output) -> Result<(), Failure> {
        if let Some(key) = self.key().await? {
            key.warn_about_copies(output);
        }
        Ok(())
    }

    pub(crate) async fn change_password(&self, new: &BackupPassword) -> Result<(), Failure> {
        let Some(old) = &self.password else {
            let reason = "a change of the password needs the current one";
            return Err(key_files::password_needed(reason));
        };
        match key_files::unlock(&self.storage, Some(old)).await? {
            Some(key) => key.change_password(&self.storage, new.current()?).await,
            None => Err(self.no_key()),
        }
    }

    pub async fn create(&self) -> Result<(), Failure> {
        let has_key = self.key().await?.is_some();
        self.storage.create().await?;
        if let Some(password) = &self.password
            && !has_key
        {
            let key = Box::pin(UnlockedKey::create(&self.storage, password.current()?)).await?;
            *self.state.lock() = KeyState::Unlocked(Arc::new(key));
        }
        Ok(())
    }

    /// Returns the stored bytes, so that the caller can reuse their buffer.
    pub async fn write(&self, file: &str, mut bytes: Bytes) -> Result<Bytes, Failure> {
        if let Some(unlocked) = self.required_key().await? {
            // This write makes a backup exist, which is useless unless its key does too.
            if file.starts_with(FINISHED) {
                Box::pin(unlocked.confirm(&self.storage)).await?;
            }
            let (name, salt) = (file.to_owned(), key_files::random_salt());
            let encrypt = move || unlocked.key.encrypt(&name, &salt, bytes.into());
            bytes = task::blocking(encrypt).await.into();
        }
        let name = self.stored_name(file);
        self.storage.write(&name, bytes.clone()).await?;
        Ok(bytes)
    }

    /// Returns fewer bytes if the file ends before the range does.
    pub async fn read(&self, file: &str, range: Option<Range<u64>>) -> Result<Bytes, Failure> {
        let read = self.read_parts(file, range).await?;
        read.whole()
            .ok_or_else(|| not_authentic(&self.stored_name(file)))
    }

    /// Like `read`, for a caller that can use the intact parts of a damaged file.
    pub async fn read_parts(
        &self,
        file: &str,
        range: Option<Range<u64>>,
    ) -> Result<CheckedBytes, Failure> {
        let Some(unlocked) = self.required_key().await? else {
            return Ok(CheckedBytes::plain(self.storage.read(file, range).await?));
        };
        let (name, blocks) = (self.stored_name(file), range.as_ref().map(stored_range));
        let stored = self.storage.read(&name, blocks).await?;
        let range = range.unwrap_or(WHOLE_FILE);
        Ok(unlocked.key.decrypt(file, &range, stored.into()))
    }

    pub async fn delete(&self, file: &str) -> Result<(), Failure> {
        self.required_key().await?;
        self.storage.delete(&self.stored_name(file)).await
    }

    /// All files below a folder.
    pub async fn list(&self, folder: &'static str) -> Result<Listing, Failure> {
        let is_encrypted = self.key().await?.is_some();
        let listing = self.storage.list(&self.stored_name(folder)).await?;
        if !is_encrypted {
            return Ok(listing);
        }
        let plain = |name: String| key_files::plain_name(&name).to_owned();
        let files = listing.files.into_iter();
        Ok(Listing {
            files: files
                .map(|(name, len)| (plain(name), plain_len(len)))
                .collect(),
            archived: listing.archived.into_iter().map(plain).collect(),
            tiered: listing.tiered.into_iter().map(plain).collect(),
        })
    }

    /// See `Listing::tiered`.
    pub async fn is_in_archive_tier(&self, file: &str) -> Result<bool, Failure> {
        match &self.storage {
            BackupStorage::Bucket(bucket) => {
                bucket.is_in_archive_tier(&self.stored_name(file)).await
            }
            BackupStorage::Dir(_) => Ok(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// Tokio makes a task yield after about a hundred locks, even if it has just acquired one.
    #[tokio::test]
    async fn reads_never_wait_for_each_other_once_the_password_is_checked() {
        let destination = BackupDestination {
            storage: BackupStorage::Dir("unused".into()),
            password: None,
            state: Mutex::new(KeyState::Absent),
            unlocking: tokio::sync::Mutex::new(()),
        };
        for _ in 0..1000 {
            assert!(matches!(destination.key().now_or_never(), Some(Ok(None))));
        }
    }
}
