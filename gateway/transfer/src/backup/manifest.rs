//! The manifest, which defines a backup: its point in time and all of its other files. This module
//! also defines the file names.

use std::collections::BTreeSet;
use std::io::{Read, Write};

use bytes::Bytes;
use minikv_admin::backup_record::CLOCK_TOLERANCE_MS;
use minikv_admin::backups::BackedUpStore;
use minikv_base::env::{clock, random, task};
use minikv_model::object::dates;
use minikv_model::object::etag::hex;
use minikv_node::ClusterVersion;
use serde::{Deserialize, Serialize};

use super::destination::{BackupDestination, MAX_FILE_BYTES, damaged};
use super::resume::ResumeState;
use minikv_client::exit::{Exit, Failure};

/// A backup keeps this format, which older versions can restore, until it needs the next one.
const WHOLE_PAYLOADS: u32 = 1;
/// The newest format. It stores pieces of shared payloads.
const FORMAT: u32 = 2;
/// Folders in the backup destination.
pub(crate) const FINISHED: &str = "backups";
pub(crate) const UNFINISHED: &str = "unfinished";
pub const DATA: &str = "data";
/// A folder with one file, `NEWEST_NAME`, which outlives the backup that it names.
const NEWEST: &str = "newest";
const NEWEST_NAME: &str = "newest/name.zst";
const ENDING: &str = ".json.zst";

#[derive(Clone, Serialize, Deserialize)]
pub struct Manifest {
    format: u32,
    pub name: String,
    pub time_ms: u64,
    /// The earlier backups whose names sort after this one's. 0.6 and earlier did not record them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub follows: Option<BTreeSet<String>>,
    /// Inherited from the previous backup, so it tells apart disks that are mounted at one path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub series: Option<String>,
    /// For an unfinished backup, when its command was last known to be running. 0 if the command
    /// has ended.
    pub alive_ms: u64,
    pub store: BackedUpStore,
    pub pages: Vec<PageFile>,
    /// Empty in a finished backup.
    #[serde(default, skip_serializing_if = "ResumeState::is_empty")]
    pub resume: ResumeState,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct PageFile {
    pub group: u32,
    pub space: u16,
    pub file: String,
    pub len: u64,
    pub sha256: String,
    /// File names and lengths of the packs that it references.
    pub packs: Vec<(String, u64)>,
    /// Total size of its items, except those that an earlier page has too.
    pub bytes: u64,
    /// Items that no node could read.
    pub lost: u64,
}

impl Manifest {
    pub fn new(store: BackedUpStore) -> Manifest {
        let time_ms = clock::wall_ms();
        let (time, ms) = (dates::amz_date(time_ms / 1000), time_ms % 1000);
        Manifest {
            format: WHOLE_PAYLOADS,
            name: format!("{time}-{ms:03}{:05x}", random::u64() >> 44),
            time_ms,
            follows: None,
            series: None,
            alive_ms: time_ms,
            store,
            pages: Vec::new(),
            resume: ResumeState::default(),
        }
    }

    pub fn has_pieces(&self) -> bool {
        self.format > WHOLE_PAYLOADS
    }

    pub(crate) fn allow_pieces(&mut self) {
        self.format = FORMAT;
    }

    pub fn bytes(&self) -> u64 {
        self.pages.iter().map(|page| page.bytes).sum()
    }

    pub fn lost(&self) -> u64 {
        self.pages.iter().map(|page| page.lost).sum()
    }

    /// All files, with their lengths. A pack may appear more than once.
    pub fn files(&self) -> impl Iterator<Item = (&String, u64)> {
        self.pages.iter().flat_map(|page| {
            let packs = page.packs.iter().map(|(file, len)| (file, *len));
            packs.chain([(&page.file, page.len)])
        })
    }

    /// Fails unless the rows match the groups' digests. `sums` holds each page's group and row
    /// digest.
    pub(crate) fn check_digests(&self, sums: &[(u32, u128)]) -> Result<(), Failure> {
        for at in &self.store.groups {
            let of_group = sums.iter().filter(|(group, _)| *group == at.group);
            let sum = of_group.fold(0u128, |sum, (_, more)| sum.wrapping_add(*more));
            if hex(&sum.to_le_bytes()) != at.digest {
                let group = format!("group {}", at.group);
                return Err(damaged(&group, "does not match the rows on the server"));
            }
        }
        Ok(())
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::json!({
            "name": self.name, "time": dates::rfc3339(self.time_ms), "store": self.store.cluster,
            "bytes": self.bytes(), "lost": self.lost(),
        })
    }

