//! Tracks which part of each host's directory tree is durable, and how much space it takes.
//!
//! Programs use real files, which stand for the page cache. A power failure replaces them with the durable state.
//! Only the guarantees of POSIX hold: for example, syncing a new file does not persist its name.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fs, io, mem};

use rand::RngExt;
use rand::rngs::StdRng;

use super::file::{BLOCK_BYTES, Content};
use crate::types::{CONTROLLER, Host, Pid};

/// A name for the root directory that is the same in every run, because programs send paths in error messages.
pub(crate) const ROOT_ALIAS: &str = "/proc/self/cwd";

/// A file or directory. Unlike an inode number, it is deterministic and never reused.
type Node = (Host, u64);
/// A directory and a name in it.
type Entry = (Node, OsString);

/// An atomic creation, rename or removal.
struct Operation {
    node: Node,
    from: Option<Entry>,
    to: Option<Entry>,
}

impl Operation {
    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.from.iter().chain(&self.to)
    }

    fn conflicts_with(&self, others: &[Self]) -> bool {
        others.iter().flat_map(Self::entries).any(|other| self.entries().any(|entry| entry == other))
    }
}

#[derive(Default)]
pub(crate) struct Disks {
    /// In bytes. Other disks are unlimited.
    pub(crate) capacities: BTreeMap<Host, usize>,
    root: PathBuf,
    /// By real device and inode number.
    nodes: BTreeMap<(u64, u64), Node>,
    last_node: u64,
    files: BTreeMap<Node, Content>,
    durable: BTreeMap<Entry, Node>,
    unsynced: Vec<Operation>,
    descriptors: BTreeMap<i32, (Pid, Node, OwnedFd)>,
}

fn inode(path: &Path) -> io::Result<(u64, u64)> {
    fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino()))
}

impl Disks {
    pub(super) fn new(root: PathBuf) -> Self {
        Self { root, ..Self::default() }
    }

    pub(crate) fn path(host: Host) -> PathBuf {
        Path::new(ROOT_ALIAS).join(host.0.to_string())
    }

    pub(crate) fn mount(&mut self, host: Host) -> io::Result<()> {
        self.restore((host, 0), &Self::path(host))
    }

    /// Returns `None` unless the path exists on a simulated disk.
    pub(crate) fn find(&self, path: &Path) -> Option<Node> {
        // The real file system may have reused the inode number elsewhere.
        path.canonicalize().ok().filter(|path| path.starts_with(&self.root))?;
        self.nodes.get(&inode(path).ok()?).copied()
    }

    fn entry(&self, path: &Path) -> Option<Entry> {
        Some((self.find(path.parent()?)?, path.file_name()?.to_owned()))
    }

    pub(crate) fn created(&mut self, pid: Pid, path: &Path) -> Option<Node> {
        let (host, _) = self.find(path.parent()?)?;
        self.last_node += 1;
        let node = (host, self.last_node);
        self.nodes.insert(inode(path).ok()?, node);
        if path.is_file() {
            self.files.insert(node, Content::default());
        }
        self.moved(pid, node, None, Some(path));
        Some(node)
    }

    pub(crate) fn moved(&mut self, pid: Pid, node: Node, from: Option<&Path>, to: Option<&Path>) {
        let [from, to] = [from, to].map(|path| self.entry(path?));
        self.unsynced.push(Operation { node, from, to });
        if pid == CONTROLLER {
            self.persist(|operation| operation.node == node);
        }
    }

    pub(crate) fn opened(&mut self, pid: Pid, node: Node, fd: OwnedFd) {
        self.descriptors.insert(fd.as_raw_fd(), (pid, node, fd));
    }

    pub(crate) fn node(&self, fd: i32) -> Option<Node> {
        self.descriptors.get(&fd).map(|&(_, node, _)| node)
    }

    /// Returns false if the descriptor is not on a simulated disk.
    pub(crate) fn close(&mut self, fd: i32) -> bool {
        self.descriptors.remove(&fd).is_some()
    }

    pub(super) fn close_all(&mut self, pid: Pid) {
        self.descriptors.retain(|_, (owner, ..)| *owner != pid);
    }

    pub(crate) fn modify(&mut self, fd: i32, change: impl FnOnce(&mut Content)) {
        if let Some((pid, node, _)) = self.descriptors.get(&fd)
            && let Some(content) = self.files.get_mut(node)
        {
            change(content);
            if *pid == CONTROLLER {
                content.write_back(|| true);
            }
        }
    }

    /// The bytes that the files of a host take. Directories and deleted files take none.
    pub(crate) fn usage(&self, host: Host) -> usize {
        self.blocks(&Self::path(host)) * BLOCK_BYTES
    }

    fn blocks(&self, path: &Path) -> usize {
        match inode(path).ok().and_then(|inode| self.files.get(self.nodes.get(&inode)?)) {
            Some(content) => content.blocks(),
            None => {
                fs::read_dir(path).into_iter().flatten().flatten().map(|it| self.blocks(&it.path())).sum()
            }
        }
    }

