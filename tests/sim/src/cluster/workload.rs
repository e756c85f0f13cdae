// SPDX-License-Identifier: Apache-2.0
//! Clients. They send requests as Kafka's clients do, and report what they sent and received to the checkers
//! ([`super::oracle`]). They check nothing themselves.

mod administrator;
mod committer;
mod consumer;
mod deleter;
mod group_member;
mod habits;
mod membership;
mod mirror;
mod offset_reader;
mod pipeline;
mod processor;
mod producer;
pub(super) mod queue;
mod read_committed;
pub(super) mod security;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use odradek_coordinator::journal_partition;
use odradek_model::{BrokerId, LeaderEpoch, MANAGED_TOPICS, Offset, TopicId, TopicIdPartition};

pub(super) use self::administrator::{AdminCommand, Administrator, ConditionalMove, Drain, Plan, SOLE};
pub(super) use self::committer::Committer;
pub(super) use self::consumer::Consumer;
pub(super) use self::deleter::Deleter;
pub(super) use self::group_member::GroupMember;
pub(super) use self::habits::{Habits, producer_software};
pub(super) use self::mirror::{MirrorClient, MirrorEvent};
pub(super) use self::offset_reader::{OFFSET_TOPIC, OffsetReader, group_of};
pub(super) use self::processor::{
    PROCESSORS, Processor, STREAM_INPUT, STREAM_OUTPUT, STREAM_REPARTITION, STREAM_TOPICS, origin_of,
};
pub(super) use self::producer::{Producer, ProducerKind};
use self::queue::QueueClient;
pub(super) use self::read_committed::visible_records;
pub(super) use self::transactions::{TIMEOUT_MS as TRANSACTION_TIMEOUT_MS, TRANSACTIONAL, TransactionalProducer};
use super::message::{CallId, PartitionMetadata, Request, Response};
use super::profile::MirrorProfile;
use crate::Random;
use crate::groups::MemberEvent;

/// `metadata.max.age.ms`, far shorter than Kafka's default.
const METADATA_AGE_MS: u64 = 1_500;
/// `request.timeout.ms`.
const REQUEST_TIMEOUT_MS: u64 = 4_000;

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "outputs are not stored, and many are calls")]
pub(super) enum ClientOutput {
    Call {
        to: usize,
        call: CallId,
        request: Request,
        deadline_ms: u64,
    },
    Wake(u64),
    Observed(Observation),
    /// With the leader epoch of the coordinator that the member has asked last.
    Member(MemberEvent, LeaderEpoch),
}

/// How far a producer has got with its transaction.
#[derive(Clone, Debug)]
pub(super) enum TransactionEvent {
    /// With the partitions that it may need, also the journals.
    Begun(Vec<TopicIdPartition>),
    /// The coordinator has ended the transaction, or has started the producer.
    Settled,
    /// An error after which the producer has to abort, or is fenced.
    Failed {
        error: String,
        /// Whether a transaction that has exceeded its timeout gets this error.
        may_be_timeout: bool,
    },
}

