// SPDX-License-Identifier: Apache-2.0
//! Shows the state and the steps of a simulated broker to the checkers and to the faults.
use std::collections::BTreeSet;
use std::sync::Arc;

use odradek_coordinator::journal_partition;
use odradek_metadata::Image;
use odradek_model::{LeaderEpoch, Offset, ProducerId, TRANSACTIONS_TOPIC, Timestamp, TopicIdPartition, TopicSettings};
use odradek_partition::{FollowerFetchOutcome, Isolation, Partition, PartitionEffect};
use odradek_platform::clock::Clock as _;
use odradek_platform::health::Phase;
use odradek_platform::simulation::Simulator as _;
use odradek_quorum::quorum::{MemberStatus, VoterSets};
use odradek_records::Batches;
use odradek_replication::jobs::CompactionProgress;
use odradek_replication_tasks::TieredFacts;
use odradek_replication_tasks::events::ReplicaEvent;
use odradek_server::broker::Broker;
use odradek_share_state::{ShareKey, Writer};

use super::{Node, Output, Process};
use crate::cluster::message::FetchedPartitions;
use crate::cluster::observation::{AcceptedFetch, ProcessObservation as Observed};
use crate::cluster::peer_frames::is_session_rejected;
use crate::cluster::profile::WALL_MS;
use crate::cluster::store::StoreEvent;
use crate::cluster::workload::{queue, visible_records};

/// Bytes of one read of a log.
const READ_BYTES: usize = 64 << 10;

impl Process {
    pub(in crate::cluster) fn inspect<T>(
        &self,
        key: TopicIdPartition,
        read: impl FnOnce(&Partition) -> T,
    ) -> Option<T> {
        Some(self.broker.replicas.replica(key)?.inspect(read))
    }

    fn report(&self, observation: Observed) {
        self.host.push(Output::Observed(observation));
    }

    /// Reports the events of the last step, together with the state that the checkers need.
    pub(super) fn report_events(&mut self) {
        let events = std::mem::take(&mut self.host.lock().events);
        for event in events {
            if let Some(observation) = self.describe(event) {
                self.report(observation);
            }
        }
    }

    fn describe(&mut self, event: ReplicaEvent) -> Option<Observed> {
        let high_watermark = |key| self.inspect(key, Partition::high_watermark);
        let leadership = |key| {
            self.inspect(key, |partition| partition.leadership().map(|led| (led.leader_epoch, led.in_sync.clone())))?
        };
        match event {
            ReplicaEvent::Opened(key) => self.replica_numbers.insert(key, self.host.unique_number()).and(None),
            ReplicaEvent::Recovered(found) => {
                let opened: Vec<_> = self.broker.replicas.all().iter().map(|replica| replica.key()).collect();
                let has_range = |key| self.inspect(key, |partition| partition.reader().is_damaged()) == Some(true);
                let ranges: Vec<_> =
                    opened.iter().copied().filter(|key| has_range(*key) && !found.contains(key)).collect();
                self.report(Observed::Recovered { opened, damaged: [&found[..], &ranges].concat() });
                // These logs end where they should, so the registration does not name them. The repair takes over.
                (!ranges.is_empty()).then_some(Observed::DamageReported(ranges))
            }
            ReplicaEvent::DamageReported(keys) => Some(Observed::DamageReported(keys)),
            ReplicaEvent::FetchAccepted { key, fetch, high_watermark_before, effects } => {
                let (leader_epoch, in_sync) = leadership(key)?;
                let committed = high_watermark(key).filter(|now| *now > high_watermark_before).zip(Some(in_sync));
                let proposed = effects.into_iter().find_map(|effect| match effect {
                    PartitionEffect::ProposeIsr(change) => Some(change),
                    _ => None,
                });
                Some(Observed::FetchAccepted(AcceptedFetch { key, fetch, leader_epoch, committed, proposed }))
            }
            ReplicaEvent::IsrChangeSubmitted(key, change) => {
                let (_, mut leaving) = leadership(key)?;
                leaving.retain(|broker| change.in_sync.iter().all(|member| member.broker != *broker));
                let (epochs, at) = ((change.leader_epoch, change.partition_epoch), self.host.lock().now);
                (!leaving.is_empty()).then_some(Observed::IsrShrinks { key, epochs, leaving, at })
            }
            ReplicaEvent::IsrChangeSent(key, change) => Some(Observed::Proposed(key, change)),
            ReplicaEvent::IsrChangeRejected(key, change) => Some(Observed::Refused(key, change)),
            ReplicaEvent::RetentionApplied { key, start, size_bytes } => {
                Some(Observed::LogStartRaised { key, start, left: size_bytes })
            }
            ReplicaEvent::CompactionStarted(key) => Some(Observed::CompactionStarted {
                key,
                high_watermark: high_watermark(key)?,
                wall_ms: self.host.now_ms(),
            }),
            ReplicaEvent::CompactionAdvanced(key, CompactionProgress::Complete) => {
                Some(Observed::CompactionCompleted { key, high_watermark: high_watermark(key)? })
            }
            ReplicaEvent::CompactionAdvanced(key, progress) => {
                (progress == CompactionProgress::Abandoned).then_some(Observed::CompactionAbandoned(key))
            }
            ReplicaEvent::DamageVerified(key) => Some(Observed::DamageVerified(key)),
            ReplicaEvent::Unreadable(key, reason) => Some(Observed::Unreadable(key, reason)),
            ReplicaEvent::Repaired(key) => Some(Observed::Repaired(key)),
            ReplicaEvent::ObjectConfirmed(key) => Some(Observed::Store(StoreEvent::Confirmed(key))),
        }
    }

