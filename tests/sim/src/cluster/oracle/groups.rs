// SPDX-License-Identifier: Apache-2.0
//! Checks the committed offsets of groups.
//!
//! Each group has one client, which sends one request at a time. A fetched offset must be one that the client sent, and
//! must not be lower than an offset that was committed or fetched earlier. The exception is a commit that the
//! coordinator reads after the client has abandoned it. As in Kafka, a commit carries no number that reveals its age,
//! so it may overwrite a later commit.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{Offset, TopicIdPartition};

use super::{Violation, ViolationKind, name};

#[derive(Default, Debug)]
struct Group {
    highest_sent: Offset,
    /// The highest that was committed or fetched.
    committed: Offset,
    /// Late commits since the last commit was sent.
    late: BTreeSet<Offset>,
    /// Earlier ones.
    late_before: BTreeSet<Offset>,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Groups {
    by_client: BTreeMap<usize, Group>,
}

impl Groups {
    pub(super) fn commit_sent(&mut self, client: usize, offset: Offset) {
        let group = self.by_client.entry(client).or_default();
        group.highest_sent = group.highest_sent.max(offset);
        group.late_before.append(&mut group.late);
    }

    /// A coordinator has read a commit that its client had given up.
    pub(in crate::cluster) fn committed_late(&mut self, client: usize, offset: Offset) {
        self.by_client.entry(client).or_default().late.insert(offset);
    }

    pub(super) fn committed(&mut self, client: usize, offset: Offset) {
        let group = self.by_client.entry(client).or_default();
        group.committed = group.committed.max(offset);
        // In the journal this commit follows the late ones from before it was sent.
        group.late_before.clear();
    }

    pub(super) fn check_fetched(
        &mut self,
        client: usize,
        journal: TopicIdPartition,
        offset: Offset,
    ) -> Result<(), Violation> {
        let group = self.by_client.entry(client).or_default();
        let (committed, sent) = (group.committed, group.highest_sent);
        let is_late = group.late.contains(&offset) || group.late_before.contains(&offset);
        // -1 stands for no offset.
        if (offset.max(0) < committed && !is_late) || offset > sent {
            let journal = name(journal);
            let reason = format!("{journal}: client {client} fetched {offset} after {committed}, and had sent {sent}");
            return Err(Violation::new(ViolationKind::CommittedOffsetLost, reason));
        }
        group.committed = committed.max(offset);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;

    use super::*;

    #[test]
    fn only_a_late_commit_lowers_an_offset() {
        let journal = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };
        let mut groups = Groups::default();
        for offset in [5, 9] {
            groups.commit_sent(1, offset);
            groups.committed(1, offset);
        }
        groups.check_fetched(1, journal, 5).expect_err("9 was committed");
        groups.committed_late(1, 5);
        groups.check_fetched(1, journal, 5).expect("it was committed again");
        groups.check_fetched(1, journal, 4).expect_err("4 was not");
        groups.commit_sent(1, 12);
        groups.check_fetched(1, journal, 5).expect("12 is not committed yet");
        groups.committed(1, 12);
        groups.check_fetched(1, journal, 5).expect_err("12 was sent later");
        groups.check_fetched(1, journal, 13).expect_err("13 was never sent");
    }
}
