// SPDX-License-Identifier: Apache-2.0
//! Workers: members of a share group that have a session with each leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_groups::{GroupError, GroupResponse, ShareHeartbeat};
use odradek_model::{Offset, TopicIdPartition};
use odradek_share::{Attempt, Demand};

use super::groups::{Client, HEARTBEAT_INTERVAL_MS};
use super::requests::{Connection, FINAL_EPOCH, Request, Response};
use super::{BROKERS, BrokerEvent, Event, TOPIC, World};
use crate::queues::checker::{MemberId, Verdict};
use crate::queues::log::JobId;
use crate::queues::profile::LOCK_MS;

const LEAVE_EPOCH: i32 = -1;

#[derive(Default)]
pub(super) struct Worker {
    pub(super) group: usize,
    /// `None` until the process has started.
    member: Option<MemberId>,
    member_epoch: i32,
    /// The heartbeat without a response.
    heartbeat: Option<u64>,
    next_heartbeat: u64,
    /// The assigned partitions, with their leaders as the worker knows them.
    leaders: BTreeMap<TopicIdPartition, usize>,
    links: [Link; BROKERS],
}

/// What a worker has for one broker.
#[derive(Default)]
struct Link {
    connection: Option<Connection>,
    is_busy: bool,
    session_epoch: i32,
    partitions: Vec<TopicIdPartition>,
    /// Jobs, and when the worker acknowledges them. They outlive sessions, so that stale acknowledgements occur.
    jobs: BTreeMap<(TopicIdPartition, Offset), (JobId, u64)>,
}

impl Worker {
    pub(super) fn new(group: usize) -> Self {
        Self { group, ..Self::default() }
    }

    fn partitions_of(&self, broker: usize) -> impl Iterator<Item = TopicIdPartition> {
        self.leaders.iter().filter(move |(_, leader)| **leader == broker).map(|(partition, _)| *partition)
    }
}

impl World {
    pub(super) fn poll_worker(&mut self, index: usize) {
        let new = self.new_id();
        let worker = &mut self.workers[index];
        let member = *worker.member.get_or_insert(new);
        if self.sim.now >= self.groups[worker.group].stopped_until {
            if self.sim.now >= worker.next_heartbeat {
                self.send_heartbeat(index, member, self.workers[index].member_epoch);
            }
        } else {
            if std::mem::take(&mut worker.next_heartbeat) > 0 {
                self.send_heartbeat(index, member, LEAVE_EPOCH);
                let worker = &mut self.workers[index];
                (worker.member_epoch, worker.heartbeat, worker.next_heartbeat) = (0, None, 0);
            }
            // Some workers go on fetching after they have left.
            if !member.is_multiple_of(3) || self.sim.is_healed() {
                self.workers[index].leaders.clear();
            }
        }
        (0..BROKERS).for_each(|broker| self.send_request(index, member, broker));
    }

    fn send_heartbeat(&mut self, index: usize, member: MemberId, member_epoch: i32) {
        let (heartbeat, worker) = (self.new_id(), &mut self.workers[index]);
        let is_full = worker.heartbeat.replace(heartbeat).is_some() || member_epoch == 0;
        worker.next_heartbeat = self.sim.now + HEARTBEAT_INTERVAL_MS as u64;
        let request = ShareHeartbeat {
            group_id: Arc::clone(&self.groups[worker.group].name),
            member_id: member.to_string().into(),
            member_epoch,
            rack_id: None,
            client_id: "worker".into(),
            client_host: "/host".into(),
            topic_names: is_full.then(|| vec![TOPIC.into()]),
        };
        self.send(Event::GroupRequest(Client::Worker { worker: index, heartbeat }, Box::new(request.into())));
    }

    pub(super) fn handle_heartbeat_response(&mut self, index: usize, heartbeat: u64, response: GroupResponse) {
        let worker = &mut self.workers[index];
        match response {
            _ if worker.heartbeat != Some(heartbeat) => {
                self.sim.trace(|| format!("worker {index} has given up on {response:?}"));
            }
            GroupResponse::ShareHeartbeat(Ok(response)) => {
                (worker.member_epoch, worker.heartbeat) = (response.member_epoch, None);
                worker.next_heartbeat = self.sim.now + response.heartbeat_interval_ms as u64;
                if let Some(assignment) = response.assignment {
                    worker.leaders = assignment.iter().map(|partition| (partition, 0)).collect();
                    self.refresh_leaders(index);
                } else if self.sim.random.per_mille(500) {
                    self.refresh_leaders(index);
                }
            }
            GroupResponse::ShareHeartbeat(Err(refusal))
                if matches!(
                    refusal.error,
                    GroupError::UnknownMemberId | GroupError::FencedMemberEpoch | GroupError::GroupIdNotFound
                ) =>
            {
                worker.member_epoch = 0;
                worker.leaders.clear();
            }
            _ => {}
        }
    }

