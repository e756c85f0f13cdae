// SPDX-License-Identifier: Apache-2.0
//! The faults and changes at the source. The topic for `reuse` keeps all its records, since only then is the result of its check known.

use odradek_model::TopicIdPartition;

use super::{BatchId, Source};
use crate::Happening;
use crate::cluster::profile::MirrorProfile;

/// The shortest and the longest outage or loss of a permission. They reach beyond `delete.retention.ms` and the mirror's timings.
const OUTAGE_MS: (u64, u64) = (100, 3_500);
/// The shortest and the longest time for which a broker is cut off, unless it stays so.
const CUT_OFF_MS: (u64, u64) = (500, 6_000);
const MAX_PARTITIONS: i32 = 3;

type Fault = fn(&mut Source);

impl Source {
    pub(super) fn step_faults(&mut self) {
        let profile = self.profile;
        if self.random.per_mille(30) {
            self.move_leader();
        }
        if self.random.per_mille(5) {
            self.coordinator = (self.pick_active_broker(), self.now + self.random.between(0, 500));
        }
        if self.random.per_mille(profile.outages) {
            let (first, is_total) = (self.pick_broker(), self.random.per_mille(500));
            self.interrupt(if is_total { 0..profile.brokers } else { first..first + 1 }, OUTAGE_MS);
        }
        if self.random.per_mille(profile.cut_offs) {
            self.cut_off_broker();
        }
        if self.random.per_mille(profile.rejected_logins) {
            self.reject_logins();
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
            (profile.policy_changes, Self::begin_compaction),
        ];
        for (chance, fault) in faults {
            if self.random.per_mille(chance) {
                fault(self);
            }
        }
    }

    /// The source never responds again.
    pub(in crate::cluster) fn lose(&mut self) {
        self.interrupt(0..self.brokers.len(), OUTAGE_MS);
        for broker in &mut self.brokers {
            broker.down_until = u64::MAX;
        }
        (self.accepts_writes, self.faults_end) = (false, 0);
    }

    fn pick_broker(&mut self) -> usize {
        self.random.between(0, self.brokers.len() as u64 - 1) as usize
    }

