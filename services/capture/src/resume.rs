// SPDX-License-Identifier: Apache-2.0
//! Decides where a writer begins to read, given the table's position and the topic that has its name now.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};
use std::time::Duration;

use odradek_capture_iceberg::{Environment, Error, LastRecord, PartitionPosition, Position};
use odradek_client::{ConsumedRecord, Isolation};
use odradek_model::{Offset, TopicId};
use twox_hash::XxHash64;

use crate::errors::{stopped, unavailable};
use crate::options::{RestartFrom, TableOptions};
use crate::ports::{Cursor, Fetch, PartitionRead, Source, Topic};

/// How often a record is requested while the leader responds without it. It may have to come from a bucket.
const READ_ATTEMPTS: usize = 20;
const READ_PAUSE: Duration = Duration::from_millis(500);

/// Identifies a record across copies of its topic, which keep timestamp, key and value but not the leader epoch.
pub(crate) fn hash(record: &ConsumedRecord<'_>) -> u64 {
    let key = XxHash64::oneshot(record.timestamp.cast_unsigned(), record.key.unwrap_or_default());
    XxHash64::oneshot(key, record.value.unwrap_or_default())
}

/// Where a writer begins.
pub(crate) struct Start {
    pub(crate) position: Position,
    /// Describes the change, if the table continues with another topic. That has to be committed even without new rows.
    pub(crate) replacement: Option<String>,
}

/// What a topic contains at the offset of a record that was read earlier.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Comparison {
    Same,
    Different,
    Missing,
}

pub(crate) async fn find_start(
    stored: Option<Position>,
    topic: Topic,
    options: &TableOptions,
    source: &mut dyn Source,
    environment: &dyn Environment,
) -> Result<Start, Error> {
    if let Some(position) = stored.as_ref().filter(|stored| stored.topic_id == topic.id) {
        return Ok(Start { position: position.clone(), replacement: None });
    }
    let restart = options.restarts.iter().find(|restart| restart.topic_id == topic.id).filter(|_| stored.is_some());
    let at = |(partition, log): (i32, Range<Offset>)| {
        let next_offset =
            if restart.is_some_and(|restart| restart.from == RestartFrom::End) { log.end } else { log.start };
        (partition, PartitionPosition { next_offset, ..PartitionPosition::default() })
    };
    let all: Vec<i32> = (0..topic.partitions).collect();
    let partitions = bounds(source, topic.id, &all).await?.into_iter().map(at).collect();
    let mut position = Position { topic_id: topic.id, partitions };
    let Some(stored) = stored else { return Ok(Start { position, replacement: None }) };
    let replacement = Some(format!("{} is replaced by {}", stored.topic_id, topic.id));
    if restart.is_some() {
        return Ok(Start { position, replacement });
    }
    for (&partition, old) in &stored.partitions {
        let Some(last) = old.last_record else { continue };
        // A record at or behind the position was lost in a divergence.
        let is_comparable = partition < topic.partitions && last.offset < old.next_offset;
        if !is_comparable || compare(source, environment, topic.id, partition, last).await? != Comparison::Same {
            return Err(stopped(format!(
                "topic {} has the id {new}, but the table was written from {}, and partition {partition} does not contain \
                 the table's last record at offset {}; to add the new topic's records to this table, pass \
                 --restart={new}=beginning or --restart={new}=end",
                options.topic,
                stored.topic_id,
                last.offset,
                new = topic.id,
            )));
        }
        // The copy has its own leader epochs, and may have records where the original had markers.
        let behind = PartitionPosition { next_offset: last.offset + 1, leader_epoch: None, last_record: Some(last) };
        position.partitions.insert(partition, behind);
    }
    Ok(Start { position, replacement })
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

/// Reads the record at the offset of `last` again.
pub(crate) async fn compare(
    source: &mut dyn Source,
    environment: &dyn Environment,
    topic_id: TopicId,
    partition: i32,
    last: LastRecord,
) -> Result<Comparison, Error> {
    let cursors = BTreeMap::from([(partition, Cursor { offset: last.offset, last_epoch: None })]);
    let fetch = Fetch { topic_id, isolation: Isolation::ReadUncommitted, cursors };
    for _ in 0..READ_ATTEMPTS {
        match source.fetch(&fetch).await.remove(&partition) {
            Some(PartitionRead::Records { batches: Some(batches), .. }) => {
                let mut comparison = Comparison::Missing;
                let read = batches.for_each(|record| {
                    if record.offset == last.offset {
                        comparison = if hash(&record) == last.hash { Comparison::Same } else { Comparison::Different };
                    }
                    Ok::<_, odradek_client::Error>(ControlFlow::Break(()))
                });
                return read.map(|_| comparison).map_err(|error| stopped(error.to_string()));
            }
            Some(PartitionRead::Records { end, .. }) if end <= last.offset => return Ok(Comparison::Missing),
            Some(PartitionRead::OutOfRange | PartitionRead::Diverged { .. }) => return Ok(Comparison::Missing),
            Some(PartitionRead::Failed(error)) => return Err(error),
            Some(PartitionRead::Records { .. }) | None => environment.sleep(READ_PAUSE).await,
        }
    }
    Err(unavailable(format!("the leader of partition {partition} has not returned offset {} in time", last.offset)))
}
