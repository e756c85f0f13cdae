// SPDX-License-Identifier: Apache-2.0
//! Downloads the backups of this broker's replicas that are in the phase `Restoring`, from the cluster's own bucket.
//!
//! This module reads the objects in order and retries. The partition decides what is written to its log.
//!
//! The restore of a cluster may have copied an object without reading its batches. If the copy turns out to be unreadable, each
//! attempt also tries the original, which a person may have put back meanwhile.
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_model::{BackupPhase, BucketState, ClusterId, LeaderEpoch, ObjectEntry, Offset, TopicIdPartition};
use odradek_partition::DownloadedObject;
use odradek_platform::task_set::TaskSet;
use odradek_platform::threads::{ThreadPool, finished};
use odradek_replication_tasks::{Replica, Replicas};
use odradek_tiering::decode_object;
use odradek_tiering::keys::object_key;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::bucket::{Bucket, RemoteError};
use crate::chain;
use crate::context::Context;
use crate::job_queue::BackOff;

/// The requests, and also the partitions, that are in progress at a time. With 50 ms for each request, they read 320 small
/// objects a second.
const MAX_REQUESTS: usize = 16;
/// The threads that write to logs. Each partition ends with an fsync, and these have to overlap.
const THREADS: usize = 8;
/// A replica may be opened without new metadata, so a restore looks for further replicas at this interval.
const SCAN_INTERVAL: Duration = Duration::from_millis(250);

/// The pause after a failed attempt of a refill. Other downloads get their turn between the attempts.
const REFILL_BACKOFF: Duration = Duration::from_secs(1);

/// A replica that has to download this state. The leader epoch is present in a refill.
type PendingDownload = (TopicIdPartition, Arc<BucketState>, Option<LeaderEpoch>);

/// The downloads of one broker.
#[derive(Debug, Default)]
pub(crate) struct Downloads {
    /// A sentence about each running download whose last attempt has failed, and about at most one offline replica.
    problems: Mutex<BTreeMap<TopicIdPartition, String>>,
}

impl Downloads {
    /// Runs until the future is dropped. It must not start before the broker has applied its own registration, since older
    /// metadata may show a restore that has ended.
    pub(crate) async fn run(self: Arc<Self>, context: Arc<Context>) {
        let mut applied = context.replicas.metadata.applied();
        loop {
            while !context.replicas.image().awaits_downloads() {
                applied.changed().await.expect("the context keeps the metadata cache alive");
            }
            let downloader = Arc::new(Downloader {
                downloads: Arc::clone(&self),
                context: Arc::clone(&context),
                budget: Budget::new(context.memory_bytes / 2),
                threads: ThreadPool::new("downloads", THREADS),
            });
            // The scans go on beside the downloads, so that a long or failing download keeps no other partition offline.
            let (mut running, mut keys) = (TaskSet::<TopicIdPartition>::default(), BTreeSet::new());
            while context.replicas.image().awaits_downloads() {
                while let Some(ended) = running.try_join_next() {
                    keys.remove(&ended.expect("no download panics"));
                }
                for pending in self.scan(&context.replicas, &keys) {
                    if running.len() == MAX_REQUESTS
                        && let Some(ended) = running.join_next().await
                    {
                        keys.remove(&ended.expect("no download panics"));
                    }
                    let (downloader, key) = (Arc::clone(&downloader), pending.0);
                    keys.insert(key);
                    running.spawn(async move {
                        downloader.download(pending).await;
                        key
                    });
                }
                tokio::time::sleep(SCAN_INTERVAL).await;
            }
            running.join_all().await;
            self.problems.lock().clear();
        }
    }

    /// Why a download makes no progress, if any has failed.
    pub(crate) fn problem(&self) -> Option<String> {
        self.problems.lock().values().next().cloned()
    }

