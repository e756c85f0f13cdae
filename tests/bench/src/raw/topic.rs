// SPDX-License-Identifier: Apache-2.0
//! A topic whose partitions all have broker 0 as their leader, so that one request can write to all of them.

use super::batch::Batch;
use super::messages::{FrameReader, FrameWriter, TIMEOUT};
use super::producers::Producer;
use super::sockets::Socket;
use anyhow::{Context, Result, ensure};
use odradek_harness::{BrokerProcesses, eventually};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;

/// A topic with a replica of each partition on each broker.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    partitions: i32,
    leader: SocketAddr,
}

impl Topic {
    /// Creates the topic (CreateTopicsRequest.json, version 2), and waits until the leader serves all partitions.
    pub(crate) fn create(
        brokers: &BrokerProcesses,
        name: String,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let (topic, ids) = (Self { name, partitions, leader: brokers.host(0)?.client }, brokers.ids());
        // The assignments replace the numbers of partitions and replicas.
        let request = FrameWriter::request(19, 2).topic(&topic.name).int32(-1).int16(-1);
        let request = request
            .array(0..partitions, |frame, index| frame.int32(index).array(ids.iter().copied(), FrameWriter::int32))
            .array(settings.iter(), |frame, (name, value)| frame.string(name).string(value));
        let response = topic.call(request.timeout().boolean(false))?;
        let mut response = FrameReader(&response);
        let (_throttle_time, name, error) = (response.int32()?, response.topic()?, response.int16()?);
        ensure!(error == 0, "creating {name} failed with error {error}: {}", response.string()?);
        topic.verify_records(0)?;
        Ok(topic)
    }

    /// Connects a producer, which writes its first request.
    pub(crate) fn start_producer(&self, partitions: Range<i32>, batch: &Batch) -> Result<Producer> {
        let mut producer = Producer::new(self.connect()?, &self.name, partitions, batch)?;
        producer.produce()?;
        Ok(producer)
    }

    /// Waits until the leader serves all partitions. Fails unless they have `expected` committed records together.
    pub(crate) fn verify_records(&self, expected: usize) -> Result<()> {
        let records = eventually(TIMEOUT, || self.sum_end_offsets())?;
        ensure!(records == expected as i64, "{} has {records} records, but {expected} were acknowledged", self.name);
        Ok(())
    }

    /// ListOffsetsRequest.json, version 1: as a consumer, for the latest offsets.
    fn sum_end_offsets(&self) -> Result<i64> {
        let request = FrameWriter::request(2, 1).int32(-1).topic(&self.name);
        let response = self.call(request.array(0..self.partitions, |frame, index| frame.int32(index).int64(-1)))?;
        let mut response = FrameReader(&response);
        let (name, _count, mut sum) = (response.topic()?, response.int32()?, 0);
        for _ in 0..self.partitions {
            let (partition, error, _timestamp) = (response.int32()?, response.int16()?, response.int64()?);
            ensure!(error == 0, "ListOffsets of {name}-{partition} failed with error {error}");
            sum += response.int64()?;
        }
        Ok(sum)
    }

    fn connect(&self) -> Result<TcpStream> {
        TcpStream::connect_timeout(&self.leader, TIMEOUT).context("connecting to the leader")
    }

    /// Returns the response without its size and correlation id.
    fn call(&self, request: FrameWriter) -> Result<Vec<u8>> {
        // Enough for an error message, or for the offsets of all partitions.
        let mut socket = Socket::new(self.connect()?, 4_096 + 22 * self.partitions as usize)?;
        socket.stream.write_all(&request.finish())?;
        loop {
            if let Some(response) = socket.receive_responses()?.next() {
                return Ok(response.get(8..).context("the response is truncated")?.to_vec());
            }
        }
    }
}
