// SPDX-License-Identifier: Apache-2.0
//! Remembers what the clients know about their transactions, and checks that a cut contains each one completely or not at all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::{Offset, Timestamp, TopicIdPartition};

use super::cut::CutContent;
use super::partition::LogContent;
use crate::cluster::record::producer_of;
use crate::cluster::source::WRITER;
use crate::cluster::workload::{OFFSET_TOPIC, Observation};
use crate::{Violation, ViolationKind};

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Commit {
    /// No client has asked for the commit, or the coordinator has refused it.
    #[default]
    Absent,
    Sent,
    Acknowledged(Timestamp),
}

#[derive(Debug, Default)]
struct Transaction {
    commit: Commit,
    /// The end of its acknowledged records in each partition.
    ends: BTreeMap<TopicIdPartition, Offset>,
    /// The group that gets the number of the transaction as its offset.
    group: Option<Arc<str>>,
}

#[derive(Debug, Default)]
pub(super) struct Transactions {
    /// The transactions of the running cluster. One client uses each group, so its transactions commit in this order.
    by_number: BTreeMap<u64, Transaction>,
    /// The transaction of each record, in all clusters.
    of_record: BTreeMap<u64, u64>,
    /// The outcomes that restores have given to the records of earlier clusters.
    inherited: BTreeMap<u64, Option<bool>>,
}

impl Transactions {
    pub(super) fn observe(&mut self, observation: &Observation, now_ms: Timestamp) {
        let mut set_commit = |number: u64, commit| self.by_number.entry(number).or_default().commit = commit;
        match observation {
            Observation::CommitSent(number) => set_commit(*number, Commit::Sent),
            Observation::CommitAcknowledged(number) => set_commit(*number, Commit::Acknowledged(now_ms)),
            Observation::CommitRefused(number) => set_commit(*number, Commit::Absent),
            Observation::SentInTransaction { transaction, values } => {
                self.by_number.entry(*transaction).or_default();
                self.of_record.extend(values.iter().map(|value| (*value, *transaction)));
            }
            Observation::OffsetInTransaction { transaction, group } => {
                self.by_number.entry(*transaction).or_default().group = Some(Arc::clone(group));
            }
            Observation::Acknowledged { key, base_offset, values, .. } => {
                if let Some(transaction) = self.of_record.get(&values[0]).and_then(|one| self.by_number.get_mut(one)) {
                    transaction.ends.insert(*key, base_offset + values.len() as Offset);
                }
            }
            _ => {}
        }
    }

    /// Whether a transaction is committed. `None` if its client cannot know that.
    pub(super) fn is_committed(&self, transaction: u64) -> Option<bool> {
        let commit = self.by_number[&transaction].commit;
        (commit != Commit::Sent).then_some(commit != Commit::Absent)
    }

    /// Whether consumers with `read_committed` must get a record. `outcome` decides for the transactions of the running cluster.
    pub(super) fn is_visible(&self, record: u64, outcome: impl Fn(u64) -> Option<bool>) -> Option<bool> {
        match self.of_record.get(&record) {
            // The checker of mirrors knows the outcomes of the source's records.
            None => (producer_of(record) != WRITER).then_some(true),
            Some(transaction) if self.by_number.contains_key(transaction) => outcome(*transaction),
            Some(_) => self.inherited.get(&record).copied().flatten(),
        }
    }

    /// Makes the outcomes in the restored logs final. A source that has lost records may have appended a batch twice, in
    /// transactions with different outcomes.
    pub(super) fn inherit<'a>(&mut self, logs: impl Iterator<Item = &'a LogContent>) {
        self.by_number.clear();
        let mut outcomes = BTreeMap::new();
        for log in logs {
            for (offset, number) in log.all.iter().filter(|(_, number)| self.of_record.contains_key(number)) {
                let outcome = Some(log.visible.contains_key(offset));
                let known = outcomes.entry(*number).or_insert(outcome);
                *known = outcome.filter(|_| *known == outcome);
            }
        }
        self.inherited.append(&mut outcomes);
    }

    /// Returns the transactions that a cut has to contain, because it shows a part of them or because their commit was acknowledged
    /// before it. Fails if one of them was not committed, reaches beyond the cut, or lacks its offset. The caller checks that
    /// their records are visible.
    pub(super) fn check_cut(&self, cut: &CutContent) -> Result<BTreeSet<u64>, Violation> {
        let visible = cut.logs.values().flat_map(|log| log.content.visible.values());
        let mut included: BTreeSet<u64> = visible.filter_map(|number| self.of_record.get(number)).copied().collect();
        included.extend(cut.offsets.values().map(|offset| offset.cast_unsigned()));
        included.retain(|number| self.by_number.contains_key(number));
        let is_promised = |commit| matches!(commit, Commit::Acknowledged(at_ms) if at_ms < cut.time_ms);
        included.extend(self.by_number.iter().filter(|(_, one)| is_promised(one.commit)).map(|(number, _)| *number));
        for number in &included {
            let Transaction { commit, ends, group } = &self.by_number[number];
            let fail = |kind, problem: String| {
                Err(Violation::new(
                    kind,
                    format!("includes transaction {number:x} with the commit {commit:?}{problem}"),
                ))
            };
            if *commit == Commit::Absent {
                return fail(ViolationKind::UncommittedRecordRead, String::new());
            }
            for (key, end) in ends {
                if let Some(log) = cut.logs.get(key).filter(|log| log.is_protected && log.end < *end) {
                    let problem = format!(", but {key:?} ends at {} instead of {end}", log.end);
                    return fail(ViolationKind::TransactionIncomplete, problem);
                }
            }
            if let Some((group, key)) = group.as_ref().zip(cut.first_partition(OFFSET_TOPIC))
                && cut.offset(group, key) < number.cast_signed()
            {
                let problem = format!(", but {group} has the offset {:x}", cut.offset(group, key));
                return fail(ViolationKind::TransactionIncomplete, problem);
            }
        }
        Ok(included)
    }
}
