// SPDX-License-Identifier: Apache-2.0
//! DeleteGroups (42): deletes groups without members, and their offsets.
use std::collections::HashSet;
use std::sync::Arc;

use odradek_groups::{DeleteGroup, GroupError};
use odradek_security::acl::Operation;
use odradek_wire::ErrorCode;
use odradek_wire::messages::{DeletableGroupResult, DeleteGroupsRequest, DeleteGroupsResponse};

use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for DeleteGroupsRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<DeleteGroupsResponse> {
        let refused = refuse(
            &mut self.groups_names,
            |id| access.group(Operation::Delete, id),
            |id| DeletableGroupResult {
                group_id: id.detached(),
                error_code: ErrorCode::GroupAuthorizationFailed.code(),
                ..DeletableGroupResult::default()
            },
        );
        Authorization::without(refused, |response| &mut response.results)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    request: DeleteGroupsRequest,
) -> HandlerOutcome<DeleteGroupsResponse> {
    let mut distinct = HashSet::new();
    let mut deletions = Vec::new();
    for id in request.groups_names.iter().filter(|id| distinct.insert(&***id)) {
        let deletion = DeleteGroup { group_id: (**id).into() };
        deletions.push((id.detached(), broker.groups.coordinators.start(id, deletion)));
    }
    HandlerOutcome::pending(async move {
        let mut results = Vec::with_capacity(deletions.len());
        for (group_id, deletion) in deletions {
            let error = deletion.wait().await.unwrap_or_else(Some);
            // These two codes need no explanation, and Kafka sends none.
            let explained =
                error.filter(|error| !matches!(error, GroupError::NonEmptyGroup | GroupError::GroupIdNotFound));
            let error_message = explained.as_ref().map(GroupError::to_string).map(Into::into);
            results.push(DeletableGroupResult { group_id, error_code: group_code(error), error_message });
        }
        DeleteGroupsResponse { results, ..DeleteGroupsResponse::default() }.into()
    })
}
