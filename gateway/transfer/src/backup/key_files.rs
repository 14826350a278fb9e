//! The unencrypted files of an encrypted destination: two copies of its wrapped key, and the files
//! that stop older versions.
//!
//! Always true:
//! * a key is created only in a destination without any trace of another key or of a plain backup;
//! * an intact copy is overwritten only by a change of the password;
//! * a copy that is unreadable, has an unknown format or holds another key does not block the other
//!   copy. It may be valuable, so no backup overwrites it;
//! * a wrong or missing password is not damage.
//!
//! Elsewhere: the bytes of a key file (`minikv_model::object::encryption::backup`).

use std::fs;

use minikv_base::env::{random, task};
use minikv_config::Secret;
use minikv_model::object::encryption::backup::{BackupKey, KeyFile, KeyFileError, WHOLE_FILE};

use super::destination::{BackupStorage, absence, damage_failure, damaged, is_damage, is_unusable};
use super::manifest::{DATA, FINISHED, UNFINISHED, compress, is_data, name_of};
use super::password::{BackupPassword, FILE_VARIABLE};
use minikv_client::exit::{Exit, Failure};
use minikv_client::output::Output;

/// The folder of all encrypted files. Older versions never look into it, so they cannot prune it.
pub(crate) const ENCRYPTED: &str = "minikv-encrypted";
const KEYS: &str = "minikv-encrypted/keys";
const COPIES: [&str; 2] = ["minikv-encrypted/keys/1.key", "minikv-encrypted/keys/2.key"];
const MAX_KEY_FILE_BYTES: u64 = 4096;
/// Older versions take this file for the newest manifest, and refuse its format.
const MARKER: &str = "backups/encrypted.json.zst";
const MARKER_JSON: &[u8] = br#"{"format":100}"#;
const GUARD_TEXT: &[u8] = b"This file keeps older versions of minikv from writing here.\n";

pub struct UnlockedKey {
    pub key: BackupKey,
    /// The copy that the password opened.
    file: KeyFile,
    copies: KeyCopies,
}

