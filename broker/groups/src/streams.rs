// SPDX-License-Identifier: Apache-2.0
//! Streams groups of KIP-1071, in which the broker assigns the tasks of Kafka Streams (docs/protocol/streams-groups.md).

mod assignment;
mod configured;
mod description;
mod endpoints;
mod group;
mod heartbeat;
mod memory;
mod reconciliation;
pub(crate) mod records;
mod reported_offsets;
mod snapshot;
mod sticky;

pub(crate) use assignment::AssignmentInput;
pub use description::{StreamsGroupDescription, StreamsMemberDescription};
pub(crate) use heartbeat::validate_heartbeat;

use crate::modern;
use crate::task::Task;

/// The type parameter for [`modern`].
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Streams;

type Snapshot = modern::Snapshot<Streams>;
type Draft<'a, 'b> = modern::Draft<'a, 'b, Streams>;
type CurrentAssignment = modern::CurrentAssignment<Task>;
