// SPDX-License-Identifier: Apache-2.0
//! Frames of Kafka's protocol whose tagged fields are absent or empty, and Produce of version 7 for one topic
//! (ProduceRequest.json, ProduceResponse.json). Each frame includes its size.

use anyhow::{Context, Result, bail, ensure};
use std::ops::Range;
use std::time::Duration;

/// Timeout of each request and of each operation on a socket. A cold JVM needs half a minute for a backlog.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(2);
/// The position of the correlation id in a request.
pub(crate) const CORRELATION_ID: Range<usize> = 8..12;

/// Encodes a frame. The default value encodes a part of one.
#[derive(Default)]
pub(crate) struct FrameWriter(Vec<u8>);

impl FrameWriter {
    /// With the correlation id 0.
    pub(crate) fn request(api_key: i16, version: i16) -> Self {
        Self(vec![0; 4]).int16(api_key).int16(version).int32(0).string("bench")
    }

    pub(crate) fn response(correlation_id: i32) -> Self {
        Self(vec![0; 4]).int32(correlation_id)
    }

    fn put(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub(crate) fn boolean(self, value: bool) -> Self {
        self.put(&[value.into()])
    }

    pub(crate) fn int8(self, value: i8) -> Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn int16(self, value: i16) -> Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn int32(self, value: i32) -> Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn int64(self, value: i64) -> Self {
        self.put(&value.to_be_bytes())
    }

    pub(crate) fn string(self, value: &str) -> Self {
        self.int16(value.len() as i16).put(value.as_bytes())
    }

    pub(crate) fn bytes(self, value: &[u8]) -> Self {
        self.int32(value.len() as i32).put(value)
    }

    pub(crate) fn compact_bytes(self, value: &[u8]) -> Self {
        self.compact_length(value.len()).put(value)
    }

    pub(crate) fn timeout(self) -> Self {
        self.int32(TIMEOUT.as_millis() as i32)
    }

    /// Starts an array of one topic.
    pub(crate) fn topic(self, name: &str) -> Self {
        self.int32(1).string(name)
    }

    pub(crate) fn array<T>(self, items: impl ExactSizeIterator<Item = T>, put: impl FnMut(Self, T) -> Self) -> Self {
        let frame = self.int32(items.len() as i32);
        items.fold(frame, put)
    }

    /// Ends the header or a structure in a flexible version (KIP-482).
    pub(crate) fn no_tags(self) -> Self {
        self.int8(0)
    }

    /// The length of an array or a string in a flexible version.
    pub(crate) fn compact_length(mut self, length: usize) -> Self {
        let mut rest = length + 1;
        while rest >= 0x80 {
            self.0.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        self.put(&[rest as u8])
    }

    /// Starts an array of one topic in a flexible version.
    pub(crate) fn compact_topic(self, name: &str) -> Self {
        self.compact_length(1).compact_length(name.len()).put(name.as_bytes())
    }

    /// Returns the bytes without setting a size.
    pub(crate) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        let size = self.0.len() as u32 - 4;
        self.0[..4].copy_from_slice(&size.to_be_bytes());
        self.0
    }
}

/// The unread part of a frame.
pub(crate) struct FrameReader<'a>(pub(crate) &'a [u8]);

impl<'a> FrameReader<'a> {
    /// Starts a response whose first fields are the throttle time and an error code, which must be 0.
    pub(crate) fn after_throttle_time(response: &'a [u8], api: &str) -> Result<Self> {
        let mut response = Self(response);
        response.int32()?;
        response.no_error(api)?;
        Ok(response)
    }

    /// Reads an error code, which must be 0.
    pub(crate) fn no_error(&mut self, api: &str) -> Result<()> {
        let error = self.int16()?;
        ensure!(error == 0, "{api} failed with error {error}");
        Ok(())
    }

    pub(crate) fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        self.0.split_off(..bytes).context("the frame is truncated")
    }

    pub(crate) fn int16(&mut self) -> Result<i16> {
        Ok(i16::from_be_bytes(self.take(2)?.try_into()?))
    }

    pub(crate) fn int32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }

    pub(crate) fn int64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into()?))
    }

    /// Null is returned as an empty string.
    pub(crate) fn string(&mut self) -> Result<&'a str> {
        let length = self.int16()?.max(0);
        Ok(std::str::from_utf8(self.take(length as usize)?)?)
    }

    /// Starts an array of one topic, and returns its name.
    pub(crate) fn topic(&mut self) -> Result<&'a str> {
        ensure!(self.int32()? == 1, "the frame does not have one topic");
        self.string()
    }

    /// Ends the header or a structure in a flexible version.
    pub(crate) fn no_tags(&mut self) -> Result<()> {
        ensure!(self.take(1)? == [0], "the frame has tagged fields");
        Ok(())
    }

    /// The length of an array or a string in a flexible version. Null counts as empty.
    pub(crate) fn compact_length(&mut self) -> Result<usize> {
        let mut value = 0_usize;
        for shift in (0..32).step_by(7) {
            let byte = self.take(1)?[0];
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value.saturating_sub(1));
            }
        }
        bail!("a length has more than 5 bytes")
    }

    pub(crate) fn compact_string(&mut self) -> Result<&'a str> {
        let length = self.compact_length()?;
        Ok(std::str::from_utf8(self.take(length)?)?)
    }

    /// Starts an array of one topic in a flexible version, and returns its name.
    pub(crate) fn compact_topic(&mut self) -> Result<&'a str> {
        ensure!(self.compact_length()? == 1, "the frame does not have one topic");
        self.compact_string()
    }
}

/// A request with `acks=all` that has the batch for each of the partitions.
pub(crate) fn produce_request(topic: &str, partitions: Range<i32>, batch: &[u8]) -> Vec<u8> {
    // No transactional id.
    let frame = FrameWriter::request(0, 7).int16(-1).int16(-1).timeout().topic(topic);
    frame.array(partitions, |frame, partition| frame.int32(partition).int32(batch.len() as i32).put(batch)).finish()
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