    /// Encodes on another thread, and returns the manifest.
    pub async fn write(
        self,
        destination: &BackupDestination,
        folder: &str,
    ) -> Result<Manifest, Failure> {
        let (bytes, manifest) = task::blocking(move || (self.encode(), self)).await;
        destination
            .write(&file(folder, &manifest.name), bytes?)
            .await?;
        Ok(manifest)
    }

    fn encode(&self) -> Result<Bytes, Failure> {
        let cannot = |cause: serde_json::Error| Failure::new(Exit::Failure, cause.to_string());
        compress(&serde_json::to_vec(self).map_err(cannot)?)
    }

    pub async fn read(
        destination: &BackupDestination,
        folder: &str,
        name: &str,
    ) -> Result<Manifest, Failure> {
        let file = file(folder, name);
        Manifest::parse(&file, &destination.read(&file, None).await?)
    }

    pub fn parse(file: &str, bytes: &[u8]) -> Result<Manifest, Failure> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        let json = decompress(file, bytes, MAX_FILE_BYTES)?;
        // The cause is omitted because it may quote a key.
        let unreadable = |_| damaged(file, "is not a valid manifest");
        let Head { format } = serde_json::from_slice(&json).map_err(unreadable)?;
        if format > FORMAT {
            let what = format!(
                "{file} has format {format}, but this version supports only up to format {FORMAT}"
            );
            return Err(Failure::new(Exit::Failure, what).fix("use a newer minikv"));
        }
        let manifest: Manifest = serde_json::from_slice(&json).map_err(unreadable)?;
        if !manifest.files().all(|(file, _)| is_data(file)) {
            return Err(damaged(file, "references files outside the backup"));
        }
        let mut counts = manifest
            .pages
            .iter()
            .flat_map(|page| [page.bytes, page.lost]);
        if counts.try_fold(0, u64::checked_add).is_none() {
            return Err(damaged(file, "has sizes that are out of range"));
        }
        Ok(manifest)
    }
}

/// Fails for a store whose rows may refer to kinds of data that this build would overlook.
pub(crate) fn check_version(store: &BackedUpStore) -> Result<(), Failure> {
    let (version, newest) = (store.cluster_version, ClusterVersion::NEWEST.0);
    if version <= newest {
        return Ok(());
    }
    let what = format!(
        "the store has cluster version {version}, but this minikv supports only up to {newest}, and could miss some of its data"
    );
    Err(Failure::new(Exit::Precondition, what).fix("use a minikv that is as new as the server"))
}

pub fn file(folder: &str, name: &str) -> String {
    format!("{folder}/{name}{ENDING}")
}

/// The inverse of `file`.
pub fn name_of(file: &str) -> Option<&str> {
    file.split_once('/')?.1.strip_suffix(ENDING)
}

/// The time in a backup's name, by the clock of the machine that took it.
pub(crate) fn time_ms_of(name: &str) -> Option<u64> {
    Some(dates::parse_amz_date(name.split('-').next()?)? * 1000)
}

pub fn is_in_future(name: &str, now_ms: u64) -> bool {
    time_ms_of(name).is_some_and(|time_ms| time_ms > now_ms + CLOCK_TOLERANCE_MS)
}

/// The name of the backup that wrote this page or pack.
pub(crate) fn writer_of(file: &str) -> Option<&str> {
    file.split('/').nth(1).filter(|_| is_data(file))
}

/// The sorted names of the backups in `folder`. Only `BackupCatalog` knows which is the newest.
pub async fn names(
    destination: &BackupDestination,
    folder: &'static str,
) -> Result<Vec<String>, Failure> {
    let files = destination.list(folder).await?.files.into_keys();
    let name = |file: String| name_of(&file).map(str::to_owned);
    Ok(files.filter_map(name).collect())
}

