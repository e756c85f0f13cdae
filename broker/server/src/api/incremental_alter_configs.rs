// SPDX-License-Identifier: Apache-2.0
//! IncrementalAlterConfigs (44): changes single settings of topics, brokers and groups, log levels, and mirrors.
use std::sync::Arc;

use odradek_metadata::SettingOperation;
use odradek_net::CloseReason;
use odradek_security::acl::Operation;
use odradek_wire::frame;
use odradek_wire::messages::{
    AlterConfigOp, AlterConfigsResource, AlterableConfig, ConfigResourceType, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};

use super::dead_letter_settings::Administrator;
use super::nested_request::{StartRequest, decode_response};
use super::setting_changes::{RequestedChanges, alter, invalid, refuse_settings, refused, truncated};
use super::{ApiError, broker_loggers, mirrors};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for IncrementalAlterConfigsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<IncrementalAlterConfigsResponse> {
        let refused = refuse_settings(
            &mut self.resources,
            access,
            Operation::AlterConfigs,
            |resource| (resource.resource_type, &resource.resource_name),
            |resource, error| refused(resource.resource_type, &resource.resource_name, error),
        );
        Authorization::without(refused, |response| &mut response.responses)
    }

    fn needs_receiving_broker(&self) -> bool {
        self.resources.iter().any(is_logger)
    }
}

fn is_logger(resource: &AlterConfigsResource) -> bool {
    resource.resource_type == i8::from(ConfigResourceType::BrokerLogger)
}

/// A request with log levels is not forwarded, so its other resources reach the controller in a request of their own.
pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    mut request: IncrementalAlterConfigsRequest,
    start_request: StartRequest,
) -> HandlerOutcome<IncrementalAlterConfigsResponse> {
    let loggers: Vec<_> = request.resources.extract_if(.., |resource| is_logger(resource)).collect();
    if loggers.is_empty() {
        return alter_settings(broker, context, request);
    }
    let responses = broker_loggers::alter(broker, context.connection.principal(), &loggers, request.validate_only);
    if request.resources.is_empty() {
        return HandlerOutcome::ready(IncrementalAlterConfigsResponse { responses, ..Default::default() });
    }
    let Ok(rest) = frame::encode_request(context.header, &request) else {
        return HandlerOutcome::Close(CloseReason::Malformed);
    };
    let (started, version) = (start_request(broker, frame::join(rest), context.connection), context.version);
    HandlerOutcome::PendingOutcome(Box::pin(async move {
        let outcome = started.outcome().await;
        HandlerOutcome::Expensive(Box::new(move || {
            let Some(mut response) = decode_response::<IncrementalAlterConfigsRequest>(outcome, version) else {
                return HandlerOutcome::Close(CloseReason::Malformed);
            };
            response.responses.extend(responses);
            HandlerOutcome::ready(response)
        }))
    }))
}

fn alter_settings(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: IncrementalAlterConfigsRequest,
) -> HandlerOutcome<IncrementalAlterConfigsResponse> {
    if matches!(&request.resources[..], [only] if mirrors::is_mirror(only.resource_type)) {
        let (broker, client) = (Arc::clone(broker), context.client());
        return HandlerOutcome::pending(async move {
            mirrors::alter(&broker, client, &request.resources[0], request.validate_only).await.into()
        });
    }
    let (broker, administrator) = (Arc::clone(broker), Administrator::new(broker, context));
    let requested = request.resources.into_iter().map(|resource| RequestedChanges {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        changes: resource.configs.iter().map(|config| Ok((config.name.to_string(), operation(config)?))).collect(),
    });
    let requested = requested.collect();
    HandlerOutcome::pending(async move {
        let responses = alter(&broker, administrator, requested, false, request.validate_only).await;
        IncrementalAlterConfigsResponse { responses, ..IncrementalAlterConfigsResponse::default() }.into()
    })
}

fn operation(config: &AlterableConfig) -> Result<SettingOperation, ApiError> {
    let value = || {
        let value = config.value.as_ref().map(ToString::to_string);
        value.ok_or_else(|| invalid(format!("setting {:?} needs a value", truncated(&config.name))))
    };
    match AlterConfigOp::try_from(config.config_operation) {
        Ok(AlterConfigOp::Set) => Ok(SettingOperation::Set(Some(value()?))),
        Ok(AlterConfigOp::Delete) => Ok(SettingOperation::Delete),
        Ok(AlterConfigOp::Append) => Ok(SettingOperation::Append(value()?)),
        Ok(AlterConfigOp::Subtract) => Ok(SettingOperation::Subtract(value()?)),
        Err(unknown) => Err(invalid(format!("unknown operation {unknown} on setting {:?}", truncated(&config.name)))),
    }
}
