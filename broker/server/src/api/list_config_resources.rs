// SPDX-License-Identifier: Apache-2.0
//! ListConfigResources (74): all topics, the brokers and their loggers, the groups that have settings, and the
//! subscriptions to client metrics.
use std::sync::Arc;

use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    ConfigResource, ConfigResourceType, ListConfigResourcesRequest, ListConfigResourcesResponse,
};

use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for ListConfigResourcesRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<ListConfigResourcesResponse> {
        Authorization::all_or(access.cluster(Operation::DescribeConfigs), || ListConfigResourcesResponse {
            error_code: ErrorCode::ClusterAuthorizationFailed.code(),
            ..ListConfigResourcesResponse::default()
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: ListConfigResourcesRequest,
) -> HandlerOutcome<ListConfigResourcesResponse> {
    let is_supported = |kind: ConfigResourceType| match kind {
        ConfigResourceType::ClientMetrics => true,
        // DescribeConfigs lists them.
        ConfigResourceType::Mirror => false,
        _ => context.version > 0,
    };
    let is_valid = |wanted: &i8| ConfigResourceType::try_from(*wanted).is_ok_and(is_supported);
    if !request.resource_types.iter().all(is_valid) {
        return HandlerOutcome::ready(ListConfigResourcesResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            ..ListConfigResourcesResponse::default()
        });
    }
    let is_wanted = |kind: ConfigResourceType| {
        is_supported(kind) && (request.resource_types.is_empty() || request.resource_types.contains(&kind.into()))
    };
    let image = broker.image();
    let mut config_resources = Vec::new();
    if is_wanted(ConfigResourceType::ClientMetrics) {
        config_resources.extend(image.subscription_names().into_iter().map(|name| ConfigResource {
            resource_name: name.into(),
            resource_type: ConfigResourceType::ClientMetrics.into(),
        }));
    }
    if is_wanted(ConfigResourceType::Group) {
        let group =
            |id: &str| ConfigResource { resource_name: id.into(), resource_type: ConfigResourceType::Group.into() };
        config_resources.extend(image.groups_with_settings().map(group));
    }
    let kinds_of_brokers = [ConfigResourceType::Broker, ConfigResourceType::BrokerLogger];
    for kind in kinds_of_brokers.into_iter().filter(|kind| is_wanted(*kind)) {
        let members = image
            .brokers()
            .filter(|member| !member.fenced && broker.endpoint(member, &context.connection.listener).is_some());
        config_resources.extend(
            members.map(|member| ConfigResource {
                resource_name: member.id.to_string().into(),
                resource_type: kind.into(),
            }),
        );
    }
    if is_wanted(ConfigResourceType::Topic) {
        config_resources.extend(image.topics().map(|topic| ConfigResource {
            resource_name: (&*topic.name).into(),
            resource_type: ConfigResourceType::Topic.into(),
        }));
    }
    HandlerOutcome::ready(ListConfigResourcesResponse { config_resources, ..ListConfigResourcesResponse::default() })
}
