// SPDX-License-Identifier: Apache-2.0
//! The group coordinator with its jobs, and the administrator that resets and deletes groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::Output;
use odradek_groups::{
    ChangeShareOffsets, DeleteGroup, GroupDefault, GroupRequest, GroupResponse, GroupSettings, Job, JobResult,
    OffsetsChange,
};
use odradek_model::TopicIdPartition;
use odradek_share_state::{Operation, StartAt, StateError};

use super::calls::{Caller, Step};
use super::{Event, World};
use crate::{Happening, ViolationKind};

pub(super) const HEARTBEAT_INTERVAL_MS: i32 = 800;

pub(super) fn settings() -> GroupSettings {
    let (mut settings, fixed) = (GroupSettings::default(), |value| GroupDefault { value, min: value, max: value });
    settings.share.session_timeout_ms = fixed(3 * HEARTBEAT_INTERVAL_MS);
    settings.share.heartbeat_interval_ms = fixed(HEARTBEAT_INTERVAL_MS);
    settings.share.initialize_retry_interval_ms = 7_000;
    settings
}

pub(super) struct Group {
    pub(super) name: Arc<str>,
    /// Its workers stay away until then.
    pub(super) stopped_until: u64,
    /// The administrator's requests that the coordinator has not answered.
    open_changes: usize,
    /// Whether these requests overlap, so that each may replace the result of another.
    has_overlap: bool,
}

impl Group {
    pub(super) fn new(index: usize, stopped_until: u64) -> Self {
        Self { name: format!("group-{index}").into(), stopped_until, open_changes: 0, has_overlap: false }
    }
}

/// The sender of a request.
#[derive(Debug)]
pub(super) enum Client {
    Worker {
        worker: usize,
        heartbeat: u64,
    },
    /// With the new start of each partition; `None` deletes its state.
    Administrator {
        group: usize,
        starts: Vec<(TopicIdPartition, Option<StartAt>)>,
    },
}

/// A job, and the results of the calls that have ended.
pub(super) type StateJob = (Job, BTreeMap<usize, Result<(), StateError>>);

impl World {
    /// Stops the workers of a group, and resets or deletes it. The request may come before they have left, or after their return.
    pub(super) fn administer_group(&mut self) {
        let group = self.sim.random.between(0, self.groups.len() as u64 - 1) as usize;
        self.groups[group].stopped_until = self.sim.end_of_fault((100, 3_000));
        let group_id = Arc::clone(&self.groups[group].name);
        let mut starts: Vec<_> = self.partitions.keys().map(|partition| (*partition, None)).collect();
        let request: GroupRequest = match self.sim.random.between(0, 3) {
            0 => DeleteGroup { group_id }.into(),
            1 => ChangeShareOffsets { group_id, change: OffsetsChange::Delete([starts[0].0.topic].into()) }.into(),
            _ => {
                starts.truncate(self.sim.random.between(1, 3) as usize);
                let offsets = starts.iter_mut().map(|(partition, start)| {
                    let end = self.current_log(*partition).map_or(0, |log| log.end() as u64);
                    let within = self.sim.random.between(0, end);
                    let offset = self.sim.random.pick(&[0, within, within, end + 10]) as i64;
                    *start = Some(StartAt::Offset(offset));
                    (*partition, offset)
                });
                ChangeShareOffsets { group_id, change: OffsetsChange::Reset(offsets.collect()) }.into()
            }
        };
        let after = self.sim.random.between(0, 1_000);
        self.sim.schedule(after, Event::GroupRequest(Client::Administrator { group, starts }, Box::new(request)));
    }

    pub(super) fn handle_group_request(&mut self, client: Client, request: GroupRequest) {
        if let Client::Administrator { group, .. } = client {
            self.sim.trace(|| format!("group coordinator gets {request:?}"));
            self.keys(group).iter().for_each(|key| self.checker.epochs(key).change_requested());
            self.groups[group].has_overlap = self.groups[group].open_changes > 0;
            self.groups[group].open_changes += 1;
        }
        let (now, wall_ms) = self.times();
        self.group_host.coordinator.handle(request, client, now, wall_ms);
    }

