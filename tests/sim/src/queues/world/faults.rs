// SPDX-License-Identifier: Apache-2.0
//! The faults and changes that affect logs, topics, leaders and clocks.

use std::sync::Arc;

use odradek_model::{TopicId, TopicIdPartition};
use uuid::Uuid;

use super::leaders::Broker;
use super::{BROKERS, BrokerEvent, TOPIC, World};
use crate::Happening;
use crate::queues::log::{Job, Log, RecordKind};

const MAX_BATCH_RECORDS: usize = 8;
const MAX_PARTITIONS: usize = 3;
const MAX_DELAY_MS: u64 = 8_000;

impl World {
    pub(super) fn inject_fault(&mut self) {
        let (partition, broker) = (self.pick_partition(), self.pick_broker());
        match self.sim.random.between(0, 21) {
            0..=3 => self.change_leader(partition, false),
            4 | 5 => self.restart_broker(broker),
            6 | 7 => self.move_share_coordinator(),
            8 => self.move_group_coordinator(),
            9 | 10 => {
                self.share_host.journal.compact(&mut self.sim.random);
                self.group_host.journal.compact(&mut self.sim.random);
            }
            11 => self.crash_worker(),
            12 => self.dead_letters_fail_until = self.sim.end_of_fault((500, 15_000)),
            13 if self.profile.loses_records => {
                let step = self.sim.random.between(1, 60) as i64;
                let log = self.current_log_mut(partition);
                log.start = log.end().min(log.start + step);
                self.sim.trace(|| format!("the start of {partition:?} moves by up to {step}"));
                self.sim.tally.note(Happening::JobsExpired);
                self.notify_fetches(partition);
            }
            14..=16 if self.profile.sets_clocks_back => {
                let behind_ms = self.sim.random.pick(&[0, 500, 3_000, 8_000]);
                self.sim.trace(|| format!("the clock of broker {broker} is {behind_ms} ms behind"));
                self.sim.tally.add(Happening::ClockSetBack, (behind_ms > self.brokers[broker].behind_ms).into());
                self.brokers[broker].behind_ms = behind_ms;
            }
            17..=19 if self.profile.has_administrator => {
                self.administer_group();
                // Without workers, the new leader may not load the state before the change.
                if self.sim.random.per_mille(500) {
                    self.change_leader(partition, false);
                }
            }
            20 if self.profile.has_administrator && self.sim.random.per_mille(200) => {
                self.sim.tally.note(Happening::QueueTopicRecreated);
                self.create_topic();
            }
            20 if self.partitions.len() < MAX_PARTITIONS && self.sim.random.per_mille(400) => {
                self.add_partition(partition.topic);
            }
            21 if self.profile.has_delays && (!self.config.delay_by_timestamp || self.sim.random.per_mille(200)) => {
                self.sim.trace(|| "delays are switched off, or on again".to_owned());
                self.sim.tally.note(Happening::DelaysSwitched);
                Arc::make_mut(&mut self.config).delay_by_timestamp ^= true;
                // A job that was delivered meanwhile is retried before its timestamp.
                self.checker.profile.has_delays = false;
                (0..BROKERS).for_each(|broker| self.send_metadata(broker));
            }
            _ => {}
        }
    }

    fn pick_broker(&mut self) -> usize {
        self.sim.random.between(0, BROKERS as u64 - 1) as usize
    }

    fn pick_partition(&mut self) -> TopicIdPartition {
        self.sim.random.pick(&self.partitions.keys().copied().collect::<Vec<_>>())
    }

    fn current_log_mut(&mut self, partition: TopicIdPartition) -> &mut Log {
        self.logs.get_mut(&(partition, self.partitions[&partition])).expect("each leader epoch has a log")
    }

