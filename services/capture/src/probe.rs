// SPDX-License-Identifier: Apache-2.0
//! Asks the leader of one partition about its log, without taking any record into the table.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use odradek_capture_iceberg::{Error, Fingerprint, SeenRecord};
use odradek_client::{ConsumedRecord, Isolation};
use odradek_model::{Offset, TopicId};
use odradek_records::BatchHeader;
use twox_hash::XxHash64;

use crate::errors::{stopped, unavailable};
use crate::ports::{Cursor, Fetch, PartitionRead, Ports, Source};

/// How often a record is requested while the leader responds without it. It may have to come from a bucket.
const READ_ATTEMPTS: usize = 20;
const READ_PAUSE: Duration = Duration::from_millis(500);

/// Identifies a record across copies of its topic, which keep timestamp, key and value but not the leader epoch.
fn fingerprint(record: &ConsumedRecord<'_>) -> Fingerprint {
    let key = XxHash64::oneshot(record.timestamp.cast_unsigned(), record.key.unwrap_or_default());
    Fingerprint { offset: record.offset, hash: XxHash64::oneshot(key, record.value.unwrap_or_default()) as u32 }
}

pub(crate) fn seen(record: &ConsumedRecord<'_>) -> SeenRecord {
    SeenRecord { fingerprint: fingerprint(record), epoch: record.leader_epoch, timestamp_ms: record.timestamp }
}

/// What a topic contains at the offset of a record that was read earlier.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Comparison {
    /// That record, possibly with another leader epoch.
    Same(SeenRecord),
    Different,
    Missing,
}

/// As [`Source::bounds`], but fails if they may belong to another topic than `topic_id`.
pub(crate) async fn bounds(
    source: &mut dyn Source,
    topic_id: TopicId,
    partitions: &[i32],
) -> Result<BTreeMap<i32, Range<Offset>>, Error> {
    let bounds = source.bounds(partitions).await?;
    if source.describe().await?.id == topic_id {
        Ok(bounds)
    } else {
        Err(unavailable("the topic has just been replaced"))
    }
}

pub(crate) struct Probe<'a> {
    pub(crate) ports: &'a mut Ports,
    pub(crate) topic_id: TopicId,
    pub(crate) partition: i32,
}

impl Probe<'_> {
    /// The log start offset and the high watermark.
    pub(crate) async fn bounds(&mut self) -> Result<Range<Offset>, Error> {
        let mut all = bounds(&mut *self.ports.source, self.topic_id, &[self.partition]).await?;
        all.remove(&self.partition).ok_or_else(|| unavailable(format!("partition {} has no offsets", self.partition)))
    }

    /// Fetches until a response `is_enough`.
    async fn fetch(
        &mut self,
        cursor: Cursor,
        isolation: Isolation,
        is_enough: impl Fn(&PartitionRead) -> bool + Send,
    ) -> Result<PartitionRead, Error> {
        let (partition, offset) = (self.partition, cursor.offset);
        let cursors = BTreeMap::from([(partition, cursor)]);
        let fetch = Fetch { topic_id: self.topic_id, isolation, cursors };
        for _ in 0..READ_ATTEMPTS {
            if let Some(read) = self.ports.source.fetch(&fetch).await.remove(&partition).filter(&is_enough) {
                return Ok(read);
            }
            self.ports.environment.sleep(READ_PAUSE).await;
        }
        Err(unavailable(format!("the leader of partition {partition} has not returned offset {offset} in time")))
    }

    /// The leader's response to a cursor, with or without records.
    pub(crate) async fn ask(&mut self, cursor: Cursor) -> Result<PartitionRead, Error> {
        self.fetch(cursor, Isolation::ReadCommitted, |_| true).await
    }

    /// Reads from `offset` on. The response lacks batches only if the log ends there.
    pub(crate) async fn read(&mut self, offset: Offset, isolation: Isolation) -> Result<PartitionRead, Error> {
        let is_enough =
            |read: &PartitionRead| !matches!(read, PartitionRead::Records { batches: None, end, .. } if *end > offset);
        self.fetch(Cursor { offset, last_epoch: None }, isolation, is_enough).await
    }

    /// The first committed record that is left at these offsets. Fails while a transaction among them is open.
    pub(crate) async fn first_record(&mut self, offsets: Range<Offset>) -> Result<Option<SeenRecord>, Error> {
        self.find_record(offsets, ControlFlow::Break(())).await
    }

    /// As [`Self::first_record`], but the last one.
    pub(crate) async fn last_record(&mut self, offsets: Range<Offset>) -> Result<Option<SeenRecord>, Error> {
        self.find_record(offsets, ControlFlow::Continue(())).await
    }

    async fn find_record(
        &mut self,
        mut offsets: Range<Offset>,
        after_record: ControlFlow<()>,
    ) -> Result<Option<SeenRecord>, Error> {
        let mut found = None;
        while !offsets.is_empty() && (found.is_none() || after_record.is_continue()) {
            let next = match self.read(offsets.start, Isolation::ReadCommitted).await? {
                PartitionRead::Records { batches: Some(batches), .. } => {
                    let next = batches.for_each(|record| {
                        let is_wanted = record.offset < offsets.end;
                        found = is_wanted.then(|| seen(&record)).or(found);
                        Ok::<_, odradek_client::Error>(if is_wanted { after_record } else { ControlFlow::Break(()) })
                    });
                    next.map_err(|error| stopped(error.to_string()))?
                }
                PartitionRead::Records { batches: None, .. } => offsets.start,
                PartitionRead::OutOfRange | PartitionRead::Diverged { .. } => self.bounds().await?.start,
                PartitionRead::Failed(error) => return Err(error),
            };
            if next <= offsets.start {
                let (partition, offset) = (self.partition, offsets.start);
                return Err(unavailable(format!("offset {offset} of partition {partition} is not committed yet")));
            }
            offsets.start = next;
        }
        Ok(found)
    }

    /// Reads the record at the offset of `known` again.
    pub(crate) async fn compare(&mut self, known: Fingerprint) -> Result<Comparison, Error> {
        let batches = match self.read(known.offset, Isolation::ReadUncommitted).await? {
            PartitionRead::Records { batches: Some(batches), .. } => batches,
            PartitionRead::Failed(error) => return Err(error),
            _ => return Ok(Comparison::Missing),
        };
        let mut comparison = Comparison::Missing;
        let read = batches.for_each(|record| {
            if fingerprint(&record) == known {
                comparison = Comparison::Same(seen(&record));
            } else if record.offset == known.offset {
                comparison = Comparison::Different;
            }
            Ok::<_, odradek_client::Error>(ControlFlow::Break(()))
        });
        read.map_err(|error| stopped(error.to_string()))?;
        // A marker at that offset belongs to another history too.
        let is_marker = batches.starts_with_aborted(BatchHeader::is_control).is_some();
        Ok(if is_marker { Comparison::Different } else { comparison })
    }
}
