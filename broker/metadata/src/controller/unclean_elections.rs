// SPDX-License-Identifier: Apache-2.0
//! Finds the elections in which the new leader may lack committed records, so that they can be logged and counted in
//! the metrics. This module makes no decisions.

use odradek_model::{BrokerId, TopicId, TopicPartition};
use tracing::warn;
use uuid::Uuid;

use super::may_stop::MAX_NAMED_PARTITIONS;
use crate::records::{PartitionRecord, RecordBody};
use crate::{Image, Record};

/// The partitions in which the records of one decision elect such a leader. `image` is the one before the decision.
pub(super) fn find(image: &Image, records: &[Record]) -> Vec<TopicPartition> {
    let elected = |record: &Record| match &record.body {
        RecordBody::Partition(record) if record.recovering && record.leader >= 0 => elected_uncleanly(image, record),
        _ => None,
    };
    records.iter().filter_map(elected).collect()
}

fn elected_uncleanly(image: &Image, record: &PartitionRecord) -> Option<TopicPartition> {
    let topic = image.topic_by_id(TopicId(Uuid::from_slice(&record.topic_id).ok()?))?;
    let before = topic.partitions.get(usize::try_from(record.partition).ok()?)?;
    // A partition stays marked until its leader has recovered, also over clean elections.
    let leader = BrokerId(record.leader);
    let is_known = before.recovering && (before.isr.contains(&leader) || before.elr.contains(&leader));
    (!is_known).then(|| TopicPartition { topic: topic.name.clone(), partition: record.partition })
}

/// Logs the result of [`find`], unless it is empty.
pub(super) fn log(elected: &[TopicPartition]) {
    if !elected.is_empty() {
        let partitions: Vec<_> = elected.iter().take(MAX_NAMED_PARTITIONS).map(ToString::to_string).collect();
        warn!(count = elected.len(), ?partitions, "unclean leader election; committed records may be lost");
    }
}
