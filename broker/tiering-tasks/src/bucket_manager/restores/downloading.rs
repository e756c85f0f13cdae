// SPDX-License-Identifier: Apache-2.0
//! The last stage of a restore, which waits for the replicas' downloads, and then lowers the offsets of groups.
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::time::Duration;

use odradek_metadata::{AlterBackup, DownloadedPartition, Image, MAX_DOWNLOADED_PARTITIONS};
use odradek_model::{
    BackupPhase, BrokerEpoch, BrokerId, LeaderEpoch, OFFSETS_TOPIC, RETENTION_PAUSED, TopicId, TopicIdPartition,
};
use odradek_tiering::PlantedBug;
use odradek_wire::private::BackupStepRequest;
use tokio::time::Instant;

use super::{MAX_SILENT_ROUNDS, POLL_INTERVAL, check_no_conflict, commit, show_problem, show_progress};
use crate::bucket_manager::flush::flush_partitions;
use crate::bucket_manager::{BucketManager, ManagerError, ManagerParts};
use crate::parallel::in_parallel;

/// The upload of the lowered offsets is small. If it takes longer than this, the status shows a problem.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// The brokers of a new cluster may still be starting, so its restore reports a broker that is down only after this time.
const START_TIMEOUT: Duration = Duration::from_secs(30);

/// The partitions about which each broker is asked.
pub(super) type Requests = BTreeMap<BrokerId, Vec<(TopicIdPartition, LeaderEpoch)>>;

/// The combined responses of the brokers.
#[derive(Default)]
pub(super) struct Responses {
    /// The brokers that have completed the step for each partition, with the epochs of the processes that responded.
    completed: BTreeMap<TopicIdPartition, Vec<(BrokerId, BrokerEpoch)>>,
    /// The results of those brokers.
    pub(super) results: BTreeMap<(TopicIdPartition, BrokerId), i64>,
    /// The first problem that a broker with unfinished partitions has reported.
    pub(super) problem: Option<String>,
}

/// Commits the finished downloads. Once none is left, lowers the offsets of groups, and ends the restore of the cluster.
pub(super) async fn finish_cluster(
    manager: &BucketManager,
    down_since: &mut Option<Instant>,
) -> Result<(), ManagerError> {
    let parts = &manager.parts;
    if !commit_downloads(manager, None, down_since).await? {
        return Ok(());
    }
    if !manager.planted.has(PlantedBug::RestoreSkipsLowering) && !lower_offsets(manager).await {
        return Ok(());
    }
    // Otherwise a restore of this cluster could combine the old offsets with new records, and groups would skip those.
    let keys = backed_up_offsets_partitions(&parts.metadata.image());
    if !flush_partitions(parts, &keys, FLUSH_TIMEOUT).await {
        check_no_conflict(parts)?;
        return Err(ManagerError::Other(format!(
            "the brokers have not uploaded {OFFSETS_TOPIC}; check their logs, and their access to the store"
        )));
    }
    let settings = parts.settings.overriding_settings(&parts.metadata.image(), parts.id);
    if !settings.is_empty() {
        tracing::warn!(
            ?settings,
            "restored settings override the configuration; change them with `odradek broker alter`"
        );
    }
    if parts.settings.current_number(&parts.metadata.image(), parts.id, RETENTION_PAUSED) != 0 {
        tracing::warn!(
            "retention and compaction are paused, so that the restored records do not expire; resume them with \
             `odradek broker resume-retention`"
        );
    }
    commit(parts, AlterBackup::Finish).await.map(drop)
}

/// Asks the replicas of one topic, or of all topics, and commits the partitions that all their replicas have downloaded.
/// Returns whether no partition was left to ask about. `down_since` stores since when the rounds have missed a broker.
pub(super) async fn commit_downloads(
    manager: &BucketManager,
    only: Option<TopicId>,
    down_since: &mut Option<Instant>,
) -> Result<bool, ManagerError> {
    let (parts, image) = (&manager.parts, manager.parts.metadata.image());
    let (mut requests, mut done, mut remaining) = (Requests::new(), 0, 0);
    for topic in image.topics().filter(|topic| only.is_none_or(|id| id == topic.id)) {
        for ((key, state), partition) in topic.bucket_states().zip(&topic.partitions) {
            if state.phase == BackupPhase::Restoring {
                remaining += 1;
                for broker in &partition.replicas {
                    requests.entry(*broker).or_default().push((key, partition.leader_epoch));
                }
            } else if state.phase == BackupPhase::Uploading && state.objects.is_some() {
                done += 1;
            }
        }
    }
    show_progress(manager, done, done + remaining);
    if remaining == 0 {
        return Ok(true);
    }
    let down = requests.keys().copied().find(|id| !is_up(&image, *id));
    *down_since = down.map(|_| down_since.unwrap_or_else(Instant::now));
    let down = down.filter(|_| only.is_some() || down_since.is_some_and(|since| since.elapsed() >= START_TIMEOUT));
    // A broker that is down would delay each round by the timeout of its request.
    requests.retain(|id, _| is_up(&image, *id));
    let Responses { completed, problem, .. } = ask_brokers(parts, BackupStepRequest::DOWNLOADED, requests).await;
    let problem =
        problem.or_else(|| down.map(|id| format!("broker {id} is down, and has to download its replicas; start it")));
    show_problem(manager, problem.as_deref());
    // The controller checks that all replicas are listed, since only it knows the current assignments and broker epochs.
    let downloaded: Vec<_> = completed.into_iter().map(|(key, brokers)| DownloadedPartition { key, brokers }).collect();
    for partitions in downloaded.chunks(MAX_DOWNLOADED_PARTITIONS) {
        commit(parts, AlterBackup::Downloaded(partitions.to_vec())).await?;
    }
    Ok(false)
}

