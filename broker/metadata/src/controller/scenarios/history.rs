// SPDX-License-Identifier: Apache-2.0
//! Runs random histories of small clusters against a model of their data.
//!
//! The invariant is that every replica in the ISR or ELR holds all acknowledged records, despite crashes, pauses, power
//! failures and delayed messages, unless an unclean election was allowed. After all replicas have lost power, the new
//! leader must hold every such record that survived on any of them.
//!
//! The controller and its image are real; processes and logs are modelled. Each process acts on the image that it
//! applied last, so leaders may be outdated, and proposals may be delayed. The same histories must detect all planted
//! bugs.

mod data;

use data::{Log, Pending, Process, Random};
use odradek_model::TopicOverrides;

use super::super::log_reports::LogReports;
use super::super::unclean_recovery;
use super::*;
use crate::{PartitionImage, TopicImage};

const BROKERS: i32 = 4;
const STEPS: usize = 400;
/// Name, replicas and settings.
type Topic = (&'static str, &'static [i32], &'static [(&'static str, &'static str)]);
const TOPICS: [Topic; 5] = [
    ("three", &[1, 2, 3], &[]),
    ("strict", &[2, 3, 4], &[("min.insync.replicas", "3")]),
    ("pair", &[3, 4], &[]),
    ("sole", &[4], &[]),
    ("risky", &[1, 4], &[("unclean.leader.election.enable", "true")]),
];

/// The acknowledged records of one partition.
#[derive(Default)]
struct Acknowledged {
    /// The records below the highest high watermark of any leader.
    records: Vec<(i32, u64)>,
    /// The epoch of the last unclean election. Acknowledgements of earlier leaders no longer count.
    since_epoch: i32,
    /// Number of records ever acknowledged.
    total: usize,
}

struct RandomHistory {
    cluster: Cluster,
    random: Random,
    processes: Vec<Process>,
    acknowledged: Vec<Acknowledged>,
    in_flight: Vec<(i32, AlterPartition)>,
    next_record: u64,
    /// Used to check the order of proposals only; time does not advance.
    sessions: BrokerSessions,
    log_reports: LogReports,
    accepts_superseded_proposals: bool,
    sequence: u64,
    trace: Vec<String>,
}

fn name_of(partition: usize) -> &'static str {
    TOPICS[partition].0
}

impl RandomHistory {
    fn new(seed: u64, planted: Option<PlantedBug>) -> Self {
        let mut cluster = Cluster::of(BROKERS);
        for (name, replicas, settings) in TOPICS {
            cluster.topic(name, &[replicas], settings);
        }
        cluster.settings.planted.bug = planted;
        let processes = (1..=BROKERS).map(|id| Process::new(id, TOPICS.len(), &cluster)).collect();
        let acknowledged = TOPICS.iter().map(|_| Acknowledged::default()).collect();
        let sessions = BrokerSessions::new(&cluster.image, SESSION_TIMEOUT_MS, 0);
        let mut history = Self {
            cluster,
            sessions,
            log_reports: LogReports::default(),
            accepts_superseded_proposals: false,
            sequence: 0,
            random: Random(seed),
            processes,
            acknowledged,
            in_flight: vec![],
            next_record: 0,
            trace: vec![],
        };
        for id in 1..=BROKERS {
            history.apply_newest_image(id).expect("the first image is valid");
        }
        history
    }

    fn process(&mut self, id: i32) -> &mut Process {
        &mut self.processes[id as usize - 1]
    }

    fn partition(&self, index: usize) -> &PartitionImage {
        self.cluster.partition(name_of(index), 0)
    }

    fn partitions(&self) -> Vec<PartitionImage> {
        (0..TOPICS.len()).map(|index| self.partition(index).clone()).collect()
    }

