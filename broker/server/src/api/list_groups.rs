// SPDX-License-Identifier: Apache-2.0
//! ListGroups (16): the groups that this broker coordinates. Tools send it to all brokers.
use std::collections::HashSet;
use std::sync::Arc;

use odradek_groups::GroupSummary;
use odradek_security::acl::{CLUSTER_NAME, Operation, ResourceType};
use odradek_wire::Text;
use odradek_wire::messages::{ListGroupsRequest, ListGroupsResponse, ListedGroup};

use crate::authorization::{Access, Authorization, Authorize, RefusedItems};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::report_limits::in_turns;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for ListGroupsRequest {
    /// A client that may describe the cluster sees all groups, any other client those that it may describe.
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<ListGroupsResponse> {
        if access.is_visible(Operation::Describe, ResourceType::Cluster, CLUSTER_NAME) {
            return Authorization::Granted;
        }
        let access = access.clone();
        let show =
            move |group: &mut ListedGroup| access.is_visible(Operation::Describe, ResourceType::Group, &group.group_id);
        Authorization::visible(|response| &mut response.groups, show, RefusedItems::none())
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    _context: &RequestContext<'_>,
    request: ListGroupsRequest,
) -> HandlerOutcome<ListGroupsResponse> {
    // Unknown states and types match no group.
    let lower_case = |names: &[Text]| names.iter().map(|name| name.trim().to_lowercase()).collect();
    let (states, types) = (lower_case(&request.states_filter), lower_case(&request.types_filter));
    let matches = |filter: &HashSet<String>, name: &str| filter.is_empty() || filter.contains(&name.to_lowercase());
    let groups = match broker.groups.coordinators.list() {
        Ok(groups) => groups,
        Err(error) => {
            let error_code = group_code(Some(error));
            return HandlerOutcome::ready(ListGroupsResponse { error_code, ..ListGroupsResponse::default() });
        }
    };
    let is_requested =
        |group: &GroupSummary| matches(&states, group.state.name()) && matches(&types, group.state.group_type().name());
    // A client that describes only the first groups then gets some of each account.
    let groups = in_turns(groups.into_iter().filter(is_requested), |group| (group.account.clone(), 1));
    let listed = groups.iter().map(|group| ListedGroup {
        group_id: (&*group.group_id).into(),
        protocol_type: (&*group.protocol_type).into(),
        group_state: group.state.name().into(),
        group_type: group.state.group_type().name().into(),
    });
    HandlerOutcome::ready(ListGroupsResponse { groups: listed.collect(), ..ListGroupsResponse::default() })
}
