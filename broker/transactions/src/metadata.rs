// SPDX-License-Identifier: Apache-2.0
//! What the coordinator stores about a transactional id, and how that changes (`TransactionMetadata` and
//! `TransactionState` in Kafka).
//!
//! The changes are pure functions. Each one returns a record for the coordinator's log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::{
    Account, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, ProducerEpoch, ProducerId, ProducerIdAndEpoch, Timestamp,
    TransactionVersion,
};

/// Partition indexes by topic name.
pub type TopicPartitions = BTreeMap<Arc<str>, BTreeSet<i32>>;

/// The highest epoch, with which the coordinator can always fence a producer. No client gets it.
pub(crate) const FENCING_EPOCH: ProducerEpoch = ProducerEpoch::MAX;

/// The highest epoch of a client. After it, the transactional id needs a new producer id.
pub(crate) const LAST_CLIENT_EPOCH: ProducerEpoch = FENCING_EPOCH - 1;

/// The state of a transactional id. The numbers are those of Kafka's records.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(i8)]
pub enum TransactionState {
    /// The producer has not begun a transaction.
    Empty = 0,
    /// The transaction has partitions.
    Ongoing = 1,
    /// The transaction is committed, but not all of its partitions have their marker.
    PrepareCommit = 2,
    /// The transaction is aborted, but not all of its partitions have their marker.
    PrepareAbort = 3,
    /// The last transaction was committed, and all its partitions have their marker.
    CompleteCommit = 4,
    /// The last transaction was aborted, and all its partitions have their marker.
    CompleteAbort = 5,
}

impl TransactionState {
    const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// The name in Kafka's tools.
    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// The state with this name. `None` also for `Dead` and `PrepareEpochFence`, in which Kafka's ids can be for a moment.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    pub(crate) fn from_number(number: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|state| *state as i8 == number)
    }

    /// Whether the transaction has ended, but markers or `COMPLETE_*` are missing.
    pub(crate) fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }
}

/// The value of a transactional id in the journal. 96 bytes without the partitions of an open transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct TransactionMetadata {
    /// In `PREPARE_*`, the producer of the markers.
    pub(crate) producer: ProducerIdAndEpoch,
    /// The producer id before the last change. After a change of the producer id it identifies repeated requests.
    pub(crate) previous_producer_id: ProducerId,
    /// In `PREPARE_*`, the producer id of the next transaction if the epochs of the current one are exhausted.
    pub(crate) next_producer_id: ProducerId,
    /// Empty unless the transaction is open or in `PREPARE_*`.
    pub(crate) partitions: TopicPartitions,
    /// When the last transaction began; -1 if there was none since InitProducerId.
    pub(crate) started_ms: Timestamp,
    /// When the value was written. Increases with each change, even if the clock does not: in `PREPARE_*` it identifies
    /// the transaction among those with the same producer epoch.
    pub(crate) updated_ms: Timestamp,
    pub(crate) timeout_ms: i32,
    /// The epoch before the last one, which identifies repeated requests; -1 if a repetition must be refused. Kafka does not
    /// store it, and so fences a producer whose InitProducerId is retried at another coordinator.
    pub(crate) last_epoch: ProducerEpoch,
    pub(crate) state: TransactionState,
    /// The protocol by which the last transaction ended.
    pub(crate) version: TransactionVersion,
    /// The id is charged to this account: the last one that started a producer or ended a transaction with it.
    pub(crate) account: Account,
}

impl TransactionMetadata {
    /// A new transactional id. Its producer starts in epoch 0.
    pub(crate) fn new(producer_id: ProducerId, timeout_ms: i32, wall_ms: Timestamp) -> Self {
        Self {
            producer: ProducerIdAndEpoch { id: producer_id, epoch: 0 },
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            partitions: TopicPartitions::new(),
            started_ms: -1,
            updated_ms: wall_ms,
            timeout_ms,
            last_epoch: NO_PRODUCER_EPOCH,
            state: TransactionState::Empty,
            version: TransactionVersion::V1,
            account: Account::COMMON,
        }
    }