    fn refresh_leaders(&mut self, index: usize) {
        let partitions = self.workers[index].leaders.keys();
        self.workers[index].leaders =
            partitions.filter_map(|one| Some((*one, self.current_log(*one)?.leader))).collect();
    }

    /// Whether the worker would only repeat its fetch.
    pub(super) fn is_idle(&self, connection: Connection) -> bool {
        let worker = &self.workers[connection.worker];
        let link = &worker.links[connection.broker];
        link.connection == Some(connection)
            && link.jobs.is_empty()
            && worker.partitions_of(connection.broker).eq(link.partitions.iter().copied())
    }

    fn send_request(&mut self, worker: usize, member: MemberId, broker: usize) {
        let link = &self.workers[worker].links[broker];
        let is_final = self.workers[worker].partitions_of(broker).next().is_none();
        if link.is_busy || (is_final && link.session_epoch == 0) {
            return;
        }
        let mut link = std::mem::take(&mut self.workers[worker].links[broker]);
        let epoch = if is_final { FINAL_EPOCH } else { link.session_epoch };
        let mut request =
            Request { epoch, verdicts: BTreeMap::new(), added: Vec::new(), forgotten: Vec::new(), demand: None };
        link.jobs.retain(|(partition, offset), (job, due)| {
            if epoch == 0 || *due > self.sim.now {
                return !is_final;
            }
            let verdict = self.choose_verdict(*job);
            request.verdicts.entry(*partition).or_default().push((*offset, verdict));
            *due = self.sim.now + LOCK_MS as u64 / 2;
            verdict == Verdict::Renew
        });
        if !is_final && (request.verdicts.is_empty() || self.sim.random.per_mille(500)) {
            let wanted: Vec<_> = self.workers[worker].partitions_of(broker).collect();
            request.added = wanted.iter().filter(|one| epoch == 0 || !link.partitions.contains(one)).copied().collect();
            request.forgotten = link.partitions.iter().filter(|one| !wanted.contains(one)).copied().collect();
            request.demand = Some(Demand::new(self.sim.random.pick(&[1, 3, 10, 500]), self.sim.random.per_mille(500)));
            link.partitions = wanted;
        }
        let connection = *link.connection.get_or_insert(Connection { id: self.new_id(), broker, worker, member });
        self.workers[worker].links[broker] = Link { is_busy: true, ..link };
        let request = BrokerEvent::Request(connection, Box::new(request));
        self.send_on(connection, Event::Broker(broker, self.brokers[broker].incarnation, request));
    }

    /// Some jobs always fail, and some are always rejected.
    fn choose_verdict(&mut self, job: JobId) -> Verdict {
        match job % 19 {
            _ if self.has_fault(80) => Verdict::Renew,
            0 => Verdict::Release,
            1 | 2 => Verdict::Reject,
            _ if self.has_fault(80) => Verdict::Release,
            _ => Verdict::Accept,
        }
    }

    pub(super) fn handle_response(&mut self, connection: Connection, response: Option<Response>) {
        let Connection { worker, broker, .. } = connection;
        let link = &mut self.workers[worker].links[broker];
        if link.connection != Some(connection) {
            return;
        }
        let Some(response) = response else { return self.disconnect(worker, broker) };
        (link.is_busy, link.session_epoch) = (false, if response.has_session { link.session_epoch + 1 } else { 0 });
        for (partition, job) in response.jobs {
            let work_ms = if self.has_fault(150) { self.sim.random.between(0, 3 * LOCK_MS as u64 / 2) } else { 0 };
            self.workers[worker].links[broker].jobs.insert((partition, job.offset), (job.id, self.sim.now + work_ms));
        }
        if response.has_error {
            self.refresh_leaders(worker);
        }
    }

    /// The broker may notice it late, or close the connection itself.
    pub(super) fn disconnect(&mut self, worker: usize, broker: usize) {
        let link = &mut self.workers[worker].links[broker];
        (link.is_busy, link.session_epoch) = (false, 0);
        if let Some(connection) = link.connection.take() {
            let after = self.sim.random.pick(&[1, 1, 200, 4_000]);
            let attempt = self.sim.random.pick(&[Attempt::Counted, Attempt::Counted, Attempt::Refunded]);
            self.schedule_for(broker, after, BrokerEvent::ConnectionClosed(connection, attempt));
        }
    }

    pub(super) fn crash_worker(&mut self) {
        let worker = self.sim.random.between(0, self.workers.len() as u64 - 1) as usize;
        (0..BROKERS).for_each(|broker| self.disconnect(worker, broker));
        self.workers[worker] = Worker::new(self.workers[worker].group);
    }
}
