// SPDX-License-Identifier: Apache-2.0
//! Tells the checkers of the simulation what the replicas do between two messages. A real broker reports nothing.
use odradek_model::{Offset, TopicIdPartition};
use odradek_partition::{FollowerFetch, IsrChange, PartitionEffect};
use odradek_platform::simulation;
use odradek_replication::jobs::CompactionProgress;

/// A step that a broker has just taken.
#[derive(Debug)]
pub enum ReplicaEvent {
    /// A log was opened.
    Opened(TopicIdPartition),
    /// The start has opened the logs, and has found these to be damaged.
    Recovered(Vec<TopicIdPartition>),
    /// The controller knows that these logs are damaged.
    DamageReported(Vec<TopicIdPartition>),
    /// A leader has taken the offset of a fetch for the follower's log end.
    FetchAccepted {
        key: TopicIdPartition,
        fetch: FollowerFetch,
        high_watermark_before: Offset,
        effects: Vec<PartitionEffect>,
    },
    /// A leader has decided to change the ISR.
    IsrChangeSubmitted(TopicIdPartition, IsrChange),
    /// The change is sent to the controller.
    IsrChangeSent(TopicIdPartition, IsrChange),
    /// The controller has certainly rejected the change.
    IsrChangeRejected(TopicIdPartition, IsrChange),
    /// Retention has raised the start of a log to `start`, and has left `size_bytes`. After a failure the size is unknown, and
    /// `start` is only an upper bound.
    RetentionApplied { key: TopicIdPartition, start: Offset, size_bytes: Option<u64> },
    /// The log cleaner has begun a pass.
    CompactionStarted(TopicIdPartition),
    /// The log cleaner has run a step of that pass.
    CompactionAdvanced(TopicIdPartition, CompactionProgress),
    /// The scrubber has found damage in a segment.
    DamageVerified(TopicIdPartition),
    /// A log cannot be opened, or a coordinator cannot load it, for this reason. A retry would not help.
    Unreadable(TopicIdPartition, String),
    /// A damaged log is intact again.
    Repaired(TopicIdPartition),
    /// A replica has checked the object with this full key, in order to delete its own copy of the records.
    ObjectConfirmed(String),
}

/// Reports events, which are only built in a simulation.
#[inline]
pub fn report<E: IntoIterator<Item = ReplicaEvent>>(events: impl FnOnce() -> E) {
    if let Some(simulator) = simulation::current() {
        events().into_iter().for_each(|event| simulator.observe(Box::new(event)));
    }
}
