// SPDX-License-Identifier: Apache-2.0
//! The consumers of `odradek perf`. They divide the partitions among themselves, and join no group.
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Instant;

use anyhow::Result;
use futures::future::try_join_all;
use odradek_client::{Client, ClientConfig, Consumer, Error, Fetched};
use odradek_model::{Offset, TopicPartition};
use tokio::task::JoinSet;

use super::tally::SharedTally;
use super::writers::{STAMP_HEADER, Schedule};

pub(super) type Offsets = BTreeMap<TopicPartition, Offset>;

/// What the consumers count.
#[derive(Clone)]
pub(super) enum Goal {
    /// All records before these offsets.
    Until(Offsets),
    /// The records of this schedule, with the time since they were due.
    Follow(Schedule),
}

/// Consumers that are connected to their leaders.
pub(super) struct Readers(Vec<Reader>);

struct Reader {
    client: Client,
    consumer: Consumer,
}

impl Readers {
    /// Lets each consumer fetch once and discard the result, so that no test includes the time for connections.
    pub(super) async fn connect(config: &ClientConfig, count: usize, starts: &Offsets) -> Result<Self> {
        let connect = async |index: usize| -> Result<Reader> {
            let share = starts.iter().skip(index).step_by(count).map(|(partition, start)| (partition.clone(), *start));
            let (mut consumer, mut client) = (Consumer::new(share.collect()), Client::connect(config.clone()).await?);
            consumer.next(&mut client).await?;
            Ok(Reader { client, consumer })
        };
        Ok(Self(try_join_all((0..count.min(starts.len())).map(connect)).await?))
    }

    /// Starts reading. A task ends at its goal or its first error, and dropping the set ends all tasks.
    pub(super) fn start(self, goal: &Goal, tally: &SharedTally) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        for reader in self.0 {
            let (goal, tally) = (goal.clone(), Arc::clone(tally));
            tasks.spawn(async move {
                if let Err(error) = reader.run(&goal, &tally).await {
                    tally.lock().fail(error);
                }
            });
        }
        tasks
    }
}

impl Reader {
    async fn run(mut self, goal: &Goal, tally: &SharedTally) -> Result<(), Error> {
        loop {
            if let Goal::Until(ends) = goal {
                for (partition, end) in ends {
                    if self.consumer.positions().get(partition).is_some_and(|position| position >= end) {
                        self.consumer.remove(partition);
                    }
                }
            }
            if self.consumer.positions().is_empty() {
                return Ok(());
            }
            for fetched in self.consumer.next(&mut self.client).await? {
                self.consumer.advance(&fetched.partition, count(&fetched, goal, tally)?);
            }
            // Retention may have deleted records before they were read. They are just not counted.
            self.consumer.take_skipped();
        }
    }
}

/// Counts the records of a response, and returns the offset behind them.
fn count(fetched: &Fetched, goal: &Goal, tally: &SharedTally) -> Result<Offset, Error> {
    let (mut records, mut bytes, mut due_times) = (0, 0, Vec::new());
    let next = fetched.for_each(|record| {
        let is_counted = match goal {
            Goal::Until(ends) => ends.get(&fetched.partition).is_some_and(|end| record.offset < *end),
            Goal::Follow(schedule) => {
                let stamp = record.headers.iter().find(|header| header.key == STAMP_HEADER);
                let due = stamp.and_then(|header| schedule.read_stamp(header.value?));
                due_times.extend(due);
                due.is_some()
            }
        };
        if is_counted {
            records += 1;
            bytes += record.key.map_or(0, <[u8]>::len) + record.value.map_or(0, <[u8]>::len);
        }
        Ok::<_, Error>(ControlFlow::Continue(()))
    })?;
    let (now, mut tally) = (Instant::now(), tally.lock());
    tally.count(records, bytes as u64, now);
    for due in due_times {
        tally.latencies.add(now - due);
    }
    Ok(next)
}