    /// Appends a batch. Its timestamps may be in the future even if the groups ignore them.
    pub(super) fn produce(&mut self) {
        let (partition, wall_ms) = (self.pick_partition(), self.times().1);
        let (kind, records) = match self.sim.random.between(0, 11) {
            0 => (RecordKind::Marker, 1),
            1 => (RecordKind::Aborted, 3),
            _ => (RecordKind::Committed, self.sim.random.pick(&[1, 1, 2, 4, MAX_BATCH_RECORDS])),
        };
        let (batch, delay_chance) =
            (self.current_log_mut(partition).end(), self.sim.random.pick(&[0, 500, 500, 1_000]));
        for _ in 0..records {
            // Whole tenths of a second, so that some are equal.
            let is_delayed = self.sim.random.per_mille(delay_chance);
            let timestamp =
                wall_ms + if is_delayed { self.sim.random.between(1, MAX_DELAY_MS / 100) as i64 * 100 } else { 0 };
            let (id, log) = (self.new_id(), self.current_log_mut(partition));
            let job = Job { id, offset: log.end(), batch, leader_epoch: log.leader_epoch, timestamp, kind };
            log.jobs.push(job);
            self.sim.trace(|| format!("{partition:?} gets {job:?}"));
        }
        self.notify_fetches(partition);
    }

    fn notify_fetches(&mut self, partition: TopicIdPartition) {
        let leader = self.current_log_mut(partition).leader;
        self.wake_fetches(leader, |key| key.partition == partition);
    }

    /// Replaces the topic, if there is one.
    pub(super) fn create_topic(&mut self) {
        self.partitions.clear();
        let topic = TopicId(Uuid::from_u128(self.new_id().into()));
        for _ in 0..self.sim.random.pick(&[1, 1, 2]) {
            self.add_partition(topic);
        }
        (0..BROKERS).for_each(|broker| self.send_metadata(broker));
    }

    fn add_partition(&mut self, topic: TopicId) {
        let partition = TopicIdPartition { topic, partition: self.partitions.len() as i32 };
        let leader = self.pick_broker();
        self.elect(partition, Log { leader, ..Log::default() });
        self.expect_jobs_of(partition);
        Arc::make_mut(&mut self.topics).set(TOPIC, Some((topic, partition.partition + 1)));
        self.share_host.set_metadata(self.topics.clone(), self.times());
        self.group_host.set_metadata(self.topics.clone(), self.times());
        self.produce();
    }

    fn elect(&mut self, partition: TopicIdPartition, log: Log) {
        let Log { leader, leader_epoch, .. } = log;
        self.sim.trace(|| format!("broker {leader} leads {partition:?} in epoch {leader_epoch} from {}", log.end()));
        self.partitions.insert(partition, leader_epoch);
        self.logs.insert((partition, leader_epoch), log);
        // The replica has the new epoch before the share leader hears of it.
        self.brokers[leader].leads.insert(partition, leader_epoch);
        let after = self.sim.random.between(1, 30);
        self.schedule_for(leader, after, BrokerEvent::Metadata);
    }

    /// The old leader serves until it gets the metadata.
    fn change_leader(&mut self, partition: TopicIdPartition, has_crashed: bool) {
        let old = self.current_log_mut(partition).clone();
        self.send_metadata(old.leader);
        let mut log = Log { leader: self.pick_broker(), leader_epoch: old.leader_epoch + 1, ..old };
        if self.profile.loses_records && (has_crashed || log.leader != old.leader) && self.sim.random.per_mille(400) {
            let lost = log.job(log.end() - self.sim.random.between(1, 30) as i64);
            log.jobs.truncate(lost.map_or(0, |job| job.batch).max(log.start) as usize);
            self.sim.tally.note(Happening::JobsTruncated);
        }
        self.elect(partition, log);
    }

    fn send_metadata(&mut self, broker: usize) {
        let longest = self.sim.random.pick(&[30, 4_000]);
        let after = self.sim.random.between(1, longest);
        self.schedule_for(broker, after, BrokerEvent::Metadata);
    }

    fn restart_broker(&mut self, broker: usize) {
        self.sim.trace(|| format!("broker {broker} restarts"));
        let behind_ms = self.brokers[broker].behind_ms;
        self.brokers[broker] = Broker { behind_ms, ..Broker::new(&self.profile, self.sim.random.number()) };
        (0..self.workers.len()).for_each(|worker| self.disconnect(worker, broker));
        for partition in self.partitions.clone().into_keys() {
            if self.current_log_mut(partition).leader == broker {
                self.change_leader(partition, true);
            }
        }
    }
}
