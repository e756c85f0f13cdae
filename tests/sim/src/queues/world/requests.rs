// SPDX-License-Identifier: Apache-2.0
//! How a broker handles ShareFetch and ShareAcknowledge, and what it tells the checker about them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use odradek_model::{LeaderEpoch, Offset, TopicIdPartition};
use odradek_records::{Batch, BatchBuilder, BatchHeader, BatchOptions};
use odradek_share::{Acknowledgement, Attempt, Demand, Offer, ReadPlan, SessionId, SessionRequest, ShareError};
use odradek_share_state::ShareKey;

use super::{BrokerEvent, Event, World};
use crate::queues::checker::{Context, MemberId, Received, Verdict};
use crate::queues::log::{Job, Log, RecordKind};
use crate::{Happening, ViolationKind};

/// The session epoch that closes a session.
pub(super) const FINAL_EPOCH: i32 = -1;
const MAX_WAIT_MS: u64 = 300;
/// In the attributes of a batch.
const CONTROL_BIT: i16 = 0x20;

/// It has one request at a time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Connection {
    pub(super) id: u64,
    pub(super) broker: usize,
    pub(super) worker: usize,
    pub(super) member: MemberId,
}

#[derive(Debug)]
pub(super) struct Request {
    pub(super) epoch: i32,
    /// Ascending.
    pub(super) verdicts: BTreeMap<TopicIdPartition, Vec<(Offset, Verdict)>>,
    pub(super) added: Vec<TopicIdPartition>,
    pub(super) forgotten: Vec<TopicIdPartition>,
    /// `None` for ShareAcknowledge.
    pub(super) demand: Option<Demand>,
}

#[derive(Debug, Default)]
pub(super) struct Response {
    pub(super) jobs: Vec<(TopicIdPartition, Job)>,
    pub(super) has_session: bool,
    /// Whether a partition has an error, after which clients refresh their metadata.
    pub(super) has_error: bool,
}

/// The acknowledgements for one partition.
#[derive(Debug)]
pub(super) struct Waiter {
    connection: Connection,
    key: ShareKey,
    received: Vec<Received>,
}

/// A request in a broker.
#[derive(Default)]
pub(super) struct Exchange {
    response: Response,
    /// The fetch, and the acknowledgements of each partition.
    open_parts: usize,
    fetch: Option<Fetch>,
}

struct Fetch {
    session: SessionId,
    demand: Demand,
    keys: Vec<ShareKey>,
    /// The rest of the current pass over `keys`.
    remaining: VecDeque<ShareKey>,
    needs_pass: bool,
    /// Otherwise an event for it is scheduled.
    is_waiting: bool,
    deadline: u64,
}

impl World {
    fn exchange(&mut self, connection: Connection) -> &mut Exchange {
        self.brokers[connection.broker].exchanges.entry(connection).or_default()
    }

    fn fetch(&mut self, connection: Connection) -> &mut Fetch {
        self.exchange(connection).fetch.as_mut().expect("a fetch with an event does not end")
    }

    /// `None` if the broker has never loaded the share partition.
    fn context(&self, Connection { broker, member, .. }: Connection, key: &ShareKey) -> Option<Context> {
        let (writer, wall_ms) = (*self.brokers[broker].writers.get(key)?, self.now_of(broker).wall);
        Some(Context { writer, member, now: self.sim.now, wall_ms, latest_wall_ms: self.times().1 })
    }

