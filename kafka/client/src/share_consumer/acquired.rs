// SPDX-License-Identifier: Apache-2.0
//! The records of a ShareFetch response that are locked for the member. Its batches can have other records too.

use std::ops::{ControlFlow, RangeInclusive};

use bytes::Bytes;
use odradek_model::{Offset, TopicPartition};
use odradek_wire::messages::AcquiredRecords;
use uuid::Uuid;

use crate::consumer::{ConsumedRecord, Fetched};
use crate::error::Error;

/// Records of one partition. They stay locked until they are acknowledged, their locks expire or the consumer closes.
#[derive(Clone, Debug)]
pub struct Acquired {
    pub(super) leader: i32,
    pub(super) id: (Uuid, i32),
    fetched: Fetched,
    /// Ascending.
    ranges: Vec<AcquiredRecords>,
}

impl Acquired {
    pub(super) fn new(
        leader: i32,
        topic_id: Uuid,
        partition: TopicPartition,
        batches: Bytes,
        mut ranges: Vec<AcquiredRecords>,
    ) -> Self {
        ranges.sort_by_key(|range| range.first_offset);
        let (id, offset) = ((topic_id, partition.partition), ranges.first().map_or(0, |range| range.first_offset));
        Self { leader, id, fetched: Fetched { partition, offset, batches, aborted: Vec::new() }, ranges }
    }

    pub fn partition(&self) -> &TopicPartition {
        &self.fetched.partition
    }

    /// Calls `read` with each record and its delivery count, which starts at 1, until it breaks or fails.
    pub fn for_each<E: From<Error>>(
        &self,
        mut read: impl FnMut(ConsumedRecord<'_>, i16) -> Result<ControlFlow<()>, E>,
    ) -> Result<(), E> {
        let mut ranges = self.ranges.iter().peekable();
        self.fetched.for_each(|record| {
            while ranges.next_if(|range| range.last_offset < record.offset).is_some() {}
            match ranges.peek() {
                Some(range) if range.first_offset <= record.offset => read(record, range.delivery_count),
                Some(_) => Ok(ControlFlow::Continue(())),
                None => Ok(ControlFlow::Break(())),
            }
        })?;
        Ok(())
    }

    /// The acquired offsets without a record: transaction markers, and records that compaction has removed.
    pub(super) fn gaps(&self) -> Result<Vec<RangeInclusive<Offset>>, Error> {
        let mut offsets = Vec::new();
        self.for_each(|record, _| {
            offsets.push(record.offset);
            Ok::<_, Error>(ControlFlow::Continue(()))
        })?;
        let (mut offsets, mut gaps) = (offsets.into_iter().peekable(), Vec::new());
        for range in &self.ranges {
            let mut next = range.first_offset;
            while let Some(offset) = offsets.next_if(|offset| *offset <= range.last_offset) {
                gaps.extend((next < offset).then(|| next..=offset - 1));
                next = offset.saturating_add(1);
            }
            gaps.extend((next <= range.last_offset).then_some(next..=range.last_offset));
        }
        Ok(gaps)
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::TopicName;
    use odradek_records::{BatchBuilder, BatchOptions};

    use super::*;

    #[test]
    fn only_acquired_records_are_read_and_the_other_acquired_offsets_are_gaps() {
        let batches = [0, 6].map(|offset| {
            let mut builder = BatchBuilder::new(BatchOptions::default());
            for _ in 0..4 {
                builder.append(0, None, None, &[]);
            }
            let mut batch = builder.build().to_vec();
            odradek_records::assign(&mut batch, offset, 0, None);
            batch
        });
        let ranges = [(1, 1, 2), (3, 6, 1), (9, 11, 3)].map(|(first_offset, last_offset, delivery_count)| {
            AcquiredRecords { first_offset, last_offset, delivery_count }
        });
        let partition = TopicPartition { topic: TopicName::new("t").unwrap(), partition: 0 };
        let acquired = Acquired::new(0, Uuid::nil(), partition, batches.concat().into(), ranges.into());
        let mut read = Vec::new();
        let outcome = acquired.for_each(|record, count| {
            read.push((record.offset, count));
            Ok::<_, Error>(ControlFlow::Continue(()))
        });
        outcome.unwrap();
        assert_eq!(read, [(1, 2), (3, 1), (6, 1), (9, 3)]);
        assert_eq!(acquired.gaps().unwrap(), [4..=5, 10..=11]);
    }
}
