// SPDX-License-Identifier: Apache-2.0
//! What a single broker knows about its cluster, from a Metadata request. Must not depend on Odradek's codec.

use crate::requests;
use anyhow::{Context, Result, ensure};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Callers retry after this timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of brokers in the metadata of a broker; 0 if it does not respond.
pub(crate) fn brokers_known_to(broker: SocketAddr) -> usize {
    request(broker, false).and_then(|response| Fields(&response).skip_to_topics()).unwrap_or(0)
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
    let mut fields = Fields(&response);
    ensure!(fields.skip_to_topics()? > 0, "no broker is known");
    for _ in 0..fields.int32()? {
        let (_error, topic, _is_internal) = (fields.take(2)?, fields.string()?, fields.take(1)?);
        for _ in 0..fields.int32()? {
            let (_error, id, leader) = (fields.take(2)?, fields.int32()?, fields.int32()?);
            let (replicas, isr) = (fields.ids()?, fields.ids()?);
            let is_in_sync = leader >= 0 && isr.len() >= replicas.len();
            ensure!(is_in_sync, "{topic}-{id}: leader {leader}, replicas {replicas:?}, in sync {isr:?}");
        }
    }
    Ok(())
}

/// Metadata, version 4, for all topics or for none (MetadataRequest.json).
fn request(broker: SocketAddr, has_topics: bool) -> Result<Vec<u8>> {
    // API key, version, correlation id, and no client id.
    let mut body = vec![0, 3, 0, 4, 0, 0, 0, 1, 255, 255];
    // Null stands for all topics.
    body.extend((-i32::from(has_topics)).to_be_bytes());
    // No topic is created.
    body.push(0);
    requests::send(broker, &body, REQUEST_TIMEOUT)
}

/// The unread part of a response.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        self.0.split_off(..bytes).context("the response is truncated")
    }

    fn int32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }

    fn string(&mut self) -> Result<&'a str> {
        let length = i16::from_be_bytes(self.take(2)?.try_into()?);
        Ok(std::str::from_utf8(self.take(length.max(0) as usize)?)?)
    }

    fn ids(&mut self) -> Result<Vec<i32>> {
        (0..self.int32()?).map(|_| self.int32()).collect()
    }

    /// Returns the number of brokers.
    fn skip_to_topics(&mut self) -> Result<usize> {
        let (_correlation_id, _throttle_time, brokers) = (self.int32()?, self.int32()?, self.int32()?);
        for _ in 0..brokers {
            let (_id, _host, _port, _rack) = (self.int32()?, self.string()?, self.int32()?, self.string()?);
        }
        let (_cluster_id, _controller) = (self.string()?, self.int32()?);
        Ok(brokers.try_into()?)
    }
}
