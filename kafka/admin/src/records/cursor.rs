// SPDX-License-Identifier: Apache-2.0
//! Reads fixed ranges of offsets in short steps, for operations that do other work between the steps.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use odradek_client::{Client, ConsumedRecord, Fetched, Isolation, Position};
use odradek_model::{Offset, TopicName};
use tokio::time::Instant;

use super::mask::TopicMask;
use super::ranges::Ranges;
use super::scan::Scan;
use crate::Error;

/// A step visits no further record after this time, so that its caller can check a deadline despite a slow filter.
const STEP_TIME: Duration = Duration::from_millis(250);
/// How long a step waits for records that existed at the start. The consumer reports a failed leader after a minute, so
/// this ends only the wait for records that a truncation has removed, or that tiered storage does not supply.
const FETCH_TIMEOUT: Duration = Duration::from_secs(90);

/// The offsets that each partition of a topic holds now, up to its first open transaction.
pub(crate) async fn stored_ranges(client: &Client, topic: &TopicName) -> Result<BTreeMap<i32, Range<Offset>>, Error> {
    let mut client = connect(client).await?;
    let partitions = client.leaders(std::slice::from_ref(topic)).await?.into_keys().collect();
    let starts = client.offsets(&partitions, Position::Beginning).await?;
    let ends = client.offsets(&partitions, Position::End).await?;
    Ok(starts.iter().filter_map(|(one, start)| Some((one.partition, *start..*ends.get(one)?))).collect())
}

/// A client that reads committed records, with the account and the memory budget of `client`.
async fn connect(client: &Client) -> Result<Client, Error> {
    let mut own = Box::pin(Client::connect(client.config().clone())).await?;
    own.set_memory(client.memory().clone());
    own.set_isolation(Isolation::ReadCommitted);
    Ok(own)
}

/// Reads the committed records in some ranges of a topic.
#[derive(Debug)]
pub(crate) struct Cursor {
    scan: Scan,
    /// The unread part of the last response.
    fetched: Vec<Fetched>,
}

impl Cursor {
    pub(crate) async fn open(client: &Client, topic: &TopicName, ranges: Ranges) -> Result<Self, Error> {
        let mut scan = Scan::new(connect(client).await?, topic.clone());
        scan.assign(ranges);
        Ok(Self { scan, fetched: Vec::new() })
    }

    pub(crate) fn unread(&self) -> &Ranges {
        self.scan.unread()
    }

    /// Calls `visit` with the next records of one partition and with its index, until `visit` breaks. The caller must apply
    /// `mask` before it shows or filters a record. Can be cancelled without losing records.
    pub(crate) async fn step(
        &mut self,
        mask: &TopicMask,
        mut visit: impl FnMut(i32, ConsumedRecord<'_>) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        let Some(fetched) = self.fetched.last_mut() else { return Box::pin(self.fetch()).await };
        let (partition, mut begun) = (fetched.partition.partition, None);
        let read = self.scan.read_unmasked(fetched, mask, |record| {
            visit(partition, record)?;
            let is_late = begun.get_or_insert_with(Instant::now).elapsed() > STEP_TIME;
            if is_late { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        if read.await?.is_continue() {
            self.fetched.pop();
        }
        Ok(())
    }

    async fn fetch(&mut self) -> Result<(), Error> {
        let begun = Instant::now();
        while self.fetched.is_empty() && !self.unread().is_empty() {
            let before = self.unread().offsets();
            self.fetched = self.scan.fetch(Duration::ZERO).await?;
            let topic = &self.scan.topic;
            if self.fetched.is_empty() && begun.elapsed() > FETCH_TIMEOUT {
                return Err(Error::Conflict(format!(
                    "the leaders of topic {topic} do not return its records; run `odradek health`, and try again"
                )));
            }
            if self.unread().offsets() > before {
                return Err(Error::Conflict(format!("topic {topic} has lost records while it was read; try again")));
            }
        }
        Ok(())
    }
}