    pub(super) fn handle_request(&mut self, connection: Connection, request: &Request) {
        let (broker, group) = (connection.broker, self.workers[connection.worker].group);
        if self.brokers[broker].closed.contains(&connection) {
            return;
        }
        self.sim.trace(|| format!("{connection:?}: {request:?}"));
        self.exchange(connection).open_parts = 1;
        let (name, member) = (Arc::clone(&self.groups[group].name), connection.member.to_string());
        let session = SessionRequest {
            group: &name,
            member: &member,
            epoch: request.epoch,
            account: None,
            connection: connection.id,
        };
        let Ok(session) = self.call_leader(broker, |leader, _| leader.session(&session)) else {
            return self.end_part(connection);
        };
        self.exchange(connection).response.has_session = request.epoch != FINAL_EPOCH;
        for (partition, verdicts) in &request.verdicts {
            self.acknowledge(connection, session, &self.key(group, *partition), verdicts);
        }
        if request.epoch == FINAL_EPOCH {
            self.note_session_end(connection);
            self.call_leader(broker, |leader, now| leader.close_session(session, Attempt::Counted, now));
        }
        let Some(demand) = request.demand else { return self.end_part(connection) };
        let partitions =
            self.call_leader(broker, |leader, _| leader.update_session(session, &request.added, &request.forgotten));
        let keys =
            partitions.expect("the limits are high").into_iter().map(|partition| self.key(group, partition)).collect();
        let (remaining, deadline) = (VecDeque::new(), self.sim.now + MAX_WAIT_MS);
        self.exchange(connection).fetch =
            Some(Fetch { session, demand, keys, remaining, needs_pass: true, is_waiting: false, deadline });
        self.continue_fetch(connection, None);
    }

    pub(super) fn note_session_end(&mut self, connection: Connection) {
        self.sim.trace(|| format!("{connection:?} ends its session"));
        for (key, writer) in &self.brokers[connection.broker].writers {
            self.checker.session_ended(key, connection.member, writer.leader_epoch);
        }
    }

    fn acknowledge(
        &mut self,
        connection: Connection,
        session: SessionId,
        key: &ShareKey,
        verdicts: &[(Offset, Verdict)],
    ) {
        let mut received = Vec::new();
        if let Some(at) = self.context(connection, key) {
            let log = &self.logs[&(key.partition, at.writer.leader_epoch)];
            for (offset, verdict) in verdicts {
                received.extend(log.job(*offset).map(|job| self.checker.received(key, job, *verdict, at)));
            }
        }
        let runs = || verdicts.chunk_by(|one, next| one.0 + 1 == next.0);
        let types: Vec<Vec<i8>> = runs().map(|run| run.iter().map(|(_, verdict)| *verdict as i8).collect()).collect();
        let batches = runs().zip(&types).map(|(run, types)| Acknowledgement {
            first: run[0].0,
            last: run[run.len() - 1].0,
            types: if types.iter().all(|one| *one == types[0]) { &types[..1] } else { types },
        });
        let (batches, waiter) = (batches.collect::<Vec<_>>(), Waiter { connection, key: key.clone(), received });
        self.exchange(connection).open_parts += 1;
        self.call_leader(connection.broker, |leader, now| {
            leader.acknowledge(session, key, &batches, true, waiter, now);
        });
    }

    pub(super) fn end_acknowledgement(
        &mut self,
        Waiter { connection, key, received }: Waiter,
        result: Result<(), ShareError>,
    ) {
        self.sim.trace(|| format!("{connection:?} has acknowledged in {key:?}: {result:?}"));
        for one in received {
            match result {
                Ok(()) => self.sim.check(self.checker.confirmed(&key, one)),
                Err(ShareError::State(_) | ShareError::NotLeader) => {}
                Err(_) => self.checker.refused(&key, one),
            }
        }
        self.sim.tally.note(if result.is_ok() {
            Happening::AcknowledgementConfirmed
        } else {
            Happening::AcknowledgementFailed
        });
        self.end_part(connection);
    }

