// SPDX-License-Identifier: Apache-2.0
//! Finds the offsets that groups had committed for the original of a restored topic, in the backup of `__consumer_offsets`.
//!
//! The search begins once the new topic exists, so it can neither fail nor delay a restore. Its result is only reported, and a client
//! commits the offsets with its own permissions. The result stays in memory, and a new controller searches again.
mod replay;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{Image, TopicRestore};
use odradek_model::{BucketState, OFFSETS_TOPIC, Offset, Timestamp, TopicId, TopicIdPartition};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use self::replay::Replay;
use super::own_snapshots;
use crate::backups::snapshots::Snapshot;
use crate::backups::{BackupError, RestoreChoice};
use crate::bucket_manager::{BucketManager, ManagerParts};
use crate::chain;
use crate::parallel::in_parallel;

/// At 50 ms for each object, this is enough for 12,000 objects in each partition. A week of backups has about 2,000.
const SEARCH_TIMEOUT: Duration = Duration::from_mins(10);
/// No command waits for a restore that is older than this, so a new controller need not read the backup for it.
const MAX_RESTORE_AGE_MS: i64 = 86_400_000;
/// The result is part of each report of the controller. This size is enough for 60 groups with 1,000 partitions, or for 2,500 groups
/// with a dozen.
const MAX_RESULT_BYTES: usize = 512 << 10;
/// The memory of a group in the result, besides its id and its offsets.
const GROUP_BYTES: usize = 64;
/// A cut that was incomplete at a deletion omits the topic, although its time is earlier. Only a few cuts are incomplete at once.
const MAX_TRIED_CUTS: usize = 4;

/// A record of `__consumer_offsets` that commits or deletes an offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OffsetRecord {
    /// The id of the group.
    pub group: Arc<str>,
    /// The name of the topic.
    pub topic: Arc<str>,
    /// The index of the partition.
    pub partition: i32,
    /// The offset, and the topic's id, which is zero if it is unknown. `None` for a tombstone.
    pub value: Option<(Offset, TopicId)>,
}

/// Decodes the key and the value of a record as the group coordinator does. Records of other types result in `None`.
pub type DecodeOffset = fn(&[u8], Option<&[u8]>) -> Result<Option<OffsetRecord>, String>;

/// Where the groups were in the original of a restored topic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoredGroups {
    /// The id of the new topic.
    pub topic: TopicId,
    /// The time of the cut that contains the offsets.
    pub recovery_point_ms: Option<Timestamp>,
    /// The offsets of each group by partition, or -1 where it had none. No offset lies above the restored end.
    pub offsets: BTreeMap<Arc<str>, Vec<Offset>>,
    /// Why groups or partitions may be missing. The text names no group.
    pub problem: Option<String>,
    bytes: usize,
}

impl RestoredGroups {
    /// Adds the groups of one coordinator, as far as they fit.
    fn add(&mut self, groups: BTreeMap<Arc<str>, BTreeMap<i32, Offset>>, ends: &[(Offset, Timestamp)]) {
        for (group, committed) in groups {
            let bytes = GROUP_BYTES + group.len() + ends.len() * size_of::<Offset>();
            if self.bytes + bytes > MAX_RESULT_BYTES {
                self.note("there are too many groups to report all of them".to_owned());
                continue;
            }
            let offsets =
                ends.iter().zip(0..).map(|((end, _), index)| committed.get(&index).map_or(-1, |at| *at.min(end)));
            self.bytes += bytes;
            self.offsets.insert(group, offsets.collect());
        }
    }

    fn note(&mut self, problem: String) {
        self.problem.get_or_insert(problem);
    }
}

/// Searches the offsets for the restored topic with the id `id`.
pub(super) async fn find(manager: &BucketManager, id: TopicId) -> RestoredGroups {
    let found = Mutex::new(RestoredGroups {
        topic: id,
        recovery_point_ms: None,
        offsets: BTreeMap::new(),
        problem: None,
        bytes: 0,
    });
    let outcome = tokio::time::timeout(SEARCH_TIMEOUT, search(manager, id, &found)).await;
    let mut found = found.into_inner();
    if let Err(problem) = outcome.unwrap_or_else(|_| Err(format!("reading {OFFSETS_TOPIC} has taken too long"))) {
        found.note(problem);
    }
    found
}

