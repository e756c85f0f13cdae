// SPDX-License-Identifier: Apache-2.0
//! Removes the members of all groups, and lowers committed offsets to the ends of their partitions, while a cluster is restored
//! from a backup.
//!
//! The members belong to the lost cluster. Until their sessions expired, they would keep new members waiting, and prevent a reset
//! of the offsets. A client that has survived gets `UNKNOWN_MEMBER_ID`, and joins again.
//!
//! Partitions are uploaded at different times. If a group has committed offset 120 but the partition's backup ends at 100,
//! the group would skip the next 20 records that producers write to the restored cluster.

use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::{ClusterMetadata, JournalValue, RequestToken};
use tracing::info;

use super::GroupCoordinator;
use super::journal_change::JournalChange;
use super::journalling::Completion;
use crate::GroupError;
use crate::messages::{GroupRequest, GroupResponse, LowerRestoredOffsets};
use crate::records::{CommittedOffset, GroupValue, decode_group_value, encode_group_value};

/// A batch takes no further offset or group at this size, which is Kafka's default for `max.message.bytes`.
const FULL_BATCH_BYTES: usize = 1 << 20;

impl GroupCoordinator {
    /// Appends one batch at a time, and responds when no member and no such offset is left. No limit applies, since the state does not grow.
    pub(super) fn lower_restored_offsets(&mut self, token: RequestToken) {
        let request = GroupRequest::from(LowerRestoredOffsets);
        // A request that arrives after the restore must not lower the offsets that clients have committed since.
        let Some(metadata) = self.metadata.clone().filter(|metadata| metadata.is_restoring()) else {
            return self.reply(token, request.error_response(GroupError::CoordinatorNotAvailable));
        };
        // The outcome of an append decides which offsets exist.
        if !self.in_flight.is_empty() {
            return self.wait_for_appends(token, request);
        }
        if self.remove_modern_members() {
            // Each of these groups appends its own batches. If it has to pause first, the request fails and is repeated.
            return self.wait_for_appends(token, request);
        }
        let emptied = self.collect_emptied_groups();
        if !emptied.is_empty() {
            return self.replace_classic_groups(emptied, Completion::Repeat(token, Box::new(request)));
        }
        let changes = self.collect_lowered_offsets(&*metadata);
        if changes.is_empty() {
            return self.reply(token, GroupResponse::LowerOffsets(None));
        }
        info!(offsets = changes.len(), "lowering committed offsets to the ends of the restored partitions");
        self.append(changes, Completion::Repeat(token, Box::new(request)));
    }

    /// Lets the members of consumer, streams and share groups leave. Returns whether any of these groups has members.
    fn remove_modern_members(&mut self) -> bool {
        let occupied = self.groups.iter().filter(|(_, group)| group.as_classic().is_none() && group.size() > 0);
        let ids: Vec<_> = occupied.map(|(id, _)| Arc::clone(id)).collect();
        for id in &ids {
            self.expire_all_members(id);
        }
        !ids.is_empty()
    }

    /// The next generations of classic groups whose records have members. The retention of their offsets begins now.
    fn collect_emptied_groups(&self) -> Vec<(Arc<str>, Bytes)> {
        let (mut emptied, mut bytes) = (Vec::new(), 0);
        for (id, stored) in &self.values {
            let old = JournalValue::latest(stored).and_then(|bytes| decode_group_value(bytes).ok());
            let Some(old) = old.filter(|old| !old.members.is_empty() && !self.is_modern_group(id)) else { continue };
            let empty = GroupValue {
                generation: old.generation.checked_add(1).unwrap_or(0),
                protocol: None,
                leader: None,
                state_timestamp: self.wall_ms,
                members: Vec::new(),
                ..old
            };
            let value = encode_group_value(&empty, self.accounts.of_group(id));
            bytes += id.len() + value.len();
            emptied.push((Arc::clone(id), value));
            if bytes >= FULL_BATCH_BYTES {
                break;
            }
        }
        emptied
    }

    /// If the append fails, the records keep their members, so the next request repeats it.
    fn replace_classic_groups(&mut self, groups: Vec<(Arc<str>, Bytes)>, completion: Completion) {
        info!(groups = groups.len(), "removing the members of restored groups");
        let change = |(id, value): &(Arc<str>, Bytes)| JournalChange::Group {
            group: Arc::clone(id),
            value: Some(value.clone()),
        };
        self.append(groups.iter().map(change).collect(), completion);
        for (id, _) in groups {
            self.drop_classic_group(&id, GroupError::UnknownMemberId);
            self.restore_group(&id);
        }
    }

    fn collect_lowered_offsets(&self, metadata: &dyn ClusterMetadata) -> Vec<JournalChange> {
        let (mut changes, mut bytes) = (Vec::new(), 0);
        for (group, topics) in &self.offsets {
            for (topic, partitions) in topics {
                for (&partition, stored) in partitions {
                    let end = metadata.restored_end(topic, partition);
                    let Some(committed) = stored.committed().filter(|committed| committed.offset > end) else {
                        continue;
                    };
                    // The stored leader epoch belongs to a record that was not restored.
                    let value = Some(CommittedOffset { offset: end, leader_epoch: -1, ..committed.clone() });
                    let change =
                        JournalChange::Offset { group: Arc::clone(group), topic: Arc::clone(topic), partition, value };
                    bytes += change.approximate_bytes();
                    changes.push(change);
                    if bytes >= FULL_BATCH_BYTES {
                        return changes;
                    }
                }
            }
        }
        changes
    }
}
