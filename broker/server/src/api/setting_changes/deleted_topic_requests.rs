// SPDX-License-Identifier: Apache-2.0
//! Checks the permissions for restoring a topic, or for purging a deleted one.
//!
//! A restore copies records on behalf of the client, so the client must be allowed to copy them itself. The handler makes
//! this check, which for a forwarded request runs on the controller's broker, with the identity of the original client.
use odradek_metadata::{Image, ResourceChanges, SettingOperation, TENANT_OPTION};
use odradek_model::{PURGE_TOPIC, RESTORE_TOPIC, TopicId, TopicName};
use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::ErrorCode;
use uuid::Uuid;

use super::{invalid, truncated};
use crate::api::ApiError;
use crate::authorization::Access;

/// Does nothing unless the changes contain such a request. The controller checks the rest of its value, and the owner of the
/// topic if the request is marked as a tenant's.
pub(super) fn authorize(access: &Access, changes: &mut ResourceChanges) -> Result<(), ApiError> {
    let Some((broker, _)) = access.limited_connection() else { return Ok(()) };
    for (name, operation) in &mut changes.changes {
        let SettingOperation::Set(Some(value)) = operation else { continue };
        if name == PURGE_TOPIC {
            require(access, Operation::Delete, &deleted_name(&broker.image(), value.trim())?)?;
        } else if name == RESTORE_TOPIC {
            let mut words = value.split_whitespace();
            require(access, Operation::Read, &deleted_name(&broker.image(), words.next().unwrap_or_default())?)?;
            let target = parse_name(words.next().unwrap_or_default())?;
            require(access, Operation::Write, &target)?;
            if !access.is_visible(Operation::Create, ResourceType::Cluster, CLUSTER_NAME) {
                require(access, Operation::Create, &target)?;
            }
            if !access.is_administrator() {
                *value = format!("{value} {TENANT_OPTION}");
            }
        }
    }
    Ok(())
}

/// Resolves a name, or an id after `id:`. An unknown id is rejected, since the controller may know it already.
fn deleted_name(image: &Image, topic: &str) -> Result<TopicName, ApiError> {
    let Some(id) = topic.strip_prefix("id:") else { return parse_name(topic) };
    let found = Uuid::try_parse(id).ok().and_then(|id| image.deleted_tiered_topic(TopicId(id)));
    found.map(|deleted| deleted.name.clone()).ok_or_else(|| {
        let id = truncated(id);
        invalid(format!("no deleted topic has the id {id:?}; `odradek topic list --deleted` shows the kept ones"))
    })
}

fn parse_name(name: &str) -> Result<TopicName, ApiError> {
    TopicName::new(name).map_err(|error| invalid(error.to_string()))
}

/// The error does not name the topic, since the client may know only its id.
fn require(access: &Access, operation: Operation, topic: &TopicName) -> Result<(), ApiError> {
    if access.topic(operation, topic.as_str()) {
        return Ok(());
    }
    let subject = if matches!(operation, Operation::Read | Operation::Delete) { "original" } else { "new" };
    Err((ErrorCode::TopicAuthorizationFailed, format!("the client needs {operation:?} on the {subject} topic")))
}