    fn step(&mut self) -> Result<(), String> {
        let id = 1 + self.random.below(BROKERS as u64) as i32;
        let partition = self.random.below(TOPICS.len() as u64) as usize;
        let name = name_of(partition);
        match self.random.below(100) {
            0..50 => {
                // Includes outdated leaders.
                let leads = |process: &&Process| process.up && process.leaderships[partition].is_some();
                let leaders: Vec<i32> = self.processes.iter().filter(leads).map(|process| process.id).collect();
                if leaders.is_empty() {
                    return Ok(());
                }
                let leader = leaders[self.random.below(leaders.len() as u64) as usize];
                match self.random.below(10) {
                    0..2 => self.produce(leader, partition),
                    2..5 => self.fetch_all(leader, partition),
                    5 => self.fetch(id, partition),
                    6..8 => self.high_watermark(leader, partition)?,
                    _ => {
                        let drop_one = self.random.below(3) == 0;
                        self.propose(leader, partition, drop_one);
                    }
                }
            }
            50..60 => self.deliver()?,
            60..72 => {
                self.apply_newest_image(id)?;
                let gives_up_waiting = self.random.below(20) == 0;
                self.report_logs(id, gives_up_waiting)?;
            }
            72..74 => self.stop(id, false)?,
            74..76 => self.stop(id, true)?,
            76..84 => self.start_or_unfence(id)?,
            84..87 => self.change(id, BrokerState::Fenced)?,
            87..89 => {
                let synced = &mut self.process(id).logs[partition];
                synced.synced = synced.records.len();
            }
            89 => self.decide(&ControllerCommand::BalanceLeaders, &[])?,
            90 => self.decide(&ControllerCommand::ElectLeaderless, &[])?,
            91 if self.random.below(8) == 0 => {
                let command = ElectLeaders { kind: ElectionKind::Unclean, partitions: Some(vec![(name.into(), 0)]) };
                self.decide(&ControllerCommand::ElectLeaders(command), &[partition])?;
            }
            92 => {
                let command = ElectLeaders { kind: ElectionKind::Preferred, partitions: Some(vec![(name.into(), 0)]) };
                self.decide(&ControllerCommand::ElectLeaders(command), &[])?;
            }
            93 => {
                let value = (1 + self.random.below(3)).to_string();
                let changes = vec![("min.insync.replicas".to_owned(), SettingOperation::Set(Some(value)))];
                let resources = vec![ResourceChanges {
                    resource: SettingsResource::Topic(name.into()),
                    changes,
                    replace_all: false,
                }];
                self.decide(&ControllerCommand::AlterSettings(AlterSettings { resources, validate_only: false }), &[])?;
            }
            94..96 => {
                let mut brokers: Vec<i32> = (1..=BROKERS).collect();
                self.random.shuffle(&mut brokers);
                brokers.truncate(1 + self.random.below(3) as usize);
                if !self.reassign_if_unchanged(id, partition, &brokers)? {
                    self.reassign(name, Some(brokers))?;
                }
            }
            96 => self.reassign(name, None)?,
            97 if !self.process(id).up => self.damage_machine(id, partition),
            98 if !self.process(id).up && self.random.below(4) == 0 => {
                self.decide(&ControllerCommand::UnregisterBroker(UnregisterBroker { broker_id: BrokerId(id) }), &[])?;
            }
            99 if self.random.below(4) == 0 => self.lose_all_power()?,
            _ => {}
        }
        self.check_replicas()
    }

    fn reassign(&mut self, topic: &str, replicas: Option<Vec<i32>>) -> Result<(), String> {
        let reassignments = vec![Reassignment { topic: topic.into(), partition: 0, replicas, expected_replicas: None }];
        let command = AlterReassignments { reassignments, allow_replication_factor_change: true };
        self.decide(&ControllerCommand::AlterReassignments(command), &[])
    }

