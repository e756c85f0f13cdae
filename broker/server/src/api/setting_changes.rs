// SPDX-License-Identifier: Apache-2.0
//! Changes of settings by AlterConfigs and IncrementalAlterConfigs (`ConfigAdminManager` and
//! `ConfigurationControlManager` in Kafka).
//!
//! Kafka accepts the settings of a broker only on that broker. Here they are part of the cluster's metadata, so each
//! broker accepts them.
mod deleted_topic_requests;

use std::collections::BTreeMap;

use odradek_metadata::{
    AlterSettings, AlterSettingsError, BrokerSettingsScope, ResourceChanges, SettingOperation, SettingsResource,
};
use odradek_model::{BrokerId, OPERATOR_RESOURCE, TopicName};
use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::messages::{AlterConfigsResourceResponse, ConfigResourceType};
use odradek_wire::{ErrorCode, Text};

use super::dead_letter_settings::Administrator;
use super::{ApiError, execute_valid};
use crate::authorization::{Access, RefusedItems};
use crate::broker::Broker;
use crate::error_table::alter_settings_code;

/// Moves the resources whose settings the client may not use this way out of a request (`AuthHelper` and
/// `ControllerApis.authorizeAlterResource`). Unknown kinds stay: the handler refuses them.
pub(crate) fn refuse_settings<T, R>(
    resources: &mut Vec<T>,
    access: &Access,
    operation: Operation,
    identify: impl Fn(&T) -> (i8, &Text),
    mut refused: impl FnMut(T, ApiError) -> R,
) -> RefusedItems<R> {
    let check = |resource: &T| {
        let (kind, name) = identify(resource);
        let (is_allowed, code, message) = match ConfigResourceType::try_from(kind).ok()? {
            ConfigResourceType::Topic => (access.topic(operation, name), ErrorCode::TopicAuthorizationFailed, "Topic"),
            ConfigResourceType::Group => (access.group(operation, name), ErrorCode::GroupAuthorizationFailed, "Group"),
            ConfigResourceType::Broker | ConfigResourceType::BrokerLogger | ConfigResourceType::ClientMetrics => {
                (access.cluster(operation), ErrorCode::ClusterAuthorizationFailed, "Cluster")
            }
            ConfigResourceType::Mirror => {
                (may_use_mirrors(access, operation), ErrorCode::ClusterAuthorizationFailed, "Cluster")
            }
        };
        (!is_allowed).then(|| (code, format!("{message} authorization failed.")))
    };
    let mut kept = Vec::with_capacity(resources.len());
    let mut responses = Vec::new();
    for resource in resources.drain(..) {
        match check(&resource) {
            None => kept.push(resource),
            Some(error) => responses.push(refused(resource, error)),
        }
    }
    *resources = kept;
    RefusedItems { responses, has_rest: !resources.is_empty() }
}

/// A mirror makes brokers connect to any address and write any topic, so AlterConfigs on the cluster is not enough to change it.
fn may_use_mirrors(access: &Access, operation: Operation) -> bool {
    if operation == Operation::DescribeConfigs {
        access.is_visible(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME) || access.cluster(operation)
    } else {
        access.cluster(Operation::Alter)
    }
}

/// The result of a resource that was not changed.
pub(crate) fn refused(resource_type: i8, name: &Text, (code, message): ApiError) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse {
        error_code: code.code(),
        error_message: Some(message.into()),
        resource_type,
        resource_name: name.detached(),
    }
}

/// The result of a resource that was changed or validated.
pub(crate) fn accepted(resource_type: i8, name: &Text) -> AlterConfigsResourceResponse {
    AlterConfigsResourceResponse { error_code: 0, error_message: None, resource_type, resource_name: name.detached() }
}

/// The changes of one resource in a request.
pub(crate) struct RequestedChanges {
    pub(crate) resource_type: i8,
    pub(crate) resource_name: Text,
    /// Name and operation, or why the request is invalid.
    pub(crate) changes: Result<Vec<(String, SettingOperation)>, ApiError>,
}

