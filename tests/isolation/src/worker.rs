// SPDX-License-Identifier: Apache-2.0
//! A member of a share group with one topic, for victims and attackers. An error code in a response is an error.

use crate::connection::Connection;
use anyhow::{Context, Result, ensure};
use odradek_wire::Text;
use odradek_wire::messages::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgeType, AcknowledgementBatch, AcquiredRecords, GroupPartitions,
    ShareAcknowledgeRequest, ShareAcquireMode, ShareFetchPartition, ShareFetchRequest, ShareFetchTopic,
    ShareGroupHeartbeatRequest,
};

/// Of ShareFetch and ShareAcknowledge: the first with renewals and a strict limit of records.
pub(crate) const VERSION: i16 = 2;
/// The session epoch that closes a session.
pub(crate) const FINAL_EPOCH: i32 = -1;

/// Locked records, by the index of their partition.
pub(crate) type Jobs = Vec<(i32, Vec<AcquiredRecords>)>;

#[derive(Clone, Debug)]
pub(crate) struct Worker {
    pub(crate) join: ShareGroupHeartbeatRequest,
    /// Of the next request.
    pub(crate) session_epoch: i32,
    member_epoch: i32,
    assigned: GroupPartitions,
}

impl Worker {
    /// Joins, and waits for all partitions of the topic.
    pub(crate) fn join(connection: &mut Connection, group_id: Text, topic: &str, partitions: usize) -> Result<Self> {
        let join = ShareGroupHeartbeatRequest {
            group_id,
            member_id: "worker".into(),
            subscribed_topic_names: Some(vec![topic.into()]),
            ..Default::default()
        };
        connection.with_coordinator(&join.group_id, false, |connection| {
            let response = connection.call(&join, 1)?;
            let mut topics = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
            let assigned = topics.find(|topic| topic.partitions.len() == partitions);
            let assigned = assigned.with_context(|| format!("partitions are missing: {response:?}"))?.clone();
            Ok(Self { join: join.clone(), session_epoch: 0, member_epoch: response.member_epoch, assigned })
        })
    }

    pub(crate) fn send_heartbeat(&mut self, connection: &mut Connection) -> Result<()> {
        let request = ShareGroupHeartbeatRequest { member_epoch: self.member_epoch, ..self.join.clone() };
        let response = connection.call(&request, 1)?;
        ensure!(response.error_code == 0, "{response:?}");
        self.member_epoch = response.member_epoch;
        Ok(())
    }

    /// A fetch of whole batches from all partitions that does not wait.
    pub(crate) fn fetch_request(&self, max_records: i32) -> ShareFetchRequest {
        let partition = |&partition_index| ShareFetchPartition { partition_index, ..Default::default() };
        let partitions = self.assigned.partitions.iter().map(partition).collect();
        ShareFetchRequest {
            group_id: Some(self.join.group_id.clone()),
            member_id: Some(self.join.member_id.clone()),
            share_session_epoch: self.session_epoch,
            min_bytes: 1,
            max_bytes: 16 << 20,
            max_records,
            batch_size: max_records,
            topics: vec![ShareFetchTopic { topic_id: self.assigned.topic_id, partitions }],
            ..Default::default()
        }
    }

    pub(crate) fn fetch(&mut self, connection: &mut Connection, max_records: i32, max_wait_ms: i32) -> Result<Jobs> {
        let share_acquire_mode = ShareAcquireMode::RecordLimit.into();
        let request = ShareFetchRequest { max_wait_ms, share_acquire_mode, ..self.fetch_request(max_records) };
        let response = connection.call(&request, VERSION)?;
        ensure!(response.error_code == 0, "ShareFetch: error {}", response.error_code);
        self.session_epoch += 1;
        let mut jobs = Jobs::new();
        for partition in response.responses.into_iter().flat_map(|topic| topic.partitions) {
            ensure!(partition.error_code == 0, "ShareFetch: error {} of a partition", partition.error_code);
            if !partition.acquired_records.is_empty() {
                jobs.push((partition.partition_index, partition.acquired_records));
            }
        }
        Ok(jobs)
    }

    /// The offsets get the types in turn: with two types, even offsets get the first. Advances the session epoch.
    pub(crate) fn acknowledge_request(&mut self, jobs: &Jobs, types: &[AcknowledgeType]) -> ShareAcknowledgeRequest {
        let batch = |&AcquiredRecords { first_offset, last_offset, .. }| {
            let offsets = first_offset..=if types.len() == 1 { first_offset } else { last_offset };
            let acknowledge_types = offsets.map(|offset| types[offset as usize % types.len()].into()).collect();
            AcknowledgementBatch { first_offset, last_offset, acknowledge_types }
        };
        let partitions = jobs.iter().map(|(index, ranges)| AcknowledgePartition {
            partition_index: *index,
            acknowledgement_batches: ranges.iter().map(batch).collect(),
        });
        self.session_epoch += 1;
        ShareAcknowledgeRequest {
            group_id: Some(self.join.group_id.clone()),
            member_id: Some(self.join.member_id.clone()),
            share_session_epoch: self.session_epoch - 1,
            is_renew_ack: types.contains(&AcknowledgeType::Renew),
            topics: vec![AcknowledgeTopic { topic_id: self.assigned.topic_id, partitions: partitions.collect() }],
        }
    }

    pub(crate) fn acknowledge(
        &mut self,
        connection: &mut Connection,
        jobs: &Jobs,
        types: &[AcknowledgeType],
    ) -> Result<()> {
        let response = connection.call(&self.acknowledge_request(jobs, types), VERSION)?;
        let errors = response.responses.iter().flat_map(|topic| &topic.partitions).map(|answer| answer.error_code);
        let error = errors.chain([response.error_code]).find(|code| *code != 0);
        ensure!(error.is_none(), "ShareAcknowledge: error {error:?}");
        Ok(())
    }
}