/// Waits until each group coordinator has lowered the offsets that lie above the restored ends, and all replicas have fsynced
/// the changes. Otherwise a loss of power or an unclean election could bring the higher offsets back. Returns false if the
/// log of a coordinator was lost meanwhile, and has to be downloaded first.
async fn lower_offsets(manager: &BucketManager) -> bool {
    let parts = &manager.parts;
    let (mut lowered, mut rounds) = (BTreeSet::<TopicIdPartition>::new(), 0);
    loop {
        let image = parts.metadata.image();
        let Some(topic) = image.topic(OFFSETS_TOPIC) else { return true };
        if topic.bucket_states().any(|(_, state)| state.phase == BackupPhase::Restoring) {
            return false;
        }
        let (mut requests, mut remaining) = (Requests::new(), Vec::new());
        for (partition, index) in topic.partitions.iter().zip(0..) {
            let key = TopicIdPartition { topic: topic.id, partition: index };
            if !lowered.contains(&key) {
                remaining.push((key, partition));
                // A replica outside the ISR may have other records at the same offsets, so it has to rejoin first.
                for broker in &partition.isr {
                    requests.entry(*broker).or_default().push((key, partition.leader_epoch));
                }
            }
        }
        let Responses { results, mut problem, .. } =
            ask_brokers(parts, BackupStepRequest::LOWER_OFFSETS, requests).await;
        for (key, partition) in remaining {
            if let Some(id) = partition.replicas.iter().find(|id| !is_up(&image, **id)) {
                problem.get_or_insert_with(|| {
                    format!("broker {id} is down, and has a replica of {OFFSETS_TOPIC}; start it")
                });
            }
            let Some(end) = partition.leader.and_then(|leader| results.get(&(key, leader))) else { continue };
            if let Some(broker) = partition.replicas.iter().find(|broker| results.get(&(key, **broker)) < Some(end)) {
                problem.get_or_insert_with(|| {
                    format!("broker {broker} has not fsynced {OFFSETS_TOPIC}-{}; check its log", key.partition)
                });
            } else {
                lowered.insert(key);
            }
        }
        rounds += 1;
        if rounds > MAX_SILENT_ROUNDS {
            show_problem(manager, problem.as_deref());
        }
        if lowered.len() == topic.partitions.len() {
            return true;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_up(image: &Image, id: BrokerId) -> bool {
    image.broker(id).is_some_and(|broker| !broker.fenced)
}

fn backed_up_offsets_partitions(image: &Image) -> Vec<TopicIdPartition> {
    let Some(topic) = image.topic(OFFSETS_TOPIC) else { return Vec::new() };
    topic.bucket_states().filter(|(_, state)| state.phase == BackupPhase::Uploading).map(|(key, _)| key).collect()
}

/// Asks the brokers in parallel. A broker that does not respond has completed nothing, and is asked again in the next round.
pub(super) async fn ask_brokers(parts: &ManagerParts, kind: i8, requests: Requests) -> Responses {
    let requests: Vec<_> = requests.into_iter().collect();
    let ask = |index: usize| {
        let response = parts.steps.ask(requests[index].0, kind, &requests[index].1);
        async move { Ok::<_, Infallible>(response.await.ok()) }
    };
    let Ok(responses) = in_parallel(requests.len(), ask).await;
    let mut combined = Responses::default();
    for ((broker, keys), response) in requests.iter().zip(responses) {
        let Some(response) = response else { continue };
        for ((key, _), result) in keys.iter().zip(&response.results) {
            if *result >= 0 {
                combined.completed.entry(*key).or_default().push((*broker, response.broker_epoch));
                combined.results.insert((*key, *broker), *result);
            } else if combined.problem.is_none() && !response.problem.is_empty() {
                combined.problem = Some(format!("broker {broker}: {}", response.problem));
            }
        }
    }
    combined
}