    pub(super) fn drain_group_coordinator(&mut self) {
        assert!(!self.group_host.coordinator.has_panicked());
        while let Some(output) = self.group_host.coordinator.next_output() {
            match output {
                Output::Reply(client, response) => self.reply(client, response),
                Output::Append { token, batch, leader_epoch } => {
                    self.group_host.begin_append(token, &batch);
                    let after = self.disk_ms();
                    self.sim.schedule(after, Event::GroupAppended(leader_epoch));
                }
                Output::Act(job, _) if job.state_calls().is_empty() => self.complete_job(job.run()),
                Output::Act(job, _) => {
                    let id = self.new_id();
                    for (index, call) in job.state_calls().iter().enumerate() {
                        let (state_epoch, start) = (call.state_epoch, call.start);
                        let delete = Step::Execute(Operation::Delete { state_epoch });
                        let step = start.map_or(delete, |start| Step::Resolve(state_epoch, start));
                        self.start_step(Caller::Group { job: id, index, start }, call.key.clone(), step);
                    }
                    self.state_jobs.insert(id, (job, BTreeMap::new()));
                }
            }
        }
    }

    fn reply(&mut self, client: Client, response: GroupResponse) {
        match client {
            Client::Worker { worker, heartbeat } => {
                let group = self.workers[worker].group;
                if let GroupResponse::ShareHeartbeat(Ok(response)) = &response
                    && let Some(assignment) = &response.assignment
                    && self.groups[group].open_changes == 0
                {
                    self.sim.trace(|| format!("group {group} assigns {response:?}"));
                    for key in self.keys(group).iter().filter(|key| assignment.contains(key.partition)) {
                        self.sim.check(self.checker.epochs(key).assigned());
                    }
                }
                self.send(Event::HeartbeatResponse(worker, heartbeat, Box::new(response)));
            }
            Client::Administrator { group, starts } => {
                self.sim.trace(|| format!("group {group} answers {response:?}"));
                self.groups[group].open_changes -= 1;
                let is_confirmed =
                    matches!(response, GroupResponse::ShareOffsets(Ok(())) | GroupResponse::DeleteGroup(None));
                for (partition, start) in starts {
                    if is_confirmed && !self.groups[group].has_overlap && self.partitions.contains_key(&partition) {
                        self.sim.tally.note(if start.is_some() {
                            Happening::QueueReset
                        } else {
                            Happening::QueueDeleted
                        });
                        let key = self.key(group, partition);
                        self.sim.check(self.checker.epochs(&key).change_confirmed(start));
                    }
                }
            }
        }
    }

    /// Tells the checker which groups have to get all jobs of a new partition.
    pub(super) fn expect_jobs_of(&mut self, partition: TopicIdPartition) {
        for group in (0..self.groups.len()).filter(|group| self.groups[*group].open_changes == 0) {
            let first = self.key(group, TopicIdPartition { partition: 0, ..partition });
            if !self.profile.starts_at_latest || self.checker.epochs(&first).is_protected() {
                let key = self.key(group, partition);
                self.checker.epochs(&key).expect_all_jobs();
            }
        }
    }

    /// The jobs of earlier coordinators go on, and report to the current one.
    pub(super) fn end_state_call(&mut self, id: u64, index: usize, result: Result<(), StateError>) {
        let (job, mut results) = self.state_jobs.remove(&id).expect("each call ends once");
        results.insert(index, result);
        if results.len() < job.state_calls().len() {
            self.state_jobs.insert(id, (job, results));
        } else {
            self.complete_job(job.answered(results.into_values().collect()));
        }
    }

    fn complete_job(&mut self, result: JobResult) {
        let (now, wall_ms) = self.times();
        self.group_host.coordinator.change(now, wall_ms, |machine| machine.job_completed(result, now, wall_ms));
    }

    pub(super) fn move_group_coordinator(&mut self) {
        self.sim.trace(|| "the group coordinator moves".to_owned());
        self.group_host.coordinator.unload();
        self.drain_group_coordinator();
        if self.groups.iter().any(|group| group.open_changes > 0) {
            self.sim.violate(ViolationKind::NotAnsweredOnce, "a reset or a deletion got no response".to_owned());
        }
        let times = self.times();
        self.group_host.load(&mut self.sim.random, self.topics.clone(), times);
    }
}
