// SPDX-License-Identifier: Apache-2.0
//! Switches planted bugs on, and holds the wrong algorithms that they run. Compiled only for tests.

use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::RequestToken;

use super::GroupCoordinator;
use super::group_record::has_allowed_size;
use super::journalling::Completion;
use super::tombstones::Tombstones;
use crate::GroupError;
use crate::classic::ClassicGroup;
use crate::messages::{GroupResponse, OffsetDelete};
use crate::planted::PlantedBug;
use crate::unstored::Assignments;

impl GroupCoordinator {
    /// Switches a planted bug on.
    pub fn plant(&mut self, bug: PlantedBug) {
        self.planted.bug = Some(bug);
    }

    /// Implements [`PlantedBug::TombstoneForEachRepetition`].
    pub(super) fn append_repeated_tombstones(
        &mut self,
        token: RequestToken,
        request: &OffsetDelete,
        batch: Tombstones,
        response: GroupResponse,
    ) {
        let repetitions = request.topics.iter().map(|(_, partitions)| partitions.len()).sum();
        let changes = batch.into_changes().into_iter().cycle().take(repetitions).collect();
        self.append(changes, Completion::Reply(token, response));
    }

    /// Implements [`PlantedBug::SecondAssignmentAppended`].
    pub(super) fn append_second_assignments(&mut self, group: &mut ClassicGroup, given: Vec<(Arc<str>, Bytes)>) {
        let assignments: Assignments = given.into_iter().filter(|(id, _)| group.members.contains_key(id)).collect();
        let value = group.to_value(|member| assignments.get(&member.id).cloned().unwrap_or_default());
        if !has_allowed_size(group, &value) {
            self.fail_assignment(group, GroupError::UnknownServerError);
        } else if !self.reserve_for_record(&group.id, value.encoded_len()) {
            self.fail_assignment(group, GroupError::MemoryLimitReached);
        } else {
            self.append_group(group, &value, Completion::Assignment { group: Arc::clone(&group.id), assignments });
        }
    }
}
