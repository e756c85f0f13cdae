// SPDX-License-Identifier: Apache-2.0
//! A partial fault of the store that lasts, while producers write to a cluster that is otherwise healthy.
//!
//! The work that the store does not refuse has to continue, and has to use a slow link well. The work that the store refuses
//! has to appear in the broker's status, with the store's message.

use std::collections::BTreeMap;

use odradek_model::{LeaderEpoch, Offset, TopicIdPartition};
use odradek_partition::Isolation;
use odradek_replication::ReplicaTask;

use crate::cluster::message::{ConsumerFetch, Request};
use crate::cluster::process::Input;
use crate::cluster::profile::{PartialFault, TieredProfile};
use crate::cluster::store::{Link, REFUSAL_MESSAGE};
use crate::cluster::workload::Client;
use crate::cluster::world::World;
use crate::network::Endpoint;
use crate::{Happening, Violation, ViolationKind};

/// How long the fault lasts. That is enough for the objects of one partition to take all places of a broker.
const FAULT_MS: u64 = 10_000;
/// Work is stuck if it has not advanced for this time. It covers the upload interval, two timeouts of a request, and the
/// time after which a broker reports a task with an error.
const STUCK_MS: u64 = 4_000;
const SAMPLE_INTERVAL_MS: u64 = 200;
/// The controller returns partitions to their preferred leaders some seconds after the recovery. The observation then begins
/// again after [`SETTLE_MS`], while the fault continues.
const MAX_ATTEMPTS: usize = 3;
const SETTLE_MS: u64 = 2_000;
/// The share of a slow link that has to carry transfers which are not given up, in per cent.
const MIN_LINK_USE: u64 = 80;

/// The progress of one partition's uploads.
#[derive(Clone, Copy, Debug)]
struct Uploads {
    leader: usize,
    leader_epoch: LeaderEpoch,
    tiered_end: Offset,
    /// The last time at which the tiered end rose, or no stable record was waiting.
    advanced_at: u64,
}

/// The bytes that an uplink could have carried while its broker had a backlog, and those that it did carry meanwhile.
#[derive(Clone, Copy, Debug, Default)]
struct LinkUse {
    possible_bytes: u64,
    carried_bytes: u64,
}

#[derive(Debug)]
struct Observations {
    fault: PartialFault,
    /// The partition that the fault aims at. A consumer keeps asking for its first record.
    victim: TopicIdPartition,
    /// The last time at which that consumer got an answer other than an empty one.
    read_at: u64,
    uploads: BTreeMap<TopicIdPartition, Uploads>,
    uplinks: BTreeMap<usize, LinkUse>,
    /// Whether an elected replica has not taken over its partition yet.
    is_disturbed: bool,
}

impl World {
    pub(in crate::cluster) fn run_lasting_fault(&mut self) {
        let Some(tiered @ TieredProfile { lasting_fault: Some(fault), .. }) = self.profile.tiered else { return };
        let Some(victim) = self.begin_partial_fault(fault) else { return };
        self.set_producers_active(true);
        let seen = (0..MAX_ATTEMPTS).find_map(|_| self.observe_lasting_fault(fault, victim, &tiered));
        self.sim.tally.note(if seen.is_some() {
            Happening::LastingFaultChecked
        } else {
            Happening::LastingFaultExcused
        });
        if let Some(seen) = seen.filter(|_| self.sim.violation.is_none()) {
            let outcome = self.check_lasting_fault(&seen);
            self.sim.check(outcome);
        }
        self.set_producers_active(false);
        self.repair_store();
    }

