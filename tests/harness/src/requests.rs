// SPDX-License-Identifier: Apache-2.0
//! Requests that librdkafka does not have: DescribeQuorum, ElectLeaders, InitProducerId without a producer, and a Fetch whose
//! response is not read. Also AlterConfigs, whose errors the crate rdkafka drops.
//! Kafka's tools have the first two, but each call starts a JVM. Encoded here, since tests must not depend on Odradek's
//! codec.

use crate::codec::{FrameReader, FrameWriter};
use anyhow::{Result, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The active controller that a node reports in DescribeQuorum; `None` if it knows none. The controller id in
/// Metadata is a random broker (KIP-500).
pub(crate) fn active_controller(address: SocketAddr) -> Result<Option<i32>> {
    quorum_leader(&send(address, describe_quorum_request(), Duration::from_secs(1))?)
}

/// `ElectionType` in Kafka.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Election {
    /// Elects the preferred leader if it is in sync.
    Preferred,
    /// Elects any unfenced replica if there is no leader. Records may be lost.
    Unclean,
}

/// Elects the leaders of all partitions that need an election, and returns their number.
///
/// # Errors
/// The broker does not respond in time, or the election of a partition fails.
pub fn elect_leaders(address: SocketAddr, election: Election, timeout: Duration) -> Result<usize> {
    elected_partitions(&send(address, elect_leaders_request(election, timeout), timeout)?)
}

/// Requests the records of all partitions of a topic from offset 0, and returns the connection without reading the
/// response.
///
/// # Errors
/// The broker does not accept the connection within `timeout`, which is also that of later reads.
pub fn start_fetch(address: SocketAddr, topic: &str, partitions: i32, timeout: Duration) -> Result<TcpStream> {
    start(address, fetch_request(topic, partitions), timeout)
}

/// Starts a producer for each transactional id, and returns the error codes. The broker has to be their coordinator.
///
/// # Errors
/// The broker does not respond in time.
pub fn init_producers(address: SocketAddr, ids: &[&str], timeout: Duration) -> Result<Vec<i16>> {
    /// Requests without a response. Small enough for the buffers of the connection.
    const IN_FLIGHT: usize = 100;
    /// Size, correlation id, throttle time, error code, producer id and epoch.
    const RESPONSE_BYTES: usize = 24;
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    let mut codes = Vec::with_capacity(ids.len());
    for ids in ids.chunks(IN_FLIGHT) {
        let frames = ids.iter().flat_map(|id| init_producer_request(id).finish());
        stream.write_all(&frames.collect::<Vec<u8>>())?;
        for _ in ids {
            let mut response = [0; RESPONSE_BYTES];
            stream.read_exact(&mut response)?;
            codes.push(i16::from_be_bytes([response[12], response[13]]));
        }
    }
    Ok(codes)
}

/// Replaces all settings of a resource with AlterConfigs, version 0 (AlterConfigsRequest.json). Returns the error code and
/// its message.
///
/// # Errors
/// The broker does not respond in time.
pub fn alter_configs(
    address: SocketAddr,
    (resource_type, resource_name): (u8, &str),
    settings: &[(&str, &str)],
    timeout: Duration,
) -> Result<(i16, String)> {
    let request = FrameWriter::request(33, 0, None).int32(1).raw(&[resource_type]).string(resource_name);
    let request = request.array(settings.iter(), |frame, (name, value)| frame.string(name).string(value));
    // `validate_only` is false.
    let response = send(address, request.boolean(false), timeout)?;
    let mut response = FrameReader(&response);
    // Correlation id, throttle time and number of resources.
    response.take(12)?;
    Ok((response.int16()?, response.string()?.to_owned()))
}

/// Sends a request on a new connection.
fn start(address: SocketAddr, request: FrameWriter, timeout: Duration) -> Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(&request.finish())?;
    Ok(stream)
}

/// Sends a request on a new connection, and returns the response.
pub(crate) fn send(address: SocketAddr, request: FrameWriter, timeout: Duration) -> Result<Vec<u8>> {
    /// Far more than the response for several thousand partitions.
    const MAX_RESPONSE_BYTES: u32 = 4 * 1024 * 1024;
    let mut stream = start(address, request, timeout)?;
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let size = u32::from_be_bytes(size);
    ensure!(size <= MAX_RESPONSE_BYTES, "a response of {size} bytes");
    let mut response = vec![0; size as usize];
    stream.read_exact(&mut response)?;
    Ok(response)
}

const QUORUM_TOPIC: &str = "__cluster_metadata";

