// SPDX-License-Identifier: Apache-2.0
//! The requests about groups.

use std::collections::BTreeMap;

use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    ConfigResourceType, ConfigSource, DeleteGroupsRequest, DescribeConfigsRequest, DescribeConfigsResource,
    FindCoordinatorRequest, ListConfigResourcesRequest,
};

use super::connect::unreachable;
use super::{WireKafka, check_error, only};
use crate::kafka::{ClusterKey, KafkaError, KafkaFuture, KafkaGroups};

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
        Box::pin(self.own_settings(cluster, request, ConfigSource::Group))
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
    /// False if the coordinator does not know the group.
    async fn delete_at_coordinator(&self, cluster: &ClusterKey, group: &str) -> Result<bool, KafkaError> {
        let request =
            FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..FindCoordinatorRequest::default() };
        let coordinator = only(self.call(cluster, request).await?.coordinators)?;
        check_error(coordinator.error_code, None)?;
        let (broker, request) = (coordinator.node_id, DeleteGroupsRequest { groups_names: vec![group.into()] });
        let response = self.connect_to(cluster, broker).await?.call(request).await;
        let response = response.map_err(|error| unreachable(&self.addresses.private(cluster, broker), &error))?;
        let result = only(response.results)?;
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
