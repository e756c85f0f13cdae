// SPDX-License-Identifier: Apache-2.0
//! The faults and changes at the source. The topic for `reuse` keeps all its records, since only then is the result of its check known.

use odradek_model::TopicIdPartition;

use super::{BROKERS, Source};
use crate::Happening;
use crate::cluster::profile::MirrorProfile;

/// The shortest and the longest outage or loss of a permission. They reach beyond `delete.retention.ms` and the mirror's timings.
const OUTAGE_MS: (u64, u64) = (100, 3_500);
const MAX_PARTITIONS: i32 = 3;

type Fault = fn(&mut Source);

impl Source {
    pub(super) fn step_faults(&mut self) {
        let profile = self.profile;
        if self.random.per_mille(30) {
            self.move_leader();
        }
        if self.random.per_mille(5) {
            self.coordinator = (self.pick_broker(), self.now + self.random.between(0, 500));
        }
        if self.random.per_mille(profile.outages) {
            let (first, is_total) = (self.pick_broker(), self.random.per_mille(500));
            self.interrupt(if is_total { 0..BROKERS } else { first..first + 1 }, OUTAGE_MS);
        }
        // A promotion cannot fence the source, so its administrator has to leave the topics alone from then on.
        if !self.accepts_writes {
            return;
        }
        let faults: [(u64, Fault); _] = [
            (10, Self::grow),
            (profile.rising_starts, Self::raise_log_start),
            (profile.unclean_elections, Self::elect_uncleanly),
            (profile.restores, Self::restore),
            (if profile.restores > 0 { 25 } else { 0 }, Self::copy_volumes),
            (profile.recreations, Self::recreate_topic),
            (profile.lost_permissions, Self::hide_topic),
        ];
        for (chance, fault) in faults {
            if self.random.per_mille(chance) {
                fault(self);
            }
        }
    }

    /// The source never responds again.
    pub(in crate::cluster) fn lose(&mut self) {
        self.interrupt(0..BROKERS, OUTAGE_MS);
        for broker in &mut self.brokers {
            broker.down_until = u64::MAX;
        }
        (self.accepts_writes, self.faults_end) = (false, 0);
    }

    fn pick_broker(&mut self) -> usize {
        self.random.between(0, BROKERS as u64 - 1) as usize
    }

    fn pick_topic(&mut self) -> &'static str {
        self.random.pick(&[MirrorProfile::INPUT, MirrorProfile::OUTPUT, MirrorProfile::TABLE, MirrorProfile::EVENTS])
    }

    fn pick_any_partition(&mut self) -> Option<TopicIdPartition> {
        let topic = self.pick_topic();
        self.pick_partition(topic)
    }

    fn interrupt(&mut self, brokers: std::ops::Range<usize>, (shortest_ms, longest_ms): (u64, u64)) {
        let (until, is_silent) = (self.now + self.random.between(shortest_ms, longest_ms), self.random.per_mille(300));
        self.trace(|| format!("the brokers {brokers:?} are down until {until}"));
        self.tally.note(Happening::SourceOutage);
        for broker in &mut self.brokers[brokers] {
            (broker.down_until, broker.is_silent) = (broker.down_until.max(until), is_silent);
            broker.generation += 1;
            broker.sessions.clear();
        }
    }

    fn move_leader(&mut self) {
        let (Some(key), leader) = (self.pick_any_partition(), self.pick_broker()) else { return };
        let log = self.logs.get_mut(&key).expect("each partition has a log");
        log.elect(leader);
        if self.profile.has_lagging_leaders {
            log.lag_until(&mut self.history, self.now, self.now + self.random.between(50, 400));
        }
        let (topic, epoch) = (log.topic, log.leader_epoch());
        self.trace(|| format!("{leader} leads {topic}-{} in epoch {epoch}", key.partition));
        self.tally.note(Happening::SourceLeaderMoved);
    }

    fn grow(&mut self) {
        let topic =
            if self.topics.contains_key(MirrorProfile::EVENTS) { self.pick_topic() } else { MirrorProfile::EVENTS };
        match self.topics.get(topic) {
            None => self.create_topic(topic, 1),
            Some(existing) if existing.partitions < MAX_PARTITIONS => {
                self.trace(|| format!("adds a partition to {topic}"));
                self.tally.note(Happening::SourcePartitionAdded);
                self.add_partition(topic);
            }
            Some(_) => {}
        }
    }

    fn raise_log_start(&mut self) {
        let Some(key) = self.pick_any_partition() else { return };
        let log = self.logs.get_mut(&key).expect("each partition has a log");
        let lowest = if self.random.per_mille(400) { (log.high_watermark - 2).max(log.start) } else { log.start };
        let start = self.random.between(lowest as u64, log.high_watermark as u64) as i64;
        log.delete_below(start);
        let topic = log.topic;
        self.trace(|| format!("deletes {topic}-{} below {start}", key.partition));
        self.disturbances.entry(key).or_default().starts.push((start, self.now));
    }

    /// The new leader soon has as many records as the old one, so that offsets alone do not show the loss.
    fn elect_uncleanly(&mut self) {
        let (Some(key), leader) = (self.pick_any_partition(), self.pick_broker()) else { return };
        let log = self.logs.get_mut(&key).expect("each partition has a log");
        let count = self.random.between(1, 4);
        if !log.truncate(&self.history, count as usize) {
            return;
        }
        log.leader = leader;
        let (topic, end) = (log.topic, log.end);
        self.trace(|| format!("{leader} leads {topic}-{}, and truncates it to {end}", key.partition));
        self.tally.note(Happening::SourceElectedUncleanly);
        self.disturbances.entry(key).or_default().has_lost_records = true;
        self.abort_all_transactions();
        for _ in 0..self.random.pick(&[0, count + 1]) {
            self.write_plain_batch(key);
        }
    }

    fn copy_volumes(&mut self) {
        let mut logs = self.logs.clone();
        logs.retain(|_, log| log.topic != MirrorProfile::REUSED);
        self.volumes = Some((logs, self.offsets.clone()));
    }

    /// The producers return before the mirror does, and write other records under the same offsets and leader epochs.
    fn restore(&mut self) {
        let Some((logs, offsets)) = self.volumes.take() else { return };
        self.trace(|| "is restored from a copy of its volumes".to_owned());
        self.tally.note(Happening::SourceRestored);
        for key in logs.keys() {
            self.disturbances.entry(*key).or_default().has_lost_records = true;
        }
        self.logs.extend(logs);
        self.offsets = offsets;
        self.abort_all_transactions();
        self.interrupt(0..BROKERS, (1_000, OUTAGE_MS.1));
    }

    fn recreate_topic(&mut self) {
        let keys = self.keys_of(MirrorProfile::EVENTS);
        for key in &keys {
            self.disturbances.entry(*key).or_default().has_lost_records = true;
        }
        self.tally.add(Happening::SourceTopicRecreated, (!keys.is_empty()).into());
        self.create_topic(MirrorProfile::EVENTS, keys.len().max(1) as i32);
    }

    fn hide_topic(&mut self) {
        let (name, until) = (self.pick_topic(), self.now + self.random.between(OUTAGE_MS.0, OUTAGE_MS.1));
        let Some(topic) = self.topics.get_mut(name) else { return };
        topic.hidden_until = until;
        self.trace(|| format!("hides {name} until {until}"));
        self.tally.note(Happening::SourcePermissionLost);
        for key in self.keys_of(name) {
            self.disturbances.entry(key).or_default().was_hidden = true;
        }
    }
}