    /// Requests a move that was planned from a broker's image, which may be outdated. Returns whether it was accepted.
    fn reassign_if_unchanged(&mut self, id: i32, index: usize, target: &[i32]) -> Result<bool, String> {
        let name = name_of(index);
        let Some(seen) = self.process(id).partition(name) else { return Ok(false) };
        let old = self.partition(index).clone();
        let expected_replicas = Some(seen.replicas.iter().map(|broker| broker.0).collect());
        let reassignments =
            vec![Reassignment { topic: name.into(), partition: 0, replicas: Some(target.to_vec()), expected_replicas }];
        let command = AlterReassignments { reassignments, allow_replication_factor_change: true };
        let reply = self.decide_reply(&ControllerCommand::AlterReassignments(command), &[])?;
        let is_accepted = reply == ControllerReply::AlterReassignments(vec![Ok(())]);
        let is_unchanged =
            old.replicas == seen.replicas && old.isr.len() == old.replicas.len() && !old.is_reassigning();
        if !is_unchanged && (is_accepted || *self.partition(index) != old) {
            return Err(format!("{name}: a move that expected {} was applied to {}", show(&seen), show(&old)));
        }
        Ok(is_accepted)
    }

    /// A leader, possibly an outdated one, appends records.
    fn produce(&mut self, id: i32, partition: usize) {
        let first = self.next_record;
        self.next_record += 1 + self.random.below(3);
        let records = first..self.next_record;
        let process = self.process(id);
        if let Some(leadership) = &process.leaderships[partition] {
            process.logs[partition].records.extend(records.map(|record| (leadership.epoch, record)));
        }
    }

    fn fetch_all(&mut self, leader: i32, partition: usize) {
        for follower in (1..=BROKERS).filter(|id| *id != leader) {
            self.fetch(follower, partition);
        }
    }

    /// A follower truncates diverging records and copies some new ones, if it has the same leader epoch as the
    /// leader.
    fn fetch(&mut self, id: i32, partition: usize) {
        let follower = &self.processes[id as usize - 1];
        let Some(seen) = follower.partition(name_of(partition)) else { return };
        let (Some(leader), epoch) = (seen.leader.map(|leader| leader.0), seen.leader_epoch) else { return };
        if !follower.up || leader == id || !seen.replicas.contains(&BrokerId(id)) {
            return;
        }
        let source = &self.processes[leader as usize - 1];
        if !source.up || source.leaderships[partition].as_ref().is_none_or(|leadership| leadership.epoch != epoch) {
            return;
        }
        let source_records = source.logs[partition].records.clone();
        let follower_epoch = follower.epoch;
        let most = 1 + self.random.below(4) as usize;
        let log = &mut self.process(id).logs[partition];
        log.copy(&source_records, most);
        let end = log.records.len();
        let leadership = self.process(leader).leaderships[partition].as_mut().expect("checked above");
        leadership.fetched.insert(id, (end, follower_epoch));
    }

    /// A leader advances its high watermark to the smallest end offset in the maximal ISR, if the ISR has its
    /// minimum.
    fn high_watermark(&mut self, id: i32, partition: usize) -> Result<(), String> {
        let defaults = self.cluster.settings.topic_defaults.clone();
        let process = &self.processes[id as usize - 1];
        let (Some(leadership), true) = (&process.leaderships[partition], process.up) else { return Ok(()) };
        let topic: &TopicImage = process.image.topic(name_of(partition)).expect("the topic exists");
        let seen = &topic.partitions[0];
        let end_of = |member: BrokerId| match member.0 {
            own if own == id => process.logs[partition].records.len(),
            other => leadership.fetched.get(&other).map_or(0, |(end, _)| *end),
        };
        let pending = leadership.pending.iter().flat_map(|pending| &pending.isr).map(|replica| replica.broker_id);
        let end = seen.isr.iter().copied().chain(pending).map(end_of).min().unwrap_or(0);
        if seen.isr.len() < effective_min_isr(topic, seen, &defaults) || end <= leadership.high_watermark {
            return Ok(());
        }
        let (epoch, records) = (leadership.epoch, process.logs[partition].records[..end].to_vec());
        self.process(id).leaderships[partition].as_mut().expect("leads").high_watermark = end;
        let acknowledged = &mut self.acknowledged[partition];
        if epoch < acknowledged.since_epoch {
            return Ok(());
        }
        if records.iter().zip(&acknowledged.records).any(|(mine, other)| mine != other) {
            return Err(format!("{}: leader {id} of epoch {epoch} acknowledges diverging records", name_of(partition)));
        }
        if records.len() > acknowledged.records.len() {
            acknowledged.total += records.len() - acknowledged.records.len();
            acknowledged.records = records;
        }
        Ok(())
    }

