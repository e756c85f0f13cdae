// SPDX-License-Identifier: Apache-2.0
//! A member of a share group with its session. The requests are encoded here, since real clients fetch ahead and cannot hold
//! jobs across polls. The member sends no heartbeat after its assignment, so it lasts for one session timeout (45 s).

use anyhow::{Context, Result, bail, ensure};
use odradek_harness::{TIMEOUT, eventually};
use std::io::{Read, Write};
use std::net::TcpStream;

/// `fetch.max.bytes` of Java's consumer.
const MAX_BYTES: i32 = 50 * 1024 * 1024;
const ACCEPT: u8 = 1;

/// Offsets of one partition, both included.
#[derive(Clone, Copy, Debug)]
pub(super) struct Acquired {
    pub(super) first: i64,
    pub(super) last: i64,
    pub(super) delivery_count: i16,
}

pub(super) fn count(ranges: &[Acquired]) -> i64 {
    ranges.iter().map(|range| range.last - range.first + 1).sum()
}

/// The length of a compact array or string.
fn length(length: usize) -> Vec<u8> {
    let (mut rest, mut bytes) = (length + 1, Vec::new());
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

fn string(text: &str) -> Vec<u8> {
    [&length(text.len()), text.as_bytes()].concat()
}

/// The rest of a response without tagged fields.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.0.split_off(..N).context("the response is truncated")?.try_into()?)
    }

    /// Null counts as empty.
    fn length(&mut self) -> Result<usize> {
        let mut value = 0;
        for shift in (0..32).step_by(7) {
            let [byte] = self.take()?;
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value.saturating_sub(1));
            }
        }
        bail!("a length has more than 5 bytes")
    }

    fn bytes(&mut self) -> Result<&[u8]> {
        let length = self.length()?;
        self.0.split_off(..length).context("the response is truncated")
    }

    fn check_error(&mut self) -> Result<()> {
        let (code, message) = (i16::from_be_bytes(self.take()?), self.bytes()?);
        ensure!(code == 0, "error {code}: {}", String::from_utf8_lossy(message));
        Ok(())
    }
}

/// Reads one partition.
pub(super) struct Session {
    stream: TcpStream,
    /// The encoded ids of group and member.
    ids: Vec<u8>,
    topic_id: [u8; 16],
    partition: i32,
    epoch: i32,
    response: Vec<u8>,
}

impl Session {
    /// Joins the group, and waits for an assignment. Brokers serve `partition` also if it is not in the assignment.
    pub(super) fn join(address: &str, group: &str, member: i32, topic: &str, partition: i32) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address.parse()?, TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let ids = [string(group), string(&format!("member-{member:014}A"))].concat();
        let mut session = Self { stream, ids, topic_id: [0; 16], partition, epoch: 0, response: Vec::new() };
        let mut member_epoch = [0; 4];
        session.topic_id = eventually(TIMEOUT, || {
            // ShareGroupHeartbeatRequest.json: no rack, one topic.
            let mut response = session.call(76, 1, &[&member_epoch[..], &[0, 2], &string(topic), &[0]].concat())?;
            let _member_id = response.bytes()?;
            member_epoch = response.take()?;
            let _interval = response.take::<4>()?;
            ensure!(response.take()? == [1, 2], "no assignment of one topic");
            response.take()
        })?;
        Ok(session)
    }

    /// Returns the response from behind its error.
    fn call(&mut self, key: u8, version: u8, fields: &[u8]) -> Result<Reader<'_>> {
        // API key, version, correlation id, no client id, no tagged fields.
        let body = [&[0, key, 0, version, 0, 0, 0, 1, 255, 255, 0], &self.ids[..], fields].concat();
        self.stream.write_all(&[&(body.len() as u32).to_be_bytes()[..], &body].concat())?;
        let mut size = [0; 4];
        self.stream.read_exact(&mut size)?;
        let size = i32::from_be_bytes(size);
        ensure!((0..2 * MAX_BYTES).contains(&size), "a response of {size} bytes");
        self.response.resize(size as usize, 0);
        self.stream.read_exact(&mut self.response)?;
        let mut response = Reader(&self.response);
        // Correlation id, tagged fields and throttle time.
        response.take::<9>()?;
        response.check_error().with_context(|| format!("API {key}"))?;
        Ok(response)
    }

    /// Accepts jobs, with one acknowledgement type for each, and acquires up to `max_records` (ShareFetchRequest.json).
    pub(super) fn fetch(&mut self, accepted: &[Acquired], max_records: i32, wait_ms: i32) -> Result<Vec<Acquired>> {
        let mut fields = [self.epoch, wait_ms, 1, MAX_BYTES, max_records, max_records].map(i32::to_be_bytes).concat();
        self.epoch += 1;
        // The mode `record_limit`, no renewal, one topic with one partition.
        fields.extend([&[1, 0, 2][..], &self.topic_id, &[2], &self.partition.to_be_bytes()].concat());
        fields.extend(length(accepted.len()));
        for range in accepted {
            let types = vec![ACCEPT; count(&[*range]) as usize];
            fields.extend([range.first, range.last].map(i64::to_be_bytes).concat());
            fields.extend([length(types.len()), types, vec![0]].concat());
        }
        // No forgotten topics, between empty lists of tagged fields.
        fields.extend([0, 0, 1, 0]);
        let mut response = self.call(78, 2, &fields)?;
        let _lock_duration = response.take::<4>()?;
        if response.length()? == 0 {
            return Ok(Vec::new());
        }
        // The topic id, one partition, and its number.
        response.take::<21>()?;
        response.check_error().context("fetching")?;
        response.check_error().context("acknowledging")?;
        let _current_leader = response.take::<9>()?;
        let _records = response.bytes()?;
        let mut acquired = Vec::new();
        for _ in 0..response.length()? {
            let [first, last] = [response.take()?, response.take()?].map(i64::from_be_bytes);
            acquired.push(Acquired { first, last, delivery_count: i16::from_be_bytes(response.take()?) });
            response.take::<1>()?;
        }
        Ok(acquired)
    }

    /// Acquires exactly this many jobs.
    pub(super) fn acquire(&mut self, jobs: i64) -> Result<Vec<Acquired>> {
        let mut acquired = Vec::new();
        eventually(TIMEOUT, || {
            match self.fetch(&[], (jobs - count(&acquired)) as i32, 500) {
                Ok(more) => acquired.extend(more),
                Err(error) => return Ok(Err(error)),
            }
            ensure!(count(&acquired) == jobs, "{} of {jobs} jobs are acquired", count(&acquired));
            Ok(Ok(()))
        })??;
        // A thousand sessions may hold their jobs.
        self.response = Vec::new();
        Ok(acquired)
    }
}