/// A client's report to the checkers.
#[derive(Clone, Debug)]
pub(super) enum Observation {
    /// Records that may be appended from now on.
    Sent {
        key: TopicIdPartition,
        values: Vec<u64>,
    },
    /// With acks=all.
    Acknowledged {
        key: TopicIdPartition,
        base_offset: Offset,
        leader_epoch: LeaderEpoch,
        values: Vec<u64>,
    },
    /// A later batch of the producer was acknowledged with this offset.
    AcknowledgedImplicitly {
        key: TopicIdPartition,
        below: Offset,
        values: Vec<u64>,
    },
    /// Records in a transaction. Each transaction of a run has another number.
    SentInTransaction {
        transaction: u64,
        values: Vec<u64>,
    },
    /// The group may get the number of the transaction as its offset, once that is committed.
    OffsetInTransaction {
        transaction: u64,
        group: Arc<str>,
    },
    /// The offset that follows was not read earlier. Unless it is stable, it may lack transactions whose commit was
    /// acknowledged.
    ProcessedOffsetFetchSent {
        group: Arc<str>,
        is_stable: bool,
    },
    ProcessedOffsetFetched {
        group: Arc<str>,
        offset: Offset,
    },
    Transaction(TransactionEvent),
    /// The transaction may be committed from now on.
    CommitSent(u64),
    CommitAcknowledged(u64),
    /// The transaction is certainly not committed.
    CommitRefused(u64),
    /// The records between two offsets that a client with `read_committed` sees.
    ReadCommitted {
        key: TopicIdPartition,
        from: Offset,
        to: Offset,
        records: Vec<(Offset, u64)>,
    },
    /// OUT_OF_ORDER_SEQUENCE_NUMBER, for an idempotent producer whose earlier batches were all acknowledged.
    OutOfOrder {
        key: TopicIdPartition,
        /// That of the broker.
        leader_epoch: LeaderEpoch,
        /// Whether the producer has sent a later batch.
        has_later_batch: bool,
    },
    Read {
        key: TopicIdPartition,
        /// The broker.
        from: usize,
        is_leader: bool,
        leader_epoch: LeaderEpoch,
        high_watermark: Offset,
        records: Bytes,
    },
    /// OFFSET_OUT_OF_RANGE for the consumer's position, with the log start and the log end.
    OutOfRange {
        key: TopicIdPartition,
        offset: Offset,
        start: Offset,
        end: Offset,
    },
    EndOffset {
        key: TopicIdPartition,
        offset: Offset,
    },
    OffsetCommitSent {
        offset: Offset,
    },
    OffsetCommitted {
        offset: Offset,
    },
    /// The partition is that of the coordinator's journal.
    OffsetFetched {
        key: TopicIdPartition,
        offset: Offset,
    },
    /// The records below the offset may be deleted from now on.
    DeleteRecordsSent {
        key: TopicIdPartition,
        offset: Offset,
    },
    /// DeleteRecords is acknowledged.
    RecordsDeleted {
        key: TopicIdPartition,
        offset: Offset,
    },
    /// An administrative command has succeeded.
    AdminCommand(AdminCommand),
    /// The topic may be deleted from now on.
    DeletionSent(TopicId),
    /// The change of an ACL, a credential or a quota with this number may take effect from now on.
    SecurityChangeSent(u32),
    /// The reassignment may take effect from now on.
    MoveSent(ConditionalMove),
}

impl Observation {
    /// Whether it belongs into the trace.
    pub(super) fn is_traced(&self) -> bool {
        matches!(
            self,
            Self::OutOfOrder { .. }
                | Self::AcknowledgedImplicitly { .. }
                | Self::OutOfRange { .. }
                | Self::DeleteRecordsSent { .. }
                | Self::RecordsDeleted { .. }
                | Self::SentInTransaction { .. }
                | Self::OffsetInTransaction { .. }
                | Self::Transaction(_)
                | Self::CommitSent(_)
                | Self::CommitAcknowledged(_)
                | Self::CommitRefused(_)
                | Self::AdminCommand(_)
                | Self::DeletionSent(_)
        )
    }

    /// For the hash of the history.
    pub(super) fn number(&self) -> u64 {
        match self {
            Self::Sent { values, .. } | Self::AcknowledgedImplicitly { values, .. } => values[0],
            Self::Acknowledged { base_offset, .. } => *base_offset as u64 | 1 << 62,
            Self::Read { high_watermark, records, .. } => *high_watermark as u64 ^ (records.len() as u64) << 32,
            Self::EndOffset { offset, .. }
            | Self::OutOfRange { offset, .. }
            | Self::DeleteRecordsSent { offset, .. }
            | Self::RecordsDeleted { offset, .. }
            | Self::OffsetCommitSent { offset, .. }
            | Self::OffsetCommitted { offset, .. }
            | Self::OffsetFetched { offset, .. }
            | Self::ProcessedOffsetFetched { offset, .. } => *offset as u64,
            Self::SentInTransaction { transaction: number, .. }
            | Self::OffsetInTransaction { transaction: number, .. }
            | Self::CommitSent(number)
            | Self::CommitAcknowledged(number)
            | Self::CommitRefused(number) => *number,
            Self::ReadCommitted { to, records, .. } => *to as u64 ^ (records.len() as u64) << 32,
            Self::SecurityChangeSent(number) => u64::from(*number),
            Self::OutOfOrder { .. }
            | Self::Transaction(_)
            | Self::AdminCommand(_)
            | Self::DeletionSent(_)
            | Self::MoveSent(_)
            | Self::ProcessedOffsetFetchSent { .. } => 7,
        }
    }
}

