// SPDX-License-Identifier: Apache-2.0
//! What a reader sees of transfers between accounts, and whether it is consistent. `src/bin/transfers.rs` describes the
//! records. Must not depend on the writers or the faults.

use crate::exactly_once::topic::{Isolation, Topic};
use anyhow::{Context, Result, bail, ensure};
use rdkafka::message::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The records of one transfer, which are complete when there are two whose sum is 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Seen {
    records: u32,
    sum: i64,
}

impl Seen {
    fn is_complete(self) -> bool {
        self == Self { records: 2, sum: 0 }
    }
}

/// All transfers that a reader has seen.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Ledger {
    /// By writer and number.
    transfers: BTreeMap<(i32, u32), Seen>,
    /// Those of which the reader has seen a half, or more than the whole.
    incomplete: BTreeSet<(i32, u32)>,
    balances: BTreeMap<String, i64>,
}

impl Ledger {
    fn add<M: Message>(&mut self, message: &M) -> Result<()> {
        let key = std::str::from_utf8(message.key().context("no key")?)?;
        let value = std::str::from_utf8(message.payload().context("no value")?)?;
        let mut fields = value.split(' ');
        let mut field = || fields.next().with_context(|| format!("too few fields in {value:?}"));
        let transfer = (field()?.parse()?, field()?.parse()?);
        let amount: i64 = field()?.parse()?;
        let seen = self.transfers.entry(transfer).or_default();
        seen.records += 1;
        seen.sum += amount;
        if seen.is_complete() {
            self.incomplete.remove(&transfer);
        } else {
            self.incomplete.insert(transfer);
        }
        *self.balances.entry(key.to_owned()).or_default() += amount;
        Ok(())
    }

    /// Checks that there are only whole transfers, each once, and that the sum of all accounts is what it was.
    pub(crate) fn check(&self) -> Result<()> {
        if let Some(transfer) = self.incomplete.first() {
            let (writer, number) = transfer;
            let (count, seen) = (self.incomplete.len(), self.transfers.get(transfer));
            bail!("{count} transfers are not whole, first {number} of writer {writer}: {seen:?}");
        }
        let sum: i64 = self.balances.values().sum();
        ensure!(sum == 0, "the sum of all accounts is {sum}: {:?}", self.balances);
        Ok(())
    }

    /// The number of transfers of a writer.
    ///
    /// # Errors
    /// They are not numbered without gaps.
    pub(crate) fn transfers_of(&self, writer: i32) -> Result<u32> {
        let numbers = self.transfers.range((writer, 0)..=(writer, u32::MAX)).map(|((_, number), _)| *number);
        let mut next = 0;
        for number in numbers {
            ensure!(number == next, "transfer {next} of writer {writer} is missing, and {number} is there");
            next += 1;
        }
        Ok(next)
    }

    /// Reads the topic with `read_committed` from its start until `is_last` accepts what was read. Each moment without half
    /// transfers is a snapshot, and is checked. Returns all that was read, and the number of snapshots.
    ///
    /// Kafka does not write the markers of a transaction to all partitions at the same time, so a reader may see one half of a
    /// transfer before the other, but not for longer than `limit`.
    pub(crate) fn follow(topic: &Topic, limit: Duration, is_last: impl Fn(&Self) -> bool) -> Result<(Self, u32)> {
        let consumer = topic.reader(Isolation::Committed)?;
        let mut ledger = Self::default();
        let (mut snapshots, mut last_snapshot) = (0, Instant::now());
        loop {
            if let Some(Ok(message)) = consumer.poll(Duration::from_millis(20)) {
                ledger.add(&message)?;
                if ledger.incomplete.is_empty() {
                    snapshots += 1;
                }
            }
            if ledger.incomplete.is_empty() || last_snapshot.elapsed() > limit {
                ledger.check().with_context(|| format!("after {snapshots} snapshots"))?;
                last_snapshot = Instant::now();
            }
            if is_last(&ledger) {
                return Ok((ledger, snapshots));
            }
        }
    }

    /// Reads the whole topic, as [`Topic::read`].
    pub(crate) fn read(topic: &Topic, isolation: Isolation, limit: Duration) -> Result<Self> {
        let mut ledger = Self::default();
        topic.read(isolation, limit, |message| ledger.add(message))?;
        Ok(ledger)
    }
}