    /// A leader sends or repeats an ISR proposal.
    fn propose(&mut self, id: i32, partition: usize, drop_one: bool) {
        let victim = BrokerId(1 + self.random.below(BROKERS as u64) as i32);
        self.sequence += 1;
        let sequence = self.sequence;
        let process = self.process(id);
        let (epoch, up) = (process.epoch, process.up);
        let Some(seen) = process.partition(name_of(partition)) else { return };
        let Some(leadership) = process.leaderships[partition].as_mut().filter(|_| up) else { return };
        let isr = match &leadership.pending {
            // A retry names the same broker epochs: those under which the members caught up.
            Some(pending) if pending.base == seen.partition_epoch => pending.isr.clone(),
            _ => {
                let bar = leadership.high_watermark.max(leadership.start);
                let caught_up =
                    |member: &BrokerId| leadership.fetched.get(&member.0).is_some_and(|(end, _)| *end >= bar);
                let stays = |member: &BrokerId| {
                    let was_in = seen.isr.contains(member);
                    match (seen.recovering, drop_one) {
                        (true, _) => member.0 == id,
                        (false, true) => was_in && (*member != victim || member.0 == id),
                        (false, false) => was_in || caught_up(member),
                    }
                };
                let proposed = |broker_id: BrokerId| ProposedReplica {
                    broker_id,
                    broker_epoch: leadership.fetched.get(&broker_id.0).map(|(_, epoch)| *epoch),
                };
                seen.replicas.iter().copied().filter(stays).map(proposed).collect()
            }
        };
        leadership.pending = Some(Pending { base: seen.partition_epoch, isr: isr.clone(), sequence });
        let proposed = ProposedPartition {
            key: process
                .image
                .topic(name_of(partition))
                .map(|t| TopicIdPartition { topic: t.id, partition: 0 })
                .expect("exists"),
            leader_epoch: leadership.epoch,
            partition_epoch: seen.partition_epoch,
            isr,
            recovering: false,
        };
        let command = AlterPartition {
            broker_id: BrokerId(id),
            broker_epoch: epoch,
            controller_epoch: 1,
            sequence,
            partitions: vec![proposed],
        };
        // Removed messages are lost in the network.
        self.in_flight.truncate(20);
        self.in_flight.push((partition as i32, command));
    }

    fn deliver(&mut self) -> Result<(), String> {
        if self.in_flight.is_empty() {
            return Ok(());
        }
        let newest = self.in_flight.len() - 1;
        // To accept superseded proposals does harm only if newer ones overtake them.
        let overtakes = self.accepts_superseded_proposals && self.random.below(4) != 0;
        let at = if overtakes { newest } else { self.random.below(newest as u64 + 1) as usize };
        let (partition, command) = self.in_flight.remove(at);
        let proposer = command.broker_id.0;
        let admitted = self.sessions.admit_proposal(&self.cluster.image, &command, 0);
        if admitted.is_err() && !self.accepts_superseded_proposals {
            return Ok(());
        }
        let (sequence, base) = (command.sequence, command.partitions[0].partition_epoch);
        let reply = self.decide_reply(&ControllerCommand::AlterPartition(command), &[])?;
        let ControllerReply::AlterPartition(Ok(outcomes)) = reply else { return Ok(()) };
        let settled = match &outcomes[0].1 {
            // The refusal of the newest request is final.
            Err(AlterPartitionError::IneligibleReplica(_)) => true,
            // The ISR was unchanged.
            Ok(altered) => altered.partition_epoch == base,
            // The leader learns the outcome from a later image.
            Err(_) => false,
        };
        if settled
            && let Some(leadership) = &mut self.process(proposer).leaderships[partition as usize]
            && leadership.pending.as_ref().is_some_and(|pending| pending.sequence == sequence)
        {
            leadership.pending = None;
        }
        Ok(())
    }

