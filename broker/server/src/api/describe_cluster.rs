// SPDX-License-Identifier: Apache-2.0
//! DescribeCluster (60): the cluster id, the controller and the brokers. On request, also the connected clients.
use std::sync::Arc;

use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{DescribeClusterBroker, DescribeClusterRequest, DescribeClusterResponse};

use crate::authorization::Authorize;
use crate::broker::Broker;
use crate::clients::ClientQuery;
use crate::request::{HandlerOutcome, RequestContext};

/// Endpoint types (KIP-919).
const BROKERS: i8 = 1;
const CONTROLLERS: i8 = 2;

/// Every client that can connect may list the brokers.
impl Authorize for DescribeClusterRequest {}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: DescribeClusterRequest,
) -> HandlerOutcome<DescribeClusterResponse> {
    if context.version >= 1 && request.endpoint_type != BROKERS {
        let (code, message) = match request.endpoint_type {
            CONTROLLERS => {
                let message = "Odradek has no separate controllers; use bootstrap.servers, not bootstrap.controllers";
                (ErrorCode::MismatchedEndpointType, message.to_owned())
            }
            other => (ErrorCode::UnsupportedEndpointType, format!("unsupported endpoint type {other}")),
        };
        return HandlerOutcome::ready(DescribeClusterResponse {
            error_code: code.code(),
            error_message: Some(message.into()),
            ..DescribeClusterResponse::default()
        });
    }
    let mut response = DescribeClusterResponse {
        endpoint_type: BROKERS,
        cluster_id: broker.cluster.id.as_str().into(),
        // As in Kafka, any live broker is named here, since each one forwards requests to the controller.
        controller_id: broker.id.0,
        ..DescribeClusterResponse::default()
    };
    if request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = super::metadata::cluster_operations(&context.access);
    }
    let image = broker.image();
    let include_fenced = context.version >= 2 && request.include_fenced_brokers;
    for member in image.brokers().filter(|member| include_fenced || !member.fenced) {
        let Some((host, port)) = broker.endpoint(member, &context.connection.listener) else {
            continue;
        };
        response.brokers.push(DescribeClusterBroker {
            broker_id: member.id.0,
            host: host.into(),
            port: i32::from(port),
            rack: member.rack.as_deref().map(Into::into),
            is_fenced: member.fenced,
        });
    }
    let Ok(max_clients @ 1..) = usize::try_from(request.max_clients) else { return HandlerOutcome::ready(response) };
    let sees_all = context.access.is_visible(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME);
    let query = ClientQuery::new(max_clients, &request.client_search, (!sees_all).then(|| context.connection.clone()));
    let broker = Arc::clone(broker);
    HandlerOutcome::Expensive(Box::new(move || {
        response.clients = broker.clients.list(&query);
        HandlerOutcome::ready(response)
    }))
}
