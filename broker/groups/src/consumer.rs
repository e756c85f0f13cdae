// SPDX-License-Identifier: Apache-2.0
//! Consumer groups of KIP-848, in which the broker assigns the partitions (docs/protocol/consumer-groups.md).

mod assignment;
mod classic_members;
mod consumer_protocol;
mod description;
mod group;
mod heartbeat;
mod job;
mod migration;
mod pending_ids;
#[cfg(any(test, feature = "planted-bugs"))]
mod planted;
mod reconciliation;
pub(crate) mod records;
mod regex;
mod resolver;
mod snapshot;
mod subscriptions;

pub(crate) use assignment::compute;
pub(crate) use description::describe_members;
pub use description::{ConsumerGroupDescription, ConsumerMemberDescription};
pub(crate) use heartbeat::{validate_heartbeat, validate_topic_names};
pub(crate) use job::ConsumerJob;
pub(crate) use migration::upgrade;
use odradek_model::TopicIdPartition;
pub(crate) use regex::Search;

use crate::modern;

/// The type parameter for [`modern`].
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Consumer;

type Snapshot = modern::Snapshot<Consumer>;
type Draft<'a, 'b> = modern::Draft<'a, 'b, Consumer>;
type CurrentAssignment = modern::CurrentAssignment<TopicIdPartition>;