    /// Watches the cluster for [`FAULT_MS`]. Returns `None` if a leader or the controller changes meanwhile.
    fn observe_lasting_fault(
        &mut self,
        fault: PartialFault,
        victim: TopicIdPartition,
        tiered: &TieredProfile,
    ) -> Option<Observations> {
        for limits in self.machines.iter().map(|machine| &machine.store.limits) {
            for mut link in [limits.uplink.lock(), limits.downlink.lock()] {
                (link.carried_bytes, link.abandoned_bytes) = (0, 0);
            }
        }
        let (now, controller) = (self.sim.now, self.controller());
        let (uploads, uplinks) = (BTreeMap::new(), BTreeMap::new());
        let mut seen = Observations { fault, victim, read_at: now, uploads, uplinks, is_disturbed: false };
        while self.sim.violation.is_none() && self.sim.now < now + FAULT_MS {
            self.sample_lasting_fault(&mut seen, tiered);
            let has_moved = |(key, uploads): (&TopicIdPartition, &Uploads)| {
                self.newest_image.partition(*key).is_none_or(|newest| newest.leader_epoch != uploads.leader_epoch)
            };
            if seen.is_disturbed || self.controller() != controller || seen.uploads.iter().any(has_moved) {
                // The former leader cancels its transfers.
                self.run_until(self.sim.now + SETTLE_MS);
                return None;
            }
        }
        Some(seen)
    }

    fn set_producers_active(&mut self, is_active: bool) {
        for client in &mut self.clients {
            if let Client::Producer(producer) = client {
                producer.is_active = is_active;
            }
        }
    }

    fn uplink(&self, id: usize) -> Link {
        *self.machines[id].store.limits.uplink.lock()
    }

    /// Runs the cluster for one interval.
    fn sample_lasting_fault(&mut self, seen: &mut Observations, tiered: &TieredProfile) {
        let (now, mut backlogged) = (self.sim.now, BTreeMap::new());
        for (key, state) in self.tiered_states() {
            let Some(leader) = self.leader_id(key) else { continue };
            let facts = self.tiered_facts(leader, key);
            let Some((leader_epoch, facts)) = facts.and_then(|facts| Some((facts.leader_epoch?, facts))) else {
                seen.is_disturbed = true;
                continue;
            };
            let current = Uploads { leader, leader_epoch, tiered_end: state.tiered_end(), advanced_at: now };
            let known = seen.uploads.entry(key).or_insert(current);
            if known.tiered_end != current.tiered_end || facts.last_stable_offset <= current.tiered_end {
                *known = current;
            }
            // Two objects may be stored already, and wait for their commit.
            if facts.reader.bytes_from(current.tiered_end) > 3 * tiered.object_bytes as u64 {
                backlogged.insert(leader, self.uplink(leader));
            }
            if key == seen.victim {
                let (offset, isolation) = (state.log_start.0, Isolation::ReadUncommitted);
                let request =
                    Request::ConsumerFetches(vec![ConsumerFetch { key, leader_epoch, offset, isolation, rack: None }]);
                let input = Input::Requested(Endpoint::Client(0), u64::MAX, request);
                self.sim.schedule_input(0, self.sim.process(leader), input);
                if offset >= facts.local_start.0 {
                    seen.read_at = now;
                }
            }
        }
        self.run_until(now + SAMPLE_INTERVAL_MS);
        let mut results = self.tiered.slow_response.take().into_iter().flatten();
        if results.any(|result| !result.is_ok_and(|fetched| fetched.records.is_empty())) {
            seen.read_at = self.sim.now;
        }
        for (id, before) in backlogged {
            let used = seen.uplinks.entry(id).or_default();
            used.possible_bytes += before.bytes_per_second.unwrap_or(0) * SAMPLE_INTERVAL_MS / 1000;
            used.carried_bytes += self.uplink(id).carried_bytes - before.carried_bytes;
        }
    }

