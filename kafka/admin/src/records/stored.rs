// SPDX-License-Identifier: Apache-2.0
//! Reads whole records by their addresses.

use std::ops::ControlFlow;
use std::time::Duration;

use odradek_client::{Client, Position, Subject};
use odradek_model::{TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use tokio::time::Instant;

use super::mask::{Masked, TopicMask};
use super::ranges::Ranges;
use super::record::RecordId;
use super::scan::Scan;
use crate::Error;

/// How long a leader may respond with neither the record nor an error, as it does while its object store is down. It is
/// longer than the consumer's retries, whose error names the cause.
const RECORD_TIMEOUT: Duration = Duration::from_secs(90);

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
    let deadline = Instant::now() + RECORD_TIMEOUT;
    while !scan.unread().is_empty() {
        if Instant::now() >= deadline {
            let (subject, code) = (Subject::Partition(partition), ErrorCode::RequestTimedOut.code());
            let message = format!("the leader does not return offset {}; run `odradek health`", id.offset);
            return Err(odradek_client::Error::Refused { subject, code, message: Some(message) }.into());
        }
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
