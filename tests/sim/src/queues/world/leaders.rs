// SPDX-License-Identifier: Apache-2.0
//! A broker: its share leader, the effects of that leader, and its view of the partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::{LeaderEpoch, ShareGroupConfig, TopicIdPartition};
use odradek_share::{Budget, Effect, Limits, Now, ShareLeader, Ticket};
use odradek_share_state::{Operation, ShareKey, Writer};

use super::calls::{Caller, Step};
use super::requests::{Connection, Exchange, Waiter};
use super::{BrokerEvent, Event, World};
use crate::Happening;
use crate::queues::log::Log;
use crate::queues::profile::{LOCK_MS, MAX_BACKOFF_MS, Planted, Profile};

pub(super) fn config(profile: &Profile) -> ShareGroupConfig {
    ShareGroupConfig {
        record_lock_duration_ms: LOCK_MS as i32,
        delivery_count_limit: profile.delivery_limit,
        max_record_locks: profile.max_locks as i32,
        read_committed: profile.reads_committed,
        renew_enabled: true,
        retry_backoff_ms: profile.backoff_ms as i32,
        retry_backoff_max_ms: MAX_BACKOFF_MS as i32,
        delay_by_timestamp: profile.has_delays,
        dead_letter_topic: profile.has_dead_letters.then(|| "dlq.jobs".to_owned()),
        copy_record: true,
    }
}

pub(super) struct Broker {
    pub(super) incarnation: u64,
    pub(super) leader: ShareLeader<Waiter>,
    pub(super) budget: Arc<Budget>,
    /// What the broker believes.
    pub(super) leads: BTreeMap<TopicIdPartition, LeaderEpoch>,
    /// The last load that was begun.
    pub(super) loads: BTreeMap<ShareKey, Ticket>,
    /// From the last load that succeeded before another was begun.
    pub(super) writers: BTreeMap<ShareKey, Writer>,
    /// The requests without a response.
    pub(super) exchanges: BTreeMap<Connection, Exchange>,
    pub(super) closed: BTreeSet<Connection>,
    /// How far its time of day is behind.
    pub(super) behind_ms: i64,
}

impl Broker {
    pub(super) fn new(profile: &Profile, incarnation: u64) -> Self {
        let Profile { max_ranges, max_waiting_ranges, .. } = *profile;
        let budget = Arc::new(Budget::new(Limits { max_ranges, max_waiting_ranges, ..Limits::default() }));
        let mut leader = ShareLeader::new(Arc::clone(&budget), incarnation);
        if let Some(Planted::Leader(bug)) = profile.planted {
            leader.plant(bug);
        }
        Self {
            incarnation,
            leader,
            budget,
            leads: BTreeMap::new(),
            loads: BTreeMap::new(),
            writers: BTreeMap::new(),
            exchanges: BTreeMap::new(),
            closed: BTreeSet::new(),
            behind_ms: 0,
        }
    }
}

impl World {
    pub(super) fn schedule_for(&mut self, broker: usize, after_ms: u64, event: BrokerEvent) {
        self.sim.schedule(after_ms, Event::Broker(broker, self.brokers[broker].incarnation, event));
    }

    /// `None` unless the broker believes that it leads the partition.
    pub(super) fn log_of(&self, broker: usize, partition: TopicIdPartition) -> Option<&Log> {
        self.logs.get(&(partition, *self.brokers[broker].leads.get(&partition)?))
    }

    pub(super) fn now_of(&self, broker: usize) -> Now {
        let (monotonic, wall_ms) = self.times();
        Now { monotonic, wall: wall_ms - self.brokers[broker].behind_ms }
    }