/// A client's view of the cluster.
#[derive(Debug)]
struct ClientMetadata {
    partitions: BTreeMap<TopicIdPartition, PartitionMetadata>,
    /// The highest leader epoch of each partition. Deleted ones stay, since a broker that lags still reports them.
    epochs: BTreeMap<TopicIdPartition, LeaderEpoch>,
    pending: Option<CallId>,
    requested_at: u64,
    is_stale: bool,
    /// Whether it includes the journals of coordinators and the topics of the stream and the mirror, which the usual clients ignore.
    has_journals: bool,
    /// The leaders in the last response.
    last_leaders: BTreeMap<TopicIdPartition, Option<BrokerId>>,
    next_call: CallId,
    random: Random,
}

impl ClientMetadata {
    fn new(client: usize, seed: u64) -> Self {
        Self {
            partitions: BTreeMap::new(),
            epochs: BTreeMap::new(),
            pending: None,
            requested_at: 0,
            is_stale: true,
            has_journals: false,
            last_leaders: BTreeMap::new(),
            // Above the call ids of brokers.
            next_call: (1 << 62) | ((client as u64) << 40),
            random: Random::new(seed),
        }
    }

    fn with_journals(client: usize, seed: u64) -> Self {
        Self { has_journals: true, ..Self::new(client, seed) }
    }

    /// The partition of the topic that is the journal of a group or a transactional id.
    fn journal(&self, topic: &str, id: &str) -> Option<TopicIdPartition> {
        let journals = self.partitions.values().filter(|other| other.topic.as_str() == topic);
        let journals: Vec<_> = journals.map(|journal| journal.key).collect();
        let partition = journal_partition(id, i32::try_from(journals.len()).ok().filter(|count| *count > 0)?);
        journals.into_iter().find(|key| key.partition == partition)
    }

    fn call(&mut self, to: usize, request: Request, outputs: &mut Vec<ClientOutput>) -> CallId {
        self.next_call += 1;
        let call = self.next_call;
        outputs.push(ClientOutput::Call { to, call, request, deadline_ms: REQUEST_TIMEOUT_MS });
        call
    }

    /// Requests metadata from any broker, if that is due.
    fn refresh(&mut self, now: u64, brokers: usize, outputs: &mut Vec<ClientOutput>) {
        let pause = if self.is_stale { 50 } else { METADATA_AGE_MS };
        if self.pending.is_none() && now >= self.requested_at + pause {
            let to = self.random.between(0, brokers as u64 - 1) as usize;
            self.pending = Some(self.call(to, Request::Metadata, outputs));
            self.requested_at = now;
        }
    }

    /// Takes a response to its own request. Leaders of earlier epochs are ignored, as in Kafka's clients.
    fn handle_response(&mut self, call: CallId, partitions: Option<Vec<PartitionMetadata>>) {
        if self.pending != Some(call) {
            return;
        }
        self.pending = None;
        if let Some(partitions) = partitions {
            self.is_stale = false;
            self.last_leaders = partitions.iter().map(|partition| (partition.key, partition.leader)).collect();
            let is_included = |partition: &PartitionMetadata| {
                let topic = partition.topic.as_str();
                let is_special = MANAGED_TOPICS.contains(&topic) || STREAM_TOPICS.contains(&topic);
                self.has_journals || !(is_special || topic.starts_with(MirrorProfile::PREFIX))
            };
            let partitions = partitions.into_iter().filter(is_included).map(|partition| (partition.key, partition));
            let partitions: BTreeMap<_, _> = partitions.collect();
            self.partitions.retain(|key, _| partitions.contains_key(key));
            for (key, partition) in partitions {
                let highest = self.epochs.entry(key).or_insert(-1);
                if partition.leader_epoch >= *highest {
                    *highest = partition.leader_epoch;
                    self.partitions.insert(key, partition);
                }
            }
        }
    }

    /// Returns whether the failed request was one for metadata.
    fn handle_failure(&mut self, call: CallId) -> bool {
        self.pending.take_if(|pending| *pending == call).is_some()
    }

    /// The leader of a journal as FindCoordinator returns it: without its epoch, so it may be an earlier one again.
    fn coordinator(&self, key: TopicIdPartition) -> Option<usize> {
        self.last_leaders.get(&key).copied().flatten().map(|leader| leader.0 as usize)
    }

