// SPDX-License-Identifier: Apache-2.0
//! A consumer that names all partitions of a topic in each Fetch, which a client library does not guarantee.

use super::batch::verify_checksum;
use super::messages::{TIMEOUT, start_request};
use super::sockets::Socket;
use super::topic::Topic;
use anyhow::{Context, Result, ensure};
use odradek_harness::codec::FrameReader;
use std::io::Write;
use std::time::Instant;

/// `fetch.max.wait.ms` of Java's consumer.
const MAX_WAIT_MS: i32 = 500;
/// `fetch.max.bytes` of Java's consumer.
const MAX_BYTES: i32 = 50 << 20;
/// `max.partition.fetch.bytes` of Java's consumer.
const MAX_PARTITION_BYTES: i32 = 1 << 20;

/// Reads each partition from offset 0 to `end` (FetchRequest.json, version 4). Fails if a batch is damaged, skipped or
/// repeated, or if a response exceeds the requested size.
pub(crate) fn read_all(topic: &Topic, end: i64) -> Result<()> {
    let mut positions = vec![0_i64; topic.partitions as usize];
    let mut socket = connect(topic)?;
    let begun = Instant::now();
    loop {
        let unfinished = positions.iter().filter(|position| **position < end).count();
        if unfinished == 0 {
            return Ok(());
        }
        ensure!(begun.elapsed() < TIMEOUT, "{unfinished} partitions were not read to their end within {TIMEOUT:?}");
        fetch(&mut socket, topic, &mut positions)?;
    }
}

/// A consumer that reads a topic from its start with each request.
pub(crate) struct Rereader<'a> {
    topic: &'a Topic,
    socket: Socket,
}

impl<'a> Rereader<'a> {
    pub(crate) fn new(topic: &'a Topic) -> Result<Self> {
        Ok(Self { topic, socket: connect(topic)? })
    }

    /// Sends one request. Fails unless each partition returns records.
    pub(crate) fn read(&mut self) -> Result<()> {
        let mut positions = vec![0; self.topic.partitions as usize];
        fetch(&mut self.socket, self.topic, &mut positions)?;
        ensure!(!positions.contains(&0), "a partition of {} returned no records", self.topic.name);
        Ok(())
    }
}

fn connect(topic: &Topic) -> Result<Socket> {
    // Besides the records, a response has 30 bytes for each partition.
    Socket::new(topic.connect()?, MAX_BYTES as usize + 1_024 + 30 * topic.partitions as usize)
}

/// Sends one request, and advances the positions.
fn fetch(socket: &mut Socket, topic: &Topic, positions: &mut [i64]) -> Result<()> {
    socket.stream.write_all(&fetch_request(&topic.name, positions, MAX_PARTITION_BYTES))?;
    while socket.receive_responses()?.next().is_none() {}
    socket.frames().try_for_each(|response| advance(positions, response))
}

/// A consumer's request for at least one byte, with `read_uncommitted`.
pub(crate) fn fetch_request(topic: &str, positions: &[i64], max_partition_bytes: i32) -> Vec<u8> {
    let request = start_request(1, 4).int32(-1).int32(MAX_WAIT_MS).int32(1).int32(MAX_BYTES).int8(0);
    let request = request.topic(topic).array(positions.iter().enumerate(), |frame, (index, position)| {
        frame.int32(index as i32).int64(*position).int32(max_partition_bytes)
    });
    request.finish()
}

/// Moves the position of each partition past its batches in the response.
pub(crate) fn advance(positions: &mut [i64], response: &[u8]) -> Result<()> {
    let mut response = FrameReader(response);
    let (_size, _correlation_id, _throttle_time) = (response.int32()?, response.int32()?, response.int32()?);
    for _ in 0..response.int32()? {
        let name = response.string()?;
        for _ in 0..response.int32()? {
            let (partition, error) = (response.int32()?, response.int16()?);
            ensure!(error == 0, "Fetch of {name}-{partition} failed with error {error}");
            let (_high_watermark, _last_stable_offset) = (response.int64()?, response.int64()?);
            let (aborted, length) = (response.int32()?, response.int32()?);
            ensure!(aborted <= 0, "{name}-{partition} has aborted transactions");
            let position = positions.get_mut(partition as usize).context("a partition that was not requested")?;
            let batches = response.take(length.max(0) as usize)?;
            *position = end_of_batches(batches, *position).with_context(|| format!("reading {name}-{partition}"))?;
        }
    }
    Ok(())
}

/// The offset after these whole batches, which must continue at `position`.
fn end_of_batches(batches: &[u8], mut position: i64) -> Result<i64> {
    let mut batches = FrameReader(batches);
    while !batches.0.is_empty() {
        let mut header = FrameReader(batches.0);
        let (base_offset, length) = (header.int64()?, usize::try_from(header.int32()?)?);
        ensure!(base_offset == position, "a batch at offset {base_offset} instead of {position}");
        verify_checksum(batches.take(12 + length)?)?;
        // Leader epoch, format, checksum and attributes precede the last offset delta.
        header.take(11)?;
        position += i64::from(header.int32()?) + 1;
    }
    Ok(position)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::batch::{Batch, Codec};

    #[test]
    fn only_consecutive_batches_advance_a_position() {
        let batch = Batch::new(3, 10, Codec::None).unwrap().bytes;
        let at = |offset: i64| [&offset.to_be_bytes()[..], &batch[8..]].concat();
        let ends = [7, 4, 8].map(|second| end_of_batches(&[at(4), at(second)].concat(), 4).ok());
        assert_eq!(ends, [Some(10), None, None]);
    }
}