/// DescribeQuorum, version 0, for the only partition of the topic (DescribeQuorumRequest.json).
fn describe_quorum_request() -> FrameWriter {
    let request = FrameWriter::request(55, 0, None).no_tags().compact_topic(QUORUM_TOPIC);
    request.compact_length(1).int32(0).no_tags().no_tags().no_tags()
}

/// ElectLeaders, version 1, for all partitions (ElectLeadersRequest.json).
fn elect_leaders_request(election: Election, timeout: Duration) -> FrameWriter {
    // Null stands for all topics.
    FrameWriter::request(43, 1, None).boolean(election == Election::Unclean).int32(-1).int32(timeout.as_millis() as i32)
}

/// InitProducerId, version 0 (InitProducerIdRequest.json).
fn init_producer_request(id: &str) -> FrameWriter {
    let transaction_timeout_ms = 60_000;
    FrameWriter::request(22, 0, None).string(id).int32(transaction_timeout_ms)
}

/// Fetch, version 4, as a consumer (FetchRequest.json).
fn fetch_request(topic: &str, partitions: i32) -> FrameWriter {
    /// `fetch.max.bytes` of Java's consumer. The limit of each partition is the same, so a response can be this large.
    const MAX_BYTES: i32 = 50 * 1024 * 1024;
    let (no_replica, max_wait_ms, min_bytes, read_uncommitted, offset) = (-1, 500, 1, 0, 0);
    let request = FrameWriter::request(1, 4, None).int32(no_replica).int32(max_wait_ms).int32(min_bytes);
    let request = request.int32(MAX_BYTES).int8(read_uncommitted).topic(topic);
    request.array(0..partitions, |frame, partition| frame.int32(partition).int64(offset).int32(MAX_BYTES))
}

/// The number of partitions in the response, which are those with an election. Fails if an election failed.
fn elected_partitions(response: &[u8]) -> Result<usize> {
    let mut response = FrameReader(response);
    let (_correlation_id, _throttle_time) = (response.int32()?, response.int32()?);
    response.no_error("ElectLeaders")?;
    let mut partitions = 0;
    for _ in 0..response.int32()? {
        let _topic = response.string()?;
        for _ in 0..response.int32()? {
            let (_partition, error, message) = (response.int32()?, response.int16()?, response.string()?);
            ensure!(error == 0, "ElectLeaders failed with error {error}: {message}");
            partitions += 1;
        }
    }
    Ok(partitions)
}

/// The leader in the response, which has one topic with one partition.
fn quorum_leader(response: &[u8]) -> Result<Option<i32>> {
    let mut response = FrameReader(response);
    let _correlation_id = response.int32()?;
    response.no_tags()?;
    response.no_error("DescribeQuorum")?;
    ensure!(response.compact_topic()? == QUORUM_TOPIC, "the response has another topic");
    let (_partitions, _index) = (response.compact_length()?, response.int32()?);
    response.no_error("DescribeQuorum for the partition")?;
    Ok(Some(response.int32()?).filter(|leader| *leader >= 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(error: i16, leader: i32) -> Vec<u8> {
        let mut response = vec![0, 0, 0, 1, 0];
        response.extend(error.to_be_bytes());
        response.extend([2, QUORUM_TOPIC.len() as u8 + 1]);
        response.extend(QUORUM_TOPIC.as_bytes());
        response.extend([2, 0, 0, 0, 0, 0, 0]);
        response.extend(leader.to_be_bytes());
        response.extend([0; 32]);
        response
    }

    #[test]
    fn the_leader_is_read_only_from_a_complete_response() {
        assert_eq!(quorum_leader(&response(0, 3)).unwrap(), Some(3));
        assert_eq!(quorum_leader(&response(0, -1)).unwrap(), None);
        assert!(quorum_leader(&response(41, 3)).unwrap_err().to_string().contains("41"));
        let complete = response(0, 3);
        for end in 0..complete.len() - 32 {
            assert!(quorum_leader(&complete[..end]).is_err(), "{end} bytes");
        }
    }

    #[test]
    fn partitions_are_counted_only_in_a_complete_response() {
        let response = |error: i16| {
            let mut bytes = vec![0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 2];
            bytes.extend([0, 0, 0, 0, 0, 0, 255, 255]);
            bytes.extend([0, 0, 0, 1]);
            bytes.extend(error.to_be_bytes());
            bytes.extend([0, 2, b'n', b'o']);
            bytes
        };
        assert_eq!(elected_partitions(&response(0)).unwrap(), 2);
        assert_eq!(elected_partitions(&[0; 14]).unwrap(), 0);
        assert!(elected_partitions(&response(80)).unwrap_err().to_string().contains("80: no"));
        for end in 0..response(0).len() {
            assert!(elected_partitions(&response(0)[..end]).is_err(), "{end} bytes");
        }
    }
}