    fn check_lasting_fault(&mut self, seen: &Observations) -> Result<(), Violation> {
        use PartialFault::{
            ArchivedObject, DeniedDeletions, DeniedSnapshots, DeniedTopic, HangingTopic, LargeUploads, SlowDownlink,
            SlowUplink,
        };
        let Observations { fault, victim, .. } = *seen;
        if matches!(fault, SlowUplink | SlowDownlink) {
            return self.check_links(seen);
        }
        let message = if fault == HangingTopic { "the store did not respond" } else { REFUSAL_MESSAGE };
        let now = self.sim.now;
        let stuck: Vec<_> = seen.uploads.iter().filter(|(_, uploads)| now - uploads.advanced_at > STUCK_MS).collect();
        for (key, uploads) in &stuck {
            let may_be_refused = match fault {
                LargeUploads => true,
                DeniedTopic | HangingTopic => key.topic == victim.topic,
                ArchivedObject => **key == victim,
                SlowUplink | SlowDownlink | DeniedSnapshots | DeniedDeletions => false,
            };
            if !may_be_refused {
                let reason = format!("uploads nothing, although {fault:?} does not affect the partition: {uploads:?}");
                return Err(self.with_replica(
                    uploads.leader,
                    **key,
                    Violation::new(ViolationKind::UploadsStuck, reason),
                ));
            }
        }
        for (key, uploads) in stuck {
            self.check_reported(uploads.leader, Some((*key, ReplicaTask::Upload)), message)?;
        }
        if let Some(uploads) = seen.uploads.get(&victim).filter(|_| now - seen.read_at > STUCK_MS) {
            self.check_reported(uploads.leader, Some((victim, ReplicaTask::RemoteRead)), message)?;
        }
        // Each round of deletions has an old snapshot to delete.
        if let Some(controller) = self.controller().filter(|_| matches!(fault, DeniedSnapshots | DeniedDeletions)) {
            self.check_reported(controller, None, message)?;
        }
        Ok(())
    }

    /// Checks that the status of a broker quotes the store, and that the broker reports this task with the same cause.
    fn check_reported(
        &mut self,
        id: usize,
        task: Option<(TopicIdPartition, ReplicaTask)>,
        message: &str,
    ) -> Result<(), Violation> {
        let Some(process) = self.machines[id].process.as_ref() else { return Ok(()) };
        let (problems, stalls) = (
            process.broker().tiering.as_deref().map(|tiering| tiering.status().problems),
            process.broker().replica_manager.stalls(),
        );
        let is_reported = problems.iter().flatten().any(|problem| problem.contains(message))
            && task.is_none_or(|task| {
                stalls.iter().any(|stall| (stall.key, stall.task) == task && stall.description.contains(message))
            });
        if !is_reported {
            let reason = format!("broker {id} does not report {task:?} with `{message}`, but {problems:?}");
            return Err(Violation::new(ViolationKind::SilentStall, reason));
        }
        self.sim.tally.note(Happening::RefusalReported);
        Ok(())
    }

    fn check_links(&mut self, seen: &Observations) -> Result<(), Violation> {
        for id in 0..self.machines.len() {
            let (uplink, downlink) = (self.uplink(id), *self.machines[id].store.limits.downlink.lock());
            let wastes = |link: Link| link.abandoned_bytes * 100 > link.carried_bytes * (100 - MIN_LINK_USE);
            let used = seen.uplinks.get(&id).copied().unwrap_or_default();
            let had_backlog = uplink.bytes_per_second.is_some_and(|rate| used.possible_bytes >= rate * STUCK_MS / 1000);
            let useful_bytes = used.carried_bytes.saturating_sub(uplink.abandoned_bytes);
            if wastes(uplink)
                || wastes(downlink)
                || (had_backlog && useful_bytes * 100 < used.possible_bytes * MIN_LINK_USE)
            {
                let reason = format!("broker {id} wastes its link: {used:?}, up {uplink:?}, down {downlink:?}");
                return Err(Violation::new(ViolationKind::StoreLinkWasted, reason));
            }
            self.sim.tally.add(Happening::SlowUplinkUsed, had_backlog.into());
        }
        Ok(())
    }

    /// Checks that no broker still reports a task of tiered storage, once the store works and the work is done.
    pub(super) fn check_stalls_ended(&self) -> Result<(), Violation> {
        let processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        let mut stalls = processes.flat_map(|process| process.broker().replica_manager.stalls());
        match stalls.find(|stall| stall.task.uses_bucket() && self.leader_id(stall.key).is_some()) {
            Some(stall) => Err(Violation::new(ViolationKind::FalseStall, format!("a broker still reports {stall:?}"))),
            None => Ok(()),
        }
    }
}
