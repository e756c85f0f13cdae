// SPDX-License-Identifier: Apache-2.0
//! What the checkers learn about a broker besides its messages and its disk.
use std::sync::Arc;

use odradek_metadata::Image;
use odradek_model::{BrokerId, LeaderEpoch, Offset, PartitionEpoch, Timestamp, TopicIdPartition};
use odradek_partition::{FollowerFetch, IsrChange};
use odradek_server::queues::events::StateEvent;

use super::store::StoreEvent;

/// A fetch whose offset the leader has taken for the follower's log end.
#[derive(Debug)]
pub(super) struct AcceptedFetch {
    pub(super) key: TopicIdPartition,
    pub(super) fetch: FollowerFetch,
    /// The leader's own.
    pub(super) leader_epoch: LeaderEpoch,
    /// The new high watermark and the ISR, if the fetch has raised it.
    pub(super) committed: Option<(Offset, Vec<BrokerId>)>,
    /// The change of the ISR that the fetch has caused.
    pub(super) proposed: Option<IsrChange>,
}

/// A report to the checkers.
#[derive(Debug)]
pub(super) enum ProcessObservation {
    /// A new committed image.
    Image(Arc<Image>),
    /// An ISR proposal.
    Proposed(TopicIdPartition, IsrChange),
    /// An ISR proposal that the controller has certainly refused.
    Refused(TopicIdPartition, IsrChange),
    FetchAccepted(AcceptedFetch),
    /// A request has arrived from a follower that is at the log end. It does not lag before the time `until`.
    CaughtUp {
        key: TopicIdPartition,
        fetch: FollowerFetch,
        until: u64,
    },
    /// A leader has read a partition at a position that is not in the follower's request. The text shows both.
    UnrequestedRead(String),
    /// A leader has decided to remove followers from the ISR.
    IsrShrinks {
        key: TopicIdPartition,
        epochs: (LeaderEpoch, PartitionEpoch),
        leaving: Vec<BrokerId>,
        at: u64,
    },
    BecameController,
    /// The controller acknowledges a change of settings, which the metadata below this offset contains.
    ChangeAcknowledged(Offset),
    /// Retention has deleted the beginning of a log.
    LogStartRaised {
        key: TopicIdPartition,
        /// No record at or above this offset was deleted.
        start: Offset,
        /// Remaining bytes; `None` if the deletion failed, or if the leader of a tiered partition only proposes it.
        left: Option<u64>,
    },
    /// A pass over the log has begun, at this time of the broker's clock.
    CompactionStarted {
        key: TopicIdPartition,
        high_watermark: Offset,
        wall_ms: Timestamp,
    },
    CompactionCompleted {
        key: TopicIdPartition,
        high_watermark: Offset,
    },
    /// The log was truncated, or is closed.
    CompactionAbandoned(TopicIdPartition),
    /// The replicas are open: all of them, and those with damaged logs.
    Recovered {
        opened: Vec<TopicIdPartition>,
        damaged: Vec<TopicIdPartition>,
    },
    /// The controller knows that these logs are damaged.
    DamageReported(Vec<TopicIdPartition>),
    /// A verification has found damage in a segment.
    DamageVerified(TopicIdPartition),
    /// The broker has given up opening or loading a log, for this reason.
    Unreadable(TopicIdPartition, String),
    /// The damaged log is intact again.
    Repaired(TopicIdPartition),
    ShareState(StateEvent),
    Store(StoreEvent),
}

impl ProcessObservation {
    /// For the trace.
    pub(super) fn line(&self) -> String {
        match self {
            Self::FetchAccepted(accepted) => format!("{accepted:?}"),
            Self::CaughtUp { .. } | Self::IsrShrinks { .. } | Self::UnrequestedRead(_) | Self::ShareState(_) => {
                format!("{self:?}")
            }
            Self::Image(image) => format!("publishes metadata up to {}", image.end_offset()),
            Self::Proposed(key, change) => {
                let in_sync: Vec<_> = change.in_sync.iter().map(|member| member.broker.0).collect();
                format!("proposes {in_sync:?} for {} of {}", key.partition, key.topic)
            }
            Self::Refused(key, _) => format!("was refused its proposal for {} of {}", key.partition, key.topic),
            Self::LogStartRaised { key, start, left } => {
                format!("deletes {} of {} below {start}, {left:?} bytes remain", key.partition, key.topic)
            }
            Self::CompactionStarted { key, high_watermark, .. } => {
                format!("compacts {} of {} below {high_watermark}", key.partition, key.topic)
            }
            Self::CompactionCompleted { key, .. } => format!("has compacted {} of {}", key.partition, key.topic),
            Self::CompactionAbandoned(key) => format!("abandons compaction of {} of {}", key.partition, key.topic),
            Self::Store(event) => format!("store: {event}"),
            Self::ChangeAcknowledged(end) => format!("acknowledges the settings up to {end}"),
            Self::BecameController => "is active controller".to_owned(),
            Self::Recovered { opened, damaged } => format!("opened {} replicas, damaged {damaged:?}", opened.len()),
            Self::DamageReported(keys) => format!("reported the damaged {keys:?}"),
            Self::DamageVerified(key) => format!("finds damage in {} of {}", key.partition, key.topic),
            Self::Unreadable(key, reason) => format!("cannot read {} of {}: {reason}", key.partition, key.topic),
            Self::Repaired(key) => format!("has repaired {} of {}", key.partition, key.topic),
        }
    }
}
