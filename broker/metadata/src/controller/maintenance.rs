// SPDX-License-Identifier: Apache-2.0
//! The elections that the controller's periodic maintenance runs: it elects leaders for leaderless partitions, and
//! moves leadership back to preferred replicas.

use super::partition_change::PartitionChange;
use super::partition_updates::is_active;
use super::refill::{Permission, with_refill};
use super::{CommandProgress, ControllerSettings, Decision};
use crate::{Image, Record};

/// Maximum number of elections per decision (`MAX_ELECTIONS_PER_IMBALANCE` in Kafka). Bounds the work of the
/// brokers that apply it.
pub(super) const MAX_ELECTIONS: usize = 1000;

/// Elects leaders for partitions without one; uncleanly only if the topic allows it.
pub(super) fn elect_leaderless(image: &Image, settings: &ControllerSettings) -> Decision<CommandProgress> {
    let mut records = Vec::new();
    for (key, topic, partition) in image.leaderless_partitions() {
        let change = PartitionChange::new(settings, topic, key, partition);
        if let Some(record) = change.build(|broker| is_active(image, broker)) {
            records.extend(with_refill(image, settings, record, Permission::Setting));
        }
        if records.len() >= MAX_ELECTIONS {
            break;
        }
    }
    progress(records)
}

/// Asks leaders to hand over to preferred leaders that are in sync.
pub(super) fn balance_leaders(image: &Image, settings: &ControllerSettings) -> Decision<CommandProgress> {
    let mut records = Vec::new();
    for (key, topic, partition) in image.unbalanced_partitions() {
        let mut change = PartitionChange::new(settings, topic, key, partition);
        change.prefer_first_replica();
        records.extend(change.build(|broker| is_active(image, broker)));
        if records.len() == MAX_ELECTIONS {
            break;
        }
    }
    progress(records)
}

/// The decision with these records. With [`MAX_ELECTIONS`] of them there may be more to do.
pub(super) fn progress(records: Vec<Record>) -> Decision<CommandProgress> {
    let reply = if records.len() >= MAX_ELECTIONS { CommandProgress::Incomplete } else { CommandProgress::Complete };
    Decision { records, reply }
}