    pub(super) fn fitting(&self, fd: i32, offset: impl FnOnce() -> usize, length: usize) -> usize {
        let limited = || {
            let node = self.node(fd)?;
            let (capacity, content, offset) =
                (self.capacities.get(&node.0)?, self.files.get(&node)?, offset());
            let free_blocks = || capacity.saturating_sub(self.usage(node.0)) / BLOCK_BYTES;
            (content.fitting(offset, length, 0) < length)
                .then(|| content.fitting(offset, length, free_blocks()))
        };
        limited().unwrap_or(length)
    }

    /// The files and directories of a host whose content or name a power loss could change.
    pub(crate) fn unsynced_paths(&self, host: Host, with_truncated: bool) -> Vec<PathBuf> {
        let is_synced = if with_truncated { Content::is_durable } else { Content::is_written };
        let files = self.files.range((host, 0)..(host, u64::MAX));
        let changed = files.filter(|(_, content)| !is_synced(content)).map(|(&node, _)| node);
        let moved = self.unsynced.iter().map(|operation| operation.node).filter(|node| node.0 == host);
        changed
            .chain(moved)
            .collect::<BTreeSet<_>>()
            .into_iter()
            .filter_map(|node| self.path_of(node))
            .collect()
    }

    /// The paths of a host at which every power loss leaves a synced file. A pending rename may replace that file with
    /// another synced one.
    pub(crate) fn durable_paths(&self, host: Host) -> Vec<PathBuf> {
        let is_synced = |node| self.files.get(&node).is_some_and(Content::is_durable);
        let is_kept = |entry: &Entry| {
            let mut pending =
                self.unsynced.iter().filter(|operation| operation.entries().any(|it| it == entry));
            pending.all(|operation| operation.to.as_ref() == Some(entry) && is_synced(operation.node))
        };
        self.durable
            .iter()
            .filter(|&(entry, &node)| node.0 == host && is_synced(node) && is_kept(entry))
            .filter_map(|((directory, name), _)| Some(self.path_of(*directory)?.join(name)))
            .collect()
    }

    /// The current path, relative to the disk. `None` if the node was removed.
    fn path_of(&self, node: Node) -> Option<PathBuf> {
        if node.1 == 0 {
            return Some(PathBuf::new());
        }
        let (directory, name) = match self.unsynced.iter().rfind(|operation| operation.node == node) {
            Some(operation) => operation.to.as_ref()?,
            None => self.durable.iter().find(|(_, child)| **child == node)?.0,
        };
        Some(self.path_of(*directory)?.join(name))
    }

    pub(crate) fn sync(&mut self, node: Node, succeeds: bool) {
        if let Some(content) = self.files.get_mut(&node) {
            content.write_back(|| succeeds);
        } else if succeeds {
            self.persist(|operation| operation.entries().any(|(directory, _)| *directory == node));
        }
    }

    /// Persists the selected operations, and the earlier ones on the same names.
    fn persist(&mut self, mut select: impl FnMut(&Operation) -> bool) {
        let mut selected = Vec::new();
        for operation in mem::take(&mut self.unsynced).into_iter().rev() {
            if select(&operation) || operation.conflicts_with(&selected) {
                selected.push(operation);
            } else {
                self.unsynced.insert(0, operation);
            }
        }
        for Operation { node, from, to } in selected.into_iter().rev() {
            if let Some(entry) = from {
                self.durable.remove(&entry);
            }
            self.durable.extend(to.map(|entry| (entry, node)));
        }
        let linked: BTreeSet<_> =
            self.unsynced.iter().map(|operation| &operation.node).chain(self.durable.values()).collect();
        self.files.retain(|node, _| linked.contains(node));
    }

    pub(super) fn power_off(&mut self, host: Host, rng: &mut StdRng) -> io::Result<()> {
        // With a fixed probability, a large write would never be lost or survive as a whole.
        let quarters = rng.random_range(0..=4);
        let mut survives = || rng.random_ratio(quarters, 4);
        self.persist(|operation| operation.node.0 == host && survives());
        self.unsynced.retain(|operation| operation.node.0 != host);
        for (_, content) in self.files.range_mut((host, 0)..(host, u64::MAX)) {
            content.write_back(&mut survives);
        }
        fs::remove_dir_all(Self::path(host))?;
        self.mount(host)
    }

    /// Writes the durable state of `node` to the real file system.
    fn restore(&mut self, node: Node, path: &Path) -> io::Result<()> {
        match self.files.get_mut(&node) {
            Some(content) => fs::write(path, content.reload())?,
            None => fs::create_dir(path)?,
        }
        self.nodes.insert(inode(path)?, node);
        let entries = self.durable.iter().filter(|((directory, _), _)| *directory == node);
        let children: Vec<_> = entries.map(|((_, name), &child)| (child, path.join(name))).collect();
        children.into_iter().try_for_each(|(child, path)| self.restore(child, &path))
    }
}