    /// Reports on the fetch that has just started: the partitions whose log end the follower has reached, whether or not its
    /// session selects them, and any position that the leader has used although the follower has not sent it.
    pub(super) fn report_fetch(&self, partitions: &FetchedPartitions) {
        if matches!(self.host.lock().outputs.last(), Some(Output::Respond(.., response)) if is_session_rejected(response))
        {
            return;
        }
        let until = self.host.lock().now + self.host.profile.lag_ms as u64;
        for (&key, &fetch) in partitions {
            let is_caught_up = |partition: &Partition| {
                partition.log_end_offset() == fetch.fetch_offset
                    && matches!(partition.follower_view(&fetch), Ok(FollowerFetchOutcome::Read(_)))
            };
            if self.inspect(key, is_caught_up) == Some(true) {
                self.report(Observed::CaughtUp { key, fetch, until });
            }
        }
        let is_unrequested = |event: &&ReplicaEvent| matches!(event, ReplicaEvent::FetchAccepted { key, fetch, .. } if partitions.get(key) != Some(fetch));
        let read = self.host.lock().events.iter().find(is_unrequested).map(|read| format!("{read:?}, {partitions:?}"));
        if let Some(both) = read {
            self.report(Observed::UnrequestedRead(both));
        }
    }

    pub(in crate::cluster) fn is_controller(&self) -> bool {
        matches!(&self.node, Node::Running(thread) if thread.node().is_active_controller())
    }

    pub(in crate::cluster) fn member(&self) -> MemberStatus {
        match &self.node {
            Node::Running(thread) => thread.node().member(),
            Node::Closed(member, _) => member.clone(),
        }
    }

    /// The voter sets on its disk.
    pub(in crate::cluster) fn voter_sets(&self) -> &VoterSets {
        match &self.node {
            Node::Running(thread) => thread.node().voter_sets(),
            Node::Closed(_, voter_sets) => voter_sets,
        }
    }

    /// Whether its listener for clients is open.
    pub(in crate::cluster) fn is_serving(&self) -> bool {
        self.broker.platform.health.phase() != Phase::Starting && !self.stopping.is_cancelled()
    }

    /// The metadata that the replicas have applied.
    pub(in crate::cluster) fn image(&self) -> Arc<Image> {
        self.broker.image()
    }

    /// The log end offset and the high watermark of a replica.
    pub(in crate::cluster) fn ends(&self, key: TopicIdPartition) -> Option<(Offset, Offset)> {
        self.inspect(key, |partition| (partition.log_end_offset(), partition.high_watermark()))
    }

    /// For the reports that `odradek health` and `odradek mirror describe` would show.
    pub(in crate::cluster) fn broker(&self) -> &Broker {
        &self.broker
    }

    pub(in crate::cluster) fn log_start(&self, key: TopicIdPartition) -> Option<Offset> {
        self.inspect(key, Partition::log_start_offset)
    }

    pub(in crate::cluster) fn local_start(&self, key: TopicIdPartition) -> Option<Offset> {
        self.inspect(key, |partition| partition.local_start().0)
    }

    pub(in crate::cluster) fn tiered_facts(&self, key: TopicIdPartition) -> Option<TieredFacts> {
        self.broker.replicas.replica(key)?.tiered_facts()
    }

    /// The producers for which a replica has state. `None` while a job has its log.
    pub(in crate::cluster) fn producer_ids(&self, key: TopicIdPartition) -> Option<BTreeSet<ProducerId>> {
        let replica = self.broker.replicas.replica(key).filter(|replica| !replica.inspect(Partition::is_log_taken))?;
        let producers = replica.update(Partition::producers).ok()?;
        Some(producers.iter().map(|description| description.producer.id).collect())
    }

    pub(in crate::cluster) fn leader_epoch(&self, key: TopicIdPartition) -> Option<LeaderEpoch> {
        self.inspect(key, Partition::leader_epoch)
    }

