// SPDX-License-Identifier: Apache-2.0
//! The caches of open files that all logs of a broker share, so that the number of open files does not depend on the
//! number of partitions.
//!
//! There are two: an LRU cache of sealed segments with their indexes, and the cache of active segments from
//! `active_file`. This module must not depend on how a segment is loaded.

use crate::active_file::{ActiveFileCache, FileCounts};
use crate::error::FlushError;
use crate::index::SegmentIndexes;
use odradek_disk::DiskFile;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// Default limit of open sealed segments. Containers usually have 65,536 file descriptors; this leaves room for
/// 60,000 active segments and connections.
const MAX_SEGMENTS: usize = 1024;
/// Default limit of open active segments. A broker derives its own from the limit of the process.
const MAX_ACTIVE_FILES: usize = 1024;
/// Default limit of index memory. A full 1-GiB segment has a 2-MiB offset index (8 bytes per 4 KiB) and a time
/// index of at most 3 MiB, so a few readers of old data fit.
const MAX_INDEX_BYTES: usize = 16 << 20;
/// Limit of the files that all logs keep open for their next flush. A flush opens files too, so these must never use up
/// those of the process.
const MAX_OPEN_UNFLUSHED: usize = 64;

/// The open file and the indexes of a sealed segment.
#[derive(Debug)]
pub(crate) struct LoadedSegment {
    pub(crate) file: Arc<dyn DiskFile>,
    pub(crate) indexes: SegmentIndexes,
}

/// Cache of open segments, shared by all logs of a broker.
#[derive(Debug)]
pub struct SegmentCache {
    pub(crate) active_files: Arc<ActiveFileCache>,
    segments_max: usize,
    index_bytes_max: usize,
    next_id: AtomicU64,
    damage_events: AtomicU64,
    /// Each file that stays open for a flush has a reference.
    unflushed: Arc<()>,
    state: Mutex<CacheState>,
}

#[derive(Debug, Default)]
struct CacheState {
    loaded: BTreeMap<u64, (Arc<LoadedSegment>, u64)>,
    by_use: BTreeMap<u64, u64>,
    uses: u64,
    /// `uses` at the last call of `take_idle`.
    idle_until: u64,
    index_bytes: usize,
}

impl Default for SegmentCache {
    fn default() -> Self {
        Self::new(MAX_SEGMENTS, MAX_INDEX_BYTES)
    }
}

impl SegmentCache {
    /// Limits the number of open segments and the memory of their indexes. The last used segment always stays. At most as
    /// many files stay open for a flush.
    pub fn new(segments_max: usize, index_bytes_max: usize) -> Self {
        let (next_id, unflushed, state) = (AtomicU64::new(0), Arc::new(()), Mutex::default());
        let active_files = Arc::new(ActiveFileCache::new(MAX_ACTIVE_FILES));
        Self {
            active_files,
            segments_max,
            index_bytes_max,
            next_id,
            damage_events: AtomicU64::new(0),
            unflushed,
            state,
        }
    }

    /// Limits the files of active and unflushed segments that stay open, including those that responses send from. Each
    /// running operation may have one more. With more busy logs, an append costs three further system calls.
    #[must_use]
    pub fn with_active_files(self, files: usize) -> Self {
        Self { active_files: Arc::new(ActiveFileCache::new(files)), ..self }
    }

    /// Closes the files that were not used since the previous call, and fsyncs those with many unsynced bytes. To be called
    /// periodically. Visits no idle log. Blocks, but starts no fsync once `is_stopping` returns true.
    ///
    /// # Errors
    /// Fails if an fsync fails. The affected log is then read-only.
    pub fn close_idle_files(&self, is_stopping: &dyn Fn() -> bool) -> Result<(), FlushError> {
        let idle = self.state.lock().take_idle();
        drop(idle);
        self.active_files.close_idle(is_stopping)
    }

    /// The files of active segments, for the metrics.
    pub fn file_counts(&self) -> FileCounts {
        self.active_files.counts()
    }

    /// Number of open sealed segments.
    pub fn open_segments(&self) -> usize {
        self.state.lock().loaded.len()
    }

    /// A number that rises whenever one of the logs gets a damaged range or a suspected segment. A caller that polls it
    /// has to visit the logs only after a change.
    pub fn damage_events(&self) -> u64 {
        self.damage_events.load(Ordering::Acquire)
    }

    pub(crate) fn count_damage_event(&self) {
        self.damage_events.fetch_add(1, Ordering::AcqRel);
    }

    pub(crate) fn next_id(&self) -> u64 {
        self.next_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Permits a file to stay open until its flush, for as long as the result exists. `None` if too many do.
    pub(crate) fn permit_unflushed(&self) -> Option<Arc<()>> {
        (Arc::strong_count(&self.unflushed) <= MAX_OPEN_UNFLUSHED.min(self.segments_max))
            .then(|| Arc::clone(&self.unflushed))
    }

    /// The segment with this id, if it is loaded.
    pub(crate) fn get(&self, id: u64) -> Option<Arc<LoadedSegment>> {
        self.state.lock().touch(id)
    }

    /// Adds the segment with this id, unless it was deleted while it was loaded: an open file keeps its disk space
    /// allocated.
    pub(crate) fn insert(&self, id: u64, loaded: Arc<LoadedSegment>, is_deleted: impl FnOnce() -> bool) {
        let mut state = self.state.lock();
        // Checked with the lock: if the segment is deleted later, `remove` finds it.
        if !is_deleted() {
            state.insert(id, loaded);
            state.evict(self.segments_max, self.index_bytes_max);
        }
    }

    /// The default cache, with at most this many open segments.
    pub fn with_at_most(segments: usize) -> Self {
        Self::new(segments.min(MAX_SEGMENTS), MAX_INDEX_BYTES)
    }

    /// Removes the segment with this id.
    pub(crate) fn remove(&self, id: u64) {
        self.state.lock().remove(id);
    }
}

impl CacheState {
    fn take_idle(&mut self) -> Vec<Arc<LoadedSegment>> {
        let ids: Vec<u64> = self.by_use.range(..=self.idle_until).map(|(_, id)| *id).collect();
        self.idle_until = self.uses;
        ids.into_iter().filter_map(|id| self.remove(id)).collect()
    }

    fn touch(&mut self, id: u64) -> Option<Arc<LoadedSegment>> {
        let (loaded, used) = self.loaded.get_mut(&id)?;
        self.by_use.remove(used);
        self.uses += 1;
        *used = self.uses;
        self.by_use.insert(self.uses, id);
        Some(loaded.clone())
    }

    fn insert(&mut self, id: u64, loaded: Arc<LoadedSegment>) {
        self.remove(id);
        self.uses += 1;
        self.index_bytes += loaded.indexes.memory_bytes();
        self.by_use.insert(self.uses, id);
        self.loaded.insert(id, (loaded, self.uses));
    }

    fn remove(&mut self, id: u64) -> Option<Arc<LoadedSegment>> {
        let (loaded, used) = self.loaded.remove(&id)?;
        self.by_use.remove(&used);
        self.index_bytes -= loaded.indexes.memory_bytes();
        Some(loaded)
    }

    fn evict(&mut self, segments_max: usize, index_bytes_max: usize) {
        while self.loaded.len() > 1 && (self.loaded.len() > segments_max || self.index_bytes > index_bytes_max) {
            let Some((_, oldest)) = self.by_use.first_key_value() else { return };
            self.remove(*oldest);
        }
    }
}
