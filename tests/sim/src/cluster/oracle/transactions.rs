// SPDX-License-Identifier: Apache-2.0
//! Checks what clients with `read_committed` see.
//!
//! They must see the records of every transaction whose commit was acknowledged, and no record of a transaction that
//! was not committed. Each transaction is visible either completely or not at all, and what a client has read never
//! changes. A group's offset must come from the last committed transaction that included an offset for the group.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{Offset, TopicIdPartition};

use super::{Violation, ViolationKind, name};
use crate::cluster::workload::Observation;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
enum Commit {
    /// No client has asked for it.
    #[default]
    NotSent,
    /// It may have been committed.
    Sent,
    Acknowledged,
    /// It was refused, and no earlier request can have succeeded.
    Refused,
}

#[derive(Default, Debug)]
struct Transaction {
    commit: Commit,
    /// Its records, and whether a client has seen them.
    records: BTreeMap<u64, bool>,
    /// The group whose offset it commits, and whether a client has seen that.
    offset: Option<(Arc<str>, bool)>,
    /// Its position among all transactions, by the first request to commit them. Those of one transactional id are committed
    /// in this order.
    order: u64,
}

/// Positions of transactions with an offset of the group.
#[derive(Default, Debug)]
struct Group {
    /// The last one whose commit was acknowledged.
    acknowledged: u64,
    /// The last one that the response to the last request must include.
    expected: u64,
}

#[derive(Default, Debug)]
struct Seen {
    /// All records below this offset have been read.
    end: Offset,
    records: BTreeMap<Offset, u64>,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Transactions {
    by_number: BTreeMap<u64, Transaction>,
    /// The transaction of each record.
    of_record: BTreeMap<u64, u64>,
    partitions: BTreeMap<TopicIdPartition, Seen>,
    groups: BTreeMap<Arc<str>, Group>,
    /// Number of transactions that a client has tried to commit.
    commits: u64,
    /// Whether the topic is compacted, so that another read may return other records of the same offsets.
    pub(in crate::cluster) is_compacted: bool,
}

impl Transactions {
    pub(super) fn observe(&mut self, observation: &Observation) -> Result<(), Violation> {
        match observation {
            Observation::SentInTransaction { transaction, values, .. } => {
                let records = &mut self.by_number.entry(*transaction).or_default().records;
                records.extend(values.iter().map(|value| (*value, false)));
                self.of_record.extend(values.iter().map(|value| (*value, *transaction)));
                Ok(())
            }
            Observation::CommitSent(transaction) => self.set_commit(*transaction, Commit::Sent),
            Observation::CommitAcknowledged(transaction) => self.set_commit(*transaction, Commit::Acknowledged),
            Observation::CommitRefused(transaction) => self.set_commit(*transaction, Commit::Refused),
            Observation::OffsetInTransaction { transaction, group } => {
                self.by_number.entry(*transaction).or_default().offset.get_or_insert((Arc::clone(group), false));
                Ok(())
            }
            Observation::ProcessedOffsetFetchSent { group, is_stable } => {
                let group = self.groups.entry(Arc::clone(group)).or_default();
                group.expected = if *is_stable { group.acknowledged } else { 0 };
                Ok(())
            }
            Observation::ProcessedOffsetFetched { group, offset } => self.offset_fetched(group, *offset),
            Observation::ReadCommitted { key, from, to, records } => self.read(*key, (*from, *to), records),
            _ => Ok(()),
        }
    }

    /// Whether a record is part of a transaction.
    pub(super) fn includes(&self, value: u64) -> bool {
        self.of_record.contains_key(&value)
    }

    fn set_commit(&mut self, number: u64, commit: Commit) -> Result<(), Violation> {
        let transaction = self.by_number.entry(number).or_default();
        transaction.commit = commit;
        if transaction.order == 0 {
            self.commits += 1;
            transaction.order = self.commits;
        }
        match &transaction.offset {
            Some((group, _)) if commit == Commit::Acknowledged => {
                let group = self.groups.entry(Arc::clone(group)).or_default();
                group.acknowledged = group.acknowledged.max(transaction.order);
            }
            Some((group, true)) if commit == Commit::Refused => {
                let reason = format!("{group} has the offset of transaction {number:x}, which is not committed");
                return Err(Violation::new(ViolationKind::WrongTransactionalOffset, reason));
            }
            _ => {}
        }
        match transaction.records.iter().find(|(_, is_seen)| **is_seen) {
            Some((value, _)) if commit == Commit::Refused => Err(Violation::new(
                ViolationKind::UncommittedRecordRead,
                format!("{value:x} was read, but transaction {number:x} is not committed"),
            )),
            _ => Ok(()),
        }
    }

    fn offset_fetched(&mut self, id: &Arc<str>, offset: Offset) -> Result<(), Violation> {
        let expected = self.groups.entry(Arc::clone(id)).or_default().expected;
        // -1 stands for no offset.
        let transaction = u64::try_from(offset).ok().and_then(|number| self.by_number.get_mut(&number));
        let (commit, order) = transaction.as_ref().map_or((Commit::NotSent, 0), |t| (t.commit, t.order));
        let is_committed = offset == -1 || matches!(commit, Commit::Sent | Commit::Acknowledged);
        if !is_committed || order < expected {
            let reason = format!(
                "{id} has the offset of transaction {offset:x}, {commit:?} as number {order}, after number {expected}"
            );
            return Err(Violation::new(ViolationKind::WrongTransactionalOffset, reason));
        }
        if let Some((_, is_seen)) = transaction.and_then(|transaction| transaction.offset.as_mut()) {
            *is_seen = true;
        }
        Ok(())
    }

