// SPDX-License-Identifier: Apache-2.0
//! The state of the simulated disk: the contents and names of its files, and which changes to them are not yet synced.
//!
//! For each file, the disk stores the current content, plus the last synced content of every sector that has changed
//! since the sync. For the names, it stores the current directory tree, the synced tree, and the ordered list of
//! changes that leads from the synced tree to the current one.

use super::path_map::PathMap;
use super::{DiskCall, Fault, OperationCounts, Outage, Resource, Shortage};
use crate::{DirEntry, DiskError, DiskOperation, Inodes};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Unit of atomic writes.
const SECTOR_BYTES: u64 = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Node {
    Dir,
    File(u64),
}

#[derive(Debug, Default)]
struct Inode {
    bytes: Vec<u8>,
    synced_len: u64,
    /// Synced content of the sectors that have changed since the last sync, cut at the synced size.
    previous: BTreeMap<u64, Vec<u8>>,
    /// The same for sectors whose sync failed. Later syncs treat them as clean.
    falsely_clean: BTreeMap<u64, Vec<u8>>,
    /// File size at the last sync before a failed one.
    falsely_clean_len: Option<u64>,
    modified_ms: i64,
}

#[derive(Debug, Clone)]
enum NameChange {
    Set(PathBuf, Node),
    Remove(PathBuf),
    Rename(PathBuf, PathBuf),
}

impl NameChange {
    fn dir(&self) -> &Path {
        let (Self::Set(path, _) | Self::Remove(path) | Self::Rename(_, path)) = self;
        path.parent().unwrap_or(Path::new(""))
    }

    /// Renaming a directory also moves the changes inside it.
    fn dir_renamed(&mut self, from: &Path, to: &Path) {
        if !self.dir().starts_with(from) {
            return;
        }
        match self {
            Self::Set(path, _) | Self::Remove(path) => *path = renamed(path, from, to),
            Self::Rename(before, after) => {
                *before = renamed(before, from, to);
                *after = renamed(after, from, to);
            }
        }
    }
}

/// Path of an entry after a rename.
fn renamed(path: &Path, from: &Path, to: &Path) -> PathBuf {
    match path.strip_prefix(from) {
        Ok(rest) if rest.as_os_str().is_empty() => to.to_path_buf(),
        Ok(rest) => to.join(rest),
        Err(_) => path.to_path_buf(),
    }
}

/// Result of a mutating call: whether it takes effect, and what it returns.
#[derive(Debug)]
pub(super) struct Mutation {
    pub(super) apply: bool,
    pub(super) outcome: Result<(), DiskError>,
}

/// Hook of a test.
#[derive(Clone)]
pub(super) struct Hook(pub(super) Arc<dyn Fn(DiskCall<'_>) + Send + Sync>);

impl fmt::Debug for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hook")
    }
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) hook: Option<Hook>,
    /// The files that are not in the page cache.
    pub(super) evicted: BTreeSet<u64>,
    /// The number of writes from one eviction to the next.
    pub(super) eviction_interval: Option<u64>,
    names: PathMap<Node>,
    synced_names: PathMap<Node>,
    unsynced_names: Vec<NameChange>,
    inodes: BTreeMap<u64, Inode>,
    /// Number of open handles by file. They keep the space of deleted files allocated.
    handles: BTreeMap<u64, u64>,
    next_inode: u64,
    random: u64,
    pub(super) boot: u64,
    pub(super) crashed: bool,
    /// Whether the next sync of the volume reports lost writes.
    pub(super) has_failed_writeback: bool,
    pub(super) crash_at: Option<u64>,
    pub(super) capacity: Option<u64>,
    pub(super) block_bytes: u64,
    pub(super) max_inodes: Option<u64>,
    pub(super) now_ms: i64,
    pub(super) faults: Vec<Fault>,
    pub(super) shortage: Option<Shortage>,
    pub(super) counts: OperationCounts,
    pub(super) locks: BTreeSet<PathBuf>,
}

impl State {
    pub(super) fn new(seed: u64) -> Self {
        let root: PathMap<Node> = [(PathBuf::from("/"), Node::Dir), (PathBuf::new(), Node::Dir)].into_iter().collect();
        Self {
            hook: None,
            evicted: BTreeSet::new(),
            eviction_interval: None,
            names: root.clone(),
            synced_names: root,
            unsynced_names: Vec::new(),
            inodes: BTreeMap::new(),
            handles: BTreeMap::new(),
            next_inode: 1,
            random: seed,
            boot: 0,
            crashed: false,
            has_failed_writeback: false,
            crash_at: None,
            capacity: None,
            block_bytes: 1,
            max_inodes: None,
            now_ms: 0,
            faults: Vec::new(),
            shortage: None,
            counts: OperationCounts::default(),
            locks: BTreeSet::new(),
        }
    }

