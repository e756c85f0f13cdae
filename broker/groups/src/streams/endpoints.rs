// SPDX-License-Identifier: Apache-2.0
//! Tells the members where the state of each partition is, for interactive queries (`EndpointToPartitionsManager`).

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Snapshot;
use super::configured::ConfiguredTopology;
use crate::messages::{Endpoint, EndpointPartitions, EndpointSource};
use crate::task::TaskRole;

#[derive(Debug)]
pub(super) struct GroupEndpoints {
    pub(super) group: Snapshot,
    pub(super) configured: Arc<ConfiguredTopology>,
}

impl EndpointSource for GroupEndpoints {
    fn approximate_bytes(&self) -> usize {
        let endpoint_bytes = self.group.index().endpoint_bytes;
        let copies = self.group.item_count().div_ceil(self.configured.total_tasks().max(1));
        if endpoint_bytes == 0 { 0 } else { endpoint_bytes + copies * self.configured.input_bytes }
    }

    fn partitions(&self) -> BTreeMap<&Endpoint, EndpointPartitions<'_>> {
        let mut endpoints = BTreeMap::<_, EndpointPartitions<'_>>::new();
        if self.group.index().endpoint_bytes == 0 {
            return endpoints;
        }
        for (id, member) in self.group.members() {
            let Some(endpoint) = &member.endpoint else { continue };
            let partitions = endpoints.entry(endpoint).or_default();
            for (task, _) in &self.group.current(id).assigned {
                let topics =
                    if task.role == TaskRole::Active { &mut partitions.active } else { &mut partitions.standby };
                for topic in self.configured.inputs_of(task) {
                    topics.entry(topic).or_default().push(task.partition);
                }
            }
        }
        endpoints
    }
}