/// Like `names`, but fails if there is no finished backup.
pub async fn finished(destination: &BackupDestination) -> Result<Vec<String>, Failure> {
    let names = names(destination, FINISHED).await?;
    if names.is_empty() {
        let what = format!("{destination} has no finished backup");
        let fix = "specify the destination that `minikv backup` wrote to";
        return Err(Failure::new(Exit::NotFound, what).fix(fix));
    }
    Ok(names)
}

/// Records which backup finished last. Its manifest must exist.
pub(crate) async fn set_newest(destination: &BackupDestination, name: &str) -> Result<(), Failure> {
    // In a versioned bucket, this keeps old versions from accumulating.
    if destination
        .list(NEWEST)
        .await?
        .files
        .contains_key(NEWEST_NAME)
    {
        destination.delete(NEWEST_NAME).await?;
    }
    let bytes = compress(name.as_bytes())?;
    destination.write(NEWEST_NAME, bytes).await.map(drop)
}

/// `None` if only releases up to 0.6 have written to the destination.
pub async fn newest(destination: &BackupDestination) -> Result<Option<String>, Failure> {
    if !destination
        .list(NEWEST)
        .await?
        .files
        .contains_key(NEWEST_NAME)
    {
        return Ok(None);
    }
    let name = decompress(
        NEWEST_NAME,
        &destination.read(NEWEST_NAME, None).await?,
        100,
    )?;
    Ok(Some(String::from_utf8_lossy(&name).into_owned()))
}

/// Whether this is the name of a backup data file. Other files are never read or deleted.
pub fn is_data(file: &str) -> bool {
    let parts: Vec<&str> = file.split(['/', '.', '-']).collect();
    let [DATA, time, random, number, "pack" | "page", ref draft @ ..] = parts[..] else {
        return false;
    };
    dates::parse_amz_date(time).is_some()
        && u32::from_str_radix(random, 16).is_ok()
        && number.parse::<u64>().is_ok()
        && matches!(draft, [] | ["new"])
}

/// Compresses into one zstd frame with a checksum.
pub fn compress(plain: &[u8]) -> Result<Bytes, Failure> {
    let packed = zstd::Encoder::new(Vec::new(), 1).and_then(|mut encoder| {
        encoder.include_checksum(true)?;
        encoder.write_all(plain)?;
        encoder.finish()
    });
    let packed = packed.map_err(|cause| Failure::io("cannot compress", &cause))?;
    Ok(packed.into())
}

pub fn decompress(file: &str, packed: &[u8], limit: u64) -> Result<Bytes, Failure> {
    let mut plain = Vec::new();
    zstd::Decoder::new(packed)
        .and_then(|decoder| decoder.take(limit + 1).read_to_end(&mut plain))
        .map_err(|cause| damaged(file, format!("is damaged: {cause}")))?;
    if plain.len() as u64 > limit {
        return Err(damaged(file, format!("expands to over {limit} bytes")));
    }
    Ok(plain.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_with_a_newer_cluster_version_is_refused() {
        let newest = ClusterVersion::NEWEST.0;
        let accepted = [1, newest, newest + 1].map(|cluster_version| {
            let store = BackedUpStore {
                cluster: String::new(),
                cluster_version,
                floor_ms: None,
                ancestors: Vec::new(),
                groups: Vec::new(),
                keyring: None,
            };
            check_version(&store).is_ok()
        });
        assert_eq!(accepted, [true, true, false]);
    }

    #[test]
    fn foreign_files_are_not_mistaken_for_backup_files() {
        assert!(is_data("data/20261225T020000Z-123abcde/7.pack"));
        assert!(is_data("data/20261225T020000Z-123abcde/7.page.new"));
        for other in [
            "data/holiday-2026/7.pack",
            "data/20261225T020000Z-123abcde/notes.page",
            "data/20261225T020000Z-123abcde/7.pack/../../../x",
            "/etc/passwd",
        ] {
            assert!(!is_data(other), "{other}");
        }
    }

    #[test]
    fn file_that_expands_beyond_its_limit_is_damaged() {
        let packed = compress(&[0; 100]).unwrap();
        assert_eq!(decompress("file", &packed, 100).unwrap().len(), 100);
        let failure = decompress("file", &packed, 99).unwrap_err();
        assert!(failure.what.contains("expands to over 99"), "{failure:?}");
    }
}
