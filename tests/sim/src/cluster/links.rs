// SPDX-License-Identifier: Apache-2.0
//! Checks how the cluster copes with links that are slow or fail in one direction while nothing else is broken.
//!
//! This module also contains a check that applies to every run: a broker whose metadata stops advancing must be fenced.

use std::collections::BTreeMap;

use odradek_model::{BrokerEpoch, BrokerId, ControllerEpoch, Offset, TopicIdPartition};

use super::message::Request;
use super::process::{Input, Process};
use super::workload::security::padding;
use super::world::{Event, World};
use crate::network::{Endpoint, Link};
use crate::simulation::ProcessId;
use crate::{Happening, ViolationKind};

/// The bandwidth of a slow link while clients write: less than they produce.
pub(super) const BYTES_PER_SECOND: u64 = 1_500;
/// The bandwidth and the size of a metadata batch that takes 20 s, longer than a dead voter stays.
const METADATA_BYTES_PER_SECOND: u64 = 250;
const LARGE_BATCH_BYTES: usize = 5_000;
/// One and a half times that, and a margin for requests that time out.
const LARGE_BATCH_MS: u64 = 35_000;
/// Time for voters and brokers to settle before and after a fault of links.
const SETTLE_MS: u64 = 5_000;
/// How long an unfenced broker may lack committed metadata: the controller's limit of 12 s, a session each until the
/// first and the last heartbeat in it, and a margin.
const STALL_MS: u64 = 26_000;
const WATCH_INTERVAL_MS: u64 = 500;
/// How long links fail in one direction. In the last seconds the broker behind them has to be the only fenced one.
const ONE_WAY_MS: u64 = 34_000;
const ONE_WAY_CHECK_MS: u64 = 5_000;
/// An outage of the API server beside it: longer than a session, shorter than a dead voter stays.
const API_OUTAGE_MS: u64 = 7_000;

/// The unfenced brokers that lack committed metadata, while one controller has been able to fence them.
#[derive(Debug, Default)]
pub(super) struct MetadataWatch {
    controller: Option<(ProcessId, ControllerEpoch)>,
    /// By registration: the end of the metadata that the broker lacks, and since when.
    lacking: BTreeMap<(BrokerId, BrokerEpoch), (Offset, u64)>,
}

impl World {
    fn running(&self, id: usize) -> Option<&Process> {
        self.machines[id].process.as_ref()
    }

    /// Checks now, and again and again, that no unfenced broker has lacked committed metadata for long.
    pub(super) fn watch_metadata(&mut self) {
        self.sim.schedule(WATCH_INTERVAL_MS, Event::WatchMetadata);
        let earlier = std::mem::take(&mut self.metadata_watch);
        let id = self.controller().filter(|id| self.sim.is_responsive(*id) && !self.machines[*id].is_full);
        let Some((id, status)) = id.and_then(|id| Some((id, self.running(id)?.member()))) else { return };
        let controller = Some((self.sim.process(id), status.controller.epoch));
        let (now, committed) = (self.sim.now, self.newest_image.end_offset());
        let mut lacking = BTreeMap::new();
        for broker in self.newest_image.brokers().filter(|broker| broker.is_active()) {
            let Some(end) = self.running(broker.id.0 as usize).map(|process| process.member().commit_end) else {
                continue;
            };
            let key = (broker.id, broker.epoch);
            let still =
                earlier.lacking.get(&key).filter(|(lacked, _)| earlier.controller == controller && end < *lacked);
            lacking.extend(still.copied().or((end < committed).then_some((committed, now))).map(|lack| (key, lack)));
        }
        // Otherwise the decision to fence the broker may wait for its commit.
        let has_decided = status.position.end == committed;
        if has_decided
            && let Some(((broker, _), (end, since))) = lacking.iter().find(|(_, (_, since))| now - since > STALL_MS)
        {
            self.sim.violate(
                ViolationKind::WrongBrokersFenced,
                format!("broker {broker} has lacked the metadata up to {end} since {since}, and is not fenced"),
            );
        }
        self.metadata_watch = MetadataWatch { controller, lacking };
    }

    /// Lets the controller append a batch of at least this size. No client waits for the response.
    fn append_metadata(&mut self, controller: usize, bytes: usize) {
        let input = Input::Requested(Endpoint::Client(0), u64::MAX, Request::Admin(padding(bytes)));
        self.sim.schedule_input(0, self.sim.process(controller), input);
    }