#[derive(Default)]
struct KeyCopies {
    /// Without duplicates. There are two after an interrupted change of the password.
    intact: Vec<(&'static str, KeyFile)>,
    /// Missing or corrupt.
    faulty: Vec<(&'static str, Failure)>,
    unreadable: Vec<Failure>,
}

/// The name of a stored file without the folder of encrypted files.
pub(crate) fn plain_name(stored: &str) -> &str {
    match stored.split_once('/') {
        Some((ENCRYPTED, name)) => name,
        _ => stored,
    }
}

pub fn random_salt() -> [u8; 32] {
    let mut salt = [0; 32];
    random::fill(&mut salt);
    salt
}

/// Returns `None` for a plain destination without a password, or an unused destination.
pub async fn unlock(
    storage: &BackupStorage,
    password: Option<&BackupPassword>,
) -> Result<Option<UnlockedKey>, Failure> {
    if !is_encrypted(storage).await? {
        if password.is_some() && has_plain_backups(storage).await? {
            let what = format!("{storage} holds unencrypted backups, but a password was given");
            // Advice to drop the password would complete a substitution.
            return Err(Failure::new(Exit::Precondition, what).fix(
                "if this destination was encrypted, its backups have been replaced: do not restore them, and find out who can write there\nto start encrypting, back up to a new destination",
            ));
        }
        return Ok(None);
    }
    let Some(password) = password else {
        return Err(password_needed(&format!("{storage} is encrypted")));
    };
    let copies = KeyCopies::read(storage).await?;
    let has_two_keys = matches!(&copies.intact[..], [(_, one), (_, two)] if !one.has_same_key(two));
    let mut is_password_right = false;
    for (_, file) in copies.intact.clone() {
        let (tried, secret) = (file.clone(), password.current()?);
        let Some(key) = task::blocking(move || tried.unlock(secret.expose())).await else {
            continue;
        };
        if !has_two_keys || opens_a_manifest(storage, &key).await? {
            return Ok(Some(UnlockedKey { key, file, copies }));
        }
        is_password_right = true;
    }
    if is_password_right {
        let what = format!(
            "the files in {KEYS} of {storage} hold different keys, and this password opens no backup with either"
        );
        return Err(Failure::new(Exit::Failure, what)
            .fix("put back a copy of either original file, or back up to a new destination"));
    }
    let failure = Failure::new(Exit::Denied, format!("wrong password for {storage}"));
    Err(failure.fix("pass the file with its current password: --password-file FILE"))
}

/// Whether this is the key of the destination's backups.
async fn opens_a_manifest(storage: &BackupStorage, key: &BackupKey) -> Result<bool, Failure> {
    let files = storage
        .list(&format!("{ENCRYPTED}/{FINISHED}"))
        .await?
        .files;
    for file in files.keys().filter(|file| name_of(file).is_some()) {
        let stored = match storage.read(file, None).await {
            Err(failure) if is_damage(&failure) => continue,
            read => read?,
        };
        let plain = key.decrypt(plain_name(file), &WHOLE_FILE, stored.into());
        if plain.whole().is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn password_needed(reason: &str) -> Failure {
    Failure::new(Exit::Denied, format!("{reason}, but no password was given"))
        .fix(format!("add --password-file FILE, or set {FILE_VARIABLE}"))
}

async fn is_encrypted(storage: &BackupStorage) -> Result<bool, Failure> {
    if storage.list(FINISHED).await?.files.contains_key(MARKER) {
        return Ok(true);
    }
    // A crash during the first write of the key leaves only a temporary file.
    let files = storage.list(ENCRYPTED).await?.files;
    let is_draft = |file: &String| file.starts_with(KEYS) && file.ends_with(".new");
    Ok(!files.keys().all(is_draft))
}

async fn plain_manifest(storage: &BackupStorage) -> Result<Option<String>, Failure> {
    let mut files = storage.list(FINISHED).await?.files;
    if !matches!(storage, BackupStorage::Dir(dir) if dir.join(UNFINISHED).is_file()) {
        files.extend(storage.list(UNFINISHED).await?.files);
    }
    let is_manifest = |file: &String| file.contains(".json.zst") && !file.starts_with(MARKER);
    Ok(files.into_keys().find(is_manifest))
}

async fn has_plain_backups(storage: &BackupStorage) -> Result<bool, Failure> {
    Ok(plain_manifest(storage).await?.is_some()
        || storage
            .list(DATA)
            .await?
            .files
            .keys()
            .any(|file| is_data(file)))
}

impl KeyCopies {
    /// Fails unless a copy is intact.
    async fn read(storage: &BackupStorage) -> Result<KeyCopies, Failure> {
        let mut copies = KeyCopies::default();
        for name in COPIES {
            let read = storage.read_raw(name, Some(0..MAX_KEY_FILE_BYTES)).await;
            match read.map(|bytes| KeyFile::parse(&bytes)) {
                Ok(Ok(file)) => copies.intact.push((name, file)),
                Ok(Err(why @ KeyFileError::Unsupported)) => {
                    let what = format!("{name} in {storage} {why}");
                    let failure = Failure::new(Exit::Failure, what);
                    copies.unreadable.push(failure.fix("use a newer minikv"));
                }
                Ok(Err(why)) => copies.faulty.push((name, damaged(name, why))),
                Err(failure) => match absence(name, &failure) {
                    Some(absent) => copies.faulty.push((name, absent)),
                    None => copies.unreadable.push(failure),
                },
            }
        }
        copies.intact.dedup_by(|(_, one), (_, other)| one == other);
        if !copies.intact.is_empty() {
            return Ok(copies);
        }
        // A transient failure comes first, because that copy may be readable later.
        Err(match copies.unreadable.into_iter().min_by_key(is_damage) {
            Some(failure) if is_damage(&failure) => {
                failure.fix("make that file readable, or put back a copy of it; no other copy of the key is usable")
            }
            Some(failure) => failure,
            None => damage_failure(format!("{storage} is encrypted, but both files in {KEYS} are missing or damaged"))
                .fix("put back a copy of either file; otherwise these backups are lost, and new ones need a new destination"),
        })
    }
}

impl UnlockedKey {
    /// Gives an unused destination its key.
    pub async fn create(storage: &BackupStorage, password: Secret) -> Result<UnlockedKey, Failure> {
        let (key, file) = wrap(BackupKey::generate(random::fill), password).await;
        if is_encrypted(storage).await? {
            return Err(key_changed(storage));
        }
        write_copies(storage, &file).await?;
        stop_older_versions(storage).await?;
        let copies = KeyCopies::default();
        Ok(UnlockedKey { key, file, copies })
    }

    /// Until both copies are written, each password opens one of them.
    pub(crate) async fn change_password(
        self,
        storage: &BackupStorage,
        password: Secret,
    ) -> Result<(), Failure> {
        let (_, file) = wrap(self.key, password).await;
        storage.create().await?;
        write_copies(storage, &file).await.map_err(|failure| {
            failure.fix("keep both passwords, and run the same command again; if it rejects the old password, the change is complete")
        })?;
        delete_earlier_versions(storage, &file).await.map_err(|failure| {
            let what = format!("the password is changed, but the old one may still open earlier versions of the files in {KEYS}: {}", failure.what);
            Failure::new(failure.exit, what).fix("delete those versions, or start a new destination")
        })
    }

    /// Fails if the destination no longer has this key, as when two first backups ran at once.
    pub async fn confirm(&self, storage: &BackupStorage) -> Result<(), Failure> {
        let copies = KeyCopies::read(storage).await?;
        let is_own = |(_, file): &(&str, KeyFile)| file.has_same_key(&self.file);
        let is_expected = |copy| is_own(copy) || self.copies.intact.contains(copy);
        if copies.intact.iter().any(is_own) && copies.intact.iter().all(is_expected) {
            return Ok(());
        }
        Err(key_changed(storage))
    }

    pub(crate) fn warn_about_copies(&self, output: Output) {
        let warn = |failure: &Failure, fix: &str| {
            let what = format!("only one copy of the key is usable: {}", failure.what);
            output.hint(&what, fix);
        };
        for (_, failure) in &self.copies.faulty {
            warn(failure, "each backup rewrites a missing or damaged copy");
        }
        for failure in &self.copies.unreadable {
            warn(
                failure,
                "if it stays unreadable, delete it; the next backup then rewrites it",
            );
        }
        for (name, file) in &self.copies.intact {
            if !file.has_same_key(&self.file) {
                let fix = "move it elsewhere; the next backup then rewrites it";
                warn(&damaged(name, "holds another key"), fix);
            } else if *file != self.file {
                let what = format!(
                    "{name} was altered, or a change of the password was interrupted and both passwords still work"
                );
                output.hint(&what, "rewrite both copies with --new-password-file");
            }
        }
    }

    /// Rewrites the files that are missing or damaged, and warns about what it cannot fix.
    pub async fn repair(&self, storage: &BackupStorage, output: Output) -> Result<(), Failure> {
        self.warn_about_copies(output);
        storage.create().await?;
        for (name, _) in &self.copies.faulty {
            storage.write(name, self.file.encode().into()).await?;
        }
        if let Some(file) = plain_manifest(storage).await? {
            let what =
                format!("{file} in {storage} is not encrypted, and may expose the store's keys");
            output.hint(
                &what,
                "upgrade the minikv that wrote it, and delete that file and the top-level folder data",
            );
        }
        stop_older_versions(storage).await
    }
}

fn key_changed(storage: &BackupStorage) -> Failure {
    let what = format!("{storage} got another key while this backup was running");
    Failure::new(Exit::Failure, what).fix("run the same command again")
}

async fn wrap(key: BackupKey, password: Secret) -> (BackupKey, KeyFile) {
    let salt = random_salt();
    task::blocking(move || {
        let file = KeyFile::wrap(&key, password.expose(), salt);
        (key, file)
    })
    .await
}

/// Call this when both copies hold `file`, because each is missing for a moment.
async fn delete_earlier_versions(storage: &BackupStorage, file: &KeyFile) -> Result<(), Failure> {
    let versions = match storage {
        BackupStorage::Bucket(bucket) if bucket.versions.is_versioned() => &bucket.versions,
        _ => return Ok(()),
    };
    for name in COPIES {
        let deleted = storage.delete(name).await;
        storage.write(name, file.encode().into()).await?;
        deleted?;
    }
    let refusal = versions.take_refusal();
    refusal.map_or(Ok(()), |why| Err(Failure::new(Exit::Failure, why)))
}

async fn write_copies(storage: &BackupStorage, file: &KeyFile) -> Result<(), Failure> {
    for name in COPIES {
        storage.write(name, file.encode().into()).await?;
    }
    Ok(())
}

/// Older versions write a plain manifest to `unfinished` before they read the marker. In a directory,
/// a file of that name makes this write fail.
async fn stop_older_versions(storage: &BackupStorage) -> Result<(), Failure> {
    let marker = compress(MARKER_JSON)?;
    match storage.read(MARKER, None).await {
        Ok(found) if found == marker => {}
        Err(failure) if !is_unusable(&failure) => return Err(failure),
        _ => storage.write(MARKER, marker).await?,
    }
    let BackupStorage::Dir(dir) = storage else {
        return Ok(());
    };
    let guard = dir.join(UNFINISHED);
    // A directory that cannot be removed holds plain manifests, which `repair` reports.
    if !guard.exists() || fs::remove_dir(&guard).is_ok() {
        storage.write(UNFINISHED, GUARD_TEXT.into()).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encrypted_pack_is_recognized_by_its_plain_name() {
        let pack = "data/20261225T020000Z-123abcde/7.pack";
        assert_eq!(plain_name(pack), pack);
        assert_eq!(plain_name(&format!("{ENCRYPTED}/{pack}")), pack);
    }
}
