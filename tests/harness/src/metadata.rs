// SPDX-License-Identifier: Apache-2.0
//! What a single broker knows about its cluster, from a Metadata request. Must not depend on Odradek's codec.

use crate::codec::{FrameReader, FrameWriter};
use crate::requests;
use anyhow::{Result, ensure};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Callers retry after this timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of brokers in the metadata of a broker; 0 if it does not respond.
pub(crate) fn brokers_known_to(broker: SocketAddr) -> usize {
    request(broker, false).and_then(|response| skip_to_topics(&mut FrameReader(&response))).unwrap_or(0)
}

/// Waits until all replicas of all partitions are in sync in the metadata of each broker. Returns how long that took.
///
/// # Errors
/// The timeout is over; with a broker and a partition that is not in sync.
pub fn wait_until_in_sync(bootstrap: &str, timeout: Duration) -> Result<Duration> {
    let begun = Instant::now();
    for broker in bootstrap.split(',') {
        while let Err(error) = check_in_sync(broker.parse()?) {
            ensure!(begun.elapsed() < timeout, "not in sync within {timeout:?}, according to {broker}: {error:#}");
            // A fixed interval, since benchmarks report this time.
            std::thread::sleep(Duration::from_millis(50));
        }
    }
    Ok(begun.elapsed())
}

fn check_in_sync(broker: SocketAddr) -> Result<()> {
    let response = request(broker, true)?;
    let mut fields = FrameReader(&response);
    ensure!(skip_to_topics(&mut fields)? > 0, "no broker is known");
    for _ in 0..fields.int32()? {
        let (_error, topic, _is_internal) = (fields.take(2)?, fields.string()?, fields.take(1)?);
        for _ in 0..fields.int32()? {
            let (_error, id, leader) = (fields.take(2)?, fields.int32()?, fields.int32()?);
            let (replicas, isr) = (fields.array(FrameReader::int32)?, fields.array(FrameReader::int32)?);
            let is_in_sync = leader >= 0 && isr.len() >= replicas.len();
            ensure!(is_in_sync, "{topic}-{id}: leader {leader}, replicas {replicas:?}, in sync {isr:?}");
        }
    }
    Ok(())
}

/// Metadata, version 4, for all topics or for none (MetadataRequest.json).
fn request(broker: SocketAddr, has_topics: bool) -> Result<Vec<u8>> {
    // Null stands for all topics. No topic is created.
    let request = FrameWriter::request(3, 4, None).int32(-i32::from(has_topics)).boolean(false);
    requests::send(broker, request, REQUEST_TIMEOUT)
}

/// Returns the number of brokers.
fn skip_to_topics(fields: &mut FrameReader<'_>) -> Result<usize> {
    let (_correlation_id, _throttle_time) = (fields.int32()?, fields.int32()?);
    // Each broker has an id, a host, a port and a rack.
    let brokers = fields.array(|broker| Ok((broker.int32()?, broker.string()?, broker.int32()?, broker.string()?)))?;
    let (_cluster_id, _controller) = (fields.string()?, fields.int32()?);
    Ok(brokers.len())
}