    fn read(
        &mut self,
        key: TopicIdPartition,
        (from, to): (Offset, Offset),
        records: &[(Offset, u64)],
    ) -> Result<(), Violation> {
        let seen = self.partitions.entry(key).or_default();
        let again = from..to.min(seen.end).max(from);
        let now = records.iter().copied().filter(|(offset, _)| again.contains(offset));
        if !self.is_compacted
            && from < seen.end
            && !seen.records.range(again.clone()).map(|(offset, value)| (*offset, *value)).eq(now)
        {
            let before: Vec<_> = seen.records.range(again).collect();
            let reason = format!("{}: {before:x?} were read from {from} to {to}, then {records:x?}", name(key));
            return Err(Violation::new(ViolationKind::CommittedReadChanged, reason));
        }
        seen.records.extend(records.iter().copied());
        if from <= seen.end {
            seen.end = seen.end.max(to);
        }
        for (offset, value) in records {
            let Some(number) = self.of_record.get(value) else { continue };
            let transaction = self.by_number.entry(*number).or_default();
            if matches!(transaction.commit, Commit::NotSent | Commit::Refused) {
                let (partition, commit) = (name(key), transaction.commit);
                let reason = format!("{partition}: {value:x} was read at {offset}, but {number:x} is {commit:?}");
                return Err(Violation::new(ViolationKind::UncommittedRecordRead, reason));
            }
            transaction.records.insert(*value, true);
        }
        Ok(())
    }

    /// Checks that all transactions are whole, once clients have read everything.
    pub(in crate::cluster) fn check_all(&self) -> Result<(), Violation> {
        for (number, Transaction { commit, records, .. }) in &self.by_number {
            let missing = records.iter().find(|(_, is_seen)| !**is_seen);
            let is_any_seen = records.values().any(|is_seen| *is_seen);
            if let Some((value, _)) = missing
                && (*commit == Commit::Acknowledged || is_any_seen)
            {
                let reason = format!("{value:x} of transaction {number:x} is missing, whose commit is {commit:?}");
                return Err(Violation::new(ViolationKind::TransactionIncomplete, reason));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicId;

    use super::*;

    const KEY: TopicIdPartition = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };

    fn read(transactions: &mut Transactions, to: Offset, records: &[(Offset, u64)]) -> Result<(), Violation> {
        transactions.observe(&Observation::ReadCommitted { key: KEY, from: 0, to, records: records.to_vec() })
    }

    fn sent() -> Transactions {
        let mut transactions = Transactions::default();
        let sent = Observation::SentInTransaction { transaction: 1, values: vec![70, 71] };
        transactions.observe(&sent).expect("noted");
        transactions
    }

    #[test]
    fn only_whole_committed_transactions_may_be_read() {
        let mut transactions = sent();
        read(&mut transactions, 3, &[(0, 70), (1, 71)]).expect_err("it is open");
        let mut transactions = sent();
        transactions.observe(&Observation::CommitSent(1)).expect("noted");
        transactions.check_all().expect("its outcome is unknown");
        read(&mut transactions, 1, &[(0, 70)]).expect("it may be committed");
        transactions.check_all().expect_err("a record is missing");
        read(&mut transactions, 3, &[(0, 70), (1, 71)]).expect("complete");
        transactions.check_all().expect("complete");
        read(&mut transactions, 3, &[(0, 70)]).expect_err("another record was there");
        transactions.observe(&Observation::CommitRefused(1)).expect_err("it was read");
        let mut transactions = sent();
        transactions.observe(&Observation::CommitAcknowledged(1)).expect("noted");
        transactions.check_all().expect_err("its records are missing");
    }

    #[test]
    fn the_offset_of_a_group_is_that_of_the_last_committed_transaction() {
        let mut transactions = Transactions::default();
        let group: Arc<str> = "g".into();
        let mut observe = |observation| transactions.observe(&observation);
        let sent = |transaction| Observation::OffsetInTransaction { transaction, group: Arc::clone(&group) };
        let fetch = |is_stable| Observation::ProcessedOffsetFetchSent { group: Arc::clone(&group), is_stable };
        let fetched = |offset| Observation::ProcessedOffsetFetched { group: Arc::clone(&group), offset };
        observe(fetch(true)).expect("noted");
        observe(fetched(-1)).expect("there is none");
        observe(sent(5)).expect("noted");
        observe(fetched(5)).expect_err("the transaction is open");
        observe(Observation::CommitSent(5)).expect("noted");
        observe(fetched(5)).expect("it may be committed");
        observe(Observation::CommitAcknowledged(5)).expect("noted");
        observe(fetched(-1)).expect("the request is older");
        observe(fetch(false)).expect("noted");
        observe(fetched(-1)).expect("the markers may be missing");
        observe(fetch(true)).expect("noted");
        observe(fetched(-1)).expect_err("the offset is committed");
        observe(sent(6)).expect("noted");
        observe(Observation::CommitSent(6)).expect("noted");
        observe(fetched(6)).expect("it may be committed");
        observe(Observation::CommitRefused(6)).expect_err("a client has seen it");
    }
}
