// SPDX-License-Identifier: Apache-2.0
//! Builds the records that change the state of a mirrored topic, for the commands of administrators and of the planner.
//!
//! A leader learns only with a new epoch whether producers or a mirror append to its log. So each change between writable
//! and read-only raises the leader epochs of all partitions, in the same batch.

use odradek_model::{Offset, TopicDefaults, TopicIdPartition, TopicOverrides};

use super::partition_change::raise_leader_epoch;
use super::{ControllerSettings, MAX_PARTITIONS_PER_REQUEST, PlantedBug};
use crate::{MirrorEnd, MirrorState, MirroredTopic, Record, TopicImage};

/// Maximum number of partitions of a mirrored topic: as many as one request creates. One batch has to raise all their
/// epochs, which takes under 4 MB with ten replicas.
pub const MAX_MIRRORED_PARTITIONS: usize = MAX_PARTITIONS_PER_REQUEST;

/// A batch takes no further topic once it has this size. With that topic and a mirror's record of at most 2 MB, it stays well
/// below [`MAX_BATCH_BYTES`](crate::MAX_BATCH_BYTES).
pub(super) const FULL_BATCH_BYTES: usize = 1 << 20;

/// Changes the state within the current leader epochs.
pub(super) fn change_state(topic: &TopicImage, old: &MirroredTopic, state: MirrorState) -> Vec<Record> {
    vec![MirroredTopic { state, ..old.clone() }.record(topic.id)]
}

/// Stores the state and raises all leader epochs.
pub(super) fn with_new_epochs(topic: &TopicImage, new: &MirroredTopic) -> Vec<Record> {
    let partitions = topic.partitions.iter().zip(0..);
    let raised =
        partitions.map(|(old, partition)| raise_leader_epoch(TopicIdPartition { topic: topic.id, partition }, old));
    std::iter::once(new.record(topic.id)).chain(raised).collect()
}

/// Gives a topic in its first check back to its producers.
pub(super) fn refuse(topic: &TopicImage, old: &MirroredTopic) -> Vec<Record> {
    with_new_epochs(topic, &MirroredTopic { state: MirrorState::Refused, ..old.clone() })
}

/// Makes a mirrored topic writable permanently.
pub(super) fn end(
    settings: &ControllerSettings,
    topic: &TopicImage,
    old: &MirroredTopic,
    end: MirrorEnd,
    ends: Vec<Offset>,
) -> Vec<Record> {
    let raises_epochs = !settings.planted.has(PlantedBug::MirrorEndKeepsEpoch);
    let ended_epochs = topic.partitions.iter().map(|old| old.leader_epoch + i32::from(raises_epochs)).collect();
    let mut new = MirroredTopic { state: MirrorState::Ended(end), ends, ended_epochs, ..old.clone() };
    new.failures.clear();
    if raises_epochs { with_new_epochs(topic, &new) } else { vec![new.record(topic.id)] }
}

/// The values that apply to a topic with these copied settings, unless it has its own.
pub(super) fn defaults_with(defaults: &TopicDefaults, copied: &TopicOverrides) -> TopicDefaults {
    let mut defaults = defaults.clone();
    defaults.overrides.extend(copied.clone());
    defaults
}