    pub(super) fn evict_page_cache(&mut self) {
        self.evicted = self.inodes.keys().copied().collect();
    }

    /// A random number below `bound`, which must not be 0 (splitmix64).
    pub(super) fn random_below(&mut self, bound: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.random;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }

    fn crashed_error(operation: DiskOperation, path: &Path) -> DiskError {
        DiskError::new(operation, path, io::Error::other("the simulated machine has crashed"))
    }

    /// Fails if the disk has crashed or an error is injected.
    pub(super) fn check_available(&mut self, operation: DiskOperation, path: &Path) -> Result<(), DiskError> {
        if self.crashed {
            return Err(Self::crashed_error(operation, path));
        }
        if matches!(operation, DiskOperation::Open | DiskOperation::List | DiskOperation::SyncDir) {
            self.take(Resource::OpenFiles, operation, path)?;
        }
        self.injected(operation, path)
    }

    /// Fails if there is a shortage of the resource.
    fn take(&mut self, resource: Resource, operation: DiskOperation, path: &Path) -> Result<(), DiskError> {
        if self.shortage.as_mut().is_some_and(|shortage| shortage.refuses(resource, operation)) {
            self.counts.shortages += 1;
            return Err(DiskError::new(operation, path, resource.error()));
        }
        Ok(())
    }

    /// Counts a mutating call and decides its result.
    pub(super) fn mutate(&mut self, operation: DiskOperation, path: &Path) -> Result<Mutation, DiskError> {
        self.check_available(operation, path)?;
        let number = self.counts.mutations;
        self.counts.mutations += 1;
        if self.crash_at == Some(number) {
            self.crashed = true;
            let apply = self.random_below(2) == 1;
            return Ok(Mutation { apply, outcome: Err(Self::crashed_error(operation, path)) });
        }
        match self.take(Resource::Space, operation, path) {
            // A part of the bytes may fit.
            outcome @ Err(_) if operation == DiskOperation::Write => Ok(Mutation { apply: true, outcome }),
            outcome => outcome.map(|()| Mutation { apply: true, outcome: Ok(()) }),
        }
    }

    pub(super) fn open_handles(&self) -> u64 {
        self.handles.values().sum()
    }

    fn injected(&mut self, operation: DiskOperation, path: &Path) -> Result<(), DiskError> {
        for fault in &mut self.faults {
            if fault.operation != operation || !path.to_string_lossy().ends_with(&fault.path_suffix) {
                continue;
            }
            if fault.after > 0 {
                fault.after -= 1;
            } else if fault.times > 0 {
                fault.times -= 1;
                return Err(DiskError::new(operation, path, io::Error::other("injected input/output error")));
            }
        }
        Ok(())
    }
}

// === names ===

impl State {
    pub(super) fn node(&self, path: &Path) -> Option<Node> {
        self.names.get(path).copied()
    }

    pub(super) fn is_dir(&self, path: &Path) -> bool {
        self.node(path) == Some(Node::Dir)
    }

    pub(super) fn list(&self, dir: &Path) -> Option<Vec<DirEntry>> {
        if !self.is_dir(dir) {
            return None;
        }
        let mut entries: Vec<DirEntry> = self
            .names
            .subtree(dir)
            .filter(|(path, _)| path.parent() == Some(dir))
            .filter_map(|(path, node)| {
                let name = path.file_name()?.to_str()?.to_owned();
                Some(match node {
                    Node::Dir => DirEntry { name, is_dir: true, len: 0, modified_ms: 0 },
                    Node::File(inode) => {
                        let modified_ms = self.inodes.get(inode).map_or(0, |inode| inode.modified_ms);
                        DirEntry { name, is_dir: false, len: self.len(*inode), modified_ms }
                    }
                })
            })
            .collect();
        entries.sort();
        Some(entries)
    }

    /// `None` without a limit. The roots and deleted files do not count.
    pub(super) fn inode_counts(&self) -> Option<Inodes> {
        let total = self.max_inodes?;
        let used = self.names.iter().filter(|(path, _)| path.parent().is_some()).count() as u64;
        Some(Inodes { total, free: total.saturating_sub(used) })
    }

