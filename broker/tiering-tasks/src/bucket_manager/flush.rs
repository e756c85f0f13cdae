// SPDX-License-Identifier: Apache-2.0
//! Gives new partitions a backup, and makes the leaders upload their logs without a cut.
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{AlterBackup, Image};
use odradek_model::{BrokerId, LeaderEpoch, Offset, TopicIdPartition};
use odradek_platform::task_set::TaskSet;
use odradek_tiering::bucket_manager::{FlushStage, flushed_end};
use odradek_wire::private::BackupStepRequest;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::requests::alter_backup_fully;
use super::{BucketManager, ManagerParts};

/// How often a cluster without any backup looks for a topic.
const FIRST_BACKUP_INTERVAL: Duration = Duration::from_secs(1);
/// A flush looks at its remaining partitions after a pause that doubles from this value. Doing so after each commit would take
/// quadratic time.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(10);
pub(super) const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Waits for a topic and begins its backup, which ends the bucket manager's term. Never returns.
pub(super) async fn begin_first_backup(manager: &BucketManager) {
    let parts = &manager.parts;
    loop {
        let has_topic = parts.metadata.image().unprotected_topics().next().is_some();
        if has_topic {
            let outcome = alter_backup_fully(parts, AlterBackup::Switch { is_enabled: true }).await;
            manager.record_outcome("begin the backups", outcome);
        }
        sleep(FIRST_BACKUP_INTERVAL).await;
    }
}

/// Flushes all protected partitions, stage by stage, within `timeout`.
pub(super) async fn flush_all(parts: &ManagerParts, timeout: Duration) {
    for stage in FlushStage::ALL {
        let keys = stage.partitions(&parts.metadata.image());
        if !flush_partitions(parts, &keys, timeout / FlushStage::ALL.len() as u32).await {
            debug!(?stage, "a stage of the flush has timed out; continuing without its remaining records");
        }
    }
}

/// Waits until all records that these partitions hold now are committed to the bucket. Returns false after the timeout.
pub(super) async fn flush_partitions(parts: &ManagerParts, keys: &[TopicIdPartition], timeout: Duration) -> bool {
    let (started, mut pause) = (Instant::now(), FIRST_PAUSE);
    let mut pending = Pending::new(keys);
    // Each broker gets one request at a time, so a silent broker delays no other.
    let (mut requests, mut busy) = (TaskSet::default(), BTreeSet::new());
    loop {
        let questions = pending.advance(&parts.metadata.image());
        let left = timeout.saturating_sub(started.elapsed());
        if pending.0.is_empty() || left.is_zero() {
            return pending.0.is_empty();
        }
        for (broker, asked) in questions {
            if busy.insert(broker) {
                let steps = Arc::clone(&parts.steps);
                requests.spawn(async move {
                    let response = steps.ask(broker, BackupStepRequest::FLUSH, &asked).await;
                    (broker, asked, response)
                });
            }
        }
        sleep(pause.min(left)).await;
        pause = MAX_PAUSE.min(pause * 2);
        while let Some(ended) = requests.try_join_next() {
            let (broker, asked, response) = ended.expect("no request of a flush panics");
            busy.remove(&broker);
            match response {
                Ok(response) => pending.add_answers(&asked, &response.results),
                Err(error) => debug!(%broker, %error, "flush request failed; retrying"),
            }
        }
    }
}

/// The partitions that are not flushed yet, each with the epoch of the last leader that has answered, and the lowest log end.
struct Pending(BTreeMap<TopicIdPartition, Option<(LeaderEpoch, Offset)>>);

impl Pending {
    fn new(keys: &[TopicIdPartition]) -> Self {
        Self(keys.iter().map(|key| (*key, None)).collect())
    }

    /// Removes the partitions that are done, and returns those whose current leaders have not answered.
    fn advance(&mut self, image: &Image) -> BTreeMap<BrokerId, Vec<(TopicIdPartition, LeaderEpoch)>> {
        self.0.retain(|key, answer| {
            let flushed = image.topic_by_id(key.topic).and_then(|topic| flushed_end(topic, key.partition));
            flushed.is_some_and(|flushed| answer.is_none_or(|(_, end)| flushed < end))
        });
        let mut questions = BTreeMap::<BrokerId, Vec<_>>::new();
        for (key, answer) in &self.0 {
            if let Some(partition) = image.partition(*key)
                && let Some(leader) = partition.leader
                && answer.is_none_or(|(epoch, _)| epoch != partition.leader_epoch)
            {
                questions.entry(leader).or_default().push((*key, partition.leader_epoch));
            }
        }
        questions
    }

    fn add_answers(&mut self, asked: &[(TopicIdPartition, LeaderEpoch)], log_ends: &[Offset]) {
        for (&(key, epoch), &end) in asked.iter().zip(log_ends).filter(|(_, end)| **end >= 0) {
            if let Some(answer) = self.0.get_mut(&key) {
                *answer = Some((epoch, answer.map_or(end, |(_, known)| known.min(end))));
            }
        }
    }
}