    fn leader(&self, key: TopicIdPartition) -> Option<(usize, LeaderEpoch)> {
        let partition = self.partitions.get(&key)?;
        Some((partition.leader?.0 as usize, partition.leader_epoch))
    }
}

#[derive(Debug)]
pub(super) enum Client {
    Producer(Box<Producer>),
    Consumer(Box<Consumer>),
    Committer(Box<Committer>),
    Deleter(Box<Deleter>),
    GroupMember(Box<GroupMember>),
    Transactional(Box<TransactionalProducer>),
    OffsetReader(Box<OffsetReader>),
    Administrator(Box<Administrator>),
    Queue(Box<QueueClient>),
    Processor(Box<Processor>),
    Mirror(Box<MirrorClient>),
}

impl Client {
    pub(super) fn wake(&mut self, now: u64, brokers: usize) -> Vec<ClientOutput> {
        match self {
            Self::Producer(producer) => producer.wake(now, brokers),
            Self::Consumer(consumer) => consumer.wake(now, brokers),
            Self::Committer(committer) => committer.wake(now, brokers),
            Self::Deleter(deleter) => deleter.wake(now, brokers),
            Self::GroupMember(member) => member.wake(now, brokers),
            Self::Transactional(producer) => producer.wake(now, brokers),
            Self::OffsetReader(reader) => reader.wake(now, brokers),
            Self::Administrator(administrator) => administrator.wake(now, brokers),
            Self::Queue(client) => client.wake(now, brokers),
            Self::Processor(processor) => processor.wake(now, brokers),
            Self::Mirror(client) => client.wake(now, brokers),
        }
    }

    pub(super) fn handle_response(
        &mut self,
        now: u64,
        from: usize,
        call: CallId,
        response: Response,
    ) -> Vec<ClientOutput> {
        match self {
            Self::Producer(producer) => producer.handle_response(now, call, response),
            Self::Consumer(consumer) => consumer.handle_response(now, from, call, response),
            Self::Committer(committer) => committer.handle_response(now, call, response),
            Self::Deleter(deleter) => deleter.handle_response(from, call, response),
            Self::GroupMember(member) => member.handle_response(now, call, response),
            Self::Transactional(producer) => producer.handle_response(now, call, response),
            Self::OffsetReader(reader) => reader.handle_response(call, response),
            Self::Administrator(administrator) => administrator.handle_response(call, response),
            Self::Queue(client) => client.complete(now, call, Some(response)),
            Self::Processor(processor) => processor.handle_response(now, call, response),
            Self::Mirror(client) => client.complete(call, Some(response)),
        }
    }

    pub(super) fn handle_failure(&mut self, now: u64, call: CallId) -> Vec<ClientOutput> {
        match self {
            Self::Producer(producer) => producer.handle_failure(now, call),
            Self::Consumer(consumer) => consumer.handle_failure(now, call),
            Self::Committer(committer) => committer.handle_failure(now, call),
            Self::Deleter(deleter) => deleter.handle_failure(call),
            Self::Queue(client) => client.complete(now, call, None),
            Self::Mirror(client) => client.complete(call, None),
            Self::GroupMember(member) => member.handle_failure(now, call),
            Self::Transactional(producer) => producer.handle_failure(now, call),
            Self::Processor(processor) => {
                processor.handle_failure(now, call);
                Vec::new()
            }
            Self::OffsetReader(reader) => {
                reader.handle_failure(call);
                Vec::new()
            }
            Self::Administrator(administrator) => {
                administrator.handle_failure(call);
                Vec::new()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_remembers_the_leader_epoch_of_a_deleted_topic() {
        let key = TopicIdPartition { topic: TopicId::ZERO, partition: 0 };
        let mut metadata = ClientMetadata::new(1, 0);
        let mut leader_after = |leader_epoch: Option<LeaderEpoch>| {
            let partition = leader_epoch.map(|leader_epoch| PartitionMetadata {
                key,
                topic: odradek_model::TopicName::new("deleted").expect("a valid name"),
                leader: Some(BrokerId(0)),
                leader_epoch,
                replicas: vec![BrokerId(0)],
            });
            metadata.pending = Some(1);
            metadata.handle_response(1, Some(partition.into_iter().collect()));
            metadata.leader(key)
        };
        assert_eq!(leader_after(Some(5)), Some((0, 5)));
        assert_eq!(leader_after(None), None);
        assert_eq!(leader_after(Some(4)), None, "this response comes from a broker that lags");
    }
}