    pub(super) fn continue_fetch(&mut self, connection: Connection, read: Option<(ShareKey, LeaderEpoch, Offer)>) {
        if let Some((key, epoch, offer)) = read {
            self.acquire(connection, &key, epoch, &offer);
        }
        let (broker, config) = (connection.broker, Arc::clone(&self.config));
        loop {
            let response = &self.exchange(connection).response;
            let has_result = response.has_error || !response.jobs.is_empty();
            let fetch = self.fetch(connection);
            if fetch.demand.is_met() || (fetch.remaining.is_empty() && has_result) {
                return self.end_fetch(connection);
            }
            if fetch.remaining.is_empty() && std::mem::take(&mut fetch.needs_pass) {
                fetch.remaining.extend(fetch.keys.iter().cloned());
            }
            let (session, demand) = (fetch.session, fetch.demand);
            let Some(key) = fetch.remaining.pop_front() else {
                fetch.is_waiting = true;
                return;
            };
            let log = self.log_of(broker, key.partition).map(Log::view).ok_or(ShareError::NotLeader);
            match log.and_then(|log| {
                self.call_leader(broker, |leader, now| leader.plan_read(session, &key, log, &config, now))
            }) {
                Ok(Some(plan)) => {
                    self.check_ranges(broker, &key, plan);
                    let (offer, after) = (self.read(&key, plan, &demand), self.disk_ms());
                    self.fetch(connection).needs_pass = true;
                    let read = Some(Box::new((key, plan.leader_epoch, offer)));
                    return self.schedule_for(broker, after, BrokerEvent::Fetch(connection, read));
                }
                Ok(None) => {}
                Err(_) => self.exchange(connection).response.has_error = true,
            }
        }
    }

    /// At the bounds of locks and of waiting ranges, new records wait. Ranges that exist may still be split.
    fn check_ranges(&mut self, broker: usize, key: &ShareKey, plan: ReadPlan) {
        let planned_end = self.planned_ends.entry(key.clone()).or_default();
        let has_new_records = plan.end > *planned_end;
        *planned_end = plan.end.max(*planned_end);
        // The budget has only the sum of all share partitions.
        let (ranges, is_alone) = (self.brokers[broker].budget.ranges(), self.brokers[broker].leader.keys().eq([key]));
        if has_new_records && is_alone && ranges >= self.profile.max_waiting_ranges + self.profile.max_locks {
            self.sim.violate(
                ViolationKind::ShareLimitExceeded,
                format!("a share partition reads new records above its bound\n{key:?}, {ranges} ranges"),
            );
        }
    }

    /// A random number of batches stands for the limit of bytes.
    fn read(&mut self, key: &ShareKey, plan: ReadPlan, demand: &Demand) -> Offer {
        let mut offer = Offer::new(plan, demand);
        let batches = self.logs[&(key.partition, plan.leader_epoch)].batches_from(plan.from);
        for jobs in batches.take(self.sim.random.pick(&[1, 3, usize::MAX, usize::MAX])) {
            if !offer.wants_more() {
                break;
            }
            let mut builder = BatchBuilder::new(BatchOptions::default());
            for job in jobs {
                builder.append(job.timestamp, None, None, &[]);
            }
            let bytes = builder.build();
            let mut batch = Batch::parse(&bytes).expect("the batch is complete");
            batch.header.base_offset = jobs[0].offset;
            match jobs[0].kind {
                RecordKind::Marker => offer.add(&BatchHeader { attributes: CONTROL_BIT, ..batch.header }),
                RecordKind::Aborted if self.config.read_committed => offer.skip(&batch.header),
                _ if offer.needs_records(&batch.header) => offer.add_records(&batch),
                _ => offer.add(&batch.header),
            }
        }
        offer
    }