    /// Fails unless there are inodes for `path` and its missing parents.
    pub(super) fn check_free_inodes(&self, operation: DiskOperation, path: &Path) -> Result<(), DiskError> {
        let missing = || path.ancestors().take_while(|path| !self.names.contains_key(path)).count() as u64;
        if self.inode_counts().is_some_and(|inodes| inodes.free < missing()) {
            return Err(DiskError::new(operation, path, Resource::Space.error()));
        }
        Ok(())
    }

    fn change(&mut self, change: NameChange) {
        apply_change(&mut self.names, &change);
        self.unsynced_names.push(change);
    }

    pub(super) fn create_dir_all(&mut self, path: &Path) {
        let missing: Vec<PathBuf> =
            path.ancestors().take_while(|path| !self.names.contains_key(path)).map(Path::to_path_buf).collect();
        for dir in missing.into_iter().rev() {
            self.change(NameChange::Set(dir, Node::Dir));
        }
    }

    pub(super) fn create_file(&mut self, path: &Path) -> u64 {
        let inode = self.next_inode;
        self.next_inode += 1;
        self.inodes.insert(inode, Inode::default());
        self.change(NameChange::Set(path.to_path_buf(), Node::File(inode)));
        inode
    }

    pub(super) fn remove(&mut self, path: &Path) {
        self.change(NameChange::Remove(path.to_path_buf()));
    }

    pub(super) fn rename(&mut self, from: &Path, to: &Path) {
        self.change(NameChange::Rename(from.to_path_buf(), to.to_path_buf()));
    }

    /// All entries below `path`, and `path` itself, deepest first.
    pub(super) fn tree_below(&self, path: &Path) -> Vec<PathBuf> {
        let names: Vec<&Path> = self.names.subtree(path).map(|(name, _)| name).collect();
        names.into_iter().rev().map(Path::to_path_buf).collect()
    }

    /// Makes the name changes in a directory durable. Earlier changes in other directories may still be lost.
    pub(super) fn sync_dir(&mut self, dir: &Path) {
        let mut left: Vec<NameChange> = Vec::new();
        for change in std::mem::take(&mut self.unsynced_names) {
            if change.dir() != dir {
                left.push(change);
                continue;
            }
            apply_change(&mut self.synced_names, &change);
            if let NameChange::Rename(from, to) = &change {
                // The old name may belong to another directory later, so move the earlier changes.
                for earlier in &mut left {
                    earlier.dir_renamed(from, to);
                }
            }
        }
        self.unsynced_names = left;
    }
}

fn apply_change(names: &mut PathMap<Node>, change: &NameChange) {
    match change {
        NameChange::Set(path, node) => {
            names.insert(path, *node);
        }
        NameChange::Remove(path) => {
            names.remove(path);
        }
        NameChange::Rename(from, to) => {
            let moved: Vec<PathBuf> = names.subtree(from).map(|(name, _)| name.to_path_buf()).collect();
            for name in moved {
                let Some(node) = names.remove(&name) else { continue };
                names.insert(&renamed(&name, from, to), node);
            }
        }
    }
}

// === bytes ===

impl State {
    pub(super) fn len(&self, inode: u64) -> u64 {
        self.inodes.get(&inode).map_or(0, |inode| inode.bytes.len() as u64)
    }

    /// Size of all files with a name or an open handle. Other files could only reappear after a power loss.
    pub(super) fn used(&self) -> u64 {
        let named = self.names.values().filter_map(|node| match node {
            Node::File(inode) => Some(*inode),
            Node::Dir => None,
        });
        let held: BTreeSet<u64> = named.chain(self.handles.keys().copied()).collect();
        held.into_iter().map(|inode| self.len(inode).next_multiple_of(self.block_bytes)).sum()
    }

    pub(super) fn handle_opened(&mut self, inode: u64) {
        *self.handles.entry(inode).or_default() += 1;
    }

    pub(super) fn handle_dropped(&mut self, inode: u64) {
        if let Some(count) = self.handles.get_mut(&inode) {
            *count -= 1;
            if *count == 0 {
                self.handles.remove(&inode);
            }
        }
    }

