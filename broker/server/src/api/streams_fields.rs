// SPDX-License-Identifier: Apache-2.0
//! The fields that the responses of StreamsGroupHeartbeat and StreamsGroupDescribe share.
use odradek_groups::{Endpoint, TaskRole, Tasks};
use odradek_wire::messages::{StreamsEndpoint, TaskIds};

/// The active, standby and warm-up tasks.
pub(super) fn task_lists(tasks: &Tasks) -> [Vec<TaskIds>; 3] {
    TaskRole::ALL.map(|role| {
        let subtopologies = tasks.by_subtopology(role);
        subtopologies.map(|(id, partitions)| TaskIds { subtopology_id: (**id).into(), partitions }).collect()
    })
}

pub(super) fn user_endpoint(endpoint: &Endpoint) -> StreamsEndpoint {
    StreamsEndpoint { host: (*endpoint.host).into(), port: endpoint.port }
}