async fn search(manager: &BucketManager, id: TopicId, found: &Mutex<RestoredGroups>) -> Result<(), String> {
    let parts = &manager.parts;
    let restore = parts.metadata.image().topic_restore().filter(|restore| restore.id == id).cloned();
    let restore =
        restore.filter(|restore| parts.clock.now_ms().saturating_sub(restore.created_ms) < MAX_RESTORE_AGE_MS);
    let restore = restore.ok_or("the restore ended too long ago")?;
    let decode = *manager.decode_offset.get().ok_or("this broker has no group coordinator")?;
    let snapshot = Box::pin(find_cut(parts, &restore)).await?;
    found.lock().recovery_point_ms = snapshot.info.recovery_point_ms;
    let original = snapshot.image.topic_by_id(restore.deleted).expect("the cut contains the topic");
    // The topic is created for the first group.
    let Some(journals) = snapshot.image.topic(OFFSETS_TOPIC) else { return Ok(()) };
    if !journals.is_protected() || snapshot.incomplete.contains(&journals.id) {
        return Err(format!("the backup did not protect {OFFSETS_TOPIC} at that time"));
    }
    if original.partitions.len() > restore.ends.len() {
        found.lock().note(format!("only the first {} partitions are reported", restore.ends.len()));
    }
    let journals: Vec<_> = journals.bucket_states().collect();
    let memory = Semaphore::new(memory_limit(parts) as usize);
    let read = |index: usize| {
        let ((key, state), memory, ends) = (journals[index], &memory, &restore.ends);
        let end = snapshot.end_of(key, state);
        let replay = Replay::new(decode, original.name.clone(), original.id, ends.len());
        async move {
            match replay_journal(parts, memory, key, state, end, replay).await {
                Ok(replay) => found.lock().add(replay.into_groups(), ends),
                Err(error) => found.lock().note(format!("cannot read {OFFSETS_TOPIC}-{}: {error}", key.partition)),
            }
            Ok::<_, String>(())
        }
    };
    in_parallel(journals.len(), read).await.map(drop)
}

/// The cut from which the records come, or for a deleted topic the newest cut that contains it.
pub(super) async fn find_cut(parts: &ManagerParts, restore: &TopicRestore) -> Result<Snapshot, String> {
    let deleted_ms = |image: &Image| image.deleted_tiered_topic(restore.deleted).map(|topic| topic.deleted_ms);
    let snapshot = restore.moment.as_ref().and_then(|moment| moment.snapshot);
    let mut choice = RestoreChoice { snapshot, at_ms: deleted_ms(&parts.metadata.image()), ..RestoreChoice::default() };
    for _ in 0..MAX_TRIED_CUTS {
        match own_snapshots(parts).choose(&choice).await {
            Ok(cut) if cut.image.topic_by_id(restore.deleted).is_some() => return Ok(cut),
            Ok(cut) => choice.at_ms = Some(cut.info.recovery_point_ms.unwrap_or(0).saturating_sub(1)),
            Err(BackupError::Choice(_)) => break,
            Err(error) => return Err(error.to_string()),
        }
    }
    Err("the backup's history contains no usable moment with the original topic".to_owned())
}

fn memory_limit(parts: &ManagerParts) -> u32 {
    u32::try_from(parts.memory_bytes).unwrap_or(u32::MAX).max(1)
}

/// Replays one partition of `__consumer_offsets` up to `end`. An object that exceeds the memory is read alone.
async fn replay_journal(
    parts: &ManagerParts,
    memory: &Semaphore,
    key: TopicIdPartition,
    state: &BucketState,
    end: Offset,
    mut replay: Replay,
) -> Result<Replay, String> {
    let (bucket, mut offset) = (&*parts.bucket, state.log_start.0);
    while offset < end {
        let entries = bucket.with_retries(|| chain::entries_at(bucket, key, state, offset)).await;
        let entries = entries.map_err(|error| error.to_string())?;
        if entries.last().is_none_or(|last| last.name.end <= offset) {
            return Err(format!("no object contains offset {offset}"));
        }
        for entry in entries.iter().take_while(|entry| entry.name.base < end) {
            let permits = entry.size.min(memory_limit(parts).into()) as u32;
            let _memory = memory.acquire_many(permits).await.expect("the semaphore is never closed");
            let read = bucket.with_retries(|| Box::pin(chain::read_object(bucket, key, entry, key.topic))).await;
            let (object, footer) = read.map_err(|error| error.to_string())?;
            let (batches, offsets) =
                (object.slice(..footer.entry.record_bytes as usize), offset..entry.name.end.min(end));
            offset = offsets.end;
            replay = bucket.compute(move || replay.apply(&batches, &offsets).map(|()| replay)).await?;
        }
    }
    Ok(replay)
}