    /// How many of `len` bytes at `offset` fit on the disk.
    pub(super) fn available(&self, inode: u64, offset: u64, len: usize) -> usize {
        let Some(capacity) = self.capacity else { return len };
        let growth = (offset + len as u64).saturating_sub(self.len(inode).next_multiple_of(self.block_bytes));
        let free = capacity.saturating_sub(self.used());
        let over = growth.saturating_sub(free - free % self.block_bytes);
        len.saturating_sub(over as usize)
    }

    pub(super) fn read(&self, inode: u64, offset: u64, len: usize) -> &[u8] {
        let Some(inode) = self.inodes.get(&inode) else { return &[] };
        let from = usize::try_from(offset).unwrap_or(usize::MAX).min(inode.bytes.len());
        let to = from.saturating_add(len).min(inode.bytes.len());
        &inode.bytes[from..to]
    }

    pub(super) fn write(&mut self, inode: u64, bytes: &[u8], offset: u64) {
        let Some(inode) = self.inodes.get_mut(&inode) else { return };
        if bytes.is_empty() {
            return;
        }
        inode.modified_ms = self.now_ms;
        let end = offset + bytes.len() as u64;
        let from = offset.min(inode.bytes.len() as u64);
        inode.save_sectors(from, end);
        if inode.bytes.len() < end as usize {
            inode.bytes.resize(end as usize, 0);
        }
        inode.bytes[offset as usize..end as usize].copy_from_slice(bytes);
    }

    pub(super) fn set_len(&mut self, inode: u64, len: u64) {
        let Some(inode) = self.inodes.get_mut(&inode) else { return };
        inode.modified_ms = self.now_ms;
        let present = inode.bytes.len() as u64;
        inode.save_sectors(len.min(present), len.max(present));
        inode.bytes.resize(len as usize, 0);
    }

    pub(super) fn sync(&mut self, inode: u64) {
        let Some(inode) = self.inodes.get_mut(&inode) else { return };
        inode.previous.clear();
        inode.synced_len = inode.bytes.len() as u64;
        // Sectors beyond the end are no part of the file.
        inode.falsely_clean.retain(|sector, _| sector * SECTOR_BYTES < inode.synced_len);
        if inode.falsely_clean.is_empty() {
            inode.falsely_clean_len = None;
        }
    }

    pub(super) fn unsynced_bytes(&self) -> u64 {
        self.inodes.values().map(|inode| inode.previous.len() as u64 * SECTOR_BYTES).sum()
    }

    pub(super) fn sync_all(&mut self) {
        self.synced_names = self.names.clone();
        self.unsynced_names.clear();
        for inode in self.inodes.keys().copied().collect::<Vec<_>>() {
            self.sync(inode);
        }
    }

    pub(super) fn fail_writeback_if_closed(&mut self, path: &Path) -> bool {
        let Some(Node::File(inode)) = self.node(path) else { return false };
        if self.handles.contains_key(&inode) || self.inodes.get(&inode).is_none_or(|inode| inode.previous.is_empty()) {
            return false;
        }
        self.lose_bytes(inode, Outage::PowerLoss);
        self.has_failed_writeback = true;
        true
    }

    /// After a failed sync: unsynced data counts as clean from now on, and is lost at the next power loss.
    pub(super) fn mark_unsynced_as_clean(&mut self, inode: u64) {
        let Some(inode) = self.inodes.get_mut(&inode) else { return };
        let previous = std::mem::take(&mut inode.previous);
        for (sector, bytes) in previous {
            inode.falsely_clean.entry(sector).or_insert(bytes);
        }
        inode.falsely_clean_len.get_or_insert(inode.synced_len);
    }

    pub(super) fn corrupt(&mut self, path: &Path, offset: u64, mask: u8) {
        let Some(Node::File(inode)) = self.node(path) else { return };
        let Some(inode) = self.inodes.get_mut(&inode) else { return };
        if let Some(byte) = inode.bytes.get_mut(offset as usize) {
            *byte ^= mask;
        }
    }

    pub(super) fn restart(&mut self, outage: Outage) {
        if outage != Outage::ProcessDeath {
            self.lose_names(outage);
            let inodes: Vec<u64> = self.inodes.keys().copied().collect();
            for inode in inodes {
                self.lose_bytes(inode, outage);
            }
        }
        // Delete files without a name; all handles are invalid now.
        let unsynced = self.unsynced_names.iter().filter_map(|change| match change {
            // A later power loss may keep the creation of a file and lose its deletion.
            NameChange::Set(_, node) => Some(node),
            NameChange::Remove(_) | NameChange::Rename(..) => None,
        });
        let named: BTreeSet<u64> = self
            .names
            .values()
            .chain(self.synced_names.values())
            .chain(unsynced)
            .filter_map(|node| match node {
                Node::File(inode) => Some(*inode),
                Node::Dir => None,
            })
            .collect();
        self.inodes.retain(|inode, _| named.contains(inode));
        self.locks.clear();
        self.handles.clear();
        self.boot += 1;
        self.crashed = false;
        self.crash_at = None;
    }

