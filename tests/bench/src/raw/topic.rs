// SPDX-License-Identifier: Apache-2.0
//! A topic whose partitions all have the same leader, so that one request can write to all of them.

use super::batch::Batch;
use super::messages::{TIMEOUT, TIMEOUT_MS, start_request};
use super::producers::Producer;
use super::sockets::Socket;
use anyhow::{Context, Result, ensure};
use odradek_harness::codec::{FrameReader, FrameWriter};
use odradek_harness::{BrokerProcesses, eventually};
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;

/// The special timestamps of ListOffsets.
#[derive(Clone, Copy, Debug)]
pub(crate) enum OffsetSpec {
    Latest = -1,
    Earliest = -2,
    EarliestLocal = -4,
    /// The offset of the last uploaded record, or -1.
    LatestTiered = -5,
}

/// A topic whose partitions all have the same replicas.
#[derive(Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(super) partitions: i32,
    leader: SocketAddr,
}

impl Topic {
    /// Creates the topic with a replica of each partition on each broker.
    pub(crate) fn create(
        brokers: &BrokerProcesses,
        name: String,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        Self::create_on(brokers, &brokers.ids(), name, partitions, settings)
    }

    /// Creates the topic (CreateTopicsRequest.json, version 2), and waits until the leader serves all partitions.
    /// `ids` are the brokers with a replica, of which the first one leads.
    pub(crate) fn create_on(
        brokers: &BrokerProcesses,
        ids: &[i32],
        name: String,
        partitions: i32,
        settings: &[(&str, &str)],
    ) -> Result<Self> {
        let topic = Self { name, partitions, leader: brokers.host(ids[0])?.client };
        // The assignments replace the numbers of partitions and replicas.
        let request = start_request(19, 2).topic(&topic.name).int32(-1).int16(-1);
        let request = request
            .array(0..partitions, |frame, index| frame.int32(index).array(ids.iter().copied(), FrameWriter::int32))
            .array(settings.iter(), |frame, (name, value)| frame.string(name).string(value));
        let response = call(topic.leader, request.int32(TIMEOUT_MS).boolean(false), partitions)?;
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
        let records: i64 = eventually(TIMEOUT, || self.offsets(OffsetSpec::Latest))?.iter().sum();
        ensure!(records == expected as i64, "{} has {records} records, but {expected} were acknowledged", self.name);
        Ok(())
    }

    /// An offset of each partition, as the leader reports it to consumers.
    pub(crate) fn offsets(&self, spec: OffsetSpec) -> Result<Vec<i64>> {
        self.list_offsets(self.leader, -1, spec)
    }

    /// The log end offset of each partition on one broker, which may be a follower.
    pub(crate) fn log_ends_on(&self, broker: SocketAddr) -> Result<Vec<i64>> {
        const DEBUGGING_REPLICA_ID: i32 = -2;
        self.list_offsets(broker, DEBUGGING_REPLICA_ID, OffsetSpec::Latest)
    }

    /// ListOffsetsRequest.json, version 9, with `read_uncommitted` and without leader epochs.
    fn list_offsets(&self, broker: SocketAddr, replica_id: i32, spec: OffsetSpec) -> Result<Vec<i64>> {
        let request = start_request(2, 9).no_tags().int32(replica_id).int8(0);
        let request = request.compact_topic(&self.name).compact_length(self.partitions as usize);
        let request = (0..self.partitions)
            .fold(request, |frame, index| frame.int32(index).int32(-1).int64(spec as i64).no_tags());
        let response = call(broker, request.no_tags().no_tags(), self.partitions)?;
        let mut response = FrameReader(&response);
        response.no_tags()?;
        let (_throttle_time, name, _count) = (response.int32()?, response.compact_topic()?, response.compact_length()?);
        let mut offsets = Vec::new();
        for _ in 0..self.partitions {
            let (partition, error, _timestamp) = (response.int32()?, response.int16()?, response.int64()?);
            ensure!(error == 0, "ListOffsets of {name}-{partition} failed with error {error}");
            let (offset, _leader_epoch) = (response.int64()?, response.int32()?);
            response.no_tags()?;
            offsets.push(offset);
        }
        Ok(offsets)
    }

    /// Starts to move partition 0 to these brokers (AlterPartitionReassignmentsRequest.json, version 0).
    pub(crate) fn reassign(&self, ids: &[i32]) -> Result<()> {
        let request = start_request(45, 0).no_tags().int32(TIMEOUT_MS).compact_topic(&self.name);
        let request = request.compact_length(1).int32(0).compact_length(ids.len());
        let request = ids.iter().copied().fold(request, FrameWriter::int32);
        let response = call(self.leader, request.no_tags().no_tags().no_tags(), 1)?;
        let mut response = FrameReader(&response);
        response.no_tags()?;
        let (_throttle_time, error, message) = (response.int32()?, response.int16()?, response.compact_string()?);
        ensure!(error == 0, "reassigning {} failed with error {error}: {message}", self.name);
        let (name, _count, _partition) = (response.compact_topic()?, response.compact_length()?, response.int32()?);
        let (error, message) = (response.int16()?, response.compact_string()?);
        ensure!(error == 0, "reassigning {name}-0 failed with error {error}: {message}");
        Ok(())
    }

    pub(super) fn connect(&self) -> Result<TcpStream> {
        TcpStream::connect_timeout(&self.leader, TIMEOUT).context("connecting to the leader")
    }
}

/// Returns the response without its size and correlation id. It may contain the offsets of this number of partitions.
pub(super) fn call(broker: SocketAddr, request: FrameWriter, partitions: i32) -> Result<Vec<u8>> {
    let stream = TcpStream::connect_timeout(&broker, TIMEOUT).with_context(|| format!("connecting to {broker}"))?;
    // Enough for an error message, or for the offsets of all partitions.
    let mut socket = Socket::new(stream, 4_096 + 27 * partitions as usize)?;
    socket.stream.write_all(&request.finish())?;
    loop {
        if let Some(response) = socket.receive_responses()?.next() {
            return Ok(response.get(8..).context("the response is truncated")?.to_vec());
        }
    }
}
