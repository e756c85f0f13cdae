// SPDX-License-Identifier: Apache-2.0
//! Writes one record, and copies records to another topic.

use std::collections::BTreeSet;

use bytes::Bytes;
use odradek_client::{Acks, Client, NewRecord, Position, TopicWriter};
use odradek_model::{TopicName, TopicPartition};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::mask::{Mask, Masked, TopicMask};
use super::record::RecordId;
use super::scan::Scan;
use super::stored::{missing_record, read_stored};
use crate::position::now_ms;
use crate::{Command, Error};

/// Maximum number of records of a copy. Each takes a Fetch request, and the addresses of all fit into a URL.
pub const MAX_COPY_RECORDS: usize = 100;
/// Maximum size of the records of a copy. All are in memory, so that none is written if one is missing.
pub const MAX_COPY_BYTES: usize = 32 << 20;

/// A record to write.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct WriteRequest {
    /// The key. By default null.
    pub key: Option<String>,
    /// The value. Null deletes the key in a compacted topic.
    pub value: Option<String>,
    /// Encodes the key, which is JSON: `latest` or a version of the subject `TOPIC-key`, or `id:N`.
    pub key_schema: Option<String>,
    /// Encodes the value, which is JSON: `latest` or a version of the subject `TOPIC-value`, or `id:N`.
    pub value_schema: Option<String>,
    /// The headers.
    #[serde(default)]
    pub headers: Vec<NewHeader>,
    /// By default the key determines the partition, as in Kafka's Java client.
    pub partition: Option<i32>,
}

/// A header of a record to write.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewHeader {
    /// The name.
    pub key: String,
    /// The value.
    pub value: String,
}

/// Where a record was written.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct WrittenRecord {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Offset in the partition; -1 if the broker has confirmed a repeated request without it.
    pub offset: i64,
}

impl WriteRequest {
    /// The record with the present time, before it is encoded.
    pub fn record(&self) -> NewRecord {
        let bytes = |text: &String| Bytes::from(text.clone());
        NewRecord {
            key: self.key.as_ref().map(bytes),
            value: self.value.as_ref().map(bytes),
            headers: self.headers.iter().map(|header| (bytes(&header.key), Some(bytes(&header.value)))).collect(),
            timestamp: now_ms(),
        }
    }

    /// The command that writes this record.
    pub fn command(&self, topic: &TopicName) -> Command {
        let command = Command::new("produce")
            .argument(topic)
            .options("--key", &self.key)
            .option("--value", self.value.as_deref().unwrap_or_default())
            .options("--key-schema", &self.key_schema)
            .options("--value-schema", &self.value_schema)
            .options("--header", self.headers.iter().map(|header| format!("{}={}", header.key, header.value)))
            .options("--partition", self.partition);
        if self.value.is_none() { command.flag("--empty-as-null") } else { command }
    }
}

/// Writes a record exactly once, to all in-sync replicas.
///
/// # Errors
/// Fails if the topic or the partition does not exist, or if the leader rejects the record or does not acknowledge it
/// in time.
pub async fn write(
    client: &mut Client,
    topic: &TopicName,
    partition: Option<i32>,
    record: NewRecord,
) -> Result<WrittenRecord, Error> {
    let mut producer = TopicWriter::new(client, topic.clone(), partition, Acks::All).await?;
    producer.write(vec![record]).await?;
    let written = producer.written().first_key_value();
    let (partition, offset) = written.map_or((-1, -1), |(partition, written)| (*partition, written.first_offset));
    Ok(WrittenRecord { topic: topic.to_string(), partition, offset })
}

/// Records to copy to another topic.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CopyRequest {
    /// The topic to write to. It must exist.
    pub target: String,
    /// The records, each as `PARTITION:OFFSET`; at most 100.
    pub records: BTreeSet<RecordId>,
}

/// The result of a copy.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Copied {
    /// The topic that was read.
    pub source: String,
    /// The topic that was written.
    pub target: String,
    /// Number of records.
    pub records: usize,
}

impl CopyRequest {
    /// The command that copies these records.
    pub fn command(&self, source: &TopicName, masks: &[Mask]) -> Command {
        let command = Command::new("copy").argument(source).argument(&self.target).options("--record", &self.records);
        command.options("--mask", masks.iter().filter(|mask| mask.applies_to(source)))
    }
}

/// Copies records with their keys and headers, after the masks of the source were applied. The key determines the
/// partition. The copies have the current time: with the original one, retention could delete them at once.
///
/// # Errors
/// Fails if the target's name is invalid, the selection is empty or too large, or a record cannot be read or written.
/// If only some records were written, [`Error::Conflict`] says how many.
pub async fn copy(client: Client, source: &TopicName, request: &CopyRequest, masks: &[Mask]) -> Result<Copied, Error> {
    let target = TopicName::new(&request.target).map_err(|error| Error::invalid("target", error))?;
    if !(1..=MAX_COPY_RECORDS).contains(&request.records.len()) {
        return Err(Error::invalid("records", format!("choose 1 to {MAX_COPY_RECORDS} records")));
    }
    let mut scan = Scan::new(client, source.clone());
    let mut producer = TopicWriter::new(&scan.client, target.clone(), None, Acks::All).await?;
    let records = read_all(&mut scan, &request.records, &TopicMask::new(masks, source)).await?;
    let count = records.len();
    if let Err(error) = producer.write(records).await {
        let (error, written) = (Error::from(error), producer.written().values().map(|part| part.records).sum::<u64>());
        if written == 0 {
            return Err(error);
        }
        return Err(Error::Conflict(format!("copied only {written} of {count} records to {target}: {error}")));
    }
    Ok(Copied { source: source.to_string(), target: target.to_string(), records: count })
}

async fn read_all(scan: &mut Scan, ids: &BTreeSet<RecordId>, mask: &TopicMask) -> Result<Vec<NewRecord>, Error> {
    let partitions: Vec<i32> = ids.iter().map(|id| id.partition).collect();
    let stored = scan.ranges(&partitions, Position::Beginning).await?;
    let (mut records, mut size, timestamp) = (Vec::new(), 0, now_ms());
    for id in ids {
        let mut convert = |_: &TopicPartition, record: &Masked<'_>| {
            let length = |bytes: Option<&[u8]>| bytes.map_or(0, <[u8]>::len);
            let in_memory = size_of::<(Bytes, Option<Bytes>)>();
            size += record.headers().map(|header| header.key.len() + length(header.value) + in_memory).sum::<usize>();
            size += length(record.key.as_deref()) + length(record.value.as_deref());
            let copied = Bytes::copy_from_slice;
            (size <= MAX_COPY_BYTES).then(|| NewRecord {
                key: record.key.as_deref().map(copied),
                value: record.value.as_deref().map(copied),
                headers: record.headers().map(|header| (copied(header.key), header.value.map(copied))).collect(),
                timestamp,
            })
        };
        let Some(record) = read_stored(scan, &stored, *id, mask, &mut convert).await? else {
            return Err(Error::Conflict(format!("{}; nothing was copied", missing_record(&scan.topic, *id))));
        };
        let too_large = || format!("the records have more than {} MiB; choose fewer", MAX_COPY_BYTES >> 20);
        records.push(record.ok_or_else(|| Error::invalid("records", too_large()))?);
    }
    Ok(records)
}
