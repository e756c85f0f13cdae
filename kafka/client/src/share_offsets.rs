// SPDX-License-Identifier: Apache-2.0
//! Reads, sets and deletes the start offsets of share groups (KIP-932).

use std::collections::BTreeMap;

use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
    AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequestTopic,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsResponse,
    DescribeShareGroupOffsetsResponseTopic,
};

use crate::cluster::{Client, REQUEST_TIMEOUT};
use crate::error::{Error, Subject, check};

impl Client {
    /// The partitions for which a share group has state; none if there is no such group. Each can have an error.
    ///
    /// # Errors
    /// Fails if the group's coordinator is unavailable, or if the account may not describe the group.
    pub async fn share_offsets(&mut self, group: &str) -> Result<Vec<DescribeShareGroupOffsetsResponseTopic>, Error> {
        let request = |_| DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None }],
        };
        let code =
            |response: &DescribeShareGroupOffsetsResponse| response.groups.last().map_or(0, |one| one.error_code);
        let found =
            self.call_coordinator(group, REQUEST_TIMEOUT, request, code).await?.groups.pop().unwrap_or_default();
        if found.error_code != ErrorCode::GroupIdNotFound.code() {
            check(|| Subject::Group(group.to_owned()), found.error_code, found.error_message.as_deref())?;
        }
        Ok(found.topics)
    }

    /// The first unfinished offset of each partition in which a share group has one.
    ///
    /// # Errors
    /// Fails if the group's coordinator is unavailable, the account may not describe the group, or the response reports
    /// an error for a partition.
    pub async fn share_start_offsets(&mut self, group: &str) -> Result<BTreeMap<TopicPartition, Offset>, Error> {
        let mut offsets = BTreeMap::new();
        for found in self.share_offsets(group).await? {
            let Ok(topic) = TopicName::new(&found.topic_name) else { continue };
            for one in found.partitions {
                let partition = TopicPartition { topic: topic.clone(), partition: one.partition_index };
                check(|| Subject::Partition(partition.clone()), one.error_code, one.error_message.as_deref())?;
                offsets.extend((one.start_offset >= 0).then_some((partition, one.start_offset)));
            }
        }
        Ok(offsets)
    }

    /// Sets start offsets of a share group without members, and creates a missing group. All later records become
    /// available, with new delivery counts.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects any part of the request, for example because the group has
    /// members or a topic does not exist.
    pub async fn reset_share_offsets(
        &mut self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), Error> {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (one, &start_offset) in offsets {
            let partition = AlterShareGroupOffsetsRequestPartition { partition_index: one.partition, start_offset };
            topics.entry(one.topic.as_str()).or_default().push(partition);
        }
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| AlterShareGroupOffsetsRequestTopic { topic_name: name.into(), partitions });
        let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics: topics.collect() };
        // The error of a partition can be that of its share coordinator.
        let code = |response: &AlterShareGroupOffsetsResponse| {
            let mut codes = response.responses.iter().flat_map(|topic| &topic.partitions).map(|one| one.error_code);
            codes.find(|code| *code != 0).unwrap_or(response.error_code)
        };
        let response = self.call_coordinator(group, REQUEST_TIMEOUT, |_| request.clone(), code).await?;
        check(|| Subject::Group(group.to_owned()), response.error_code, response.error_message.as_deref())?;
        for found in response.responses {
            let Ok(topic) = TopicName::new(&found.topic_name) else { continue };
            for one in found.partitions {
                let partition = TopicPartition { topic: topic.clone(), partition: one.partition_index };
                check(|| Subject::Partition(partition), one.error_code, one.error_message.as_deref())?;
            }
        }
        Ok(())
    }

    /// Deletes the state of these topics in a share group without members.
    ///
    /// # Errors
    /// Fails if the coordinator is unavailable or rejects any part of the request, for example because the group has
    /// members or a topic does not exist.
    pub async fn delete_share_offsets(&mut self, group: &str, topics: &[TopicName]) -> Result<(), Error> {
        let topics = topics.iter().map(|name| DeleteShareGroupOffsetsRequestTopic { topic_name: name.as_str().into() });
        let request = DeleteShareGroupOffsetsRequest { group_id: group.into(), topics: topics.collect() };
        let response = self.call_coordinator(group, REQUEST_TIMEOUT, |_| request.clone(), |all| all.error_code).await?;
        check(|| Subject::Group(group.to_owned()), response.error_code, response.error_message.as_deref())?;
        for found in response.responses {
            let Ok(topic) = TopicName::new(&found.topic_name) else { continue };
            check(|| Subject::Topic(topic), found.error_code, found.error_message.as_deref())?;
        }
        Ok(())
    }
}
