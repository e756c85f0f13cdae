// SPDX-License-Identifier: Apache-2.0
//! Checks each object that a restore needs, copies it if there is a target, and works out the losses.
//!
//! An object is written only after its check. So a walk skips the objects that the target already contains, and is cheap to
//! repeat. An unavailable store fails the walk, and never counts as a loss. If the store copies an object by itself, the check
//! usually covers only the footer, since the batches are verified when a replica or a consumer reads them.
//!
//! A tiered partition loses only the offsets that its readers cannot read either, and consumers get an error there. A backup
//! becomes a local log, in which a hole would go unnoticed, and could contain the tombstones for earlier values. So a backup keeps
//! only its newest unbroken run of intact objects. `unreadable` handles the offsets at which a chain fails, and
//! `cutting` makes a chain end at the cut.

mod cutting;
mod unreadable;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use odradek_metadata::Image;
use odradek_model::{
    BackupPhase, BucketPhase, BucketState, LogStart, ObjectEntry, ObjectName, Offset, Planted, TieredObjects, TopicId,
    TopicIdPartition, TopicName,
};
use odradek_objects::StoreUrl;
use odradek_tiering::FOOTER_READ_BYTES;
use odradek_tiering::PlantedBug;
use odradek_tiering::bucket_manager::{CutEnd, is_expired};
use odradek_tiering::keys::{ParsedKey, object_key, parse_key, partition_prefix};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::Loss;
use super::snapshots::Snapshot;
use super::window::ReadWindow;
use crate::bucket::{Bucket, RemoteError};
use crate::parallel::{MAX_PARALLEL, in_parallel};
use crate::replica_source::producers_of;
use crate::{chain, fallback};

/// Further losses are only counted. This keeps the report about an emptied bucket below a megabyte.
const MAX_LOSSES: usize = 1000;

/// A partition of the source, with the state that leads to its objects.
#[derive(Clone)]
pub(crate) struct PartitionChain {
    pub(crate) topic: TopicName,
    pub(crate) key: TopicIdPartition,
    pub(crate) state: Arc<BucketState>,
    /// `None` if the whole chain is restored as it is.
    pub(crate) cut: Option<CutEnd>,
}

impl PartitionChain {
    /// All partitions of a snapshot that have objects.
    pub(crate) fn all_in(snapshot: &Snapshot) -> Vec<Self> {
        let is_cut = !Planted::<PlantedBug>::default().has(PlantedBug::CutNotApplied);
        let mut chains = Vec::new();
        for topic in snapshot.image.topics() {
            for (key, state) in topic.bucket_states().filter(|(_, state)| state.objects.is_some()) {
                let cut = snapshot.ends.get(&key).copied().filter(|_| is_cut);
                chains.push(Self { topic: topic.name.clone(), key, state: Arc::clone(state), cut });
            }
        }
        chains
    }

    /// The end of the restored records.
    fn end(&self) -> Offset {
        self.cut.map_or(self.state.tiered_end(), |cut| cut.end)
    }
}

/// How an object gets into the target.
#[derive(Clone, Copy)]
pub(crate) enum Transfer<'a> {
    /// The target's store copies the object from this URL, so that usually only its footer is read.
    Copy(&'a StoreUrl),
    /// The object is read and uploaded.
    Upload,
    /// The object is read, and uploaded as an object of this topic.
    Rebind(TopicId),
}

/// The destination of the objects.
#[derive(Clone, Copy)]
pub(crate) struct Target<'a> {
    pub(crate) bucket: &'a Bucket,
    pub(crate) transfer: Transfer<'a>,
    /// Whether unreadable tiered objects are given up in the target.
    pub(crate) accepts_loss: bool,
}

impl Target<'_> {
    /// The partition in the target that corresponds to a partition of the source.
    pub(crate) fn key(&self, source: TopicIdPartition) -> TopicIdPartition {
        match self.transfer {
            Transfer::Rebind(topic) => TopicIdPartition { topic, ..source },
            Transfer::Copy(_) | Transfer::Upload => source,
        }
    }
}

