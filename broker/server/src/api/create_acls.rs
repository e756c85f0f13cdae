// SPDX-License-Identifier: Apache-2.0
//! CreateAcls (30). An ACL that exists already is no error.
use std::sync::Arc;

use odradek_metadata::CreateAcls;
use odradek_net::Flow;
use odradek_security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use odradek_wire::messages::{AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse};

use super::acl_fields::{acl_error, check_enabled, value};
use super::{ApiError, cluster_authorization_failed, execute_valid};
use crate::authorization::{Access, Authorization, Authorize};
use crate::broker::Broker;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for CreateAclsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<CreateAclsResponse> {
        Authorization::all_or(access.cluster(Operation::Alter), || {
            let (code, message) = cluster_authorization_failed();
            let refused = AclCreationResult { error_code: code.code(), error_message: Some(message.into()) };
            CreateAclsResponse { results: vec![refused; self.creations.len()], ..CreateAclsResponse::default() }
        })
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: CreateAclsRequest,
) -> HandlerOutcome<CreateAclsResponse> {
    let enabled = check_enabled(broker, context.connection);
    let (broker, client) = (Arc::clone(broker), context.client());
    HandlerOutcome::pending(async move {
        let outcomes = match enabled {
            Ok(()) => create(&broker, client, &request).await,
            Err(error) => vec![Err(error); request.creations.len()],
        };
        let results = outcomes.into_iter().map(|outcome| match outcome {
            Ok(()) => AclCreationResult { error_code: 0, error_message: None },
            Err((code, message)) => AclCreationResult { error_code: code.code(), error_message: Some(message.into()) },
        });
        CreateAclsResponse { results: results.collect(), ..CreateAclsResponse::default() }.into()
    })
}

/// The outcomes in the order of the request.
async fn create(broker: &Broker, client: Flow, request: &CreateAclsRequest) -> Vec<Result<(), ApiError>> {
    let creations = request.creations.iter().map(parse).collect();
    let command = |acls| CreateAcls { acls };
    execute_valid(broker, client, creations, command, |outcomes| {
        outcomes.into_iter().map(|one| one.map_err(acl_error)).collect()
    })
    .await
}

fn parse(creation: &AclCreation) -> Result<Acl, ApiError> {
    Ok(Acl {
        resource: value("resource type", creation.resource_type, ResourceType::from_id)?,
        pattern: value("pattern type", creation.resource_pattern_type, PatternType::from_id)?,
        name: creation.resource_name.to_string(),
        principal: creation.principal.to_string(),
        host: creation.host.to_string(),
        operation: value("operation", creation.operation, Operation::from_id)?,
        permission: value("permission type", creation.permission_type, Permission::from_id)?,
    })
}