    /// A process applies the newest image, and may become leader or follower.
    fn apply_newest_image(&mut self, id: i32) -> Result<(), String> {
        let image = self.cluster.image.clone();
        let process = self.process(id);
        if !process.up || image.broker(BrokerId(id)).is_none_or(|broker| broker.epoch != process.epoch) {
            return Ok(());
        }
        process.image = image;
        for partition in 0..TOPICS.len() {
            let seen = self.processes[id as usize - 1].partition(name_of(partition)).expect("the topic exists").clone();
            let has_begun = self.process(id).apply_partition(partition, &seen);
            if has_begun && seen.leader_epoch >= self.acknowledged[partition].since_epoch {
                let log = &self.processes[id as usize - 1].logs[partition];
                if !log.holds(&self.acknowledged[partition].records) {
                    return Err(format!("{}: {id} became leader without all acknowledged records", name_of(partition)));
                }
            }
        }
        Ok(())
    }

    /// A process is killed, or stops after a controlled shutdown.
    fn stop(&mut self, id: i32, cleanly: bool) -> Result<(), String> {
        if !self.process(id).up {
            return Ok(());
        }
        if cleanly && self.cluster.image.broker(BrokerId(id)).is_some() {
            self.change(id, BrokerState::ShuttingDown)?;
            self.change(id, BrokerState::Fenced)?;
            let process = self.process(id);
            process.logs.iter_mut().for_each(|log| log.synced = log.records.len());
            process.marker = Some(process.epoch);
        }
        let process = self.process(id);
        process.up = false;
        process.leaderships.iter_mut().for_each(|leadership| *leadership = None);
        Ok(())
    }

    /// All machines lose power at once.
    fn lose_all_power(&mut self) -> Result<(), String> {
        for id in 1..=BROKERS {
            self.stop(id, false)?;
            let mut random = Random(self.random.next());
            self.process(id).lose_power(&mut random);
        }
        Ok(())
    }

    /// The machine of a stopped process loses power, its data folder, or one log.
    fn damage_machine(&mut self, id: i32, partition: usize) {
        let kind = self.random.below(8);
        let mut random = Random(self.random.next());
        let process = self.process(id);
        match kind {
            0 => {
                process.logs.iter_mut().for_each(Log::wipe);
                process.directory += 1;
                process.marker = None;
            }
            1 => {
                process.logs[partition].wipe();
                process.damaged.push(partition);
            }
            _ => process.lose_power(&mut random),
        }
        process.is_damaged = true;
    }

