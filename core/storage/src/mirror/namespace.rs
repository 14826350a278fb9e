//! The `Disk` operations of a mirror: directories and the names of files.
//!
//! Always true: a file or directory that does not fit on one leg is created on none.
//!
//! Elsewhere: the contents of files (`file`), which legs an error strikes out (`rules::judge`).

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use minikv_base::env::disk::{
    Backing, DirEntry, DirLock, Disk, File, Open, Space, remove_or_set_aside,
};
use rustix::io::Errno;

use super::drive::Leg;
use super::evidence::{FileKind, preferred_leg};
use super::file::MirroredFile;
use super::inode::Inode;
use super::legs::{Mirror, Targets};
use super::rules::{Effect, Outcome, Tree};
use super::workers::Job;
use super::{MirroredDisk, checksums};

type Names = BTreeMap<PathBuf, Arc<Inode>>;

/// The default permissions, before the umask.
const FILE_MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o777;

fn remove_job(leg: &Arc<Leg>, path: &Path) -> Job<()> {
    leg.job(path, |disk, path| async move {
        remove_or_set_aside(&*disk, &path)
    })
}

pub(super) fn inode_at(names: &mut Names, path: &Path) -> Arc<Inode> {
    let inode = names.entry(path.to_owned());
    // The copies of a file from before the start may differ, and the start has put the best leg first.
    inode.or_insert_with(|| Inode::new(path, 0)).clone()
}

