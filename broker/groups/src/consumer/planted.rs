// SPDX-License-Identifier: Apache-2.0
//! The wrong algorithms that planted bugs of consumer groups run. Compiled only for tests.

use odradek_model::TopicIdPartition;

use super::{CurrentAssignment, Draft};

impl Draft<'_, '_> {
    /// Implements [`crate::PlantedBug::RevokingNotOwned`].
    pub(super) fn is_assigned_to_other(&self, member: &CurrentAssignment, partition: TopicIdPartition) -> bool {
        self.group.members().any(|(id, _)| self.group.current(id).assignment().contains(partition))
            && member.assignment_epoch(&partition).is_none()
    }
}
