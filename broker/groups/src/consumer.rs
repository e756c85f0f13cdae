// SPDX-License-Identifier: Apache-2.0
//! Consumer groups of KIP-848, in which the broker assigns the partitions (docs/protocol/consumer-groups.md).
//!
//! A [`Snapshot`] is the result of a group's records. Requests write records into a [`Draft`](draft::Draft), a copy of the committed
//! snapshot, which replaces it once the journal has them. A [`ConsumerGroup`] has that snapshot and what is only in memory.

mod assignment;
mod classic_members;
mod consumer_protocol;
mod counts;
mod description;
mod draft;
mod group;
mod heartbeat;
mod job;
mod migration;
mod offsets;
mod pending_ids;
mod reconciliation;
mod regex;
mod resolver;
mod snapshot;

pub use description::{ConsumerGroupDescription, ConsumerMemberDescription};
pub(crate) use draft::Context;
pub(crate) use group::{ConsumerGroup, QueuedRequest, Successor};
pub(crate) use heartbeat::validate_heartbeat;
pub use job::{Job, JobResult};
pub(crate) use migration::upgrade;
pub(crate) use snapshot::Snapshot;
