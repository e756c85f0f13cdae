// SPDX-License-Identifier: Apache-2.0
//! State changes of registered brokers: fencing, unfencing, controlled shutdown and unregistration
//! (`handleBrokerFenced`, `handleBrokerUnfenced` etc. in Kafka's `ReplicationControlManager`).
//!
//! [`BrokerSessions`](super::BrokerSessions) request fencing, unfencing and controlled shutdown. These commands
//! carry the broker epoch, so that they do not affect a later registration.

use odradek_model::{BrokerEpoch, BrokerId, LogPosition, TopicName};
use thiserror::Error;

use super::partition_updates::{self, PartitionUpdates, Restart};
use super::previous_process::LogsAfterRestart;
use super::{CommandProgress, ControllerSettings, Decision};
use crate::records::{BrokerChangeRecord, UnregisterBrokerRecord};
use crate::{BrokerImage, Image};

/// Target state of a broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum BrokerState {
    /// Excluded from leadership and ISRs.
    Fenced,
    /// Eligible for leadership and ISRs.
    Unfenced,
    /// In controlled shutdown: excluded like a fenced broker, but still serving until it may stop.
    ShuttingDown,
}

/// Fences or unfences a broker, or begins its controlled shutdown.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ChangeBrokerState {
    /// The broker.
    pub broker_id: BrokerId,
    /// The epoch of its registration.
    pub broker_epoch: BrokerEpoch,
    /// The new state.
    pub state: BrokerState,
    /// The broker has sent neither a heartbeat nor a fetch to this controller. So it has applied none of the metadata
    /// by which this controller made it a leader.
    pub never_heard: bool,
}

/// Removes the registration of a broker that will not return. Its logs count as lost.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnregisterBroker {
    /// The broker.
    pub broker_id: BrokerId,
}

/// Why a broker's state was not changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum BrokerStateError {
    /// The broker is not registered (`BROKER_ID_NOT_REGISTERED`, 102; `STALE_BROKER_EPOCH`, 77, to the broker
    /// itself).
    #[error("broker {0} is not registered")]
    UnknownBroker(BrokerId),
    /// The command is for an earlier registration (`STALE_BROKER_EPOCH`, 77).
    #[error("broker epoch {given} is stale, the current one is {present}")]
    StaleBrokerEpoch {
        /// The epoch in the request.
        given: BrokerEpoch,
        /// The current epoch.
        present: BrokerEpoch,
    },
    /// A running broker was to be unregistered, which would give up a log that no other broker can replace
    /// (`INVALID_REQUEST`, 42).
    #[error(
        "broker {broker} is running, and has the only in-sync replica of {topic}-{partition}: move its replicas to other \
         brokers, or stop it to give them up"
    )]
    OnlyInSyncReplica {
        broker: BrokerId,
        /// The topic of the first such partition.
        topic: TopicName,
        /// Its index.
        partition: i32,
    },
}

pub(super) type BrokerStateOutcome = Result<CommandProgress, BrokerStateError>;

pub(super) fn change_state(
    image: &Image,
    settings: &ControllerSettings,
    command: &ChangeBrokerState,
) -> Decision<BrokerStateOutcome> {
    let broker = match registered(image, command.broker_id) {
        Ok(broker) if broker.epoch == command.broker_epoch => broker,
        Ok(broker) => {
            let (given, present) = (command.broker_epoch, broker.epoch);
            return refuse(BrokerStateError::StaleBrokerEpoch { given, present });
        }
        Err(error) => return refuse(error),
    };
    let is_unchanged = match command.state {
        BrokerState::Fenced => broker.fenced,
        // The elections may need another batch.
        BrokerState::Unfenced => false,
        BrokerState::ShuttingDown => broker.fenced || broker.shutting_down_at.is_some(),
    };
    if is_unchanged {
        return Decision { records: Vec::new(), reply: Ok(CommandProgress::Complete) };
    }
    let record = BrokerChangeRecord {
        broker_id: broker.id.0,
        broker_epoch: broker.epoch,
        fenced: match command.state {
            BrokerState::Fenced => Some(true),
            BrokerState::Unfenced => Some(false),
            BrokerState::ShuttingDown => None,
        },
        shutting_down: command.state == BrokerState::ShuttingDown,
        cordoned: None,
    };
    if command.state == BrokerState::Unfenced {
        // The unfencing record comes first, so that leaders are unfenced brokers at every offset.
        let mut records = if broker.fenced { vec![record.into()] } else { Vec::new() };
        let mut progress = CommandProgress::Complete;
        if broker.shutting_down_at.is_none() {
            let elections = partition_updates::elect_after_unfence(image, settings, broker.id);
            records.extend(elections.records);
            if !elections.complete {
                progress = CommandProgress::Incomplete;
            }
        }
        return Decision { records, reply: Ok(progress) };
    }
    // The state change comes last: a broker that has applied it has applied all changes of leaders.
    let applied = command.never_heard.then(|| LogPosition { epoch: image.epoch(), end: 0 });
    finish(partition_updates::leave_isr(image, settings, broker.id, applied), || record.into())
}

pub(super) fn unregister(
    image: &Image,
    settings: &ControllerSettings,
    command: &UnregisterBroker,
) -> Decision<BrokerStateOutcome> {
    let broker = match registered(image, command.broker_id) {
        Ok(broker) => broker,
        Err(error) => return refuse(error),
    };
    // A fenced broker is in no ISR.
    if let Some((key, topic, _)) = image.partitions_on(broker.id).find(|(.., partition)| *partition.isr == [broker.id])
    {
        let (topic, partition) = (topic.name.clone(), key.partition);
        return refuse(BrokerStateError::OnlyInSyncReplica { broker: broker.id, topic, partition });
    }
    // For its partitions this is the same as a restart with an empty data directory.
    let restart = Restart { broker: broker.id, logs: LogsAfterRestart::Lost, metadata: LogPosition::default() };
    let changes = partition_updates::after_restart(image, settings, &restart, |_| false);
    finish(changes, || UnregisterBrokerRecord { broker_id: broker.id.0, broker_epoch: broker.epoch }.into())
}

fn finish(changes: PartitionUpdates, last: impl FnOnce() -> crate::Record) -> Decision<BrokerStateOutcome> {
    let mut records = changes.records;
    if !changes.complete {
        return Decision { records, reply: Ok(CommandProgress::Incomplete) };
    }
    records.push(last());
    Decision { records, reply: Ok(CommandProgress::Complete) }
}

fn registered(image: &Image, id: BrokerId) -> Result<&BrokerImage, BrokerStateError> {
    image.broker(id).map(AsRef::as_ref).ok_or(BrokerStateError::UnknownBroker(id))
}

fn refuse(error: BrokerStateError) -> Decision<BrokerStateOutcome> {
    Decision { records: Vec::new(), reply: Err(error) }
}