/// Sends valid changes to the controller. Returns the result of each resource, in the order of the request.
/// `replace_all`: settings that are not named get their defaults.
pub(super) async fn alter(
    broker: &Broker,
    administrator: Administrator,
    requested: Vec<RequestedChanges>,
    replace_all: bool,
    validate_only: bool,
) -> Vec<AlterConfigsResourceResponse> {
    let mut occurrences: BTreeMap<(i8, Text), usize> = BTreeMap::new();
    for resource in &requested {
        *occurrences.entry((resource.resource_type, resource.resource_name.clone())).or_default() += 1;
    }
    let mut names = Vec::with_capacity(requested.len());
    let mut checked = Vec::with_capacity(requested.len());
    for RequestedChanges { resource_type, resource_name, changes } in requested {
        checked.push(if occurrences[&(resource_type, resource_name.clone())] > 1 {
            Err(invalid("each resource must appear at most once"))
        } else {
            changes.and_then(|changes| {
                let resource = resource(resource_type, &resource_name)?;
                let mut changes = ResourceChanges { resource, changes, replace_all };
                deleted_topic_requests::authorize(&administrator.access, &mut changes)?;
                Ok(changes)
            })
        });
        names.push((resource_type, resource_name));
    }
    for item in &mut checked {
        if let Ok(changes) = item
            && let Err(error) = administrator.prepare(broker, changes, validate_only).await
        {
            *item = Err(error);
        }
    }
    let command = |resources| AlterSettings { resources, validate_only };
    let outcomes = execute_valid(broker, administrator.client, checked, command, |outcomes| {
        let outcome = |(resource, outcome): (SettingsResource, Result<(), AlterSettingsError>)| {
            outcome.map_err(|error| (alter_settings_code(&resource, &error), error.to_string()))
        };
        outcomes.into_iter().map(outcome).collect()
    });
    let respond = |((resource_type, resource_name), outcome): ((i8, Text), Result<(), ApiError>)| match outcome {
        Ok(()) => accepted(resource_type, &resource_name),
        Err(error) => refused(resource_type, &resource_name, error),
    };
    names.into_iter().zip(outcomes.await).map(respond).collect()
}

fn resource(resource_type: i8, name: &str) -> Result<SettingsResource, ApiError> {
    match ConfigResourceType::try_from(resource_type) {
        Ok(ConfigResourceType::Topic) if name.is_empty() => Err(invalid("topics have no default settings")),
        Ok(ConfigResourceType::Topic) => {
            TopicName::new(name).map_err(|error| (ErrorCode::InvalidTopicException, error.to_string()))?;
            Ok(SettingsResource::Topic(name.to_owned()))
        }
        Ok(ConfigResourceType::Broker) if name.is_empty() => {
            Ok(SettingsResource::Broker(BrokerSettingsScope::AllBrokers))
        }
        Ok(ConfigResourceType::Broker) if name == OPERATOR_RESOURCE => {
            Ok(SettingsResource::Broker(BrokerSettingsScope::Operator))
        }
        Ok(ConfigResourceType::Broker) => match name.parse() {
            Ok(id) => Ok(SettingsResource::Broker(BrokerSettingsScope::Broker(BrokerId(id)))),
            Err(_) => Err(invalid(format!("invalid broker id {:?}", truncated(name)))),
        },
        Ok(ConfigResourceType::BrokerLogger) => Err(invalid("only IncrementalAlterConfigs can change broker loggers")),
        Ok(ConfigResourceType::ClientMetrics) if name.is_empty() => Err(invalid("a subscription needs a name")),
        Ok(ConfigResourceType::ClientMetrics) => Ok(SettingsResource::ClientMetrics(name.to_owned())),
        Ok(ConfigResourceType::Group) if name.is_empty() => Err(invalid("groups have no default settings")),
        Ok(ConfigResourceType::Group) => Ok(SettingsResource::Group(name.to_owned())),
        Ok(ConfigResourceType::Mirror) => {
            Err(invalid("a mirror can be changed only by an IncrementalAlterConfigs request without other resources"))
        }
        Err(unknown) => Err(invalid(format!("unknown resource type {unknown}"))),
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> ApiError {
    (ErrorCode::InvalidRequest, message.into())
}

/// The start of a string from a client, for error messages.
pub(crate) fn truncated(given: &str) -> String {
    given.chars().take(100).collect()
}
