// SPDX-License-Identifier: Apache-2.0
//! Ends the refills of partitions, whose leaders download their backups after an unclean election.
use std::collections::BTreeMap;

use odradek_metadata::{AlterBackup, Image, MAX_DOWNLOADED_PARTITIONS};
use odradek_model::{LeaderEpoch, TopicIdPartition};
use odradek_wire::private::BackupStepRequest;

use super::downloading::{Requests, Responses, ask_brokers};
use super::{MAX_PROBLEM_CHARS, POLL_INTERVAL, commit};
use crate::bucket_manager::BucketManager;

/// Puts each partition back into service once its leader has finished. Never completes, and needs no timer while it is idle.
pub(in crate::bucket_manager) async fn run(manager: &BucketManager) {
    let parts = &manager.parts;
    let mut applied = parts.metadata.applied();
    loop {
        let keys: Vec<_> = parts.metadata.image().refilling_partitions().collect();
        if keys.is_empty() {
            manager.progress.lock().refills = None;
            // The cache owns the sender, so this wait cannot fail.
            let _ = applied.changed().await;
            continue;
        }
        let requests = requests_to_leaders(&parts.metadata.image(), &keys);
        let Responses { results, problem, .. } = ask_brokers(parts, BackupStepRequest::DOWNLOADED, requests).await;
        // The controller compares these epochs with the current ones, so the report of an earlier refill has no effect.
        let finished = results.into_iter().filter_map(|((key, _), epoch)| Some((key, epoch.try_into().ok()?)));
        let finished: BTreeMap<_, LeaderEpoch> = finished.take(MAX_DOWNLOADED_PARTITIONS).collect();
        if !finished.is_empty() {
            manager.record_outcome("end a refill", commit(parts, AlterBackup::Refilled(finished)).await);
        }
        manager.progress.lock().refills = describe(&parts.metadata.image(), problem.as_deref());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn requests_to_leaders(image: &Image, keys: &[TopicIdPartition]) -> Requests {
    let mut requests = Requests::new();
    for key in keys {
        if let Some(partition) = image.partition(*key)
            && let Some(leader) = partition.leader
        {
            requests.entry(leader).or_default().push((*key, partition.leader_epoch));
        }
    }
    requests
}

/// The sentences for the status; `None` if no refill is left.
fn describe(image: &Image, problem: Option<&str>) -> Option<String> {
    let mut keys = image.refilling_partitions();
    let key = keys.next()?;
    let (topic, end) = (&image.topic_by_id(key.topic)?.name, image.bucket_state(key)?.tiered_end());
    let others = match keys.count() {
        0 => String::new(),
        count => format!(" Further partitions that are being refilled: {count}."),
    };
    let problem = problem.map_or_else(String::new, |problem| {
        format!(
            " As a last resort, remote.log.copy.disable=true gives up the backups and refills of all partitions of a topic. \
             The download fails on {problem}"
        )
    });
    let text = format!(
        "Partition {topic}-{} is offline while it is refilled from its backup, which ends at offset {end}; later records are \
         lost.{others}{problem}",
        key.partition
    );
    Some(text.chars().take(MAX_PROBLEM_CHARS).collect())
}