    /// Returns the replicas that have to download and are not `running`, and reports the first one that cannot.
    fn scan(&self, replicas: &Replicas, running: &BTreeSet<TopicIdPartition>) -> Vec<PendingDownload> {
        let (image, mut pending, mut offline) = (replicas.image(), Vec::new(), None);
        let mut unfinished = running.clone();
        for topic in replicas.topics() {
            for (partition, replica) in (0..).zip(&topic.partitions) {
                let key = TopicIdPartition { topic: topic.id, partition };
                let Some(state) = image.bucket_state(key).filter(|state| state.phase == BackupPhase::Restoring) else {
                    continue;
                };
                let refill = image.partition(key).filter(|_| image.is_refilling(key));
                if refill.is_some_and(|partition| partition.leader != Some(replicas.id)) {
                    continue;
                }
                let (replica, refill_epoch) = (replica.as_deref(), refill.map(|partition| partition.leader_epoch));
                let is_due = |replica: &Replica| {
                    replica.download_position().is_some()
                        || (replica.refill_epoch() < refill_epoch && !replica.is_offline())
                };
                if replica.is_some_and(is_due) {
                    if unfinished.insert(key) {
                        pending.push((key, Arc::clone(state), refill_epoch));
                    }
                } else if offline.is_none()
                    && (replica.is_some_and(Replica::is_offline) || topic.offline.contains(&partition))
                {
                    let problem = format!(
                        "cannot download {}-{partition}: its replica is offline; check the broker's log and its volume",
                        topic.name
                    );
                    offline = Some((key, problem));
                }
            }
        }
        let mut problems = self.problems.lock();
        problems.retain(|key, _| unfinished.contains(key));
        problems.extend(offline);
        pending
    }
}

/// What the downloads of one restore share.
struct Downloader {
    downloads: Arc<Downloads>,
    context: Arc<Context>,
    budget: Budget,
    threads: ThreadPool,
}

impl Downloader {
    /// Retries until the replica needs no more objects. A failing partition keeps its turn, since the restore needs all of them.
    /// A failing refill returns instead, so that it does not keep the other partitions offline.
    async fn download(self: Arc<Self>, (key, state, refill_epoch): PendingDownload) {
        let Some(replica) = self.context.replicas.replica(key) else { return };
        if let Some(epoch) = refill_epoch {
            let replica = Arc::clone(&replica);
            finished(self.threads.run(move || replica.begin_refill(epoch))).await;
        }
        let is_outdated = |epoch| {
            self.context.replicas.image().partition(key).is_none_or(|partition| partition.leader_epoch != epoch)
        };
        let (back_off, mut wait) = (BackOff::new(&self.context.settings), Duration::ZERO);
        let mut reader = ChainReader::new(&self.context.bucket, &self.budget, key, &state);
        reader.source = self.source_bucket();
        while let Some(offset) = replica.download_position().filter(|_| !refill_epoch.is_some_and(is_outdated)) {
            let Err(error) = Box::pin(self.download_object(&replica, &mut reader, offset)).await else {
                wait = Duration::ZERO;
                self.downloads.problems.lock().remove(&key);
                continue;
            };
            reader.reset();
            if !self.downloads.problems.lock().contains_key(&key) {
                tracing::warn!(
                    topic = %replica.topic, partition = replica.index, offset, %error,
                    "download of a backup failed; backing off"
                );
            }
            let (topic, last) = (&replica.topic, state.tiered_end() - 1);
            let problem =
                format!("cannot download the offsets {offset} to {last} of {topic}-{}: {error}", key.partition);
            self.downloads.problems.lock().insert(key, problem);
            if refill_epoch.is_some() {
                return tokio::time::sleep(REFILL_BACKOFF).await;
            }
            wait = back_off.after(wait);
            tokio::time::sleep(wait).await;
        }
        self.downloads.problems.lock().remove(&key);
    }

    /// The prefix from which the running restore of the cluster has copied the objects.
    fn source_bucket(&self) -> Option<Arc<Bucket>> {
        let Context { source_store, settings, replicas, .. } = &*self.context;
        let image = replicas.image();
        let restore = image.cluster_restore().filter(|_| image.is_restoring())?;
        let cluster = ClusterId::new(&restore.origin.cluster_id).ok()?;
        Some(Arc::new(Bucket::new(source_store.clone()?, &cluster, settings, Arc::clone(&replicas.clock))))
    }