    /// Waits for a moment, and returns the controller.
    fn settle(&mut self) -> Option<usize> {
        self.run_until(self.sim.now + SETTLE_MS);
        let controller = self.controller();
        if controller.is_none() {
            self.sim.violate(
                ViolationKind::ClusterUnavailable,
                "there is no controller, though nothing is broken".to_owned(),
            );
        }
        controller
    }

    fn fenced_brokers(&self) -> Vec<usize> {
        self.newest_image.brokers().filter(|broker| broker.fenced).map(|broker| broker.id.0 as usize).collect()
    }

    /// A batch that takes longer than all timeouts reaches every broker. Meanwhile the controller and the voters stay
    /// the same, and no broker is fenced.
    pub(super) fn check_slow_links(&mut self) {
        let Some(controller) = self.settle() else { return };
        let quorum = |world: &Self| world.running(controller).map(Process::member).map(|s| (s.controller, s.voters));
        let (before, end, deadline) = (quorum(self), self.newest_image.end_offset(), self.sim.now + LARGE_BATCH_MS);
        self.sim.slow_down_all(METADATA_BYTES_PER_SECOND, u64::MAX);
        self.append_metadata(controller, LARGE_BATCH_BYTES);
        self.run_until(self.sim.now + 1);
        let Some(large_end) = self.running(controller).map(|process| process.member().position.end) else { return };
        assert!(large_end > end || self.sim.violation.is_some(), "the controller accepts the large batch");
        while self.sim.violation.is_none()
            && let Some(behind) = (0..self.profile.brokers)
                .find(|id| self.running(*id).is_none_or(|p| p.image().end_offset() < large_end))
        {
            self.run_until(self.sim.now + 100);
            let (now, fenced) = (quorum(self), self.fenced_brokers());
            if now != before || !fenced.is_empty() {
                self.sim.violate(
                    ViolationKind::SlowLinksDisruptQuorum,
                    format!("links are only slow, but {fenced:?} are fenced, and the quorum is {now:?}"),
                );
            } else if self.sim.now > deadline {
                self.sim.violate(
                    ViolationKind::SlowLinksDisruptQuorum,
                    format!("broker {behind} has not got the metadata in time over a slow link"),
                );
            }
        }
        self.sim.tally.note(Happening::SlowMetadataArrived);
        self.sim.network.speed_up();
    }

    /// A broker that receives nothing, or nothing from the controller, or whose messages do not arrive, is fenced and
    /// stays so. If it was the controller, another broker takes its place. No other broker stays fenced.
    pub(super) fn check_one_way_links(&mut self) {
        let Some(controller) = self.settle() else { return };
        let brokers = self.profile.brokers;
        let is_controller = self.sim.random.per_mille(400);
        let target = (controller
            + if is_controller { 0 } else { self.sim.random.between(1, brokers as u64 - 1) as usize })
            % brokers;
        let others = (0..brokers).filter(|id| *id != target).map(Endpoint::Broker);
        let links: Vec<Link> = match self.sim.random.between(0, 3) {
            0 if !is_controller => vec![(controller.into(), target.into())],
            1 => others.map(|other| (target.into(), other)).collect(),
            _ => others.map(|other| (other, target.into())).collect(),
        };
        let until = self.sim.now + ONE_WAY_MS;
        self.sim.cut_one_way(links, until);
        if self.sim.random.per_mille(500) {
            self.sim.cut_api_server(self.sim.now + API_OUTAGE_MS);
        }
        if self.sim.random.per_mille(500) {
            self.append_metadata(controller, 1);
        }
        self.run_until(until - ONE_WAY_CHECK_MS);
        while self.sim.violation.is_none() && self.sim.now < until {
            let (fenced, controller) = (self.fenced_brokers(), self.controller());
            if fenced != [target] || controller.is_none_or(|id| id == target) {
                self.sim.violate(ViolationKind::WrongBrokersFenced, format!(
                    "links of {target} fail in one direction, but {fenced:?} are fenced, and the controller is {controller:?}"
                ));
            }
            self.run_until(self.sim.now + 100);
        }
        self.settle();
    }

    /// Raises the highest log end offset that each replica has had. Returns whether any has risen.
    pub(super) fn raise_log_ends(&self, highest: &mut BTreeMap<(usize, TopicIdPartition), Offset>) -> bool {
        let mut has_risen = false;
        for (id, _) in self.members() {
            for (key, ..) in self.newest_image.partitions_on(BrokerId(id as i32)) {
                let end = self.running(id).and_then(|process| process.ends(key)).map_or(0, |(end, _)| end);
                let known = highest.entry((id, key)).or_default();
                has_risen |= end > *known;
                *known = end.max(*known);
            }
        }
        has_risen
    }
}
