//! A small file that must not be lost: mirrored, checksummed and replaced as a whole.
//!
//! ```text
//! magic (8) | format u32 | body length u32 | body | CRC32C of all before u32        big-endian
//! ```
//! Always true:
//! * at least one of `NAME` and `NAME.twin` is intact on the disk at every moment of a replacement: the second is written only
//!   after the first is durable;
//! * a copy that fails its checksum is never used. The reader restores it from the other copy;
//! * a replacement needs no free space unless the file grows by a block: on a full disk each copy is overwritten in place.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use minikv_base::env::disk::{Disk, Open};

const HEAD: usize = 16;
/// The maximum body length. Bodies are tens of bytes, so a length above this limit indicates
/// damage.
const MAX_BODY: usize = 64 << 10;

/// The content of an intact copy.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Body {
    pub format: u32,
    pub bytes: Bytes,
}

/// The result of reading both copies.
#[derive(Debug)]
pub enum MirroredRead {
    /// Neither exists.
    Absent,
    /// At least one copy is intact.
    Intact {
        /// One body, or two if the copies differ because of a crash between the two writes of a
        /// replacement.
        bodies: Vec<Body>,
        /// The damage to the other copy, as text for `status`.
        damage: Option<String>,
        /// Whether the second copy was never written, because of a crash between the two writes of
        /// the first version. This is not damage.
        one_missing: bool,
    },
    /// There are copies, and none is intact.
    Damaged(String),
}

pub struct MirroredFile {
    dir: PathBuf,
    name: &'static str,
    magic: [u8; 8],
}

impl MirroredFile {
    pub fn new(dir: &Path, name: &'static str, magic: [u8; 8]) -> MirroredFile {
        MirroredFile {
            dir: dir.to_owned(),
            name,
            magic,
        }
    }

    fn paths(&self) -> [PathBuf; 2] {
        [
            self.dir.join(self.name),
            self.dir.join(format!("{}.twin", self.name)),
        ]
    }

