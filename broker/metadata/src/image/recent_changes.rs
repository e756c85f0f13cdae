// SPDX-License-Identifier: Apache-2.0
//! Remembers which topics the latest records changed, so that a broker can find the difference between two images
//! without comparing all topics. This module must not depend on records.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use odradek_model::{Offset, TopicId};

/// Maximum number of changes. They take 24 KB, which are copied once per batch of records. A broker that is further
/// behind compares all topics.
const MAX_CHANGES: usize = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct RecentChanges {
    /// The offset of a record and its topic. Further records of the same topic that follow are left out.
    changes: Arc<VecDeque<(Offset, TopicId)>>,
}

impl RecentChanges {
    pub(super) fn add(&mut self, at: Offset, topic: TopicId) {
        if self.changes.back().is_some_and(|(_, last)| *last == topic) {
            return;
        }
        let changes = Arc::make_mut(&mut self.changes);
        if changes.len() == MAX_CHANGES {
            changes.pop_front();
        }
        changes.push_back((at, topic));
    }

    /// Forgets all changes, because others are not recorded here.
    pub(super) fn clear(&mut self) {
        self.changes = Arc::default();
    }

    /// The topics of the records from `offset` on, and possibly one more; `None` if they are not known any more.
    pub(super) fn since(&self, offset: Offset) -> Option<BTreeSet<TopicId>> {
        let later = self.changes.partition_point(|(at, _)| *at <= offset);
        // Records of this topic may follow up to the next change.
        let first = later.checked_sub(1)?;
        Some(self.changes.iter().skip(first).map(|(_, topic)| *topic).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_changes_are_forgotten() {
        let mut recent = RecentChanges::default();
        assert_eq!(recent.since(0), None);
        let topic = |at: Offset| TopicId(uuid::Uuid::from_u128(at as u128));
        for at in 0..=MAX_CHANGES as Offset {
            recent.add(2 * at, topic(at));
        }
        assert_eq!(recent.since(1), None, "the first change is forgotten");
        assert_eq!(recent.since(2).map(|topics| topics.len()), Some(MAX_CHANGES));
        let last = MAX_CHANGES as Offset;
        recent.add(2 * last + 1, topic(last));
        assert_eq!(recent.since(2 * last + 1), Some(BTreeSet::from([topic(last)])), "a further record of the topic");
    }
}
