// SPDX-License-Identifier: Apache-2.0
//! Requests that librdkafka does not have: DescribeQuorum, ElectLeaders, InitProducerId without a producer, and a Fetch whose
//! response is not read. Also AlterConfigs, whose errors the crate rdkafka drops.
//! Kafka's tools have the first two, but each call starts a JVM. Encoded here, since tests must not depend on Odradek's
//! codec.

use anyhow::{Context, Result, ensure};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// The active controller that a node reports in DescribeQuorum; `None` if it knows none. The controller id in
/// Metadata is a random broker (KIP-500).
pub(crate) fn active_controller(address: SocketAddr) -> Result<Option<i32>> {
    quorum_leader(&send(address, &describe_quorum_request(), Duration::from_secs(1))?)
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
    elected_partitions(&send(address, &elect_leaders_request(election, timeout), timeout)?)
}

/// Requests the records of all partitions of a topic from offset 0, and returns the connection without reading the
/// response.
///
/// # Errors
/// The broker does not accept the connection within `timeout`, which is also that of later reads.
pub fn start_fetch(address: SocketAddr, topic: &str, partitions: i32, timeout: Duration) -> Result<TcpStream> {
    start(address, &fetch_request(topic, partitions), timeout)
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
        let frames = ids.iter().flat_map(|id| {
            let body = init_producer_request(id);
            [(body.len() as u32).to_be_bytes().to_vec(), body].concat()
        });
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
    let string = |text: &str| [&(text.len() as i16).to_be_bytes()[..], text.as_bytes()].concat();
    let mut body = Vec::new();
    body.extend(33_i16.to_be_bytes());
    body.extend(0_i16.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    // No client id, and one resource.
    body.extend((-1_i16).to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    body.push(resource_type);
    body.extend(string(resource_name));
    body.extend((settings.len() as i32).to_be_bytes());
    for &(name, value) in settings {
        body.extend(string(name));
        body.extend(string(value));
    }
    // `validate_only` is false.
    body.push(0);

    let response = send(address, &body, timeout)?;
    let mut rest = response.as_slice();
    let mut take = |count: usize| -> Result<&[u8]> { rest.split_off(..count).context("the response is truncated") };
    // Correlation id, throttle time and number of resources.
    take(12)?;
    let error = i16::from_be_bytes(take(2)?.try_into()?);
    let length = i16::from_be_bytes(take(2)?.try_into()?);
    Ok((error, String::from_utf8_lossy(take(length.max(0) as usize)?).into_owned()))
}

/// Sends a request on a new connection.
fn start(address: SocketAddr, body: &[u8], timeout: Duration) -> Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&address, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    let mut frame = (body.len() as u32).to_be_bytes().to_vec();
    frame.extend(body);
    stream.write_all(&frame)?;
    Ok(stream)
}

/// Sends a request on a new connection, and returns the response.
pub(crate) fn send(address: SocketAddr, body: &[u8], timeout: Duration) -> Result<Vec<u8>> {
    /// Far more than the response for several thousand partitions.
    const MAX_RESPONSE_BYTES: u32 = 4 * 1024 * 1024;
    let mut stream = start(address, body, timeout)?;
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let size = u32::from_be_bytes(size);
    ensure!(size <= MAX_RESPONSE_BYTES, "a response of {size} bytes");
    let mut response = vec![0; size as usize];
    stream.read_exact(&mut response)?;
    Ok(response)
}

const QUORUM_TOPIC: &[u8] = b"__cluster_metadata";

/// DescribeQuorum, version 0, for the only partition of the topic (DescribeQuorumRequest.json).
fn describe_quorum_request() -> Vec<u8> {
    let mut body = Vec::new();
    body.extend(55_i16.to_be_bytes());
    body.extend(0_i16.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    // No client id, no tagged fields.
    body.extend((-1_i16).to_be_bytes());
    body.push(0);
    // The length of compact arrays and strings is encoded plus one.
    body.push(2);
    body.push(QUORUM_TOPIC.len() as u8 + 1);
    body.extend(QUORUM_TOPIC);
    body.push(2);
    body.extend(0_i32.to_be_bytes());
    body.extend([0, 0, 0]);
    body
}

/// ElectLeaders, version 1, for all partitions (ElectLeadersRequest.json).
fn elect_leaders_request(election: Election, timeout: Duration) -> Vec<u8> {
    let mut body = Vec::new();
    body.extend(43_i16.to_be_bytes());
    body.extend(1_i16.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    // No client id.
    body.extend((-1_i16).to_be_bytes());
    body.push(u8::from(election == Election::Unclean));
    // Null stands for all topics.
    body.extend((-1_i32).to_be_bytes());
    body.extend((timeout.as_millis() as i32).to_be_bytes());
    body
}

/// InitProducerId, version 0 (InitProducerIdRequest.json).
fn init_producer_request(id: &str) -> Vec<u8> {
    let mut body = Vec::new();
    body.extend(22_i16.to_be_bytes());
    body.extend(0_i16.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    // No client id.
    body.extend((-1_i16).to_be_bytes());
    body.extend((id.len() as i16).to_be_bytes());
    body.extend(id.as_bytes());
    // The transaction timeout in milliseconds.
    body.extend(60_000_i32.to_be_bytes());
    body
}

/// Fetch, version 4, as a consumer (FetchRequest.json).
fn fetch_request(topic: &str, partitions: i32) -> Vec<u8> {
    /// `fetch.max.bytes` of Java's consumer. The limit of each partition is the same, so a response can be this large.
    const MAX_BYTES: i32 = 50 * 1024 * 1024;
    let mut body = Vec::new();
    body.extend(1_i16.to_be_bytes());
    body.extend(4_i16.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    // No client id, no replica id.
    body.extend((-1_i16).to_be_bytes());
    body.extend((-1_i32).to_be_bytes());
    // Maximum wait in milliseconds, and minimum bytes.
    body.extend(500_i32.to_be_bytes());
    body.extend(1_i32.to_be_bytes());
    body.extend(MAX_BYTES.to_be_bytes());
    // Isolation level: read uncommitted.
    body.push(0);
    body.extend(1_i32.to_be_bytes());
    body.extend((topic.len() as i16).to_be_bytes());
    body.extend(topic.as_bytes());
    body.extend(partitions.to_be_bytes());
    for partition in 0..partitions {
        body.extend(partition.to_be_bytes());
        // The offset.
        body.extend(0_i64.to_be_bytes());
        body.extend(MAX_BYTES.to_be_bytes());
    }
    body
}

/// The number of partitions in the response, which are those with an election. Fails if an election failed.
fn elected_partitions(response: &[u8]) -> Result<usize> {
    let mut rest = response;
    let mut take = |count: usize| -> Result<&[u8]> { rest.split_off(..count).context("the response is truncated") };
    // Correlation id and throttle time.
    take(8)?;
    let error = i16::from_be_bytes(take(2)?.try_into()?);
    ensure!(error == 0, "ElectLeaders failed with error {error}");
    let mut partitions = 0;
    for _ in 0..i32::from_be_bytes(take(4)?.try_into()?) {
        let name = i16::from_be_bytes(take(2)?.try_into()?);
        take(name.max(0) as usize)?;
        for _ in 0..i32::from_be_bytes(take(4)?.try_into()?) {
            take(4)?;
            let error = i16::from_be_bytes(take(2)?.try_into()?);
            let message = i16::from_be_bytes(take(2)?.try_into()?);
            let message = String::from_utf8_lossy(take(message.max(0) as usize)?).into_owned();
            ensure!(error == 0, "ElectLeaders failed with error {error}: {message}");
            partitions += 1;
        }
    }
    Ok(partitions)
}

/// The leader in the response. Its position is fixed, since there is one topic with one partition.
fn quorum_leader(response: &[u8]) -> Result<Option<i32>> {
    let int16 = |at: usize| -> Result<i16> {
        let bytes = response.get(at..at + 2).context("the response is truncated")?;
        Ok(i16::from_be_bytes(bytes.try_into()?))
    };
    let int32 = |at: usize| -> Result<i32> {
        let bytes = response.get(at..at + 4).context("the response is truncated")?;
        Ok(i32::from_be_bytes(bytes.try_into()?))
    };
    // After the correlation id and the tagged fields.
    let error = int16(5)?;
    ensure!(error == 0, "DescribeQuorum failed with error {error}");
    let name = 7 + 2;
    ensure!(response.get(name..name + QUORUM_TOPIC.len()) == Some(QUORUM_TOPIC), "the response has another topic");
    let partition = name + QUORUM_TOPIC.len() + 1;
    let error = int16(partition + 4)?;
    ensure!(error == 0, "DescribeQuorum failed with error {error} for the partition");
    Ok(Some(int32(partition + 6)?).filter(|leader| *leader >= 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn response(error: i16, leader: i32) -> Vec<u8> {
        let mut response = vec![0, 0, 0, 1, 0];
        response.extend(error.to_be_bytes());
        response.extend([2, QUORUM_TOPIC.len() as u8 + 1]);
        response.extend(QUORUM_TOPIC);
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
