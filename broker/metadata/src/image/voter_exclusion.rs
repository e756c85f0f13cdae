// SPDX-License-Identifier: Apache-2.0
//! Resets the image after permanently lost voters have been excluded (docs/protocol/coordination.md, "Lease recovery").
//!
//! Committed records may have been lost with those voters, including elections, registrations and allocations of
//! producer id blocks. Every number that must never repeat therefore jumps above any value that a lost record could
//! have used. No replica counts as complete any more, because a lost record may have changed the ISR.
//!
//! Applying the epoch record triggers the reset, so the reset is committed atomically with the new epoch.

use std::sync::Arc;

use odradek_model::{PARTITION_EPOCH_JUMP, PRODUCER_ID_JUMP, ProducerId, TopicIdPartition};

use super::Image;
use crate::records::{ProducerIdsRecord, Record};

/// Added to the highest broker epoch. Lost epochs are below it, since they are close to the offsets of their records.
const BROKER_EPOCH_JUMP: i64 = 1 << 32;

impl Image {
    /// The record that skips all producer ids which lost records may have allocated. Otherwise a new producer could get the
    /// id of a running one, and its batches would be dropped as duplicates.
    pub fn skip_lost_producer_ids(&self) -> Record {
        self.skip_producer_ids_after(self.next_producer_id)
    }

    /// Whether the producer ids have jumped since this id was allocated, so that lost records may have allocated it too.
    pub fn has_skipped_producer_id(&self, id: ProducerId) -> bool {
        id / PRODUCER_ID_JUMP < self.producer_id_jumps()
    }

    /// A number that rises whenever producer ids are skipped, for example when a bucket conflict begins or ends.
    pub fn producer_id_jumps(&self) -> i64 {
        self.next_producer_id / PRODUCER_ID_JUMP
    }

    pub(crate) fn skip_producer_ids_after(&self, used: ProducerId) -> Record {
        // The same copies may be restored twice, but the epoch of the Lease does not repeat.
        let next_producer_id = used.saturating_add(PRODUCER_ID_JUMP + (self.epoch << 30));
        ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into()
    }

    /// Raises all epochs and ids, fences all brokers until they register again, and removes all leaders. Afterwards a
    /// leader is elected uncleanly, or if it is the only replica and its log is intact.
    pub(super) fn reset_after_voter_exclusion(&mut self) {
        let first = self.highest_broker_epoch.max(self.end_offset) + BROKER_EPOCH_JUMP;
        let brokers: Vec<_> = self.brokers.values().cloned().collect();
        for (broker_epoch, mut broker) in (first..).zip(brokers) {
            let changed = Arc::make_mut(&mut broker);
            changed.epoch = broker_epoch;
            // Neither the clean-shutdown marker nor the boot id proves that a log is complete any more.
            changed.boot_id.clear();
            changed.fenced = true;
            changed.registered_at = self.end_offset;
            changed.shutting_down_at = None;
            self.highest_broker_epoch = broker_epoch;
            self.brokers.insert_mut(broker.id, broker);
        }
        self.next_producer_id += PRODUCER_ID_JUMP;
        // All topics change.
        self.recent_changes.clear();
        let topics: Vec<_> = self.topics.keys().copied().collect();
        for id in topics {
            let topic = Arc::make_mut(self.topics.get_mut(&id).expect("just listed"));
            for index in 0..topic.partitions.len() {
                let partition = &mut topic.partitions[index];
                let before = Arc::clone(partition);
                let changed = Arc::make_mut(partition);
                changed.leader = None;
                changed.isr.clear();
                changed.elr.clear();
                changed.last_known_isr.clear();
                changed.leader_epoch = changed.leader_epoch.saturating_add(PARTITION_EPOCH_JUMP);
                changed.unclean_epoch = changed.leader_epoch;
                changed.leader_since = changed.leader_epoch;
                changed.partition_epoch = changed.partition_epoch.saturating_add(PARTITION_EPOCH_JUMP);
                let key = TopicIdPartition { topic: id, partition: index as i32 };
                self.indexes.update(key, Some(&before), Some(partition));
            }
        }
    }
}
