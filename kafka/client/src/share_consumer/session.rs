// SPDX-License-Identifier: Apache-2.0
//! The share session with one leader: its epoch, its partitions, and the acknowledgements to send. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::ops::RangeInclusive;

use odradek_model::Offset;
use odradek_wire::messages::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgeType, AcknowledgementBatch, ShareAcknowledgeRequest,
    ShareFetchPartition, ShareFetchRequest, ShareFetchTopic, ShareForgottenTopic,
};
use uuid::Uuid;

pub(super) const CLOSE_EPOCH: i32 = -1;

/// The id of a topic and an index.
pub(super) type PartitionId = (Uuid, i32);
type Outcomes = Vec<(RangeInclusive<Offset>, AcknowledgeType)>;

#[derive(Debug, Default)]
pub(super) struct Session {
    /// Of the next request; 0 opens the session.
    epoch: i32,
    partitions: BTreeSet<PartitionId>,
    /// At most one for each acquired offset.
    outcomes: BTreeMap<PartitionId, Outcomes>,
}

impl Session {
    pub(super) fn acknowledge(&mut self, id: PartitionId, offsets: RangeInclusive<Offset>, outcome: AcknowledgeType) {
        self.outcomes.entry(id).or_default().push((offsets, outcome));
    }

    /// A request with the epoch and the acknowledgements.
    pub(super) fn next_acknowledge(&mut self) -> ShareAcknowledgeRequest {
        let is_renew_ack = self.outcomes.values().flatten().any(|(_, outcome)| *outcome == AcknowledgeType::Renew);
        let partitions = mem::take(&mut self.outcomes).into_iter().map(|((topic_id, partition_index), outcomes)| {
            (topic_id, AcknowledgePartition { partition_index, acknowledgement_batches: batches(outcomes) })
        });
        let topics = by_topic(partitions, |topic_id, partitions| AcknowledgeTopic { topic_id, partitions });
        ShareAcknowledgeRequest { share_session_epoch: self.next_epoch(), is_renew_ack, topics, ..Default::default() }
    }

    /// A request with the epoch, after which the session has the `wanted` partitions.
    pub(super) fn next_fetch(&mut self, wanted: BTreeSet<PartitionId>) -> ShareFetchRequest {
        let forgotten = self.partitions.difference(&wanted).copied();
        let forgotten_topics_data =
            by_topic(forgotten, |topic_id, partitions| ShareForgottenTopic { topic_id, partitions });
        let added = wanted.difference(&self.partitions);
        let added = added.map(|&(topic_id, partition_index)| {
            (topic_id, ShareFetchPartition { partition_index, ..Default::default() })
        });
        let topics = by_topic(added, |topic_id, partitions| ShareFetchTopic { topic_id, partitions });
        self.partitions = wanted;
        ShareFetchRequest {
            share_session_epoch: self.next_epoch(),
            topics,
            forgotten_topics_data,
            ..Default::default()
        }
    }

    fn next_epoch(&mut self) -> i32 {
        let next = self.epoch.checked_add(1).unwrap_or(1);
        mem::replace(&mut self.epoch, next)
    }
}

fn by_topic<P, T>(partitions: impl Iterator<Item = (Uuid, P)>, topic: fn(Uuid, Vec<P>) -> T) -> Vec<T> {
    let mut topics: BTreeMap<Uuid, Vec<P>> = BTreeMap::new();
    for (topic_id, partition) in partitions {
        topics.entry(topic_id).or_default().push(partition);
    }
    topics.into_iter().map(|(topic_id, partitions)| topic(topic_id, partitions)).collect()
}

/// Ascending, with one batch for consecutive offsets that have the same outcome.
fn batches(mut outcomes: Outcomes) -> Vec<AcknowledgementBatch> {
    outcomes.sort_by_key(|(offsets, _)| *offsets.start());
    let runs = outcomes.chunk_by(|one, next| one.1 == next.1 && one.0.end().checked_add(1) == Some(*next.0.start()));
    let batches = runs.map(|run| AcknowledgementBatch {
        first_offset: *run[0].0.start(),
        last_offset: *run[run.len() - 1].0.end(),
        acknowledge_types: vec![run[0].1.into()],
    });
    batches.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revoked_partition_is_acknowledged_in_order_and_forgotten() {
        let (revoked, kept, mut session) = ((Uuid::nil(), 0), (Uuid::nil(), 1), Session::default());
        assert_eq!(session.next_fetch([revoked, kept].into()).topics[0].partitions.len(), 2);
        session.acknowledge(revoked, 2..=4, AcknowledgeType::Gap);
        for offset in [1, 0, 5, 7] {
            session.acknowledge(revoked, offset..=offset, AcknowledgeType::Accept);
        }
        let request = session.next_acknowledge();
        let sent = request.topics[0].partitions.iter().flat_map(|one| &one.acknowledgement_batches);
        let sent: Vec<_> = sent.map(|one| (one.first_offset, one.last_offset, one.acknowledge_types[0])).collect();
        assert_eq!(sent, [(0, 1, 1), (2, 4, 0), (5, 5, 1), (7, 7, 1)]);
        let request = session.next_fetch([kept].into());
        assert_eq!((request.share_session_epoch, &request.forgotten_topics_data[0].partitions), (2, &vec![0]));
    }
}