    fn changed(&self, state: TransactionState, partitions: TopicPartitions, wall_ms: Timestamp) -> Self {
        Self {
            producer: self.producer,
            previous_producer_id: self.producer.id,
            next_producer_id: NO_PRODUCER_ID,
            partitions,
            started_ms: self.started_ms,
            updated_ms: wall_ms.max(self.updated_ms.saturating_add(1)),
            timeout_ms: self.timeout_ms,
            last_epoch: self.last_epoch,
            state,
            version: self.version,
            account: self.account.clone(),
        }
    }

    /// After InitProducerId, with `producer` for the next transaction: the current one if the request is repeated.
    /// `last_epoch` is the epoch that the client named.
    pub(crate) fn initialized(
        &self,
        producer: ProducerIdAndEpoch,
        last_epoch: ProducerEpoch,
        timeout_ms: i32,
        wall_ms: Timestamp,
    ) -> Self {
        let mut changed = self.changed(TransactionState::Empty, TopicPartitions::new(), wall_ms);
        if producer == self.producer {
            changed.previous_producer_id = self.previous_producer_id;
        }
        Self { producer, last_epoch, timeout_ms, started_ms: -1, ..changed }
    }

    /// With more partitions, which begin a transaction if there is none.
    pub(crate) fn with_partitions(&self, added: &TopicPartitions, wall_ms: Timestamp) -> Self {
        let mut partitions = self.partitions.clone();
        for (topic, indexes) in added {
            partitions.entry(Arc::clone(topic)).or_default().extend(indexes);
        }
        let mut changed = self.changed(TransactionState::Ongoing, partitions, wall_ms);
        if self.state != TransactionState::Ongoing {
            changed.started_ms = changed.updated_ms;
        }
        changed
    }

    /// The decision to commit or abort. With [`TransactionVersion::V2`] the epoch increases, and the next producer is
    /// `next_producer_id` if there is one.
    pub(crate) fn prepared(
        &self,
        is_commit: bool,
        version: TransactionVersion,
        next_producer_id: Option<ProducerId>,
        wall_ms: Timestamp,
    ) -> Self {
        let state = if is_commit { TransactionState::PrepareCommit } else { TransactionState::PrepareAbort };
        let mut changed = self.changed(state, self.partitions.clone(), wall_ms);
        changed.version = version;
        if version == TransactionVersion::V2 {
            changed.producer.epoch = self.producer.epoch.saturating_add(1);
            changed.last_epoch = self.producer.epoch;
            changed.next_producer_id = next_producer_id.unwrap_or(NO_PRODUCER_ID);
        }
        if self.state != TransactionState::Ongoing {
            changed.started_ms = changed.updated_ms;
        }
        changed
    }

    /// The same value, written again.
    pub(crate) fn repeated(&self, wall_ms: Timestamp) -> Self {
        let changed = self.changed(self.state, self.partitions.clone(), wall_ms);
        Self { previous_producer_id: self.previous_producer_id, ..changed }
    }

    /// The producer of the next transaction.
    pub(crate) fn next_producer(&self) -> ProducerIdAndEpoch {
        match self.next_producer_id {
            NO_PRODUCER_ID => self.producer,
            id => ProducerIdAndEpoch { id, epoch: 0 },
        }
    }

    /// After `PREPARE_*`, once all partitions have their marker.
    ///
    /// # Panics
    /// In another state.
    pub(crate) fn completed(&self, wall_ms: Timestamp) -> Self {
        let state = match self.state {
            TransactionState::PrepareCommit => TransactionState::CompleteCommit,
            TransactionState::PrepareAbort => TransactionState::CompleteAbort,
            other => panic!("only a prepared transaction is completed, not one in {other:?}"),
        };
        Self { producer: self.next_producer(), ..self.changed(state, TopicPartitions::new(), wall_ms) }
    }

    /// In the same state, with a new producer id after [`FENCING_EPOCH`].
    pub(crate) fn with_new_producer_id(&self, id: ProducerId, wall_ms: Timestamp) -> Self {
        let changed = self.changed(self.state, self.partitions.clone(), wall_ms);
        Self { producer: ProducerIdAndEpoch { id, epoch: 0 }, ..changed }
    }

    pub(crate) fn contains_all(&self, partitions: &TopicPartitions) -> bool {
        partitions
            .iter()
            .all(|(topic, indexes)| self.partitions.get(topic).is_some_and(|present| indexes.is_subset(present)))
    }
}