    fn lose_names(&mut self, outage: Outage) {
        let changes = std::mem::take(&mut self.unsynced_names);
        let dirs: BTreeSet<PathBuf> = changes.iter().map(|change| change.dir().to_path_buf()).collect();
        let mut kept: BTreeMap<PathBuf, u64> = BTreeMap::new();
        for dir in dirs {
            let count = changes.iter().filter(|change| change.dir() == dir).count() as u64;
            let keep = if outage == Outage::PowerLoss { self.random_below(count + 1) } else { 0 };
            kept.insert(dir, keep);
        }
        for change in &changes {
            if let Some(left) = kept.get_mut(change.dir())
                && *left > 0
            {
                *left -= 1;
                apply_change(&mut self.synced_names, change);
            }
        }
        // Entries of a lost directory are lost too.
        let names = std::mem::take(&mut self.synced_names);
        self.synced_names = names
            .iter()
            .filter(|(path, _)| path.ancestors().all(|above| names.contains_key(above)))
            .map(|(path, node)| (path.to_path_buf(), *node))
            .collect();
        self.names = self.synced_names.clone();
    }

    fn lose_bytes(&mut self, number: u64, outage: Outage) {
        let Some(mut inode) = self.inodes.remove(&number) else { return };
        let random_len = |state: &mut Self, inode: &Inode| {
            if outage == Outage::PowerLoss && state.random_below(2) == 1 {
                inode.bytes.len() as u64
            } else {
                inode.synced_len
            }
        };
        let mut len = random_len(self, &inode);
        let mut previous = std::mem::take(&mut inode.previous);
        let falsely_clean = std::mem::take(&mut inode.falsely_clean);
        if let Some(falsely_clean_len) = inode.falsely_clean_len.take() {
            len = len.min(falsely_clean_len.max(inode.synced_len.min(falsely_clean_len)));
        }
        for (sector, old) in std::mem::take(&mut previous) {
            let keep = if outage == Outage::PowerLoss { self.random_below(3) } else { 0 };
            match keep {
                0 => inode.restore_sector(sector, &old, 0),
                // A torn sector: a prefix of the new content and the rest of the old one.
                1 => {
                    let at = self.random_below(SECTOR_BYTES + 1);
                    inode.restore_sector(sector, &old, at as usize);
                }
                _ => {}
            }
        }
        for (sector, old) in falsely_clean {
            inode.restore_sector(sector, &old, 0);
        }
        inode.bytes.resize(len as usize, 0);
        inode.synced_len = len;
        self.inodes.insert(number, inode);
    }
}

impl Inode {
    /// Saves the synced content of sectors before their first change after a sync. Sectors that were falsely clean are
    /// written by the next sync.
    fn save_sectors(&mut self, from: u64, end: u64) {
        let mut sector = from / SECTOR_BYTES;
        while sector * SECTOR_BYTES < end {
            let start = (sector * SECTOR_BYTES) as usize;
            if let Some(on_device) = self.falsely_clean.remove(&sector) {
                self.previous.insert(sector, on_device);
            }
            let bytes = &self.bytes;
            self.previous.entry(sector).or_insert_with(|| {
                bytes.get(start..).map_or_else(Vec::new, |rest| rest[..rest.len().min(SECTOR_BYTES as usize)].to_vec())
            });
            sector += 1;
        }
    }

    /// Restores the synced content of a sector from byte `at` on, with zeros beyond its size.
    fn restore_sector(&mut self, sector: u64, old: &[u8], at: usize) {
        let start = (sector * SECTOR_BYTES) as usize;
        let needed = start + old.len();
        if self.bytes.len() < needed {
            self.bytes.resize(needed, 0);
        }
        let end = self.bytes.len().min(start + SECTOR_BYTES as usize);
        for (index, byte) in self.bytes[..end].iter_mut().enumerate().skip(start + at) {
            *byte = old.get(index - start).copied().unwrap_or(0);
        }
    }
}