    async fn download_object(
        &self,
        replica: &Arc<Replica>,
        reader: &mut ChainReader<'_>,
        offset: Offset,
    ) -> Result<(), String> {
        let (object, permit) = reader.read(offset).await.map_err(|error| match error {
            RemoteError::Unavailable(reason) => reason,
            error if replica.refill_epoch().is_some() => format!("{error}; restore the object"),
            error if self.context.replicas.image().is_restoring() => format!(
                "{error}; put an intact version under that key or into the source, or start over with empty volumes, a \
                 new cluster id and `acceptLoss` or --accept-loss, which checks all records first"
            ),
            error => format!("{error}; restore the object, or begin the restore again"),
        })?;
        let (manager, target, end) = (Arc::clone(&self.context.replica_manager), Arc::clone(replica), object.name.end);
        finished(self.threads.run(move || {
            let _permit = permit;
            manager.write_downloaded(&target, &object)
        }))
        .await?;
        if replica.download_position() != Some(end) {
            reader.reset();
        }
        Ok(())
    }
}

/// Bounds the requests and their memory together. The memory is divided into [`MAX_REQUESTS`] shares, and an object holds at
/// least one until it is written. An object that is larger than all shares is read alone.
struct Budget {
    shares: Arc<Semaphore>,
    share_bytes: u64,
}

impl Budget {
    fn new(bytes: usize) -> Self {
        Self { shares: Arc::new(Semaphore::new(MAX_REQUESTS)), share_bytes: (bytes / MAX_REQUESTS).max(1) as u64 }
    }

    fn shares_for(&self, bytes: u64) -> u32 {
        bytes.div_ceil(self.share_bytes).clamp(1, MAX_REQUESTS as u64) as u32
    }

    async fn reserve(&self, bytes: u64) -> OwnedSemaphorePermit {
        Arc::clone(&self.shares)
            .acquire_many_owned(self.shares_for(bytes))
            .await
            .expect("the semaphore is never closed")
    }

    fn try_reserve(&self, bytes: u64) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.shares).try_acquire_many_owned(self.shares_for(bytes)).ok()
    }
}

/// A verified object, with its part of the budget.
type ReadResult = Result<(DownloadedObject, OwnedSemaphorePermit), RemoteError>;

/// Reads the objects of one chain in order, and reads ahead as far as the budget allows.
struct ChainReader<'a> {
    bucket: &'a Arc<Bucket>,
    /// Contains the originals of the objects, if they are copies.
    source: Option<Arc<Bucket>>,
    budget: &'a Budget,
    key: TopicIdPartition,
    state: &'a BucketState,
    /// The started reads, oldest first. Each set holds one task, and cancels it when it is dropped.
    started: VecDeque<TaskSet<ReadResult>>,
    /// The objects after these, at most 256.
    listed: VecDeque<ObjectEntry>,
}

impl<'a> ChainReader<'a> {
    fn new(bucket: &'a Arc<Bucket>, budget: &'a Budget, key: TopicIdPartition, state: &'a BucketState) -> Self {
        Self { bucket, source: None, budget, key, state, started: VecDeque::new(), listed: VecDeque::new() }
    }

    /// Frees what was read ahead. The next read may then begin at any offset.
    fn reset(&mut self) {
        self.started.clear();
        self.listed.clear();
    }

    /// The object that contains `offset`, which has to be the end of the previous object. The caller must have dropped the
    /// previous object's permit, and has to call [`Self::reset`] after an error.
    async fn read(&mut self, offset: Offset) -> ReadResult {
        if self.started.is_empty() && self.listed.is_empty() {
            let _permit = self.budget.reserve(0).await;
            self.listed = chain::entries_at(self.bucket, self.key, self.state, offset).await?.into();
        }
        while let Some(entry) = self.listed.front().copied() {
            // A reader waits only while it holds no share, so readers cannot deadlock.
            let permit = if self.started.is_empty() {
                Some(self.budget.reserve(entry.size).await)
            } else {
                self.budget.try_reserve(entry.size)
            };
            let Some(permit) = permit else { break };
            let mut task = TaskSet::default();
            task.spawn(read_or_replace(Arc::clone(self.bucket), self.source.clone(), self.key, entry, permit));
            self.started.push_back(task);
            self.listed.pop_front();
        }
        if let Some(mut task) = self.started.pop_front() {
            let (object, permit) = task.join_next().await.expect("the set holds a task").expect("no read panics")?;
            if (object.name.base..object.name.end).contains(&offset) {
                return Ok((object, permit));
            }
        }
        let head = object_key(self.key, &self.state.objects.unwrap_or_default().head.name);
        Err(self.bucket.damaged(&head, format!("its list does not lead to offset {offset}")))
    }
}

