// SPDX-License-Identifier: Apache-2.0
//! Topics whose records are only in the bucket, and the requests that read and search them.

use crate::connection::Connection;
use anyhow::{Result, ensure};
use bytes::Bytes;
use odradek_harness::{TIMEOUT, eventually};
use odradek_records::{BatchBuilder, BatchOptions, Compression};
use odradek_wire::Text;
use odradek_wire::messages::{
    EARLIEST_LOCAL_TIMESTAMP, FetchPartition, FetchRequest, FetchTopic, ListOffsetsPartition, ListOffsetsRequest,
    ListOffsetsTopic,
};
use odradek_wire::requests::create_topic;
use std::ops::Range;
use std::time::Duration;

/// The last version of ListOffsets that leaves the timeout of a search to the broker.
pub(crate) const LIST_OFFSETS_VERSION: i16 = 9;
/// Each batch has a large record and then an empty one, so that a search for the second has to read past the first.
pub(crate) const BATCH_RECORDS: i64 = 2;
/// Timeout for the uploads of a topic. Each partition needs about ten fsyncs.
const UPLOAD_TIMEOUT: Duration = Duration::from_mins(5);

const SETTINGS: [(&str, &str); 3] =
    [("remote.storage.enable", "true"), ("local.retention.bytes", "0"), ("retention.ms", "-1")];

/// A tiered topic whose partitions all have the same records. The timestamp of each record equals its offset.
#[derive(Clone, Debug)]
pub(crate) struct TieredTopic {
    pub(crate) name: Text,
    pub(crate) partitions: i32,
    /// The number of batches in each partition.
    pub(crate) batches: i64,
    /// The size of a batch before its compression.
    pub(crate) batch_bytes: usize,
    pub(crate) compression: Compression,
}

impl TieredTopic {
    /// Creates the topic, writes its batches with `produce`, and waits until all of them have left the volume.
    ///
    /// # Errors
    /// The broker rejects a request, or does not upload the records in time.
    pub(crate) fn create(
        &self,
        connection: &mut Connection,
        produce: impl Fn(&mut Connection, &str, i32, &Bytes) -> Result<()>,
    ) -> Result<()> {
        let response =
            connection.call(&create_topic(&self.name, Some(self.partitions), Some(1), SETTINGS, 60_000), 4)?;
        ensure!(response.topics.iter().all(|topic| topic.error_code == 0), "a tiered topic: {response:?}");
        let local_starts = self.list_offsets(0..self.partitions, EARLIEST_LOCAL_TIMESTAMP);
        eventually(TIMEOUT, || expect_offset(connection, &local_starts, 0))?;
        for number in 0..self.batches {
            let mut batch =
                BatchBuilder::new(BatchOptions { compression: self.compression, ..BatchOptions::default() });
            batch.append(number * BATCH_RECORDS, None, Some(&vec![0; self.batch_bytes]), &[]);
            batch.append(number * BATCH_RECORDS + 1, None, None, &[]);
            let records = batch.build();
            (0..self.partitions).try_for_each(|index| produce(connection, &self.name, index, &records))?;
        }
        eventually(UPLOAD_TIMEOUT, || expect_offset(connection, &local_starts, self.batches * BATCH_RECORDS))
    }

    /// A request for one batch of each of these partitions, without a fetch session.
    pub(crate) fn fetch(&self, partitions: Range<i32>, fetch_offset: i64) -> FetchRequest {
        let partition_max_bytes = (self.batch_bytes * 3 / 2) as i32;
        let partition =
            |partition| FetchPartition { partition, fetch_offset, partition_max_bytes, ..Default::default() };
        let partitions = partitions.map(partition).collect();
        let topics = vec![FetchTopic { topic: self.name.clone(), partitions, ..FetchTopic::default() }];
        FetchRequest { max_wait_ms: 500, min_bytes: 1, max_bytes: 50 << 20, topics, ..FetchRequest::default() }
    }

    pub(crate) fn list_offsets(&self, partitions: Range<i32>, timestamp: i64) -> ListOffsetsRequest {
        let partition = |partition_index| ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
        let topics =
            vec![ListOffsetsTopic { name: self.name.clone(), partitions: partitions.map(partition).collect() }];
        ListOffsetsRequest { replica_id: -1, topics, ..ListOffsetsRequest::default() }
    }
}

/// Sends the request, and fails unless the result for each partition is `offset`.
pub(crate) fn expect_offset(connection: &mut Connection, request: &ListOffsetsRequest, offset: i64) -> Result<()> {
    let response = connection.call(request, LIST_OFFSETS_VERSION)?;
    for listed in response.topics.iter().flat_map(|topic| &topic.partitions) {
        ensure!(
            (listed.error_code, listed.offset) == (0, offset),
            "ListOffsets: {listed:?} instead of offset {offset}"
        );
    }
    Ok(())
}
