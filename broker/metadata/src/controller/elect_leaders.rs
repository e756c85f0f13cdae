// SPDX-License-Identifier: Apache-2.0
//! Preferred and unclean leader elections on request (`ReplicationControlManager.electLeaders` in Kafka).

use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_model::{BrokerId, EndRecovery, TopicIdPartition};
use thiserror::Error;

use super::log_reports::LogReports;
use super::min_isr::TopicElectionSettings;
use super::partition_change::{Election, PartitionChange, needs_hand_over};
use super::partition_updates::{MAX_CHANGES, is_active};
use super::refill::{Permission, with_refill};
use super::{ControllerSettings, Decision, ReplicaLogEnd};
use crate::records::RecordBody;
use crate::{Image, PartitionImage, Record, TopicImage};

/// Which election is requested.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ElectionKind {
    /// Elect the preferred leader. If the partition has a leader, success only means that it is asked to hand over.
    Preferred,
    /// Elect an active replica if the partition has no leader, preferably the most advanced one. Acknowledged records may be lost.
    Unclean,
}

/// Requests leader elections.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ElectLeaders {
    /// The kind of election.
    pub kind: ElectionKind,
    /// The partitions by topic name and index; `None` stands for all that need the election.
    pub partitions: Option<Vec<(String, i32)>>,
}

/// Why no leader was elected for a partition.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ElectLeadersError {
    /// `UNKNOWN_TOPIC_OR_PARTITION`, 3.
    #[error("there is no such topic")]
    UnknownTopic,
    /// `UNKNOWN_TOPIC_OR_PARTITION`, 3.
    #[error("the topic has no such partition")]
    UnknownPartition,
    /// The partition already has the requested leader (`ELECTION_NOT_NEEDED`, 84).
    #[error("the partition already has the requested leader")]
    NotNeeded,
    /// The preferred leader is not active or not in sync (`PREFERRED_LEADER_NOT_AVAILABLE`, 80).
    #[error("The preferred leader was not available. Broker {0} is not active or not in sync.")]
    PreferredLeaderNotAvailable(BrokerId),
    /// The leader has cancelled the hand-over (`PREFERRED_LEADER_NOT_AVAILABLE`, 80).
    #[error(
        "The preferred leader was not available. The hand-over to broker {0} was cancelled, because a replica did not catch up in time."
    )]
    HandOverCancelled(BrokerId),
    /// The hand-over is still in progress (`REQUEST_TIMED_OUT`, 7).
    #[error("the leader has not handed the partition over yet")]
    HandOverInProgress,
    /// No replica is active (`ELIGIBLE_LEADERS_NOT_AVAILABLE`, 83).
    #[error("no replica is available")]
    EligibleLeadersNotAvailable,
    /// The logs have to be compared, and this broker's report is missing (`ELIGIBLE_LEADERS_NOT_AVAILABLE`, 83).
    #[error("broker {0} has not reported where its log ends; repeat the request in a few seconds")]
    LogNotReported(BrokerId),
    /// This broker's log may still grow by acknowledged records (`ELIGIBLE_LEADERS_NOT_AVAILABLE`, 83).
    #[error("broker {0} is still recovering the end of its damaged log; repeat the request later")]
    EndNotRecovered(BrokerId),
    /// More partitions than one decision may change: repeat the request for the rest (`REQUEST_TIMED_OUT`, 7).
    #[error("more than {MAX_CHANGES} partitions need an election; repeat the request for the rest")]
    TooMany,
}

/// The outcome per partition, by topic name and index.
pub(super) type ElectLeadersReply = Vec<((String, i32), Result<(), ElectLeadersError>)>;

/// Without `reports`, an unclean election does not compare the logs.
pub(super) fn decide(
    image: &Image,
    settings: &ControllerSettings,
    reports: Option<&LogReports>,
    command: &ElectLeaders,
) -> Decision<ElectLeadersReply> {
    let mut records = Vec::new();
    let mut elect = |name: &str, index: i32| {
        let key = image.topic(name).map(|topic| TopicIdPartition { topic: topic.id, partition: index });
        if records.len() >= MAX_CHANGES {
            return Err(ElectLeadersError::TooMany);
        }
        let record = elect(image, settings, reports, command.kind, key.ok_or(ElectLeadersError::UnknownTopic)?)?;
        records.extend(record.into_iter().flat_map(|record| with_refill(image, settings, record, Permission::Request)));
        Ok(())
    };
    let reply = if let Some(partitions) = &command.partitions {
        let mut seen = BTreeSet::new();
        let once = partitions.iter().filter(|partition| seen.insert(*partition));
        once.map(|(name, index)| ((name.clone(), *index), elect(name, *index))).collect()
    } else {
        // Partitions that need no election are left out of the reply.
        let needing: Vec<(String, i32)> = match command.kind {
            ElectionKind::Preferred => image.unbalanced_partitions().map(name_of).collect(),
            ElectionKind::Unclean => image.leaderless_partitions().map(name_of).collect(),
        };
        needing
            .into_iter()
            .map(|(name, index)| {
                let outcome = elect(&name, index);
                ((name, index), outcome)
            })
            .collect()
    };
    Decision { records, reply }
}

