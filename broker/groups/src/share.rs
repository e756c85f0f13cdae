// SPDX-License-Identifier: Apache-2.0
//! Share groups of KIP-932 (docs/protocol/share-groups.md). The group coordinator tracks their members and the
//! partitions for which they have state. The share coordinators store the state itself.

mod assignment;
mod copied_starts;
mod description;
mod full_coordinator;
mod group;
mod memory;
mod records;
mod requests;
mod snapshot;
mod state_calls;
mod table;

pub(crate) use assignment::compute;
pub use description::ShareGroupDescription;
pub use memory::StateCall;
pub(crate) use memory::StateResults;
pub use table::MAX_SHARE_PARTITIONS;

use crate::modern;

/// The type parameter for [`modern`].
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Share;

#[derive(Clone, Debug)]
pub(crate) enum ShareJob {
    Assignment(Box<Snapshot>),
    StateCalls(Vec<StateCall>),
}

type Snapshot = modern::Snapshot<Share>;
type Draft<'a, 'b> = modern::Draft<'a, 'b, Share>;