impl Mirror {
    /// The path within the mirrored directory, or `None` if it is outside.
    fn relative<'p>(&self, path: &'p Path) -> io::Result<Option<&'p Path>> {
        match path.strip_prefix(&self.options.data_dir) {
            Ok(inside) if inside.components().any(|part| part == Component::ParentDir) => {
                Err(Errno::INVAL.into())
            }
            inside => Ok(inside.ok()),
        }
    }

    /// Runs a query on all in-sync legs.
    fn query<T: Send + 'static>(&self, job: impl Fn(&Arc<Leg>) -> Job<T>) -> io::Result<Vec<T>> {
        let targets = self.in_sync();
        let results = self.call(&targets, job);
        self.conclude(&targets, results, Effect::None)
    }

    /// Everything that any leg has. The caller holds `names`.
    pub(super) fn tree(&self) -> io::Result<Tree> {
        let targets = self.in_sync();
        let trees = self.call_patiently(&targets, Leg::walk);
        let trees = self.conclude(&targets, trees, Effect::None)?;
        Ok(trees.into_iter().flatten().collect())
    }

    /// Concludes the creation of `path`, and removes it again if it does not fit on all legs.
    fn conclude_creation<T>(
        &self,
        targets: &Targets,
        results: Vec<io::Result<T>>,
        path: &Path,
    ) -> io::Result<()> {
        let created = targets
            .legs
            .iter()
            .zip(&results)
            .filter(|(_, result)| result.is_ok());
        let legs: Vec<_> = created.map(|(leg, _)| leg.clone()).collect();
        let concluded = self.conclude(targets, results, Effect::Reversible);
        if Outcome::of(&concluded) == Outcome::Exhausted {
            let created = Targets { legs, in_sync: 0 };
            let removed = self.call(&created, |leg| remove_job(leg, path));
            for (leg, removed) in created.legs.iter().zip(removed) {
                if let Err(error) = removed {
                    self.strike(leg, &error.to_string());
                }
            }
        }
        concluded.map(drop)
    }

    pub(super) fn open_path(
        self: &Arc<Self>,
        path: &Path,
        how: Open,
    ) -> io::Result<Arc<MirroredFile>> {
        self.open_file(&mut self.names.lock(), path, how, FILE_MODE)
    }

    fn open_file(
        self: &Arc<Self>,
        names: &mut Names,
        path: &Path,
        how: Open,
        mode: u32,
    ) -> io::Result<Arc<MirroredFile>> {
        if how != Open::Read {
            self.check_writable()?;
        }
        self.open_on_legs(names, path, how, mode)
    }

    fn open_on_legs(
        self: &Arc<Self>,
        names: &mut Names,
        path: &Path,
        how: Open,
        mode: u32,
    ) -> io::Result<Arc<MirroredFile>> {
        let targets = self.targets();
        let results = self.call(&targets, |leg| {
            leg.job(path, move |disk, path| async move {
                match how {
                    Open::CreateNew => disk.create_with_mode(&path, mode),
                    Open::Read | Open::ReadWrite => disk.open(&path, how),
                }
            })
        });
        let files: Vec<_> = results
            .iter()
            .map(|result| result.as_ref().ok().cloned())
            .collect();
        if how == Open::CreateNew {
            self.conclude_creation(&targets, results, path)?;
            let created = Inode::new(path, preferred_leg(path));
            // The name was free, so a file that was known under it has been removed by another program.
            if let Some(removed) = names.insert(path.to_owned(), created) {
                removed.set_path(None);
            }
        } else {
            self.conclude(&targets, results, Effect::None)?;
        }
        let file = MirroredFile::register(self, inode_at(names, path), how != Open::Read);
        for (leg, opened) in targets.legs.iter().zip(files) {
            leg.files
                .lock()
                .extend(opened.map(|opened| (file.handle, opened)));
        }
        Ok(file)
    }

    /// Opens a file under its current name. Returns `None` if it was removed.
    pub(super) fn reopen(self: &Arc<Self>, inode: &Inode) -> io::Result<Option<Arc<MirroredFile>>> {
        let mut names = self.names.lock();
        let open = |path: PathBuf| self.open_on_legs(&mut names, &path, Open::ReadWrite, FILE_MODE);
        inode.path().map(open).transpose()
    }

    fn create_dirs(&self, path: &Path, mode: u32) -> io::Result<()> {
        let _names = self.names.lock();
        let mut dir = PathBuf::new();
        for part in path.components() {
            dir.push(part);
            match self.query(|leg| leg.job(&dir, |disk, dir| async move { disk.names(&dir) })) {
                Ok(_) => continue,
                Err(error)
                    if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {}
                Err(error) => return Err(error),
            }
            self.check_writable()?;
            let targets = self.targets();
            let results = self.call(&targets, |leg| {
                leg.job(&dir, move |disk, dir| async move {
                    disk.create_dir_with_mode(&dir, mode)
                })
            });
            self.conclude_creation(&targets, results, &dir)?;
        }
        Ok(())
    }

    /// Runs an operation after which `path` no longer names the file that it named before.
    fn unlink(
        &self,
        names: &mut Names,
        path: &Path,
        job: impl Fn(&Arc<Leg>) -> Job<()>,
    ) -> io::Result<()> {
        self.check_writable()?;
        // Mark the file first: a concurrent fsync must not conclude that a leg has lost it.
        let inode = names.get(path).cloned();
        inode.iter().for_each(|inode| inode.set_path(None));
        self.state.lock().unlinks += 1;
        let targets = self.targets();
        let results = self.call(&targets, job);
        let concluded = self.conclude(&targets, results, Effect::Irreversible);
        self.state.lock().unlinks += 1;
        if concluded.is_ok() {
            names.remove(path);
        } else if let Some(inode) = inode {
            inode.set_path(Some(path));
        }
        concluded.map(drop)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        if path.as_os_str().is_empty() {
            return Err(Errno::BUSY.into());
        }
        self.unlink(&mut self.names.lock(), path, |leg| remove_job(leg, path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut names = self.names.lock();
        let kept = names.get(to).filter(|_| from == to).cloned();
        self.unlink(&mut names, to, |leg| {
            let to = leg.root.join(to);
            leg.job(from, |disk, from| async move { disk.rename(&from, &to) })
        })?;
        if FileKind::new(to, 0) == FileKind::Whole {
            self.state.lock().renamed.insert(to.to_owned());
        }
        names.extend(kept.map(|inode| (to.to_owned(), inode)));
        let below = names.range(from.to_owned()..).map(|(path, _)| path);
        let moved: Vec<_> = below
            .take_while(|path| path.starts_with(from))
            .cloned()
            .collect();
        for old in moved {
            let rest = old.components().skip(from.components().count());
            let new: PathBuf = to.components().chain(rest).collect();
            if let Some(inode) = names.remove(&old) {
                inode.set_path(Some(&new));
                names.insert(new, inode);
            }
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let _names = self.names.lock();
        let listings =
            self.query(|leg| leg.job(dir, |disk, dir| async move { disk.list(&dir) }))?;
        // A leg that has lost files is struck out when one of them is opened.
        let mut entries = listings
            .into_iter()
            .rev()
            .max_by_key(Vec::len)
            .unwrap_or_default();
        if dir.as_os_str().is_empty() {
            entries.retain(|entry| !entry.path.ends_with(checksums::NAME));
        }
        for entry in &mut entries {
            let name = entry.path.file_name().unwrap_or_default();
            entry.path = self.options.data_dir.join(dir).join(name);
        }
        Ok(entries)
    }

    pub(super) async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        loop {
            let unlinks = self.state.lock().unlinks;
            let targets = self.targets();
            let results = self.run(&targets, |leg| leg.sync_dir(dir)).await;
            // If the directory was being removed or renamed, the legs may disagree although none has failed.
            let has = |outcome| results.iter().any(|result| Outcome::of(result) == outcome);
            let is_doubtful = has(Outcome::Rejected) && has(Outcome::Done) && !has(Outcome::Failed);
            if is_doubtful && (unlinks % 2 == 1 || self.state.lock().unlinks != unlinks) {
                drop(self.names.lock());
                continue;
            }
            let concluded = self.conclude(&targets, results, Effect::Reversible);
            self.state.lock().may_differ |= Outcome::of(&concluded) == Outcome::Exhausted;
            concluded?;
            return self.acknowledge().await;
        }
    }

    /// Completes an fsync.
    pub(super) async fn acknowledge(&self) -> io::Result<()> {
        minikv_base::planted!("mirror-leg-not-struck-out" => return Ok(()));
        self.record().await.map_err(io::Error::other)
    }

    /// The drives are locked against other processes, so this only has to exclude holders in this one.
    fn lock(self: &Arc<Self>, path: &Path) -> io::Result<Box<dyn DirLock>> {
        match self.open_file(&mut self.names.lock(), path, Open::CreateNew, FILE_MODE) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        if !self.state.lock().locked.insert(path.to_owned()) {
            return Err(Errno::WOULDBLOCK.into());
        }
        Ok(Box::new(MirrorLock {
            mirror: self.clone(),
            path: path.to_owned(),
        }))
    }
}

struct MirrorLock {
    mirror: Arc<Mirror>,
    path: PathBuf,
}

impl DirLock for MirrorLock {}

impl Drop for MirrorLock {
    fn drop(&mut self) {
        self.mirror.state.lock().locked.remove(&self.path);
    }
}

impl Disk for MirroredDisk {
    fn open(&self, path: &Path, how: Open) -> io::Result<Arc<dyn File>> {
        let mirror = &self.mirror;
        match mirror.relative(path)? {
            Some(path) => Ok(mirror.open_path(path, how)?),
            None => mirror.disk.open(path, how),
        }
    }

    fn create_with_mode(&self, path: &Path, mode: u32) -> io::Result<Arc<dyn File>> {
        let mirror = &self.mirror;
        match mirror.relative(path)? {
            Some(path) => {
                Ok(mirror.open_file(&mut mirror.names.lock(), path, Open::CreateNew, mode)?)
            }
            None => mirror.disk.create_with_mode(path, mode),
        }
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.create_dir_with_mode(path, DIR_MODE)
    }

    fn create_dir_with_mode(&self, path: &Path, mode: u32) -> io::Result<()> {
        match self.mirror.relative(path)? {
            Some(path) => self.mirror.create_dirs(path, mode),
            None => self.mirror.disk.create_dir_with_mode(path, mode),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        match (self.mirror.relative(from)?, self.mirror.relative(to)?) {
            (Some(from), Some(to)) => self.mirror.rename(from, to),
            (None, None) => self.mirror.disk.rename(from, to),
            _ => Err(Errno::XDEV.into()),
        }
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        match self.mirror.relative(path)? {
            Some(path) => self.mirror.remove(path),
            None => self.mirror.disk.remove(path),
        }
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        match self.mirror.relative(dir)? {
            Some(dir) => self.mirror.list(dir),
            None => self.mirror.disk.list(dir),
        }
    }

    fn names(&self, dir: &Path) -> io::Result<Vec<std::ffi::OsString>> {
        let Some(dir) = self.mirror.relative(dir)? else {
            return self.mirror.disk.names(dir);
        };
        let name = |entry: DirEntry| entry.path.file_name().map(ToOwned::to_owned);
        Ok(self
            .mirror
            .list(dir)?
            .into_iter()
            .filter_map(name)
            .collect())
    }

    fn device(&self, dir: &Path) -> io::Result<u64> {
        match self.mirror.relative(dir)? {
            // The mirror is on no single device.
            Some(_) => Ok(u64::MAX),
            None => self.mirror.disk.device(dir),
        }
    }

    fn backing(&self, dir: &Path) -> io::Result<Backing> {
        match self.mirror.relative(dir)? {
            Some(_) => Ok(Backing::new(self.device(dir)?, [])),
            None => self.mirror.disk.backing(dir),
        }
    }

    fn sync_dir<'a>(&'a self, dir: &'a Path) -> BoxFuture<'a, io::Result<()>> {
        async move {
            let Some(dir) = self.mirror.relative(dir)? else {
                // The mirrored directory has no entry in its parent, which may not even exist.
                if self.data_dir().starts_with(dir) && self.mirror.disk.names(dir).is_err() {
                    return Ok(());
                }
                return self.mirror.disk.sync_dir(dir).await;
            };
            self.mirror.check_writable()?;
            let is_inside = |path: &PathBuf| path.parent() == Some(dir);
            let renamed: Vec<_> = self
                .mirror
                .state
                .lock()
                .renamed
                .extract_if(.., is_inside)
                .collect();
            self.mirror.sync_dir(dir).await?;
            checksums::record(&self.mirror, &renamed).await
        }
        .boxed()
    }

    /// That of the leg with the least free space.
    fn space(&self, dir: &Path) -> io::Result<Space> {
        if self.mirror.relative(dir)?.is_none() {
            return self.mirror.disk.space(dir);
        }
        let space =
            |leg: &Arc<Leg>| leg.job(Path::new(""), |disk, root| async move { disk.space(&root) });
        let least = self
            .mirror
            .query(space)?
            .into_iter()
            .min_by_key(|space| space.free);
        least.ok_or_else(|| Errno::IO.into())
    }

    fn disable_copy_on_write(&self, dir: &Path) -> io::Result<()> {
        let mirror = &self.mirror;
        let Some(dir) = mirror.relative(dir)? else {
            return mirror.disk.disable_copy_on_write(dir);
        };
        mirror.check_writable()?;
        mirror
            .state
            .lock()
            .without_copy_on_write
            .insert(dir.to_owned());
        let disable = |leg: &Arc<Leg>| {
            leg.job(
                dir,
                |disk, dir| async move { disk.disable_copy_on_write(&dir) },
            )
        };
        mirror
            .call(&mirror.targets(), disable)
            .into_iter()
            .collect()
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        match self.mirror.relative(path)? {
            Some(path) => self.mirror.lock(path),
            None => self.mirror.disk.lock(path),
        }
    }

    fn mirror_copies(&self, path: &Path) -> Option<Vec<PathBuf>> {
        let path = path.strip_prefix(self.data_dir()).ok()?;
        Some(
            self.mirror
                .in_sync()
                .legs
                .iter()
                .map(|leg| leg.root.join(path))
                .collect(),
        )
    }
}