    /// A broker that the controller may give a role.
    pub(super) fn pick_active_broker(&mut self) -> usize {
        let active: Vec<_> = (0..self.brokers.len()).filter(|broker| !self.is_cut_off(*broker)).collect();
        self.random.pick(&active)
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

    /// The other brokers take over at once. They need a majority for that.
    fn cut_off_broker(&mut self) {
        if self.cut_off.is_some() || self.brokers.len() < 3 {
            return;
        }
        let (broker, duration_ms) = (self.pick_broker(), self.random.between(CUT_OFF_MS.0, CUT_OFF_MS.1));
        let until = self.random.pick(&[self.now + duration_ms, self.now + duration_ms, u64::MAX]);
        self.trace(|| format!("{broker} is cut off until {until}"));
        self.freeze(broker, until);
        let led: Vec<_> = self.logs.iter().filter(|(_, log)| log.leader == broker).map(|(key, _)| *key).collect();
        for key in led {
            self.elect(key);
        }
        if self.coordinator.0 == broker {
            self.coordinator = (self.pick_active_broker(), self.now + self.random.between(0, 500));
        }
    }

    /// The open connections end too, as they do when their logins expire.
    fn reject_logins(&mut self) {
        let until = self.now + self.random.between(OUTAGE_MS.0, OUTAGE_MS.1);
        self.trace(|| format!("rejects logins until {until}"));
        self.rejects_logins_until = until;
        for broker in &mut self.brokers {
            broker.generation += 1;
        }
    }

    fn move_leader(&mut self) {
        if let Some(key) = self.pick_any_partition() {
            self.elect(key);
        }
    }

    fn elect(&mut self, key: TopicIdPartition) {
        let leader = self.pick_active_broker();
        let log = self.logs.get_mut(&key).expect("each partition has a log");
        log.elect(leader);
        if self.profile.has_lagging_leaders {
            let longest_ms = self.random.pick(&[400, 400, OUTAGE_MS.1]);
            log.lag_until(self.now, self.random.pick(&[100, 300]), self.now + self.random.between(50, longest_ms));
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
        let (Some(key), leader) = (self.pick_any_partition(), self.pick_active_broker()) else { return };
        let log = self.logs.get_mut(&key).expect("each partition has a log");
        let (count, old) = (self.random.between(1, 4), log.last);
        if !log.truncate(&self.history, count as usize) {
            return;
        }
        log.leader = leader;
        let (topic, end) = (log.topic, log.end);
        self.trace(|| format!("{leader} leads {topic}-{}, and truncates it to {end}", key.partition));
        self.tally.note(Happening::SourceElectedUncleanly);
        self.note_loss(key, old, self.logs[&key].last);
        self.abort_all_transactions();
        for _ in 0..self.random.pick(&[0, count + 1]) {
            self.write_plain_batch(key);
        }
    }

    /// Notes that a partition's last batch was `old`, and is `new` now.
    fn note_loss(&mut self, key: TopicIdPartition, old: Option<BatchId>, new: Option<BatchId>) {
        self.disturbances.entry(key).or_default().has_lost_records |= self.history.note_loss(old, new);
    }

    fn copy_volumes(&mut self) {
        let mut logs = self.logs.clone();
        logs.retain(|_, log| log.topic != MirrorProfile::REUSED);
        self.volumes = Some((logs, self.offsets.clone()));
    }

    /// The producers return before the mirror does, and write other records under the same offsets and leader epochs.
    ///
    /// Brokers that start again continue with the epoch after the restored one. Only a topic that may be compacted needs that for its
    /// proof (docs/protocol/mirrors.md, "Limits"), so the others even keep the restored epoch.
    fn restore(&mut self) {
        let Some((mut logs, offsets)) = self.volumes.take() else { return };
        self.trace(|| "is restored from a copy of its volumes".to_owned());
        self.tally.note(Happening::SourceRestored);
        for (key, log) in &mut logs {
            self.note_loss(*key, self.logs[key].last, log.last);
            if [MirrorProfile::TABLE, MirrorProfile::EVENTS].contains(&log.topic) {
                log.elect(log.leader);
            }
        }
        self.cut_off = None;
        self.logs.extend(logs);
        self.offsets = offsets;
        self.abort_all_transactions();
        self.interrupt(0..self.brokers.len(), (1_000, OUTAGE_MS.1));
    }

    fn recreate_topic(&mut self) {
        let keys = self.keys_of(MirrorProfile::EVENTS);
        for key in &keys {
            self.note_loss(*key, self.logs[key].last, None);
            self.disturbances.entry(*key).or_default().has_lost_records = true;
        }
        self.tally.add(Happening::SourceTopicRecreated, (!keys.is_empty()).into());
        self.create_topic(MirrorProfile::EVENTS, keys.len().max(1) as i32);
    }

    fn hide_topic(&mut self) {
        let (name, until) = (self.pick_topic(), self.now + self.random.between(OUTAGE_MS.0, OUTAGE_MS.1));
        let Some(topic) = self.topics.get_mut(name) else { return };
        topic.hidden_until = topic.hidden_until.max(until);
        self.trace(|| format!("hides {name} until {until}"));
        self.tally.note(Happening::SourcePermissionLost);
    }

    /// The mirror learns of the new policy only when it reads the settings again, while the cleaner begins at once.
    fn begin_compaction(&mut self) {
        if self.topics.get(MirrorProfile::EVENTS).is_some_and(|topic| self.compacted.insert(topic.id)) {
            self.trace(|| format!("compacts {} from now on", MirrorProfile::EVENTS));
            self.tally.note(Happening::SourcePolicyChanged);
        }
    }
}