    fn acquire(&mut self, connection: Connection, key: &ShareKey, epoch: LeaderEpoch, offer: &Offer) {
        let Fetch { session, mut demand, .. } = *self.fetch(connection);
        let acquired =
            self.call_leader(connection.broker, |leader, now| leader.acquire(session, key, offer, &mut demand, now));
        self.fetch(connection).demand = demand;
        let Some(at) = self.context(connection, key).filter(|_| !acquired.is_empty()) else { return };
        self.sim.trace(|| format!("{connection:?} acquires {acquired:?} of {key:?}"));
        if self.has_fault(self.profile.disk_faults / 4) {
            self.sim.trace(|| "the records cannot be sent".to_owned());
            self.sim.tally.note(Happening::JobsGivenBack);
            let offsets = acquired.iter().flat_map(|range| range.first..=range.last);
            for job in offsets.filter_map(|offset| self.logs[&(key.partition, epoch)].job(offset)) {
                self.checker.given_back(key, job, at);
            }
            self.exchange(connection).response.has_error = true;
            return self.call_leader(connection.broker, |leader, now| leader.give_back(session, key, &acquired, now));
        }
        if self.partitions.get(&key.partition) == Some(&epoch) {
            self.sim.check(self.checker.epochs(key).served(at.writer.state_epoch));
        } else {
            self.sim.tally.note(Happening::DeposedLeaderDelivered);
        }
        let (log, mut jobs) = (&self.logs[&(key.partition, epoch)], Vec::new());
        for range in acquired {
            for job in &log.jobs[range.first as usize..=range.last as usize] {
                self.sim.check(self.checker.delivered(key, *job, range.delivery_count, at));
                self.sim.add_to_hash(job.id);
                jobs.push((key.partition, *job));
            }
        }
        if self.checker.locked(key, at) > self.profile.max_locks {
            self.sim
                .violate(ViolationKind::ShareLimitExceeded, format!("a share partition has too many locks\n{key:?}"));
        }
        self.sim.tally.add(Happening::JobDelivered, jobs.len() as u64);
        self.exchange(connection).response.jobs.extend(jobs);
    }

    pub(super) fn wake_fetches(&mut self, broker: usize, is_woken: impl Fn(&ShareKey) -> bool) {
        let incarnation = self.brokers[broker].incarnation;
        for (connection, exchange) in &mut self.brokers[broker].exchanges {
            if let Some(fetch) = exchange.fetch.as_mut().filter(|fetch| fetch.keys.iter().any(&is_woken)) {
                fetch.needs_pass = true;
                if std::mem::take(&mut fetch.is_waiting) {
                    self.sim.schedule(1, Event::Broker(broker, incarnation, BrokerEvent::Fetch(*connection, None)));
                }
            }
        }
    }

    /// After the faults, the fetch of an idle worker waits without a limit. So a missing wake-up leaves a job unfinished.
    pub(super) fn expire_fetches(&mut self, broker: usize) {
        let expired = self.brokers[broker].exchanges.iter().filter(|(connection, exchange)| {
            exchange.fetch.as_ref().is_some_and(|fetch| fetch.is_waiting && fetch.deadline <= self.sim.now)
                && !(self.sim.is_healed() && self.is_idle(**connection))
        });
        for connection in expired.map(|(connection, _)| *connection).collect::<Vec<_>>() {
            self.end_fetch(connection);
        }
    }

    fn end_fetch(&mut self, connection: Connection) {
        self.exchange(connection).fetch = None;
        self.end_part(connection);
    }

    fn end_part(&mut self, connection: Connection) {
        self.exchange(connection).open_parts -= 1;
        if self.exchange(connection).open_parts == 0 {
            let response =
                self.brokers[connection.broker].exchanges.remove(&connection).map(|exchange| exchange.response);
            self.send_on(connection, Event::Response(connection, response));
        }
    }

    /// A lost message breaks its connection. A worker may give up on a late one, which still arrives.
    pub(super) fn send_on(&mut self, connection: Connection, message: Event) {
        let (transit_ms, patience_ms) = (self.sim.transit_ms(), self.sim.random.between(50, 3_000));
        if let Some(after) = transit_ms {
            self.sim.schedule(after, message);
        }
        if transit_ms.is_none_or(|after| after > patience_ms) {
            self.sim.schedule(patience_ms, Event::Response(connection, None));
        }
    }
}
