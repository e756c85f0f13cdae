// SPDX-License-Identifier: Apache-2.0
//! IncrementalAlterConfigs (44): changes single settings of topics, brokers and groups.
use std::sync::Arc;

use odradek_metadata::SettingOperation;
use odradek_security::acl::Operation;
use odradek_wire::messages::{
    AlterConfigOp, AlterableConfig, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
};

use super::ApiError;
use super::dead_letter_settings::Administrator;
use super::setting_changes::{RequestedChanges, alter, invalid, refuse_settings, refused, truncated};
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
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: IncrementalAlterConfigsRequest,
) -> HandlerOutcome<IncrementalAlterConfigsResponse> {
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
