// SPDX-License-Identifier: Apache-2.0
//! Single requests to chosen brokers. Real clients hide what the sweep has to see: they retry errors, reset offsets, and
//! choose the replica. Every topic of the sweep has one partition.

use super::wire::Producer;
use anyhow::{Context, Result, ensure};
use odradek_harness::codec::{FrameReader, FrameWriter};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// How long a broker may work on a request. Callers retry.
const REQUEST_TIMEOUT_MS: i32 = 5_000;
const SOCKET_TIMEOUT: Duration = Duration::from_secs(10);
/// More than any partition of the sweep contains.
const MAX_FETCH_BYTES: i32 = 16 << 20;
const TOPIC_ALREADY_EXISTS: i16 = 36;
const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;

/// The receiver of a request.
#[derive(Clone, Copy)]
enum To<'a> {
    Broker(i32),
    /// Each broker in turn, so that a retry reaches another one.
    Any,
    LeaderOf(&'a str),
    GroupCoordinator(&'a str),
    TransactionCoordinator(&'a str),
}

/// What a broker knows about a partition.
#[derive(Debug)]
pub(super) struct Placement {
    pub(super) leader: i32,
    pub(super) leader_epoch: i32,
    pub(super) isr: Vec<i32>,
}

/// The response to a Fetch with `read_committed`.
pub(super) struct Fetched {
    pub(super) error: i16,
    pub(super) high_watermark: i64,
    pub(super) last_stable_offset: i64,
    /// The producer id and the first offset of each aborted transaction.
    pub(super) aborted: Vec<(i64, i64)>,
    pub(super) batches: Vec<u8>,
}

/// A queue worker's session with the leader of one partition.
pub(super) struct ShareSession<'a> {
    pub(super) group: &'a str,
    pub(super) member: String,
    pub(super) topic: &'a str,
    pub(super) topic_id: &'a [u8],
}

/// Connections to the brokers of a cluster. A method makes one attempt, and fails for any error code.
pub(crate) struct Client {
    addresses: Vec<SocketAddr>,
    connections: BTreeMap<i32, TcpStream>,
    turn: usize,
}

impl Client {
    /// The position of an address is the id of its broker.
    pub(crate) fn new(addresses: Vec<SocketAddr>) -> Self {
        Self { addresses, connections: BTreeMap::new(), turn: 0 }
    }

    pub(super) fn brokers(&self) -> std::ops::Range<i32> {
        0..self.addresses.len() as i32
    }

    fn resolve(&mut self, to: To<'_>) -> Result<i32> {
        let (key, key_type) = match to {
            To::Broker(id) => return Ok(id),
            To::Any => {
                self.turn += 1;
                return Ok((self.turn % self.addresses.len()) as i32);
            }
            To::LeaderOf(topic) => return self.leader(topic),
            To::GroupCoordinator(group) => (group, 0),
            To::TransactionCoordinator(id) => (id, 1),
        };
        let response = self.call(To::Any, (10, 1), &FrameWriter::default().string(key).int8(key_type))?;
        let mut fields = FrameReader::after_throttle_time(&response, "FindCoordinator")?;
        let _message = fields.string()?;
        fields.int32()
    }

    /// Sends a request with this API key and version, and returns the response after its correlation id.
    fn call(&mut self, to: To<'_>, (key, version): (i16, i16), body: &FrameWriter) -> Result<Vec<u8>> {
        let broker = self.resolve(to)?;
        let response = self.exchange(broker, &FrameWriter::request(key, version, Some("sweep")).raw(&body.0).finish());
        if response.is_err() {
            self.connections.remove(&broker);
        }
        response.with_context(|| format!("request {key} to broker {broker}"))
    }

    /// As [`Self::call`] for a flexible version. Returns the response after its throttle time.
    fn call_flexible(&mut self, to: To<'_>, api: (i16, i16), body: &FrameWriter) -> Result<Vec<u8>> {
        let response = self.call(to, api, &FrameWriter::default().no_tags().raw(&body.0).no_tags())?;
        let mut fields = FrameReader(&response);
        fields.skip_tags()?;
        fields.int32()?;
        Ok(fields.0.to_vec())
    }

    fn exchange(&mut self, broker: i32, frame: &[u8]) -> Result<Vec<u8>> {
        let address = self.addresses.get(broker as usize).context("there is no such broker")?;
        let stream = match self.connections.entry(broker) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(TcpStream::connect_timeout(address, SOCKET_TIMEOUT)?),
        };
        stream.set_read_timeout(Some(SOCKET_TIMEOUT))?;
        stream.set_write_timeout(Some(SOCKET_TIMEOUT))?;
        stream.write_all(frame)?;
        let mut head = [0; 8];
        stream.read_exact(&mut head)?;
        let size = FrameReader(&head).int32()?;
        ensure!((4..2 * MAX_FETCH_BYTES).contains(&size), "a response of {size} bytes");
        let mut response = vec![0; size as usize - 4];
        stream.read_exact(&mut response)?;
        Ok(response)
    }

    /// The topics in the metadata of a broker.
    pub(super) fn topics(&mut self, broker: i32) -> Result<BTreeMap<String, Placement>> {
        let response = self.call(To::Broker(broker), (3, 7), &FrameWriter::default().int32(-1).int8(0))?;
        let mut fields = FrameReader(&response);
        let _throttle_time = fields.int32()?;
        fields.array(|broker| Ok((broker.int32()?, broker.string()?, broker.int32()?, broker.string()?)))?;
        let (_cluster_id, _controller) = (fields.string()?, fields.int32()?);
        let topics = fields.array(|topic| {
            let (_error, name, _is_internal) = (topic.int16()?, topic.string()?, topic.take(1)?);
            let mut partitions = topic.array(|partition| {
                let (_error, _index, leader) = (partition.int16()?, partition.int32()?, partition.int32()?);
                let leader_epoch = partition.int32()?;
                let (_replicas, isr) = (partition.array(FrameReader::int32)?, partition.array(FrameReader::int32)?);
                let _offline = partition.array(FrameReader::int32)?;
                Ok(Placement { leader, leader_epoch, isr })
            })?;
            Ok((name.to_owned(), partitions.pop().with_context(|| format!("{name} has no partition"))?))
        })?;
        Ok(topics.into_iter().collect())
    }

    pub(crate) fn leader(&mut self, topic: &str) -> Result<i32> {
        let broker = self.resolve(To::Any)?;
        let leader = self.topics(broker)?.get(topic).with_context(|| format!("{topic} is unknown"))?.leader;
        ensure!(leader >= 0, "{topic} has no leader");
        Ok(leader)
    }

    pub(super) fn topic_id(&mut self, topic: &str) -> Result<u128> {
        let body = FrameWriter::default().compact_topic(topic).no_tags().int32(1).int8(-1);
        let response = self.call_flexible(To::Any, (75, 0), &body)?;
        let mut fields = FrameReader(&response);
        fields.compact_length()?;
        fields.no_error("DescribeTopicPartitions")?;
        let _name = fields.compact_bytes()?;
        Ok(u128::from_be_bytes(fields.take(16)?.try_into()?))
    }

    /// Creates a topic with a replica on each broker. Broker 0 is its preferred leader.
    pub(super) fn create_topic(&mut self, topic: &str, settings: &[(&str, &str)]) -> Result<()> {
        let body = FrameWriter::default().int32(1).string(topic).int32(-1).int16(-1).int32(1).int32(0);
        let body = self.brokers().fold(body.int32(self.brokers().end), FrameWriter::int32).int32(settings.len() as i32);
        let body = settings.iter().fold(body, |body, (name, value)| body.string(name).string(value));
        let response = self.call(To::Any, (19, 2), &body.int32(REQUEST_TIMEOUT_MS).int8(0))?;
        let mut fields = FrameReader(&response);
        let (_, _, error, message) = (fields.take(8)?, fields.string()?, fields.int16()?, fields.string()?);
        ensure!([0, TOPIC_ALREADY_EXISTS].contains(&error), "CreateTopics: error code {error}: {message}");
        Ok(())
    }

    pub(super) fn delete_topic(&mut self, topic: &str) -> Result<()> {
        let body = FrameWriter::default().int32(1).string(topic).int32(REQUEST_TIMEOUT_MS);
        let error = last_error(&self.call(To::Any, (20, 1), &body)?)?;
        ensure!([0, UNKNOWN_TOPIC_OR_PARTITION].contains(&error), "DeleteTopics: error code {error}");
        Ok(())
    }

    pub(super) fn set_topic_setting(&mut self, topic: &str, name: &str, value: &str) -> Result<()> {
        let body =
            FrameWriter::default().int32(1).int8(2).string(topic).int32(1).string(name).int8(0).string(value).int8(0);
        let response = self.call(To::Any, (44, 0), &body)?;
        let mut fields = FrameReader(&response);
        let (_, error, message) = (fields.take(8)?, fields.int16()?, fields.string()?);
        ensure!(error == 0, "IncrementalAlterConfigs: error code {error}: {message}");
        Ok(())
    }

    /// Begins to move the partition to these brokers.
    pub(crate) fn reassign(&mut self, topic: &str, replicas: &[i32]) -> Result<()> {
        let body = FrameWriter::default().int32(REQUEST_TIMEOUT_MS).compact_topic(topic).compact_length(1).int32(0);
        let body = replicas.iter().copied().fold(body.compact_length(replicas.len()), FrameWriter::int32);
        let response = self.call_flexible(To::Any, (45, 0), &body.no_tags().no_tags())?;
        let mut fields = FrameReader(&response);
        fields.no_error("AlterPartitionReassignments")?;
        let (_message, _topics, _name) = (fields.compact_bytes()?, fields.compact_length()?, fields.compact_bytes()?);
        let (_partitions, _index) = (fields.compact_length()?, fields.int32()?);
        fields.no_error("AlterPartitionReassignments")
    }

    pub(super) fn delete_records(&mut self, topic: &str, before: i64) -> Result<()> {
        let body = FrameWriter::default().only_partition(topic).int64(before).int32(REQUEST_TIMEOUT_MS);
        ends_with_success(&self.call(To::LeaderOf(topic), (21, 1), &body)?).context("DeleteRecords")
    }

    pub(super) fn init_producer(&mut self, transactional_id: Option<&str>) -> Result<Producer> {
        let to = transactional_id.map_or(To::Any, To::TransactionCoordinator);
        let response =
            self.call(to, (22, 1), &FrameWriter::default().nullable_string(transactional_id).int32(900_000))?;
        let mut fields = FrameReader::after_throttle_time(&response, "InitProducerId")?;
        Ok(Producer { id: fields.int64()?, epoch: fields.int16()? })
    }

    /// Writes a batch with `acks=all`, and returns its base offset.
    pub(super) fn produce(&mut self, topic: &str, transactional_id: Option<&str>, batch: &[u8]) -> Result<i64> {
        let body = FrameWriter::default().nullable_string(transactional_id);
        let body = body.int16(-1).int32(REQUEST_TIMEOUT_MS).only_partition(topic).bytes(batch);
        let response = self.call(To::LeaderOf(topic), (0, 7), &body)?;
        let mut fields = FrameReader(&response);
        fields.only_partition()?;
        fields.no_error(&format!("Produce to {topic}"))?;
        fields.int64()
    }

    pub(super) fn add_to_transaction(&mut self, id: &str, producer: Producer, topic: &str) -> Result<()> {
        let body = FrameWriter::default().string(id).int64(producer.id).int16(producer.epoch).only_partition(topic);
        ends_with_success(&self.call(To::TransactionCoordinator(id), (24, 2), &body)?).context("AddPartitionsToTxn")
    }

    pub(super) fn end_transaction(&mut self, id: &str, producer: Producer, commits: bool) -> Result<()> {
        let body = FrameWriter::default().string(id).int64(producer.id).int16(producer.epoch).int8(commits.into());
        ends_with_success(&self.call(To::TransactionCoordinator(id), (26, 2), &body)?).context("EndTxn")
    }

    /// The state of a transactional id, such as `CompleteAbort`, and its producer.
    pub(super) fn describe_transaction(&mut self, id: &str) -> Result<(String, Producer)> {
        let body = FrameWriter::default().compact_length(1).compact_string(id);
        let response = self.call_flexible(To::TransactionCoordinator(id), (65, 0), &body)?;
        let mut fields = FrameReader(&response);
        fields.compact_length()?;
        fields.no_error("DescribeTransactions")?;
        let (_id, state, _times) = (fields.compact_bytes()?, fields.compact_bytes()?, fields.take(12)?);
        Ok((String::from_utf8_lossy(state).into_owned(), Producer { id: fields.int64()?, epoch: fields.int16()? }))
    }

    /// Fetches from one replica, which need not be the leader.
    pub(super) fn fetch(&mut self, broker: i32, topic: &str, offset: i64) -> Result<Fetched> {
        let body = FrameWriter::default().int32(-1).int32(0).int32(0).int32(MAX_FETCH_BYTES).int8(1).int32(0).int32(-1);
        let body = body.only_partition(topic).int32(-1).int64(offset).int64(-1).int32(MAX_FETCH_BYTES);
        let response = self.call(To::Broker(broker), (1, 11), &body.int32(0).string(""))?;
        let mut fields = FrameReader(&response);
        let _throttle_time_error_and_session = fields.take(10)?;
        fields.only_partition()?;
        let (error, high_watermark, last_stable_offset) = (fields.int16()?, fields.int64()?, fields.int64()?);
        let (_log_start, aborted) = (fields.int64()?, fields.array(|one| Ok((one.int64()?, one.int64()?)))?);
        let (_preferred_replica, length) = (fields.int32()?, fields.int32()?);
        let batches = fields.take(length.max(0) as usize)?.to_vec();
        Ok(Fetched { error, high_watermark, last_stable_offset, aborted, batches })
    }

    /// Sends ListOffsets to the leader, and returns the error code and the offset.
    pub(super) fn list_offset(&mut self, topic: &str, timestamp: i64) -> Result<(i16, i64)> {
        let body = FrameWriter::default().int32(-1).int8(0).compact_topic(topic).compact_length(1);
        let body = body.int32(0).int32(-1).int64(timestamp).no_tags().no_tags();
        let response = self.call_flexible(To::LeaderOf(topic), (2, 9), &body)?;
        let mut fields = FrameReader(&response);
        let (_topics, _name, _partitions) =
            (fields.compact_length()?, fields.compact_bytes()?, fields.compact_length()?);
        let (_index, error, _timestamp) = (fields.int32()?, fields.int16()?, fields.int64()?);
        Ok((error, fields.int64()?))
    }

    pub(super) fn commit_offset(&mut self, group: &str, topic: &str, offset: i64, metadata: &str) -> Result<()> {
        let body = FrameWriter::default().string(group).int32(-1).string("").only_partition(topic);
        let response = self.call(To::GroupCoordinator(group), (8, 5), &body.int64(offset).string(metadata))?;
        ends_with_success(&response).context("OffsetCommit")
    }

    /// Returns -1 if the group has committed no offset.
    pub(super) fn committed_offset(&mut self, group: &str, topic: &str) -> Result<i64> {
        let body = FrameWriter::default().string(group).only_partition(topic);
        let response = self.call(To::GroupCoordinator(group), (9, 1), &body)?;
        ends_with_success(&response).context("OffsetFetch")?;
        let mut fields = FrameReader(&response);
        fields.only_partition()?;
        fields.int64()
    }

    /// Makes a share group start at offset 0, and returns the id of the topic.
    pub(super) fn create_queue(&mut self, group: &str, topic: &str) -> Result<Vec<u8>> {
        let body = FrameWriter::default().compact_string(group).compact_topic(topic).compact_length(1);
        let response =
            self.call_flexible(To::GroupCoordinator(group), (91, 0), &body.int32(0).int64(0).no_tags().no_tags())?;
        let mut fields = FrameReader(&response);
        fields.no_error("AlterShareGroupOffsets")?;
        let (_message, _topics, _name) = (fields.compact_bytes()?, fields.compact_length()?, fields.compact_bytes()?);
        let (topic_id, _partitions, _index) = (fields.take(16)?, fields.compact_length()?, fields.int32()?);
        fields.no_error("AlterShareGroupOffsets")?;
        Ok(topic_id.to_vec())
    }

    /// The offset of the first job that a share group has not finished.
    pub(super) fn queue_start(&mut self, group: &str, topic: &str) -> Result<i64> {
        let body = FrameWriter::default().compact_length(1).compact_string(group).compact_topic(topic);
        let body = body.compact_length(1).int32(0).no_tags().no_tags();
        let response = self.call_flexible(To::GroupCoordinator(group), (90, 0), &body)?;
        let mut fields = FrameReader(&response);
        let (_groups, _group, topics) = (fields.compact_length()?, fields.compact_bytes()?, fields.compact_length()?);
        ensure!(topics == 1, "DescribeShareGroupOffsets failed for the group");
        let (_name, _id, _partitions) = (fields.compact_bytes()?, fields.take(16)?, fields.compact_length()?);
        let (_index, start, _leader_epoch) = (fields.int32()?, fields.int64()?, fields.int32()?);
        fields.no_error("DescribeShareGroupOffsets")?;
        Ok(start)
    }

    /// Opens a session, acquires the available jobs, accepts them, and closes the session. Returns the first offset of them.
    pub(super) fn accept_jobs(&mut self, session: &ShareSession<'_>) -> Result<Option<i64>> {
        let leader = self.leader(session.topic)?;
        let accepted = self.accept_jobs_at(To::Broker(leader), session);
        if accepted.is_err() {
            // The end of the connection releases the jobs for the next attempt.
            self.connections.remove(&leader);
        }
        accepted
    }

    fn accept_jobs_at(&mut self, leader: To<'_>, session: &ShareSession<'_>) -> Result<Option<i64>> {
        let head =
            |epoch| FrameWriter::default().compact_string(session.group).compact_string(&session.member).int32(epoch);
        let partition = |body: FrameWriter| body.compact_length(1).raw(session.topic_id).compact_length(1).int32(0);
        // Reads up to the error code of the partition. Returns false if the response has no partition.
        let has_partition = |fields: &mut FrameReader<'_>, skipped_bytes| -> Result<bool> {
            fields.no_error("the request")?;
            let (_message, _, topics) =
                (fields.compact_bytes()?, fields.take(skipped_bytes)?, fields.compact_length()?);
            if topics > 0 {
                let (_id, _partitions, _index) = (fields.take(16)?, fields.compact_length()?, fields.int32()?);
                fields.no_error("the partition")?;
            }
            Ok(topics > 0)
        };
        let body = head(0).int32(500).int32(1).int32(MAX_FETCH_BYTES).int32(500).int32(500);
        let body = partition(body).compact_length(0).no_tags().no_tags().compact_length(0);
        let response = self.call_flexible(leader, (78, 1), &body)?;
        let mut fields = FrameReader(&response);
        ensure!(has_partition(&mut fields, 4).context("ShareFetch")?, "ShareFetch returned no jobs");
        let (_message, _code, _text) = (fields.compact_bytes()?, fields.int16()?, fields.compact_bytes()?);
        let (_current_leader, (), _records) = (fields.take(8)?, fields.skip_tags()?, fields.compact_bytes()?);
        let ranges = fields.compact_length()?;
        let (mut body, mut first_offset) = (partition(head(-1)).compact_length(ranges), None);
        for _ in 0..ranges {
            let (first, last, _deliveries, ()) =
                (fields.int64()?, fields.int64()?, fields.int16()?, fields.skip_tags()?);
            first_offset.get_or_insert(first);
            body = body.int64(first).int64(last).compact_length(1).int8(1).no_tags();
        }
        let response = self.call_flexible(leader, (79, 1), &body.no_tags().no_tags())?;
        has_partition(&mut FrameReader(&response), 0).context("ShareAcknowledge")?;
        Ok(first_offset)
    }
}

/// The error code with which the response about a single topic or partition ends.
fn last_error(response: &[u8]) -> Result<i16> {
    Ok(i16::from_be_bytes(*response.last_chunk().context("the response is truncated")?))
}

fn ends_with_success(response: &[u8]) -> Result<()> {
    let code = last_error(response)?;
    ensure!(code == 0, "error code {code}");
    Ok(())
}