/// The unclean elections that topics permit by their settings, and that have waited for the reports about these partitions.
pub(super) fn elect_where_permitted(
    image: &Image,
    settings: &ControllerSettings,
    reports: &LogReports,
    keys: impl Iterator<Item = TopicIdPartition>,
) -> Vec<Record> {
    let is_permitted = |key: &TopicIdPartition| {
        image.topic_by_id(key.topic).zip(image.partition(*key)).is_some_and(|(topic, partition)| {
            partition.has_lost_candidate()
                && TopicElectionSettings::of(topic, &settings.topic_defaults).unclean_leader_election
        })
    };
    let elect = |key| elect(image, settings, Some(reports), ElectionKind::Unclean, key).ok().flatten();
    // Each election may take two records.
    let elections = keys.filter(is_permitted).filter_map(elect).take(MAX_CHANGES / 2);
    elections.flat_map(|record| with_refill(image, settings, record, Permission::Setting)).collect()
}

fn name_of<P>((key, topic, _): (TopicIdPartition, &Arc<TopicImage>, P)) -> (String, i32) {
    (topic.name.to_string(), key.partition)
}

/// Returns no record if the hand-over is requested already.
fn elect(
    image: &Image,
    settings: &ControllerSettings,
    reports: Option<&LogReports>,
    kind: ElectionKind,
    key: TopicIdPartition,
) -> Result<Option<Record>, ElectLeadersError> {
    let partition = image.partition(key).ok_or(ElectLeadersError::UnknownPartition)?;
    let topic = image.topic_by_id(key.topic).ok_or(ElectLeadersError::UnknownTopic)?;
    let (is_needed, election, unavailable) = match kind {
        ElectionKind::Preferred => {
            let unavailable = ElectLeadersError::PreferredLeaderNotAvailable(partition.preferred_leader());
            (!partition.has_preferred_leader(), Election::Preferred, unavailable)
        }
        ElectionKind::Unclean => {
            (partition.leader.is_none(), Election::Unclean, ElectLeadersError::EligibleLeadersNotAvailable)
        }
    };
    if !is_needed {
        return Err(ElectLeadersError::NotNeeded);
    }
    let behind = match reports.filter(|_| kind == ElectionKind::Unclean) {
        Some(reports) => replicas_behind(image, reports, key, partition)?,
        None => Vec::new(),
    };
    let mut change = PartitionChange::new(settings, topic, key, partition);
    if kind == ElectionKind::Preferred && needs_hand_over(topic, key, partition) {
        change.prefer_first_replica();
        let preferred = partition.preferred_leader();
        let may_lead = partition.isr.contains(&preferred) && !settings.stopping.contains(&preferred);
        return if may_lead { Ok(change.build(|broker| is_active(image, broker))) } else { Err(unavailable) };
    }
    (change.election, change.awaits_reports) = (election, false);
    match change.build(|broker| is_active(image, broker) && !behind.contains(&broker)) {
        Some(record) if matches!(&record.body, RecordBody::Partition(next) if next.leader >= 0) => Ok(Some(record)),
        _ => Err(unavailable),
    }
}

/// The replicas that an unclean election passes over, because an active replica has a more advanced log. Otherwise the log of a
/// deposed leader could replace acknowledged records. A member of the ELR stays eligible.
fn replicas_behind(
    image: &Image,
    reports: &LogReports,
    key: TopicIdPartition,
    partition: &PartitionImage,
) -> Result<Vec<BrokerId>, ElectLeadersError> {
    let has_choice = partition.replicas.iter().filter(|broker| is_active(image, **broker)).count() > 1;
    let logs = match reports.active_reports(image, key, partition) {
        Ok(logs) => logs,
        // Only in this state do all replicas report their logs.
        Err(broker) if has_choice && partition.has_lost_candidate() => {
            return Err(ElectLeadersError::LogNotReported(broker));
        }
        Err(_) => return Ok(Vec::new()),
    };
    // The wait is bounded, because the recovery may be queued behind long repairs.
    let recovering = logs.iter().find(|(broker, report)| {
        report.log.end_recovery == Some(EndRecovery::Running)
            && partition.lost_logs.contains(broker)
            && !report.is_overdue
    });
    if let Some((broker, _)) = recovering.filter(|_| partition.has_lost_candidate()) {
        return Err(ElectLeadersError::EndNotRecovered(*broker));
    }
    // No leader has written in the current epoch, so a damaged log that claims it has a corrupt epoch.
    let is_plausible = |(broker, end): &(BrokerId, ReplicaLogEnd)| {
        end.last_epoch < partition.leader_epoch || !partition.lost_logs.contains(broker)
    };
    let ends: Vec<_> = logs.iter().map(|(broker, report)| (*broker, report.log.end)).filter(is_plausible).collect();
    let Some(latest) = ends.iter().map(|(_, end)| *end).max() else { return Ok(Vec::new()) };
    let is_behind = |broker: &BrokerId| !ends.contains(&(*broker, latest)) && !partition.elr.contains(broker);
    Ok(partition.replicas.iter().copied().filter(is_behind).collect())
}
