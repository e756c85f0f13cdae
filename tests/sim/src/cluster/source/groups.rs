// SPDX-License-Identifier: Apache-2.0
//! Answers a mirror's requests for the application's group, and for the share group with the same offsets.

use odradek_wire::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup,
    DescribeShareGroupOffsetsResponsePartition, DescribeShareGroupOffsetsResponseTopic, ListGroupsResponse,
    ListedGroup, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchResponse, OffsetFetchResponseGroup,
    OffsetFetchResponsePartitions, OffsetFetchResponseTopics,
};
use odradek_wire::{ErrorCode, Text};

use super::view::View;
use crate::cluster::profile::MirrorProfile;

impl View<'_> {
    fn check_coordinator(&self) -> Result<(), ErrorCode> {
        match self.coordinator {
            (coordinator, _) if coordinator != self.broker => Err(ErrorCode::NotCoordinator),
            (_, loading_until) if self.source.now < loading_until => Err(ErrorCode::CoordinatorLoadInProgress),
            _ => Ok(()),
        }
    }

    pub(super) fn list_groups(&self) -> ListGroupsResponse {
        let group = |name: &str, protocol_type: &str, group_type: &str| ListedGroup {
            group_id: name.into(),
            protocol_type: protocol_type.into(),
            group_state: "Stable".into(),
            group_type: group_type.into(),
        };
        let mut groups = vec![group(MirrorProfile::GROUP, "consumer", "classic")];
        groups.extend(self.source.profile.has_share_group.then(|| group(MirrorProfile::SHARE_GROUP, "share", "share")));
        match self.check_coordinator() {
            Ok(()) => ListGroupsResponse { groups, ..ListGroupsResponse::default() },
            Err(ErrorCode::NotCoordinator) => ListGroupsResponse::default(),
            Err(error) => ListGroupsResponse { error_code: error.code(), ..ListGroupsResponse::default() },
        }
    }

    pub(super) fn fetch_offsets(&self, request: &OffsetFetchRequest) -> OffsetFetchResponse {
        let error_code = self.check_coordinator().map_or_else(ErrorCode::code, |()| 0);
        let groups = request.groups.iter().map(|group| OffsetFetchResponseGroup {
            group_id: group.group_id.clone(),
            topics: if error_code == 0 { self.offsets_of(group, request.require_stable) } else { Vec::new() },
            error_code,
        });
        OffsetFetchResponse { groups: groups.collect(), ..OffsetFetchResponse::default() }
    }

    /// A request for all topics leaves out those without a permission, and the partitions without a committed offset even if a
    /// transaction has one for them (`OffsetMetadataManager.fetchAllOffsets`).
    fn offsets_of(&self, group: &OffsetFetchRequestGroup, require_stable: bool) -> Vec<OffsetFetchResponseTopics> {
        let is_application = group.group_id == MirrorProfile::GROUP;
        let cut_off = self.source.cut_off.as_ref().filter(|cut_off| cut_off.broker == self.broker);
        let pending = cut_off.map_or(self.source.producers.pending_partition(), |cut_off| cut_off.pending_partition);
        let unstable = pending.filter(|_| require_stable);
        let describe = |name: Text, indexes: &[i32]| {
            let has_offsets = is_application && name == MirrorProfile::INPUT;
            let partitions = indexes.iter().map(|&partition_index| {
                let found = match self.find_topic(&name) {
                    Err(ErrorCode::TopicAuthorizationFailed) => Err(ErrorCode::TopicAuthorizationFailed),
                    _ if has_offsets && unstable == Some(partition_index) => Err(ErrorCode::UnstableOffsetCommit),
                    _ => Ok(self.offsets.get(&partition_index).copied().filter(|_| has_offsets)),
                };
                let offset = found.ok().flatten();
                OffsetFetchResponsePartitions {
                    partition_index,
                    committed_offset: offset.unwrap_or(-1),
                    committed_leader_epoch: offset.map_or(-1, |_| 40),
                    metadata: Some("".into()),
                    error_code: found.map_or_else(ErrorCode::code, |_| 0),
                }
            });
            OffsetFetchResponseTopics { partitions: partitions.collect(), name, ..OffsetFetchResponseTopics::default() }
        };
        match &group.topics {
            Some(topics) => topics.iter().map(|topic| describe(topic.name.clone(), &topic.partition_indexes)).collect(),
            None if is_application && self.find_topic(MirrorProfile::INPUT).is_ok() => {
                vec![describe(MirrorProfile::INPUT.into(), &self.offsets.keys().copied().collect::<Vec<_>>())]
            }
            None => Vec::new(),
        }
    }

    /// A request for all topics leaves out those without a permission here too.
    pub(super) fn describe_starts(
        &self,
        request: &DescribeShareGroupOffsetsRequest,
    ) -> DescribeShareGroupOffsetsResponse {
        let error_code = self.check_coordinator().map_or_else(ErrorCode::code, |()| 0);
        let groups = request.groups.iter().map(|group| {
            assert_eq!(group.group_id, MirrorProfile::SHARE_GROUP, "there is no other share group");
            let partitions = self.offsets.iter().map(|(&partition_index, &start_offset)| {
                DescribeShareGroupOffsetsResponsePartition { partition_index, start_offset, ..Default::default() }
            });
            let input = self.find_topic(MirrorProfile::INPUT).ok().filter(|_| error_code == 0);
            let input = input.map(|topic| DescribeShareGroupOffsetsResponseTopic {
                topic_name: MirrorProfile::INPUT.into(),
                topic_id: topic.id.0,
                partitions: partitions.collect(),
            });
            DescribeShareGroupOffsetsResponseGroup {
                group_id: group.group_id.clone(),
                topics: input.into_iter().collect(),
                error_code,
                error_message: None,
            }
        });
        DescribeShareGroupOffsetsResponse { throttle_time_ms: 0, groups: groups.collect() }
    }
}