    /// Calls the share leader, and carries out its effects.
    pub(super) fn call_leader<T>(&mut self, broker: usize, call: impl FnOnce(&mut ShareLeader<Waiter>, Now) -> T) -> T {
        let (now, incarnation) = (self.now_of(broker), self.brokers[broker].incarnation);
        let result = call(&mut self.brokers[broker].leader, now);
        let caller = |ticket| Caller::Leader { broker, incarnation, ticket };
        for effect in self.brokers[broker].leader.take_effects() {
            match effect {
                Effect::Load { key, ticket, leader_epoch } => {
                    self.brokers[broker].loads.insert(key.clone(), ticket);
                    self.start_step(
                        caller(ticket),
                        key,
                        Step::Execute(Operation::Load { leader_epoch, epoch_end: None }),
                    );
                }
                Effect::Execute { key, ticket, operation } => {
                    self.start_step(caller(ticket), key, Step::Execute(operation));
                }
                Effect::WriteDeadLetters { key, ticket, letters } => {
                    let (after, epoch) = (self.disk_ms(), self.brokers[broker].writers[&key].leader_epoch);
                    self.schedule_for(broker, after, BrokerEvent::DeadLettersWritten(key, epoch, ticket, letters));
                }
                Effect::Acknowledged { waiter, result } => self.end_acknowledgement(waiter, result),
                Effect::Wake(key) => self.wake_fetches(broker, |awaited| *awaited == key),
            }
        }
        result
    }

    pub(super) fn handle_broker_event(&mut self, broker: usize, incarnation: u64, event: BrokerEvent) {
        match event {
            _ if incarnation != self.brokers[broker].incarnation => {}
            BrokerEvent::Metadata => {
                self.brokers[broker].leads.retain(|partition, epoch| self.partitions.get(partition) == Some(epoch));
                let (leads, config) = (self.brokers[broker].leads.clone(), Arc::clone(&self.config));
                let led = |key: &ShareKey| Some((*leads.get(&key.partition)?, Arc::clone(&config)));
                self.call_leader(broker, |leader, now| leader.refresh(now, led));
                self.wake_fetches(broker, |key| !leads.contains_key(&key.partition));
            }
            BrokerEvent::Request(connection, request) => self.handle_request(connection, &request),
            BrokerEvent::Fetch(connection, read) => self.continue_fetch(connection, read.map(|read| *read)),
            BrokerEvent::ConnectionClosed(connection, attempt) => {
                self.brokers[broker].closed.insert(connection);
                self.note_session_end(connection);
                self.call_leader(broker, |leader, now| leader.connection_closed(connection.id, attempt, now));
            }
            BrokerEvent::DeadLettersWritten(key, epoch, ticket, letters) => {
                let mut offsets: Vec<_> = letters.iter().flat_map(|letter| letter.first..=letter.last).collect();
                if self.sim.now < self.dead_letters_fail_until {
                    offsets.clear();
                } else if self.has_fault(200) {
                    offsets.truncate(2);
                }
                // A write that times out may still succeed.
                let done = offsets.last().map(|last| last + 1).filter(|_| !self.has_fault(self.profile.disk_faults));
                self.sim.trace(|| format!("broker {broker} writes dead letters {offsets:?} of {key:?}: {done:?}"));
                self.sim.tally.note(if done.is_some() {
                    Happening::DeadLettersWritten
                } else {
                    Happening::DeadLettersFailed
                });
                for job in offsets.into_iter().filter_map(|offset| self.logs[&(key.partition, epoch)].job(offset)) {
                    self.sim.check(self.checker.dead_letter_written(&key, job));
                }
                self.call_leader(broker, |leader, now| leader.dead_letters_written(&key, ticket, done, now));
            }
        }
    }

    pub(super) fn poll_broker(&mut self, broker: usize) {
        if self.brokers[broker].leader.next_deadline().is_some_and(|deadline| deadline <= self.times().0) {
            self.call_leader(broker, ShareLeader::tick);
            let counters = self.brokers[broker].leader.take_counters();
            self.sim.tally.add(Happening::LockExpired, counters.expired_locks);
            self.sim.tally.add(Happening::FetchAtRangeLimit, counters.fetches_at_range_limit);
        }
        self.expire_fetches(broker);
    }

    /// Makes the current leader load the share partition.
    pub(super) fn count_jobs(&mut self, key: &ShareKey) {
        let Some(log) = self.current_log(key.partition) else { return };
        let (view, config) = (log.view(), Arc::clone(&self.config));
        let _ = self.call_leader(log.leader, |leader, now| leader.counts(key, view, &config, now));
    }
}
