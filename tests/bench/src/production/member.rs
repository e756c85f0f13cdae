// SPDX-License-Identifier: Apache-2.0
//! The only member of a consumer group with the classic protocol: its requests to the coordinator.

use super::brokers::SecuredBrokers;
use crate::raw::connection::Connection;
use crate::raw::messages::{TIMEOUT_MS, start_request};
use anyhow::Result;
use odradek_harness::codec::{FrameReader, FrameWriter};

/// Longer than any pause between two rounds, in which the member sends no heartbeat.
const SESSION_TIMEOUT_MS: i32 = 600_000;

/// A member with its connection to the coordinator.
pub(super) struct Member {
    connection: Connection,
    group: String,
    generation: i32,
    id: String,
}

impl Member {
    /// Sends FindCoordinator of version 0, JoinGroup of version 2 and SyncGroup of version 1. Fails while the coordinator loads.
    pub(super) fn join(brokers: &SecuredBrokers<'_>, group: String, topics: &[String]) -> Result<Self> {
        let response = brokers.connect(0)?.call(start_request(10, 0).string(&group))?;
        let mut response = FrameReader(&response);
        response.no_error("FindCoordinator")?;
        let mut connection = brokers.connect(response.int32()?)?;

        let subscription = FrameWriter::default().int16(0).array(topics.iter(), |frame, topic| frame.string(topic));
        let request = start_request(11, 2).string(&group).int32(SESSION_TIMEOUT_MS).int32(TIMEOUT_MS).string("");
        let request = request.string("consumer").int32(1).string("range").bytes(&subscription.int32(-1).0);
        let response = connection.call(request)?;
        let mut response = FrameReader::after_throttle_time(&response, "JoinGroup")?;
        let (generation, _protocol, _leader) = (response.int32()?, response.string()?, response.string()?);
        let mut member = Self { connection, group, generation, id: response.string()?.to_owned() };

        // The member reads all partitions, so it needs no assignment.
        let request = member.request(14, 1).int32(1).string(&member.id).bytes(&[]);
        FrameReader::after_throttle_time(&member.connection.call(request)?, "SyncGroup")?;
        Ok(member)
    }

    fn request(&self, api_key: i16, version: i16) -> FrameWriter {
        start_request(api_key, version).string(&self.group).int32(self.generation).string(&self.id)
    }

    /// Sends Heartbeat of version 1, and OffsetCommit of version 5 with the same offset for all partitions.
    pub(super) fn commit(&mut self, topics: &[String], partitions: i32, offset: i64) -> Result<()> {
        FrameReader::after_throttle_time(&self.connection.call(self.request(12, 1))?, "Heartbeat")?;
        let request = self.request(8, 5).array(topics.iter(), |frame, topic| {
            frame.string(topic).array(0..partitions, |frame, index| frame.int32(index).int64(offset).string(""))
        });
        let response = self.connection.call(request)?;
        let mut response = FrameReader(&response);
        let (_throttle_time, _count) = (response.int32()?, response.int32()?);
        for _ in topics {
            let (_name, count) = (response.string()?, response.int32()?);
            for _ in 0..count {
                let _partition = response.int32()?;
                response.no_error("OffsetCommit")?;
            }
        }
        Ok(())
    }
}