    pub fn read(&self, disk: &dyn Disk) -> io::Result<MirroredRead> {
        let mut bodies: Vec<Body> = Vec::new();
        let mut faults = Vec::new();
        let mut absent = 0;
        for path in self.paths() {
            let bytes = match read_whole(disk, &path) {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    absent += 1;
                    continue;
                }
                Err(error) => return Err(error),
            };
            match self.decode(&bytes) {
                Ok(body) => {
                    if !bodies.contains(&body) {
                        bodies.push(body);
                    }
                }
                Err(what) => faults.push(format!("{} {what}", path.display())),
            }
        }
        let faults = (!faults.is_empty()).then(|| faults.join(", "));
        Ok(match (bodies.is_empty(), absent) {
            (true, 2) => MirroredRead::Absent,
            (true, _) => MirroredRead::Damaged(faults.unwrap_or_default()),
            (false, _) => MirroredRead::Intact {
                bodies,
                damage: faults,
                one_missing: absent > 0,
            },
        })
    }

    /// Replaces both copies, one after the other. Durable when it returns.
    pub async fn write(&self, disk: &dyn Disk, format: u32, body: &[u8]) -> io::Result<()> {
        self.write_checked(disk, format, body, &|| Ok(())).await
    }

    /// Like `write`, but calls `check` before it replaces each copy.
    pub(crate) async fn write_checked(
        &self,
        disk: &dyn Disk,
        format: u32,
        body: &[u8],
        check: &(dyn Fn() -> io::Result<()> + Sync),
    ) -> io::Result<()> {
        if body.len() > MAX_BODY {
            let what = format!("{} would exceed {MAX_BODY} bytes", self.name);
            return Err(io::Error::other(what));
        }
        let bytes = self.encode(format, body);
        let [first, second] = self.paths();
        for (path, other) in [(&first, &second), (&second, &first)] {
            let draft = path.with_extension("new");
            check()?;
            remove_if_present(disk, &draft)?;
            let written = write_new(disk, &draft, &bytes).await;
            check()?;
            match written.and_then(|()| disk.rename(&draft, path)) {
                // The second copy is replaced only once the first one is durable.
                Ok(()) => disk.sync_dir(&self.dir).await?,
                Err(full) if is_full(&full) => {
                    remove_if_present(disk, &draft)?;
                    if !self.overwrite(disk, path, other, &bytes).await? {
                        return Err(full);
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Overwrites one copy in its existing blocks. Returns `false` if a copy is missing or the
    /// blocks are not enough.
    async fn overwrite(
        &self,
        disk: &dyn Disk,
        path: &Path,
        other: &Path,
        bytes: &Bytes,
    ) -> io::Result<bool> {
        let (own, others) = match (read_whole(disk, path), read_whole(disk, other)) {
            (Ok(own), Ok(others)) => (own, others),
            (Err(error), _) | (_, Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                return Err(error);
            }
            _ => return Ok(false),
        };
        // A crash may tear this copy, so the other one must be intact first.
        if self.decode(&others).is_err() && !write_in_place(disk, other, &own.into()).await? {
            return Ok(false);
        }
        // After a kill, the rename that made the other copy may not be durable yet.
        disk.sync_dir(&self.dir).await?;
        write_in_place(disk, path, bytes).await
    }

    pub fn encode(&self, format: u32, body: &[u8]) -> Bytes {
        let mut out = Vec::with_capacity(HEAD + body.len() + 4);
        out.extend_from_slice(&self.magic);
        out.extend_from_slice(&format.to_be_bytes());
        out.extend_from_slice(&(body.len() as u32).to_be_bytes());
        out.extend_from_slice(body);
        out.extend_from_slice(&crc32c(&out).to_be_bytes());
        out.into()
    }

    pub fn decode(&self, bytes: &[u8]) -> Result<Body, String> {
        let word = |at: usize| {
            bytes
                .get(at..at + 4)
                .and_then(|b| b.try_into().ok())
                .map(u32::from_be_bytes)
        };
        if bytes.get(..8) != Some(&self.magic[..]) {
            return Err("has an invalid magic number".to_owned());
        }
        let (Some(format), Some(len)) = (word(8), word(12)) else {
            return Err("is too short".to_owned());
        };
        let end = HEAD + (len as usize).min(MAX_BODY + 1);
        if word(end) != bytes.get(..end).map(crc32c) || bytes.len() != end + 4 {
            return Err("fails its checksum".to_owned());
        }
        Ok(Body {
            format,
            bytes: Bytes::copy_from_slice(&bytes[HEAD..end]),
        })
    }
}

pub fn is_full(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
}

fn remove_if_present(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

async fn write_new(disk: &dyn Disk, path: &Path, bytes: &Bytes) -> io::Result<()> {
    let file = disk.open(path, Open::CreateNew)?;
    file.write_at(std::slice::from_ref(bytes), 0).await?;
    file.sync_data().await
}

/// Overwrites a file in place. Returns `false`, leaving the file unchanged, if it needs another
/// block and the disk is full.
async fn write_in_place(disk: &dyn Disk, path: &Path, bytes: &Bytes) -> io::Result<bool> {
    let file = disk.open(path, Open::ReadWrite)?;
    let (old, new) = (file.len()?, bytes.len() as u64);
    if new > old {
        match file.allocate(new) {
            Err(error) if is_full(&error) => return file.set_len(old).map(|()| false),
            allocated => allocated?,
        }
    }
    file.write_at(std::slice::from_ref(bytes), 0).await?;
    file.set_len(new)?;
    file.sync_data().await.map(|()| true)
}

fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

fn read_whole(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path, Open::Read)?;
    let len = file.len()?.min((HEAD + MAX_BODY + 8) as u64) as usize;
    let mut bytes = vec![0; len];
    let mut at = 0;
    while at < len {
        let read = file.read_at(&mut bytes[at..], at as u64)?;
        if read == 0 {
            bytes.truncate(at);
            break;
        }
        at += read;
    }
    Ok(bytes)
}
