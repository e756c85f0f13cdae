// SPDX-License-Identifier: Apache-2.0
//! A member of a share group with its session. The requests are encoded here, since real clients fetch ahead and cannot hold
//! jobs across polls. The member sends no heartbeat after its assignment, so it lasts for one session timeout (45 s).

use anyhow::{Context, Result, ensure};
use odradek_harness::codec::{FrameReader, FrameWriter};
use odradek_harness::{TIMEOUT, eventually};
use std::io::{Read, Write};
use std::net::TcpStream;

/// `fetch.max.bytes` of Java's consumer.
const MAX_BYTES: i32 = 50 * 1024 * 1024;
const ACCEPT: u8 = 1;

/// Offsets of one partition, both included.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Acquired {
    pub(crate) first: i64,
    pub(crate) last: i64,
    pub(crate) delivery_count: i16,
}

pub(crate) fn count(ranges: &[Acquired]) -> i64 {
    ranges.iter().map(|range| range.last - range.first + 1).sum()
}

/// Reads an error code, which must be 0, and its message.
fn check_error(response: &mut FrameReader<'_>) -> Result<()> {
    let (code, message) = (response.int16()?, response.compact_string()?);
    ensure!(code == 0, "error {code}: {message}");
    Ok(())
}

/// Reads one partition.
pub(crate) struct Session {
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
    pub(crate) fn join(address: &str, group: &str, member: i32, topic: &str, partition: i32) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&address.parse()?, TIMEOUT)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        let ids = FrameWriter::default().compact_string(group).compact_string(&format!("member-{member:014}A")).0;
        let mut session = Self { stream, ids, topic_id: [0; 16], partition, epoch: 0, response: Vec::new() };
        let mut member_epoch = 0;
        session.topic_id = eventually(TIMEOUT, || {
            // ShareGroupHeartbeatRequest.json: no rack, one topic.
            let fields = FrameWriter::default().int32(member_epoch).compact_null().compact_topic(topic).no_tags();
            let mut response = session.call(76, 1, &fields)?;
            let _member_id = response.compact_bytes()?;
            member_epoch = response.int32()?;
            let _interval = response.int32()?;
            ensure!(response.take(2)? == [1, 2], "no assignment of one topic");
            Ok(response.take(16)?.try_into()?)
        })?;
        Ok(session)
    }

    /// Returns the response from behind its error.
    fn call(&mut self, key: i16, version: i16, fields: &FrameWriter) -> Result<FrameReader<'_>> {
        let request = FrameWriter::request(key, version, None).no_tags().raw(&self.ids).raw(&fields.0);
        self.stream.write_all(&request.finish())?;
        let mut size = [0; 4];
        self.stream.read_exact(&mut size)?;
        let size = i32::from_be_bytes(size);
        ensure!((0..2 * MAX_BYTES).contains(&size), "a response of {size} bytes");
        self.response.resize(size as usize, 0);
        self.stream.read_exact(&mut self.response)?;
        let mut response = FrameReader(&self.response);
        // Correlation id, tagged fields and throttle time.
        response.take(9)?;
        check_error(&mut response).with_context(|| format!("API {key}"))?;
        Ok(response)
    }

    /// Accepts jobs, with one acknowledgement type for each, and acquires up to `max_records` (ShareFetchRequest.json).
    pub(crate) fn fetch(&mut self, accepted: &[Acquired], max_records: i32, wait_ms: i32) -> Result<Vec<Acquired>> {
        let fields = FrameWriter::default().int32(self.epoch).int32(wait_ms).int32(1).int32(MAX_BYTES);
        self.epoch += 1;
        // The mode `record_limit`, no renewal, one topic with one partition.
        let fields = fields.int32(max_records).int32(max_records).int8(1).boolean(false);
        let fields = fields.compact_length(1).raw(&self.topic_id).compact_length(1).int32(self.partition);
        let fields = accepted.iter().fold(fields.compact_length(accepted.len()), |fields, range| {
            let types = vec![ACCEPT; count(&[*range]) as usize];
            fields.int64(range.first).int64(range.last).compact_bytes(&types).no_tags()
        });
        // No forgotten topics.
        let fields = fields.no_tags().no_tags().compact_length(0).no_tags();
        let mut response = self.call(78, 2, &fields)?;
        let _lock_duration = response.int32()?;
        if response.compact_length()? == 0 {
            return Ok(Vec::new());
        }
        // The topic id, one partition, and its number.
        response.take(21)?;
        check_error(&mut response).context("fetching")?;
        check_error(&mut response).context("acknowledging")?;
        let _current_leader = response.take(9)?;
        let _records = response.compact_bytes()?;
        let mut acquired = Vec::new();
        for _ in 0..response.compact_length()? {
            acquired.push(Acquired {
                first: response.int64()?,
                last: response.int64()?,
                delivery_count: response.int16()?,
            });
            response.skip_tags()?;
        }
        Ok(acquired)
    }

    /// Acquires exactly this many jobs.
    pub(crate) fn acquire(&mut self, jobs: i64) -> Result<Vec<Acquired>> {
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
