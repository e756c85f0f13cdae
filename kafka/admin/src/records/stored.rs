// SPDX-License-Identifier: Apache-2.0
//! Reads whole records by their addresses.

use std::ops::ControlFlow;
use std::time::Duration;

use odradek_client::{Client, Position};
use odradek_model::{TopicName, TopicPartition};

use super::mask::{Masked, TopicMask};
use super::ranges::Ranges;
use super::record::RecordId;
use super::scan::Scan;
use crate::Error;

/// Calls `convert` with one record. `None` if the offset has no committed record; [`missing_record`] says why.
///
/// # Errors
/// Fails if the partition does not exist, its leader is unavailable, the account may not read the topic, or the batch
/// is unreadable.
pub async fn read_one<T>(
    client: Client,
    topic: &TopicName,
    id: RecordId,
    mask: &TopicMask,
    mut convert: impl FnMut(&TopicPartition, &Masked<'_>) -> T,
) -> Result<Option<T>, Error> {
    let mut scan = Scan::new(client, topic.clone());
    let stored = scan.ranges(&[id.partition], Position::Beginning).await?;
    read_stored(&mut scan, &stored, id, mask, &mut convert).await
}

/// As [`read_one`]. `stored` has the offsets of the record's partition.
pub(super) async fn read_stored<T>(
    scan: &mut Scan,
    stored: &Ranges,
    id: RecordId,
    mask: &TopicMask,
    convert: &mut impl FnMut(&TopicPartition, &Masked<'_>) -> T,
) -> Result<Option<T>, Error> {
    if !stored.get(id.partition).is_some_and(|range| range.contains(&id.offset)) {
        return Ok(None);
    }
    let (partition, mut converted) = (scan.partition(id.partition), None);
    scan.assign(Ranges::from_iter([(id.partition, id.offset..id.offset + 1)]));
    while !scan.unread().is_empty() {
        for mut fetched in scan.fetch(Duration::ZERO).await? {
            let read = scan.read(&mut fetched, mask, |record| {
                converted = (record.offset == id.offset).then(|| convert(&partition, &record));
                ControlFlow::Continue(())
            });
            let _ = read.await?;
        }
    }
    Ok(converted)
}

/// The message for an address without a record.
pub fn missing_record(topic: &TopicName, id: RecordId) -> String {
    format!(
        "partition {} of topic {topic} has no record at offset {}: the offset is not written or committed yet, belongs \
         to an aborted transaction or a transaction marker, or was removed by retention or compaction",
        id.partition, id.offset
    )
}
