// SPDX-License-Identifier: Apache-2.0
//! The rules for internal topics. They are always compacted, and each partition gets one replica for each broker that
//! is not cordoned, up to three.
//!
//! A partition gains replicas as brokers join, and loses replicas when they outnumber the brokers that are not
//! cordoned. A broker that is down still counts, since it may return. Each change is made as a reassignment, so a
//! replica is removed only once all remaining replicas are in sync. This module must not move replicas for any other
//! reason, because their placement is up to administrators.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{
    AUDIT_TOPIC, BrokerId, MANAGED_REPLICATION_FACTOR, MANAGED_TOPICS, SettingError, TopicIdPartition, TopicName,
};

use super::maintenance::{MAX_ELECTIONS, progress};
use super::partition_updates::is_active;
use super::placement::{self, PlaceableBroker};
use super::{CommandProgress, ControllerSettings, Decision, hand_over, reassignment};
use crate::{BrokerImage, Image, PartitionImage, TopicImage};

pub(super) const CLEANUP_POLICY: &str = "cleanup.policy";
/// The only cleanup policy of an internal topic. Retention would delete the last record of an idle group, queue or
/// transactional id, and without any policy the topic would grow forever.
pub(super) const COMPACT: &str = "compact";

fn is_only_compacted(policy: Option<&str>) -> bool {
    policy.is_some_and(|policy| policy.split(',').all(|item| item.trim() == COMPACT))
}

/// Rejects any `cleanup.policy` of an internal topic other than [`COMPACT`]. `None` stands for the brokers' default, which
/// is rejected too, because it can change later.
pub(super) fn check_cleanup_policy(topic: &TopicName, policy: Option<&str>) -> Result<(), SettingError> {
    if !topic.is_internal() || is_only_compacted(policy) {
        return Ok(());
    }
    Err(SettingError::Conflict(format!(
        "the internal topic {topic} must keep {CLEANUP_POLICY}={COMPACT}: retention would delete the state of its coordinators"
    )))
}

/// The brokers for the replicas of a new internal topic, and the number of replicas.
///
/// A broker that is down or restarting counts, so the first group of a cluster gets three replicas even then. The exception
/// is a single active broker, which could not reach the min ISR of more replicas. [`resize`] adds them later.
pub(super) fn first_replicas(image: &Image) -> (Vec<PlaceableBroker<'_>>, usize) {
    let brokers: Vec<_> = image
        .brokers()
        .filter(|broker| !broker.cordoned)
        .map(|broker| PlaceableBroker { id: broker.id, rack: broker.rack.as_deref(), fenced: !broker.is_active() })
        .collect();
    let active = brokers.iter().filter(|broker| !broker.fenced).count();
    let replicas = if active < 2 { 1 } else { brokers.len().min(MANAGED_REPLICATION_FACTOR) };
    (brokers, replicas)
}

/// Starts reassignments that add replicas, or remove those on brokers that leave.
pub(super) fn resize(image: &Image, settings: &ControllerSettings, seed: u64) -> Decision<CommandProgress> {
    if image.is_restoring() {
        return progress(Vec::new());
    }
    let staying: Vec<&BrokerImage> = image.brokers().filter(|broker| !broker.cordoned).map(AsRef::as_ref).collect();
    let placeable = receivers(image);
    let wanted = placeable.len().min(MANAGED_REPLICATION_FACTOR);
    let mut load: BTreeMap<BrokerId, usize> = BTreeMap::new();
    let internal = || resized_topics(image);
    for replica in internal().flat_map(|topic| topic.partitions.iter().flat_map(|p| p.replicas.iter())) {
        *load.entry(*replica).or_default() += 1;
    }
    let mut records = Vec::new();
    for topic in internal() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            // A broker that leaves may never copy the replica that it was to get.
            let is_stuck = partition.adding.iter().any(|id| !staying.iter().any(|broker| broker.id == *id));
            if partition.leader.is_none() || (partition.is_reassigning() && !is_stuck) {
                continue;
            }
            let target = if partition.replicas.len() < wanted && !is_stuck {
                Some(add_replicas(partition, wanted, &placeable, &mut load, seed))
            } else if partition.replicas.len() > staying.len() {
                replicas_on(&staying, partition)
            } else {
                None
            };
            let Some(target) = target else { continue };
            if records.len() == MAX_ELECTIONS {
                return progress(records);
            }
            let key = TopicIdPartition { topic: topic.id, partition: index as i32 };
            // `start` refuses only targets without a replica that has all records, and the removed ones stay until
            // then.
            let Ok(Some(record)) = reassignment::start(image, settings, topic, key, partition, &target) else {
                continue;
            };
            records.extend(match hand_over::before_removal(image, settings, &record) {
                Some(change) => change.build(|broker| is_active(image, broker)),
                None => Some(record),
            });
        }
    }
    progress(records)
}