    /// The epochs with which it has loaded a partition of the queue.
    pub(in crate::cluster) fn share_writer(&self, partition: TopicIdPartition) -> Option<Writer> {
        self.broker.queues.writer(&ShareKey { group: queue::GROUP.into(), partition })
    }

    /// What its clock shows at this time of the run.
    pub(in crate::cluster) fn wall_ms(&self, now: u64) -> Timestamp {
        WALL_MS + now as i64 + self.host.lock().clock_offset_ms
    }

    /// The coordinator's log and the leader epoch in which this broker believes that it coordinates the transactional id.
    pub(in crate::cluster) fn coordinator_of(&self, transactional_id: &str) -> Option<(TopicIdPartition, LeaderEpoch)> {
        let leader_epoch = self.broker.transactions.coordinators.leader_epoch_of(transactional_id)?;
        let logs = self.broker.replicas.topic(TRANSACTIONS_TOPIC)?;
        let partition = journal_partition(transactional_id, logs.partitions.len() as i32);
        Some((TopicIdPartition { topic: logs.id, partition }, leader_epoch))
    }

    /// The number of a replica, which is unique in a run, and its first dirty offset.
    pub(in crate::cluster) fn cleaning_state(&self, key: TopicIdPartition) -> Option<(u64, Offset)> {
        self.replica_numbers.get(&key).copied().zip(self.inspect(key, Partition::first_dirty_offset))
    }

    /// Whether a replica has fsynced the records below `end`, and is going to truncate some of them.
    pub(in crate::cluster) fn plans_truncation_below(&self, key: TopicIdPartition, end: Offset) -> bool {
        self.inspect(key, |partition| partition.checkpointed_recovery_point() < end.min(partition.recovery_point()))
            == Some(true)
    }

    pub(in crate::cluster) fn has_fast_cleaner(&self) -> bool {
        self.host.has_fast_cleaner
    }

    /// Whether a replica has committed records of a transaction whose end is not committed.
    pub(in crate::cluster) fn has_open_transaction(&self) -> bool {
        let is_open = |partition: &Partition| partition.last_stable_offset() < partition.high_watermark();
        self.broker.replicas.all().iter().any(|replica| replica.inspect(is_open))
    }

    /// Lets the followers that refuse a truncation give up their records, as an administrator does by allowing unclean
    /// elections for a while. Returns their partitions.
    pub(in crate::cluster) fn give_up_refused_records(&mut self) -> Vec<TopicIdPartition> {
        let mut refusing = self.broker.replicas.all();
        refusing.retain(|replica| replica.refused_truncation().is_some());
        for replica in &refusing {
            let mut settings =
                TopicSettings { unclean_leader_election: true, ..TopicSettings::clone(&replica.settings()) };
            self.host.adjust(&mut settings);
            // A follower has no waiting producers, so there are no effects.
            drop(replica.update(|partition| partition.update_settings(&settings)));
        }
        refusing.iter().map(|replica| replica.key()).collect()
    }

    /// All batches of a replica below its high watermark, as a client can read them.
    pub(in crate::cluster) fn read_log(&self, key: TopicIdPartition) -> Option<Vec<u8>> {
        self.read_log_from(key, 0)
    }

    /// The local ones among those batches, from the batch that contains `from` on.
    pub(in crate::cluster) fn read_log_from(&self, key: TopicIdPartition, from: Offset) -> Option<Vec<u8>> {
        let view = self.inspect(key, |partition| partition.replica_view(None))?.ok()?;
        let (mut offset, mut records) = (from.max(view.log_start_offset()).max(view.local_start().0), Vec::new());
        while offset < view.high_watermark() {
            let fetched = view.read_local(offset, READ_BYTES, Isolation::ReadUncommitted, true).ok()?;
            let last = Batches::new(&fetched.records).map_while(Result::ok).last()?;
            offset = last.header.next_offset();
            records.extend_from_slice(&fetched.records);
        }
        Some(records)
    }

    /// The local records from `from` on that a consumer with `read_committed` gets from a replica.
    pub(in crate::cluster) fn read_committed_from(
        &self,
        key: TopicIdPartition,
        from: Offset,
    ) -> Option<Vec<(Offset, u64)>> {
        let view = self.inspect(key, |partition| partition.replica_view(None))?.ok()?;
        let (mut offset, mut records) = (from.max(view.log_start_offset()).max(view.local_start().0), Vec::new());
        loop {
            let fetched = view.read_local(offset, READ_BYTES, Isolation::ReadCommitted, true).ok()?;
            if fetched.records.is_empty() {
                return Some(records);
            }
            let aborted =
                fetched.aborted_transactions?.into_iter().map(|aborted| (aborted.producer_id, aborted.first_offset));
            records.extend(visible_records(&fetched.records, aborted.collect(), offset));
            offset = fetched.next_offset;
        }
    }
}
