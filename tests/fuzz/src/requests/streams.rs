// SPDX-License-Identifier: Apache-2.0
//! Plausible heartbeats of the members of a streams group (KIP-1071).

use std::collections::BTreeMap;

use arbitrary::{Result, Unstructured};
use odradek_wire::Text;
use odradek_wire::messages::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, StreamsSubtopology, StreamsTopicInfo, StreamsTopology,
    TaskIds,
};

/// Topics that exist at the start, and the groups of other requests.
const NAMES: [&str; 2] = ["a", "b"];

/// The epoch of each member, and its active and standby tasks.
#[derive(Default)]
pub(super) struct StreamsMembers(BTreeMap<Text, (i32, [Vec<TaskIds>; 2])>);

impl StreamsMembers {
    /// Endpoints, tags and offsets stay random, and sometimes the topology and the tasks.
    pub(super) fn make_plausible(
        &self,
        input: &mut Unstructured<'_>,
        request: &mut StreamsGroupHeartbeatRequest,
    ) -> Result<()> {
        // The last two replace each other.
        let (id, instance) = *input.choose(&[("a", None), ("b", None), ("c", Some("a")), ("d", Some("a"))])?;
        (request.member_id, request.instance_id) = (id.into(), instance.map(Text::from));
        // Members with the other protocols use the first group.
        request.group_id = NAMES[usize::from(input.ratio(7, 8)?)].into();
        request.process_id = Some((*input.choose(&[id, id, id, "a"])?).into());
        let (epoch, tasks) = self.0.get(&request.member_id).cloned().unwrap_or_default();
        request.member_epoch = *input.choose(&[epoch, epoch, epoch, epoch - 1, 0, -1, -2])?;
        request.rebalance_timeout_ms = *input.choose(&[60_000, 5])?;
        let is_join = request.member_epoch == 0;
        if is_join || input.ratio(3, 4)? {
            let [active, standby] = if is_join { Default::default() } else { tasks };
            (request.active_tasks, request.standby_tasks) = (Some(active), Some(standby));
            request.warmup_tasks = Some(Vec::new());
        }
        if !is_join || input.ratio(3, 4)? {
            request.topology = is_join.then(topology);
        }
        // These would end each random topology at the first check.
        for subtopology in request.topology.iter_mut().flat_map(|topology| &mut topology.subtopologies) {
            subtopology.source_topic_regex.clear();
            subtopology.copartition_groups.iter_mut().for_each(|group| group.source_topic_regex.clear());
            subtopology.state_changelog_topics.iter_mut().for_each(|topic| topic.partitions = 0);
        }
        Ok(())
    }

    pub(super) fn learn(&mut self, response: &StreamsGroupHeartbeatResponse) {
        let (epoch, tasks) = self.0.entry(response.member_id.clone()).or_default();
        *epoch = response.member_epoch.max(0);
        if let (Some(active), Some(standby)) = (&response.active_tasks, &response.standby_tasks) {
            *tasks = [active.clone(), standby.clone()];
        }
    }
}

/// Other requests can create, grow and delete the changelog.
fn topology() -> StreamsTopology {
    let subtopology = StreamsSubtopology {
        subtopology_id: NAMES[0].into(),
        source_topics: NAMES.map(Text::from).into(),
        state_changelog_topics: vec![StreamsTopicInfo { name: "c.d".into(), ..StreamsTopicInfo::default() }],
        ..StreamsSubtopology::default()
    };
    StreamsTopology { epoch: 0, subtopologies: vec![subtopology] }
}
