//! The directories of a simulated disk.
//!
//! Always true: creating, renaming or removing a directory entry is atomic across a power cut.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustix::io::Errno;

/// The file or directory that a name refers to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Node {
    Dir(u64),
    File(u64),
}

/// The root directory.
pub(super) const ROOT: u64 = 0;

/// All directories. Some may have no path, because their name was lost or is not durable yet.
#[derive(Clone, Default)]
pub(super) struct Tree {
    dirs: BTreeMap<u64, Arc<BTreeMap<OsString, Node>>>,
    /// The set of reachable nodes, cached until an entry changes. Every write needs it to compute
    /// disk usage.
    reachable: OnceLock<Arc<BTreeSet<Node>>>,
}

/// A directory entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct DirLink {
    pub(super) dir: u64,
    pub(super) name: OsString,
    pub(super) node: Node,
}

/// One change to directory entries.
#[derive(Clone, Debug)]
pub(super) struct DirChange {
    /// The entry to remove, if its name still refers to this node.
    pub(super) remove: Option<DirLink>,
    /// The entry to add. It replaces an existing entry of the same name.
    pub(super) add: Option<DirLink>,
    /// A description.
    pub(super) what: String,
}

impl DirChange {
    /// Whether both change the same name in the same directory. Otherwise they can be applied in any order.
    pub(super) fn meets(&self, other: &DirChange) -> bool {
        let same = |one: &DirLink, two: &DirLink| (one.dir, &one.name) == (two.dir, &two.name);
        self.places()
            .any(|mine| other.places().any(|theirs| same(mine, theirs)))
    }

    /// Whether a name in this directory changes. An fsync of the directory then makes the whole change durable, also
    /// for a rename between two directories.
    pub(super) fn touches(&self, dir: u64) -> bool {
        self.places().any(|place| place.dir == dir)
    }

    fn places(&self) -> impl Iterator<Item = &DirLink> {
        self.add.iter().chain(&self.remove)
    }

    /// The directories whose names change.
    pub(super) fn dirs(&self) -> impl Iterator<Item = Node> {
        self.places().map(|place| Node::Dir(place.dir))
    }

    /// The nodes that this change links or unlinks.
    pub(super) fn nodes(&self) -> impl Iterator<Item = Node> {
        self.places().map(|place| place.node)
    }
}

impl Tree {
    pub(super) fn apply(&mut self, change: &DirChange) {
        self.reachable.take();
        if let Some(place) = &change.remove {
            let entries = Arc::make_mut(self.dirs.entry(place.dir).or_default());
            if entries.get(&place.name) == Some(&place.node) {
                entries.remove(&place.name);
            }
        }
        if let Some(place) = &change.add {
            Arc::make_mut(self.dirs.entry(place.dir).or_default())
                .insert(place.name.clone(), place.node);
        }
    }

    pub(super) fn entries(&self, dir: u64) -> impl Iterator<Item = (&OsString, Node)> {
        self.dirs
            .get(&dir)
            .into_iter()
            .flat_map(|entries| entries.iter().map(|(name, node)| (name, *node)))
    }

    pub(super) fn get(&self, dir: u64, name: &OsStr) -> Option<Node> {
        self.dirs
            .get(&dir)
            .and_then(|entries| entries.get(name))
            .copied()
    }

    pub(super) fn resolve(&self, path: &Path) -> io::Result<Node> {
        let mut node = Node::Dir(ROOT);
        for name in names(path)? {
            let Node::Dir(dir) = node else {
                return Err(Errno::NOTDIR.into());
            };
            node = self.get(dir, name).ok_or(Errno::NOENT)?;
        }
        Ok(node)
    }

    pub(super) fn resolve_file(&self, path: &Path) -> io::Result<u64> {
        match self.resolve(path)? {
            Node::File(file) => Ok(file),
            Node::Dir(_) => Err(Errno::ISDIR.into()),
        }
    }

    pub(super) fn resolve_dir(&self, path: &Path) -> io::Result<u64> {
        match self.resolve(path)? {
            Node::Dir(dir) => Ok(dir),
            Node::File(_) => Err(Errno::NOTDIR.into()),
        }
    }

    /// A path's parent directory and its last component.
    pub(super) fn resolve_parent<'p>(&self, path: &'p Path) -> io::Result<(u64, &'p OsStr)> {
        let mut names = names(path)?;
        let last = names.pop().ok_or(Errno::INVAL)?;
        let mut dir = ROOT;
        for name in names {
            dir = match self.get(dir, name).ok_or(Errno::NOENT)? {
                Node::Dir(dir) => dir,
                Node::File(_) => return Err(Errno::NOTDIR.into()),
            };
        }
        Ok((dir, last))
    }

    /// Every file with a path.
    pub(super) fn files(&self) -> BTreeMap<PathBuf, u64> {
        let mut found = BTreeMap::new();
        self.walk_all(&mut |path, node| {
            if let Node::File(file) = node {
                found.insert(path.to_owned(), file);
            }
        });
        found
    }

    /// Every file and directory with a path.
    pub(super) fn reachable(&self) -> &BTreeSet<Node> {
        self.reachable.get_or_init(|| {
            let mut found = Vec::new();
            self.gather(Node::Dir(ROOT), &mut found);
            Arc::new(BTreeSet::from_iter(found))
        })
    }

    /// Visits every reachable file and directory, sorted by name.
    pub(super) fn walk_all(&self, visit: &mut dyn FnMut(&Path, Node)) {
        self.walk(ROOT, Path::new("/"), visit);
    }

    fn walk(&self, dir: u64, path: &Path, visit: &mut dyn FnMut(&Path, Node)) {
        for (name, node) in self.entries(dir) {
            let path = path.join(name);
            visit(&path, node);
            if let Node::Dir(dir) = node {
                self.walk(dir, &path, visit);
            }
        }
    }

    /// Adds a node and everything below it.
    pub(super) fn gather(&self, node: Node, found: &mut impl Extend<Node>) {
        found.extend([node]);
        if let Node::Dir(dir) = node {
            for (_, below) in self.entries(dir) {
                self.gather(below, found);
            }
        }
    }

    /// Removes directories that are not in `nodes`, which must include every reachable one.
    pub(super) fn keep(&mut self, nodes: &BTreeSet<Node>) {
        self.dirs.retain(|dir, _| nodes.contains(&Node::Dir(*dir)));
    }
}

/// The names in a path. Relative paths start at the root, too.
fn names(path: &Path) -> io::Result<Vec<&OsStr>> {
    let mut names = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(name) => names.push(name),
            Component::RootDir | Component::CurDir => {}
            Component::ParentDir | Component::Prefix(_) => return Err(Errno::INVAL.into()),
        }
    }
    Ok(names)
}