    /// A broker's heartbeat reports where its logs of leaderless partitions end. The controller may give up waiting for
    /// other reports.
    fn report_logs(&mut self, id: i32, gives_up_waiting: bool) -> Result<(), String> {
        let process = &self.processes[id as usize - 1];
        let registered = self.cluster.image.broker(BrokerId(id)).map(|broker| broker.epoch);
        if !process.up || registered != Some(process.epoch) {
            return Ok(());
        }
        let log_end = |key: TopicIdPartition| {
            let topic = process.image.topic_by_id(key.topic)?;
            let index = TOPICS.iter().position(|(name, ..)| topic.name.as_str() == *name)?;
            let records = &process.logs[index].records;
            let is_last_of_epoch = |at: &usize| records.get(at + 1).is_none_or(|next| next.0 != records[*at].0);
            let end_at = |at: usize| ReplicaLogEnd { last_epoch: records[at].0, offset: at as i64 + 1 };
            let mut ends = (0..records.len()).rev().filter(is_last_of_epoch).map(end_at);
            let end = ends.next().unwrap_or(ReplicaLogEnd { last_epoch: -1, offset: 0 });
            Some(ReplicaLog { earlier_epochs: ends.take(ReplicaLog::MAX_EARLIER_EPOCHS).collect(), ..end.into() })
        };
        let heartbeat = Heartbeat {
            broker_id: BrokerId(id),
            broker_epoch: process.epoch,
            metadata_end: process.image.end_offset(),
            wants_fence: false,
            wants_shutdown: false,
            leaderless_logs: leaderless_logs(&process.image, BrokerId(id), log_end),
            load: None,
        };
        let timeout_ms = if gives_up_waiting { 0 } else { UNCLEAN_RECOVERY_TIMEOUT_MS };
        let image = &self.cluster.image;
        let reported = self.log_reports.add(image, &heartbeat, timeout_ms, 0);
        let (records, recovered) = unclean_recovery::decide(image, &self.cluster.settings, &reported);
        let before = self.partitions();
        self.cluster.apply(&records)?;
        for partition in recovered {
            let index = TOPICS.iter().position(|(name, ..)| partition.topic.as_str() == *name).expect("a known topic");
            self.check_recovery(index, &before[index], &partition)?;
        }
        Ok(())
    }

    /// The most advanced replica has all acknowledged records that any of the others still has.
    fn check_recovery(
        &mut self,
        index: usize,
        old: &PartitionImage,
        recovered: &RecoveredPartition,
    ) -> Result<(), String> {
        let new = self.partition(index).clone();
        self.trace.push(format!("{}: {} -> {} by {recovered:?}", name_of(index), show(old), show(&new)));
        if self.processes[recovered.leader.0 as usize - 1].is_damaged {
            // It has lost records since its report, and is elected again when it registers.
            return Ok(());
        }
        let acknowledged = &mut self.acknowledged[index];
        let kept = |broker: BrokerId| {
            let records = &self.processes[broker.0 as usize - 1].logs[index].records;
            records.iter().zip(&acknowledged.records).take_while(|(mine, other)| mine == other).count()
        };
        let last_known = old.last_known_isr.iter().map(|replica| replica.broker);
        // An unregistered broker does not return, so its log does not count.
        let is_candidate = |id: &BrokerId| self.cluster.image.broker(*id).is_some() && !recovered.missing.contains(id);
        let mut others = last_known.chain(old.elr.iter().copied()).filter(is_candidate);
        if let Some(other) = others.find(|other| kept(*other) > kept(recovered.leader)) {
            return Err(format!("{}: {other} has more records than {}", name_of(index), recovered.leader));
        }
        let kept = kept(recovered.leader);
        acknowledged.records.truncate(kept);
        acknowledged.since_epoch = new.leader_epoch;
        Ok(())
    }

    fn start_or_unfence(&mut self, id: i32) -> Result<(), String> {
        let registered = self.cluster.image.broker(BrokerId(id)).map(|broker| broker.epoch);
        if self.process(id).up && registered == Some(self.process(id).epoch) {
            return self.change(id, BrokerState::Unfenced);
        }
        let keys: Vec<TopicIdPartition> = TOPICS.iter().map(|(name, ..)| self.cluster.key(name, 0)).collect();
        let command = self.process(id).registration(&keys);
        let reply = self.decide_reply(&ControllerCommand::RegisterBroker(command), &[])?;
        let ControllerReply::RegisterBroker(Ok(epoch)) = reply else {
            return Err(format!("{id} did not register: {reply:?}"));
        };
        self.process(id).started(epoch);
        self.apply_newest_image(id)
    }

    fn change(&mut self, id: i32, state: BrokerState) -> Result<(), String> {
        let Some(broker) = self.cluster.image.broker(BrokerId(id)) else { return Ok(()) };
        let command = ChangeBrokerState { broker_id: broker.id, broker_epoch: broker.epoch, state, never_heard: false };
        self.decide(&ControllerCommand::ChangeBrokerState(command), &[])
    }