/// What a walk has found. The counts and the losses are explained in [`super::Verified`].
#[derive(Default)]
pub(crate) struct WalkOutcome {
    pub(crate) objects: u64,
    pub(crate) bytes: u64,
    pub(crate) given_up: u64,
    pub(crate) loss_count: u64,
    pub(crate) losses: Vec<Loss>,
    /// The new states of the chains that end at a cut, and of the backups that have losses, by the partitions of the source.
    pub(crate) shortened: BTreeMap<TopicIdPartition, BucketState>,
    /// The oldest missing object of each partition, which is the first one to expire, and the newest, which is the first one
    /// that a merge replaces.
    pub(super) missing: BTreeMap<TopicIdPartition, (ObjectName, ObjectName)>,
    /// The size of the records in all objects so far, whether or not they were intact.
    visited_bytes: u64,
}

impl WalkOutcome {
    /// Whether this newer metadata no longer needs one of the missing objects.
    pub(super) async fn has_missed_unneeded_object(&self, source: &Bucket, newer: &Image) -> Result<bool, RemoteError> {
        for (&key, (oldest, newest)) in &self.missing {
            let Some(state) = newer.bucket_state(key).filter(|state| !is_expired(state, oldest)) else {
                return Ok(true);
            };
            if state.objects.is_some_and(|objects| objects.head.merges > 0)
                && let Ok(entries) = source.with_retries(|| chain::look_up(source, key, state, newest.base)).await?
                && entries.first().is_some_and(|entry| entry.name.end > newest.end)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The result for one object.
enum Checked {
    Intact(ObjectEntry),
    /// Unreadable offsets of a tiered partition end here. The outcome already counts their fallbacks and their losses.
    Passed(Offset),
    /// Unreadable offsets of a backup end here, and have this defect.
    Broken(Offset, String),
    /// The same for offsets to which no readable list leads. Their objects may be intact.
    Unlisted(Offset, String),
}

/// The newest unbroken run of intact objects in a backup, as far as the walk has come.
#[derive(Default)]
struct IntactRun {
    /// The first and the last object.
    ends: Option<(ObjectEntry, ObjectEntry)>,
    /// The defect that separates the run from earlier objects.
    defect_before: Option<String>,
    /// The newest defect after the run.
    defect_after: Option<String>,
    /// The end of the newest offsets after the run to which no readable list leads.
    unlisted_end: Option<Offset>,
    /// Whether the walk has passed unreadable offsets of a tiered partition.
    has_passed_unreadable: bool,
}

impl IntactRun {
    fn push(&mut self, entry: ObjectEntry) {
        if let Some(defect) = self.defect_after.take() {
            (self.ends, self.defect_before, self.unlisted_end) = (None, Some(defect), None);
        }
        self.ends.get_or_insert((entry, entry)).1 = entry;
    }
}

/// One pass over the objects of some partitions.
pub(crate) struct Walk<'a> {
    source: &'a Bucket,
    target: Option<Target<'a>>,
    partitions: &'a [PartitionChain],
    progress: &'a (dyn Fn(u64, u64) + Sync),
    total_bytes: u64,
    /// One permit for each object in progress, shared by all partitions.
    slots: Semaphore,
    /// One permit for each byte in memory. An object that exceeds `memory_bytes` is read alone.
    memory: Semaphore,
    memory_bytes: u32,
    window: ReadWindow,
    outcome: Mutex<WalkOutcome>,
}

impl<'a> Walk<'a> {
    /// `progress` receives the visited and the total bytes of records.
    pub(crate) fn new(
        source: &'a Bucket,
        target: Option<Target<'a>>,
        partitions: &'a [PartitionChain],
        memory_bytes: usize,
        progress: &'a (dyn Fn(u64, u64) + Sync),
    ) -> Self {
        let memory_bytes = u32::try_from(memory_bytes).unwrap_or(u32::MAX).max(1);
        Self {
            source,
            target,
            partitions,
            progress,
            total_bytes: partitions.iter().map(|partition| partition.state.remote_bytes()).fold(0, u64::saturating_add),
            slots: Semaphore::new(MAX_PARALLEL),
            memory: Semaphore::new(memory_bytes as usize),
            memory_bytes,
            window: ReadWindow::new(u64::from(memory_bytes)),
            outcome: Mutex::default(),
        }
    }

    /// Visits all objects. Fails if one of the stores is unavailable.
    pub(crate) async fn run(self) -> Result<WalkOutcome, RemoteError> {
        (self.progress)(0, self.total_bytes);
        in_parallel(self.partitions.len(), |index| self.visit_partition(&self.partitions[index])).await?;
        // The total can include objects below the log start, and objects that no list names.
        (self.progress)(self.total_bytes, self.total_bytes);
        let mut outcome = self.outcome.into_inner();
        outcome.losses.sort_by_cached_key(|loss| (loss.topic.clone(), loss.partition, loss.offsets.start));
        Ok(outcome)
    }

    async fn visit_partition(&self, partition: &PartitionChain) -> Result<(), RemoteError> {
        let (old, is_backup) = (&*partition.state, partition.state.phase.is_backup());
        let rewritten = match Box::pin(self.rewrite_end(partition)).await {
            Err(error @ RemoteError::Unavailable(_)) => return Err(error),
            rewritten => rewritten,
        };
        let (mut state, copied_end) = match &rewritten {
            Ok(Some(rewritten)) => (rewritten.state, rewritten.first.name.base),
            Err(_) if is_backup => (*old, partition.end()),
            Ok(None) | Err(_) => (*old, old.tiered_end()),
        };
        let whole = (rewritten.is_err() && !is_backup).then(|| PartitionChain { cut: None, ..partition.clone() });
        let copied = whole.as_ref().unwrap_or(partition);
        let mut run = self.visit_chain(copied, old.log_start.0..copied_end, old.log_start.0).await?;
        match rewritten {
            Ok(Some(rewritten)) => {
                run.push(rewritten.first);
                run.push(state.objects.unwrap_or_default().head);
            }
            Ok(None) => {}
            Err(error) if is_backup => run.defect_after = Some(error.to_string()),
            Err(error) => {
                let (end, stable) = (partition.end(), partition.cut.map_or(0, |cut| cut.stable));
                let reason = format!("the partition cannot end at the cut, and keeps its newer records, since {error}");
                self.add_loss(partition, stable.min(end - 1)..end, reason);
            }
        }
        if run.has_passed_unreadable {
            Box::pin(self.approve_copies(partition, &state)).await?;
        }
        if run.defect_after.is_some() {
            run = Box::pin(self.find_newer_run(partition, run)).await?;
        }
        if run.defect_before.is_some() || run.defect_after.is_some() {
            state = self.shorten_backup(partition, &state, run).await?;
        }
        let state = Self::aborting_open_transactions(partition, state);
        if state != *old {
            self.outcome.lock().shortened.insert(partition.key, state);
        }
        Ok(())
    }

    /// Looks for a run of a backup after `run`, among the objects that no list leads to. Returns `run` if there is none.
    ///
    /// No list names the inputs of an unreadable merged head. If the head and its predecessor are missing, no list leads to any older
    /// object either. So the newest intact object with a [proof](crate::membership) takes the place of the head, and the walk begins
    /// again with its list.
    async fn find_newer_run(&self, partition: &PartitionChain, run: IntactRun) -> Result<IntactRun, RemoteError> {
        let (source, key, old) = (self.source, partition.key, &*partition.state);
        let start = run.ends.map_or(old.log_start.0, |(_, last)| last.name.end);
        let find =
            |end| source.with_retries(move || Box::pin(fallback::find_last_object(source, key, old, start..end)));
        let mut found = find(partition.end()).await?;
        // A search sees only the last keys, which may all belong to damaged objects.
        if let (None, Some(end)) = (found, run.unlisted_end) {
            found = find(end).await?;
        }
        let Some(head) = found else { return Ok(run) };
        let state = BucketState { objects: old.objects.map(|objects| TieredObjects { head, ..objects }), ..*old };
        let shorter = PartitionChain { topic: partition.topic.clone(), key, state: Arc::new(state), cut: None };
        let offsets = old.log_start.0..head.name.end;
        Ok(IntactRun { defect_after: run.defect_after, ..self.visit_chain(&shorter, offsets, start).await? })
    }

    /// Visits the objects that end within `offsets` or at their end. The outcome already counts the objects below `counted_end`.
    async fn visit_chain(
        &self,
        partition: &PartitionChain,
        offsets: Range<Offset>,
        counted_end: Offset,
    ) -> Result<IntactRun, RemoteError> {
        let (mut offset, mut run) = (offsets.start, IntactRun::default());
        while offset < offsets.end {
            let visited = self.visit_next_objects(partition, offset..offsets.end).await?;
            if visited.is_empty() {
                break;
            }
            for checked in visited {
                offset = match checked {
                    Checked::Intact(entry) => {
                        run.push(entry);
                        if entry.name.end > counted_end {
                            self.count_object(&entry);
                        }
                        entry.name.end
                    }
                    Checked::Passed(end) => {
                        run.has_passed_unreadable = true;
                        end
                    }
                    Checked::Broken(end, defect) => {
                        run.defect_after = Some(defect);
                        end
                    }
                    Checked::Unlisted(end, defect) => {
                        (run.defect_after, run.unlisted_end) = (Some(defect), Some(end));
                        end
                    }
                };
            }
        }
        Ok(run)
    }

    /// Visits the object that contains the first offset, and the following objects of the same list, unless they end above the last.
    async fn visit_next_objects(
        &self,
        partition: &PartitionChain,
        offsets: Range<Offset>,
    ) -> Result<Vec<Checked>, RemoteError> {
        let (source, key, offset) = (self.source, partition.key, offsets.start);
        let mut entries = match source.with_retries(|| chain::look_up(source, key, &partition.state, offset)).await? {
            Ok(entries) => entries,
            Err(unusable) => return Ok(vec![Box::pin(self.visit_unlisted(partition, offset, unusable)).await?]),
        };
        assert!(!entries.is_empty(), "a lookup below the tiered end finds an object or fails");
        entries.retain(|entry| entry.name.end <= offsets.end);
        if entries.is_empty() {
            return Ok(Vec::new());
        }
        let is_copied = self.find_copies(key, &entries).await?;
        let mut listed = Vec::new();
        if self.copying_target().is_some() && !partition.state.phase.is_backup() {
            let offsets = entries[0].name.base..entries[entries.len() - 1].name.end;
            listed = unreadable::list_names(source, partition, offsets).await?;
        }
        in_parallel(entries.len(), |index| self.visit_object(partition, &entries[index], is_copied[index], &listed))
            .await
    }

    /// The target, if its store copies the objects by itself.
    fn copying_target(&self) -> Option<Target<'a>> {
        self.target.filter(|target| matches!(target.transfer, Transfer::Copy(_)))
    }

    /// A download cannot give up records, so a walk that accepts losses has to find all damage in a backup itself. A small object
    /// of a backup is checked completely too, since its batches cost no further request.
    fn reads_only_footer(&self, partition: &PartitionChain, entry: &ObjectEntry) -> bool {
        self.copying_target().is_some_and(|target| {
            !partition.state.phase.is_backup() || (!target.accepts_loss && entry.size > FOOTER_READ_BYTES)
        })
    }

    /// Whether an earlier walk, which accepted no loss, may have copied the object without a check of its batches.
    fn needs_second_check(&self, partition: &PartitionChain, entry: &ObjectEntry) -> bool {
        partition.state.phase.is_backup()
            && entry.size > FOOTER_READ_BYTES
            && self.copying_target().is_some_and(|target| target.accepts_loss)
    }

    /// For each of these consecutive objects, whether the target lists it with the right size.
    async fn find_copies(&self, key: TopicIdPartition, entries: &[ObjectEntry]) -> Result<Vec<bool>, RemoteError> {
        let mut is_copied = vec![false; entries.len()];
        let Some(target) = self.target else { return Ok(is_copied) };
        let (bucket, key) = (target.bucket, target.key(key));
        let (prefix, last) = (partition_prefix(key), object_key(key, &entries[entries.len() - 1].name));
        // No object ends at 0, so this key sorts before the first object.
        let mut after = object_key(key, &ObjectName { end: 0, ..entries[0].name });
        while after < last {
            let mut page = bucket.with_retries(|| bucket.list(&prefix, Some(&after))).await?;
            for listed in &page {
                if let ParsedKey::Object(_, name) = parse_key(&listed.key)
                    && let Ok(index) = entries.binary_search_by_key(&name, |entry| entry.name)
                {
                    is_copied[index] = entries[index].size == listed.size;
                }
            }
            let Some(listed) = page.pop() else { break };
            after = listed.key;
        }
        Ok(is_copied)
    }

    /// `listed` contains the objects and substitutes that could stand in for blocks which the walk does not read.
    async fn visit_object(
        &self,
        partition: &PartitionChain,
        entry: &ObjectEntry,
        is_copied: bool,
        listed: &[ObjectName],
    ) -> Result<Checked, RemoteError> {
        let _slot = self.slots.acquire().await.expect("the semaphore is never closed");
        let is_done = is_copied && !self.needs_second_check(partition, entry);
        // The boxes keep the many futures small that wait for a slot.
        let result = if is_done { Ok(()) } else { Box::pin(self.check_and_copy(partition, entry)).await };
        let checked = match result {
            Ok(()) => {
                let name = entry.name;
                if listed.iter().any(|other| *other != name && other.base < name.end && name.base < other.end) {
                    Box::pin(self.copy_fallbacks_if_damaged(partition, *entry)).await?;
                }
                Checked::Intact(*entry)
            }
            Err(error) => Box::pin(self.visit_unreadable(partition, entry.name, entry.name.base, error)).await?,
        };
        self.add_progress(entry);
        Ok(checked)
    }

    fn add_progress(&self, entry: &ObjectEntry) {
        let visited_bytes = {
            let mut outcome = self.outcome.lock();
            outcome.visited_bytes = outcome.visited_bytes.saturating_add(entry.record_bytes);
            outcome.visited_bytes
        };
        (self.progress)(visited_bytes.min(self.total_bytes), self.total_bytes);
    }

    /// Only reads report an object as missing or damaged, so these errors always refer to the source.
    async fn check_and_copy(&self, partition: &PartitionChain, entry: &ObjectEntry) -> Result<(), RemoteError> {
        let (source, key) = (self.source, partition.key);
        let new_key = self.target.map_or(key, |target| target.key(key));
        let (reads_records, bytes) = match self.target.map(|target| target.transfer) {
            _ if self.reads_only_footer(partition, entry) => {
                (false, entry.size.saturating_sub(entry.record_bytes).saturating_add(FOOTER_READ_BYTES))
            }
            Some(Transfer::Rebind(_)) => (true, entry.size.saturating_mul(2)),
            Some(Transfer::Copy(_) | Transfer::Upload) | None => (true, entry.size),
        };
        let permits = bytes.min(u64::from(self.memory_bytes)) as u32;
        let memory = self.memory.acquire_many(permits).await.expect("the semaphore is never closed");
        let (object, footer) = if reads_records {
            let read = || self.window.run(entry.size, Box::pin(chain::read_object(source, key, entry, new_key.topic)));
            source.with_retries(read).await?
        } else {
            (Bytes::new(), source.with_retries(|| chain::read_listed_footer(source, key, entry)).await?)
        };
        if footer.entry != *entry {
            let reason = "the footer differs from the entry that refers to the object";
            return Err(source.damaged(&object_key(key, &entry.name), reason));
        }
        if entry.name.end == partition.state.tiered_end() {
            producers_of(source, key, &footer, false)?;
        }
        let Some(Target { bucket, transfer, .. }) = self.target else { return Ok(()) };
        let path = object_key(new_key, &entry.name);
        if let Transfer::Copy(url) = transfer {
            drop((object, footer, memory));
            bucket.with_retries(|| bucket.copy_from(url, source, &path)).await
        } else {
            bucket.with_retries(|| bucket.put(&path, object.clone())).await
        }
    }

    /// Computes the state that contains only the run, and reports all offsets whose records this gives up.
    async fn shorten_backup(
        &self,
        partition: &PartitionChain,
        old: &BucketState,
        run: IntactRun,
    ) -> Result<BucketState, RemoteError> {
        let (start, end) = (old.log_start.0, partition.end());
        let kept = run.ends.map_or(start..start, |(first, last)| first.name.base.max(start)..last.name.end);
        let mut lost_from = kept.end;
        let mut state = BucketState {
            phase: BucketPhase::Backup(BackupPhase::Uploading),
            log_start: LogStart(end),
            objects: None,
            ..*old
        };
        if let Some(((oldest, head), objects)) = run.ends.zip(old.objects) {
            let mut objects = TieredObjects { head, oldest, ..objects };
            if kept.end < old.tiered_end() {
                let bucket = self.target.map_or(self.source, |target| target.bucket);
                let key = self.target.map_or(partition.key, |target| target.key(partition.key));
                let footer = bucket.with_retries(|| chain::read_footer(bucket, key, head.name, head.size)).await?;
                // Compaction may have removed aborts that this footer needs. The flag aborts all its open transactions.
                (objects.end_epoch, objects.is_adopted) = (footer.state.end_epoch, true);
                let producers = producers_of(bucket, key, &footer, false)?;
                lost_from =
                    producers.open_transactions().map(|(_, first)| first.max(kept.start)).fold(kept.end, Offset::min);
            }
            (state.log_start, state.objects) = (LogStart(kept.start), Some(objects));
        }
        if let Some(defect) = run.defect_before {
            self.add_loss(partition, start..kept.start, defect);
        }
        if let Some(mut defect) = run.defect_after.filter(|_| kept.end < end) {
            if lost_from < kept.end {
                defect =
                    format!("{defect}; below offset {}, only the transactions that are open there are lost", kept.end);
            }
            self.add_loss(partition, lost_from..end, defect);
        }
        Ok(state)
    }

    fn count_object(&self, entry: &ObjectEntry) {
        let mut outcome = self.outcome.lock();
        outcome.objects += 1;
        outcome.bytes = outcome.bytes.saturating_add(entry.size);
    }

    fn add_missing(&self, key: TopicIdPartition, name: ObjectName) {
        let mut outcome = self.outcome.lock();
        let (oldest, newest) = outcome.missing.entry(key).or_insert((name, name));
        (*oldest, *newest) = (name.min(*oldest), name.max(*newest));
    }

    fn add_loss(&self, partition: &PartitionChain, offsets: Range<Offset>, reason: String) {
        let mut outcome = self.outcome.lock();
        outcome.loss_count += 1;
        if outcome.losses.len() < MAX_LOSSES {
            let (topic, partition) = (partition.topic.to_string(), partition.key.partition);
            outcome.losses.push(Loss { topic, partition, offsets, reason });
        }
    }
}
