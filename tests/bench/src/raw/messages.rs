// SPDX-License-Identifier: Apache-2.0
//! The header of the benchmark's requests, and Produce of version 7 for one topic (ProduceRequest.json,
//! ProduceResponse.json). Each frame includes its size.

use anyhow::{Result, ensure};
use odradek_harness::codec::{FrameReader, FrameWriter};
use std::ops::Range;
use std::time::Duration;

/// Timeout of each request and of each operation on a socket. A cold JVM needs half a minute for a backlog.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(2);
pub(crate) const TIMEOUT_MS: i32 = TIMEOUT.as_millis() as i32;
/// The position of the correlation id in a request.
pub(crate) const CORRELATION_ID: Range<usize> = 8..12;

/// Starts a request of the benchmark, with the correlation id 0.
pub(crate) fn start_request(api_key: i16, version: i16) -> FrameWriter {
    FrameWriter::request(api_key, version, Some("bench"))
}

/// A request with `acks=all` that has the batch for each of the partitions.
pub(crate) fn produce_request(topic: &str, partitions: Range<i32>, batch: &[u8]) -> Vec<u8> {
    transactional_produce_request(None, topic, partitions, batch)
}

/// As [`produce_request`], with a transactional id.
pub(crate) fn transactional_produce_request(
    id: Option<&str>,
    topic: &str,
    partitions: Range<i32>,
    batch: &[u8],
) -> Vec<u8> {
    let frame = start_request(0, 7).nullable_string(id).int16(-1).int32(TIMEOUT_MS).topic(topic);
    frame.array(partitions, |frame, partition| frame.int32(partition).bytes(batch)).finish()
}

/// Calls `append` with each partition of a request and its batch; it returns the base offset. Returns the response.
pub(crate) fn serve_produce<'a>(
    request: &'a [u8],
    mut append: impl FnMut(usize, &'a [u8]) -> Result<i64>,
) -> Result<Vec<u8>> {
    let mut request = FrameReader(request);
    request.take(CORRELATION_ID.start)?;
    let (correlation_id, _client_id, _transactional_id) = (request.int32()?, request.string()?, request.string()?);
    let (_acks, _timeout, topic, partitions) = (request.int16()?, request.int32()?, request.topic()?, request.int32()?);
    // The capacity is enough for one partition.
    let mut response =
        FrameWriter(Vec::with_capacity(128)).int32(0).int32(correlation_id).topic(topic).int32(partitions);
    for _ in 0..partitions {
        let (partition, length) = (request.int32()?, request.int32()?);
        let offset = append(partition.try_into()?, request.take(length.try_into()?)?)?;
        response = response.int32(partition).int16(0).int64(offset).int64(-1).int64(0);
    }
    Ok(response.int32(0).finish())
}

/// Checks the responses of a connection that repeats one Produce request, with the correlation ids 0, 1 and so on.
#[derive(Debug)]
pub(crate) struct ResponseChecker {
    partitions: Range<i32>,
    records: i64,
    /// For each partition, the correlation id of its last batch and the offset after that batch.
    last: Vec<(i32, i64)>,
    /// The number of correct responses.
    pub(crate) count: i32,
}

impl ResponseChecker {
    /// Each batch has `records` records.
    pub(crate) fn new(partitions: Range<i32>, records: usize) -> Self {
        Self { last: vec![(-1, 0); partitions.len()], partitions, records: records as i64, count: 0 }
    }

    /// Fails unless this is the next response, and has each partition once, without an error and with new offsets.
    pub(crate) fn check(&mut self, response: &[u8]) -> Result<()> {
        let mut response = FrameReader(response);
        let (_size, id, topic, count) = (response.int32()?, response.int32()?, response.topic()?, response.int32()?);
        ensure!(id == self.count, "response {id} instead of {}", self.count);
        ensure!(count as usize == self.last.len(), "a response with {count} of {} partitions", self.last.len());
        for _ in 0..count {
            let (partition, error, offset) = (response.int32()?, response.int16()?, response.int64()?);
            let (_append_time, _log_start) = (response.int64()?, response.int64()?);
            ensure!(error == 0, "Produce to {topic}-{partition} failed with error {error}");
            ensure!(self.partitions.contains(&partition), "{topic}-{partition} was not in the request");
            let last = &mut self.last[(partition - self.partitions.start) as usize];
            ensure!(id > last.0 && offset >= last.1, "{topic}-{partition} acknowledged offset {offset} twice");
            *last = (id, offset.saturating_add(self.records));
        }
        self.count += 1;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(id: i32, partitions: Range<i32>, offset: i64) -> Vec<u8> {
        let mut request = produce_request("t", partitions, b"batch");
        request[CORRELATION_ID].copy_from_slice(&id.to_be_bytes());
        serve_produce(&request, |_, _| Ok(offset)).unwrap()
    }

    #[test]
    fn only_a_complete_acknowledgement_of_new_offsets_counts() {
        let is_accepted = |second: &[u8]| {
            let mut checker = ResponseChecker::new(0..2, 10);
            checker.check(&response(0, 0..2, 0)).unwrap();
            checker.check(second).is_ok()
        };
        let mut correct = response(1, 0..2, 10);
        assert!(is_accepted(&correct));
        for wrong in [response(2, 0..2, 10), response(1, 0..1, 10), response(1, 1..3, 10), response(1, 0..2, 9)] {
            assert!(!is_accepted(&wrong), "{wrong:?}");
        }
        let last_error = correct.len() - 29;
        assert!(!is_accepted(&correct[..last_error]));
        correct[last_error] = 6;
        assert!(!is_accepted(&correct));
    }
}