    fn decide(&mut self, command: &ControllerCommand, permitted: &[usize]) -> Result<(), String> {
        self.decide_reply(command, permitted).map(drop)
    }

    fn decide_reply(&mut self, command: &ControllerCommand, permitted: &[usize]) -> Result<ControllerReply, String> {
        let before = self.partitions();
        let reply = self.cluster.try_decide(command)?;
        for (index, old) in before.iter().enumerate() {
            let new = self.partition(index).clone();
            if *old == new {
                continue;
            }
            self.trace.push(format!("{}: {} -> {} by {command:?}", name_of(index), show(old), show(&new)));
            self.check_step(index, old, &new, command, permitted.contains(&index))?;
        }
        Ok(reply)
    }

    /// Checks the change of one partition by one decision.
    fn check_step(
        &mut self,
        index: usize,
        old: &PartitionImage,
        new: &PartitionImage,
        command: &ControllerCommand,
        asked: bool,
    ) -> Result<(), String> {
        let name = name_of(index);
        let overrides: &TopicOverrides = &self.cluster.image.topic(name).expect("the topic exists").overrides;
        let permitted = asked || overrides.get("unclean.leader.election.enable").is_some_and(|value| value == "true");
        let eligible =
            |partition: &PartitionImage, id: &BrokerId| partition.isr.contains(id) || partition.elr.contains(id);
        if let Some(leader) = new.leader.filter(|_| new.leader != old.leader)
            && !eligible(old, &leader)
            && !matches!(command, ControllerCommand::AlterPartition(_))
        {
            let process = &self.processes[leader.0 as usize - 1];
            // The controller cannot know what happened to a machine since the last registration.
            let sole = new.replicas.len() == 1 && (process.is_damaged || !process.logs[index].lost);
            if !new.recovering || !(permitted || sole) {
                return Err(format!("{name}: {leader} was elected uncleanly without permission"));
            }
            let acknowledged = &mut self.acknowledged[index];
            acknowledged.records.clear();
            acknowledged.since_epoch = new.leader_epoch;
        }
        let any = |partition: &PartitionImage| !partition.isr.is_empty() || !partition.elr.is_empty();
        let may_lose = matches!(command, ControllerCommand::RegisterBroker(_) | ControllerCommand::UnregisterBroker(_));
        if any(old) && !any(new) && !may_lose && !permitted {
            return Err(format!("{name}: no replica is eligible any more"));
        }
        let completed =
            old.is_reassigning() && !new.is_reassigning() && matches!(command, ControllerCommand::AlterPartition(_));
        if completed && !old.adding.iter().all(|added| new.isr.contains(added)) {
            return Err(format!("{name}: a reassignment was completed before all added replicas were in sync"));
        }
        Ok(())
    }

    /// Checks that all replicas in ISR or ELR have all acknowledged records. Exception: the machine was damaged, and
    /// the controller cannot know it yet.
    fn check_replicas(&self) -> Result<(), String> {
        for (index, acknowledged) in self.acknowledged.iter().enumerate() {
            let partition = self.partition(index);
            for id in partition.isr.iter().chain(&partition.elr) {
                let process = &self.processes[id.0 as usize - 1];
                if !process.is_damaged && !process.logs[index].holds(&acknowledged.records) {
                    return Err(format!("{}: {id} lacks acknowledged records: {}", name_of(index), show(partition)));
                }
            }
        }
        Ok(())
    }
}

impl RandomHistory {
    /// Runs a history. The error names the violated invariant and the last decisions.
    fn run(mut self) -> Result<usize, String> {
        let seed = self.random.0;
        for step in 0..STEPS {
            if let Err(violation) = self.step() {
                let trace = self.trace[self.trace.len().saturating_sub(8)..].join("\n");
                return Err(format!("seed {seed}, step {step}: {violation}\n{trace}"));
            }
        }
        self.recover_all().map_err(|violation| format!("seed {seed}, after recovery: {violation}"))?;
        Ok(self.acknowledged.iter().map(|acknowledged| acknowledged.total).sum())
    }

