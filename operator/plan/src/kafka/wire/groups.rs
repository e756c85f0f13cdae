// SPDX-License-Identifier: Apache-2.0
//! The requests about groups.

use std::collections::BTreeMap;

use odradek_wire::messages::{
    ConfigResourceType, ConfigSource, DeleteGroupsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup, FindCoordinatorRequest,
    ListConfigResourcesRequest, ShareGroupHeartbeatRequest,
};
use odradek_wire::{ErrorCode, Request};

use super::connect::request_error;
use super::{WireKafka, check_error, only};
use crate::kafka::{ClusterKey, KafkaError, KafkaFuture, KafkaGroups};

/// The id with which the operator joins a share group. It is fixed, so that a retry replaces the member of a failed attempt.
const MEMBER_ID: &str = "odradek-operator";
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

impl KafkaGroups for WireKafka {
    fn group_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        group: &'a str,
    ) -> KafkaFuture<'a, BTreeMap<String, String>> {
        let resource = DescribeConfigsResource {
            resource_type: ConfigResourceType::Group.into(),
            resource_name: group.into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..DescribeConfigsRequest::default() };
        Box::pin(async move { Ok(self.own_settings(cluster, request, ConfigSource::Group).await?.0) })
    }

    fn groups_with_settings<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Vec<String>> {
        Box::pin(async move {
            let request = ListConfigResourcesRequest { resource_types: vec![ConfigResourceType::Group.into()] };
            let response = self.call(cluster, request).await?;
            check_error(response.error_code, None)?;
            Ok(response.config_resources.into_iter().map(|group| group.resource_name.into()).collect())
        })
    }

    fn alter_group_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        group: &'a str,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(self.alter_configs(cluster, ConfigResourceType::Group, group, changes))
    }

    fn queue_topics<'a>(&'a self, cluster: &'a ClusterKey, group: &'a str) -> KafkaFuture<'a, BTreeMap<String, bool>> {
        Box::pin(async move {
            let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None }];
            let response = self.call_coordinator(cluster, group, DescribeShareGroupOffsetsRequest { groups }).await?;
            let described = only(response.groups)?;
            check_error(described.error_code, described.error_message.as_deref())?;
            let topics = described.topics.iter().map(|topic| {
                // A partition with an error has a start offset, which is only unavailable at the moment.
                let has_start_offsets = topic.partitions.iter().all(|one| one.start_offset >= 0 || one.error_code != 0);
                (String::from(&*topic.topic_name), has_start_offsets)
            });
            Ok(topics.collect())
        })
    }

    /// Joins the group and leaves it at once. AlterShareGroupOffsets would fail while workers run, and could overwrite the
    /// progress that a worker has made since the operator last looked.
    fn add_queue_topics<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        group: &'a str,
        topics: &'a [String],
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            let names = topics.iter().map(|topic| topic.as_str().into()).collect();
            for (member_epoch, subscribed_topic_names) in [(JOIN_EPOCH, Some(names)), (LEAVE_EPOCH, None)] {
                let request = ShareGroupHeartbeatRequest {
                    group_id: group.into(),
                    member_id: MEMBER_ID.into(),
                    member_epoch,
                    rack_id: None,
                    subscribed_topic_names,
                };
                let response = self.call_coordinator(cluster, group, request).await?;
                check_error(response.error_code, response.error_message.as_deref())?;
            }
            Ok(())
        })
    }

    fn delete_group<'a>(&'a self, cluster: &'a ClusterKey, group: &'a str) -> KafkaFuture<'a, bool> {
        Box::pin(async move {
            // The settings go last: members that prevent the deletion still need them.
            let existed = self.delete_at_coordinator(cluster, group).await?;
            let settings = self.group_settings(cluster, group).await?;
            if settings.is_empty() {
                return Ok(existed);
            }
            let removals = settings.into_keys().map(|name| (name, None)).collect();
            self.alter_group_settings(cluster, group, &removals).await.map(|()| true)
        })
    }
}

impl WireKafka {
    async fn call_coordinator<R: Request>(
        &self,
        cluster: &ClusterKey,
        group: &str,
        request: R,
    ) -> Result<R::Response, KafkaError> {
        let find = FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..FindCoordinatorRequest::default() };
        let coordinator = only(self.call(cluster, find).await?.coordinators)?;
        check_error(coordinator.error_code, None)?;
        let response = self.connect_to(cluster, coordinator.node_id).await?.call(request).await;
        response.map_err(|error| request_error(&self.addresses.private(cluster, coordinator.node_id), &error))
    }

    /// False if the coordinator does not know the group.
    async fn delete_at_coordinator(&self, cluster: &ClusterKey, group: &str) -> Result<bool, KafkaError> {
        let request = DeleteGroupsRequest { groups_names: vec![group.into()] };
        let result = only(self.call_coordinator(cluster, group, request).await?.results)?;
        match ErrorCode::from_code(result.error_code) {
            Some(ErrorCode::GroupIdNotFound) => Ok(false),
            // Workers that are deleted together with their Group leave within a session timeout.
            Some(code @ ErrorCode::NonEmptyGroup) => Err(KafkaError::Refused {
                code: code.name().to_owned(),
                message: Some(format!("group {group} has members; stop these consumers")),
                retriable: true,
            }),
            _ => check_error(result.error_code, result.error_message.as_deref()).map(|()| true),
        }
    }
}