/// Whether a partition needs more replicas once its reassignment has ended, or may need another target after a hand-over.
/// [`resize`] skips it until then.
pub(super) fn is_resize_deferred(image: &Image) -> bool {
    let wanted = receivers(image).len().min(MANAGED_REPLICATION_FACTOR);
    let topics = resized_topics(image);
    let mut partitions = topics.flat_map(|topic| topic.partitions.iter());
    partitions.any(|found| {
        found.is_reassigning() && (found.replicas.len() < wanted + found.removing.len() || found.hand_over.is_some())
    })
}

/// The audit topic gets its replicas like the internal topics.
fn resized_topics(image: &Image) -> impl Iterator<Item = &Arc<TopicImage>> {
    MANAGED_TOPICS.into_iter().chain([AUDIT_TOPIC]).filter_map(|name| image.topic(name))
}

/// The brokers that can copy a new replica now.
fn receivers(image: &Image) -> Vec<PlaceableBroker<'_>> {
    placement::placeable(image).into_iter().filter(|broker| !broker.fenced).collect()
}

/// The current replicas plus new ones up to `wanted`: in racks without a replica first, then on the least loaded
/// brokers.
fn add_replicas(
    partition: &PartitionImage,
    wanted: usize,
    brokers: &[PlaceableBroker],
    load: &mut BTreeMap<BrokerId, usize>,
    seed: u64,
) -> Vec<BrokerId> {
    let mut target = partition.replicas.clone();
    let turn = seed as usize % brokers.len().max(1);
    while target.len() < wanted {
        let rack_of = |id: BrokerId| brokers.iter().find(|broker| broker.id == id).and_then(|broker| broker.rack);
        let used = |broker: &PlaceableBroker| {
            target.iter().filter(|id| broker.rack.is_some() && rack_of(**id) == broker.rack).count()
        };
        let order = brokers.iter().cycle().skip(turn).take(brokers.len());
        let best = order
            .filter(|broker| !target.contains(&broker.id))
            .min_by_key(|broker| (used(broker), load.get(&broker.id).copied().unwrap_or(0)));
        let Some(best) = best else { break };
        *load.entry(best.id).or_default() += 1;
        target.push(best.id);
    }
    target
}

/// One replica on each of the brokers, which are fewer than the current replicas. `None` if there is no such broker, or
/// if one would get a new replica while it is down: the reassignment could not complete.
fn replicas_on(brokers: &[&BrokerImage], partition: &PartitionImage) -> Option<Vec<BrokerId>> {
    let missing = brokers.iter().filter(|broker| !partition.replicas.contains(&broker.id));
    if brokers.is_empty() || missing.clone().any(|broker| !broker.is_active()) {
        return None;
    }
    let stays = |id: &BrokerId| brokers.iter().any(|broker| broker.id == *id);
    let staying = partition.replicas.iter().copied().filter(stays);
    Some(staying.chain(missing.map(|broker| broker.id)).collect())
}