    /// Whether the process runs, is registered with its current epoch, and is active.
    fn is_active(&self, id: i32) -> bool {
        let process = &self.processes[id as usize - 1];
        let registered = self.cluster.image.broker(BrokerId(id));
        process.up && registered.is_some_and(|broker| broker.epoch == process.epoch && broker.is_active())
    }

    /// Restarts all processes and delivers all messages. Then all partitions must have a leader and a complete ISR,
    /// unless a log that they need is lost.
    fn recover_all(&mut self) -> Result<(), String> {
        for id in 1..=BROKERS {
            // Restarts processes in controlled shutdown; the others are registered if needed, and unfenced.
            let is_stopping = |history: &Self| {
                history.cluster.image.broker(BrokerId(id)).is_some_and(|broker| broker.shutting_down_at.is_some())
            };
            if is_stopping(self) {
                self.stop(id, false)?;
            }
            while !self.is_active(id) {
                self.start_or_unfence(id)?;
            }
        }
        self.decide(&ControllerCommand::ElectLeaderless, &[])?;
        self.in_flight.clear();
        for round in 0..40 {
            for id in 1..=BROKERS {
                self.apply_newest_image(id)?;
                self.report_logs(id, round > 0)?;
            }
            for partition in 0..TOPICS.len() {
                let Some(leader) = self.partition(partition).leader.map(|leader| leader.0) else { continue };
                if round == 0 {
                    self.produce(leader, partition);
                }
                // Enough fetches for the longest log of a history.
                (0..20).for_each(|_| self.fetch_all(leader, partition));
                self.high_watermark(leader, partition)?;
                self.propose(leader, partition, false);
                self.deliver()?;
            }
        }
        for index in 0..TOPICS.len() {
            let partition = self.partition(index);
            let shown = format!("{}: {}", name_of(index), show(partition));
            let eligible = !partition.isr.is_empty() || !partition.elr.is_empty();
            if partition.leader.is_none() && (eligible || partition.lost_logs.is_empty()) {
                return Err(format!("no leader although no log is lost: {shown}"));
            }
            if eligible && (partition.is_reassigning() || partition.isr.len() < partition.replicas.len()) {
                return Err(format!("not all replicas are in sync: {shown}"));
            }
        }
        Ok(())
    }
}

#[test]
fn no_acknowledged_record_is_lost_and_no_unclean_election_happens_without_permission() {
    // Use more seeds after a change of elections or ISR handling.
    let seeds = std::env::var("HISTORY_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(2000);
    let mut acknowledged = 0;
    for seed in 0..seeds {
        acknowledged += RandomHistory::new(seed, None).run().unwrap_or_else(|violation| panic!("{violation}"));
    }
    assert!(
        acknowledged > 5 * seeds as usize,
        "the histories must acknowledge enough records, not only {acknowledged}"
    );
}

#[test]
fn the_same_seed_gives_the_same_history() {
    let trace = |seed| {
        let mut history = RandomHistory::new(seed, None);
        (0..STEPS).for_each(|_| history.step().expect("no invariant is violated"));
        history.trace
    };
    assert_eq!(trace(7), trace(7));
    assert_ne!(trace(7), trace(8));
}

#[test]
fn every_planted_bug_is_detected() {
    for bug in PlantedBug::ALL.into_iter().chain([PlantedBug::ExpectedReplicasIgnored]) {
        let found = (0..2000).find(|seed| RandomHistory::new(*seed, Some(bug)).run().is_err());
        assert!(found.is_some(), "{bug:?} was not detected within 2000 seeds");
    }
}

#[test]
fn accepting_superseded_proposals_would_lose_records() {
    let run = |seed| RandomHistory { accepts_superseded_proposals: true, ..RandomHistory::new(seed, None) }.run();
    assert!((0..2000).any(|seed| run(seed).is_err()), "not detected within 2000 seeds");
}