/// Reads an object. If it is unreadable and its original in `source` is intact, the original replaces it.
async fn read_or_replace(
    bucket: Arc<Bucket>,
    source: Option<Arc<Bucket>>,
    partition: TopicIdPartition,
    entry: ObjectEntry,
    permit: OwnedSemaphorePermit,
) -> ReadResult {
    let (outcome, permit) = read_object(&bucket, partition, entry, permit).await;
    match (outcome, source) {
        (Err(error @ (RemoteError::Missing { .. } | RemoteError::Damaged { .. })), Some(source)) => {
            let (original, permit) = read_object(&source, partition, entry, permit).await;
            let (bytes, object) = original.map_err(|_| error)?;
            let key = object_key(partition, &entry.name);
            bucket.put(&key, bytes).await?;
            tracing::info!(key = bucket.full_key(&key), "replaced an unreadable copy with its original in the source");
            Ok((object, permit))
        }
        (outcome, _) => outcome.map(|(_, object)| (object, permit)),
    }
}

/// Returns the whole object and its verified content, and gives the permit back.
async fn read_object(
    bucket: &Bucket,
    partition: TopicIdPartition,
    entry: ObjectEntry,
    permit: OwnedSemaphorePermit,
) -> (Result<(Bytes, DownloadedObject), RemoteError>, OwnedSemaphorePermit) {
    let (key, name) = (object_key(partition, &entry.name), entry.name);
    let bytes = match bucket.get(&key, 0..entry.size).await {
        Ok(bytes) => bytes,
        Err(error) => return (Err(error), permit),
    };
    // The thread keeps the permit, since it goes on if this task is cancelled.
    let (decoded, bytes, permit) =
        bucket.compute(move || (decode_object(partition, &name, &bytes), bytes, permit)).await;
    let outcome = match decoded {
        Ok((batches, footer)) if footer.entry == entry => {
            Ok((bytes, DownloadedObject { name, batches, aborted: footer.state.aborted }))
        }
        Ok(_) => Err(bucket.damaged(&key, "its footer differs from its entry in the chain")),
        Err(error) => Err(bucket.damaged(&key, error)),
    };
    (outcome, permit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chain::tests::{Chain, KEY, batch};

    /// Reads from the log start to the end, and returns the most shares that were in use.
    async fn read_all(chain: &Chain, budget: &Budget, log_start: Offset) -> Result<usize, RemoteError> {
        let state = chain.state(log_start);
        let mut reader = ChainReader::new(&chain.bucket, budget, KEY, &state);
        let (mut offset, mut most_used) = (log_start, 0);
        while offset < state.tiered_end() {
            let (object, _permit) = Box::pin(reader.read(offset)).await?;
            let base = offset / 1000 * 1000;
            assert_eq!(object.batches, [base, base + 2, base + 4].map(batch).concat());
            most_used = most_used.max(MAX_REQUESTS - budget.shares.available_permits());
            offset = object.name.end;
        }
        Ok(most_used)
    }

    #[tokio::test]
    async fn objects_are_read_ahead_and_returned_in_order() {
        let (chain, budget) = (Chain::new(11), Budget::new(1 << 20));
        assert!(read_all(&chain, &budget, 1003).await.unwrap() > 1);
        assert_eq!(budget.shares.available_permits(), MAX_REQUESTS);
    }

    #[tokio::test]
    async fn readers_take_turns_if_each_object_exceeds_the_budget() {
        let (chain, budget) = (Chain::new(5), Budget::new(1));
        let results = tokio::join!(read_all(&chain, &budget, 0), read_all(&chain, &budget, 0));
        assert_eq!(results, (Ok(MAX_REQUESTS), Ok(MAX_REQUESTS)));
    }

    #[tokio::test]
    async fn an_unreadable_object_is_not_skipped() {
        let (chain, budget) = (Chain::new(5), Budget::new(1 << 20));
        chain.store.insert(&chain.key(1), Bytes::from(vec![0_u8; 1 << 16]));
        let error = read_all(&chain, &budget, 0).await.unwrap_err();
        assert!(matches!(&error, RemoteError::Damaged { key, .. } if *key == chain.key(1)), "{error}");
        read_all(&chain, &budget, 2000).await.unwrap();
    }
}
