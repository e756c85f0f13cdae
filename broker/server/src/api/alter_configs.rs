// SPDX-License-Identifier: Apache-2.0
//! AlterConfigs (33): replaces all settings of topics, brokers and groups. A setting that the request does not name gets its
//! default.
use std::sync::Arc;

use odradek_metadata::SettingOperation;
use odradek_security::acl::Operation;
use odradek_wire::messages::{AlterConfigsRequest, AlterConfigsResponse, ReplacedConfig};

use super::ApiError;
use super::dead_letter_settings::Administrator;
use super::setting_changes::{RequestedChanges, alter, invalid, refuse_settings, refused, truncated};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for AlterConfigsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<AlterConfigsResponse> {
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
    request: AlterConfigsRequest,
) -> HandlerOutcome<AlterConfigsResponse> {
    let (broker, administrator) = (Arc::clone(broker), Administrator::new(broker, context));
    let requested = request.resources.into_iter().map(|resource| RequestedChanges {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name,
        changes: resource.configs.iter().map(new_value).collect(),
    });
    let requested = requested.collect();
    HandlerOutcome::pending(async move {
        let responses = alter(&broker, administrator, requested, true, request.validate_only).await;
        AlterConfigsResponse { responses, ..AlterConfigsResponse::default() }.into()
    })
}

fn new_value(config: &ReplacedConfig) -> Result<(String, SettingOperation), ApiError> {
    match &config.value {
        Some(value) => Ok((config.name.to_string(), SettingOperation::Set(Some(value.to_string())))),
        None => Err(invalid(format!("setting {:?} needs a value", truncated(&config.name)))),
    }
}
